"""Upgrading: whoever is in the way and whatever was left behind."""

import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from rdq_runner.database.version import REVISION
from rdq_runner.schema import migrate as migrate_module
from rdq_runner.schema import schema_files
from rdq_runner.schema.migrate import MigrationError, migrate
from tests.runner.schema.ways import as_superuser, dump, execute, with_psql, with_the_statement
from tests.support.waiting import wait_until

Release = Callable[[str, str], None]
FIRST_STEP = "0001.tables"
IN_THIS_DATABASE = "database in (select oid from pg_database where datname = current_database())"
WAITING = f"select 1 from pg_locks where not granted and {IN_THIS_DATABASE}"


def some_view(dsn: str) -> str:
    [[name]] = execute(
        dsn,
        "select min(oid::regclass::text) from pg_class"
        " where relkind = 'v' and relnamespace = 'rdq'::regnamespace",
    )
    return str(name)


def test_a_migration_says_what_it_did(bare: str) -> None:
    lines: list[str] = []
    first = migrate(bare, report=lines.append)
    assert first.steps[0] == FIRST_STEP
    in_the_schema = "select count(*) from pg_proc where pronamespace = 'rdq'::regnamespace"
    assert execute(bare, in_the_schema) == [(first.functions,)]
    assert first.functions > 0
    assert first.version_before is None
    assert lines == [f"applying steps {FIRST_STEP} to {first.steps[-1]}", "loading the functions"]
    assert str(first).endswith(f"schema: nothing -> revision {REVISION}")
    assert FIRST_STEP not in str(first)
    second = migrate(bare)
    assert second.steps == ()
    assert second.functions == first.functions
    assert second.version_before == second.version_after == first.version_after


def test_a_step_that_was_committed_but_not_recorded_is_run_again(installed, usual_dump):
    execute(installed, "insert into rdq.access values ('rdq_owner', 'viewer', '{*}')")
    execute(installed, "drop schema rdq_migrations cascade")
    # These mark the releases.
    execute(installed, "drop index rdq.trip_unread, rdq.trip_by_offset, rdq.trip_silent")
    execute(installed, "drop index rdq.lease_by_place, rdq.recovery_task_by_failure")
    execute(installed, "drop index rdq.lease_by_lane_expiry")
    execute(installed, "drop table rdq.saved_value cascade")
    execute(installed, "alter table rdq.access drop column has_functions cascade")
    assert migrate(installed).steps == tuple(s.id for s in schema_files.steps() if not s.is_base)
    assert dump(installed) == usual_dump
    assert execute(installed, "select role from rdq.grants") == [("rdq_owner",)]


