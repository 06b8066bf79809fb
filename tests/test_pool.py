"""No test sees what an earlier one has done to its database."""

from contextlib import closing

import psycopg
import pytest

from tests.support.pool import Pool

OID = "select oid from pg_database where datname = current_database()"


@pytest.fixture
def own_pool(server, server_dsn):
    with closing(Pool(server, server_dsn)) as pool:
        yield pool


def test_a_database_comes_again_without_its_rows_statistics_and_sessions(own_pool):
    with own_pool.database() as first:
        left = psycopg.connect(first, autocommit=True)
        left.execute("select rdq.create_queue('q'), rdq.submit('q', 'h', 'x'); analyze rdq.task")
        oid = left.execute(OID).fetchone()
    with own_pool.database() as second, psycopg.connect(second) as db, closing(left):
        assert db.execute(OID).fetchone() == oid
        for table in ("rdq.task", "rdq.queue", "rdq.audit", "pg_stats where schemaname = 'rdq'"):
            assert db.execute(f"select from {table}").rowcount == 0, table
        for reach in (lambda: left.execute("select"), lambda: psycopg.connect(first)):
            with pytest.raises(psycopg.OperationalError):
                reach()


@pytest.mark.parametrize(
    "change",
    [
        "create table orders ()",
        "drop function rdq.uuid_v7 cascade",
        "grant usage on schema rdq to public",
        "create table orders (); select pg_stat_reset()",
        "delete from rdq_migrations.step",
        "drop schema rdq_migrations cascade",
        "alter database {} set lock_timeout = 1",
    ],
)
def test_a_database_that_was_changed_does_not_come_again(own_pool, change):
    with own_pool.database() as dsn, psycopg.connect(dsn) as db:
        db.execute(change.format(db.info.dbname))
        oid = db.execute(OID).fetchone()
    with own_pool.database() as dsn, psycopg.connect(dsn) as db:
        assert db.execute(OID).fetchone() != oid
