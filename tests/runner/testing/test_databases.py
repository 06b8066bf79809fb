"""Temporary databases go away for a role that may create databases and is no superuser."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from rdq_admin.certify.scratch import scratch_database
from rdq_runner.testing import temporary_database
from tests.support.waiting import wait_until
from tools.postgres import Server, embedded_binaries, system_binaries

# Autovacuum sleeps for a tenth of a second after each page of this table.
SLOW_TO_VACUUM = """
    create table slow with (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1)
    as select generate_series(1, 200000)
"""
VACUUMING = "select 1 from pg_stat_activity where datname = %s and query like 'autovacuum%%slow'"
DROPPING = "select 1 from pg_stat_activity where query like 'drop database%'"


@pytest.fixture(scope="module")
def eager():
    """A server whose autovacuum comes every second, with the role `developer`."""
    settings = {"fsync": "off", "autovacuum_naptime": "1s"}
    with Server(system_binaries() or embedded_binaries(), settings) as server:
        with psycopg.connect(server.dsn()) as superuser:
            superuser.execute("create role developer login createdb")
        yield server


@pytest.mark.parametrize("creator", ["pytest plugin", "certify-worker"])
def test_a_database_is_dropped_although_a_session_and_autovacuum_are_in_it(
    eager, creator, monkeypatch
):
    monkeypatch.setenv("RDQ_TEST_DSN", dsn := eager.dsn(user="developer"))
    database = temporary_database() if creator == "pytest plugin" else scratch_database(dsn)
    with psycopg.connect(eager.dsn(), autocommit=True) as superuser:
        with database as temporary:
            forgotten = psycopg.connect(temporary, autocommit=True)
            name = forgotten.info.dbname
            forgotten.execute(SLOW_TO_VACUUM)
            forgotten.execute("select pg_stat_force_next_flush()")
            wait_until(lambda: superuser.execute(VACUUMING, [name]).fetchone())
        forgotten.close()
        left = superuser.execute("select datname from pg_database where datname = %s", [name])
        assert left.fetchall() == []


def test_the_drop_waits_for_a_session_that_the_role_may_not_end(eager, monkeypatch):
    monkeypatch.setenv("RDQ_TEST_DSN", eager.dsn(user="developer"))

    def leave_during_the_drop(visitor):
        with visitor:
            wait_until(lambda: visitor.execute(DROPPING).fetchone())

    with ThreadPoolExecutor() as pool, temporary_database() as temporary:
        forgotten = psycopg.connect(temporary)
        name = forgotten.info.dbname
        visitor = psycopg.connect(temporary, user="postgres", autocommit=True)
        leaving = pool.submit(leave_during_the_drop, visitor)
    leaving.result()
    forgotten.close()
    with psycopg.connect(eager.dsn()) as superuser:
        left = superuser.execute("select datname from pg_database where datname = %s", [name])
        assert left.fetchall() == []
