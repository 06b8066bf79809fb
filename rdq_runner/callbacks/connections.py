"""The connections of HTTP callbacks: how one is opened, and what is read from it before aiohttp.

Every use of aiohttp's internals is in this module.
"""

import asyncio
import errno
import re
import socket
import ssl
import struct
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from io import BytesIO
from typing import Any, Final, cast

import aiohttp
from aiohttp.client_proto import ResponseHandler
from aiohttp.connector import Connection as Loan
from aiohttp.http import HttpProcessingError

from rdq_runner.callbacks import hosts, pool, tunnels
from rdq_runner.callbacks.destinations import Destinations
from rdq_runner.callbacks.egress import Egress
from rdq_runner.callbacks.name_lookup import Resolver
from rdq_runner.callbacks.proxy import Proxy
from rdq_runner.callbacks.verdicts import Exchange, NotSent

HEAD_BYTES: Final = 65_536
_STALL_SECONDS: Final = 1.0
_NO_LINGER: Final = struct.pack("ii", 1, 0)
# RFC 9112, sections 4 and 5.
_STATUS: Final = re.compile(rb"HTTP/1\.[01] ([0-9]{3})(?: (.*))?")
_FIELD: Final = re.compile(rb"([!#$%&'*+.^_`|~0-9A-Za-z-]+):[ \t]*(.*)")


class DestinationRefused(OSError):
    """The runner does not allow this address.

    It is an OSError, so that aiohttp tries the next address of the host.
    """


@dataclass(slots=True, eq=False)
class Post:
    """One request on its way, and how far the head of its response has been read."""

    exchange: Exchange
    host: str
    body: BytesIO
    size: int
    origin: pool.Origin = ("", "", None, None)
    connection: "Connection | None" = None
    before_sending: Callable[[], None] | None = None
    sockets: list["Socket"] = field(default_factory=list)
    is_answered_early: bool = False
    line: bytes = b""
    head_bytes: int = 0
    head_ended: bool = False
    interim: bool = False
    field_lines: list[bytes] = field(default_factory=list)

    @property
    def unsent(self) -> int:
        """How many bytes of the body aiohttp has yet to write."""
        return 0 if self.body.closed else self.size - self.body.tell()

    @property
    def bypasses_socket(self) -> bool:
        """Whether the whole request has left on a new connection, but not through its `Socket`."""
        is_sent = self.sockets and not self.is_answered_early
        return bool(is_sent) and not any(tried.has_written for tried in self.sockets)

    def read_head(self, data: bytes) -> None:
        """Read the status and headers as soon as they arrive, and skip interim responses.

        aiohttp reports them only if everything that arrived together with them is valid. A
        malformed body, such as one longer than its declared length, would hide the status.
        """
        if self.head_ended or self.head_bytes >= HEAD_BYTES:
            return
        # A chunk may exceed the limit, and its beginning still matters.
        data = data[: HEAD_BYTES - self.head_bytes]
        self.head_bytes += len(data)
        self.line += data
        if b"\n" not in data:
            return
        *lines, self.line = self.line.split(b"\n")
        for line in lines:
            self._read_line(line.removesuffix(b"\r"))
            if self.head_ended:
                return

    def record_fields(self) -> None:
        """Record the headers that `read_head` has seen, unless aiohttp has reported them."""
        if not self.exchange.fields:
            for found in filter(None, map(_FIELD.fullmatch, self.field_lines)):
                values = self.exchange.fields.setdefault(found[1].decode().lower(), [])
                values.append(found[2].decode("utf-8", "surrogateescape").strip())

    def _read_line(self, line: bytes) -> None:
        if self.exchange.status is not None:
            self.field_lines.append(line)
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
POST: Final[ContextVar[Post]] = ContextVar("post")


