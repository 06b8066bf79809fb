"""A database that is some way from its workers. The benchmark's own sessions stay near it."""

import statistics
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Final

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from bench.delay import LOOPBACK
from bench.figures import Figures
from bench.processes import saying_where
from bench.stage import Stage

ROUND_TRIP: Final = "round trip, ms"
PINGS: Final = 100
PASSAGE_SECONDS: Final = 0.00015
"""About what the proxy and its timer add by themselves."""


def far_away(stage: Stage, seconds: float, measure: Callable[[Stage], Figures]) -> Figures:
    """Measure with workers whose round trips take so much longer; add what one really takes."""
    near = conninfo_to_dict(stage.dsn)
    path = f"{near['host']}/.s.PGSQL.{near['port']}"
    with saying_where("bench.delay", path, str(seconds - PASSAGE_SECONDS)) as port:
        dsn = make_conninfo(stage.dsn, host=LOOPBACK, port=port)
        milliseconds = _round_trip(dsn) * 1000
        figures = measure(replace(stage, far_dsn=dsn))
    return replace(figures, extra={**figures.extra, ROUND_TRIP: milliseconds})


def _round_trip(dsn: str) -> float:
    """Return the median seconds of an empty statement."""
    spent = []
    with psycopg.connect(dsn, autocommit=True) as connection:
        for _ in range(PINGS):
            began = time.monotonic()
            connection.pgconn.exec_(b"")
            spent.append(time.monotonic() - began)
    return statistics.median(spent)
