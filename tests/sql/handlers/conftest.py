"""A schema of handlers beside the queue ``q``, and roles that go with the test."""

from contextlib import ExitStack

import pytest

from tests.sql.races.roles import Roles

JOBS = """
    create schema jobs;
    create table jobs.ledger (id integer primary key, note text);
    create function jobs.book(id integer, note text default null) returns void
    language plpgsql as $$ begin insert into jobs.ledger values (id, note); end $$;
    create function jobs.run(statement text) returns void
    language plpgsql as $$ begin execute statement; end $$;
"""


@pytest.fixture
def jobs(db, queue):
    """Create ``jobs.book``, and ``jobs.run``, which executes any statement."""
    db.execute(JOBS)


@pytest.fixture
def roles(database):
    with ExitStack() as stack:
        yield Roles(database, stack)
