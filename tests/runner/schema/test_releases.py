"""Each release is installed from git, filled with every kind of row, and upgraded."""

import re
import subprocess
from collections import Counter
from contextlib import closing
from functools import cache
from itertools import product
from pathlib import Path
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from rdq_admin.cli.doctor.command import examine
from rdq_runner import migrate
from rdq_runner.database.version import REVISION
from rdq_runner.schema import schema_files
from rdq_runner.schema.bookkeeping import sha256
from rdq_runner.schema.migrate import MigrationError
from rdq_runner.testing import Sandbox
from tests.runner.producers.stacks.projects import Project
from tests.runner.schema.releases import (
    CURRENT_VERSION,
    EIGHTH,
    FIFTH,
    FIRST,
    FOURTH,
    INTERIM_VERSIONS,
    LATEST,
    RELEASES,
    REVISION_29,
    SECOND,
    SEVENTH,
    SIXTH,
    THIRD,
    VERSIONS,
)
from tests.runner.schema.templates import Templates, drop_public
from tests.runner.schema.ways import (
    WAYS,
    _binary,
    as_superuser,
    dump,
    execute,
    session,
    with_psql,
    with_runner,
    with_the_statement,
    without_retired,
)
from tests.support import stacks
from tests.support.commands import ROOT
from tests.support.marks import thorough
from tests.support.traces import traces
from tests.support.waiting import wait_until
from tools.template import acting_as_owner, clone, drop

# The tables whose rows move into rdq.run, and the columns that it has from every release.
ADOPTED = (
    *("redrive_run", "redrive_passed", "redrive_round", "redrive_repeat", "fail_fast"),
    *("purge_run", "selection", "selected"),
)
# These move into rdq.incident_record, and into notes.
INCIDENTS = ("incident", "told_cause", "recovery", "recoverable", "recovery_inbox")
RUN_COLUMNS = ("state", "queues", "matched", "reason", "actor", "began_at", "finished_at")
# These change when a trial becomes a slow start.
WINDOW_COLUMNS = (
    *("window_name", "window_first", "window_growth", "is_open", "in_order", "halt_min"),
    *("max_backlog", "state_code"),
)
LAST_WITH_PRIVATE_COMMENTS = SIXTH

NEEDLESS_GRANTS = """
select oid::regprocedure from pg_proc
where pronamespace = 'rdq'::regnamespace and proname ~ '^_'
  and has_function_privilege('{}', oid, 'execute')
  and proname <> all (array(select unnest(names) from rdq._capabilities()))"""

each_release = pytest.mark.parametrize("commit", VERSIONS)


@pytest.fixture(scope="module")
def worker(server):
    """A worker in some queues, and a viewer of all."""
    server.execute(f"create role {(name := f'rdq_role_{uuid4().hex}')}")
    yield name
    server.execute(f"drop role {name}")


@pytest.fixture(scope="module")
def templates(server, server_dsn, worker):
    """These go before the worker, which has privileges in them."""
    with closing(Templates(server, server_dsn)) as made:
        yield made


@pytest.fixture(scope="module")
def filled(server, templates, release_of, worker):
    """Returns the name of a database as a release left it, to be copied."""

    def fill(dsn):
        server.execute(f"create role {(gone := f'rdq_role_{uuid4().hex}')}")
        pairs = ("ON_ERROR_STOP=1", f"worker={worker}", f"gone={gone}")
        rows = Path(__file__).with_name("rows.sql")
        command = [_binary("psql"), "-Xq", *(f"--set={pair}" for pair in pairs), f"--file={rows}"]
        subprocess.run([*command, as_superuser(dsn)], check=True, stdout=subprocess.DEVNULL)

    return lambda commit: templates.after(drop_public, release_of(commit).install, fill)


@pytest.fixture
def old(commit, filled, new_role, new_database):
    """The owner's DSN of a database as that release left it."""
    return new_database(filled(commit))


@pytest.fixture
def old_to_read(commit, filled, templates):
    """Like `old`, for a test that writes nothing."""
    return templates.reader(filled(commit))


@pytest.fixture
def upgrade():
    """The way of the tests that do not have it as a parameter."""
    return with_runner


@pytest.fixture
def upgraded(commit, upgrade, filled, templates):
    """The name of a database that was like `old`, with the same oids, and was upgraded."""
    return templates.after(upgrade, base=filled(commit))


@pytest.fixture
def new(upgraded, new_database):
    """The owner's DSN of a copy of `upgraded`."""
    return new_database(upgraded)


