"""A database whose clock skips."""

from collections.abc import Iterator

import psycopg
import pytest

from bench.outage import clock
from tests.conftest import Connection
from tests.support.invariants import assert_conserved


@pytest.fixture(scope="module")
def session(database_pool) -> Iterator[tuple[Connection, clock.Clock]]:
    """The tests of a file share a session, which plans each query once."""
    with database_pool.database() as dsn:
        clock.install(dsn)
        with psycopg.connect(dsn, autocommit=True) as db:
            yield db, clock.Clock(db)
            assert_conserved(db)
