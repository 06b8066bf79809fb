"""A form that is sent twice at once does its work once, and a started purge waits for nobody."""

from psycopg import Rollback

from tests.sql.races.sessions import Session

DIE = """
select rdq.submit('q', 'h', 'x', error => '{"class": "PERMANENT"}') from generate_series(1, 5)
"""
REQUEST = """
select run_id, done from rdq.start_run('redrive', '{"queue": "q"}', '{"request_id": "form 1"}')
"""
PURGE = """select state, done from rdq.start_run('purge', '{"queue": "q"}')"""


def test_a_double_click_starts_one_redrive(first: Session, second: Session) -> None:
    first.execute(DIE)
    with first.transaction():
        answer = first.rows(REQUEST)
        again = second.start(second.rows, REQUEST)
        again.wait_until_blocked_by(first)
    assert again.result() == answer
    assert second.value("select count(*) from rdq.audit where action = 'redrive_where'") == 1


def test_the_second_request_counts_if_the_first_is_rolled_back(
    first: Session, second: Session
) -> None:
    first.execute(DIE)
    with first.transaction():
        first.rows(REQUEST)
        again = second.start(second.rows, REQUEST)
        again.wait_until_blocked_by(first)
        raise Rollback
    assert [sent for _, sent in again.result()] == [5]


def test_of_two_purges_at_once_one_deletes_and_both_end(first: Session, second: Session) -> None:
    first.execute(DIE)
    with first.transaction():
        assert first.rows(PURGE) == [("DONE", 5)]
        assert second.rows(PURGE) == [("RUNNING", 0)]
    second.tick()
    ended = second.rows("select state, done from rdq.runs order by done")
    assert ended == [("DONE", 0), ("DONE", 5)]


def test_a_started_purge_returns_to_a_dead_letter_that_was_locked(
    first: Session, second: Session
) -> None:
    [(oldest,), *_] = first.rows(DIE)
    with first.transaction():
        first.redrive(oldest)
        assert second.rows(PURGE) == [("RUNNING", 4)]
        second.tick()
        raise Rollback
    second.tick()
    assert second.rows("select state, done from rdq.runs") == [("DONE", 5)]
