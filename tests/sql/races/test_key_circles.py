"""Transactions that wait for each other's dedupe keys in a circle.

PostgreSQL looks for a circle when somebody has waited for deadlock_timeout, and fails that one.
"""

from hashlib import sha256

import pytest
from psycopg.types.json import Jsonb

from tests.sql.races.sessions import refused

KEYS = sorted((f"key {number}" for number in range(4)), key=lambda k: sha256(k.encode()).digest())
LOW, MIDDLE, HIGH = KEYS[:3]
OPTIONS = "array(select t - '{handler,payload}'::text[] from jsonb_array_elements(%s) t)"
ARRAYS = f"'q', '{{h,h,h,h}}', '{{a,b,c,d}}'::bytea[], options => {OPTIONS}"
ENTRANCES = {
    "jsonb": "select rdq.submit_many('q', %s)",
    "json": "select rdq.submit_many('q', %s::json)",
    "arrays": f"select rdq.submit_many({ARRAYS})",
    "hand_over_many": f"select task_id from rdq.hand_over_many({ARRAYS})",
}


def keyed(*keys):
    return [{"handler": "h", "payload": "", "dedupe_key": key} for key in keys]


@pytest.mark.parametrize("entrance", ENTRANCES)
def test_a_bulk_submit_that_is_found_in_a_circle_begins_again(
    first, second, open_session, entrance
):
    """``first`` stands for a producer that has one key, and is waiting for another."""
    slow = open_session()
    first.execute("set deadlock_timeout = '1min'")
    with first.transaction():
        high = first.submit(HIGH)
        with slow.transaction():
            middle = slow.submit(MIDDLE)
            bulk = second.start(second.rows, ENTRANCES[entrance], Jsonb(keyed(*KEYS)))
            bulk.wait_until_blocked_by(slow)
            # PostgreSQL hands over the lock of a table; for a key, the two would race.
            lock = first.start(first.execute, "lock table rdq.dedupe in share mode")
            lock.wait_until_blocked_by(second)
        lock.result()
        low = first.submit(LOW)
    *joined, own = (task_id for (task_id,) in bulk.result())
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


def test_a_bulk_submit_does_not_go_back_to_a_key_whose_holder_dies(first, second, open_session):
    """``first`` stands for another bulk submit, which takes its keys in order."""
    worker, slow = open_session(), open_session()
    joined = worker.submit(LOW)
    claim = worker.claim_one()
    with first.transaction():
        with slow.transaction():
            high = slow.submit(HIGH)
            bulk = second.start(second.submit_many, keyed(LOW, MIDDLE, HIGH))
            bulk.wait_until_blocked_by(slow)
            assert worker.fail(claim, "PERMANENT") == "DEAD"
            first.submit(LOW)
            middle = first.start(first.submit, MIDDLE)
            middle.wait_until_blocked_by(second)
        middle.result()
    assert bulk.result() == [joined, middle.result(), high]
