"""What a task costs, in figures that no other load on the machine can change.

The bounds are some way above what is measured now: they catch a step back of another kind, such as
a statement for each task of a batch, not one of a few percent.
"""

import json
import statistics
from collections.abc import Iterator
from datetime import datetime
from typing import Any
from uuid import UUID

import psycopg
import pytest
from psycopg.rows import dict_row
from psycopg.sql import quote

from bench.contenders.rdq import QUEUE, Rdq
from bench.contenders.same_writes import CLAIM, SameWrites
from bench.payloads import failure_for, payloads
from bench.workloads.failures import FAILURE
from rdq_runner import Handlers, Runner, Task
from tests.support.waiting import wait_until

BATCH = 100
BATCHES = 20
TASKS = 1_000

handlers = Handlers()


@handlers.handler("no-op")
def no_op(task: Task) -> None:
    """Do nothing."""


@handlers.handler("fails-once")
def fails_once(task: Task) -> None:
    assert task.attempt_count > 1


@pytest.fixture
def counted(db: psycopg.Connection[Any], database: str) -> str:
    """A database with the queue, whose new sessions count what they call."""
    name = db.info.dbname
    db.execute(f"alter database {name} set track_functions = 'pl'".encode())
    db.execute("select rdq.create_queue(%s)", [QUEUE])
    return database


@pytest.fixture
def session(counted: str) -> Iterator[psycopg.Connection[Any]]:
    """A session that counts; its counts are seen when it has ended."""
    with psycopg.connect(counted, autocommit=True) as connection:
        yield connection


def test_a_task_writes_little_from_its_submit_to_its_success(
    session: psycopg.Connection[Any],
) -> None:
    submits, rest = [], []
    for _ in range(BATCHES):
        submits.append(_wal(session, _submit(BATCH)))
        claim = _wal(session, f"select * from rdq.claim(array['{QUEUE}'], 'guard', {BATCH})")
        report = _wal(
            session,
            "select * from rdq.report(array(select task_id from rdq.lease order by task_id),"
            " array(select claim_token from rdq.lease order by task_id),"
            f" array_fill(null::jsonb, array[{BATCH}]))",
        )
        rest.append(claim + report)
    # The median: a checkpoint makes a batch dearer, where pages are logged whole.
    assert statistics.median(submits) / BATCH < 700
    assert statistics.median(rest) / BATCH < 830


def test_a_stack_that_repeats_is_not_logged_again(session: psycopg.Connection[Any]) -> None:
    report = f"""
        select * from rdq.report(array(select task_id from rdq.lease order by task_id),
          array(select claim_token from rdq.lease order by task_id),
          array_fill({quote(json.dumps(FAILURE))}::jsonb, array[{BATCH}]))
    """
    session.execute("select rdq.alter_queue(%s, '{\"backoff_base\": 600}')", [QUEUE])
    logged = []
    for _ in range(5):
        _wal(session, _submit(BATCH))
        claim = _wal(session, f"select * from rdq.claim(array['{QUEUE}'], 'guard', {BATCH})")
        logged.append(claim + _wal(session, report))
    assert statistics.median(logged) / BATCH < 1200


def test_nothing_that_a_runner_calls_is_compiled(session: psycopg.Connection[Any]) -> None:
    """A plan with a disabled step is compiled at each call, which takes a tenth of a second."""
    session.execute("set jit = on")
    callbacks = "callbacks_by_protocol(null, '{http}')"
    for call in ("tick()", "policies(null)", callbacks, "claim(null, 'guard')"):
        session.execute(f"select from rdq.{call}".encode())
    # The compiler is loaded when it is first needed. Only Linux has this file.
    loaded = "select strpos(pg_read_file('/proc/self/maps', 0, 10000000, true), 'llvmjit') > 0"
    assert session.execute(loaded).fetchone() != (True,)


@pytest.mark.parametrize("lane", [None, "acme"])
def test_the_sql_functions_of_a_retry_are_inlined(db, lane):
    """PostgreSQL silently stops inlining when an argument gets dearer; a storm loses a fifth."""
    db.execute("select rdq.create_queue('q', '{\"backoff_base\": 0}')")
    submit = "select rdq.submit('q', 'h', 'x'::text, lane => %s) from generate_series(1, %s)"
    db.execute(submit, [lane, BATCH])
    turn = """
        select count(r.task_id)
        from (
          select array_agg(task_id) as ids, array_agg(claim_token) as tokens
          from rdq.claim('{q}', 'worker', %(tasks)s)
        ) c, rdq.report(ids, tokens, array_fill(%(failure)s::jsonb, array[%(tasks)s])) r
    """
    for_each_task = """
        select funcname from pg_stat_xact_user_functions join pg_proc on oid = funcid
        where calls >= %s and prolang = (select oid from pg_language where lanname = 'sql')
    """
    with db.transaction():
        db.execute("set local track_functions = 'all'")
        for failure in ('{"type": "Timeout", "stack": "shop.py"}', None):
            assert db.execute(turn, {"tasks": BATCH, "failure": failure}).fetchone() == (BATCH,)
        assert db.execute(for_each_task, [BATCH]).fetchall() == []


def test_a_batch_makes_few_calls_for_each_task(counted: str, db: psycopg.Connection[Any]) -> None:
    rdq = Rdq()
    with psycopg.connect(counted, autocommit=True) as session:
        for _ in range(BATCHES):
            rdq.submit_many(session, "no-op", payloads(BATCH))
            assert rdq.drain(session, BATCH) == BATCH
    calls = _calls(db, BATCHES)
    assert sum(calls.values()) / (BATCH * BATCHES) < 4.5, calls


