"""A snooze is no failure: not in a group, a hook, a counter, a sandbox or a guard."""

import asyncio
import logging
import pickle
from datetime import UTC, datetime, timedelta

import pytest
from prometheus_client import CollectorRegistry

from rdq_runner import (
    Ambiguous,
    Handlers,
    Permanent,
    Snooze,
    Transient,
    guard,
    guarded,
    guarded_async,
    submit,
    submit_many,
)
from rdq_runner.tasks.attempts import outcome_of
from rdq_runner.tasks.outcomes import Snoozed
from rdq_runner.testing import Sandbox, make_task
from tests.support.waiting import wait_until

HOUR = timedelta(hours=1)


@pytest.fixture
def handlers():
    handlers = Handlers()

    @handlers.handler("wait", errors={Exception: "PERMANENT"})
    def wait(task):
        task.save_checkpoint(task.attempt_no)
        raise Snooze(task.json(), "secret")

    return handlers


def test_a_delay_that_the_database_would_refuse_is_refused_at_once():
    for delay in (float("nan"), float("inf"), 10**400, timedelta(days=365, seconds=1)):
        with pytest.raises(ValueError, match="at most 365 days"):
            Snooze(delay)
    with pytest.raises(TypeError, match="not str"):
        Snooze("60")
    assert str(pickle.loads(pickle.dumps(Snooze(-1, "why")))) == "for 0 s: why"


def test_a_group_snoozes_only_if_all_its_members_do(handlers):
    def outcome(*members):
        return outcome_of(ExceptionGroup("", members), handler, make_task(""))

    handlers.handler("strict", errors={KeyError: "PERMANENT"})(lambda task: None)
    handler = handlers.registration("strict")
    assert outcome(Snooze(1), ExceptionGroup("", [Snooze(HOUR, "why")])) == Snoozed(3600, "why")
    assert outcome(Snooze(1), Transient()).error_class == "TRANSIENT"
    assert outcome(Snooze(1), KeyError()).error_class == "PERMANENT"


def test_hooks_and_counters_hear_of_a_death_but_of_no_failure(db, start, handlers, caplog):
    caplog.set_level(logging.INFO, "rdq_runner")
    heard, registry = [], CollectorRegistry()
    handlers.after(lambda task, report: heard.append((task.id, report.dead_reason)))
    submit(db, "q", "wait", 365 * 86400)
    doomed = submit(db, "q", "wait", 7200, give_up_at=datetime.now(UTC) + HOUR)
    start(handlers=handlers, registry=registry, concurrency=1)

    def count(name, **labels):
        return registry.get_sample_value(name, {"queue": "q", "handler": "wait", **labels})

    assert wait_until(lambda: heard) == [(doomed, "DEADLINE")]
    assert count("rdq_attempts_total", outcome="RELEASED", error_class="") == 2
    assert count("rdq_dead_letters_total", reason="DEADLINE") == 1
    assert count("rdq_retries_total") == 0
    wait_until(lambda: "snoozed" in caplog.text)
    assert "secret" not in caplog.text
    assert "failure" not in caplog.text


def test_a_sandbox_lets_a_snooze_wait_and_ends_an_endless_one(database, queue, handlers):
    with Sandbox(database) as rdq:
        task_id = rdq.submit("q", "wait", 3600)
        [attempt] = rdq.drain(handlers)
        assert (attempt.error_type, attempt.status, attempt.delay) == ("SNOOZED", "PENDING", 3600)
        rdq.advance(HOUR)
        assert (len(rdq.drain(handlers)), rdq.checkpoint(task_id)) == (1, 2)
        rdq.submit("q", "wait", 0)
        with pytest.raises(AssertionError, match="snoozes endlessly"):
            rdq.drain(handlers, limit=2)


def test_a_first_call_that_snoozes_is_stored_once_without_a_failure(database, db, queue):
    calls, now = [], datetime.now(UTC)

    def wait() -> None:
        calls.append(1)
        raise Snooze(HOUR)

    async def wait_async():
        wait()

    def in_block(**options):
        with guard(db, "q", "wait", "", **options) as state:
            wait()
        return state.handed

    empty = {"task": lambda: {"payload": ""}}
    stored = [
        (in_block(), HOUR),
        (in_block(delay=2 * HOUR), 2 * HOUR),
        (in_block(give_up_at=now + HOUR / 2), HOUR / 2),
        (guarded(db, "q", "wait", **empty)(wait)(), HOUR),
        (asyncio.run(guarded_async(database, "q", "wait", **empty)(wait_async)()), HOUR),
        (Handlers().function("wait", queue="q", connection=db)(wait)(), HOUR),
    ]
    assert len(calls) == len(stored)
    for handed, delay in stored:
        assert queue.history(handed.task_id) == []
        assert now <= queue.task(handed.task_id).next_attempt_at - delay <= datetime.now(UTC)

    too_late = in_block(give_up_at=now)
    db.execute("select rdq.upkeep()")
    assert queue.task(too_late.task_id).dead_reason == "DEADLINE"


