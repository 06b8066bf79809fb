"""What a worker under test connects to: a proxy of the database, and the site that it fetches."""

import asyncio
from abc import ABC, abstractmethod
from asyncio import StreamReader, StreamWriter
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress
from typing import Final, Self
from uuid import UUID

LOOPBACK: Final = "127.0.0.1"
_CHUNK_BYTES: Final = 65536


class _Server(ABC):
    """Serves a free port of the loopback, and owns its connections."""

    async def __aenter__(self) -> Self:
        self.refused = 0
        self._is_cut = False
        self._clients: dict[asyncio.Task[None], StreamWriter] = {}
        self._server = await asyncio.start_server(self._accept, LOOPBACK, 0)
        self.port: int = self._server.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_: object) -> None:
        self._server.close()
        await self.cut()

    async def cut(self) -> None:
        """End all connections, and each new one as soon as it is made."""
        self._is_cut = True
        clients, self._clients = self._clients, {}
        for client in clients.values():
            client.transport.abort()
        await asyncio.gather(*clients)

    def restore(self) -> None:
        """Serve new connections again."""
        self._is_cut = False

    def _accept(self, reader: StreamReader, client: StreamWriter) -> None:
        if self._is_cut:
            self.refused += 1
            client.transport.abort()
        else:
            self._clients[asyncio.create_task(self._serve(reader, client))] = client

    @abstractmethod
    async def _serve(self, reader: StreamReader, client: StreamWriter) -> None: ...


class Proxy(_Server):
    """Stands between a worker and PostgreSQL or rdq-server. It never reads what the worker sends.

    `cut` returns only when PostgreSQL has ended the sessions. So no claim is still on its way then,
    which could lease a task to nobody.
    """

    def __init__(self, host: str, port: int) -> None:
        self._target = host, port
        self.answers = 0
        """How often the database has sent something other than a notice."""
        self.notices = 0
        """How often it has sent a notice of ``rdq_due``."""
        self.gate: Callable[[], Awaitable[bool]] | None = None
        """Is asked before anything goes to the worker; if it returns false, that is lost."""

    async def _serve(self, reader: StreamReader, client: StreamWriter) -> None:
        host, port = self._target
        with closing(client), suppress(OSError):
            answers, database = await (
                asyncio.open_unix_connection(f"{host}/.s.PGSQL.{port}")
                if host.startswith("/")
                else asyncio.open_connection(host, port)
            )
            with closing(database):
                await asyncio.gather(self._ask(reader, database), self._answer(answers, client))

    async def _ask(self, requests: StreamReader, database: StreamWriter) -> None:
        with suppress(OSError):
            while data := await requests.read(_CHUNK_BYTES):
                database.write(data)
        with suppress(OSError):
            database.write_eof()

    async def _answer(self, answers: StreamReader, client: StreamWriter) -> None:
        passed = bytearray()

        # What has queued up behind a held answer must arrive with it, or a quick worker gets it
        # only after it has dealt with the answer.
        def send() -> None:
            if not client.is_closing():
                client.write(bytes(passed))
            passed.clear()

        with closing(client):
            with suppress(OSError):
                while data := await answers.read(_CHUNK_BYTES):
                    # A NotificationResponse begins with A, and has its channel as a C string.
                    self.answers += not data.startswith(b"A")
                    self.notices += b"rdq_due\0" in data
                    if self.gate is None or await self.gate():
                        passed += data
                        asyncio.get_running_loop().call_soon(send)
            send()


class Run:
    """One run of the handler ``fetch``. It lasts until a scenario ends it."""

    def __init__(self, client: StreamWriter) -> None:
        self._client = client

    def end(self, body: bytes = b"ok") -> None:
        """Let the handler succeed, or fail with any other body."""
        self._client.write(
            b"HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=utf-8\r\n"
            b"Content-Length: %d\r\nConnection: close\r\n\r\n%b" % (len(body), body)
        )
        self._client.close()

    def refuse(self, status: str, *headers: str) -> None:
        """Answer with a status that is no success, and headers such as ``Retry-After: 1``."""
        lines = (f"HTTP/1.1 {status} No", *headers, "Content-Length: 0", "Connection: close")
        self._client.write("\r\n".join((*lines, "", "")).encode())
        self._client.close()

    def break_off(self) -> None:
        """Hang up in the middle of the answer. Before its beginning, some clients ask again."""
        self._client.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\no")
        self._client.close()


class Site(_Server):
    """Receives the requests of the handler ``fetch``. Each task has its own URL."""

    def __init__(self) -> None:
        self.runs: defaultdict[UUID, list[Run]] = defaultdict(list)

    def url(self, task: UUID) -> str:
        return f"http://{LOOPBACK}:{self.port}/{task}"

    async def _serve(self, reader: StreamReader, client: StreamWriter) -> None:
        try:
            _method, path, *_ = (await reader.readuntil(b"\r\n\r\n")).decode().split()
            self.runs[UUID(path.removeprefix("/"))].append(Run(client))
        except OSError, EOFError, ValueError, asyncio.LimitOverrunError:
            client.close()
