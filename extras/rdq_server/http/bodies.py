"""Reads request bodies within limits: of size, of time, and of the memory of all together."""

import asyncio
from collections.abc import Hashable

from starlette.types import Receive, Scope

from rdq_server.core.memory import MOST_BYTES_OF_A_CALLER, SMALL_BYTES, Memory
from rdq_server.http.problems import Problem


def declared_size(scope: Scope) -> int | None:
    """Return the size that a request announces for its body, or None if it leaves that open."""
    headers = dict(scope["headers"])
    if headers.get(b"content-encoding", b"identity").lower() != b"identity":
        raise Problem(415, "Content-Encoding is not supported", "Send the body uncompressed.")
    if b"transfer-encoding" in headers:
        return None
    length = headers.get(b"content-length", b"0" if scope["http_version"] < "2" else b"")
    return int(length) if length.isdigit() and len(length) <= 20 else None


async def departure(receive: Receive) -> None:
    """Return when the client has left. What has not been read of the body is dropped."""
    has_ended = False
    while (message := await receive())["type"] != "http.disconnect":
        if has_ended:
            await asyncio.Future()  # a middleware repeats the body, so we will never know
        has_ended = not message.get("more_body")


class Bodies:
    """Counts the bytes that have arrived, so that a false Content-Length reserves nothing."""

    def __init__(self, seconds: float, memory: Memory) -> None:
        self._seconds, self._memory = seconds, memory

    async def read(self, scope: Scope, receive: Receive, limit: int, caller: Hashable) -> bytes:
        """Return a body of at most `limit` bytes. It counts for `caller` until the request ends.

        Verify the caller first, unless `limit` is at most `SMALL_BYTES`.
        """
        limit = min(limit, MOST_BYTES_OF_A_CALLER)
        declared, body, more = declared_size(scope), bytearray(), True
        _check_size(declared or 0, limit)
        try:
            async with asyncio.timeout(self._seconds):
                while more:
                    message = await receive()
                    body += message.get("body", b"")
                    more = message.get("more_body", False)
                    if len(body) > min(limit, SMALL_BYTES):
                        _check_size(len(body), limit)
                        self._hold(scope, caller, len(body))
        except TimeoutError:
            detail = f"the body did not arrive within {self._seconds:g} seconds"
            raise Problem(408, detail, headers={"connection": "close"}) from None
        if message["type"] != "http.request" or declared not in (None, len(body)):
            raise Problem(400, "the body is incomplete")
        return bytes(body)

    def release(self, scope: Scope) -> None:
        """Stop counting the body of a request. The application calls this."""
        if "rdq.body" in scope:
            self._memory.release(*scope.pop("rdq.body"))

    def _hold(self, scope: Scope, caller: Hashable, size: int) -> None:
        self.release(scope)
        self._memory.hold(caller, size)
        scope["rdq.body"] = caller, size


def _check_size(size: int, limit: int) -> None:
    if size > limit:
        hint = "Send a smaller batch, or store the data elsewhere and send a reference to it."
        raise Problem(413, f"the body has more than {limit} bytes", hint, code="RD006")
