"""A move or a tool has lost indexes or tables of rdq."""

import re
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from rdq_runner.schema import schema_files
from rdq_runner.schema.migrate import MigrationError, migrate
from rdq_runner.schema.uninstall import holdings, uninstall
from tests.runner.schema.ways import as_superuser, dump, execute, session
from tests.support.waiting import wait_until

FINDINGS = "select subject, advice from rdq.doctor(deep => true) where subject ~ '^(index|table) '"
TABLES = "select tablename from pg_tables where schemaname = 'rdq'"
DROP_INDEXES = """
    select coalesce(
      'alter table ' || k.conrelid::regclass || ' drop constraint ' || k.conname,
      'drop index ' || c.oid::regclass)
    from pg_class c left join pg_constraint k on k.conindid = c.oid
    where c.relnamespace = 'rdq'::regnamespace and c.relkind = 'i'"""


def warnings(dsn, **options):
    lines = []
    migrate(dsn, report=lines.append, **options)
    return [line for line in lines if line.startswith("warning")]


def test_the_doctors_advice_brings_back_every_index_and_key(installed, usual_dump):
    with session(installed) as run:
        run("select rdq.create_queue('q'), rdq.submit('q', 'h', 'x'::text)")
        drops = [drop for (drop,) in run(DROP_INDEXES)]
        run(";".join(drops))
        assert len(warnings(installed)) == len(warnings(installed, reload=True)) == len(drops)
        for _, advice in run(FINDINGS):
            run(advice)
        assert run(FINDINGS) == []
    # The advice is one statement, so two indexes on hashes of keys have statistics again.
    assert dump(installed) == re.sub(r"ALTER INDEX .* SET STATISTICS 0;\n", "", usual_dump)


def test_a_renamed_key_and_an_index_of_the_users_are_no_loss(installed):
    execute(installed, "alter index rdq.task_pkey rename to moved; create index on rdq.due (life)")
    assert execute(installed, FINDINGS) == []


def test_a_table_that_the_user_has_partitioned_is_no_loss(installed):
    execute(
        installed,
        """alter table rdq.tally rename to plain;
        create table rdq.tally (like rdq.plain including all) partition by hash (task_id);
        drop table rdq.plain cascade""",
    )
    assert warnings(installed, reload=True) == []


@pytest.mark.parametrize("builder", [lambda dsn: dsn, as_superuser], ids=["owner", "other role"])
def test_an_index_that_is_being_rebuilt_is_no_finding(installed, builder):
    with ThreadPoolExecutor() as pool, psycopg.connect(installed) as writer:
        writer.execute("lock table rdq.due in row exclusive mode")
        build = pool.submit(execute, builder(installed), "reindex table concurrently rdq.due")
        wait_until(lambda: execute(installed, "select 1 from pg_index where not indisvalid"))
        assert execute(installed, FINDINGS) == []
    build.result()


def test_a_schema_that_a_tool_has_emptied_is_installed_again(installed, usual_dump):
    execute(installed, "drop schema rdq cascade; create schema rdq; create table rdq.history ()")
    assert migrate(installed).version_before is None
    execute(installed, "drop table rdq.history")
    assert dump(installed) == usual_dump


def test_a_schema_that_has_only_its_functions_left_is_to_be_uninstalled(installed):
    tables = [name for (name,) in execute(installed, TABLES)]
    created = {table for step in schema_files.steps() for table in step.new_tables}
    assert {*tables} == created - schema_files.former_tables()
    execute(installed, f"drop table {', '.join(f'rdq.{name}' for name in tables)} cascade")
    with pytest.raises(MigrationError, match=r"lost all its tables.*uninstall"):
        migrate(installed)
    uninstall(installed)
    migrate(installed)


def test_emptied_records_are_written_again_and_the_tasks_stay(installed):
    execute(installed, "select rdq.create_queue('q'), rdq.submit('q', 'h', 'x'::text)")
    execute(installed, "drop schema rdq_migrations cascade; create schema rdq_migrations")
    migrate(installed)
    assert execute(installed, "select count(*) from rdq.claim('{q}', 'w')") == [(1,)]


@pytest.mark.parametrize("table", ["task", "due"])
def test_migrate_halts_if_only_some_tables_are_lost(installed, table):
    execute(installed, "select rdq.create_queue('q'), rdq.submit('q', 'h', 'x'::text)")
    execute(installed, f"drop table rdq.{table} cascade")
    assert execute(installed, "select subject from rdq._doctor_indexes()") == [
        (f"table rdq.{table}",)
    ]
    for _ in ("with records", "without"):
        with pytest.raises(MigrationError, match=f"has lost the tables {table}, but others"):
            migrate(installed)
        execute(installed, "drop schema if exists rdq_migrations cascade")
    assert execute(installed, "select queue from rdq.queue") == [("q",)]
    assert holdings(installed)
    uninstall(installed)
    migrate(installed)
