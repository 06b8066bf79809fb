"""Upgrades from the last release to the checkout, while its clients are at work.

The clients work at full speed while the upgrade takes locks, changes tables and commits. Before and
after that, they work in rounds, so that the fast ones do not starve those for which the test waits.

With RDQ_TEST_FULL=1, they never rest, and the command upgrades twenty times, with its default
--lock-timeout.
"""

import math
import re
import subprocess
import sys
import time
from contextlib import ExitStack
from functools import partial
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from tests.runner.schema.load import Client, allow, do_a_round
from tests.runner.schema.releases import CURRENT_VERSION, LATEST
from tests.runner.schema.ways import execute, with_psql, with_the_statement
from tests.support.invariants import assert_conserved
from tests.support.runners import RunnerProcess
from tests.support.servers import PASSWORD, Site
from tests.support.waiting import FULL, LONGEST_SECONDS, PATIENT_FUNCTIONS, wait_until
from tools.template import OWNER, acting_as_owner, drop

RUNS = 20 if FULL else 2
# Beside other tests, a client may get no processor for seconds while it holds a lock.
PATIENCE = [] if FULL else ["--lock-timeout=30"]
REPEATS = 0 if FULL else 3
# In so many turns, a client makes each of its calls.
TURNS = 11
# So many meet the build of an index, or the locks under which the functions are loaded.
FEW_TURNS = 2
PHASE_SECONDS = 4 * LONGEST_SECONDS
YIELDED = "Another session has kept a lock on it. Try again"
POSTPONED = re.compile(
    r"canceling statement due to lock timeout \(55P03\)|rdq.redrive_run\W+ does not exist"
)
HANDLERS = """
from rdq_runner import Handlers

handlers = Handlers()

@handlers.handler("h")
def work(task):
    if task.payload == b"fails":
        raise ValueError("as planned")
"""
SETUP = """
select rdq.create_queue(name, '{"max_attempts": 2, "backoff_base": "10 ms", "lane_max_running": 2}')
from unnest('{runner,sql,http}'::text[]) name;
select rdq.create_queue('strict', '{"lane_order": "strict", "lease": "1 hour"}');
create schema app;
create table app.orders (task_id uuid primary key);
create view app.backlog as select queue, count(*) from rdq.tasks group by queue;
create view app.causes as select * from rdq.dlq_groups('{"queue": "sql"}');
create function app.place(queue text) returns uuid
begin atomic
  select rdq.submit(queue, 'h', 'works'::text);
end;
create function app.upkeep() returns text
begin atomic
  select t.problems::text from rdq.tick() t;
end;
grant usage on schema app to public;
grant all on all tables in schema app to public;
"""
DIRECT_GRANTS = """
select grantee::regrole, name
from (
  select oid::regprocedure::text, proacl from pg_proc where pronamespace = 'rdq'::regnamespace
  union all select relname, relacl from pg_class where relnamespace = 'rdq'::regnamespace
) o (name, acl), aclexplode(acl)
where grantee = 'pg_monitor'::regrole"""
IS_HELD_BACK = "select from pg_locks where not granted and %s = any (pg_blocking_pids(pid))"
# The command records which functions it has loaded just before it commits them.
IS_ABOUT_TO_COMMIT = """
select from pg_locks join pg_database d on d.oid = database
where datname = current_database()
  and relation = 'rdq_migrations.loaded'::regclass and mode = 'RowExclusiveLock'"""


def produce(db, turn):
    queue, payload = ("runner", "sql")[turn % 2], "fails" if turn % 5 == 0 else "works"
    with db.transaction():
        db.execute(
            "insert into app.orders"
            " select rdq.submit(%s, 'h', %s::text, lane => %s::text, dedupe_key => %s::text)",
            [queue, payload, [None, "a", "b"][turn % 3], uuid4().hex if turn % 7 else None],
        )
        db.execute("insert into app.orders select app.place(%s)", [queue])
        batch = '[{"handler": "h", "payload": 1, "lane": "a", "error": {"type": "E"}}]'
        db.execute("insert into app.orders select rdq.submit_many(%s, %s::jsonb)", [queue, batch])


def claim_and_report(db, turn):
    for task in db.execute("select * from rdq.claim('{sql}', 'one', 2)").fetchall():
        db.execute("select * from rdq.heartbeat(%s, %s)", [[task[0]], [task[1]]])
        ending = "fail(%s, %s, 'E', 'm')" if task[5] == b"fails" else "complete(%s, %s)"
        db.execute(f"select * from rdq.{ending}", task[:2])


