"""A letter gets either its event or an extra attempt, and no tick waits for the other."""

from datetime import timedelta

import psycopg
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


def announce_deaths(session, **settings):
    session.execute("select rdq.create_queue('refunds')")
    on_dead = {"queue": "refunds", "handler": "refund"}
    session.alter(recover=True, max_attempts=1, on_dead=on_dead, **settings)


@pytest.fixture
def older(first):
    """A dead letter whose event is held, and a waiting task with its key."""
    announce_deaths(first)
    task_id = first.submit(key="k")
    first.fail(first.claim_one())
    first.submit(key="k")
    return task_id


def test_an_archive_waits_for_a_superseding_success_without_a_deadlock(first, second, older):
    claim = first.claim_one()
    with first.transaction():
        first.complete(claim)
        archive = second.start(second.execute, "select rdq.archive(%s)", older)
        archive.wait_until_blocked_by(first)
        first.execute("select rdq.withdraw('q', 'k')")
    # The withdrawal has changed the letter that the archive was meant for.
    with pytest.raises(psycopg.DatabaseError, match="nothing was changed"):
        archive.result()
    assert probes_and_events(second) == (0, 0)


@pytest.mark.parametrize("sender", ["select rdq.tick()", "select rdq.purge(task_id) from rdq.dead"])
@pytest.mark.usefixtures("older")
def test_a_letter_that_is_locked_when_it_is_superseded_gets_no_event(first, second, sender):
    claim = first.claim_one()
    with second.transaction():
        second.execute("select from rdq.dead for update")
        first.complete(claim)
    second.execute("update rdq.dead_event set held_until = now()")
    second.execute(sender)
    assert probes_and_events(second) == (0, 0)
    assert second.value("select count(*) from rdq.dead_event") == 0


def test_a_withdrawal_under_an_old_snapshot_unparks_no_letter_after_its_event(first, second):
    announce_deaths(first, lane_order="strict", lane_on_dead="park")
    first.submit(lane="l", key="head")
    first.fail(first.claim_one())
    shorten_within(first)
    let_pass(first.connection, timedelta(minutes=3))
    first.submit(lane="l")
    first.execute("select rdq.claim('{q}', 'parker')")
    let_pass(first.connection, timedelta(minutes=3))
    send_events = "select rdq._send_due_events(10, '{q}')"
    first.execute(send_events)
    assert probes_and_events(second) == (0, 1)
    let_pass(first.connection, timedelta(minutes=3))

    def withdraw_late():
        with first.transaction():
            first.execute("set transaction isolation level repeatable read")
            first.execute("select from rdq.queues")
            second.execute(send_events)
            first.execute("select rdq.withdraw('q', 'head')")

    with pytest.raises(psycopg.errors.SerializationFailure):
        withdraw_late()
    first.execute("select rdq.withdraw('q', 'head')")
    assert probes_and_events(second) == (0, 2)