def test_a_guard_in_a_child_leaves_the_snooze_to_the_running_task(db, queue, monkeypatch):
    task_id = queue.submit_text("wait", "")
    db.execute("select from rdq.claim('{q}', 'parent', 1, '1 hour')")
    monkeypatch.setenv("_RDQ_RUNNER_PID", "0")
    with pytest.raises(Snooze), guard(db, "q", "wait", "", task_id=task_id):
        raise Snooze(1)


def test_a_snooze_counts_where_permanent_does_and_the_outermost_mark_wins(handlers):
    class Hopeless(ExceptionGroup, Permanent):
        pass

    def outcome(error, cause=None):
        error.__cause__ = cause
        return outcome_of(error, handlers.registration("plain"), make_task(""))

    handlers.handler("plain")(lambda task: None)
    for mark in (Snooze(1), Permanent()):
        assert outcome(RuntimeError(), mark).error_class is None
    assert outcome(Snooze(1), Permanent()) == Snoozed(1)
    assert outcome(Permanent(), Snooze(1)).error_class == "PERMANENT"
    assert outcome(Hopeless("", [Snooze(1)])).error_class == "PERMANENT"


def test_a_submit_whose_error_is_a_snooze_stores_a_delay_and_no_failure(db, queue):
    now, snooze = datetime.now(UTC), Snooze(HOUR)
    task = {"handler": "wait", "payload": "", "error": snooze}
    tasks = [task, task | {"delay": 2 * HOUR}, task | {"give_up_at": now + HOUR / 2}]
    for ids in ([submit(db, "q", **each) for each in tasks], submit_many(db, "q", tasks)):
        for task_id, delay in zip(ids, (HOUR, 2 * HOUR, HOUR / 2), strict=True):
            assert queue.history(task_id) == []
            assert now <= queue.task(task_id).next_attempt_at - delay <= datetime.now(UTC)


@pytest.mark.parametrize("is_async", [False, True])
def test_a_snooze_does_not_hide_the_failure_of_an_earlier_call(database, db, queue, is_async):
    def call(*errors, **options):
        endings = iter([*errors, Snooze(HOUR)])

        def work():
            raise next(endings)

        async def work_async():
            work()

        settings = {"task": lambda: {"payload": "", **options}, "attempts": 9, "delay": 0}
        if is_async:
            handed = asyncio.run(guarded_async(database, "q", "wait", **settings)(work_async)())
        else:
            handed = guarded(db, "q", "wait", **settings)(work)()
        [attempt] = queue.history(handed.task_id)
        assert (attempt.message, attempt.error_class) == (str(errors[-1]), "AMBIGUOUS")
        return queue.task(handed.task_id)

    now = datetime.now(UTC)
    assert call(Ambiguous("sent"), Transient("busy")).next_attempt_at >= now + HOUR
    call(Ambiguous("sent"), give_up_at=now + HOUR / 2)
    assert call(Ambiguous("sent"), give_up_at=now).dead_reason == "DEADLINE"
    db.execute("""select rdq.alter_queue('q', '{"ambiguous_attempts": 1}')""")
    assert call(Ambiguous("sent")).status == "DEAD"


def test_a_snooze_that_is_returned_is_no_success(rdq):
    def wait(order: int):
        return Snooze(60)

    async def wait_async(order: int):
        return Snooze(60)

    rdq.create_queue("q")
    handlers = Handlers()
    handlers.handler("thread")(wait)
    handlers.handler("coroutine")(wait_async)
    guarded(rdq.dsn, "q", "thread", task=lambda _: {"payload": 1})(wait)(1)
    asyncio.run(
        guarded_async(rdq.dsn, "q", "coroutine", task=lambda _: {"payload": 1})(wait_async)(1)
    )
    handlers.function("f", queue="q", connection=rdq.dsn)(wait)(1)
    asyncio.run(handlers.function("g", queue="q", connection=rdq.dsn)(wait_async)(1))
    rdq.advance(60)
    assert [attempt.error_type for attempt in rdq.drain(handlers)] == ["SNOOZED"] * 4
