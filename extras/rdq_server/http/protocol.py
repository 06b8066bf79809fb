"""The limits on connections that uvicorn lacks.

This extends uvicorn's HTTP/1.1 protocol, which is not a public interface. So pyproject.toml admits
one minor version of uvicorn, and tests/server/http must pass before it admits another. No public
interface can do the same: ASGI shows a request only after its headers have arrived and the parser
has chosen an upgrade, and it can neither see unsent bytes nor abort a connection.
"""

import asyncio
from http import HTTPStatus
from typing import Any, ClassVar, Final, NoReturn, cast

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol, RequestResponseCycle

from rdq_server.http.middleware import USUAL_HEADERS
from rdq_server.http.problems import Problem

MOST_HEADER_BYTES: Final = 64 * 1024
MOST_HEADERS: Final = 200
MOST_UNSENT_BYTES: Final = 256 * 2**20
MOST_CONNECTIONS: Final = 10_000
MOST_PIPELINED: Final = 32


class _Joining:
    """Writes the head of an answer with the beginning of its body, which saves a packet."""

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._head: bytes | None = None

    def write(self, data: bytes) -> None:
        if self._head is None:
            self._head = data
        else:
            self._transport.write(self._head + data)
            self._head = b""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


class Protocol(HttpToolsProtocol):
    """Ends connections whose headers are too slow or too large, or whose client does not read."""

    _unsent: ClassVar[dict[asyncio.Transport, int]] = {}
    """The bytes that wait for each slow reader. The one that has waited longest is first."""
    _running: RequestResponseCycle | None = None

    def __init__(self, patience: float, **arguments: Any) -> None:
        super().__init__(**arguments)
        self._patience = patience
        self._reading_since: float | None = self.loop.time()
        self._drained_at = self.loop.time()
        self._header_bytes = 0
        self._without_upgrade = b""
        self._refusal = (400, "the request is not valid HTTP/1.1")

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        super().connection_made(transport)
        self.client = self.client or ("unix", 0)
        self._watch()
        if len(self.connections) > MOST_CONNECTIONS:
            self._end(503, "the server has too many connections")

    def connection_lost(self, exc: Exception | None) -> None:
        self._timer.cancel()
        self._unset_keepalive_if_required()
        self._unsent.pop(self.transport, None)
        if self._running:  # uvicorn would tell only the last of several pipelined requests
            self.cycle = self._running
        super().connection_lost(exc)

    def data_received(self, data: bytes | memoryview) -> None:
        if self._reading_since is None and self.cycle.response_complete:
            self._reading_since = self.loop.time()
        self._header_bytes += len(data)
        self._unset_keepalive_if_required()
        self._parse(data)
        if self._header_bytes > MOST_HEADER_BYTES:
            self._end(431, f"the headers have more than {MOST_HEADER_BYTES} bytes")

    def on_header(self, name: bytes, value: bytes) -> None:
        if len(self.headers) >= MOST_HEADERS:  # even an empty one takes a hundred bytes
            self._refuse(431, f"the request has more than {MOST_HEADERS} headers")
        super().on_header(name, value)

    def on_headers_complete(self) -> None:
        if self._header_bytes > MOST_HEADER_BYTES:  # this count may include a part of the body
            size = len(self.url) + sum(len(name) + len(value) + 4 for name, value in self.headers)
            if size > MOST_HEADER_BYTES:
                self._refuse(431, f"the headers have more than {MOST_HEADER_BYTES} bytes")
        if len(self.pipeline) >= MOST_PIPELINED:
            self.transport.abort()  # a refusal would be taken for the answer to the first of them
            self._refuse(429, "too many requests are pipelined")
        if self.parser.should_upgrade():
            self._decline_upgrade()
            return
        if all(name != b"host" for name, _ in self.headers):
            # uvicorn demands one, which a hand-written probe may lack. The request keeps its list.
            self.headers = [(b"host", b"")]
        super().on_headers_complete()
        self._reading_since, self._header_bytes = None, 0
        self.headers = []  # or trailers would be added to the headers of the request

    def on_body(self, body: bytes) -> None:
        self._header_bytes = 0
        super().on_body(body)

    def pause_writing(self) -> None:
        super().pause_writing()
        self._unsent[self.transport] = self.transport.get_write_buffer_size()
        while len(self._unsent) > 1 and sum(self._unsent.values()) > MOST_UNSENT_BYTES:
            oldest = next(iter(self._unsent))
            del self._unsent[oldest]
            oldest.abort()

    def resume_writing(self) -> None:
        self._unsent.pop(self.transport, None)
        self._drained_at = self.loop.time()
        super().resume_writing()

    def on_message_complete(self) -> None:
        if not self._without_upgrade:
            super().on_message_complete()

    def _start_asgi_task(self, cycle: RequestResponseCycle, app: Any) -> None:
        self._running = cycle
        # No body follows a 100 Continue or the answer to a HEAD, so they would never be written.
        if not cycle.waiting_for_100_continue and cycle.scope["method"] != "HEAD":
            cycle.transport = cast(asyncio.Transport, _Joining(self.transport))
        super()._start_asgi_task(cycle, app)

    def _parse(self, data: bytes | memoryview) -> None:
        try:
            self.parser.feed_data(data)
        except HttpParserError:
            self._end(*self._refusal)
        except HttpParserUpgrade as upgrade:
            head, self._without_upgrade = self._without_upgrade, b""
            self.parser = HttpRequestParser(self)
            self._parse(head + data[upgrade.args[0] :])

    def _decline_upgrade(self) -> None:
        """Have the request parsed again without its Upgrade (RFC 9110, section 7.8).

        Java's client offers HTTP/2 in this way. The parser would take the body for that protocol.
        """
        method, version = self.parser.get_method(), self.parser.get_http_version().encode()
        if method == b"CONNECT":
            self._refuse(400, "this server is not a proxy")
        kept = [b": ".join(header) for header in self.headers if header[0].strip() != b"upgrade"]
        first = b"%s %s HTTP/%s" % (method, self.url, version)
        self._without_upgrade = b"\r\n".join([first, *kept, b"", b""])

    def _refuse(self, status: int, detail: str) -> NoReturn:
        """Stop the parser from one of its callbacks. `_parse` then sends the refusal."""
        self._refusal = (status, detail)
        raise ValueError(detail)

    def _watch(self) -> None:
        self._timer = self.loop.call_later(self._patience / 4, self._watch)
        now = self.loop.time()
        if not self.transport.get_write_buffer_size():
            self._drained_at = now
        if now - self._drained_at > self._patience:
            self.transport.abort()
        elif self._reading_since is not None and now - self._reading_since > self._patience:
            self._end(408, f"the request did not arrive within {self._patience:g} seconds")

    def _end(self, status: int, detail: str) -> None:
        if self.transport.is_closing():
            return
        response = Problem(status, detail, headers={"connection": "close"}).response()
        first = f"HTTP/1.1 {status} {HTTPStatus(status).phrase}".encode()
        headers = map(b": ".join, [*response.raw_headers, *USUAL_HEADERS.items()])
        self.transport.write(b"\r\n".join([first, *headers, b"", response.body]))
        self.transport.close()
