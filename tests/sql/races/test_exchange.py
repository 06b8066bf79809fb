"""One half of an exchange fails or waits: the other half does what it should."""

import psycopg
import pytest

from tests.sql.races.sessions import Claim, Session

EXCHANGE = """
select claim_refused
from rdq.exchange(array[%s], array[%s], null, '{q}', 'worker', 1, not_after => now() + %s::interval)
"""


def exchange(session: Session, claim: Claim, not_after: str) -> list[str | None]:
    return [refused for (refused,) in session.rows(EXCHANGE, *claim[:2], not_after)]


def test_a_claim_whose_report_has_waited_for_too_long_is_refused(
    first: Session, second: Session
) -> None:
    first.submit_many([{}] * 2)
    claim = second.claim_one()
    with first.transaction():
        first.execute("select from rdq.lease where task_id = %s for update", claim.task_id)
        turn = second.start(exchange, second, claim, "0.3 seconds")
        turn.wait_until_blocked_by(first)
        first.execute("select pg_sleep(0.3)")
    [refused] = turn.result()
    assert refused
    assert refused.startswith("RD009")
    assert second.outcomes(claim.task_id) == ["SUCCEEDED"]
    assert second.value("select count(*) from rdq.lease") == 0


def test_a_table_that_is_locked_stops_the_claim_and_not_the_report(
    first: Session, second: Session
) -> None:
    first.submit_many([{}] * 2)
    claim = second.claim_one()
    with first.transaction():
        first.execute("lock table rdq.due in access exclusive mode")
        [refused] = exchange(second, claim, "1 minute")
    assert refused
    assert refused.startswith("55P03")
    assert second.outcomes(claim.task_id) == ["SUCCEEDED"]


UNLESS_LOCKED = "select rdq.unless_locked(array[%s::uuid], array[%s::uuid])"


def test_an_open_cancel_is_met_without_a_wait_and_only_by_the_holder_of_the_task(
    first: Session, second: Session
) -> None:
    first.submit_many([{}] * 2)
    locked, free = second.claim(2)
    with first.transaction():
        first.cancel(locked.task_id)
        with pytest.raises(psycopg.errors.LockNotAvailable, match="could not obtain lock on row"):
            second.value(UNLESS_LOCKED, *locked[:2])
        assert second.value(UNLESS_LOCKED, *free[:2]) == [free.task_id]
        assert second.value(UNLESS_LOCKED, locked.task_id, free.claim_token) == [locked.task_id]
    assert second.value(UNLESS_LOCKED, *locked[:2]) == [locked.task_id]


def test_a_heartbeat_that_has_not_committed_yet_is_no_lock_to_give_up_for(
    first: Session, second: Session
) -> None:
    first.submit()
    claim = second.claim_one()
    with first.transaction():
        first.execute("select rdq.heartbeat(array[%s::uuid], array[%s::uuid])", *claim[:2])
        assert second.value(UNLESS_LOCKED, *claim[:2]) == [claim.task_id]
