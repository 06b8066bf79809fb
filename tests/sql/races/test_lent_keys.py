"""A task gets its lent dedupe key back, even if it was locked when the borrower ended."""

from uuid import UUID

import pytest
from psycopg import Rollback

from tests.sql.races.sessions import Claim, Session, refused


def die(session: Session, lane: str = "a") -> UUID:
    task = session.submit("key", lane=lane)
    session.cancel(task)
    return task


def lend(session: Session) -> tuple[Claim, UUID]:
    """Return the claim of a borrower, and its lender."""
    session.alter(lane_order="strict")
    head = die(session)
    lender = session.submit("key", lane="a")
    session.redrive(head)
    return session.claim_one(), lender


def end_beside_a_cancel_that_rolls_back(
    first: Session, second: Session, error_class: str | None = None
) -> tuple[UUID, UUID]:
    borrower, lender = lend(first)
    with second.transaction():
        second.cancel(lender)
        first.report([borrower], [error_class and {"type": "Error", "class": error_class}])
        raise Rollback
    return borrower.task_id, lender


@pytest.mark.parametrize("error_class", [None, "PERMANENT"])
def test_a_submit_joins_a_lender_whose_cancel_was_rolled_back(
    first: Session, second: Session, error_class: str | None
) -> None:
    _, lender = end_beside_a_cancel_that_rolls_back(first, second, error_class)
    assert first.submit("key", lane="a") == lender
    assert first.rows("select task_id, length(key_hash) from rdq.dedupe") == [(lender, 32)]


def test_a_twin_is_not_redriven_beside_such_a_lender(first: Session, second: Session) -> None:
    twin = first.submit("key")
    first.cancel(twin)
    end_beside_a_cancel_that_rolls_back(first, second)
    with refused("RD008"):
        first.redrive(twin)


def test_the_borrower_can_be_redriven_again(first: Session, second: Session) -> None:
    borrower, lender = end_beside_a_cancel_that_rolls_back(first, second, "PERMANENT")
    assert first.redrive(borrower) == "PENDING"
    assert first.submit("key") == borrower
    assert first.complete(first.claim_one())
    assert first.submit("key") == lender


@pytest.mark.parametrize("is_submit_early", [False, True])
def test_the_key_reaches_the_last_lender_if_the_one_between_ends_with_the_borrower(
    first: Session, second: Session, is_submit_early: bool
) -> None:
    first.alter(lane_order="strict")
    head, between = die(first), die(first)
    last = first.submit("key", lane="a")
    first.redrive(between)
    first.redrive(head)
    borrower = first.claim_one()
    with second.transaction():
        second.cancel(between)
        assert first.complete(borrower)
        if is_submit_early:
            call = first.start(first.submit, "key")
            call.wait_until_blocked_by(second)
    assert (call.result() if is_submit_early else first.submit("key")) == last
