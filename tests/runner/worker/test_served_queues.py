"""A queue that is lost after the start stops no other, and is served again when it is back."""

import logging
from collections.abc import Iterator
from uuid import uuid4

import pytest
from psycopg.conninfo import make_conninfo

from rdq_runner import Handlers, Runner, submit
from rdq_runner.tuning import Tuning
from tests.runner.ordeals import registered
from tests.support.logs import events
from tests.support.queues import Queue
from tests.support.runners import Start
from tests.support.waiting import wait_until

HANDLERS = registered(lambda task: None)
OFTEN, NEVER = Tuning(tick_seconds=0.05), Tuning(tick_seconds=3600)
# How a queue is lost, and how it comes back.
LOSSES = {
    "dropped": ("rdq.drop_queue('old')", "rdq.create_queue('old')"),
    "forbidden": (
        "rdq.grant_access(%(role)s, 'worker', '{q}')",
        "rdq.grant_access(%(role)s, 'worker', '{q,old}')",
    ),
    "of a broker": (
        "rdq.source_seen('old', 'kafka', true, '1 minute', '1 hour')",
        "rdq.source_seen('old', 'kafka', false, '1 minute', '1 hour')",
    ),
}


@pytest.fixture
def role(queue: Queue) -> Iterator[str]:
    name = f"rdq_worker_{uuid4().hex}"
    queue.db.execute(f"create role {name}")
    queue.db.execute("select rdq.create_queue('old'), rdq.grant_access(%s, 'worker')", [name])
    yield name
    queue.db.execute(f"drop owned by {name}; drop role {name}")


def problems(runner: Runner, *expected: str) -> None:
    """Wait until /readyz has exactly these."""
    wait_until(lambda: runner.health.readiness_problems() == [*expected])
    assert runner.health.liveness_problems() == []


def works(queue: Queue, name: str) -> None:
    queue.wait_for("SUCCEEDED", submit(queue.db, name, "act", ""))


@pytest.mark.parametrize("loss", LOSSES)
def test_a_lost_queue_is_named_and_left_out_until_it_is_back(
    database: str,
    queue: Queue,
    role: str,
    start: Start,
    caplog: pytest.LogCaptureFixture,
    loss: str,
) -> None:
    caplog.set_level(logging.INFO)
    dsn = make_conninfo(database, options=f"-c role={role}")
    runner = start(dsn=dsn, queues=["q", "old"], handlers=HANDLERS, tuning=OFTEN)
    lose, restore = LOSSES[loss]
    problems(runner)
    queue.db.execute(f"select {lose}", {"role": role})
    problems(runner, "queue old is not served")
    works(queue, "q")
    queue.db.execute(f"select {restore}", {"role": role})
    works(queue, "old")
    problems(runner)
    said = [event for event in events(caplog) if event.startswith("queue is")]
    assert said == ["queue is not served", "queue is served again"]


@pytest.mark.parametrize("queues", [["q", "old"], {"q": 1, "old": 1}, None], ids=repr)
def test_the_other_queues_go_on_without_waiting_for_a_tick(
    queue: Queue, start: Start, caplog: pytest.LogCaptureFixture, queues: object
) -> None:
    queue.db.execute("select rdq.create_queue('old')")
    # With a limited handler, even a runner of all queues names them in its claims.
    limited = Handlers()
    limited.handler("act", concurrency=1)(lambda task: None)
    problems(start(queues=queues, handlers=limited, tuning=NEVER))
    works(queue, "q")
    queue.db.execute("select rdq.drop_queue('old')")
    for _ in range(3):
        works(queue, "q")
    assert "database refuses" not in events(caplog)


def test_a_runner_that_has_lost_all_its_queues_waits_for_them(queue: Queue, start: Start) -> None:
    runner = start(handlers=HANDLERS, tuning=OFTEN)
    problems(runner)
    queue.db.execute("select rdq.drop_queue('q')")
    problems(runner, "queue q is not served")
    queue.db.execute("select rdq.create_queue('q')")
    works(queue, "q")


def test_a_mistyped_queue_beside_a_right_one_ends_the_start(queue: Queue, start: Start) -> None:
    task = submit(queue.db, "q", "act", "")
    runner = start(queues=["q", "typo"], handlers=HANDLERS)
    assert 'queue "typo" does not exist' in str(wait_until(lambda: runner.error))
    assert queue.outcomes(task) == []
