"""One call of rdq.work: its transactions, its session, and what ends it."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from psycopg import errors

from tests.support.waiting import wait_until

pytestmark = pytest.mark.usefixtures("jobs")

WORK = "call rdq.work('{q}', 'jobs')"
HANG = "select pg_sleep(600)"
SHOWN = """
    concat_ws(' | ', session_user, current_user, current_setting('search_path'),
      current_setting('timezone'), current_setting('work_mem'), current_setting('rdq.actor'),
      nullif(current_setting('app.tenant', true), ''))"""


def ledger(db):
    return db.execute("select id, note from jobs.ledger order by id").fetchall()


def warnings_of(session):
    warnings = []
    session.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
    return warnings


def test_the_work_commits_with_the_success_and_that_of_a_failure_is_undone(db, queue):
    queue.alter(max_attempts=2)
    good = queue.submit("book", id=1)
    bad = queue.submit("run", statement="select jobs.book(2); select 1 / 0")

    db.execute("call rdq.work('{q}', 'jobs', code_version => 'v7')")

    assert ledger(db) == [(1, None)]
    assert queue.outcomes(good) == ["SUCCEEDED"]
    assert (queue.status(bad), queue.outcomes(bad)) == ("DEAD", ["FAILED"] * 2)
    failure = queue.history(bad)[-1]
    assert (failure.error_type, failure.message) == ("sql.22012", "division by zero")
    assert failure.stack == "PL/pgSQL function jobs.run(text) line 1 at EXECUTE"
    assert failure.code_version == "v7"
    assert db.execute("table rdq.runners").fetchall() == []


def test_a_deferred_constraint_fails_the_attempt_and_not_the_call(db, queue):
    queue.alter(max_attempts=1)
    db.execute("create table jobs.child (id integer references jobs.ledger initially deferred)")
    orphan = queue.submit("run", statement="insert into jobs.child values (1)")
    late = queue.submit("run", statement="insert into jobs.child values (2); select jobs.book(2)")

    db.execute(WORK)

    assert queue.task(orphan).last_error_type == "sql.23503"
    assert queue.status(late) == "SUCCEEDED"


def test_a_handler_cannot_commit_its_work_apart_from_its_success(db, queue):
    queue.alter(max_attempts=1)
    task = queue.submit("run", statement="do $$ begin perform jobs.book(1); commit; end $$")

    db.execute(WORK)

    assert (queue.task(task).last_error_type, ledger(db)) == ("sql.2D000", [])


@pytest.mark.parametrize(("handler", "payload"), [("new", {}), ("book", {"id": 1, "new": 2})])
def test_an_unknown_handler_or_argument_waits_for_a_deploy(db, queue, handler, payload):
    tasks = [queue.submit(handler, **payload) for _ in range(3)]
    warnings = warnings_of(db)

    db.execute(WORK)

    assert [queue.outcomes(task) for task in tasks] == [["RELEASED"]] * 3
    [warning] = warnings
    assert queue.history(tasks[0])[0].message in warning
    assert ledger(db) == []

    db.execute("drop function jobs.book")
    arguments = ", ".join(f"{name} integer" for name in payload)
    db.execute(f"create function jobs.{handler}({arguments}) returns void language sql as ''")
    db.execute("update rdq.due set due_at = clock_timestamp()")
    db.execute(WORK)
    assert [queue.status(task) for task in tasks] == ["SUCCEEDED"] * 3


def test_an_argument_that_a_redrive_has_misspelt_fails_for_good(db, queue):
    task = queue.submit("book")
    db.execute(WORK)
    queue.redrive(task, di=1)

    db.execute(WORK)

    letter = queue.task(task)
    assert (letter.dead_reason, letter.redrive_count) == ("PERMANENT", 1)
    assert letter.last_message == 'function jobs.book has no argument "di"'


@pytest.mark.parametrize(
    ("autocommit", "statement"),
    [
        pytest.param(False, WORK, id="a driver's transaction"),
        pytest.param(True, f"select 1; {WORK}", id="several statements in one query"),
        pytest.param(True, f"select jobs.run($${WORK}$$)", id="a function"),
    ],
)
def test_where_it_cannot_commit_it_says_so_before_it_claims(connect, queue, autocommit, statement):
    task = queue.submit("book", id=1)

    with pytest.raises(errors.InvalidTransactionTermination, match="inside a transaction") as error:
        connect(autocommit=autocommit).execute(statement)

    assert "autocommit" in error.value.diag.message_hint
    assert (queue.status(task), queue.history(task)) == ("PENDING", [])


def test_it_takes_a_drivers_parameters_and_runs_in_a_loop(db, queue):
    first = queue.submit("book", id=1)
    db.execute("call rdq.work(%s, %s)", [["q"], "jobs"])
    second = queue.submit("book", id=2)
    db.execute("do $$ begin for n in 1 .. 2 loop call rdq.work(null, 'jobs'); end loop; end $$")

    assert [queue.status(first), queue.status(second)] == ["SUCCEEDED"] * 2


@pytest.mark.parametrize(
    ("before", "arguments", "code"),
    [
        ("", "'{none}', 'jobs'", "RD001"),
        ("", "'{}', 'jobs'", "RD002"),
        ("", "'{q}', 'public'", "RD002"),
        ("", "'{q}', 'rdq'", "RD002"),
        ("", "'{q}', 'pg_catalog'", "RD002"),
        ("", "'{q}', 'none'", "RD003"),
        ("", "'{q}', 'jobs', '-1 second'", "RD002"),
        ("", "'{q}', 'jobs', '61 minutes'", "RD002"),
        ("", "'{q}', 'jobs', code_version => repeat('x', 241)", "RD002"),
        ("set default_transaction_isolation = serializable", "'{q}', 'jobs'", "RD004"),
    ],
)
def test_a_wrong_call_is_refused_before_it_claims(db, connect, queue, before, arguments, code):
    task = queue.submit("book", id=1)
    worker = connect()
    worker.execute(before)

    with pytest.raises(psycopg.Error) as error:
        worker.execute(f"call rdq.work({arguments})")

    assert error.value.sqlstate == code
    assert error.value.diag.message_hint
    assert (queue.status(task), queue.history(task)) == ("PENDING", [])


@pytest.mark.parametrize(
    "statement",
    [
        "set search_path = ''",
        "set timezone = 'Asia/Tokyo'; set work_mem = '77MB'",
        "set local work_mem = '77MB'",
        "select set_config('app.tenant', 'acme', false)",
        "set rdq.actor = 'mallory'",
        "reset all",
        "set role {stranger}",
        "set local role {stranger}",
        "set session authorization {stranger}",
        "set default_transaction_read_only = on",
        "set transaction read only",
    ],
)
def test_what_a_handler_sets_reaches_neither_the_next_task_nor_the_caller(
    db, connect, queue, roles, statement
):
    queue.alter(lane_order="strict", lane_by="handler")
    worker = connect()
    worker.execute("set search_path = jobs; set timezone = 'Europe/Oslo'; set rdq.actor = 'ada'")
    [(callers,)] = worker.execute(f"select {SHOWN}")
    setter = queue.submit("run", statement=statement.format(stranger=roles.create("stranger")))
    queue.submit("run", statement=f"select book(1, {SHOWN})")

    worker.execute(WORK)

    assert queue.outcomes(setter) == ["SUCCEEDED"]
    assert ledger(db) == [(1, callers)]
    assert worker.execute(f"select {SHOWN}").fetchall() == [(callers,)]


def test_a_setting_of_the_role_reaches_every_handler(db, queue, roles):
    role = roles.grant(roles.create("worker"), "worker", "q")
    db.execute(f"grant usage on schema jobs to {role}; grant insert on jobs.ledger to {role}")
    db.execute(f"alter role {role} set app.tenant = 'acme'")
    for number in (1, 2):
        book = f"select jobs.book({number}, current_setting('app.tenant'))"
        queue.submit("run", statement=f"{book}; set app.tenant = 'other'")

    roles.connect(role).execute(WORK)

    assert ledger(db) == [(1, "acme"), (2, "acme")]


@pytest.mark.parametrize(
    "tenant", ["current_setting('app.tenant', true)", "jobs.tenant()"], ids=["policy", "function"]
)
def test_the_tenant_of_the_caller_reaches_every_handler(db, queue, roles, tenant):
    role = roles.grant(roles.create("worker"), "worker", "q")
    if "jobs" in tenant:
        db.execute(
            "create function jobs.tenant() returns text return current_setting('app.tenant')"
        )
    db.execute(f"""
        insert into jobs.ledger values (0, 'acme'), (100, 'other');
        alter table jobs.ledger enable row level security;
        create policy own on jobs.ledger using (note = {tenant});
        grant usage on schema jobs to {role}; grant all on jobs.ledger to {role}""")
    for _ in range(3):
        queue.submit("run", statement="update jobs.ledger set id = id + 1; set app.tenant = other")
    worker = roles.connect(role)
    worker.execute("set app.tenant = acme")

    worker.execute(WORK)

    assert ledger(db) == [(3, "acme"), (100, "other")]


def test_a_setting_that_the_role_may_not_repeat_does_not_stop_it(db, connect, queue, roles):
    role = roles.grant(roles.create("worker"), "worker", "q")
    db.execute(f"grant usage on schema jobs to {role}; grant insert on jobs.ledger to {role}")
    worker = connect()
    worker.execute(f"set log_min_duration_statement = '1h'; set role {role}")
    task = queue.submit("book", id=1)

    worker.execute(WORK)

    assert queue.status(task) == "SUCCEEDED"


def test_a_handler_that_cancels_its_own_task_is_undone_and_the_history_says_so(db, queue):
    cancel = "select jobs.book(1), rdq.cancel(current_setting('rdq.task_id')::uuid)"
    task = queue.submit("run", statement=cancel)

    db.execute(WORK)

    [attempt] = queue.history(task)
    assert (attempt.outcome, ledger(db)) == ("RELEASED", [])
    assert "has ended its own task" in attempt.message


def test_a_timeout_fails_the_attempt_and_ends_the_call(db, connect, queue):
    task = queue.submit("run", statement=HANG)
    queue.alter(backoff_base="1 hour", backoff_cap="1 hour")
    worker = connect()
    worker.execute("set statement_timeout = '5s'")

    with pytest.raises(errors.QueryCanceled, match="statement timeout"):
        # On a machine that stalls, a call may end before it has claimed.
        wait_until(lambda: worker.execute(WORK) and queue.history(task))

    [attempt] = queue.history(task)
    assert (attempt.outcome, attempt.error_type) == ("FAILED", "sql.57014")
    assert db.execute("table rdq.runners").fetchall() == []


def test_no_task_is_taken_after_half_of_the_timeout(connect, queue):
    task = queue.submit("book", id=1)
    worker = connect()
    warnings = warnings_of(worker)
    worker.execute("set statement_timeout = '10min'")

    # The timer keeps its ten minutes, so no stall can end the statement.
    late = "set statement_timeout = '2ms'; perform pg_sleep(0.01)"
    worker.execute(f"do $$ begin {late}; {WORK}; end $$")

    assert warnings == ["rdq: work ends after half of statement_timeout, although tasks may be due"]
    assert queue.history(task) == []


@pytest.mark.parametrize(
    ("statement", "outcomes"),
    [
        (WORK, ["FAILED"]),
        ("select from rdq.rehearse('jobs', array(select task_id from rdq.tasks))", []),
        (f"""select rdq.guard('q', 'jobs', 'run', '{{"statement": "{HANG}"}}')""", []),
    ],
    ids=["work", "rehearse", "guard"],
)
def test_a_cancel_ends_the_statement_and_not_only_the_handler(
    db, connect, queue, statement, outcomes
):
    task = queue.submit("run", statement=HANG)
    session = connect()
    cancel = """
        select pg_cancel_backend(pid) from pg_stat_activity
        where pid = %s and wait_event = 'PgSleep'"""
    pid = session.info.backend_pid

    with ThreadPoolExecutor() as threads:
        call = threads.submit(session.execute, statement)
        wait_until(lambda: db.execute(cancel, [pid]).fetchone())
        assert isinstance(call.exception(), errors.QueryCanceled)

    assert queue.outcomes(task) == outcomes
    assert db.execute("select task_id from rdq.tasks").fetchall() == [(task,)]


def test_with_a_span_it_waits_for_tasks_and_shows_itself(db, connect, queue):
    worker = connect()
    with ThreadPoolExecutor() as threads:
        call = threads.submit(worker.execute, "call rdq.work('{q}', 'jobs', '10 minutes')")
        [(runner,)] = wait_until(lambda: db.execute("select runner from rdq.runners").fetchall())
        task = queue.submit("book", id=1)
        wait_until(lambda: queue.status(task) == "SUCCEEDED")
        assert not call.done()
        wait_until(lambda: worker.cancel() or call.done())

    assert queue.history(task)[0].runner == runner
    connect().execute("call rdq.work('{q}', 'jobs', '1 millisecond')")