def exchange(db, turn):
    tasks = db.execute("select * from rdq.claim('{sql}', 'many', 5)").fetchall()
    while tasks := [task for task in tasks if task[1]]:
        failures = ['{"type": "E"}' if task[5] == b"fails" else None for task in tasks]
        tasks = db.execute(
            "select * from rdq.exchange(%s, %s, %s::jsonb[], '{sql}', 'many', %s)",
            [[task[0] for task in tasks], [task[1] for task in tasks], failures, len(tasks) - 1],
        ).fetchall()
        assert not any(task[-1] for task in tasks), "the claim was refused"


def work_in_order(db, turn, stop_after=None):
    submit = "select rdq.submit('strict', 'h', '', lane => %s) from generate_series(1, 6)"
    waiting = [task for (task,) in db.execute(submit, [f"lane {turn}"])]
    return exchange_in_order(db, [], [*waiting, None][:stop_after]), waiting[stop_after:]


def exchange_in_order(db, held, expected):
    call = "select task_id, claim_token from rdq.exchange(%s, %s, null, '{strict}', 'strict')"
    for task in expected:
        held = db.execute(call, [[one[0] for one in held], [one[1] for one in held]]).fetchall()
        assert [one[0] for one in held] == ([task] if task else [])
    return held


def operate(problems, db, turn):
    problems += filter(None, db.execute("select app.upkeep()").fetchone())
    for view in ("app.backlog", "app.causes", "rdq.queue_stats"):
        db.execute(f"select count(*) from {view}")
    if turn % 10 == 0:
        db.execute("""select * from rdq.start_run('redrive', '{"queue": "sql"}')""")
    time.sleep(0.02)


def over_http(client, turn):
    client.post("/v1/queues/http/handlers/h/tasks", json=turn).raise_for_status()
    claim = client.post("/v1/claims", json={"queues": ["http"], "runner": "http"})
    for task in claim.raise_for_status().json()["tasks"]:
        report = {"task_id": task["task_id"], "claim_token": task["claim_token"]}
        client.post("/v1/reports", json={"reports": [report]}).raise_for_status()


def look_over_http(client, turn):
    # Not the queues: it has prepared "select *" from their view, which has gained columns.
    # Nor the doctor: a call that is under way at the commit reads tables that the upgrade drops.
    lists = "lanes", "dead-letters", "dead-letters/groups", "retries", "runners"
    client.get(f"/v1/{lists[turn % len(lists)]}").raise_for_status()


def with_the_command(dsn, clients):
    """The clients rest while it starts, and during most of a build of indexes or of the loading."""
    command = [sys.executable, "-m", "rdq_runner", "migrate", "--dsn", dsn, *PATIENCE]

    def resume_when(*state):
        wait_until(lambda: process.poll() is not None or db.execute(*state).rowcount, PHASE_SECONDS)
        allow(clients, math.inf)
        gate.rollback()

    # With a lock on one of its records, the gate holds it back until the clients are at work.
    with psycopg.connect(dsn, autocommit=True) as db, psycopg.connect(dsn) as gate:
        gate.execute("lock table rdq_migrations.yoyo_lock in share mode")
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            resume_when(IS_HELD_BACK, [gate.info.backend_pid])
            for line in process.stdout:
                print(line, end="")
                if "which waits for transactions" in line:
                    gate.execute("lock table rdq_migrations.step in share mode")
                    allow(clients, FEW_TURNS)
                    resume_when(IS_HELD_BACK, [gate.info.backend_pid])
                elif line.startswith("loading the functions"):
                    allow(clients, FEW_TURNS)
                    resume_when(IS_ABOUT_TO_COMMIT)
                elif line.startswith("steps applied"):
                    allow(clients, 0)
    assert process.returncode == 0


def in_one_transaction(upgrade, dsn, clients):
    # It needs several tables, and calls that lock them in opposite orders can keep it out for as
    # long as they never pause.
    for client in clients:
        client.slows_at = time.monotonic() + 10
    allow(clients, math.inf)
    with_patience(upgrade, dsn)
    for client in clients:
        client.slows_at = math.inf


def with_patience(upgrade, dsn):
    """Repeat an upgrade that has no --lock-timeout, if it has yielded to a client that stalled."""
    for _ in range(REPEATS):
        try:
            return upgrade(dsn)
        except (psycopg.errors.LockNotAvailable, AssertionError) as error:
            if YIELDED not in str(error):
                raise
            print(error)
    return upgrade(dsn)