@pytest.fixture
def ask(new):
    """Runs statements in one session of `new`."""
    with session(new) as run:
        yield run


@pytest.fixture
def new_to_read(upgraded, templates):
    """Like `new`, for a test that writes nothing."""
    return templates.reader(upgraded)


@pytest.fixture(scope="module")
def installation(server, server_dsn, worker):
    """Returns the dump of a new installation, in which the worker has these capabilities."""

    @cache
    def dumped(*capabilities):
        clone(server, name := f"rdq_test_{uuid4().hex}")
        dsn = acting_as_owner(make_conninfo(server_dsn, dbname=name))
        try:
            for capability in capabilities:
                execute(dsn, f"select rdq.grant_access('{worker}', '{capability}')")
            return dump(dsn)
        finally:
            drop(server, name)

    return dumped


def rows(dsn):
    """Return all that is stored, by table."""
    query = "select tablename from pg_tables where schemaname = 'rdq'"
    with psycopg.connect(dsn) as db:
        return {
            table: [row for (row,) in db.execute(f"select to_jsonb(t) from rdq.{table} t")]
            for (table,) in db.execute(query)
        }


def acting_as(role, dsn, query):
    with psycopg.connect(as_superuser(dsn)) as db:
        db.execute(f"set role {role}")
        return db.execute(query).fetchall()


@pytest.mark.parametrize("commit", [LATEST])
@pytest.mark.parametrize("upgrade", [with_psql, with_the_statement])
def test_an_upgrade_waits_for_no_table_that_it_leaves_as_it_is(old, upgrade):
    with psycopg.connect(old) as writer:
        writer.execute("lock table rdq.dedupe, rdq.due, rdq.lease, rdq.task in row exclusive mode")
        upgrade(old)
    assert execute(old, "select rdq.version()") == [(CURRENT_VERSION,)]


@pytest.mark.parametrize("commit", [EIGHTH])
def test_an_upgrade_from_an_older_release_needs_every_table_and_changes_all_or_nothing(old):
    before = dump(old)
    with psycopg.connect(old) as reader:
        reader.execute("select from rdq.task")
        with pytest.raises(MigrationError, match=r"rdq\.task was in use"):
            migrate(old, lock_timeout_seconds=0.1)
    assert dump(old) == before


@pytest.mark.parametrize("commit", [EIGHTH])
def test_an_index_that_an_interrupted_upgrade_has_half_built_is_built_again(old):
    index = "indexrelid = 'rdq.trip_by_offset'::regclass"
    execute(old, "delete from rdq_migrations.step where id = '0048.trip_by_offset'")
    execute(as_superuser(old), f"update pg_index set indisvalid = false where {index}")
    migrate(old)
    assert execute(old, f"select indisvalid from pg_index where {index}") == [(True,)]


def test_the_last_release_is_the_one_that_is_upgraded_beside_its_clients():
    assert VERSIONS[LATEST] == f"0.2.{schema_files.last_release()}"


# Revisions 8 and 9 have the tables of 10.
BETWEEN_RELEASES = ["2315e8f", "6a971a7", "4ff38f1", "f4a9cc74", *INTERIM_VERSIONS]
USUAL_UPGRADES = [
    *product(WAYS, RELEASES),
    (with_psql, REVISION_29),
]


