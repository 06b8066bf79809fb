"""A connection that sends a whole transaction in one round trip.

It uses libpq's pipeline mode through `psycopg.pq`. psycopg's own `pipeline()` needs a cursor and a
write for each statement, which costs the server a quarter to a half more CPU time for a submit. And
when it is cancelled it waits for the database, which may be silent. Without a cursor, values are
converted by the methods of `psycopg.abc.Transformer`, which psycopg exports but does not document.
"""

import asyncio
import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Any, Final, NamedTuple

import msgspec
import psycopg
from psycopg.abc import Buffer
from psycopg.adapt import Dumper, Loader, PyFormat, Transformer
from psycopg.pq import ExecStatus, Format
from psycopg.pq.abc import PGresult
from psycopg.types.json import Jsonb, set_json_dumps

from rdq_admin.operations import loaders
from rdq_admin.operations.statements import NULL, Statement
from rdq_runner.database.watchdog import Doubt
from rdq_server.core import exact_json, jsonb_guard

Row = dict[str, Any]

BACKEND: Final = Statement("select pg_backend_pid() as pid, pg_is_in_recovery() as standby")
MOST_PREPARED: Final = 100
_PLACEHOLDER: Final = re.compile(r"%\((\w+)\)s")


class Bound(NamedTuple):
    """A statement as libpq takes it."""

    text: bytes
    values: Sequence[Buffer | None] | None = None
    types: tuple[int, ...] | None = None
    formats: Sequence[int] | None = None


class Pipeline(psycopg.AsyncConnection[Any]):
    """After `take_over`, use only the methods of this class."""

    _watched: int | None = None

    async def take_over(self) -> None:
        """Enter pipeline mode. The socket is watched from now on, so its end is seen at once."""
        loaders.register(self)
        set_json_dumps(exact_json.encode, self)
        for name in ("json", "jsonb"):
            self.adapters.register_loader(name, _RawJson)
        for number in (int, float):
            self.adapters.register_dumper(number, _Number)
        self._doubt = Doubt(self)
        self._transformer = Transformer(self)
        self._names: dict[object, bytes] = {}
        self._most_names = 0
        self._results: list[PGresult] = []
        self._loop = asyncio.get_running_loop()
        self._answered: asyncio.Future[None] = self._loop.create_future()
        self.pgconn.enter_pipeline_mode()
        self._watched = self.pgconn.socket
        self._loop.add_reader(self._watched, self._read)
        [result] = await self.exchange([self.bind(BACKEND)], 5)
        # A pooler makes up a process id. Behind one, a prepared statement may be gone next time,
        # even in session mode: the mode can be changed under an open connection.
        if [row["pid"] for row in self.rows(result)] == [self.pgconn.backend_pid]:
            self._most_names = MOST_PREPARED

    def bind(self, statement: Statement) -> Bound:
        """Convert the arguments of a statement to parameters."""
        text, names = _numbered(statement.text)
        given, transformer = statement.arguments, self._transformer
        values = [None if given[name] is NULL else given[name] for name in names]
        jsonb_guard.check(values)
        dumped = transformer.dump_sequence(values, [*map(_format, values)])
        return Bound(text, dumped, transformer.types, transformer.formats)

    async def exchange(self, batch: Sequence[Bound], seconds: float) -> list[PGresult]:
        """Return a result for each statement. After one has failed, the others do not run.

        If this raises or is cancelled, the connection is closed, so nothing is left for others.

        :raises psycopg.OperationalError: the connection was lost, or silent for `seconds`, or the
            commit may not have reached the standby.
        """
        self._answered = self._loop.create_future()
        timer = self._loop.call_later(seconds, self.abort)
        try:
            preparing = self._send(batch)
            await self._answered
            if self.closed:
                raise psycopg.OperationalError("the connection was lost")
            self._doubt.check()
        except BaseException:
            self.abort()
            raise
        finally:
            timer.cancel()
        results, self._results = self._results, []
        for place, key in preparing:
            prepared = results.pop(place)
            if prepared.status != ExecStatus.COMMAND_OK:
                results[place] = prepared
                del self._names[key]
        return results

    def rows(self, result: PGresult) -> list[Row]:
        """Convert a result to Python."""
        names = [(result.fname(column) or b"").decode() for column in range(result.nfields)]
        self._transformer.set_pgresult(result)
        rows: list[tuple[Any, ...]] = self._transformer.load_rows(0, result.ntuples, tuple)
        self._transformer.set_pgresult(None)
        return [dict(zip(names, row, strict=True)) for row in rows]

    def abort(self) -> None:
        """Close the connection without waiting for the database."""
        if self._watched is not None:
            self._loop.remove_writer(self._watched)
            self._loop.remove_reader(self._watched)
            self._watched = None
            self._wake()
        self.pgconn.finish()

    async def close(self) -> None:
        """Close the connection."""
        self.abort()

    def _send(self, batch: Sequence[Bound]) -> list[tuple[int, object]]:
        pgconn, names = self.pgconn, self._names
        preparing: list[tuple[int, object]] = []
        for place, (text, values, types, formats) in enumerate(batch):
            name = names.get(key := (text, types))
            if name is None and len(names) < self._most_names:
                name = names[key] = b"rdq_%d" % len(names)
                pgconn.send_prepare(name, text, types)
                preparing.append((place, key))
            if name is None:
                pgconn.send_query_params(text, values, types, formats, Format.BINARY)
            else:
                pgconn.send_query_prepared(name, values, formats, Format.BINARY)
        pgconn.pipeline_sync()
        if pgconn.flush():
            self._loop.add_writer(pgconn.socket, self._write)
        return preparing

    def _write(self) -> None:
        try:
            if not self.pgconn.flush():
                self._loop.remove_writer(self.pgconn.socket)
        except psycopg.OperationalError:
            self.abort()
        else:
            self._read()  # libpq also reads while it writes

    def _read(self) -> None:
        pgconn, gaps = self.pgconn, 0
        try:
            pgconn.consume_input()
        except psycopg.OperationalError:
            self.abort()
            return
        # One None follows the result of each statement. A second one means that nothing is due.
        while gaps < 2 and not pgconn.is_busy():
            result = pgconn.get_result()
            if result is None:
                gaps += 1
            elif result.status == ExecStatus.PIPELINE_SYNC:
                self._wake()
                break
            else:
                gaps = 0
                self._results.append(result)
        while pgconn.notifies():
            pass  # behind a pooler, somebody else may have left a LISTEN

    def _wake(self) -> None:
        if not self._answered.done():
            self._answered.set_result(None)


@lru_cache(maxsize=1024)
def _numbered(text: str) -> tuple[bytes, list[str]]:
    names = list(dict.fromkeys(_PLACEHOLDER.findall(text)))
    numbered = text % {name: f"${number}" for number, name in enumerate(names, 1)}
    return numbered.encode(), names


def _format(value: object) -> PyFormat:
    # psycopg writes an array as text, and needs seconds to escape a megabyte of quotation marks.
    is_bulky = isinstance(value, list) and value and isinstance(value[0], (bytes, Jsonb))
    return PyFormat.BINARY if is_bulky else PyFormat.AUTO


class _RawJson(Loader):
    format = Format.BINARY

    def load(self, data: Buffer) -> msgspec.Raw:
        return msgspec.Raw(bytes(data).removeprefix(b"\x01"))  # the version of jsonb's format


class _Number(Dumper):
    """Leaves the type open, so that a huge number is out of range, not an unknown function."""

    def dump(self, obj: float) -> bytes:
        return str(obj).encode()
