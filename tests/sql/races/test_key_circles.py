"""Transactions that wait for each other's dedupe keys in a circle.

A run takes keys in its own order, and keeps them until its step ends. PostgreSQL looks for a circle
when somebody has waited for a second, and rolls back that one, however soon another would give up.
"""

from hashlib import sha256
from itertools import groupby

from tests.sql.races.sessions import refused

KEYS = sorted((f"key {number}" for number in range(60)), key=lambda k: sha256(k.encode()).digest())
LOW, MIDDLE, HIGH = KEYS[:3]
TELL_PATIENCE = """
create function tell() returns trigger language plpgsql as $$
begin
  raise notice using message = current_setting('lock_timeout');
  return null;
end
$$;
create trigger tell before insert on rdq.dedupe for each statement execute function tell()"""


def keyed(*keys):
    return [{"dedupe_key": key} for key in keys]


def test_a_step_waits_only_once_for_a_producer(first, second):
    letters = first.submit_many(keyed(*KEYS))
    for claim in sorted(first.claim(len(KEYS)), key=lambda claim: letters.index(claim.task_id)):
        first.fail(claim, "PERMANENT")
    # The step then tries the oldest ten letters, and the next ten. It sends one, and keeps its key.
    first.alter(lane_order="strict", lane_max_running=1)
    first.submit_many(keyed(*KEYS[1:10]))
    start = "select done from rdq.start_run('redrive', %s, max_tasks => 10000)"
    first.execute(TELL_PATIENCE)
    told = []
    first.connection.add_notice_handler(lambda notice: told.append(notice.message_primary))
    with second.transaction():
        second.submit_many(keyed(*KEYS[10:]))
        assert first.value(start, '{"queue": "q"}') == 1
        assert second.submit(LOW) == letters[0]
    assert [patience for patience, _ in groupby(told)] == ["200ms", "1ms"]


def test_a_bulk_submit_that_is_found_in_a_circle_begins_again(first, second, open_session):
    """``first`` stands for a step that has one key, and is waiting for another at that instant."""
    slow = open_session()
    first.execute("set deadlock_timeout = '1min'")
    with first.transaction():
        high = first.submit(HIGH)
        with slow.transaction():
            middle = slow.submit(MIDDLE)
            bulk = second.start(second.submit_many, keyed(LOW, MIDDLE, HIGH, KEYS[3]))
            bulk.wait_until_blocked_by(slow)
            # PostgreSQL hands over the lock of a table; for a key, the two would race.
            lock = first.start(first.execute, "lock table rdq.dedupe in share mode")
            lock.wait_until_blocked_by(second)
        lock.result()
        low = first.submit(LOW)
    *joined, own = bulk.result()
    assert joined == [low, middle, high]
    holders = first.rows("select task_id from rdq.dedupe order by key_hash")
    assert holders == [(task_id,) for task_id in (*joined, own)]


def test_a_circle_through_a_key_of_an_earlier_statement_still_ends(first, second):
    first.execute("set deadlock_timeout = '1min'")
    second.execute("set deadlock_timeout = '50ms'")
    with first.transaction():
        first.submit(HIGH)
        with refused("40P01"), second.transaction():
            second.submit(LOW)
            low = first.start(first.submit, LOW)
            low.wait_until_blocked_by(second)
            second.submit_many(keyed(MIDDLE, HIGH))
        assert first.status(low.result()) == "PENDING"


def test_a_bulk_submit_that_goes_back_to_the_key_of_a_dead_holder_gives_way(
    first, second, open_session
):
    """``first`` stands for another bulk submit, which takes its keys in order."""
    worker, slow = open_session(), open_session()
    first.execute("set deadlock_timeout = '1min'")
    worker.submit(LOW)
    claim = worker.claim_one()
    with first.transaction():
        with slow.transaction():
            high = slow.submit(HIGH)
            bulk = second.start(second.submit_many, keyed(LOW, MIDDLE, HIGH))
            bulk.wait_until_blocked_by(slow)
            assert worker.fail(claim, "PERMANENT") == "DEAD"
            low = first.submit(LOW)
            middle = first.start(first.submit, MIDDLE)
            middle.wait_until_blocked_by(second)
        middle.result()
    assert bulk.result() == [low, middle.result(), high]
