"""Servers on loopback that fail every call, each in one way. Each function yields a port."""

import io
import os
import signal
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler
from socketserver import BaseRequestHandler, StreamRequestHandler, ThreadingTCPServer

import grpc
import psycopg
import trustme
from google.rpc import error_details_pb2, status_pb2

from rdq_runner.testing.private_server import Server
from tests.support.waiting import wait_until
from tools.testbed import chosen_binaries

LOOPBACK = "127.0.0.1"
AUTHORITY = trustme.CA()


@contextmanager
def _serving(handler: type[BaseRequestHandler]) -> Iterator[int]:
    class Server(ThreadingTCPServer):
        daemon_threads = True
        request_queue_size = 128

    with Server((LOOPBACK, 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


@contextmanager
def _raw(serve: Callable[[socket.socket], object]) -> Iterator[int]:
    class Handler(BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError):
                serve(self.request)

    with _serving(Handler) as port:
        yield port


@contextmanager
def http(
    status: int, retry_after: int | None = None, aws_code: str = "", code: str = "invalid_timeout"
) -> Iterator[int]:
    """Answer with a status, and a body that the SDK of each vendor can read."""
    body = b'{"error": {"type": "api_error", "code": "%s", "message": "no"}}' % code.encode()
    if aws_code:
        body = b'{"__type": "com.amazonaws.sqs#%s", "message": "no"}' % aws_code.encode()

    class Handler(BaseHTTPRequestHandler):
        # One write for the whole answer. AWS's client for Go can close its own connection once it
        # has the headers, and would lose a body that comes later.
        wbufsize = io.DEFAULT_BUFFER_SIZE

        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"] or 0))
            self.send_response_only(status)
            if retry_after:
                self.send_header("Retry-After", str(retry_after))
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_PUT = do_POST  # noqa: N815

    with _serving(Handler) as port:
        yield port


@contextmanager
def refusing() -> Iterator[int]:
    with socket.socket() as bound:
        bound.bind((LOOPBACK, 0))
        yield bound.getsockname()[1]


@contextmanager
def silent() -> Iterator[int]:
    """Take each request, and never answer."""
    with _raw(lambda client: [*iter(lambda: client.recv(4096), b"")]) as port:
        yield port


@contextmanager
def hanging_up() -> Iterator[int]:
    """Close the connection once a request has begun to arrive."""
    with _raw(lambda client: client.recv(4096)) as port:
        yield port


@contextmanager
def expired() -> Iterator[int]:
    """Show a certificate of `AUTHORITY` that was valid until yesterday."""
    end = datetime.now(UTC) - timedelta(days=1)
    certificate = AUTHORITY.issue_cert(LOOPBACK, not_before=end - timedelta(days=90), not_after=end)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    certificate.configure_cert(context)
    with _raw(lambda client: context.wrap_socket(client, server_side=True).close()) as port:
        yield port


@contextmanager
def smtp(command: str, code: int) -> Iterator[int]:
    """Refuse one command with a code, and accept the others."""
    accepted = {"DATA": 354, "QUIT": 221}

    class Handler(StreamRequestHandler):
        def handle(self) -> None:
            with suppress(OSError):
                self.wfile.write(b"220 ready\r\n")
                for line in self.rfile:
                    given = line[:4].decode().upper()
                    self.wfile.write(b"%d so\r\n" % (accepted | {command: code}).get(given, 250))
                    if given == "DATA" != command:
                        next((text for text in self.rfile if text == b".\r\n"), None)
                        self.wfile.write(b"250 so\r\n")

    with _serving(Handler) as port:
        yield port


def retry_info(name: str, seconds: float) -> tuple[str, bytes]:
    """Return the trailer with the details of a status, of which the second asks to wait."""
    status = status_pb2.Status(code=grpc.StatusCode[name].value[0], message="no")
    status.details.add().Pack(error_details_pb2.ErrorInfo(reason="QUOTA"))
    status.details.add().Pack(error_details_pb2.RetryInfo(retry_delay=timedelta(seconds=seconds)))
    return "grpc-status-details-bin", status.SerializeToString()


@contextmanager
def grpc_status(
    name: str, pushback: int | None = None, details: str = "no", retry_delay: float | None = None
) -> Iterator[int]:
    """End each call of ``/shop.Bank/Charge`` with a status, and perhaps a time to wait.

    :param pushback: in milliseconds.
    :param retry_delay: in seconds, as a ``RetryInfo``.
    """

    def charge(_: bytes, context: grpc.ServicerContext) -> None:
        if pushback is not None:
            context.set_trailing_metadata((("grpc-retry-pushback-ms", str(pushback)),))
        if retry_delay is not None:
            context.set_trailing_metadata((retry_info(name, retry_delay),))
        context.abort(grpc.StatusCode[name], details)

    method = grpc.unary_unary_rpc_method_handler(charge)
    service = grpc.method_handlers_generic_handler("shop.Bank", {"Charge": method})
    server = grpc.server(ThreadPoolExecutor(1), [service])
    port = server.add_insecure_port(f"{LOOPBACK}:0")
    server.start()
    try:
        yield port
    finally:
        server.stop(None)


REFUSALS = {
    "53300": "sorry, too many clients already",
    "57P03": "the database system is starting up",
    "28P01": 'password authentication failed for user "shop"',
}


@contextmanager
def database_refusing(sqlstate: str) -> Iterator[int]:
    """Refuse each login as a PostgreSQL without TLS does."""
    fields = f"SFATAL\0VFATAL\0C{sqlstate}\0M{REFUSALS[sqlstate]}\0\0".encode()

    def serve(client: socket.socket) -> None:
        with client.makefile("rb") as sent:
            # A request for encryption has only its length and a number.
            while len(sent.read(max(int.from_bytes(sent.read(4)) - 4, 0))) == 4:
                client.sendall(b"N")
        client.sendall(b"E" + (len(fields) + 4).to_bytes(4) + fields)

    with _raw(serve) as port:
        yield port


@contextmanager
def database_shutting_down() -> Iterator[int]:
    """Run a PostgreSQL that waits for its last session to end, and takes no new one."""
    with Server(chosen_binaries()) as server, psycopg.connect(server.dsn()):
        os.kill(int((server.data / "postmaster.pid").read_text().split()[0]), signal.SIGTERM)
        wait_until(lambda: "smart shutdown" in server.log.read_text())
        assert server.port
        yield server.port
