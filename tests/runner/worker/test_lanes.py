"""A runner keeps lanes busy, although nothing announces that they have room again."""

import json
import threading
import time
from typing import Any
from uuid import UUID

import pytest

from rdq_runner import Permanent, Task, submit
from rdq_runner.worker import claims
from tests.runner.conftest import only_notices
from tests.runner.ordeals import registered
from tests.support.queues import Queue
from tests.support.runners import Start
from tests.support.waiting import wait_until

NEVER_LOOKS = only_notices(least_pause_seconds=3600.0, look_again_seconds=3600.0)


def backlog(queue: Queue, handler: str, lane: str | None = "acme") -> list[UUID]:
    """Submit ten tasks."""
    return [submit(queue.db, "q", handler, n, lane=lane) for n in range(10)]


def tell_lane(task: Task) -> None:
    """Fail with the lane as the message."""
    raise Permanent(repr(task.lane))


def work(task: Task, *connection: Any) -> None:
    """Take long enough for the thread that claims to fall asleep."""
    time.sleep(0.03)


@pytest.mark.parametrize("isolation", ["thread", "process"])
def test_a_handler_sees_the_lane(queue: Queue, start: Start, isolation: str) -> None:
    tasks = [submit(queue.db, "q", "act", "", lane=lane) for lane in ("café", None)]
    start(handlers=registered(tell_lane, isolation=isolation))
    queue.wait_for("DEAD", *tasks)
    assert [queue.history(task)[0].message for task in tasks] == ["'café'", "None"]


@pytest.mark.parametrize("transactional", [False, True])
@pytest.mark.parametrize(("limit", "lane"), [("lane_max_running", "acme"), ("max_running", None)])
def test_the_next_task_starts_when_a_place_is_free(
    queue: Queue, start: Start, limit: str, lane: str | None, transactional: bool
) -> None:
    queue.alter(notify=False, **{limit: 1})
    tasks = backlog(queue, "act", lane)
    start(handlers=registered(work, transactional=transactional), **NEVER_LOOKS)
    queue.wait_for("SUCCEEDED", *tasks)


def test_a_task_that_is_handed_back_for_later_frees_its_place(queue: Queue, start: Start) -> None:
    queue.alter(notify=False, lane_max_running=1)
    tasks = backlog(queue, "unknown")
    start(**NEVER_LOOKS)
    queue.wait_for_outcomes("RELEASED", *tasks)


@pytest.mark.parametrize("burst", [1, 5])
def test_a_rate_does_not_wait_for_the_usual_pause(queue: Queue, start: Start, burst: int) -> None:
    queue.alter(notify=False, lane_per_second=50, lane_burst=burst)
    tasks = backlog(queue, "heed")  # they do not end, so no report causes a claim
    start(concurrency=20, **NEVER_LOOKS)
    queue.wait_for("IN_FLIGHT", *tasks)


def test_malformed_notices_of_breakers_and_those_of_other_queues_are_ignored(
    queue: Queue, start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    runner = start()
    wait_until(queue.listener)
    valid = {"queue": "q", "lane": "[rdq:redacted]", "state": "OPEN", "open_until": "soon"}
    changes: list[Any] = [{"queue": "other"}, {"queue": []}, {"state": {}}, {"open_until": 1}]
    notices = [json.dumps(valid | change) for change in [*changes, {"open_until": "last"}]]
    for payload in ["", "q", "null", "{}", "[" * 7000, "9" * 7000, *notices]:
        queue.db.execute("select pg_notify('rdq_lane', %s)", [payload])
    lines = wait_until(lambda: [r for r in caplog.records if r.msg == "breaker opened"])
    assert [vars(line)["rdq_fields"]["open_until"] for line in lines] == ["last"]
    assert runner.error is None


def test_one_call_reports_a_task_of_a_strict_lane_and_claims_the_next(
    queue: Queue, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(claims, "EXCHANGE_SECONDS", 60.0)
    queue.alter(notify=False, lane_order="strict")
    tasks = backlog(queue, "act")
    order: list[UUID] = []
    start(handlers=registered(lambda task: order.append(task.id)), concurrency=2, **NEVER_LOOKS)
    queue.wait_for("SUCCEEDED", *tasks)
    assert order == tasks
    # The claim in the transaction of the last report has found the lane empty.
    left = "select (select count(*) from rdq.turn) + (select count(*) from rdq.gate)"
    assert queue.db.execute(left).fetchall() == [(0,)]


def test_a_lane_goes_on_after_a_success_that_is_stale(queue: Queue, start: Start) -> None:
    def cancel_the_first(task: Task) -> None:
        if task.id == tasks[0]:
            queue.db.execute("select rdq.cancel(%s)", [task.id])

    queue.alter(notify=False, lane_order="strict", lane_on_dead="skip")
    tasks = backlog(queue, "act")
    start(handlers=registered(cancel_the_first), concurrency=2, **NEVER_LOOKS)
    queue.wait_for("SUCCEEDED", *tasks[1:])
    queue.wait_for("DEAD", tasks[0])


@pytest.mark.parametrize("is_still_stopping", [False, True])
def test_a_runner_that_stops_hands_its_strict_lane_to_an_idle_one(
    queue: Queue, start: Start, is_still_stopping: bool
) -> None:
    queue.alter(lane_order="strict")
    may_end = {"head": threading.Event(), "long": threading.Event(), "next": threading.Event()}
    may_end["next"].set()
    handlers = registered(lambda task: may_end[task.payload.decode()].wait(60))
    head, following = (submit(queue.db, "q", "act", name, lane="a") for name in ("head", "next"))
    running = [head, submit(queue.db, "q", "act", "long")] if is_still_stopping else [head]
    leaving = start(handlers=handlers, name="leaving")
    queue.wait_for("IN_FLIGHT", *running)
    start(handlers=handlers, name="idle", **NEVER_LOOKS)
    listeners = """
        select count(*) = 2 from pg_stat_activity
        where datname = current_database() and query ilike 'listen%'
        """
    wait_until(lambda: queue.db.execute(listeners).fetchall() == [(True,)])

    stopper = threading.Thread(target=leaving.stop, args=[60])
    stopper.start()
    wait_until(leaving._claims.stopping.is_set)
    time.sleep(0.3)  # lets the idle runner make its first claims, which would hide a lost wake-up
    may_end["head"].set()
    queue.wait_for("SUCCEEDED", following, seconds=30)
    may_end["long"].set()
    stopper.join()
