"""Of two people who act on what they have seen, the second waits, and learns what the first did."""

import psycopg
import pytest
from psycopg import Rollback
from psycopg.types.json import Jsonb

from tests.sql.races.sessions import Session, refused
from tests.support.waiting import PATIENT_FUNCTIONS

pytestmark = pytest.mark.keeps_sessions

DIE = """
select rdq.report(
  array_agg(task_id), array_agg(claim_token), array_agg('{"class": "PERMANENT"}'::jsonb)
)
from rdq.claim(array[%s], 'worker', %s)
"""
RUNS = "select count(*) from rdq.runs"


def look(session: Session, dead: int = 1010, queue: str = "q") -> dict[str, object]:
    """Let tasks die, and return what a preview has seen."""
    session.execute("select rdq.submit(%s, 'h', 'x') from generate_series(1, %s)", queue, dead)
    session.execute(DIE, queue, dead)
    return {"seen_at": session.value("select clock_timestamp()::text"), "seen_count": dead}


def start(session: Session, action: str, options: dict[str, object], queue: str = "q") -> object:
    query = f"select * from rdq.start_run('{action}', %s, %s)"
    return session.rows(query, Jsonb({"queue": queue}), Jsonb(options))[0][0]


@pytest.mark.parametrize("mine", ["redrive", "purge"])
@pytest.mark.parametrize("theirs", ["redrive", "purge"])
def test_of_two_bulk_actions_at_the_same_moment_one_starts(
    first: Session, second: Session, theirs: str, mine: str
) -> None:
    seen = look(first)
    first.execute("set rdq.actor = 'ann'")
    with first.transaction():
        start(first, theirs, seen)
        late = second.start(start, second, mine, seen)
        late.wait_until_blocked_by(first)
    with pytest.raises(psycopg.Error, match=f"ann has started a {theirs}"):
        late.result()
    assert second.value(RUNS) == 1


def test_the_second_is_refused_if_the_first_has_taken_all(first: Session, second: Session) -> None:
    seen = look(first, 3)
    with first.transaction():
        start(first, "redrive", seen)
        late = second.start(start, second, "redrive", seen)
        late.wait_until_blocked_by(first)
    with pytest.raises(psycopg.Error, match="none of the dead letters that were shown is left"):
        late.result()
    assert second.value(RUNS) == 1


def test_the_second_starts_if_the_first_is_rolled_back(first: Session, second: Session) -> None:
    seen = look(first, 30)
    with first.transaction():
        start(first, "redrive", seen)
        late = second.start(start, second, "redrive", seen)
        late.wait_until_blocked_by(first)
        raise Rollback
    assert late.result() == second.value("select run_id from rdq.runs")


def test_a_request_that_is_sent_twice_is_not_its_own_rival(first: Session, second: Session) -> None:
    seen = look(first, 30) | {"request_id": "form 1"}
    with first.transaction():
        redrive_id = start(first, "redrive", seen)
        again = second.start(start, second, "redrive", seen)
        again.wait_until_blocked_by(first)
    assert again.result() == redrive_id


def test_an_old_snapshot_does_not_hide_a_rival(first: Session, second: Session) -> None:
    seen = look(first, 30)
    first.execute("select rdq.pause_queue('q')")  # so the two do not meet at a dead letter
    second.execute("set default_transaction_isolation = 'repeatable read'")
    with refused("40001"), second.transaction():
        second.value(RUNS)
        start(first, "redrive", seen)
        start(second, "redrive", seen)


def test_a_start_holds_up_no_producer_no_worker_and_no_other_queue(
    first: Session, second: Session
) -> None:
    first.execute("select rdq.create_queue('r')")
    seen, other = look(first, 30), look(first, 30, "r")
    first.connection.execute(PATIENT_FUNCTIONS)  # so that a wait ends in an error, however late
    second.execute("set statement_timeout = '20s'")
    with first.transaction():
        start(first, "redrive", seen)
        second.submit()
        assert second.complete(second.claim_one())
        start(second, "redrive", other, "r")


@pytest.mark.parametrize(
    ("pause", "resume"),
    [
        ("pause_queue('q', %s)", "resume_queue('q', null{})"),
        ("pause_lane('q', 'a', %s)", "resume_lane('q', 'a', null{})"),
        ("pause_run(r.run_id, %s)", "resume_run(r.run_id, null{})"),
    ],
)
def test_a_resume_does_not_end_a_pause_that_is_being_committed(
    first: Session, second: Session, pause: str, resume: str
) -> None:
    pause, resume = (f"select rdq.{call} from rdq.runs r" for call in (pause, resume))
    start(first, "redrive", look(first, 30))
    first.execute(pause, "a deploy")
    seen_at = second.value("select clock_timestamp()")
    with first.transaction():
        first.execute(resume.format(""))
        first.execute(pause, "it pays twice")
        late = second.start(second.execute, resume.format(", %s"), seen_at)
        late.wait_until_blocked_by(first)
    with pytest.raises(psycopg.Error, match=r"since you looked, it was paused by .*pays twice"):
        late.result()
    second.execute(resume.format(", clock_timestamp()"))


@pytest.mark.parametrize("action", ["redrive", "purge"])
def test_a_start_waits_for_a_regroup_and_takes_nothing_that_it_added(first, second, action):
    seen = look(first, 30) | {"seen_count": 10}
    cause = {"queue": "q", "fingerprint": first.value("select min(fingerprint) from rdq.dead")}
    first.execute(
        "update rdq.dead set fingerprint = '0123456789abcdef'"
        " where task_id in (select task_id from rdq.dead limit 20)"
    )
    with first.transaction():
        assert first.value("select regrouped from rdq.regroup('q')") == 20
        query = f"select rdq.start_run('{action}', %s, %s)"
        late = second.start(second.rows, query, Jsonb(cause), Jsonb(seen))
        late.wait_until_blocked_by(first)
    with refused("RD004"):
        late.result()
    assert second.value("select count(*) from rdq.dead") == 30


@pytest.mark.parametrize("action", ["redrive", "purge", "archive"])
def test_what_was_restored_since_the_preview_is_not_taken_in_place_of_others(first, action):
    look(first, 10)
    [(unseen,), (seen_one,)] = first.rows("select task_id from rdq.dead limit 2")
    first.execute("select rdq.archive(%s)", unseen)
    seen = {"seen_at": first.value("select clock_timestamp()::text"), "seen_count": 9}
    first.execute("select rdq.restore(%s), rdq.archive(%s)", unseen, seen_one)
    with pytest.raises(psycopg.Error, match='has restored dead letters of queue "q"'):
        start(first, action, seen)
    assert first.value("select count(*) from rdq.dead") == 9
