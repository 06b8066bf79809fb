"""Handlers in SQL: rdq.work beside a transactional Python handler, and the cost of a guard."""

import time
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from bench.case import Case, Miscounted, Options
from bench.contender import Connection
from bench.contenders.ledger import Bookkeeper, InSql
from bench.contenders.rdq import QUEUE
from bench.figures import Figures
from bench.stage import Stage

TASKS: Final = 2_000
AT_ONCE: Final = (1, 2, 8)
ROWS: Final = "(select n as id, repeat('x', 175) as note from generate_series(1, %(count)s) n) r"
"""As JSON, each has about 200 bytes."""
SUBMIT: Final = f"select count(rdq.submit(%(queue)s, 'book', to_jsonb(r))) from {ROWS}"
CALL: Final = f"select count(jobs.book(r.id, r.note)) from {ROWS}"
GUARD: Final = f"select count(rdq.guard(%(queue)s, 'jobs', 'book', to_jsonb(r))) from {ROWS}"


def cases(options: Options) -> Sequence[Case]:
    """Each task inserts a row. Some numbers of tasks at once; and guards in one statement."""
    count = options.tasks or TASKS

    def drain(at_once: int) -> Case:
        def run(contender: Bookkeeper, stage: Stage) -> Figures:
            return _drain(contender, stage, at_once, count)

        return Case("SQL handlers", f"{at_once} at once", (Bookkeeper,), run)

    def guard(_: InSql, stage: Stage) -> Figures:
        return _guard(stage, count)

    return [*map(drain, AT_ONCE), Case("SQL handlers", "guards, 1 at once", (InSql,), guard)]


def _drain(contender: Bookkeeper, stage: Stage, at_once: int, count: int) -> Figures:
    with contender.workers(stage, at_once) as drain, stage.session(autocommit=False) as connection:
        connection.execute(SUBMIT, {"queue": QUEUE, "count": count})
        stage.meter.begin(stage.name)
        connection.commit()
        drain()
        figures = stage.meter.end(count)
        _check(connection, "ledger", count)
        _check(connection, "rdq.attempt", count)
    return figures


def _guard(stage: Stage, count: int) -> Figures:
    with stage.session() as connection:

        def microseconds(query: str) -> float:
            began = time.monotonic()
            connection.execute(query.encode(), {"queue": QUEUE, "count": count})
            return (time.monotonic() - began) / count * 1e6

        extra = {"a direct call, µs": microseconds(CALL)}
        connection.execute("truncate ledger")
        stage.meter.begin(stage.name)
        extra["a guard that succeeds, µs"] = microseconds(GUARD)
        figures = stage.meter.end(count)
        # Now each row is a duplicate.
        extra["a guard that fails, µs"] = microseconds(GUARD)
        _check(connection, "ledger", count)
        _check(connection, "rdq.task", count)
    return replace(figures, extra=extra)


def _check(connection: Connection, table: str, expected: int) -> None:
    [(rows,)] = connection.execute(f"select count(*) from {table}".encode())
    if rows != expected:
        raise Miscounted(f"{table} has {rows} rows instead of {expected}")
