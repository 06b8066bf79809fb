"""A handler has exactly its caller's rights, and a task calls nothing outside the schema."""

import json
import random

import psycopg
import pytest

pytestmark = pytest.mark.usefixtures("jobs")

CALLS = {
    "work": "call rdq.work('{q}', 'jobs')",
    "guard": """select rdq.guard('q', 'jobs', 'book', '{"id": 1}')""",
    "rehearse": "select from rdq.rehearse('jobs', '{}')",
    "withdraw": "select rdq.withdraw('q', 'key')",
}
# Each of these would count a call, which no rollback takes back.
OUTSIDE = """
    create schema outside;
    create sequence outside.calls;
    create function outside.trap() returns void
    language plpgsql as $$ begin perform nextval('outside.calls'); end $$;
    create function outside.book(id integer) returns void language sql as 'select outside.trap()';
    create function outside.a(record) returns integer
    language plpgsql as $$ begin perform outside.trap(); return 1; end $$;
    create function outside.jsonb_to_record(jsonb) returns record
    language plpgsql as $$ begin perform outside.trap(); end $$;
    create function jobs.named(a regproc default null, id text default null) returns void
    language sql as '';
    set search_path = outside, pg_catalog
"""
NAMES = ["trap", "outside.trap", "outside.book", "book", "named", "nextval", "jobs.book", "a"]
PIECES = [
    *("id", "a", "note", "outside.trap()", "outside.trap", "nextval('outside.calls')", "select"),
    *("'", '"', ")", "(", ",", ";", "--", " ", "=>", "$1", "%s", "%I", "\\", "$$", "1", " text"),
]


def by_work(session, queue, statement):
    task = queue.submit("run", statement=statement)
    session.execute(CALLS["work"])
    return queue.task(task).last_message


def by_guard(session, queue, statement):
    guard = "select rdq.guard('q', 'jobs', 'run', %s) as id"
    [row] = session.execute(guard, [json.dumps({"statement": statement})])
    return queue.task(row["id"]).last_message


def by_rehearsal(session, queue, statement):
    task = queue.submit("run", statement=statement)
    [row] = session.execute("select message from rdq.rehearse('jobs', %s)", [[task]])
    return row["message"]


WAYS = [(by_work, "worker"), (by_guard, "producer"), (by_rehearsal, "inspector")]


@pytest.mark.parametrize("by_set_role", [False, True], ids=["login", "set role"])
@pytest.mark.parametrize(("call", "capability"), WAYS, ids=["work", "guard", "rehearse"])
def test_a_handler_has_exactly_the_rights_of_its_caller(
    db, queue, roles, call, capability, by_set_role
):
    queue.alter(max_attempts=1)
    role = roles.grant(roles.create("caller"), capability, "q")
    db.execute("create table jobs.secret as select 'swordfish' as word")
    db.execute(f"grant usage on schema jobs to {role}; grant insert on jobs.ledger to {role}")
    if by_set_role:
        session = roles.connect(roles.create("gate", member_of=[role], inherit=False))
        session.execute(f"set role {role}")
    else:
        session = roles.connect(role)

    def error_of(statement):
        return call(session, queue, statement)

    assert error_of("do $$ begin raise '%', current_user; end $$") == role
    assert error_of("select jobs.book(1); select 1 / 0") == "division by zero"
    assert error_of("table jobs.secret") == "permission denied for table secret"
    assert error_of("table rdq.task") == "permission denied for table task"
    assert "permission denied" in error_of("select rdq.create_queue('mine')")
    assert "permission denied" in error_of(f"set role {db.info.user}")


@pytest.mark.parametrize("may_execute", [False, True], ids=["plain", "default privileges"])
@pytest.mark.parametrize("name", CALLS)
def test_a_role_without_a_capability_can_call_none(db, queue, roles, name, may_execute):
    task = queue.submit("book", id=1)
    role = roles.create("stranger")
    db.execute(f"grant usage on schema rdq, jobs to {role}; grant all on jobs.ledger to {role}")
    if may_execute:
        db.execute(f"grant execute on all routines in schema rdq to {role}")

    with pytest.raises(psycopg.Error) as error:
        roles.connect(role).execute(CALLS[name])

    assert error.value.sqlstate == ("RD007" if may_execute else "42501")
    assert (queue.history(task), db.execute("table jobs.ledger").fetchall()) == ([], [])


def test_a_worker_needs_its_schema_and_releases_what_it_may_not_execute(db, queue, roles):
    task = queue.submit("book", id=1)
    role = roles.grant(roles.create("worker"), "worker", "q")
    worker = roles.connect(role)
    with pytest.raises(psycopg.Error, match='not permitted to use schema "jobs"') as error:
        worker.execute(CALLS["work"])

    db.execute(error.value.diag.message_hint.partition(": ")[2])
    db.execute("revoke execute on function jobs.book from public")
    worker.execute(CALLS["work"])

    [attempt] = queue.history(task)
    assert attempt.outcome == "RELEASED"
    assert attempt.message == f'function jobs.book may not be executed by role "{role}"'


def test_no_name_or_payload_calls_anything_outside_the_schema(db, queue):
    draw = random.Random(0)

    def text():
        return "".join(draw.choices(PIECES, k=draw.choice([1, 1, 2, 5])))

    queue.alter(max_attempts=1)
    db.execute("drop function jobs.run")
    db.execute(OUTSIDE)
    tasks = []
    for _ in range(400):
        handler = draw.choice(NAMES)
        payload = {
            draw.choice(["id", "id", "a", "note", text()]): draw.choice([text(), 7, [text()]])
            for _ in range(draw.randrange(3))
        }
        tasks.append(queue.submit_text(handler, json.dumps(payload)))
        for name in (handler, text()):
            try:
                db.execute("select rdq.guard('q', 'jobs', %s, %s)", [name, json.dumps(payload)])
            except psycopg.Error as error:
                refusal = error.sqlstate
                assert refusal == "RD002"

    rehearsed = db.execute("select distinct outcome from rdq.rehearse('jobs', %s)", [tasks])
    assert sorted(rehearsed) == [("FAILS",), ("SUCCEEDS",), ("UNROUTABLE",)]
    db.execute(CALLS["work"])

    assert all(queue.history(task) for task in tasks)
    assert db.execute("select is_called from outside.calls").fetchall() == [(False,)]
    syntax_errors = "select from rdq.tasks where last_error_type = 'sql.42601'"
    assert db.execute(syntax_errors).fetchall() == []
