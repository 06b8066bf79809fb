"""A runner declares the policies of its handlers before it claims, and they hold without it."""

import math
import signal
from collections.abc import Iterator
from datetime import time, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from rdq_runner import Handed, Handlers, Runner, Task, guard, submit
from rdq_runner.testing import Sandbox
from rdq_runner.tuning import Tuning
from tests.conftest import Connect, Connection
from tests.support import seven
from tests.support.logs import events
from tests.support.poolers import Pooler
from tests.support.queues import Queue
from tests.support.runners import Run, RunnerProcess, Start
from tests.support.waiting import wait_until

OFTEN = Tuning(tick_seconds=0.05)
KEPT = "the database keeps a ban on repeats that the code lacks"


def with_policy(**policy: Any) -> Handlers:
    """Return the handler ``act``, which always fails."""
    handlers = Handlers()
    handlers.handler("act", **policy)(seven.fail)
    return handlers


def work(dsn: str, handlers: Handlers, queues: list[str] | None = None) -> None:
    Runner(dsn, queues=queues or ["q"], handlers=handlers).run(until_idle=True)


def declared(db: Connection, queue: str = "q") -> Any:
    return db.execute("select rdq.declared_policies(%s)", [queue]).fetchall()[0][0]


def attempts_until_death(queue: Queue, name: str = "q") -> int:
    queue.wait_for("DEAD", task := submit(queue.db, name, "act", ""))
    return len(queue.history(task))


def store_a_timeout(db: Connection, queue: str) -> Any:
    with guard(db, queue, "act", "") as call:
        raise TimeoutError
    assert call.handed
    return call.handed.task_id


@pytest.fixture
def role(db: Connection) -> Iterator[str]:
    name = f"rdq_worker_{uuid4().hex}"
    db.execute(f"create role {name}".encode())
    yield name
    db.execute(f"drop owned by {name}; drop role {name}".encode())


def as_role(dsn: str, role: str) -> str:
    return make_conninfo(dsn, options=f"-c role={role}")


def test_seven_policies_in_one_queue_hold_after_their_runner_is_killed(
    queue: Queue, run: Run
) -> None:
    queue.alter(backoff_base="1 minute", backoff_cap="1 hour")
    crash = queue.submit_text("fragile", "crash")
    assert run("--handlers", seven.__name__).ended() == -signal.SIGKILL
    queue.end_other_sessions()
    queue.take_back(crash)
    assert queue.task(crash).dead_reason == "VANISHED"
    for name in seven.handlers:
        queue.submit(name)
    assert seven.delays_until_death(queue.db, "q") == seven.DELAYS


def test_seven_policies_in_one_queue_hold_in_a_sandbox(database: str) -> None:
    with Sandbox(database) as rdq:
        rdq.create_queue("q", jitter=0)
        for name in seven.handlers:
            rdq.submit("q", name, "")
        delays: dict[str, list[int]] = {name: [] for name in seven.handlers}
        while attempts := rdq.drain(seven.handlers):
            for attempt in attempts:
                delays[attempt.handler] += [round(attempt.delay / 60)] if attempt.delay else []
            rdq.advance(timedelta(days=1))
    assert delays == seven.DELAYS


def test_recovery_leaves_only_the_letter_whose_handler_forbids_a_repeat(database: str) -> None:
    called = []

    def call(task: Task) -> None:
        called.append(task.handler)
        if is_down:
            raise TimeoutError

    handlers = Handlers()
    for name, policy in seven.POLICIES.items():
        handlers.handler(name, **policy)(call)
    with Sandbox(database) as rdq:
        rdq.create_queue("q", recover=True)
        tasks = {name: rdq.submit("q", name, "") for name in handlers}
        for hour in range(24):
            is_down = hour < 12
            rdq.drain(handlers)
            rdq.advance(timedelta(hours=1))
        assert [name for name in tasks if rdq.status(tasks[name]) != "SUCCEEDED"] == ["once"]
    assert called.count("once") == 1


def test_the_task_of_a_failed_call_has_the_policy_of_its_function(
    database: str, queue: Queue
) -> None:
    handlers = Handlers()

    @handlers.function("act", queue="q", connection=queue.db, max_attempts=7)
    def act() -> None:
        raise ConnectionRefusedError

    assert isinstance(handed := act(), Handed)
    own = act.using(max_attempts=2).submit(queue.db)
    work(database, handlers)
    assert [queue.task(each).attempt_count for each in (handed.task_id, own)] == [7, 2]


def test_a_doubtful_call_that_was_stored_before_any_runner_started_is_not_repeated(
    database: str, queue: Queue
) -> None:
    task = store_a_timeout(queue.db, "q")
    assert queue.status(task) == "PENDING"
    work(database, with_policy(ambiguous_attempts=1))
    assert (queue.status(task), queue.outcomes(task)) == ("DEAD", ["FAILED"])


