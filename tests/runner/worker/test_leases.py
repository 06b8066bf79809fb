"""A lease is renewed while its handler runs, and expires when its runner has died."""

import time
from datetime import UTC, datetime
from uuid import UUID, uuid4

import pytest

from rdq_runner.database.rows import Claim
from rdq_runner.tasks.leases import Leases
from tests.support.queues import Queue
from tests.support.runners import Hold, Run, Start
from tests.support.waiting import RECLAIM_SECONDS, wait_until


@pytest.mark.slow
def test_no_handler_loses_its_lease_by_being_blocked_busy_or_long(queue: Queue, run: Run) -> None:
    queue.alter(lease="6 seconds")
    run()
    tasks = [queue.submit(handler, seconds=9) for handler in ("sleep", "spin", "block")]
    tasks.append(queue.submit("sleep", seconds=20))
    while {queue.status(task) for task in tasks} != {"SUCCEEDED"}:
        # Every other worker does this from time to time.
        assert not queue.db.execute("select rdq.reclaim(10)").fetchall()
        time.sleep(0.05)
    for task in tasks:
        assert queue.outcomes(task) == ["SUCCEEDED"]


def test_a_task_that_waits_for_a_slot_has_no_lease(queue: Queue, run: Run, hold: Hold) -> None:
    tasks = [queue.submit("hold", **hold.payload) for _ in range(10)]
    run("--concurrency", "1", "--poll-interval", "0.1")
    hold.wait_until_begun()
    for _ in range(50):
        assert queue.in_flight() == 1
        time.sleep(0.02)
    hold.end()
    queue.wait_for("SUCCEEDED", *tasks)
    assert {tuple(queue.outcomes(task)) for task in tasks} == {("SUCCEEDED",)}


def test_a_task_that_is_not_due_yet_is_not_claimed(queue: Queue, start: Start) -> None:
    queue.db.execute("select rdq.submit('q', 'ok', '', run_at => now() + interval '6 hours')")
    start()
    # When these have succeeded, the runner has had several chances to claim the other one.
    queue.wait_for("SUCCEEDED", *[queue.submit("ok") for _ in range(10)])
    assert queue.in_flight() == 0
    [scheduled] = queue.db.execute("select scheduled from rdq.queue_stats where queue = 'q'")
    assert scheduled == (1,)


def test_a_task_of_a_killed_runner_is_taken_up_by_another(
    queue: Queue, run: Run, hold: Hold
) -> None:
    queue.alter(lease="6 seconds")
    task = queue.submit("hold", **hold.payload)
    victim = run("--name", "victim")
    hold.wait_until_begun()
    victim.kill()
    queue.alter(lease="1 minute")
    run("--name", "heir", "--poll-interval", "0.2")
    hold.wait_until_begun(RECLAIM_SECONDS)
    hold.end()
    queue.wait_for("SUCCEEDED", task)
    assert queue.outcomes(task) == ["LEASE_EXPIRED", "SUCCEEDED"]
    assert [attempt.runner for attempt in queue.history(task)] == ["victim", "heir"]


def test_after_a_redrive_a_killed_runner_leaves_one_more_attempt(
    queue: Queue, run: Run, hold: Hold
) -> None:
    queue.alter(lease="6 seconds", max_attempts=1)
    task = queue.submit_text("hold", "{")
    first = run()
    queue.wait_for("DEAD", task)
    queue.alter(max_attempts=2)
    queue.redrive(task, **hold.payload)
    hold.wait_until_begun()
    first.kill()
    queue.alter(lease="1 minute")
    run("--poll-interval", "0.2")
    hold.wait_until_begun(RECLAIM_SECONDS)
    hold.end()
    queue.wait_for("SUCCEEDED", task)
    assert queue.outcomes(task) == ["FAILED", "LEASE_EXPIRED", "SUCCEEDED"]


def test_a_task_that_kills_its_process_is_dead_when_its_budget_is_spent(
    queue: Queue, run: Run
) -> None:
    queue.alter(lease="5 seconds", max_attempts=3)
    task = queue.submit("vanish")
    for _ in range(3):
        assert run("--poll-interval", "0.2").ended(RECLAIM_SECONDS) == 9
    run("--poll-interval", "0.2")
    queue.wait_for("DEAD", task, seconds=RECLAIM_SECONDS)
    assert queue.task(task).dead_reason == "VANISHED"
    assert queue.outcomes(task) == ["LEASE_EXPIRED"] * 3


def test_the_neighbour_of_a_task_that_kills_its_process_succeeds_later(
    queue: Queue, run: Run, hold: Hold
) -> None:
    queue.alter(lease="5 seconds")
    neighbour = queue.submit("hold", **hold.payload)
    task = queue.submit("vanish", neighbour=hold.payload["began"])
    assert run().ended() == 9
    queue.alter(lease="1 minute")
    hold.end()
    run("--poll-interval", "0.2")
    queue.wait_for("SUCCEEDED", task, neighbour, seconds=RECLAIM_SECONDS)
    for task_id in (task, neighbour):
        assert queue.outcomes(task_id) == ["LEASE_EXPIRED", "SUCCEEDED"]


def test_a_task_that_a_runner_claims_again_cancels_its_own_earlier_attempt() -> None:
    leases = Leases()
    [earlier, other] = leases.take([a_claim(1), a_claim(2)], 0.0)
    [later] = leases.take([a_claim(1)], 0.0)
    assert [lease.task.cancelled for lease in (earlier, other, later)] == [True, False, False]


def a_claim(number: int) -> Claim:
    """Return a claim of the task with that number."""
    moment = datetime(2026, 1, 1, tzinfo=UTC)
    return Claim(
        task_id=UUID(int=number),
        claim_token=uuid4(),
        queue="q",
        handler="ok",
        handler_version=None,
        payload=b"",
        content_type="text/plain",
        headers={},
        attempt_no=1,
        attempt_count=1,
        redrive_count=0,
        created_at=moment,
        give_up_at=None,
        lease_seconds=60,
    )


def test_a_handler_is_told_that_its_lease_is_lost(queue: Queue, start: Start) -> None:
    queue.alter(lease="9 seconds", ladder=["1 hour"])
    start()
    task = queue.submit("heed")
    queue.wait_for("IN_FLIGHT", task)
    queue.take_back(task)
    wait_until(lambda: queue.history(task)[0].late_at)
    [attempt] = queue.history(task)
    assert (attempt.outcome, attempt.late_outcome) == ("LEASE_EXPIRED", "RELEASED")
