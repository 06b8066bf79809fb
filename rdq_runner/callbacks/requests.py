"""Sends a POST request, and classifies what went wrong.

Only HTTPS connections are reused. Plain HTTP has no handshake to save, and many of its servers are
slow or wrong on a second request.

A receiver may close an idle connection just while the next request is written, and nobody can tell
then whether it has seen the request. So a request gets an idle connection only if its caller may
send it again, which `StaleConnection` asks for. Nothing here repeats a request that was sent, and
aiohttp repeats no POST.
"""

import asyncio
import errno
import inspect
import logging
import re
import socket
import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import lru_cache
from http import HTTPStatus
from io import BytesIO
from typing import Any, Final, Self

import aiohttp
from yarl import URL

from rdq_runner.callbacks import hosts, pool
from rdq_runner.callbacks.connections import (
    HEAD_BYTES,
    POST,
    Connection,
    Connector,
    DestinationRefused,
    Socket,
)
from rdq_runner.callbacks.connections import Post as _Post
from rdq_runner.callbacks.destinations import Destinations
from rdq_runner.callbacks.egress import Egress
from rdq_runner.callbacks.handshakes import TlsConnection
from rdq_runner.callbacks.name_lookup import TooManyNames
from rdq_runner.callbacks.verdicts import MISDIRECTED, Exchange, NotSent, Trouble
from rdq_runner.tasks import shortages
from rdq_runner.text.logs import LogThrottle, log
from rdq_runner.text.responses import BODY_BYTES

# To read more of a body that nobody needs, or to wait longer for it, costs more than a handshake.
_DRAIN_BYTES: Final = 1024 * 1024
_DRAIN_SECONDS = 0.25
_MOST_HEADERS: Final = 500
_PATH: Final = re.compile(r"(://[^/?\s]*[/?])\S*")
_UNSENDABLE: Final = re.compile(r"[\x00-\x20\x7f]")

_NO_TIMEOUT: Final = aiohttp.ClientTimeout(total=None)


class StaleConnection(Exception):
    """A reused connection has ended before any byte of an answer.

    The request may have arrived. The exchange is ready for a second one.
    """