@pytest.mark.parametrize(
    ("upgrade", "commit"),
    [
        *USUAL_UPGRADES,
        *thorough(
            [pair for pair in product(WAYS, BETWEEN_RELEASES) if pair not in USUAL_UPGRADES],
            reason="repeats: between releases",
        ),
    ],
)
def test_every_row_is_there_as_it_was_in_the_schema_of_an_installation(
    old_to_read, new, worker, installation
):
    before = rows(old_to_read)
    empty = {table for table in before if not before[table]}
    retired = ADOPTED * ("run" in before) + INCIDENTS * ("incident_record" in before)
    assert empty == {*retired}, "a row of every kind"
    after = rows(new)
    runs = {row["run_id"]: row for row in after["run"]}
    for row in [*before["redrive_run"], *before.get("purge_run", [])]:
        run = runs.pop(row.get("redrive_id") or row["purge_id"])
        assert {name: run[name] for name in RUN_COLUMNS} == {
            name: row[name] for name in RUN_COLUMNS
        }
    assert runs.keys() == {row["run_id"] for row in before.get("run", [])}
    assert after.keys() & {*ADOPTED, *INCIDENTS} == set()
    recorded = {(row["queue"], row["fingerprint"]) for row in after["incident_record"]}
    noted = {task for row in after["outcome"] if row["kind"] != "SEEN" for task in row["task_ids"]}
    for row in (row for table in INCIDENTS for row in before.pop(table, [])):
        assert (row["queue"], row.get("fingerprint")) in recorded or row["task_id"] in noted
    before = {table: stored for table, stored in before.items() if table not in ADOPTED}
    for row in (row for side in (before, after) for row in side["access"] + side.get("token", [])):
        row["role"] = row.get("rolname") or row.get("role_name") or row["role"]
    # Only the grant of a role that is gone may go.
    before["access"] = [row for row in before["access"] if row["role"] == worker]
    for row in before.get("run", []):
        if row["window_name"] == "canary" and not row["finished_at"]:
            [run] = [run for run in after["run"] if run["run_id"] == row["run_id"]]
            assert (run["window_name"], run["is_open"]) == ("slow start", False)
            row.update({name: run[name] for name in WINDOW_COLUMNS})
    for table, stored in before.items():
        found = [{name: row[name] for name in stored[0]} for row in after[table]]
        assert [row for row in stored if row not in found] == [], table
        if table == "queue_setting":  # a queue that had the former default gains a row for it
            found = [row for row in found if row in stored or row["value"] != "live"]
        assert len(found) == len(stored) or table in ("access", "audit"), table

    # An upgrade takes no privilege away, not even of a helper that the role needs no more.
    for (helper,) in execute(new, NEEDLESS_GRANTS.format(worker)):
        execute(new, f"revoke all on routine {helper} from {worker}")
    granted = execute(new, f"select capability from rdq.grants where role = '{worker}'")
    assert dump(without_retired(new)) == installation(*(name for (name,) in granted))


@each_release
def test_work_goes_on_after_an_upgrade(new, ask, commit, worker, upgraded, templates):
    report = templates.results[upgraded]
    assert (report.version_before, report.version_after) == (VERSIONS[commit], CURRENT_VERSION)
    assert report.edited == ()
    assert ask("select problems from rdq.tick()") == [(None,)]
    complete = "select rdq.complete(task_id, claim_token) from rdq.lease where runner = 'holder'"
    assert ask(complete) == [(True,), (True,)]
    assert len(ask("select task_id from rdq.claim('{ab}', 'w', 100)")) >= 17
    assert ask("select status from rdq.redrive(md5('VANISHED')::uuid)") == [("PENDING",)]
    assert acting_as(worker, new, "select count(*) from rdq.claim('{plain}', 'w', 1)") == [(1,)]
    assert ask("select count(rdq.envelope(id)) = count(*) from rdq.task") == [(True,)]


@each_release
def test_every_unfinished_run_can_be_finished_after_an_upgrade(ask):
    redrives = "rdq.runs where verb = 'redrive'"
    unfinished = ask(f"select run_id, matched from {redrives} and finished_at is null")
    assert len(unfinished) >= 2
    ask("select rdq.resume_queue(queue) from rdq.queues")
    ask(f"select rdq.resume_run(run_id) from {redrives} and state in ('PAUSED', 'HALTED')")
    ask(f"select rdq.alter_run(run_id, 1000) from {redrives} and state = 'RUNNING'")

    def have_ended():
        sent = "task_id in (select task_id from rdq.redriven)"
        ask(f"update rdq.due set due_at = least(due_at, now()) where {sent}")
        ask("update rdq.run set next_due_at = now()")
        assert ask("select problems from rdq.tick()") == [(None,)]
        queues = "array(select queue from rdq.queue except select queue from rdq.source)"
        ask(f"select rdq.complete(task_id, claim_token) from rdq.claim({queues}, 'w', 100)")
        return ask(f"select 1 from {redrives} and finished_at is null") == []

    wait_until(have_ended)
    ended = ask("select run_id, done + skipped from rdq.runs where state = 'DONE'")
    assert {*unfinished} <= {*ended}


@pytest.mark.parametrize("commit", [LATEST])
def test_no_private_function_is_replaced_by_one_in_another_language(old_to_read, database):
    query = """
        select oid::regprocedure::text, prolang::text, prosecdef from pg_proc
        where pronamespace = 'rdq'::regnamespace and proname ~ '^_'"""
    before, after = (
        {name: how for name, *how in execute(dsn, query)} for dsn in (old_to_read, database)
    )
    kept = before.keys() & after.keys()
    assert kept
    assert {name for name in kept if before[name] != after[name]} == set()


