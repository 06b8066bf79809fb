"""Makes a unary gRPC call whose request is the payload.

grpcio would resolve names itself, past the check of destinations. So each attempt resolves and
checks the host, and its channel gets only addresses. A refused connection and a server that dies in
its handler have the same status, so a call is made only when its channel is ready. That also
waits for the server to accept a client certificate, and for the egress proxy to open its tunnel.
"""

import asyncio
import os
import re
import socket
import ssl
import time
from collections import OrderedDict
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import quote, urlsplit

from rdq_runner.callbacks import tunnels
from rdq_runner.callbacks.certificate_files import Certificate
from rdq_runner.callbacks.destinations import Destinations
from rdq_runner.callbacks.egress import Egress
from rdq_runner.callbacks.name_lookup import Resolver, TooManyNames
from rdq_runner.callbacks.proxy import Proxy
from rdq_runner.callbacks.requests import spelled
from rdq_runner.callbacks.verdicts import Exchange, GrpcStatus, NotSent, Trouble, TroubleKind
from rdq_runner.database.rows import Endpoint
from rdq_runner.tasks import pushback, shortages
from rdq_runner.text.extras import install_command

MOST_CHANNELS: Final = 100
"""So many are kept. Any other is closed when its calls have ended."""

_OPTIONS: Final = {
    # Every attempt is in the history, and goes to the address that was checked.
    "grpc.enable_retries": 0,
    "grpc.service_config_disable_resolution": 1,
    "grpc.enable_http_proxy": 0,
    # A new channel must not inherit the backoff of one that has failed.
    "grpc.use_local_subchannel_pool": 1,
    # Firewalls forget idle connections, and a call on such a one would be AMBIGUOUS.
    "grpc.client_idle_timeout_ms": 30_000,
    "grpc.max_receive_message_length": 4 * 2**20,
    # Servers put whole stacks into their trailers. By default, grpcio drops the status with them:
    # at random from 8 KiB on, and always from 16 KiB on.
    "grpc.max_metadata_size": 2**20,
    "grpc.absolute_max_metadata_size": 2**20,
}
_NO_METADATA: Final = ("accept", "accept-encoding", "content-type", "user-agent")
# grpcio says only in words why it has no connection.
_CAUSES: Final[dict[TroubleKind, str]] = {"refused": "refused", "tls": "ssl|tls|peer name|hostname"}
_PROXY_STATUS: Final = re.compile("HTTP proxy returned response code ([0-9]{3})")
# Nor has it more than words for a status that it made up because the answer broke off or could not
# be read. The last are those of a server's library that cannot send what the method has returned.
_NO_ANSWER: Final = re.compile(
    r"^(Stream removed|Socket closed|No status received|Decompress)|RST_STREAM"
    r"|^Received http2 header with status: 5"  # from a proxy
    r"|received metadata size|(CLIENT: Received|Sent|trying to send) message larger than max"
)


class CannotSend(Exception):
    """This runner cannot make the call, but another one may be able to."""


class _Target(NamedTuple):
    """All that a channel depends on. With a proxy, `addresses` are the proxy's."""

    is_secure: bool
    authority: str
    addresses: str
    agent: str
    certificate: Certificate | None
    proxy: Proxy | None
    tunnel_to: str


@dataclass
class _Channel:
    channel: Any
    calls: int = 0


def is_grpc(url: str) -> bool:
    """Tell whether the URL of an endpoint is one of gRPC."""
    return url.startswith(("grpc://", "grpcs://"))


def missing() -> str:
    """Say what to install."""
    return f"a gRPC endpoint needs the extra grpc: {install_command('grpc')}"


def is_installed() -> bool:
    """Tell whether grpcio is there, without loading it."""
    return find_spec("grpc") is not None