def test_the_lock_of_a_killed_yoyo_is_removed(
    installed: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(migrate_module, "_YOYO_LOCK_SECONDS", 0.2)
    execute(installed, "insert into rdq_migrations.yoyo_lock values (1, now(), 4711)")
    lines: list[str] = []
    migrate(installed, report=lines.append)
    assert "removed the lock that the yoyo process 4711 left behind" in lines
    assert execute(installed, "select count(*) from rdq_migrations.yoyo_lock") == [(0,)]


def test_a_yoyo_that_still_runs_is_given_the_time_to_end(
    installed: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(migrate_module, "_YOYO_LOCK_SECONDS", 60.0)
    execute(installed, "insert into rdq_migrations.yoyo_lock values (1, now(), 4711)")
    lines: list[str] = []
    with ThreadPoolExecutor() as pool:
        migration = pool.submit(migrate, installed, report=lines.append)
        advisory = "select 1 from pg_locks where locktype = 'advisory'"
        wait_until(lambda: execute(installed, f"{advisory} and {IN_THIS_DATABASE}"))
        execute(installed, "delete from rdq_migrations.yoyo_lock")
        migration.result()
    assert not any("removed" in line for line in lines)


def test_of_two_migrations_at_once_one_does_the_work(bare: str) -> None:
    start = threading.Barrier(2)

    def one() -> tuple[str, ...]:
        start.wait()
        return migrate(bare).steps

    with ThreadPoolExecutor() as pool:
        first, second = sorted(f.result() for f in [pool.submit(one), pool.submit(one)])
    assert first == ()
    assert second[0] == FIRST_STEP


def test_a_migration_waits_for_another_one_only_so_long(bare: str) -> None:
    with psycopg.connect(bare) as other:
        other.execute("select pg_advisory_lock(hashtextextended('rdq_migrations', 0))")
        holder = f"another migration.* process {other.info.backend_pid} of role "
        with pytest.raises(MigrationError, match=holder):
            migrate(bare, wait_seconds=0.1)


def test_an_upgrade_behind_a_long_read_names_the_reader_and_lets_others_read(installed, usual_dump):
    query = f"select from {some_view(installed)}"
    with psycopg.connect(installed) as reader, ThreadPoolExecutor() as pool:
        reader.execute(query)
        migration = pool.submit(migrate, installed, 30, reload=True)
        wait_until(lambda: execute(installed, WAITING))
        execute(installed, query)
        assert not migration.done()
        reader.rollback()
        migration.result()
        reader.execute(query)
        holder = f"another session.* process {reader.info.backend_pid} of role "
        with pytest.raises(MigrationError, match=holder):
            migrate(installed, lock_timeout_seconds=0.2, reload=True)
    assert dump(installed) == usual_dump


def test_an_upgrade_that_gives_up_blames_no_session_that_is_not_in_its_way(installed):
    # The owner cannot see since when another role's transaction has been open.
    with (
        psycopg.connect(as_superuser(installed)) as reader,
        psycopg.connect(as_superuser(installed)) as producer,
    ):
        producer.execute("select rdq.create_queue('q'), rdq.submit('q', 'h', 'x'::text)")
        reader.execute("select from rdq.endpoints")
        only = rf"s: process {reader.info.backend_pid} of role \w+ \(rdq.endpoints was in use\)"
        with pytest.raises(MigrationError, match=only):
            migrate(installed, lock_timeout_seconds=0.2, reload=True)


@pytest.mark.parametrize("install", [lambda dsn: migrate(dsn, 30, reload=True), with_psql])
@pytest.mark.parametrize("views", [("queues", "endpoints"), ("endpoints", "queues")])
def test_an_upgrade_yields_to_a_transaction_whatever_its_order_of_locks(installed, install, views):
    with psycopg.connect(as_superuser(installed)) as client, ThreadPoolExecutor() as pool:
        # Whoever looks for a deadlock first is its victim.
        client.execute("set deadlock_timeout = '10ms'")
        client.execute(f"select from rdq.{views[0]}")
        migration = pool.submit(install, installed)
        wait_until(
            lambda: execute(installed, f"{WAITING} and relation = 'rdq.{views[0]}'::regclass")
        )
        client.execute(f"select from rdq.{views[1]}")
        client.execute("select rdq.create_queue('q'), rdq.submit('q', 'h', 'x'::text)")
        client.commit()
        migration.result()


def test_an_upgrade_outlasts_short_transactions_that_overlap(installed):
    with (
        ThreadPoolExecutor() as pool,
        psycopg.connect(installed) as one,
        psycopg.connect(installed) as other,
    ):
        one.execute("select from rdq.tasks")
        migration = pool.submit(migrate, installed, lock_timeout_seconds=4, reload=True)
        wait_until(lambda: execute(installed, WAITING))
        end = time.monotonic() + 9
        while time.monotonic() < end:
            for taker, view, giver in (other, "queues", one), (one, "tasks", other):
                taker.execute(f"select from rdq.{view}")
                giver.commit()
                time.sleep(0.02)
        one.commit()
        migration.result()


@pytest.mark.parametrize("call", ["submit('q', 'h', 'x'::text)", "pause_queue('q')"])
def test_loading_the_functions_waits_neither_for_a_producer_nor_for_an_operator(installed, call):
    execute(installed, "select rdq.create_queue('q')")
    with psycopg.connect(installed) as client:
        client.execute(f"select rdq.{call}")
        migrate(installed, lock_timeout_seconds=0.2, reload=True)
        with_psql(installed)


def test_a_step_outwaits_a_long_transaction_and_holds_up_nobody(installed, next_release):
    next_release("migrations/9999.column.sql", "alter table rdq.access add if not exists x int;")
    lines = []
    with ThreadPoolExecutor() as pool, psycopg.connect(installed) as producer:
        producer.execute("select from rdq.access")
        holder = f"process {producer.info.backend_pid} of role "
        with pytest.raises(MigrationError, match=rf"for 0.12 s: {holder}.*rdq.access was in use"):
            migrate(installed, lock_timeout_seconds=0.01)

        migration = pool.submit(migrate, installed, 30, report=lines.append)
        wait_until(lambda: lines or execute(installed, WAITING))
        assert not execute(installed, WAITING)
        assert lines[0].startswith(f"step 9999.column waits for the open transaction of {holder}")
        producer.commit()
        assert migration.result().steps == ("9999.column",)


def test_an_index_is_built_while_work_goes_on_and_again_after_an_interruption(
    installed, next_release
):
    index = "create index if not exists task_by_handler on rdq.task (handler);"
    next_release("migrations/9999.index.sql", f"-- Why; and how.\n{index}\n")
    execute(installed, "select rdq.create_queue('q')")
    submit = "select rdq.submit('q', 'h', 'x'::text)"
    is_valid = "select indisvalid from pg_index where indexrelid = 'rdq.task_by_handler'::regclass"
    builder = """
        select pid from pg_stat_activity where datname = current_database()
          and query like 'create index%' and wait_event = 'virtualxid'"""
    with psycopg.connect(installed) as producer, ThreadPoolExecutor() as pool:
        producer.execute(submit)
        migration = pool.submit(migrate, installed)
        [(pid,)] = wait_until(lambda: execute(as_superuser(installed), builder))
        execute(installed, f"set lock_timeout = '1s'; {submit}")
        execute(as_superuser(installed), f"select pg_cancel_backend({pid})")
        with pytest.raises(psycopg.errors.QueryCanceled):
            migration.result()
    assert execute(installed, is_valid) == [(False,)]
    assert migrate(installed).steps == ("9999.index",)
    assert execute(installed, is_valid) == [(True,)]


def test_the_command_repeats_no_step_of_a_release_that_psql_has_installed(installed_by):
    dsn = installed_by(with_psql)
    with psycopg.connect(dsn) as writer:
        writer.execute("lock table rdq.dead in row exclusive mode")
        applied = migrate(dsn).steps
    assert applied == tuple(step.id for step in schema_files.steps() if not step.marker)


def test_a_half_built_index_is_built_again_although_it_marks_a_release(installed_by):
    dsn = installed_by(with_psql)
    index = "indexrelid = 'rdq.trip_by_offset'::regclass"
    execute(as_superuser(dsn), f"update pg_index set indisvalid = false where {index}")
    assert migrate(dsn).steps[0] == "0048.trip_by_offset"
    assert execute(dsn, f"select indisvalid from pg_index where {index}") == [(True,)]


def test_psql_says_what_to_do_about_a_lock(installed):
    with psycopg.connect(installed) as reader:
        reader.execute("select from rdq.endpoints")
        with pytest.raises(AssertionError, match=r"rdq.endpoints was in use\nHINT: .*Try again"):
            with_psql(make_conninfo(installed, options="-c lock_timeout=200"))


@pytest.mark.parametrize(
    ("old", "call"),
    [
        ("function rdq._abandon_places() returns integer return 1", "select rdq._abandon_places()"),
        (
            "procedure rdq._abandon_places(out one integer) begin atomic select 1; end",
            "call rdq._abandon_places(null)",
        ),
    ],
    ids=["function", "procedure"],
)
def test_a_private_routine_outlives_its_version_by_an_hour(installed, old, call):
    execute(installed, f"create {old}; create function rdq.users_own() returns integer return 1")
    execute(installed, "drop function rdq._loaded_names")  # those releases kept no inventory
    for _ in range(2):
        migrate(installed, reload=True)
        assert execute(installed, call) == [(1,)]
    [(comment,)] = execute(
        installed, "select obj_description('rdq._abandon_places()'::regprocedure)"
    )
    earlier = re.sub(r"\d+", lambda time: str(int(time[0]) - 3601), comment)
    execute(installed, f"comment on routine rdq._abandon_places() is '{earlier}'")
    migrate(installed, reload=True)
    left = "select to_regproc('rdq._abandon_places'), rdq.users_own()"
    assert execute(installed, left) == [(None, 1)]


def test_a_public_function_or_view_that_the_source_has_lost_goes_at_once(
    installed, usual_dump, next_release
):
    name = "watch/help.sql"
    usual = schema_files.text(name)
    next_release(
        f"sql/{name}",
        f"""{usual}
        create function rdq._frames(twin point) returns integer return 1;
        create view rdq.gone as select rdq._frames(twin => null);
        create function rdq.all_gone() returns setof rdq.gone language sql as 'table rdq.gone';""",
    )
    migrate(installed)
    assert execute(installed, "select * from rdq.all_gone()") == [(1,)]
    next_release(f"sql/{name}", usual)
    migrate(installed)
    assert dump(installed) == usual_dump


def test_a_private_function_that_comes_back_is_no_longer_retired(installed, usual_dump):
    execute(installed, "comment on function rdq._frames is 'Retired at 1 (Unix time)'")
    migrate(installed, reload=True)
    assert dump(installed) == usual_dump


def test_what_a_superuser_adds_belongs_to_the_owner(installed, next_release):
    next_release("migrations/9999.new.sql", "create table if not exists rdq.new (id integer);")
    execute(installed, "drop function rdq.complete(uuid, uuid)")
    migrate(as_superuser(installed))
    owners = """
        select relowner::regrole from pg_class where relnamespace = 'rdq'::regnamespace
        union select proowner from pg_proc where pronamespace = 'rdq'::regnamespace"""
    assert execute(installed, owners) == [("rdq_owner",)]


def test_an_upgrade_that_fails_in_a_function_keeps_all_old_ones(
    installed, usual_dump, next_release
):
    next_release("sql/base/access.sql", "create function rdq.x() returns nonsense language sql")
    next_release("sql/base/mutex.sql", "create function rdq.new() returns integer return 1")
    with pytest.raises(psycopg.Error) as raised:
        migrate(installed)
    assert raised.value.__notes__ == ["in sql/base/access.sql"]
    assert dump(installed) == usual_dump


def test_a_yoyo_that_comes_during_an_upgrade_waits_for_its_end(installed: str) -> None:
    with psycopg.connect(installed) as reader, ThreadPoolExecutor() as pool:
        reader.execute(f"select from {some_view(installed)}".encode())
        migration = pool.submit(migrate, installed, 30, reload=True)
        wait_until(lambda: execute(installed, WAITING))
        with psycopg.connect(installed, autocommit=True) as yoyo:
            yoyo.execute("set lock_timeout = '50ms'")
            with pytest.raises(psycopg.errors.LockNotAvailable):
                yoyo.execute("insert into rdq_migrations.yoyo_lock values (1, now(), 4711)")
        reader.rollback()
        migration.result()


def test_a_killed_migration_leaves_nothing_in_the_way(installed: str) -> None:
    call = f"from rdq_runner.schema.migrate import migrate; migrate({installed!r}, 30, reload=True)"
    with psycopg.connect(installed) as reader:
        reader.execute(f"select from {some_view(installed)}".encode())
        with subprocess.Popen([sys.executable, "-c", call]) as killed:
            wait_until(lambda: execute(installed, WAITING))
            killed.kill()
    assert migrate(installed).steps == ()


def test_an_edited_step_is_reported_each_time(installed: str, next_release: Release) -> None:
    next_release(f"migrations/{FIRST_STEP}.sql", "-- nothing\n")
    lines: list[str] = []
    for _ in range(2):
        assert migrate(installed, report=lines.append).edited == (FIRST_STEP,)
    assert len([line for line in lines if "was edited after it was applied" in line]) == 2


def test_a_step_that_says_what_it_corrects_is_not_reported(installed, next_release):
    [(applied,)] = execute(installed, "select sha256 from rdq_migrations.step order by id limit 1")
    next_release(f"migrations/{FIRST_STEP}.sql", f"-- Corrects {applied}.\n")
    assert migrate(installed).edited == ()


def test_a_schema_with_newer_steps_is_left_alone(
    installed: str, next_release: Release, monkeypatch: pytest.MonkeyPatch
) -> None:
    older = schema_files.FOLDER / "migrations"
    next_release("migrations/9999.new.sql", "create table if not exists rdq.new (id integer);")
    migrate(installed)
    monkeypatch.setattr(schema_files, "MIGRATIONS", older)
    lines: list[str] = []
    migrate(installed, report=lines.append, reload=True)
    assert lines == ["the schema is newer than this package, and serves it too"]


def test_functions_of_a_newer_version_are_left_alone(installed: str, next_release: Release) -> None:
    [[definition]] = execute(installed, "select pg_get_functiondef('rdq.version()'::regprocedure)")
    execute(installed, definition.replace(f"0.2.{REVISION}", "0.2.9999"))
    assert migrate(installed).version_after == "0.2.9999"
    with_the_statement(installed)
    with pytest.raises(AssertionError, match="has revision 9999, these files only"):
        with_psql(installed)
    assert execute(installed, "select rdq.revision()") == [(9999,)]


def test_a_user_without_a_name_can_migrate(installed: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(uid: int) -> None:
        raise KeyError(f"getpwuid(): uid not found: {uid}")

    monkeypatch.setattr("pwd.getpwuid", unknown)
    for name in ("LOGNAME", "USER", "LNAME", "USERNAME"):
        monkeypatch.setenv(name, "")
    migrate(installed)