@pytest.mark.parametrize("commit", RELEASES[3:])
def test_keys_trips_and_incidents_go_on_after_an_upgrade(ask):
    holders = "select dedupe_key, id from rdq.task where queue = 'keyed' order by 1"
    for key, task in ask(holders):
        submit = f"select rdq.submit('keyed', 'h', 'x', dedupe_key => '{key}')"
        assert (ask(submit) == [(task,)]) == (key in ("runs", "waits")), key
    unread = "select locator from rdq.unread('followed', 'orders')"
    assert ask(unread) == [({"at": 2},)]
    ask("select rdq.source_seen('followed', 'kafka', true, '0', '1 hour')")
    assert ask("select rdq.settle_read('followed', 'orders', now())") == [(1,)]
    ask("""select rdq.alter_queue('narrow', '{"max_payload_bytes": 100000}')""")
    ask("select rdq.tick()")
    assert ask("select handler from rdq.tasks where queue = 'narrow'") == [("chat",)]


@pytest.mark.parametrize("commit", [SIXTH, SEVENTH, EIGHTH, LATEST])
def test_recovery_delivers_what_a_release_has_followed_or_only_noted(new, ask):

    def is_delivered():
        sandbox.advance(600)
        ask("select rdq.tick(queues => '{outage}')")
        ask("select rdq.complete(task_id, claim_token) from rdq.claim('{outage}', 'w', 9)")
        statuses = "select distinct status from rdq.tasks where queue = 'outage'"
        return ask(statuses) == [("SUCCEEDED",)]

    assert ask("select count(*) from rdq.dead where queue = 'outage'") == [(4,)]
    with Sandbox(new) as sandbox:
        wait_until(is_delivered)


@pytest.mark.parametrize("commit", [SEVENTH, EIGHTH, LATEST])
def test_withdrawals_and_tasks_that_were_claimed_ahead_go_on_after_an_upgrade(ask):
    held = "(task_id, claim_token{}) from rdq.lease where runner = '{}'"
    ask("select rdq.fail" + held.format(", 'E', error_class => 'TRANSIENT'", "reminder"))
    assert ask("select rdq.complete" + held.format("", "prefetcher")) == [(True,)]
    assert ask("select * from rdq.withdraw('visits', 'dead')") == [(0, 0)]
    visits = "select rdq.payload_text(task_id), dead_reason from rdq.tasks where queue = 'visits'"
    reasons = {"Monday": "CANCELLED", "Tuesday": None, "Friday": "CANCELLED"}
    assert dict(ask(visits)) == reasons


HALTED = "select count(*) from rdq.redrives where state = 'HALTED'"
UNFINISHED = """
select rdq.create_queue(name)
from unnest('{paced,halted,patched,purged,tried,failed}'::text[]) name;
select rdq.submit_many(q, jsonb_agg(
  '{"handler": "h", "payload": {"a": 0}, "error": {"type": "E", "class": "PERMANENT"}}'::jsonb))
from (values ('paced', 30), ('halted', 30), ('patched', 30), ('purged', 1030), ('tried', 30),
    ('failed', 30)) s (q, size),
  generate_series(1, size) n
group by q, n / 200;
select rdq.dlq_redrive('{"queue": "paced"}', '{"per_second": 1}');
select rdq.dlq_redrive('{"queue": "halted"}', '{"slow_start": true}');
select rdq.fail(task_id, claim_token, 'E', error_class => 'PERMANENT')
from rdq.claim('{halted}', 'w', 5);
select rdq.fail(task_id, claim_token, 'E') from rdq.claim('{halted}', 'w', 5);
select rdq.dlq_redrive('{"queue": "tried"}', '{"canary": 2}');
select rdq.dlq_redrive('{"queue": "failed"}', '{"canary": 2, "fail_fast": true}');
select rdq.fail(task_id, claim_token, 'E') from rdq.claim('{failed}', 'w', 1);
select rdq.tick() from generate_series(1, 10);
select rdq.redrive_many(array(select task_id from rdq.dead_letters('patched')),
  patch => '{"a": 1}');
select rdq.dlq_purge('{"queue": "purged"}');
select rdq.submit('purged', 'h', 'later', error => '{"type": "E", "class": "PERMANENT"}')
"""


