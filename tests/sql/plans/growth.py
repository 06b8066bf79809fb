"""Shows that a cost does not grow, by measuring it at two sizes."""

from collections.abc import Callable, Mapping

import psycopg

from tests.conftest import Connection
from tests.support import pages
from tests.support.pool import Pool

Costs = dict[str, float]


def assert_no_growth(
    pool: Pool, measure: Callable[[Connection, int], Mapping[str, float]], small: int, large: int
) -> None:
    """Measure each size in an empty database. Both must exceed the samples that are read."""
    assert large >= 2 * small
    costs = []
    for size in (small, large):
        with pool.database() as dsn, psycopg.connect(dsn, autocommit=True) as db:
            pages.stop_autovacuum(db)
            costs.append(measure(db, size))
    pairs = {name: (cost, costs[1][name]) for name, cost in costs[0].items()}
    print(pairs)
    # One more level in an index makes a lookup up to a third dearer.
    assert not {name: (few, many) for name, (few, many) in pairs.items() if many > 1.35 * few + 20}
