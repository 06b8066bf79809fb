"""A publisher and its logical subscriber are upgraded from the last release, as the manual says."""

from contextlib import ExitStack

import psycopg
import pytest

from rdq_runner.schema.migrate import migrate
from tests.runner.schema import moves
from tests.runner.schema.load import Client
from tests.runner.schema.releases import CURRENT_VERSION, LATEST
from tests.runner.schema.test_subscriber import SETTINGS, TABLES, Database
from tests.support.invariants import assert_conserved
from tests.support.waiting import FULL, LONGEST_SECONDS, PATIENT_FUNCTIONS, wait_until
from tools.data_folders import CopiedServer
from tools.postgres import system_binaries

# Nobody works in the queue "redriven" before the cut-over, but for one task of the canary.
SETUP = """
select rdq.grant_access('runner', 'worker'), rdq.create_token('runner');
select rdq.create_queue(name, '{"max_attempts": 1}') from unnest('{q,redriven}'::text[]) name;
select rdq.submit('redriven', 'h', 'x') from generate_series(1, 30);
select rdq.fail(task_id, claim_token, 'E', 'm') from rdq.claim('{redriven}', 'w', 30);
select from rdq.dlq_redrive('{"queue": "redriven"}', '{"canary": 3, "fail_fast": true}')
"""
COMPLETE = "select rdq.complete(task_id, claim_token) from rdq.claim('{redriven}', 'w', %d)"
LACKING = "select finding from rdq.doctor() where (severity, subject) = ('error', 'subscriber')"
RUN = "select window_name, state, succeeded from rdq.run where filter ->> 'queue' = 'redriven'"
ERRORS = "select sum(apply_error_count + sync_error_count) from pg_stat_subscription_stats"
RECORDS = """
select s::text from rdq_migrations.step s
union all select l::text from rdq_migrations.loaded l
union all select m::text from rdq_migrations._yoyo_migration m
order by 1"""


def work(db, turn):
    db.execute("select rdq.submit('q', 'h', 'x', lane => %s)", [f"lane {turn % 3}"])
    for task in db.execute("select task_id, claim_token from rdq.claim('{q}', 'w')").fetchall():
        db.execute("select rdq.save_checkpoint(%s, %s, '1')", task)
        ending = "complete(%s, %s)" if turn % 3 else "fail(%s, %s, 'E', 'm')"
        db.execute(f"select rdq.{ending}", task)
    assert db.execute("select problems from rdq.tick()").fetchall() == [(None,)]
    db.execute("select pg_sleep(0.05)")


@pytest.fixture(scope="module")
def released(release_of):
    with CopiedServer(system_binaries(), SETTINGS) as server:
        postgres = Database(server, "postgres")
        postgres.as_superuser("create role owner login; create role runner login")
        postgres.as_superuser("create database released owner owner")
        release_of(LATEST).install((database := Database(server, "released")).dsn())
        if not FULL:
            database.rows(PATIENT_FUNCTIONS)
        yield database


@pytest.fixture(params=["tables in schema rdq", "table", "all tables"])
def pair(request, released):
    old, what = released.copy(), request.param
    old.rows(SETUP)
    if what == "all tables":
        new = Database(old.server, "template0").copy()
        schema = moves.run(old.server, "pg_dump", "--schema-only", old.dsn("postgres"))
        moves.run(old.server, "psql", "-Xv", "ON_ERROR_STOP=1", new.dsn("postgres"), given=schema)
    else:
        new = released.copy()
    if what == "table":
        what += " " + ", ".join(name for (name,) in old.rows(TABLES))
    new.subscribe(old, what)
    new.await_copy()
    yield old, new, what
    new.as_superuser("drop subscription if exists move")


def test_replication_never_stops_and_the_subscriber_takes_over(pair):
    old, new, what = pair

    def work_on():
        """Wait until attempts that end from now on have arrived."""
        attempts = "select count(*) from rdq.attempt"
        [(enough,)] = old.rows(f"select ({attempts}) + 5")

        def have_arrived():
            assert (worker.error, new.rows(ERRORS)) == (None, [(0,)])
            return new.rows(attempts) >= [(enough,)]

        wait_until(have_arrived)

    with ExitStack() as stack:
        worker = Client(work, stack.enter_context(psycopg.connect(old.dsn(), autocommit=True)))
        worker.start()
        stack.callback(worker.stop)
        work_on()

        migrate(new.dsn(), LONGEST_SECONDS)
        # The publisher's next change of the run brings the canary back.
        old.rows(COMPLETE % 1, "runner")
        wait_until(lambda: new.rows(RUN) == [("canary", "RUNNING", 1)])
        work_on()

        migrate(old.dsn(), LONGEST_SECONDS)
        work_on()

        [(finding,)] = new.rows(LACKING)
        assert "rdq.declared_policy" in finding
        new.as_superuser("alter subscription move refresh publication")
        new.await_copy()
        assert bool(new.rows(LACKING)) == (what not in ("all tables", "tables in schema rdq"))
        work_on()

    wait_until(lambda: new.contents() == old.contents())
    if what == "all tables":
        assert new.rows(RECORDS) == old.rows(RECORDS)
    assert (worker.error, new.rows(ERRORS)) == (None, [(0,)])
    assert new.rows(RUN) == [("slow start", "RUNNING", 1)]

    new.as_superuser("drop subscription move")
    assert migrate(new.dsn(), LONGEST_SECONDS, reload=True).version_after == CURRENT_VERSION

    def is_redriven():
        new.rows(f"{COMPLETE % 30}; select rdq.tick()", "runner")
        return new.rows(RUN) == [("slow start", "DONE", 30)]

    wait_until(is_redriven)
    with psycopg.connect(new.dsn(), autocommit=True) as db:
        before = db.execute("select from rdq.attempt").rowcount
        for turn in range(3):
            work(db, turn)
        assert db.execute("select from rdq.attempt").rowcount == before + 3
        assert_conserved(db)