@pytest.mark.parametrize("commit", [FOURTH, FIFTH, LATEST])
def test_the_runs_that_a_release_began_look_the_same_and_finish(commit, release_of, installed_by):
    dsn = installed_by(release_of(commit).install)
    with session(dsn) as ask:
        for statement in UNFINISHED.split(";"):
            ask(statement)
            if "rdq.tick()" in statement:  # on a slow machine, a tick leaves runs to the next
                wait_until(lambda: ask(HALTED) == [(2,)] or not ask("select rdq.tick()"))
    before = execute(
        dsn,
        """select redrive_id, state, matched, sent, succeeded, died, undecided from rdq.redrives
        union all select purge_id, state, matched, purged, 0, 0, 0 from rdq.purges order by 1""",
    )
    assert Counter(state for _, state, *_ in before) == {"RUNNING": 4, "HALTED": 2}
    migrate(dsn)
    with session(dsn) as ask:
        shown = "run_id, state, matched, done, succeeded, died, undecided"
        assert ask(f"select {shown} from rdq.runs order by 1") == before

        # A trial goes on as a slow start: it neither waits for its canary nor sends all.
        ask("select from rdq.claim('{tried}', 'holder', 2, lease => '1 hour')")
        ask("select rdq.tick() from generate_series(1, 3)")
        assert ask("select count(*) from rdq.due where queue = 'tried'") == [(8,)]
        ask("select rdq.complete(task_id, claim_token) from rdq.lease where runner = 'holder'")

        ask("select rdq.resume_run(run_id) from rdq.runs where state = 'HALTED'")
        ask("select rdq.alter_run(run_id, 1000) from rdq.runs where matched = 30")

        def has_ended():
            ask("select rdq.tick()")
            claimed = "rdq.claim('{paced,halted,patched,tried,failed}', 'w', 100)"
            ask(f"select rdq.complete(task_id, claim_token) from {claimed}")
            return ask("select bool_and(state = 'DONE' and undecided = 0) from rdq.runs")

        ask("update rdq.due set due_at = now() where queue = 'paced'")
        ask("update rdq.run set next_due_at = now()")
        wait_until(lambda: has_ended() == [(True,)])
        counts = "select matched, done, succeeded, skipped from rdq.runs order by 1 desc"
        assert ask(counts) == [(1030, 1030, 0, 0), *[(30, 30, 30, 0)] * 5]
        payloads = "select distinct rdq.payload_text(task_id) from rdq.tasks where queue = '{}'"
        assert ask(payloads.format("patched")) == [('{"a": 1}',)]
        assert ask(payloads.format("purged")) == [("later",)]


CUSTOMER = """
select rdq.create_queue('chat'), rdq.create_queue('q', '{
  "on_dead": {"queue": "chat", "handler": "h"}, "on_event": {"queue": "chat", "handler": "h"}}');
select rdq.submit('q', 'h', json_build_object('to', name || '@shop.example', 'n', n))
from unnest('{kim,lee}'::text[]) name, generate_series(1, 12) n;
FAIL;
select rdq.redrive_many(array_agg(task_id), patch => '{"a": 1}') from rdq.dead_letters;
FAIL;
select rdq.dlq_purge(
  '{"queue": "q", "where": "to=kim@shop.example and n=1"}', '{"reason": "for kim@shop.example"}');
select rdq.note_cause('q', fingerprint, note => 'ask kim@shop.example') from rdq.dead_letters;
select rdq.pause_queue('q');
select rdq.redrive_many(array_agg(task_id), payloads => array_agg(payload || '{"b": 2}'))
from rdq.dead_letters join rdq.payloads using (task_id)
""".replace(
    "FAIL",
    """select rdq.tick();
    select rdq.fail(task_id, claim_token, 'E', said, repeat(said, 9), null, 'PERMANENT')
    from rdq.claim('{q}', 'w', 100), concat('no ', convert_from(payload, 'UTF8'), ' ') said""",
)


@pytest.mark.parametrize("commit", [FOURTH, FIFTH])
def test_what_a_release_has_stored_of_a_customer_is_erased(commit, release_of, installed_by):
    dsn = installed_by(release_of(commit).install)
    with session(dsn) as ask:
        for statement in CUSTOMER.split(";"):
            ask(statement)
    address = "kim@shop.example"
    with psycopg.connect(dsn, autocommit=True) as db:
        runs = "purge_run" if commit == FOURTH else "run"
        assert {"audit", "cause_note", runs, "stack", "task"} <= {*traces(db, address)}
        migrate(dsn)
        erased = """
            select erased, kept from rdq.erase_many(array(
              select (h ->> 'id')::uuid
              from rdq.search(%(term)s, 'q', 'ALL', 100), jsonb_array_elements(hits) h
            ), array[%(term)s])"""
        assert db.execute(erased, {"term": address}).fetchall() == [(11, [])]
        assert traces(db, address) == []
        assert db.execute("select from rdq.tasks where queue = 'q'").rowcount == 12


