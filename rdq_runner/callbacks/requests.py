"""Sends a POST request, and classifies what went wrong.

Each request has a new connection. The receiver could close a reused connection just while the next
request is written. That attempt would be AMBIGUOUS, although the receiver has not seen the request.
A new connection also means that the address is checked for each request.
"""

import asyncio
import errno
import re
import socket
import ssl
from collections.abc import Iterable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from io import BytesIO
from typing import Any, Final, Self

import aiohttp
from aiohttp.client_proto import ResponseHandler
from yarl import URL

from rdq_runner.callbacks.destinations import Destinations
from rdq_runner.callbacks.name_lookup import Resolver, TooManyNames
from rdq_runner.callbacks.verdicts import Exchange, Trouble
from rdq_runner.tasks import shortages
from rdq_runner.text.responses import BODY_BYTES

_HEAD_BYTES: Final = 65_536
_STALL_SECONDS: Final = 1.0
# RFC 9112, sections 4 and 5.
_STATUS: Final = re.compile(rb"HTTP/1\.[01] ([0-9]{3})(?: (.*))?")
_FIELD: Final = re.compile(rb"([!#$%&'*+.^_`|~0-9A-Za-z-]+):[ \t]*(.*)")

_PATH: Final = re.compile(r"(://[^/?\s]*[/?])\S*")
_UNSENDABLE: Final = re.compile(r"[\x00-\x20\x7f]")

_NO_TIMEOUT: Final = aiohttp.ClientTimeout(total=None)


class DestinationRefused(OSError):
    """The runner does not allow this address.

    It is an OSError, so that aiohttp tries the next address of the host.
    """


def tls_context() -> ssl.SSLContext:
    """Return a TLS context that trusts the system's certificates.

    OpenSSL reads others from the variables SSL_CERT_FILE and SSL_CERT_DIR.
    """
    context = ssl.create_default_context()
    context.set_alpn_protocols(["http/1.1"])
    return context


@dataclass(slots=True)
class _Post:
    exchange: Exchange
    host: str
    body: BytesIO
    size: int
    sockets: list[socket.socket] = field(default_factory=list)
    line: bytes = b""
    head_bytes: int = 0
    head_ended: bool = False
    interim: bool = False

    @property
    def unsent(self) -> int:
        """How many bytes of the body aiohttp has yet to write."""
        return 0 if self.body.closed else self.size - self.body.tell()

    def read_head(self, data: bytes) -> None:
        """Read the status and headers as soon as they arrive, and skip interim responses.

        aiohttp reports them only if everything that arrived together with them is valid. A
        malformed body, such as one longer than its declared length, would hide the status.
        """
        if self.head_ended or self.head_bytes >= _HEAD_BYTES:
            return
        # A chunk may exceed the limit, and its beginning still matters.
        data = data[: _HEAD_BYTES - self.head_bytes]
        self.head_bytes += len(data)
        self.line += data
        if b"\n" not in data:
            return
        *lines, self.line = self.line.split(b"\n")
        for line in lines:
            self._read_line(line.removesuffix(b"\r"))
            if self.head_ended:
                return

    def _read_line(self, line: bytes) -> None:
        if self.exchange.status is not None:
            found = _FIELD.fullmatch(line)
            if found:
                values = self.exchange.fields.setdefault(found[1].decode().lower(), [])
                values.append(found[2].decode("utf-8", "surrogateescape").strip())
            self.head_ended = not line
        elif found := _STATUS.fullmatch(line):
            status = int(found[1])
            # After the headers of an interim response, another status line follows.
            if not 100 <= status < 200 or status == 101:
                self.exchange.status = status
                self.exchange.reason = (found[2] or b"").decode("latin-1")
            self.interim = self.exchange.status is None
        elif not self.interim and line:
            self.head_ended = True  # it is not HTTP


# The request for which aiohttp opens a connection. aiohttp does not pass it to its hooks, but calls
# them in the context of the request.
_POST: Final[ContextVar[_Post]] = ContextVar("post")


class _Protocol(ResponseHandler):
    """Reads the received bytes before aiohttp parses them."""

    def data_received(self, data: bytes) -> None:
        _POST.get().read_head(data)
        self._pass_on(data)

    def _pass_on(self, data: bytes, unsent_before: int = 0) -> None:
        """Hold back an early success for as long as the receiver goes on reading the request.

        aiohttp stops sending when the response has ended, so half a payload would count as done.
        """
        post = _POST.get()
        if self.transport is None:
            return
        if post.exchange.status in range(200, 300) and post.unsent not in (0, unsent_before):
            self.transport.pause_reading()
            asyncio.get_running_loop().call_later(_STALL_SECONDS, self._pass_on, data, post.unsent)
        else:
            if unsent_before:
                self.transport.resume_reading()
            super().data_received(data)


class _Socket(socket.socket):
    """Drops what it cannot send because the receiver has hung up.

    A receiver may answer before it has read the request (RFC 9112, section 9.5). After a failed
    write, asyncio would close the socket with that answer unread. So the end is left to the reader.
    """

    def send(self, data: Any, flags: int = 0, /) -> int:
        try:
            return super().send(data, flags)
        except (BrokenPipeError, ConnectionResetError):
            return memoryview(data).nbytes

    def sendmsg(self, buffers: Iterable[Any], *rest: Any) -> int:
        buffers = list(buffers)
        try:
            return super().sendmsg(buffers, *rest)
        except (BrokenPipeError, ConnectionResetError):
            return sum(memoryview(data).nbytes for data in buffers)


