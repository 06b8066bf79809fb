"""Claims ahead beside other claims and cancels: no task is given twice, and none is lost."""

from collections import Counter
from random import Random

import psycopg

from tests.sql.races.sessions import Claim

TASKS = 3000


def claim_ahead(session, max_tasks, max_bytes=None):
    query = """
        select task_id, claim_token, attempt_no, attempt_count
        from rdq.claim_ahead('{q}', 'worker', %s, max_bytes => %s)
        """
    return [Claim(*row) for row in session.rows(query, max_tasks, max_bytes)]


def ids(claims):
    return [claim.task_id for claim in claims]


def test_claims_pass_the_tasks_of_each_other_without_waiting(first, second):
    tasks = [first.submit() for _ in range(8)]
    with first.transaction():
        assert ids(claim_ahead(first, 2)) == tasks[:2]
        assert ids(claim_ahead(second, 2)) == tasks[2:4]
        assert ids(second.claim()) == tasks[4:5]
        assert ids(first.claim()) == tasks[5:6]
        assert ids(claim_ahead(second, 10)) == tasks[6:]


def test_a_claim_ahead_that_is_rolled_back_leaves_its_tasks_in_their_places(first, second):
    tasks = [first.submit() for _ in range(3)]
    with first.transaction():
        assert ids(claim_ahead(first, 10)) == tasks
        assert claim_ahead(second, 10) == []
        raise psycopg.Rollback
    assert claim_ahead(second, 10)[0].attempt_no == 1
    assert first.value("select count(*) from rdq.lease") == len(tasks)


def test_a_task_that_is_being_cancelled_is_passed(first, second):
    cancelled, other = first.submit(), first.submit()
    with first.transaction():
        first.cancel(cancelled)
        assert ids(claim_ahead(second, 10)) == [other]
    assert claim_ahead(second, 10) == []
    assert first.status(cancelled) == "DEAD"


def test_a_cancel_waits_for_a_claim_ahead_and_takes_the_task_from_it(first, second):
    task = first.submit()
    with first.transaction():
        claims = claim_ahead(first, 10)
        cancel = second.start(second.cancel, task)
        cancel.wait_until_blocked_by(first)
    cancel.result()
    assert ids(claims) == [task]
    assert first.heartbeat(claims) == set()
    assert first.status(task) == "DEAD"


def test_a_cancel_gets_a_task_that_a_claim_ahead_has_looked_at_and_left(first, second):
    [task] = first.submit_many([{"max_attempts": 1}])
    with first.transaction():
        assert claim_ahead(first, 10) == []
        cancel = second.start(second.cancel, task)
        cancel.wait_until_blocked_or_done()
    cancel.result()
    assert first.status(task) == "DEAD"
    assert first.claim() == []


def test_a_claim_ahead_locks_only_two_of_the_tasks_that_it_leaves(first, second):
    tasks = first.submit_many([{}]) + first.submit_many([{"max_attempts": 1}])
    tasks += [first.submit() for _ in range(8)]
    with first.transaction():
        assert ids(claim_ahead(first, 10)) == tasks[:1]
        assert [second.claim_one().task_id for _ in range(2)] == tasks[3:5]
    assert [second.claim_one().task_id for _ in range(2)] == tasks[1:3]


def test_a_submit_joins_a_task_behind_those_that_a_claim_ahead_has_looked_at(first, second):
    first.alter(dedupe_while="waiting")
    first.submit("first"), first.submit("second")
    task = first.submit("key")
    with first.transaction():
        assert claim_ahead(first, 10) == []
        assert second.submit("key") == task


def test_the_wait_for_a_table_does_not_shorten_the_lease(first, second):
    first.submit(), first.submit()
    with first.transaction():
        first.execute("lock table rdq.lease in share mode")  # as the building of an index does
        call = second.start(claim_ahead, second, 10)
        call.wait_until_blocked_by(first)
        freed_at = first.value("select clock_timestamp()")
    assert len(call.result()) == 2
    [(claimed_at,)] = first.rows("select distinct claimed_at from rdq.lease")
    assert claimed_at > freed_at


def test_claims_of_both_kinds_and_cancels_give_no_task_twice_and_lose_none(first, open_session):
    random = Random(80)
    fragile = [random.random() < 0.02 for _ in range(TASKS)]
    tasks = first.submit_many([{"max_attempts": 1} if one else {} for one in fragile])
    victims = sorted(random.sample(tasks, TASKS // 10), key=tasks.index)

    def work(session, max_bytes):
        ahead, plain = [], []
        while session.value("select exists (select from rdq.due)"):
            ahead += ids(claim_ahead(session, 20, max_bytes))
            plain += ids(session.claim(2))
        return ahead, plain

    def cancel(session):
        for task in victims:
            session.cancel(task)

    first.alter(lease="1 hour")
    workers = [open_session() for _ in range(4)]
    calls = [w.start(work, w, size) for w, size in zip(workers, [None, None, 30, 9], strict=True)]
    first.start(cancel, first).result()
    results = [call.result() for call in calls]

    ahead = [task for taken, _ in results for task in taken]
    given = Counter(ahead + [task for _, taken in results for task in taken])
    assert len(ahead) > TASKS // 10
    assert not {*ahead} & {task for task, one in zip(tasks, fragile, strict=True) if one}
    assert max(given.values()) == 1
    assert {*given, *victims} == {*tasks}
    assert {task for (task,) in first.rows("select task_id from rdq.dead")} == {*victims}
    assert first.value("select count(*) from rdq.lease") == TASKS - len(victims)