@pytest.mark.parametrize("commit", RELEASES[2:])
def test_the_stacks_of_a_release_read_back_and_no_fingerprint_changes(old, commit):
    given = stacks.failures(commit, shapes=60)
    with psycopg.connect(old, autocommit=True, prepare_threshold=None) as db:
        db.execute("select rdq.create_queue('q')")
        ids = stacks.report(db, given)
        before = stacks.stored(db, ids)
        assert [stack for stack, _ in before] == [failure["stack"] for failure in given]
        migrate(old)
        again = stacks.stored(db, stacks.report(db, given))
        assert stacks.stored(db, ids) == before
        # 0.2.1 had another rule for fingerprints.
        assert again == before or commit == THIRD


@each_release
def test_the_submit_of_a_task_that_was_edited_can_be_repeated(ask):
    submit = "select rdq.submit('plain', 'edited', '{}'::text, task_id => md5('edited')::uuid)"
    assert ask(submit.format("first")) == ask("select md5('edited')::uuid")
    with pytest.raises(psycopg.Error) as refusal:
        ask(submit.format("second"))
    assert refusal.value.sqlstate == "RD011"


@pytest.mark.parametrize(("commit", "sees_payloads"), [(FIRST, True), (SECOND, False)])
def test_a_viewer_sees_payloads_if_it_did_before(new, worker, sees_payloads):
    mine = acting_as(
        worker, new, "select queues from rdq.my_access() where capability = 'inspector'"
    )
    assert mine == ([(["*"],)] if sees_payloads else [])


@pytest.mark.parametrize("commit", [FIRST])
@pytest.mark.parametrize(
    "mine",
    [
        "view app.mine as select queue from rdq.tasks",
        "view rdq.mine as select queue from rdq.tasks",
        "function app.mine() returns setof rdq.tasks language sql as 'select * from rdq.tasks'",
        "function rdq.mine() returns setof rdq.tasks language sql as 'select * from rdq.tasks'",
        "function app.mine() returns text begin atomic select min(queue) from rdq.task; end",
    ],
)
def test_what_a_user_built_on_0_1_0_stops_the_upgrade_and_is_named(old, mine):
    execute(old, f"create schema app; create {mine}")
    with pytest.raises(psycopg.Error, match="mine"):
        migrate(old)
    assert execute(old, "select rdq.version()") == [(VERSIONS[FIRST],)]
    execute(old, "drop " + " ".join(mine.split()[:2]))
    assert migrate(old).version_after == CURRENT_VERSION


@pytest.mark.parametrize("commit", [FIRST])
def test_direct_grants_of_0_1_0_are_granted_again(new_role, old):
    role = new_role()
    execute(old, f"grant select on rdq.tasks to {role}")
    execute(old, f"grant execute on function rdq.claim to {role}")
    migrate(old)
    held = f"""select has_table_privilege('{role}', 'rdq.tasks', 'select'),
        has_function_privilege('{role}', 'rdq.claim'::regproc, 'execute')"""
    assert execute(old, held) == [(True, True)]


@pytest.mark.parametrize("commit", [LATEST])
@pytest.mark.parametrize("upgrade", WAYS)
def test_what_the_last_release_has_in_common_with_this_is_replaced_in_place(
    old_to_read, new_to_read
):
    # So what depends on it stays, and a call that is under way finds it.
    objects = """
        select oid::regprocedure::text, oid from pg_proc where pronamespace = 'rdq'::regnamespace
        union all select relname, oid from pg_class where relnamespace = 'rdq'::regnamespace"""
    before, after = (dict(execute(dsn, objects)) for dsn in (old_to_read, new_to_read))
    assert {"tasks", "rdq.complete(uuid,uuid)"} <= before.keys() & after.keys()
    assert {name for name in before.keys() & after.keys() if before[name] != after[name]} == set()