class Connection(ResponseHandler):
    """One connection. It reads the received bytes before aiohttp parses them."""

    def __init__(self, idle: "pool.Pool[Connection]") -> None:
        super().__init__(asyncio.get_running_loop())
        post = POST.get()
        self.post: Post | None = post
        """The request that has the connection; None while it is idle."""
        self.origin = post.origin
        self.opened_at = time.monotonic()
        self.address: str | None = None
        self.lost = asyncio.Event()
        self._idle = idle
        self._is_garbled = False
        self._socket: Socket | None = None
        self.tls: ssl.SSLObject | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the TLS object, which a closed transport no longer has."""
        self.tls = transport.get_extra_info("ssl_object")
        super().connection_made(transport)

    def tunnelled(self, tunnel: "Socket", address: str | None) -> None:
        """Take note of its socket, whose peer is the proxy and not the receiver."""
        self._socket, self.address = tunnel, address

    def opened(self, post: Post) -> None:
        """Find its socket: of those that were tried, only that one is still connected."""
        for tried in post.sockets:
            with suppress(OSError):
                post.exchange.address, self._socket = (
                    hosts.authority(*tried.getpeername()[:2]),
                    tried,
                )
        self.address = post.exchange.address

    @property
    def has_surplus(self) -> bool:
        """Whether the parser has met a second response, or bytes that belong to none."""
        return len(self) > 0 or self._is_garbled

    @property
    def is_reusable(self) -> bool:
        """Whether all is written and read, and the receiver has not said that it will close."""
        is_written = self._socket is not None and not self._socket.is_behind
        return is_written and self.is_connected() and not self.should_close

    def is_quiet(self) -> bool:
        """Whether it is open, and nothing has arrived that the event loop has yet to read."""
        try:
            if self._socket and self.is_connected():
                self._socket.recv(1, socket.MSG_PEEK)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    def hang_up(self) -> None:
        """Close it. Without the abort, asyncio would wait for a peer that is silent or frozen."""
        if (transport := self.transport) and not transport.is_closing():
            self.close()
            transport.abort()
        elif self._socket:
            self._socket.give_up()

    def reset(self) -> None:
        """Hang up, and keep the kernel from delivering the rest of the request later."""
        if self._socket:
            with suppress(OSError):
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _NO_LINGER)
        self.hang_up()

    def finish(self, seconds: float) -> None:
        """Close it once the rest of the request is written, or has had so long for that."""
        if self._socket and self._socket.is_behind:
            asyncio.get_running_loop().call_later(seconds, self._socket.give_up)
        self.close()

    def connection_lost(self, exc: BaseException | None) -> None:
        """Leave the pool."""
        self._idle.forget(self)
        self.lost.set()
        if self.writing_paused:  # or an older aiohttp leaves an exception that nobody retrieves
            self.resume_writing()
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """Give the bytes to the request that has the connection."""
        if post := self.post:
            post.read_head(data)
            if post.exchange.status and post.unsent:
                post.is_answered_early = True
            self._pass_on(post, data)
        elif data and self.is_connected():
            # Nobody has asked for these bytes, so no parser may see them.
            self._idle.drop(self)
            self._idle.pause(self.origin, pool.LONG_PAUSE_SECONDS)

    def _pass_on(self, post: Post, data: bytes, unsent_before: int = 0) -> None:
        """Hold back an early success for as long as the receiver goes on reading the request.

        aiohttp stops sending when the response has ended, so half a payload would count as done.
        """
        if self.transport is None:
            return
        if post.exchange.status in range(200, 300) and post.unsent not in (0, unsent_before):
            self.transport.pause_reading()
            loop = asyncio.get_running_loop()
            loop.call_later(_STALL_SECONDS, self._pass_on, post, data, post.unsent)
        else:
            if unsent_before:
                self.transport.resume_reading()
            super().data_received(data)
            self._is_garbled |= isinstance(self.exception(), HttpProcessingError)


class Socket(socket.socket):
    """Drops what it cannot send because the receiver has hung up.

    A receiver may answer before it has read the request (RFC 9112, section 9.5). After a failed
    write, asyncio would close the socket with that answer unread. So the end is left to the reader.
    """

    is_behind = False
    """The last write was not complete, so a part of the request is in asyncio's buffer, or lost."""
    has_written = False

    def recv_into(self, *arguments: Any, **options: Any) -> int:
        """Read for TLS, and send the ACK that Linux would delay for 40 ms.

        A server with Nagle's algorithm holds back the rest of its response until that ACK, unless
        it closes the connection.
        """
        size = super().recv_into(*arguments, **options)
        with suppress(AttributeError, OSError):  # other systems lack the option
            self.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        return size

    def give_up(self) -> None:
        """Make all further writes fail, so that a transport that is closing gets to its end."""
        with suppress(OSError):
            self.shutdown(socket.SHUT_RDWR)

    def send(self, data: Any, flags: int = 0, /) -> int:
        """Write one buffer."""
        return self._write(memoryview(data).nbytes, super().send, data, flags)

    def sendmsg(self, buffers: Iterable[Any], *rest: Any) -> int:
        """Write several buffers."""
        buffers = list(buffers)
        size = sum(memoryview(data).nbytes for data in buffers)
        return self._write(size, super().sendmsg, buffers, *rest)

    def _write(self, size: int, write: Callable[..., int], *arguments: Any) -> int:
        self.is_behind = self.has_written = True
        try:
            written = write(*arguments)
        except BrokenPipeError, ConnectionResetError:
            return size
        self.is_behind = written < size
        return written