@pytest.mark.parametrize("has_a_queue", [True, False])
def test_a_runner_of_all_queues_claims_from_a_new_one_only_after_it_has_declared(
    queue: Queue, start: Start, has_a_queue: bool
) -> None:
    db = queue.db
    if not has_a_queue:
        db.execute("select rdq.drop_queue('q')")
    handlers = with_policy(ambiguous_attempts=1)
    runner = start(queues=None, handlers=handlers, tuning=Tuning(tick_seconds=1))
    wait_until(lambda: not runner.health.readiness_problems())
    with db.transaction():
        db.execute("""select rdq.create_queue('new', '{"backoff_base": 0}')""")
        task = store_a_timeout(db, "new")
    queue.wait_for("DEAD", task)
    assert queue.outcomes(task) == ["FAILED"]
    db.execute("select rdq.purge(%s)", [task])
    db.execute("select rdq.drop_queue('new'), rdq.create_queue('newer')")
    wait_until(lambda: declared(db, "newer"))


def test_a_queue_that_is_dropped_and_created_again_has_the_policy_of_the_last_deploy(
    database: str, queue: Queue, start: Start
) -> None:
    runner = start(handlers=with_policy(max_attempts=3), tuning=OFTEN)
    wait_until(lambda: not runner.health.readiness_problems())  # a missing queue ends a start
    work(database, with_policy(max_attempts=2))
    queue.db.execute("select rdq.drop_queue('q')")
    wait_until(lambda: "queue q is not served" in runner.health.readiness_problems())
    assert attempts_until_death(Queue(queue.db)) == 2


