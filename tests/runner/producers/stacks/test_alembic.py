"""The operation and the filter for Alembic. Django's migration sends the same statement."""

import asyncio
import io
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import sqlalchemy
from alembic.autogenerate import compare_metadata
from alembic.migration import MigrationContext
from alembic.operations import Operations
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import create_async_engine

from rdq_runner.alembic import include_name, install_schema
from tests.conftest import Connection
from tests.runner.schema.ways import dump, outlast
from tests.support.documents import paste
from tools.template import OWNER


def url(driver: str, dsn: str) -> sqlalchemy.URL:
    words: Any = conninfo_to_dict(dsn)
    parts = map(words.get, ("user", "password", "host", "port", "dbname"))
    return sqlalchemy.URL.create(f"postgresql+{driver}", *parts)


def upgrade(connection: sqlalchemy.Connection) -> None:
    connection.exec_driver_sql(f"set role {OWNER}")
    with Operations.context(MigrationContext.configure(connection)):
        install_schema()


@pytest.fixture
def connection(database: str) -> Iterator[sqlalchemy.Connection]:
    engine = sqlalchemy.create_engine(url("psycopg", database), poolclass=sqlalchemy.NullPool)
    with engine.connect() as connection:
        yield connection


@pytest.mark.parametrize("way", ["psycopg", "psycopg2", "asyncpg", "offline"])
def test_the_operation_installs_what_migrate_does(bare: str, database: str, way: str) -> None:
    async def with_asyncio() -> None:
        engine = create_async_engine(url(way, bare), poolclass=sqlalchemy.NullPool)
        async with engine.begin() as connection:
            await connection.run_sync(upgrade)

    if way == "offline":
        script = io.StringIO()
        context = MigrationContext.configure(
            url=url("psycopg", bare),
            dialect_opts={"paramstyle": "named"},
            opts={"as_sql": True, "literal_binds": True, "output_buffer": script},
        )
        with Operations.context(context):
            install_schema()
        paste(bare, script.getvalue())
    elif way == "asyncpg":
        asyncio.run(with_asyncio())
    else:
        with sqlalchemy.create_engine(url(way, bare), poolclass=sqlalchemy.NullPool).begin() as own:
            upgrade(own)
    assert dump(bare) == dump(database)


def test_the_operation_belongs_to_the_transaction_and_leaves_its_settings_alone(
    connection: sqlalchemy.Connection, db: Connection
) -> None:
    db.execute("drop schema rdq cascade")
    connection.exec_driver_sql("set lock_timeout = '1min'; set statement_timeout = '2min'")
    connection.exec_driver_sql("do $$ begin end $$")  # loads the settings of PL/pgSQL
    before = connection.exec_driver_sql("show all").all()
    upgrade(connection)
    connection.exec_driver_sql("reset role")
    assert connection.exec_driver_sql("show all").all() == before
    connection.rollback()
    assert db.execute("select to_regnamespace('rdq')").fetchone() == (None,)


def test_the_operation_outlasts_the_statement_timeout(
    connection: sqlalchemy.Connection, db: Connection, database: str
) -> None:
    connection.exec_driver_sql("set statement_timeout = '1s'")
    with ThreadPoolExecutor() as pool, db.transaction():
        db.execute("select pg_advisory_xact_lock(hashtextextended('rdq_migrations', 0))")
        upgrading = pool.submit(upgrade, connection)
        outlast(database, upgrading, "1.2s")
    upgrading.result()
    connection.commit()
    assert connection.exec_driver_sql("show statement_timeout").scalar() == "1s"


def test_a_schema_that_is_up_to_date_is_not_locked(
    connection: sqlalchemy.Connection, db: Connection
) -> None:
    with db.transaction():
        db.execute("select from rdq.tasks")
        upgrade(connection)


def test_a_newer_schema_is_left_alone(connection: sqlalchemy.Connection, db: Connection) -> None:
    db.execute("create or replace function rdq.version() returns text return '0.2.9999'")
    upgrade(connection)
    assert connection.exec_driver_sql("select rdq.version()").scalar() == "0.2.9999"


def test_an_upgrade_that_fails_says_why_in_a_few_lines(
    connection: sqlalchemy.Connection, db: Connection
) -> None:
    db.execute("create or replace function rdq.version() returns text return '0.2.40'")
    db.execute("alter table rdq.audit rename to gone")
    with pytest.raises(DBAPIError, match=r"was not changed.*rdq\.audit") as refusal:
        upgrade(connection)
    assert len(str(refusal.value)) < 500


@pytest.mark.filterwarnings("ignore::sqlalchemy.exc.SAWarning")
def test_autogenerate_drops_the_tables_of_rdq_only_without_the_filter(
    connection: sqlalchemy.Connection,
) -> None:
    def differences(**options: Any) -> Any:
        context = MigrationContext.configure(connection, opts={"include_schemas": True, **options})
        return compare_metadata(context, sqlalchemy.MetaData())

    assert differences()
    assert differences(include_name=include_name) == []
