"""A purge or an archive by filter, beside the start of a redrive that it cannot see."""

from uuid import UUID

import pytest
from psycopg import Rollback

from tests.sql.races.conftest import OpenSession
from tests.sql.races.sessions import Session

pytestmark = pytest.mark.keeps_sessions

VERBS = pytest.mark.parametrize("verb", ["purge", "archive"])


def die(session: Session, queue: str = "q") -> None:
    """Make 5 dead letters of the handler junk, and then 30 of the handler good."""
    session.execute(
        """
        select rdq.submit(%s, case when n > 5 then 'good' else 'junk' end, 'x'::text,
          error => '{"type": "E", "class": "PERMANENT"}')
        from generate_series(1, 35) n
        """,
        queue,
    )


def redrive(session: Session) -> int:
    return session.start_run("redrive", handler="good")


def start(session: Session, verb: str, max_tasks: int = 1000) -> UUID:
    query = """select run_id from rdq.start_run(%s, '{"queue": "q"}', max_tasks => %s)"""
    return UUID(str(session.value(query, verb, max_tasks)))


def account(session: Session, run_id: UUID) -> tuple[object, ...]:
    query = "select state, state_code, done, skipped_why -> 'redriving' from rdq.run_status(%s)"
    return session.rows(query, run_id)[0]


@VERBS
def test_a_run_takes_nothing_until_the_start_of_a_redrive_is_committed(
    first: Session, second: Session, verb: str
) -> None:
    die(first)
    with first.transaction():
        assert redrive(first) == 10
        run_id = start(second, verb)
        second.tick()
        assert account(second, run_id) == ("RUNNING", "locks", 0, None)
    second.tick()
    assert account(second, run_id) == ("DONE", None, 5, 20)


def test_a_purge_takes_all_if_the_start_is_rolled_back(first: Session, second: Session) -> None:
    die(first)
    with first.transaction():
        redrive(first)
        run_id = start(second, "purge")
        raise Rollback
    second.tick()
    assert account(second, run_id) == ("DONE", None, 35, None)


def test_a_redrive_does_not_wait_for_a_step_and_keeps_what_that_has_left(
    first: Session, second: Session
) -> None:
    die(first)
    with first.transaction():
        run_id = start(first, "purge", max_tasks=2)
        assert redrive(second) == 10
        first.execute("select rdq.advance_run(%s)", run_id)
    assert account(second, run_id) == ("DONE", None, 5, 20)


def test_the_second_of_two_open_starts_still_shows_when_the_first_has_ended(
    first: Session, second: Session, open_session: OpenSession
) -> None:
    die(first)
    purger = open_session()
    run_id = start(purger, "purge", max_tasks=1)
    with second.transaction():
        with first.transaction():
            assert first.start_run("redrive", handler="junk") == 4
            assert redrive(second) == 10
        purger.tick()
        assert account(purger, run_id) == ("RUNNING", "locks", 1, None)
    purger.tick()
    assert account(purger, run_id) == ("DONE", None, 1, 20)


def test_an_open_start_holds_up_neither_a_pause_nor_a_deploy(
    first: Session, second: Session
) -> None:
    die(first)
    with first.transaction():
        redrive(first)
        second.execute("select rdq.create_queue('q'), rdq.pause_queue('q')")
    assert second.value("select paused_at from rdq.queues")


def test_a_purge_waits_for_no_lock_on_the_row_of_its_queue(first: Session, second: Session) -> None:
    die(first)
    with first.transaction():
        first.execute("select rdq.pause_queue('q')")
        assert second.start_run("purge") == 35


def test_an_open_start_holds_up_no_purge_of_another_queue(first: Session, second: Session) -> None:
    first.execute("select rdq.create_queue('r')")
    die(first)
    die(first, "r")
    with first.transaction():
        redrive(first)
        assert second.start_run("purge", queue="r") == 35


def test_an_open_purge_holds_up_no_pause(first: Session, second: Session) -> None:
    die(first)
    with first.transaction():
        assert first.start_run("purge") == 35
        second.execute("select rdq.pause_queue('q')")
