"""Limits and strict order trust neither a low-water mark nor what an earlier claim has seen."""

import pytest

from tests.sql.races.sessions import Session

MARK = """
    insert into rdq.low_water (
      queue, due_from, expires_from, laned_from, turns_from, looked_at, bottom_at, running
    )
    select 'q', at, at, at, at, now(), now(), '{}'
    from (values (now() - interval '1 minute')) v (at)
    """
# Makes a task one that was submitted while the clock was an hour behind.
SET_BACK = """
    with task as (update rdq.task set seq = seq - 3600e6 where id = %s returning id, seq)
    update rdq.due set seq = task.seq, due_at = due_at - interval '1 hour'
    from task where task_id = id
    """


def test_a_limit_counts_the_lease_of_a_claim_that_began_before_it(
    first: Session, second: Session
) -> None:
    first.execute(MARK)
    first.submit(lane="a")
    with second.transaction():
        second.claim_one()
        first.alter(lane_max_running=2)
        for _ in range(2):
            first.submit(lane="a")
            first.complete(first.claim_one())
    first.submit_many([{"lane": "a"}] * 3)
    assert len(first.claim(3)) == 1


@pytest.mark.parametrize("settings", [{"lane_max_running": 1}, {"lane_order": "strict"}], ids=str)
def test_a_lease_from_a_clock_that_was_set_back_fills_its_lane(
    first: Session, settings: dict[str, object]
) -> None:
    first.alter(**settings)
    first.execute(SET_BACK, first.submit(lane="a"))
    first.claim_one()
    first.execute("update rdq.lease set claimed_at = claimed_at - interval '1 hour'")
    first.execute(MARK)
    first.submit(lane="a")
    assert first.claim() == []


def test_no_task_overtakes_one_from_a_clock_that_was_set_back(first: Session) -> None:
    first.alter(lane_order="strict")
    first.execute(MARK)
    for _ in range(10):
        first.submit(lane="a")
        first.complete(first.claim_one())
    earlier = first.submit(lane="a")
    first.execute(SET_BACK, earlier)
    first.submit(lane="a")
    assert first.claim_one().task_id == earlier
