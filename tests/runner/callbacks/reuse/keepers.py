"""A receiver that serves many requests on a connection, and the ways in which it hangs up."""

import random
import select
import socket
import ssl
from collections import Counter

from tests.runner.callbacks.receivers import Receiver, _read, answer, reset

OK = answer(200, body=b"ok")


class Keeper(Receiver):
    """Closes a connection only if the client asks for that, or `behave` raises an OSError."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.open: list[socket.socket] = []

    @property
    def arrivals(self) -> Counter[str]:
        """How often each idempotency key has arrived."""
        return Counter(request.fields["idempotency-key"] for request in self.requests)

    def _serve(self, connection: socket.socket) -> None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.tls:
            connection = self.tls.wrap_socket(connection, server_side=True)
        self.open.append(connection)
        try:
            with connection, connection.makefile("rb") as stream:
                while stream.peek(1):
                    self.requests.append(request := _read(stream, with_body=True))
                    self.behave(request, connection)
                    if request.fields["connection"] == "close":
                        return
        finally:
            self.open.remove(connection)


def fin(request, connection):
    raise ConnectionAbortedError


def rst(request, connection):
    reset(request, connection)
    raise ConnectionAbortedError


def close_notify(request, connection):
    if isinstance(connection, ssl.SSLSocket):
        connection.setblocking(False)
        connection.unwrap()
    raise ConnectionAbortedError


HANG_UPS = [fin, rst, close_notify]


def fickle(seed):
    """Answer each request. Often hang up then: at once, soon, or just as the next one comes."""
    draw = random.Random(seed)

    def behave(request, connection):
        OK(request, connection)
        if draw.random() < 0.4 and request.fields["connection"] != "close":
            select.select([connection], [], [], draw.choice([0, draw.random() / 20, None]))
            draw.choice(HANG_UPS)(request, connection)

    return behave
