"""Opens a tunnel through the egress proxy, with CONNECT (RFC 9110, section 9.3.6).

Plain HTTP is tunnelled too. If the proxy forwarded the request itself, nothing would tell its own
403 or 503, or the 200 of its sign-in page, from the receiver's answer. The answer to CONNECT is
read here from the bare socket, so the reader of responses never sees it.
"""

import asyncio
import re
import socket
from collections.abc import Callable
from http import HTTPStatus
from typing import Final

from aiohttp.abc import ResolveResult

from rdq_runner.callbacks import hosts
from rdq_runner.callbacks.destinations import Destinations
from rdq_runner.callbacks.name_lookup import Resolver
from rdq_runner.callbacks.proxy import Proxy
from rdq_runner.callbacks.verdicts import Exchange, NotSent
from rdq_runner.tasks.shortages import shortage

NEXT_ADDRESS_SECONDS: Final = 2.0
"""How long one address of the proxy may stay silent, if there is another one to try."""

_HEAD_BYTES: Final = 65_536
_HTTPS_PORT: Final = 443
_STATUS: Final = re.compile(rb"HTTP/1\.[01] +([0-9]{3})\s")
_END_OF_HEAD: Final = re.compile(rb"\n\r?\n")


async def checked_target(
    exchange: Exchange, host: str, port: int, destinations: Destinations, resolver: Resolver
) -> str | None:
    """Return what to ask the proxy for, or None and set `exchange.refused` if nothing is allowed.

    The proxy gets the name where possible, because its own rules usually list names.

    :raises NotSent: if the name cannot be resolved, and so cannot be checked.
    """
    name = hosts.canonical(host)
    if hosts.is_name(name) and destinations.trusts(name):
        return hosts.authority(name, port)
    if hosts.is_address(name):  # the resolver refuses IPv6 if only the proxy's machine has it
        addresses = [name]
    else:
        try:
            found = await resolver.resolve(host, port, socket.AF_UNSPEC)
        except socket.gaierror as error:
            raise NotSent(
                "dns",
                f"the host name {name!r} cannot be resolved: {error}. If only the proxy can"
                f" resolve it, start the runner with --allow-destination {name}",
            ) from error
        addresses = [one["host"] for one in found]
    allowed = [one for one in addresses if not destinations.refusal(name, one)]
    if not allowed:
        exchange.refused = destinations.refusal(name, addresses[0])
        return None
    # Given the host, the proxy might choose a refused address, or read 010.0.0.1 in another way.
    by_name = hosts.is_name(name) and allowed == addresses
    return hosts.authority(name if by_name else min(allowed), port)


async def addresses_of(proxy: Proxy, resolver: Resolver) -> list[ResolveResult]:
    """Return the proxy's addresses. They are not checked, because no endpoint can choose them.

    :raises NotSent: if its name cannot be resolved.
    """
    try:
        return await resolver.resolve(proxy.host, proxy.port, socket.AF_UNSPEC)
    except socket.gaierror as error:
        raise NotSent("proxy", f"the proxy {proxy} cannot be resolved: {error}") from error


async def open_tunnel[S: socket.socket](
    proxy: Proxy, target: str, resolver: Resolver, new_socket: Callable[[int], S]
) -> S:
    """Return a socket whose next byte goes to the receiver.

    :param target: the result of `checked_target`.
    :param new_socket: makes a socket of an address family.
    :raises NotSent: if the proxy cannot be reached, or opens no tunnel.
    """
    addresses = await addresses_of(proxy, resolver)
    lines = [f"CONNECT {target} HTTP/1.1", f"Host: {target}"]
    if proxy.authorization:
        lines.append(f"Proxy-Authorization: {proxy.authorization}")
    try:
        tunnel = await _connect_to_any(addresses, new_socket)
        try:
            request = "\r\n".join([*lines, "", ""]).encode()
            await asyncio.get_running_loop().sock_sendall(tunnel, request)
            if not 200 <= (status := await _read_status(tunnel)) < 300:
                raise NotSent("proxy", refusal(proxy, target, status))
        except BaseException:
            tunnel.close()
            raise
    except OSError as error:
        if shortage(error):
            raise
        raise NotSent("proxy", f"no tunnel through the proxy {proxy}: {error}") from error
    return tunnel


def refusal(proxy: Proxy, target: str, status: int) -> str:
    """Explain an answer to CONNECT. Only its status is told: error pages quote the credentials."""
    message = f"the proxy {proxy} answered CONNECT {target} with {status}"
    # Tinyproxy answers a wrong password with 401.
    if status in (HTTPStatus.PROXY_AUTHENTICATION_REQUIRED, HTTPStatus.UNAUTHORIZED):
        return f"{message}; check the user and password in its URL"
    if status == HTTPStatus.FORBIDDEN and not target.endswith(f":{_HTTPS_PORT}"):
        return f"{message}; it may allow CONNECT only to port {_HTTPS_PORT}"
    return message


async def _connect_to_any[S: socket.socket](
    addresses: list[ResolveResult], new_socket: Callable[[int], S]
) -> S:
    for address in addresses[:-1]:
        try:
            async with asyncio.timeout(NEXT_ADDRESS_SECONDS):
                return await _connect(new_socket(address["family"]), address)
        except OSError:
            continue
    return await _connect(new_socket(addresses[-1]["family"]), addresses[-1])


async def _connect[S: socket.socket](fresh: S, address: ResolveResult) -> S:
    try:
        fresh.setblocking(False)
        fresh.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        await asyncio.get_running_loop().sock_connect(fresh, (address["host"], address["port"]))
    except BaseException:
        fresh.close()
        raise
    return fresh


async def _read_status(tunnel: socket.socket) -> int:
    """Read the head of the final answer, and return its status."""
    unread, room = b"", _HEAD_BYTES
    while True:
        while not (end := _END_OF_HEAD.search(unread)):
            if not room:
                raise ConnectionError("its answer is too long")
            if not (data := await asyncio.get_running_loop().sock_recv(tunnel, room)):
                raise ConnectionError("it closed the connection")
            unread, room = unread + data, room - len(data)
        if not (found := _STATUS.match(unread)):
            raise ConnectionError("its answer is not HTTP")
        status, unread = int(found[1]), unread[end.end() :]
        # In HTTP and TLS the client speaks first, so these bytes are not a receiver's answer.
        if 200 <= status < 300 and unread:
            raise ConnectionError("it sent data before the request")
        if status >= HTTPStatus.OK:
            return status
