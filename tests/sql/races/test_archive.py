"""An archive or a restore meets a redrive or a purge: no ticket is lost or doubled."""

from contextlib import nullcontext
from uuid import UUID

import pytest

from tests.sql.races.conftest import OpenSession
from tests.sql.races.sessions import Session, refused

pytestmark = pytest.mark.keeps_sessions

QUEUE = '{"queue": "q"}'


def dead_letters(session: Session, count: int) -> list[UUID]:
    task_ids = session.submit_many([{}] * count)
    session.bury(*task_ids)
    return task_ids


def act(session: Session, action: str, task_id: UUID) -> None:
    session.execute(f"select rdq.{action}(%s)", task_id)


def place(session: Session, task_id: UUID) -> str | None:
    is_archived = session.rows("select from rdq.archived where task_id = %s", task_id)
    return "archived" if is_archived else session.status(task_id)


@pytest.mark.parametrize(
    ("start", "winner", "waiter", "refusal", "end"),
    [
        ("DEAD", "archive", "redrive", "RD004", "archived"),
        ("DEAD", "archive", "purge", "RD004", "archived"),
        ("DEAD", "archive", "archive", "RD004", "archived"),
        ("DEAD", "redrive", "archive", "RD004", "PENDING"),
        ("DEAD", "purge", "archive", "RD003", None),
        ("archived", "restore", "redrive", None, "PENDING"),
        ("archived", "restore", "purge", None, None),
        ("archived", "restore", "restore", "RD004", "DEAD"),
        ("archived", "redrive", "restore", "RD004", "PENDING"),
        ("archived", "redrive", "purge", "RD004", "PENDING"),
        ("archived", "purge", "restore", "RD003", None),
        ("archived", "purge", "redrive", "RD003", None),
    ],
)
def test_the_second_call_for_a_task_waits_and_sees_what_the_first_has_done(
    first: Session,
    second: Session,
    start: str,
    winner: str,
    waiter: str,
    refusal: str | None,
    end: str | None,
) -> None:
    [task_id] = dead_letters(first, 1)
    if start == "archived":
        act(first, "archive", task_id)
    with first.transaction():
        act(first, winner, task_id)
        assert second.value("select rdq.envelope(%s) ->> 'status'", task_id) == "DEAD"
        call = second.start(act, second, waiter, task_id)
        call.wait_until_blocked_by(first)
    with refused(refusal) if refusal else nullcontext():
        call.result()
    assert place(first, task_id) == end


def test_a_bulk_archive_skips_what_is_being_redriven(first: Session, second: Session) -> None:
    redriven, other = dead_letters(first, 2)
    with first.transaction():
        first.redrive(redriven)
        counts = second.rows("select matched, done from rdq.start_run('archive', %s)", QUEUE)
        assert counts == [(2, 1)]
    assert (place(first, redriven), place(first, other)) == ("PENDING", "archived")


@pytest.mark.parametrize("verb", ["redrive", "purge"])
def test_a_bulk_action_leaves_what_was_being_archived_when_it_began(
    first: Session, second: Session, verb: str
) -> None:
    aside, other = dead_letters(first, 2)
    with first.transaction():
        act(first, "archive", aside)
        assert second.value("select matched from rdq.start_run(%s, %s)", verb, QUEUE) == 2
    for _ in range(3):
        second.tick()
    assert place(first, aside) == "archived"
    assert place(first, other) == ("PENDING" if verb == "redrive" else None)


def test_a_purge_that_was_previewed_before_a_restore_waits_for_it_and_is_refused(
    first: Session, second: Session
) -> None:
    aside, _ = dead_letters(first, 2)
    act(first, "archive", aside)
    with first.transaction():
        act(first, "restore", aside)
        purge = second.start(
            second.rows, "select rdq.start_run('purge', %s, %s)", QUEUE, '{"seen_count":1}'
        )
        purge.wait_until_blocked_by(first)
    with refused("RD004"):
        purge.result()
    assert first.value("select count(*) from rdq.dead_letters") == 2


def test_every_task_is_accounted_for_when_all_act_at_once(open_session: OpenSession) -> None:
    watcher, *sessions = (open_session() for _ in range(5))
    dead_letters(watcher, 200)

    def repeat(session: Session, query: str) -> int:
        return sum(session.value(query) for _ in range(20))

    def step(verb: str, max_tasks: int) -> str:
        start = f"rdq.start_run('{verb}', '{QUEUE}', max_tasks => {max_tasks})"
        return f"select done from {start}"

    queries = [
        step("archive", 9),
        step("restore", 5),
        step("purge", 3),
        "select count(*)"
        " from rdq._redrive_letters(array(select task_id from rdq.dead limit 3), null)"
        " where skipped is null",
    ]
    calls = [s.start(repeat, s, query) for s, query in zip(sessions, queries, strict=True)]
    archived, restored, purged, redriven = (call.result() for call in calls)
    assert watcher.value("select count(*) from rdq.archived") == archived - restored
    assert watcher.value("select count(*) from rdq.due") == redriven
    assert watcher.value("select count(*) from rdq.task") == 200 - purged
