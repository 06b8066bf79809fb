"""A letter gets either its event or an extra attempt, and no tick waits for the other."""

from datetime import timedelta

import pytest

from tests.support.passing import let_pass

pytestmark = [pytest.mark.keeps_sessions, pytest.mark.usefixtures("past_restart_grace")]


@pytest.fixture
def letter(first):
    """A dead letter whose event is held, and whose probe is due."""
    first.execute("select rdq.create_queue('refunds')")
    first.alter(recover=True, max_attempts=1, on_dead={"queue": "refunds", "handler": "refund"})
    task_id = first.submit()
    first.fail(first.claim_one())
    first.tick()
    let_pass(first.connection, timedelta(minutes=10))
    return task_id


def probes_and_events(session):
    due = "select count(*) from rdq.due where queue = %s"
    return session.value(due, "q"), session.value(due, "refunds")


def shorten_within(session):
    session.alter(recover={"every": "1 minute", "within": "5 minutes"})


@pytest.mark.usefixtures("letter")
def test_no_event_is_sent_while_recovery_is_sending_the_letter(first, second):
    with first.transaction():
        first.tick()
        shorten_within(second)
        assert second.value("select problems from rdq.tick()") is None
    assert probes_and_events(second) == (1, 0)
    second.tick()
    assert probes_and_events(second) == (0, 1)


@pytest.mark.usefixtures("letter")
def test_recovery_sends_no_letter_whose_event_is_being_sent(first, second):
    shorten_within(second)
    with first.transaction():
        # Only the events of a tick, as if its recovery had been locked.
        first.execute("select rdq._send_due_events(10, '{q}')")
        second.alter(recover=True)
        assert second.value("select problems from rdq.tick()") is None
    let_pass(first.connection, timedelta(hours=1))
    second.tick()
    assert probes_and_events(second) == (0, 1)


@pytest.mark.usefixtures("letter")
def test_an_old_snapshot_sends_no_letter_after_its_event(first, second):
    with first.transaction():
        first.execute("set transaction isolation level repeatable read")
        first.execute("select from rdq.queues")
        shorten_within(second)
        second.execute("select rdq._send_due_events(10, '{q}')")
        assert "(40001)" in first.value("select problems::text from rdq.tick()")
    assert probes_and_events(second) == (0, 1)


def test_a_purge_that_meets_the_tick_sends_no_second_event(first, second, letter):
    shorten_within(second)
    with first.transaction():
        first.tick()
        purge = second.start(second.execute, "select rdq.purge(%s)", letter)
        purge.wait_until_blocked_by(first)
    purge.result()
    assert probes_and_events(second) == (0, 1)


def test_a_death_while_recover_is_being_turned_on_is_final(first, second):
    first.execute("select rdq.create_queue('refunds')")
    first.alter(max_attempts=1, on_dead={"queue": "refunds", "handler": "refund"})
    first.submit()
    claim = second.claim_one()
    with first.transaction():
        first.alter(recover=True)
        second.fail(claim)
    for _ in range(2):
        second.tick()
        let_pass(first.connection, timedelta(minutes=10))
    assert probes_and_events(second) == (0, 1)
