"""The service that every application of the contract calls."""

import json
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

from tests.support.waiting import LONGEST_SECONDS


class Request(NamedTuple):
    order: dict
    key: str | None
    status: int | None


class Partner(ThreadingHTTPServer):
    """It refuses connections until it is told what to `answer`."""

    request_queue_size = 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler, bind_and_activate=False)
        self.server_bind()
        self.url = f"http://127.0.0.1:{self.server_port}/charges"
        self.requests = []
        self.closed = threading.Event()
        self.may_answer = threading.Event()
        self.may_answer.set()
        self._serving = threading.Thread(target=self.serve_forever, args=[0.02], daemon=True)

    def answer(self, status):
        """Answer with this status from now on. With None, take each request and never answer."""
        self.status = status
        if not self._serving.is_alive():
            self.server_activate()
            self._serving.start()

    def orders(self, status):
        """Return the orders that got this answer, by their numbers."""
        found = [request.order for request in self.requests if request.status == status]
        return sorted(found, key=lambda order: order["order"])

    def __exit__(self, *_):
        self.closed.set()
        if self._serving.is_alive():
            self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        status = self.server.status
        self.server.requests.append(Request(order, self.headers["Idempotency-Key"], status))
        if status is None:
            self.server.closed.wait(2 * LONGEST_SECONDS)
            return
        self.server.may_answer.wait(LONGEST_SECONDS)
        with suppress(ConnectionError):
            self.send_response(status)
            self.send_header("Content-Length", "0")
            self.send_header("Connection", "close")
            self.end_headers()

    def log_message(self, *_):
        pass
