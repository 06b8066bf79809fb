"""The services that the shop's handlers call: each is down until it is started."""

import socketserver
import threading
from collections.abc import Callable
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from types import TracebackType
from typing import Self


class Receiver(socketserver.ThreadingTCPServer):
    """An HTTP server on a port of 127.0.0.1.

    The port is bound from the beginning, so nobody else gets it; but nobody listens, so connections
    are refused.

    :param status: says how it answers a body.
    :param reason: the body of a refusal.
    """

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, status: Callable[[bytes], int] = lambda _: 204, reason: str = "") -> None:
        super().__init__(("127.0.0.1", 0), _Request, bind_and_activate=False)
        self.status = status
        self.reason = reason
        self.receipts: dict[object, bytes] = {}
        self._thread = threading.Thread(target=self.serve_forever, args=[0.05], daemon=True)
        self.server_bind()

    @property
    def url(self) -> str:
        """Where it takes requests."""
        return f"http://127.0.0.1:{self.server_address[1]}/in"

    @property
    def received(self) -> list[bytes]:
        """The bodies so far, in their order."""
        return [*self.receipts.values()]

    def start(self) -> None:
        """Take connections from now on."""
        self.server_activate()
        self._thread.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._thread.is_alive():
            self.shutdown()
        self.server_close()


class _Request(BaseHTTPRequestHandler):
    """Keeps one receipt a key, however often it is sent: execution is at least once."""

    server: Receiver

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.receipts.setdefault(self.headers["Idempotency-Key"] or object(), body)
        status = self.server.status(body)
        self.send_response(status)
        self.end_headers()
        if status >= HTTPStatus.BAD_REQUEST:
            self.wfile.write(self.server.reason.encode())

    def log_message(self, format: str, *arguments: object) -> None:  # noqa: A002
        """Leave the screen to the story."""