class Client:
    """Sends requests; use it in an ``async with`` block.

    :param destinations: the addresses that it may connect to.
    """

    def __init__(self, destinations: Destinations, tls: ssl.SSLContext) -> None:
        self._destinations = destinations
        self._tls = tls
        self._session: aiohttp.ClientSession

    async def __aenter__(self) -> Self:
        trace = aiohttp.TraceConfig()
        trace.on_request_headers_sent.append(_begin)
        connector = aiohttp.TCPConnector(
            force_close=True,
            limit=0,
            resolver=Resolver(),
            socket_factory=self._open_socket,
            ssl=self._tls,
            use_dns_cache=False,
        )
        # `_Post.read_head` needs the bytes before aiohttp parses them, and no public hook has them.
        # A test notices if these private attributes change.
        connector._factory = partial(_Protocol, loop=connector._loop)  # type: ignore[assignment]
        self._session = aiohttp.ClientSession(
            auto_decompress=False,
            connector=connector,
            cookie_jar=aiohttp.DummyCookieJar(),
            timeout=_NO_TIMEOUT,
            trace_configs=[trace],
            trust_env=False,
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._session.close()

    async def post(
        self, exchange: Exchange, url: str, fields: Mapping[str, str], payload: bytes
    ) -> None:
        """Send a request, and record it and the beginning of its response in the exchange.

        It does not follow redirects, keep cookies, use a proxy or decompress the body.

        :raises Exception: if there was no complete exchange; `trouble` explains why.
        """
        # A URL in ASCII is sent exactly as it is written, because it may contain a signature.
        target = URL(url, encoded=url.isascii())
        if _UNSENDABLE.search(str(target)):
            raise ValueError("it contains a space or a control character")
        body = BytesIO(payload)
        _POST.set(_Post(exchange, target.raw_host or "", body, len(payload)))
        async with self._session.post(
            target, allow_redirects=False, data=body, headers=fields
        ) as response:
            exchange.status = response.status
            exchange.reason = response.reason or ""
            exchange.fields.clear()
            for name, value in response.headers.items():
                exchange.fields.setdefault(name.lower(), []).append(value)
            while len(exchange.body) <= BODY_BYTES:
                chunk = await response.content.read(BODY_BYTES + 1 - len(exchange.body))
                exchange.body += chunk
                if not chunk:
                    exchange.body_ended = True
                    break

    def _open_socket(self, info: tuple[Any, ...]) -> socket.socket:
        family, kind, protocol, _, address = info
        post = _POST.get()
        if refused := self._destinations.refusal(post.host, address[0]):
            post.exchange.refused = refused
            raise DestinationRefused(errno.EACCES, refused)
        post.exchange.address = spelled(address)
        post.sockets.append(_Socket(family, kind, protocol))
        return post.sockets[-1]


async def _begin(*_: object) -> None:
    # aiohttp calls this right before it sends. Only the socket that it uses is still connected.
    post = _POST.get()
    post.exchange.sent = True
    for connected in post.sockets:
        try:
            post.exchange.address = spelled(connected.getpeername())
        except OSError:
            continue


def own_trouble(error: Exception, exchange: Exchange) -> str | None:
    """Return why this runner could not send a request that another runner may be able to send.

    For example, this runner does not allow the address, or has no free file descriptors. It returns
    None if the request was sent, or if it failed for any other reason.
    """
    if exchange.sent:
        return None
    if exchange.refused and exchange.address is None:
        return exchange.refused
    if isinstance(error, TooManyNames) or isinstance(error.__cause__, TooManyNames):
        return "too many host names are being resolved"
    return shortages.shortage(error)


def trouble(error: Exception, exchange: Exchange, timeout: float) -> Trouble:
    """Explain why a request got no status.

    A failure before the request was sent is TRANSIENT. This includes TLS errors, because
    certificates get renewed. Only an invalid URL is PERMANENT, because it stays invalid until
    somebody changes it. The message never quotes the response, which may contain secrets.

    :param timeout: the time limit of the exchange, in seconds.
    """
    match error:
        case TimeoutError() if exchange.sent:
            return Trouble("timeout", f"no response within {timeout:g} s", "AMBIGUOUS")
        case aiohttp.ClientResponseError() if exchange.sent:
            return Trouble("garbled", "the response is not HTTP", "AMBIGUOUS")
        case _ if exchange.sent:
            # Other messages of aiohttp may quote the response.
            why = _message(error) if isinstance(error, OSError) else "the receiver closed it"
            lost = f"the connection was lost after the request was sent: {why}"
            return Trouble("lost", lost, "AMBIGUOUS")
        case TimeoutError():
            return Trouble("connect_timeout", f"no connection within {timeout:g} s", "TRANSIENT")
        case aiohttp.ClientConnectorDNSError():
            why = f"the host name {error.host!r} cannot be resolved: {_message(error.os_error)}"
            return Trouble("dns", why, "TRANSIENT")
        case aiohttp.ClientSSLError():
            return Trouble("tls", f"no secure connection: {_message(error)}", "TRANSIENT")
        case aiohttp.ClientConnectorError():
            refused = error.os_error.errno == errno.ECONNREFUSED
            why = f"no connection: {_message(error.os_error)}"
            return Trouble("refused" if refused else "connect", why, "TRANSIENT")
        case ValueError():  # raised by yarl, aiohttp or a codec; TLS errors are handled above
            return Trouble("url", f"the URL is invalid: {_message(error)}", "PERMANENT")
        case _:
            return Trouble("connect", f"no connection: {_message(error)}", "TRANSIENT")


def spelled(address: tuple[Any, ...]) -> str:
    """Return the address of a socket as in a URL."""
    host, port = address[:2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _message(error: BaseException) -> str:
    # Some messages of aiohttp quote the URL, whose path may be a secret.
    return _PATH.sub(r"\1", str(error)) or type(error).__name__