USERS_OBJECTS = """
create schema app;
create view app.open_redrives as select redrive_id from rdq.redrives;
create view app.causes as select * from rdq.dead_letter_groups('a.b');
create function app.purges() returns setof rdq.purges language sql as 'table rdq.purges';
create function app.resume() returns void begin atomic select rdq.resume_queue('a-b'); end;
create view app.old_runs as select state from rdq.redrive_run;
create view app.unharmed as select * from rdq.queues"""


@pytest.mark.parametrize(
    ("upgrade", "commit"),
    [*product(WAYS, [LATEST]), *product([with_runner, with_psql], [FOURTH, EIGHTH])],
)
def test_all_that_a_user_has_built_on_a_dropped_object_is_named_and_nothing_is_lost(old, upgrade):
    execute(old, USERS_OBJECTS)
    lines, tables = {*dump(old).splitlines()}, rows(old)
    with pytest.raises((psycopg.Error, AssertionError)) as refusal:
        upgrade(old)
    named = {*re.findall(r"app\.(\w+)", str(refusal.value))}
    assert named == {"open_redrives", "old_runs", "causes", "purges", "resume"}
    # The steps since the last release commit one by one, and only add.
    assert lines <= {*dump(old).splitlines()}
    after = rows(old)
    assert [
        row for name, stored in tables.items() for row in stored if row not in after[name]
    ] == []

    execute(old, "drop view app.open_redrives, app.old_runs, app.causes")
    execute(old, "drop function app.purges, app.resume")
    upgrade(old)
    assert execute(old, "select queue from app.unharmed")


@pytest.mark.parametrize("commit", [FOURTH])
def test_an_upgrade_may_follow_that_to_the_last_release_at_once(old, release_of, new_to_read):
    release_of(LATEST).run(old, "migrate")
    migrate(old)
    assert dump(without_retired(old)) == dump(new_to_read)


@pytest.mark.parametrize("commit", [LATEST])
def test_a_grant_on_a_function_that_has_gained_a_parameter_stays(new_role, old):
    execute(old, f"grant execute on function rdq.pause_lane to {(role := new_role())}")
    migrate(old)
    granted = f"""select proname from pg_proc where pronamespace = 'rdq'::regnamespace
        and has_function_privilege('{role}', oid, 'execute')"""
    assert execute(old, granted) == [("pause_lane",)]


@pytest.mark.parametrize("commit", [EIGHTH, LATEST])
def test_an_application_may_take_a_name_that_an_upgrade_has_freed(new, ask):
    ask("create table rdq.incident (); create view rdq.redrives as table rdq.runs")
    ask("create function rdq.cancel_purge(purge_id uuid, reason text) returns integer return 1")
    migrate(new, reload=True)
    assert ask("select rdq.cancel_purge(null, null), count(*) from rdq.incident") == [(1, 0)]
    assert ask("select run_id from rdq.redrives")


@pytest.mark.parametrize("commit", [LATEST])
def test_the_next_migration_drops_the_tables_that_a_reader_has_kept(old):
    with psycopg.connect(old) as backup:
        backup.execute("select from rdq.selection")
        with pytest.raises(MigrationError, match=r"rdq\.selection was in use"):
            migrate(old, lock_timeout_seconds=0.1)
    assert execute(old, "select rdq.revision(), problems from rdq.tick()") == [(REVISION, None)]
    migrate(old)
    assert rows(old).keys() & {*ADOPTED, *INCIDENTS} == set()


@pytest.mark.parametrize("commit", [LATEST])
def test_a_fault_of_a_part_that_is_gone_is_forgotten(old):
    fault = "'upgrade', '', now() - interval '1 hour', '1 second', '57014', 'timeout', true"
    execute(old, f"insert into rdq.upkeep_fault values ({fault})")
    migrate(old)
    assert execute(old, "select problems from rdq.tick()") == [(None,)]
    assert execute(old, "select 1 from rdq.upkeep_fault where part = 'upgrade'") == []


@pytest.mark.parametrize("commit", [LATEST])
def test_a_call_that_is_under_way_finds_each_private_function_that_it_has_looked_up(old):
    private = """select oid, proname from pg_proc
        where pronamespace = 'rdq'::regnamespace and left(proname, 1) = '_'"""
    retired = "select objoid from pg_description where description like 'Retired at %'"
    before = dict(execute(old, f"{private} and oid not in ({retired})"))
    migrate(old)
    after = dict(execute(old, private))
    assert [name for oid, name in before.items() if oid not in after] == []
    renamed = {before[oid] for oid in before if after[oid] != before[oid]}
    assert {"_bury", "_verdict"} <= renamed <= set(after.values())