def test_a_runner_that_starts_without_its_database_declares_when_that_is_there(
    database: str, queue: Queue, start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    dsns = [make_conninfo(database, dbname="not_there_yet")]
    start(dsn=lambda: dsns[-1], handlers=with_policy(max_attempts=2))
    wait_until(lambda: "wrong configuration" in events(caplog))
    dsns.append(database)
    assert attempts_until_death(queue) == 2


def test_a_runner_declares_behind_a_pooler(queue: Queue, start: Start, pooler: Pooler) -> None:
    start(dsn=pooler.dsn, handlers=with_policy(max_attempts=2))
    assert attempts_until_death(queue) == 2


def test_a_runner_waits_at_its_start_for_as_long_as_its_policy_is_locked(
    queue: Queue, start: Start, connect: Connect, caplog: pytest.LogCaptureFixture
) -> None:
    other = connect(autocommit=False)
    other.execute("""select rdq.declare_policies('{q}', '{"act": {"max_attempts": 9}}')""")
    runner = start(handlers=with_policy(max_attempts=2))
    wait_until(lambda: "RD010" in caplog.text)
    other.commit()
    assert runner.error is None
    assert attempts_until_death(queue) == 2


def test_an_old_runner_that_reconnects_does_not_undo_a_deploy(
    database: str, queue: Queue, start: Start
) -> None:
    start(handlers=with_policy(max_attempts=2), tuning=OFTEN)
    assert attempts_until_death(queue) == 2
    work(database, with_policy(max_attempts=3))
    queue.end_other_sessions()
    assert attempts_until_death(queue) == 3


def test_what_an_operator_sets_overrules_the_code_and_outlasts_a_deploy(
    database: str, queue: Queue, start: Start
) -> None:
    work(database, with_policy(max_attempts=2))
    queue.alter(handlers={"act": {"max_attempts": 4}})
    start(handlers=with_policy(max_attempts=3))
    assert attempts_until_death(queue) == 4
    queue.alter(handlers={"act": None})
    assert attempts_until_death(queue) == 3


def test_a_rollback_undoes_a_policy_but_for_a_ban_and_says_once_how_to_drop_that(
    database: str, queue: Queue, start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    work(database, with_policy(max_attempts=2, vanish_limit=1))
    start(handlers=with_policy(max_attempts=None), tuning=OFTEN)
    assert attempts_until_death(queue) == 5
    assert declared(queue.db) == {"act": {"vanish_limit": 1}}
    [said] = [r.rdq_fields for r in caplog.records if r.rdq_event == KEPT]
    assert (said["queue"], said["handler"], said["policy"]) == ("q", "act", '{"vanish_limit": 1}')
    queue.db.execute(said["hint"].partition(": ")[2])
    assert declared(queue.db) == {}


def test_a_handler_that_names_its_queue_is_listed_only_there(database: str, queue: Queue) -> None:
    queue.db.execute("select rdq.create_queue('own')")
    task = queue.submit("act")
    work(database, with_policy(queue="own", max_attempts=1), ["q", "own"])
    assert (declared(queue.db), declared(queue.db, "own")) == ({}, {"act": {"max_attempts": 1}})
    assert queue.outcomes(task) == ["FAILED"]


def test_a_runner_whose_declaration_is_cancelled_says_so_and_tries_again(
    queue: Queue, start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    queue.db.execute(
        """
        create function cancel() returns trigger language plpgsql
        as $$ begin raise query_canceled; end $$;
        create trigger cancel after insert on rdq.declaration execute function cancel()"""
    )
    runner = start(handlers=with_policy(max_attempts=2))
    wait_until(lambda: "policies are not declared" in runner.health.readiness_problems())
    wait_until(lambda: "statement_timeout" in caplog.text)
    queue.db.execute("drop function cancel cascade")
    assert attempts_until_death(queue) == 2


def test_a_runner_logs_what_the_database_says_about_a_policy(
    database: str, queue: Queue, caplog: pytest.LogCaptureFixture
) -> None:
    queue.db.execute(
        """
        create function object() returns trigger language plpgsql
        as $$ begin raise notice 'too many' using hint = 'Give fewer.'; return null; end $$;
        create trigger object after insert on rdq.declaration execute function object()"""
    )
    work(database, with_policy(max_attempts=30))
    [said] = [r.rdq_fields for r in caplog.records if r.rdq_event == "notice about a policy"]
    assert said == {"notice": "too many", "hint": "Give fewer."}


def test_the_capability_worker_is_enough_to_declare(
    database: str, queue: Queue, start: Start, role: str
) -> None:
    queue.db.execute("select rdq.grant_access(%s, 'worker', '{q}')", [role])
    start(dsn=as_role(database, role), handlers=with_policy(max_attempts=2))
    assert attempts_until_death(queue) == 2


@pytest.mark.parametrize("policy", [{}, {"max_attempts": 2}])
def test_a_role_that_may_not_declare_does_not_start_and_is_told_the_grant(
    database: str, queue: Queue, role: str, policy: dict[str, int]
) -> None:
    queue.db.execute("select rdq.grant_access(%s, 'worker', '{q}')", [role])
    queue.db.execute(f"revoke execute on function rdq.declare_policies from {role}".encode())
    task = queue.submit("act")
    with pytest.raises(
        psycopg.errors.InsufficientPrivilege, match=r"declare_policies\n.*rdq\.grant_access"
    ):
        work(as_role(database, role), with_policy(**policy))
    assert queue.outcomes(task) == []


@pytest.mark.parametrize(
    ("key", "value"),
    [
        *[("max_attempts", each) for each in (0, 2.5, True, "many", timedelta(seconds=5))],
        *[("jitter", each) for each in (2, math.nan, Decimal("sNaN"), 1j)],
        *[("backoff_base", each) for each in (-1, "soon", math.inf, time(1), "5m\0", "\ud800")],
        *[("ladder", each) for each in ("10s", [], [1, None], [[1]], {1, 2}, [object()])],
    ],
    ids=lambda each: type(each).__name__,
)
def test_a_wrong_value_ends_the_start_by_name(
    database: str, queue: Queue, key: str, value: object
) -> None:
    task = queue.submit("act")
    with pytest.raises((ValueError, psycopg.Error), match=f"act.*{key}|{key}.*act"):
        work(database, with_policy(**{key: value}))
    assert (queue.outcomes(task), declared(queue.db)) == ([], {})


def test_a_wrong_value_ends_the_start_although_there_is_no_queue(database: str) -> None:
    with pytest.raises(psycopg.Error, match="max_attempts"):
        Runner(database, queues=None, handlers=with_policy(max_attempts=0)).run(until_idle=True)


@pytest.mark.parametrize(
    ("value", "on_all_nodes"), [("7", False), ("float('nan')", False), ("7", True)]
)
def test_the_command_names_a_wrong_value_without_a_stack(
    database: str, queue: Queue, tmp_path: Path, value: str, on_all_nodes: bool
) -> None:
    (tmp_path / "wrong.py").write_text(
        "import rdq_runner\nhandlers = rdq_runner.Handlers()\n"
        f"handlers.handler('refund', jitter={value})(print)\n"
    )
    options = ["--handlers", "wrong", *["--all-nodes", "--node", database] * on_all_nodes]
    with RunnerProcess(database, tmp_path, *options, checkout=tmp_path) as runner:
        assert runner.ended() == 1
    [error] = [line for line in runner.output.splitlines() if line.startswith("Error: ")]
    assert "refund" in error
    assert "jitter" in error
    assert "Traceback" not in runner.output


def test_a_misspelt_option_is_refused_where_it_is_written() -> None:
    with pytest.raises(TypeError, match="handler 'act' has no option 'max_atempts'"):
        with_policy(max_atempts=3)