def set_up(dsn):
    execute(dsn, SETUP)
    if not FULL:
        execute(dsn, PATIENT_FUNCTIONS)
    execute(dsn, "grant execute on function rdq.claim, rdq.tick to pg_monitor")
    execute(dsn, "grant select on rdq.tasks, rdq.dead to pg_monitor")


@pytest.fixture(scope="module")
def template(templates, release_of):
    return templates.after(release_of(LATEST).install, set_up)


@pytest.fixture
def old_site(server, server_dsn, template, tmp_path):
    name = f"rdq_test_{uuid4().hex}"
    server.execute(f"create database {name} owner {OWNER} template {template}")
    site = Site(make_conninfo(server_dsn, dbname=name), tmp_path)
    yield site
    site.db.close()
    drop(server, name)
    server.execute(f"drop role {', '.join(site.roles)}")


@pytest.mark.parametrize("upgrade", [with_the_command] * RUNS + [with_psql, with_the_statement])
def test_no_client_of_the_release_notices_an_upgrade(old_site, release_of, upgrade, tmp_path):
    site, release = old_site, release_of(LATEST)
    (tmp_path / "shop.py").write_text(HANDLERS)
    granted, problems = execute(site.dsn, DIRECT_GRANTS), []

    held, behind = work_in_order(site.db, "that waits for the upgrade", stop_after=3)

    def dsn_of(*capabilities):
        return make_conninfo(site.dsn, user=site.role(*capabilities), password=PASSWORD)

    def successes(queue):
        query = "select count(*) from rdq.attempt where queue = %s and outcome = 'SUCCEEDED'"
        return site.value(query, queue)

    def wait_for_progress():
        done = {queue: successes(queue) for queue in ("runner", "sql", "http")}

        def is_enough_after_a_round():
            do_a_round(clients)
            return all(successes(queue) > done[queue] + 10 for queue in done)

        for _ in range(TURNS - 1):
            do_a_round(clients)
        wait_until(is_enough_after_a_round)

    with ExitStack() as stack:
        runner = stack.enter_context(
            RunnerProcess(
                dsn_of("worker"),
                tmp_path,
                *("--handlers", "shop"),
                queue="runner",
                checkout=release.folder,
                python=release.python,
                path=tmp_path,
            )
        )
        api = stack.enter_context(
            site.serve("--upkeep", env=release.environment, python=release.python)
        )
        clients = [
            Client(over_http, api.client("producer", "worker")),
            Client(look_over_http, api.client("operator")),
        ]
        # The owner's calls take their locks in another order than those of other roles.
        owner = acting_as_owner(site.dsn)
        for work, dsn in [
            (produce, owner),
            (produce, dsn_of("producer")),
            (claim_and_report, owner),
            (exchange, dsn_of("worker")),
            (work_in_order, owner),
            (partial(operate, problems), owner),
        ]:
            db = stack.enter_context(psycopg.connect(dsn, autocommit=True, prepare_threshold=0))
            clients.append(Client(work, db))
        allow(clients, 0)
        for client in clients:
            client.start()
            stack.callback(client.stop)

        wait_for_progress()
        for client in clients:
            client.longest = 0.0
        if upgrade is with_the_command:
            with_the_command(owner, clients)
        else:
            in_one_transaction(upgrade, owner, clients)
        wait_for_progress()
        api.client("operator").get("/v1/doctor").raise_for_status()

        for client in clients:
            client.stop()
        assert [client.error for client in clients] == [None] * len(clients)
        assert (runner.stop(), api.stop()) == (0, 0)
        unplanned = [line for line in runner.events if line["event"] != "first failure of its kind"]
        problems += [str(line) for line in unplanned if line["level"] in ("warning", "error")]
        problems += [line for line in api.log.splitlines() if '"level": "info"' not in line]

    # One transaction keeps its tables locked. If that takes long, a tick leaves a part to the next.
    # And a tick that has waited for it misses the tables that it has dropped.
    if upgrade is not with_the_command:
        problems = [problem for problem in problems if not POSTPONED.search(problem)]
    assert problems == []
    stalls = {c.name: round(c.longest, 2) for c in sorted(clients, key=lambda c: c.longest)}
    print(f"the longest turn of each client, in seconds: {stalls}")
    assert site.value("select rdq.version()") == CURRENT_VERSION
    assert sorted(execute(site.dsn, DIRECT_GRANTS)) == sorted(granted) != []
    assert execute(site.dsn, "select task_id from app.orders except select id from rdq.task") == []
    exchange_in_order(site.db, held, [*behind, None])
    assert_conserved(site.db)