class Client:
    """Makes calls on one event loop, and shares a channel among those with the same target."""

    def __init__(self, destinations: Destinations, egress: Egress) -> None:
        self._egress = egress
        self._destinations = destinations
        self._resolver = Resolver()
        self._channels: OrderedDict[_Target, _Channel] = OrderedDict()

    async def aclose(self) -> None:
        """Close all channels."""
        while self._channels:
            await self._channels.popitem()[1].channel.close()

    async def call(
        self, exchange: Exchange, endpoint: Endpoint, fields: Mapping[str, str], payload: bytes
    ) -> GrpcStatus | Trouble:
        """Return the status of a call, or why it was not sent.

        :param fields: the headers that an HTTP request would have.
        """
        timeout, began = endpoint.timeout.total_seconds(), time.monotonic()
        try:
            _grpc()
            began = time.monotonic()
            async with asyncio.timeout(timeout) as limit:
                target = await self._target(exchange, endpoint.url, fields["user-agent"])
                async with self._channel(target) as channel:
                    if trouble := await _connect(channel, target):
                        self._retire(target, channel)
                        return trouble
                    limit.reschedule(None)  # from here on, it is the deadline of the call
                    if (left := began + timeout - time.monotonic()) <= 0:
                        raise TimeoutError
                    exchange.sent = True
                    status = await _send(channel, endpoint.url, fields, payload, left)
                    if status.code == "DEADLINE_EXCEEDED":  # the connection may be dead
                        self._retire(target, channel)
                    return status
        except NotSent as error:
            return error.trouble
        except TimeoutError:
            return Trouble("connect_timeout", f"no connection within {timeout:g} s", "TRANSIENT")
        except OSError as error:
            if isinstance(error, TooManyNames) or shortages.shortage(error):
                raise CannotSend(shortages.shortage(error) or str(error)) from error
            kind: TroubleKind = "dns" if isinstance(error, socket.gaierror) else "connect"
            return Trouble(kind, f"no connection: {error}", "TRANSIENT")
        except ValueError as error:
            return Trouble("url", f"the URL is invalid: {error}", "PERMANENT")
        finally:
            exchange.seconds = time.monotonic() - began

    async def _target(self, exchange: Exchange, url: str, agent: str) -> _Target:
        parts = urlsplit(url)
        host, is_secure = parts.hostname or "", parts.scheme == "grpcs"
        port = parts.port if parts.port is not None else 443 if is_secure else 80
        certificate = self._egress.certificates.for_host(host, port) if is_secure else None
        if proxy := self._egress.proxy_for(host):
            tunnel_to = await tunnels.checked_target(
                exchange, host, port, self._destinations, self._resolver
            )
            if not tunnel_to:
                raise CannotSend(exchange.refused)
            exchange.address = f"{tunnel_to} through {proxy}"
            found = await tunnels.addresses_of(proxy, self._resolver)
            addresses = _address_list(sorted(one["host"] for one in found), proxy.port)
        else:
            tunnel_to, addresses = "", await self._allowed_addresses(exchange, host, port)
        return _Target(is_secure, parts.netloc, addresses, agent, certificate, proxy, tunnel_to)

    async def _allowed_addresses(self, exchange: Exchange, host: str, port: int) -> str:
        found = await self._resolver.resolve(host, port, socket.AF_UNSPEC)
        refusals = {one["host"]: self._destinations.refusal(host, one["host"]) for one in found}
        # Sorted, because name servers rotate their answers.
        allowed = sorted(address for address, refusal in refusals.items() if not refusal)
        if not allowed:
            raise CannotSend(refusals[found[0]["host"]])
        exchange.address = ", ".join(spelled((address, port)) for address in allowed)
        return _address_list(allowed, port)

    @asynccontextmanager
    async def _channel(self, target: _Target) -> AsyncIterator[Any]:
        kept = self._channels.pop(target, None) or _Channel(_open(target))
        self._channels[target] = kept
        kept.calls += 1
        try:
            if len(self._channels) > MOST_CHANNELS:
                _, oldest = self._channels.popitem(last=False)
                if not oldest.calls:
                    await oldest.channel.close()
            yield kept.channel
        finally:
            kept.calls -= 1
            if not kept.calls and self._channels.get(target) is not kept:
                await kept.channel.close()

    def _retire(self, target: _Target, channel: Any) -> None:
        """Let the next attempt connect anew. The last call on the channel closes it."""
        if target in self._channels and self._channels[target].channel is channel:
            del self._channels[target]


