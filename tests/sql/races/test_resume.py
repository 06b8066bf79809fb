"""A save, a snooze, or a person's change of a checkpoint meets another call on the same task."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from uuid import UUID

import psycopg
import pytest

from tests.sql.kept import KeptDatabase
from tests.sql.races.sessions import Claim, Session, refused
from tests.support.pool import Pool
from tests.support.waiting import PATIENT_FUNCTIONS, wait_until

pytestmark = [pytest.mark.keeps_sessions, pytest.mark.usefixtures("past_restart_grace")]

Ending = Callable[[Session, Claim], object]


def cancel_and_purge(session: Session, claim: Claim) -> None:
    session.cancel(claim.task_id)
    session.purge(claim.task_id)


ENDINGS: Mapping[str, Ending] = {
    "cancel": lambda session, claim: session.cancel(claim.task_id),
    "failure": Session.fail,
    "success": Session.complete,
    "snooze": lambda session, claim: session.snooze([claim]),
    "purge": cancel_and_purge,
    "erasure": lambda session, claim: session.rows("select rdq.erase_many(%s)", [claim.task_id]),
}
DELETING = ("purge", "erasure")
REDRIVES: Mapping[str, Callable[[Session, UUID], object]] = {
    "one": Session.redrive,
    "run": lambda session, _: session.redrive_all(),
}


@pytest.fixture(scope="module")
def kept_database(database_pool: Pool) -> Iterator[KeptDatabase]:
    """A call that waits for a lock must outlast a stall of the test that holds it."""
    with closing(KeptDatabase(database_pool, setup=PATIENT_FUNCTIONS)) as kept:
        yield kept


@pytest.fixture
def claim(first: Session) -> Claim:
    """A running task whose checkpoint is 1."""
    first.alter(lease="1 hour")
    first.submit()
    first.save(claim := first.claim_one(), 1)
    return claim


@pytest.fixture
def letter(first: Session, claim: Claim) -> UUID:
    """A dead letter whose checkpoint is 1."""
    assert first.fail(claim, "PERMANENT") == "DEAD"
    return claim.task_id


def stored(session: Session) -> list[object]:
    """Return all checkpoints, also one whose task is gone."""
    return [value for (value,) in session.rows("select value from rdq.saved_value")]


@pytest.mark.parametrize("ending", ENDINGS)
def test_the_end_of_an_attempt_waits_for_its_first_save(
    first: Session, second: Session, ending: str
) -> None:
    first.submit()
    claim = first.claim_one()
    with first.transaction():
        first.save(claim, 1)
        end = second.start(ENDINGS[ending], second, claim)
        end.wait_until_blocked_by(first)
    end.result()
    assert stored(second) == ([] if ending in DELETING else [1])


@pytest.mark.parametrize("ending", ENDINGS)
def test_a_save_that_comes_upon_the_end_of_its_attempt_is_refused(
    first: Session, second: Session, claim: Claim, ending: str
) -> None:
    with second.transaction():
        ENDINGS[ending](second, claim)
        save = first.start(first.save, claim, 2)
        save.wait_until_blocked_by(second)
    with refused("RD004"):
        save.result()
    assert stored(second) == ([] if ending in DELETING else [1])


def test_a_save_counts_if_the_cancel_before_it_rolls_back(
    first: Session, second: Session, claim: Claim
) -> None:
    with second.transaction():
        second.cancel(claim.task_id)
        save = first.start(first.save, claim, 2)
        save.wait_until_blocked_by(second)
        raise psycopg.Rollback
    save.result()
    assert first.load(claim) == 2


def test_a_reclaim_passes_over_a_save_so_that_the_next_holder_reads_it(
    first: Session, second: Session, claim: Claim
) -> None:
    first.expire_leases()
    with first.transaction():
        first.save(claim, 2)
        assert (second.reclaim(), second.claim()) == ([], [])
    assert second.reclaim() == [(claim.task_id, "PENDING")]
    assert second.load(second.claim_one()) == 2


def test_a_former_holder_does_not_overwrite_the_next(
    first: Session, second: Session, claim: Claim
) -> None:
    first.expire_leases()
    with second.transaction():
        assert second.reclaim() == [(claim.task_id, "PENDING")]
        save = first.start(first.save, claim, 2)
        save.wait_until_blocked_by(second)
        second.save(second.claim_one(), 3)
    with refused("RD004"):
        save.result()
    assert stored(second) == [3]


def test_an_old_snapshot_does_not_let_a_former_holder_save(
    first: Session, second: Session, claim: Claim
) -> None:
    first.connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
    with refused("40001"), first.transaction():
        assert first.load(claim) == 1
        second.cancel(claim.task_id)
        first.save(claim, 2)
    assert stored(second) == [1]


def test_a_save_and_a_heartbeat_do_not_wait_for_each_other(
    first: Session, second: Session, claim: Claim
) -> None:
    first.expire_leases()
    with first.transaction():
        first.save(claim, 2)
        assert second.heartbeat([claim]) == {claim.task_id}
    assert second.reclaim() == []
    with second.transaction():
        assert second.heartbeat([claim]) == {claim.task_id}
        first.save(claim, 3)
    assert first.load(claim) == 3


def test_a_redrive_waits_for_a_persons_change(
    first: Session, second: Session, letter: UUID
) -> None:
    with first.transaction():
        first.set_checkpoint(letter, 2)
        redrive = second.start(second.redrive, letter)
        redrive.wait_until_blocked_by(first)
    assert redrive.result() == "PENDING"
    assert second.load(second.claim_one()) == 2


def test_a_run_returns_to_a_letter_that_a_person_is_changing(
    first: Session, second: Session, letter: UUID
) -> None:
    with first.transaction():
        first.set_checkpoint(letter, 2)
        assert second.redrive_all() == (0, 0)
    wait_until(lambda: second.tick() and second.status(letter) == "PENDING")
    assert second.load(second.claim_one()) == 2


@pytest.mark.parametrize("redrive", REDRIVES)
def test_a_change_that_comes_upon_a_redrive_is_refused(
    first: Session, second: Session, letter: UUID, redrive: str
) -> None:
    with second.transaction():
        REDRIVES[redrive](second, letter)
        change = first.start(first.set_checkpoint, letter, 2)
        change.wait_until_blocked_by(second)
    with refused("RD004"):
        change.result()
    assert second.load(second.claim_one()) == 1


def test_a_purge_deletes_the_first_checkpoint_that_it_has_waited_for(
    first: Session, second: Session, letter: UUID
) -> None:
    first.set_checkpoint(letter, None)
    with first.transaction():
        first.set_checkpoint(letter, 2)
        purge = second.start(second.purge, letter)
        purge.wait_until_blocked_by(first)
    purge.result()
    assert stored(second) == []


def test_a_change_that_comes_upon_a_purge_stores_nothing(
    first: Session, second: Session, letter: UUID
) -> None:
    with second.transaction():
        second.purge(letter)
        change = first.start(first.set_checkpoint, letter, 2)
        change.wait_until_blocked_by(second)
    with refused("RD003"):
        change.result()
    assert stored(second) == []


def test_a_cancel_follows_a_task_that_snoozes_meanwhile(
    first: Session, second: Session, claim: Claim
) -> None:
    with first.transaction():
        assert first.snooze([claim]) == [("PENDING", False)]
        cancel = second.start(second.cancel, claim.task_id)
        cancel.wait_until_blocked_by(first)
    cancel.result()
    assert_stays_cancelled(second)


def test_a_snooze_that_comes_upon_a_cancel_is_stale(
    first: Session, second: Session, claim: Claim
) -> None:
    with second.transaction():
        second.cancel(claim.task_id)
        snooze = first.start(first.snooze, [claim])
        snooze.wait_until_blocked_by(second)
    assert snooze.result() == [("DEAD", True)]
    assert second.history(claim.task_id) == [(1, "RELEASED", "RELEASED")]
    assert_stays_cancelled(second)


@pytest.mark.parametrize("delay", ["0", "1 day"])
@pytest.mark.parametrize("commits_last", ["snooze", "withdrawal"])
def test_a_snooze_and_a_withdrawal_that_miss_each_other_end_the_task(
    first: Session, second: Session, commits_last: str, delay: str
) -> None:
    first.submit("k")
    claim = first.claim_one()
    if commits_last == "snooze":
        with first.transaction():
            first.snooze([claim], delay)
            assert second.withdraw("k") == (0, 1)
    else:
        with second.transaction():
            assert second.withdraw("k") == (0, 1)
            first.snooze([claim], delay)
    assert_stays_cancelled(second)


def assert_stays_cancelled(session: Session) -> None:
    assert session.claim() == []
    session.tick()
    assert session.value("select dead_reason from rdq.tasks") == "CANCELLED"