@pytest.mark.parametrize("commit", [LAST_WITH_PRIVATE_COMMENTS])
@pytest.mark.parametrize("upgrade", WAYS)
def test_an_upgrade_clears_the_comments_on_private_functions(old_to_read, new_to_read):
    commented = """select count(*) from pg_proc where pronamespace = 'rdq'::regnamespace
        and left(proname, 1) = '_' and obj_description(oid, 'pg_proc') not like 'Retired at %'"""
    assert execute(old_to_read, commented) != [(0,)]
    assert execute(new_to_read, commented) == [(0,)]


@pytest.mark.parametrize("commit", [SECOND, LATEST])
def test_a_database_that_publishes_all_tables_is_upgraded(old):
    execute(as_superuser(old), "create publication everything for all tables")
    part = "rdq.purge_run where (purge_id is not null)"
    execute(as_superuser(old), f"create publication part for table {part}")
    assert migrate(old).version_after == CURRENT_VERSION


@pytest.mark.parametrize("commit", [LATEST])
def test_the_last_release_may_migrate_at_every_start(new, release_of):
    assert "newer than this package" in release_of(LATEST).run(new, "migrate")


@pytest.mark.parametrize("commit", [SECOND])
def test_an_upgrade_revokes_what_the_tables_have_inherited_and_says_so(new_role, old):
    inheritor, reader = new_role(), new_role()
    execute(old, f"alter default privileges grant select on tables to {inheritor}")
    execute(old, f"grant select on rdq.task, rdq.tasks to {inheritor}, {reader}")
    lines = []
    migrate(old, report=lines.append)
    assert [inheritor in line for line in lines if line.startswith("warning")] == [True]
    held = """select has_table_privilege('{}', name, 'select')
        from unnest(array['rdq.task', 'rdq.tasks']) name"""
    assert execute(old, held.format(inheritor)) == [(False,), (True,)]
    assert execute(old, held.format(reader)) == [(True,), (True,)]


@each_release
def test_no_released_step_was_edited_without_saying_what_it_corrects(commit, release_of):
    ours = {step.id: step.text for step in schema_files.steps()}
    for path in (release_of(commit).folder / "migrations").glob("*.sql"):
        text = path.read_text()
        assert text == ours[path.stem] or f"Corrects {sha256(text)}" in ours[path.stem]


@pytest.mark.parametrize("commit", RELEASES[2:])
def test_every_task_has_the_envelope_that_it_had(old_to_read, new_to_read):
    envelopes = "select id, rdq.envelope(id) from rdq.task"
    before = dict(execute(old_to_read, envelopes))
    after = dict(execute(new_to_read, envelopes))
    assert {task: {key: after[task][key] for key in was} for task, was in before.items()} == before


def test_django_upgrades_what_an_earlier_state_of_its_version_has_installed(
    release_of, bare, tmp_path
):
    project = Project(tmp_path, bare)
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": conninfo_to_dict(bare)["dbname"]}
    project.write(
        f"# settings.py\nDATABASES = {{'default': {database}}}\n"
        "INSTALLED_APPS = ['rdq_runner.django']"
    )
    execute(bare, "create schema public")
    django = "python -m django migrate --settings settings"
    project.type(f"PYTHONPATH={release_of('6a971a7').folder} {django}")
    assert execute(bare, "select rdq.version()") == [("0.2.1",)]
    project.type(f"PYTHONPATH={ROOT} {django} --check", status=1)
    project.type(f"PYTHONPATH={ROOT} {django}")
    assert execute(bare, "select rdq.revision()") == [(REVISION,)]


@pytest.mark.parametrize("commit", VERSIONS)
def test_no_installer_of_a_release_puts_its_functions_back(
    commit, release_of, installed, usual_dump
):
    release, dsn = release_of(commit), installed
    release.attempt(dsn, "migrate")
    release.attempt(dsn, "migrate", "--reload")
    script = f"--file={release.folder}/sql/install.sql"
    assert subprocess.run([_binary("psql"), "-Xq", script, dsn], capture_output=True).returncode
    assert dump(dsn) == usual_dump


@pytest.mark.parametrize("commit", [SECOND, FOURTH, EIGHTH, LATEST])
def test_the_doctor_and_the_clients_notice_the_schema_of_a_release(old_to_read):
    [finding] = examine(old_to_read)
    assert (finding.severity, finding.advice) == ("error", "rdq-runner migrate")
    assert f"this package needs revision {REVISION} or newer" in finding.finding
