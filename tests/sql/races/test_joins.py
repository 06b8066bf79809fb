"""Work that a submit joins starts after that submit has committed, and no claim waits for it."""

import psycopg
import pytest

from tests.sql.races.sessions import refused
from tests.support.waiting import wait_until

pytestmark = pytest.mark.keeps_sessions

BOTH = pytest.mark.parametrize("dedupe_while", ["live", "waiting"])
LEVELS = pytest.mark.parametrize("level", ["read committed", "repeatable read", "serializable"])
OVERDUE = "update rdq.due set due_at = now() - interval '1 minute'"


def claimed(session):
    return [claim.task_id for claim in session.claim(10)]


def claimed_soon(session):
    return wait_until(lambda: session.claim(10))


@BOTH
@LEVELS
@pytest.mark.parametrize("lane_order", [None, "free", "strict"])
def test_a_claim_passes_a_task_until_its_joiner_has_committed(
    first, second, dedupe_while, level, lane_order
):
    first.alter(dedupe_while=dedupe_while, lane_order=lane_order)
    task = first.submit("key", lane=lane_order)
    other = first.submit()
    with first.transaction():
        first.execute(f"set transaction isolation level {level}")
        assert first.submit("key", lane=lane_order) == task
        assert claimed(second) == [other]
    assert [claim.task_id for claim in claimed_soon(second)] == [task]


@BOTH
def test_joiners_do_not_wait_for_each_other_and_the_task_waits_for_the_last(
    first, second, open_session, dedupe_while
):
    worker = open_session()
    first.alter(dedupe_while=dedupe_while)
    task = first.submit("key")
    with first.transaction():
        with second.transaction():
            assert second.submit_many([{"dedupe_key": "key"}] * 2) == [task, task]
            assert first.submit("key") == task
        assert claimed(worker) == []
        raise psycopg.Rollback
    assert claimed(worker) == [task]


@BOTH
def test_a_permanent_failure_that_joins_holds_the_task_too(first, second, dedupe_while):
    first.alter(dedupe_while=dedupe_while)
    task = first.submit("key")
    with first.transaction():
        assert first.submit_many([{"dedupe_key": "key", "error": {"class": "PERMANENT"}}]) == [task]
        assert claimed(second) == []


@BOTH
@pytest.mark.parametrize("lane_order", [None, "free", "strict"])
def test_joiners_hold_a_task_in_a_backlog_but_not_for_ever_once_it_is_next(
    first, second, dedupe_while, lane_order
):
    first.alter(dedupe_while=dedupe_while, lane_order=lane_order)
    ahead, task = first.submit(lane=lane_order), first.submit("key", lane=lane_order)
    first.execute("update rdq.due set due_at = due_at - interval '1 minute'")
    assert first.submit("key", lane=lane_order) == task
    with first.transaction():
        assert first.submit("key", lane=lane_order) == task
        claim = second.claim_one()
        assert claim.task_id == ahead
        assert second.exchange([claim]) == []
    with first.transaction():
        assert (first.submit("key", lane=lane_order) == task) is (dedupe_while == "live")
        assert [claim.task_id for claim in claimed_soon(second)] == [task]


@LEVELS
def test_by_default_a_submit_joins_a_task_that_has_started_since_its_snapshot(first, second, level):
    task = first.submit("key")
    with first.transaction():
        first.execute(f"set transaction isolation level {level}")
        first.execute("select 1")
        claim = second.claim_one()
        assert first.submit("key") == task
        assert second.complete(claim)


@BOTH
def test_a_submit_does_not_wait_for_a_claim_that_stays_open(first, second, dedupe_while):
    first.alter(dedupe_while=dedupe_while)
    task = first.submit("key")
    with second.transaction():
        second.claim_one()
        assert (first.submit("key") == task) is (dedupe_while == "live")


@LEVELS
def test_the_next_task_of_a_key_holds_up_neither_the_report_nor_the_next_claim(
    first, second, level
):
    first.alter(dedupe_while="waiting")
    task = first.submit("key")
    with first.transaction():
        first.execute(f"set transaction isolation level {level}")
        first.execute("select 1")
        claim = second.claim_one()
        following = first.submit("key")
        assert following != task
        assert first.submit("key") == following
        assert second.exchange([claim]) == []
        assert second.status(task) == "SUCCEEDED"
    assert claimed(second) == [following]


def two_waiting(session):
    session.alter(dedupe_while="waiting")
    session.submit("key")
    claim = session.claim_one()
    session.submit("key")
    session.fail(claim)


def test_of_two_claims_at_once_only_one_starts_a_task_of_a_key(first, second):
    two_waiting(first)
    with first.transaction():
        running = first.claim_one()
        assert claimed(second) == []
    second.make_due()
    assert claimed(second) == []
    assert first.complete(running)
    assert len(claimed_soon(second)) == 1


def test_a_claim_with_an_old_snapshot_starts_no_second_task_of_a_key(first, second):
    first.alter(dedupe_while="waiting")
    task = first.submit("key")
    first.execute(OVERDUE)
    with refused("40001"), first.transaction():
        first.execute("set transaction isolation level repeatable read")
        first.execute("select 1")
        # A second task, as a late joiner makes one, while the first ticket stays as it is.
        other = second.submit()
        second.execute("update rdq.task set dedupe_key = 'key' where id = %s", other)
        second.execute("select rdq._give_keys(array[%s])", other)
        second.execute(
            "update rdq.due set due_at = now() - '1 h'::interval where task_id = %s", other
        )
        assert second.claim_one().task_id == other
        first.claim()
    assert first.status(task) == "PENDING"


def test_under_live_concurrent_submits_store_one_task_for_each_handler(first, second, open_session):
    third = open_session()
    reminder = first.submit("key", handler="remind")
    with second.transaction():
        refund = second.submit("key", handler="refund")
        assert first.submit("key", handler="remind") == reminder
        repeat = third.start(third.submit, "key", handler="refund")
        repeat.wait_until_blocked_by(second)
    assert repeat.result() == refund != reminder


@BOTH
@LEVELS
def test_a_submit_joins_its_own_handler_while_another_of_its_key_runs(
    first, second, dedupe_while, level
):
    first.alter(dedupe_while=dedupe_while)
    reminder = first.submit("key", handler="remind")
    [claim] = first.claim()
    with second.transaction():
        second.execute(f"set transaction isolation level {level}")
        refund = second.submit("key", handler="refund")
    with second.transaction():
        second.execute(f"set transaction isolation level {level}")
        assert second.submit("key", handler="refund") == refund != reminder
        first.complete(claim)
        assert claimed(first) == []
    assert claimed(first) == [refund]
