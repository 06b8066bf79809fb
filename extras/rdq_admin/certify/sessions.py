"""What the checks of a PostgreSQL are written in: two sessions, and ways to object.

A race is staged by keeping a transaction open, so no check depends on luck or on speed. None needs
more than two sessions at a time, which is the smallest pool that rdq supports.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any, Final, LiteralString, Self

import psycopg

from rdq_runner.database import conninfo

_LOOK_SECONDS: Final = 0.02


class Broken(Exception):
    """Something that rdq needs or promises does not hold."""


class Degraded(Exception):
    """rdq works, but less well. The arguments are the finding and the advice."""


def expect(what: str, found: object, wanted: object) -> None:
    """Object unless `found` is `wanted`."""
    if found != wanted:
        raise Broken(f"{what}: expected {wanted}, found {found}.")


class Session(psycopg.AsyncConnection[tuple[Any, ...]]):
    """A connection that also works behind a pooler."""

    @classmethod
    @asynccontextmanager
    async def opened(cls, dsn: str) -> AsyncIterator[Self]:
        parameters = conninfo.parameters(dsn)
        session = await cls.connect(**parameters, autocommit=True, prepare_threshold=None)
        try:
            await session.set_isolation_level(conninfo.ISOLATION)
            yield session
        finally:
            await session.close()

    async def rows(self, query: LiteralString, *parameters: object) -> list[tuple[Any, ...]]:
        return await (await self.execute(query, parameters or None)).fetchall()

    async def column(self, query: LiteralString, *parameters: object) -> list[Any]:
        return [value for (value,) in await self.rows(query, *parameters)]

    async def value(self, query: LiteralString, *parameters: object) -> Any:
        values = await self.column(query, *parameters)
        expect(f"Rows of <{query}>", len(values), 1)
        return values[0]

    async def until(
        self, query: LiteralString, *parameters: object, unless: Callable[[], bool] = bool
    ) -> None:
        """Wait until a query says true. The time limit is that of the whole check."""
        while not (unless() or await self.value(query, *parameters)):
            await asyncio.sleep(_LOOK_SECONDS)


@dataclass(frozen=True)
class Stage:
    """The sessions of one check, and the name of its queue."""

    dsn: str
    queue: str
    one: Session
    other: Session


Steps = Callable[[Stage], Awaitable[None]]


@dataclass(frozen=True)
class Check:
    """What must hold (`rule`), and the test of it."""

    name: str
    rule: str
    steps: Steps


def check(checks: list[Check], rule: str) -> Callable[[Steps], Steps]:
    """Return a decorator that adds a function to `checks`."""

    def register(steps: Steps) -> Steps:
        checks.append(Check(steps.__name__.replace("_", "-"), rule, steps))
        return steps

    return register