class Client:
    """Sends requests; use it in an ``async with`` block.

    :param destinations: the addresses that it may connect to.
    :param concurrency: how many requests may run at once.
    """

    def __init__(
        self,
        destinations: Destinations,
        tls: ssl.SSLContext,
        *,
        concurrency: int = 1,
        egress: Egress | None = None,
    ) -> None:
        self._egress = egress or Egress()
        self._destinations = destinations
        self._tls = tls
        self._idle = pool.Pool[Connection](concurrency)
        self._log_throttle = LogThrottle(seconds=3600)
        self._session: aiohttp.ClientSession

    async def __aenter__(self) -> Self:
        connector = Connector(
            self._idle,
            self._destinations,
            self._egress,
            socket_factory=self._open_socket,
            use_dns_cache=False,
        )
        limits: dict[str, Any] = {"max_field_size": HEAD_BYTES, "max_line_size": HEAD_BYTES}
        if "max_headers" in inspect.signature(aiohttp.ClientSession).parameters:
            limits["max_headers"] = _MOST_HEADERS
        self._session = aiohttp.ClientSession(
            auto_decompress=False,
            connector=connector,
            cookie_jar=aiohttp.DummyCookieJar(),
            timeout=_NO_TIMEOUT,
            trust_env=False,
            **limits,
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._idle.clear()
        await self._session.close()

    async def post(
        self,
        exchange: Exchange,
        url: str,
        fields: Mapping[str, str],
        payload: bytes,
        *,
        may_reuse: bool = False,
        before_sending: Callable[[], None] | None = None,
    ) -> None:
        """Send a request, and record it and the beginning of its response in the exchange.

        It does not follow redirects, keep cookies or decompress the body.

        :param may_reuse: the caller can send the request again, so an idle connection will do.
        :param before_sending: is called once there is a connection. If it raises, nothing is sent.
        :raises StaleConnection: only with `may_reuse`.
        :raises Exception: if there was no complete exchange; `trouble` explains why.
        """
        target = _parsed(url)
        host, port = target.raw_host or "", target.port or 0
        is_secure = target.scheme == "https"
        certificate = self._egress.certificates.for_host(host, port) if is_secure else None
        exchange.has_certificate = certificate is not None
        origin = (target.scheme, host, port, certificate)
        may_reuse &= is_secure
        keeps = may_reuse and self._idle.admits(origin)
        is_trial = may_reuse and not keeps and not self._idle.is_paused(origin)
        reused = self._idle.take(origin) if keeps else None
        exchange.reused = reused is not None
        post = _Post(exchange, host, BytesIO(payload), len(payload), origin, reused, before_sending)
        POST.set(post)
        is_complete = False
        try:
            try:
                is_whole = await self._send(post, target, fields, keeps, drains=keeps or is_trial)
            except OSError as error:
                if exchange.sent or not self._idle or not shortages.shortage(error):
                    raise
                await self._idle.clear()  # they may hold the files that this request lacks
                is_whole = await self._send(post, target, fields, keeps, drains=keeps or is_trial)
            if is_trial and is_whole:
                await self._admit_once_closed(post)
            is_complete = True
        except asyncio.CancelledError:
            post.record_fields()
            raise
        except Exception as error:
            post.record_fields()
            tls = None if post.connection is None else post.connection.tls
            if isinstance(tls, TlsConnection) and tls.refusal:
                exchange.sent = False
                raise NotSent("tls", f"no secure connection: {tls.refusal}") from error
            if not (exchange.reused and exchange.sent and post.head_bytes == 0):
                raise
        finally:
            self._end(post, keeps=keeps and is_complete)
        if not is_complete:
            exchange.start_over()
            raise StaleConnection

    async def _admit_once_closed(self, post: _Post) -> None:
        """Allow reuse if the receiver closes as it was asked to, and sends nothing before that.

        One that keeps the connection may still be at work, and answer again. On a reused
        connection, that answer would pass for the next task's.
        """
        if (connection := post.connection) is not None and connection.is_connected():
            connection.post = None  # so that further bytes pause the receiver
            try:
                async with asyncio.timeout(_DRAIN_SECONDS):
                    await connection.lost.wait()
            except TimeoutError:
                self._idle.pause(post.origin, pool.PAUSE_SECONDS)
                return
        self._idle.admit(post.origin)

    def _end(self, post: _Post, *, keeps: bool) -> None:
        """Keep or close the connection of a request, and judge its receiver."""
        # An idle connection still refers to its first request, through asyncio's context.
        post.body.close()
        connection, post.connection = post.connection, None
        if connection is None:
            return
        connection.post = None
        status = post.exchange.status
        if connection.has_surplus or (post.head_ended and status is None):
            self._idle.pause(post.origin, pool.LONG_PAUSE_SECONDS)
        # After a timeout too: the network may have dropped all of the receiver's connections.
        elif post.exchange.reused and status in (None, MISDIRECTED):
            self._idle.pause(post.origin, pool.PAUSE_SECONDS)
        # A receiver that forgets to return after an error goes on to send its usual 200.
        is_success = status in range(HTTPStatus.OK, HTTPStatus.MULTIPLE_CHOICES)
        if status is None:
            connection.reset()
        elif keeps and is_success and connection.is_reusable and not post.is_answered_early:
            self._idle.put(connection, post.exchange.timeout)
        else:
            connection.finish(post.exchange.timeout)

    async def _send(
        self, post: _Post, target: URL, fields: Mapping[str, str], keeps: bool, *, drains: bool
    ) -> bool:
        """Make the exchange, and return whether the whole response has arrived."""
        exchange = post.exchange
        if not keeps:
            fields = {**fields, "connection": "close"}
        # Given the bare buffer, aiohttp would search for its class, and guess a name and a type.
        body = aiohttp.BytesIOPayload(post.body, filename=None, disposition=None)
        *_, certificate = post.origin
        tls = certificate.context if certificate else self._tls
        async with self._session.post(
            target, allow_redirects=False, data=body, headers=fields, ssl=tls
        ) as response:
            if post.bypasses_socket and self._log_throttle.allows("aiohttp"):
                hint = "An early answer may be lost. Install an aiohttp that rdq-runner allows"
                log(logging.ERROR, "aiohttp bypasses rdq", version=aiohttp.__version__, hint=hint)
            exchange.status = response.status
            exchange.reason = response.reason or ""
            for name, value in response.headers.items():
                exchange.fields.setdefault(name.lower(), []).append(value)
            if keeps and _may_never_end(response, exchange):
                try:
                    async with asyncio.timeout(_DRAIN_SECONDS):
                        await _read_beginning(response.content, exchange)
                except TimeoutError:
                    self._idle.pause(post.origin, pool.LONG_PAUSE_SECONDS)
            else:
                await _read_beginning(response.content, exchange)
                if drains and not exchange.body_ended:
                    await _drain(response.content)
            return response.content.is_eof()

    def _open_socket(self, info: tuple[Any, ...]) -> socket.socket:
        family, kind, protocol, _, address = info
        post = POST.get()
        if refused := self._destinations.refusal(post.host, address[0]):
            post.exchange.refused = refused
            raise DestinationRefused(errno.EACCES, refused)
        post.exchange.address = spelled(address)
        post.sockets.append(Socket(family, kind, protocol))
        return post.sockets[-1]


@lru_cache(maxsize=1024)
def _parsed(url: str) -> URL:
    # A URL in ASCII is sent exactly as it is written, because it may contain a signature.
    target = URL(url, encoded=url.isascii())
    if _UNSENDABLE.search(str(target)):
        raise ValueError("it contains a space or a control character")
    return target


def _may_never_end(response: aiohttp.ClientResponse, exchange: Exchange) -> bool:
    """Whether a body ends with its connection (RFC 9112, section 6.3), which may stay open.

    A handler of ``http.server`` that gives no length closes only if the request asks for that.
    """
    has_length = "content-length" in exchange.fields or "transfer-encoding" in exchange.fields
    if has_length or response.content.is_eof():
        return False
    announces_close = "close" in ",".join(exchange.fields.get("connection", ())).lower()
    return response.version == aiohttp.HttpVersion11 and not announces_close


async def _read_beginning(body: aiohttp.StreamReader, exchange: Exchange) -> None:
    while len(exchange.body) <= BODY_BYTES and not exchange.body_ended:
        chunk = await body.read(BODY_BYTES + 1 - len(exchange.body))
        exchange.body += chunk
        exchange.body_ended = not chunk


async def _drain(body: aiohttp.StreamReader) -> None:
    """Read the rest of a body if that is cheap, so that its connection can be used again."""
    with suppress(TimeoutError):
        async with asyncio.timeout(_DRAIN_SECONDS):
            while await body.readany() and body.total_bytes <= _DRAIN_BYTES:
                pass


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
        case NotSent():
            return error.trouble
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
    return hosts.authority(*address[:2])


def _message(error: BaseException) -> str:
    # Some messages of aiohttp quote the URL, whose path may be a secret.
    return _PATH.sub(r"\1", str(error)) or type(error).__name__
