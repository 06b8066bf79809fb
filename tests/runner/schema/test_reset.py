"""A copy of a database with every kind of row is reset, and then works like a new installation."""

import re
import subprocess
from contextlib import closing
from pathlib import Path
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from rdq_runner import Handlers, Permanent, Runner, submit
from rdq_runner.testing import Sandbox
from tests.runner.schema.ways import _binary, as_superuser
from tests.support.waiting import wait_until
from tools.template import TEMPLATE

MARKER = "kim@shop.example"
# The marker is in a payload, a key and an error, and in what the kept rows quote.
MARKED = f"""
select rdq.submit(q, 'h', '{MARKER}', dedupe_key => '{MARKER}',
  error => '{{"type": "E", "message": "{MARKER}", "stack": "{MARKER}", "class": "PERMANENT"}}')
from unnest('{{told,unheard,outage}}'::text[]) q;
select rdq.source_problem('billing', '{MARKER}'), rdq.source_findings('billing', '{{{MARKER}}}');
update rdq.event_target set problem = '{MARKER}';
update rdq.low_water set due_from = now() + interval '1 day';
select setval('rdq.horizon_era', 1), setval('rdq.horizon_time', rdq._seq_at(now() + '1 day'));
"""
SETTINGS = {"queue", "queue_setting", "lane", "endpoint", "access", "token", "ended_session"}
SETTINGS |= {"declaration", "declared_policy"}


@pytest.fixture
def copy(server, new_role, new_database):
    """The owner's session in a copy that was taken while a runner was alive."""
    original = new_database(TEMPLATE)
    pairs = ("ON_ERROR_STOP=1", f"worker={new_role()}", f"gone={new_role()}")
    rows = Path(__file__).with_name("rows.sql")
    command = [_binary("psql"), "-Xq", *(f"--set={pair}" for pair in pairs), f"--file={rows}"]
    command += [f"--command={MARKED}", as_superuser(original)]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    dsn = new_database(conninfo_to_dict(original)["dbname"])
    with closing(psycopg.connect(dsn, autocommit=True)) as connection:
        yield dsn, connection


def stored(db):
    """Return the rows of each table that has any, as text."""
    tables = db.execute("select tablename from pg_tables where schemaname = 'rdq'").fetchall()
    query = "select string_agg(t::text, ' ' order by t::text) from rdq.{} t"
    found = {name: db.execute(query.format(name)).fetchone()[0] for (name,) in tables}
    return {name: rows for name, rows in found.items() if rows}


def marked(tables):
    pattern = f"{MARKER}|{MARKER.encode().hex()}"
    return {name for name, rows in tables.items() if re.search(pattern, rows)}


def test_a_reset_copy_keeps_only_its_configuration_and_works_like_a_new_installation(copy):
    dsn, db = copy
    # Whatever is published must have a replica identity, or it could not be deleted.
    with psycopg.connect(as_superuser(dsn)) as superuser:
        superuser.execute(f"create publication rdq_test_{uuid4().hex} for all tables")
    before, heard = stored(db), []
    assert marked(before) >= {"task", "attempt", "dead", "event_target", "source"}
    db.add_notify_handler(heard.append)
    db.execute("listen rdq_due; listen rdq_dead; listen rdq_redrive; listen rdq_lane")

    db.execute("select rdq.reset(current_database())")

    after = stored(db)
    assert {name: after[name] for name in SETTINGS} == {name: before[name] for name in SETTINGS}
    others = {"token_use", "event_target", "source", "recovery_queue", "audit"}
    assert after.keys() - SETTINGS == others
    assert (marked(after), heard) == (set(), [])
    assert db.execute("select rdq._era(), rdq._horizon()").fetchone() == (None, None)

    calls, is_down, handlers = [], True, Handlers()

    @handlers.handler("h")
    def call(task):
        calls.append(task.queue)
        if task.queue == "told":
            raise Permanent("refused")
        if task.queue == "outage" and is_down:
            raise ConnectionRefusedError(111, "Connection refused")

    handlers.handler("chat")(lambda task: calls.append("chat"))
    # Without its endpoint, a task that was left behind could not call a host outside the test.
    db.execute("select rdq.drop_endpoint('plain', 'hook')")
    queues = [name for (name,) in db.execute("select unnest(rdq._chosen_queues(null))")]

    def run_until_idle():
        Runner(dsn=dsn, queues=queues, handlers=handlers).run(until_idle=True)

    def status(task_id):
        return db.execute("select status from rdq.tasks where task_id = %s", [task_id]).fetchone()

    run_until_idle()
    assert (calls, "task" in stored(db)) == ([], False)

    # A low-water mark, a dead head of a strict lane and a held key were in the way of these.
    fine = [
        submit(db, "plain", "h", {}),
        *(submit(db, "lanes", "h", {}, lane=lane) for lane in "ab"),
        submit(db, "keyed", "h", {}, dedupe_key="runs"),
    ]
    dying = [submit(db, queue, "h", {}) for queue in ("told", "outage")]
    run_until_idle()
    assert [*map(status, fine + dying)] == [("SUCCEEDED",)] * 4 + [("DEAD",)] * 2
    assert "chat" in calls

    is_down = False
    with Sandbox(dsn) as sandbox:

        def has_recovered():
            sandbox.advance(60)
            sandbox.drain(handlers)
            return status(dying[1]) == ("SUCCEEDED",)

        wait_until(has_recovered)


def test_a_subscriber_is_not_reset(installed):
    # The subscription is never committed, so it starts no worker.
    with closing(psycopg.connect(as_superuser(installed))) as db:
        db.execute("""
            create subscription copy connection 'dbname=none' publication p
              with (connect = false, slot_name = none);
            update pg_subscription set subenabled = true where subname = 'copy';
            insert into pg_subscription_rel
            select oid, 'rdq.due'::regclass, 'r' from pg_subscription where subname = 'copy'""")
        with pytest.raises(psycopg.Error, match='"copy" feeds rdq'):
            db.execute("select rdq.reset(current_database(), force => true)")