def test_a_claim_and_completion_of_one_task_is_few_calls(
    counted: str, db: psycopg.Connection[Any]
) -> None:
    rdq = Rdq()
    with psycopg.connect(counted, autocommit=True) as session:
        rdq.submit_many(session, "no-op", payloads(BATCH))
        for _ in range(BATCH):
            assert rdq.drain(session, 1) == 1
    calls = _calls(db, BATCH)
    # Each costs a statement's start and end, or some, in each transaction.
    assert sum(calls.values()) / BATCH < 7, calls


@pytest.mark.parametrize(("concurrency", "bound"), [(8, 0.6), (100, 0.2)])
def test_a_runner_asks_much_less_often_than_once_a_task(
    counted: str, db: psycopg.Connection[Any], concurrency: int, bound: float
) -> None:
    rdq = Rdq()
    rdq.submit_many(db, "no-op", payloads(TASKS))
    with Runner(counted, queues=[QUEUE], handlers=handlers, concurrency=concurrency):
        wait_until(lambda: db.execute(rdq.drained.encode()).fetchall()[0][0], 60)
    calls = _calls(db, 1)
    assert calls["exchange"] / TASKS < bound, calls  # claims and reports


def test_a_runner_asks_for_no_idempotency_key_when_it_retries_a_function(counted, db):
    db.execute("select rdq.alter_queue(%s, '{\"backoff_base\": 0}')", [QUEUE])
    rdq = Rdq()
    rdq.submit_many(db, "fails-once", payloads(BATCH))
    with Runner(counted, queues=[QUEUE], handlers=handlers):
        wait_until(lambda: db.execute(rdq.drained.encode()).fetchall()[0][0], 60)
    assert db.execute("select count(*) from rdq.attempt").fetchone() == (2 * BATCH,)
    assert "redelivery" not in _calls(db, 1)


def test_the_second_floor_writes_the_rows_that_rdq_writes(db: psycopg.Connection[Any]) -> None:
    SameWrites().prepare(db.info.dsn)
    assert _rows(db, SameWrites()) == _rows(db, Rdq())


def test_the_second_floor_shares_a_stack_between_messages(db: psycopg.Connection[Any]) -> None:
    floor, failures = SameWrites(), [failure_for(order) for order in range(3)]
    floor.prepare(db.info.dsn)
    floor.hand_over(db, [UUID(int=n) for n in range(3)], payloads(3), failures)
    stored = """
        select count(distinct a.stack), count(distinct a.message), (select count(*) from rdq.stack)
        from rdq.attempt a
        join rdq.stack s on s.key = a.stack collate "C"
    """
    assert db.execute(stored).fetchone() == (1, 3, 1)


def test_the_second_floor_claims_by_the_index_that_rdq_uses(db: psycopg.Connection[Any]) -> None:
    db.execute("set enable_seqscan = off")
    assert "due_by_time" in str(db.execute(f"explain {CLAIM}", [QUEUE, 1]).fetchall())


def _rows(db: psycopg.Connection[Any], contender: SameWrites | Rdq) -> list[object]:
    """Return what the tables hold after submits, a drain and a redrive, then empty them."""
    tables = ("task", "due", "lease", "attempt", "dead", "redriven")

    def rows() -> object:
        with db.cursor(row_factory=dict_row) as cursor:
            return [
                [
                    # Of ids, times and whole tickets only that there is one.
                    {
                        n: type(v) if isinstance(v, (UUID, datetime)) or n == "letter" else v
                        for n, v in row.items()
                    }
                    for row in cursor.execute(f"select * from rdq.{table}".encode()).fetchall()
                ]
                for table in tables
            ]

    contender.submit(db, "no-op", "alone")
    contender.submit_many(db, "no-op", payloads(BATCH))
    found = [rows()]
    while contender.drain(db, BATCH):
        pass
    assert contender.executions(db) == BATCH + 1
    contender.bury(db, BATCH)
    found.append(rows())
    assert contender.redrive_all(db, BATCH) == BATCH
    found.append(rows())
    db.execute(f"truncate {', '.join(f'rdq.{table}' for table in tables)}".encode())
    return found


def _submit(count: int) -> str:
    """Return a bulk submit of 200-byte payloads."""
    return (
        f"select * from rdq.submit_many('{QUEUE}', (select jsonb_agg(jsonb_build_object("
        f"'handler', 'no-op', 'payload', repeat('x', 200))) from generate_series(1, {count})))"
    )


def _wal(session: psycopg.Connection[Any], query: str) -> int:
    """Run a query; return the bytes that it logs, whatever other sessions do."""
    explain = f"explain (analyze, wal, format json) {query}".encode()
    [(plans,)] = session.execute(explain).fetchall()
    assert plans[0]["Plan"]["Actual Rows"] == BATCH
    return int(plans[0]["Plan"]["WAL Bytes"])


def _calls(db: psycopg.Connection[Any], claims: int) -> dict[str, int]:
    """Return how often each function was called by sessions that have ended: all but ours."""
    others = (
        "select 1 from pg_stat_activity where datname = current_database()"
        " and backend_type = 'client backend' and pid <> pg_backend_pid()"
    )
    wait_until(lambda: not db.execute(others).fetchall())

    def counts() -> dict[str, int]:
        rows = db.execute(
            "select funcname, calls from pg_stat_user_functions where schemaname = 'rdq'"
        ).fetchall()
        return {name: int(calls) for name, calls in rows}

    return wait_until(lambda: counts() if counts().get("exchange", 0) >= claims else {})