class Connector(aiohttp.TCPConnector):
    """Opens connections, and leaves it to the client to keep or close them.

    No public hook of aiohttp has the received bytes, or replaces its pool. So this class uses three
    private names: ``_factory``, ``_create_connection`` and ``_release``. pyproject.toml admits
    only the versions of aiohttp that are tested.
    """

    def __init__(
        self,
        idle: pool.Pool[Connection],
        destinations: Destinations,
        egress: Egress,
        **options: Any,
    ) -> None:
        self._names = Resolver()
        super().__init__(resolver=self._names, **options)
        self._destinations = destinations
        self._egress = egress
        self._factory = partial(Connection, idle)  # type: ignore[assignment]

    async def connect(
        self, req: aiohttp.ClientRequest, traces: list[Any], timeout: aiohttp.ClientTimeout
    ) -> Loan:
        """Return the idle connection that the request has taken, or a new one. Sending follows."""
        post = POST.get()
        if post.connection is None and (proxy := self._egress.proxy_for(post.host)):
            post.connection = await self._connect_through(proxy, post, req)
        elif post.connection is None:
            post.connection = cast(Connection, await self._create_connection(req, traces, timeout))
            post.connection.opened(post)
        if post.before_sending:
            post.before_sending()
        post.connection.post = post
        post.exchange.address = post.connection.address
        post.exchange.sent = True
        return Loan(self, req.connection_key, post.connection, asyncio.get_running_loop())

    async def _connect_through(
        self, proxy: Proxy, post: Post, req: aiohttp.ClientRequest
    ) -> Connection:
        exchange = post.exchange
        target = await tunnels.checked_target(
            exchange, post.host, req.port or 0, self._destinations, self._names
        )
        if target is None:
            raise DestinationRefused(errno.EACCES, exchange.refused)
        exchange.address = f"{target} through {proxy}"
        tunnel = await tunnels.open_tunnel(proxy, target, self._names, Socket)
        tls: dict[str, Any] = {"ssl": req.ssl, "server_hostname": post.host.rstrip(".")}
        try:
            _, protocol = await asyncio.get_running_loop().create_connection(
                self._factory, sock=tunnel, **(tls if req.is_ssl() else {})
            )
        except ssl.SSLError as error:
            raise NotSent("tls", f"no secure connection: {error}") from error
        connection = cast(Connection, protocol)
        connection.tunnelled(tunnel, exchange.address)
        # Without TLS, no handshake has shown that the tunnel works.
        if not connection.tls and (post.head_bytes or not connection.is_quiet()):
            connection.hang_up()
            exchange.status = None  # whatever has arrived is no answer to the request
            raise NotSent("proxy", f"the tunnel through the proxy {proxy} broke before the request")
        return connection

    def _release(self, key: Any, protocol: ResponseHandler, *, should_close: bool = False) -> None:
        if should_close:
            protocol.force_close()  # only marks it
