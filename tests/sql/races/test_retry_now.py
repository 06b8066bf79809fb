"""A retry now meets a claim, a cancel, or another retry now of the same task."""

from uuid import UUID

import pytest

from tests.sql.races.conftest import OpenSession
from tests.sql.races.sessions import Session, refused
from tests.support.waiting import LONGEST_SECONDS

pytestmark = pytest.mark.keeps_sessions

LANES = pytest.mark.parametrize("lane", [None, "a"])


def retrying(session: Session, lane: str | None = None) -> UUID:
    """Return a task that has failed once, and waits for an hour."""
    session.alter(backoff_base="1 hour")
    task_id = session.submit(lane=lane)
    session.fail(session.claim_one())
    return task_id


def retry_now(session: Session, task_id: UUID) -> None:
    session.execute("select rdq.retry_now(%s)", task_id)


def retry_all(session: Session) -> tuple[int, int]:
    """Redrive the retrying tasks; return how many are due now, and how many were passed over."""
    query = """select done, matched - done
        from rdq.start_run('redrive', '{"queue": "q", "states": "retrying"}')"""
    [(retried, passed)] = session.rows(query)
    return retried, passed


def audited(session: Session) -> int:
    return int(session.value("select count(*) from rdq.audit where action ~ '^retry_now'"))


@LANES
def test_a_claim_does_not_wait_for_a_retry_now_and_gets_the_task_once_after_it(
    first: Session, second: Session, lane: str | None
) -> None:
    task_id = retrying(first, lane)
    with first.transaction():
        retry_now(first, task_id)
        assert second.claim() == []
    assert [(claim.task_id, claim.attempt_count) for claim in second.claim(2)] == [(task_id, 2)]


def test_a_claim_that_has_looked_at_the_lane_before_a_retry_now_does_not_hide_it(
    first: Session, second: Session
) -> None:
    first.alter(backoff_base="1 hour")
    task_id = first.submit(lane="a")
    first.fail(first.claim_one())
    with first.transaction():
        # It takes the turn that the failure has left, and leaves one in an hour.
        assert first.claim() == []
        retry_now(second, task_id)
    assert second.claim_one().task_id == task_id


def test_a_retry_now_that_comes_upon_a_claim_changes_nothing(
    first: Session, second: Session
) -> None:
    task_id = retrying(first)
    first.make_due()
    with first.transaction():
        claim = first.claim_one()
        assert retry_all(second) == (0, 1)
        retry = second.start(retry_now, second, task_id)
        retry.wait_until_blocked_by(first)
    with refused("RD004"):
        retry.result()
    assert second.tick()[2] == 0
    assert first.complete(claim)
    assert audited(first) == 0


def test_a_retry_now_that_comes_upon_a_cancel_does_not_revive_the_task(
    first: Session, second: Session
) -> None:
    task_id = retrying(first)
    retrying(first)
    with first.transaction():
        first.cancel(task_id)
        assert retry_all(second) == (1, 1)
        retry = second.start(retry_now, second, task_id)
        retry.wait_until_blocked_by(first)
    with refused("RD004"):
        retry.result()
    assert second.tick()[2] == 0
    assert second.status(task_id) == "DEAD"


def test_a_cancel_follows_a_task_that_is_retried_now(first: Session, second: Session) -> None:
    task_id = retrying(first)
    with first.transaction():
        assert retry_all(first) == (1, 0)
        cancel = second.start(second.cancel, task_id)
        cancel.wait_until_blocked_by(first)
    cancel.result()
    assert second.status(task_id) == "DEAD"
    assert second.claim() == []


def test_of_two_retry_nows_the_second_finds_the_task_due(first: Session, second: Session) -> None:
    task_id = retrying(first)
    with first.transaction():
        retry_now(first, task_id)
        retry = second.start(retry_now, second, task_id)
        retry.wait_until_blocked_by(first)
    retry.result()
    assert audited(first) == 1
    assert len(first.claim(2)) == 1


def test_a_retry_now_that_is_left_open_while_the_low_water_rises_is_found(
    first: Session, second: Session
) -> None:
    task_id = retrying(first)
    with first.transaction():
        retry_now(first, task_id)
        second.execute("select pg_sleep(1.1)")  # more than the second that a mark leaves
        for _ in range(3):
            second.execute("select rdq._raise_low_water('{q}', worth => '0')")
        assert second.value("select count(*) from rdq.low_water") == 1
    assert second.claim_one().task_id == task_id


def test_a_retry_now_wakes_the_workers(open_session: OpenSession, first: Session) -> None:
    retrying(first)
    worker = open_session()
    worker.execute("listen rdq_due")
    retry_all(first)
    assert [
        n.payload for n in worker.connection.notifies(timeout=LONGEST_SECONDS, stop_after=1)
    ] == ["q"]
