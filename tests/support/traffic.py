"""HTTP clients that are cheap enough to run by the thousand beside the server."""

import asyncio
import json
from collections.abc import Callable
from typing import Any

from tests.support.servers import Api
from tests.support.waiting import wait_until


def request(token: str, path: str, body: object, *headers: str) -> bytes:
    """Return a POST with JSON."""
    text = json.dumps(body)
    start = [f"POST /v1{path} HTTP/1.1", "Host: a", f"Authorization: Bearer {token}"]
    content = ["Content-Type: application/json", f"Content-Length: {len(text)}"]
    return "\r\n".join([*start, *headers, *content, "", text]).encode()


async def until(predicate: Callable[[], object], seconds: float = 60) -> None:
    """Wait without holding up the clients."""
    await asyncio.to_thread(wait_until, predicate, seconds)


class Line:
    """A connection that is kept alive, and made again after it has broken."""

    def __init__(self, api: Api) -> None:
        self._port = int(api.url.rpartition(":")[2])
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def ask(self, message: bytes) -> tuple[int, Any]:
        """Return the status and the JSON of the answer. The status is 0 if there was none."""
        try:
            self._streams = self._streams or await asyncio.open_connection("127.0.0.1", self._port)
            reader, writer = self._streams
            writer.write(message)
            head = await reader.readuntil(b"\r\n\r\n")
            size = int(head.partition(b"content-length:")[2].partition(b"\r")[0])
            return int(head.split()[1]), json.loads(await reader.readexactly(size))
        except OSError, EOFError:
            self.close()
            return 0, None

    def close(self) -> None:
        """Hang up."""
        if self._streams:
            self._streams[1].transport.abort()
        self._streams = None