@cache
def _grpc() -> Any:
    """Load grpcio, which only a runner with such an endpoint needs."""
    # With it, the fork of a handler would restart grpcio's threads on the runner's connections.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # its lines would break a log in JSON
    try:
        return import_module("grpc")
    except ImportError as error:
        raise CannotSend(missing()) from error


def _address_list(addresses: list[str], port: int) -> str:
    """Return a target of grpcio. It has one family, so beside IPv6, IPv4 addresses are mapped."""
    if not any(":" in address for address in addresses):
        return "ipv4:" + ",".join(f"{address}:{port}" for address in addresses)
    mapped = (quote(one, ":") if ":" in one else f"::ffff:{one}" for one in addresses)
    return "ipv6:" + ",".join(f"[{address}]:{port}" for address in mapped)


def _open(target: _Target) -> Any:
    grpc = _grpc()
    # The certificate is checked against the authority.
    own = {"grpc.default_authority": target.authority, "grpc.primary_user_agent": target.agent}
    if target.proxy:
        # These are what grpcio makes of its option grpc.http_proxy. With that option itself, the
        # variable no_proxy could make it connect directly, to an address that was not checked.
        own["grpc.http_connect_server"] = target.tunnel_to
        if target.proxy.authorization:
            own["grpc.http_connect_headers"] = f"Proxy-Authorization:{target.proxy.authorization}"
    options = [*_OPTIONS.items(), *own.items()]
    if not target.is_secure:
        return grpc.aio.insecure_channel(target.addresses, options)
    identity = (target.certificate.key, target.certificate.chain) if target.certificate else ()
    credentials = grpc.ssl_channel_credentials(_roots(ssl.get_default_verify_paths()), *identity)
    return grpc.aio.secure_channel(target.addresses, credentials, options)


@cache
def _roots(paths: ssl.DefaultVerifyPaths) -> bytes | None:
    """Return the certificates that HTTPS trusts. Without any, grpcio takes its own."""
    files = [Path(paths.cafile)] if paths.cafile else []
    files += Path(paths.capath).glob("????????.[0-9]") if paths.capath else []
    return b"\n".join(file.read_bytes() for file in files if file.is_file()) or None


async def _connect(channel: Any, target: _Target) -> Trouble | None:
    while (state := channel.get_state(try_to_connect=True)).name != "READY":
        if state.name != "TRANSIENT_FAILURE":
            await channel.wait_for_state_change(state)
            continue
        # Only a call tells the reason. This one does no harm if the channel has just recovered.
        probe = channel.unary_unary("/grpc.health.v1.Health/Check")(b"")
        why = (await probe.details()).rpartition("last error: ")[2]
        if channel.get_state().name != "READY":
            if "Too many open files" in why:
                raise CannotSend("the runner's process is short of something: Too many open files")
            return _no_connection(why, target)
    return None


def _no_connection(why: str, target: _Target) -> Trouble:
    kinds = (kind for kind, words in _CAUSES.items() if re.search(words, why, re.I))
    kind: TroubleKind = next(kinds, "connect")
    if target.proxy and (answer := _PROXY_STATUS.search(why)):
        message = tunnels.refusal(target.proxy, target.tunnel_to, int(answer[1]))
        return Trouble("proxy", message, "TRANSIENT")
    if target.proxy and kind == "refused":
        return Trouble("proxy", f"no tunnel through the proxy {target.proxy}: {why}", "TRANSIENT")
    return Trouble(kind, f"no connection: {why}", "TRANSIENT")


async def _send(
    channel: Any, url: str, fields: Mapping[str, str], payload: bytes, seconds: float
) -> GrpcStatus:
    # A tracestate may contain tabs, which metadata cannot.
    metadata = [(k, v.replace("\t", " ")) for k, v in fields.items() if k not in _NO_METADATA]
    try:
        await channel.unary_unary(urlsplit(url).path)(payload, metadata=metadata, timeout=seconds)
    except _grpc().aio.AioRpcError as error:
        code, message = error.code().name, error.details() or ""
        # A deadline means the same, whichever side notices it first.
        made_up = code != "DEADLINE_EXCEEDED" and bool(_NO_ANSWER.search(message))
        return GrpcStatus(code, message, pushback.milliseconds(error), made_up)
    return GrpcStatus("OK")
