"""Dedupe keys in every form that 0.4.0 has stored, upgraded while their tasks are in flight."""

import psycopg
import pytest

from tests.runner.schema.releases import FIFTH
from tests.runner.schema.ways import with_psql, with_runner
from tests.support.invariants import assert_conserved
from tests.support.waiting import wait_until

SETUP = """
select rdq.create_queue('lent', '{"lane_order": "strict", "lease": "1 hour"}'),
  rdq.create_queue('numbered', '{"dedupe_while": "waiting", "lease": "1 hour"}')"""
SUBMIT = "select rdq.submit(%s, 'h', '', dedupe_key => %s, lane => %s)"
CLAIM = "select task_id, claim_token from rdq.claim(array[%s], 'w', 10)"


def submit(db, queue, key):
    return db.execute(SUBMIT, [queue, key, key if queue == "lent" else None]).fetchone()[0]


def start(db, queue, key):
    """Return the claim of a task that runs, and the tasks of its key that follow."""
    if queue == "numbered":
        submit(db, queue, key)
        [claim] = db.execute(CLAIM, [queue])
        return claim, [submit(db, queue, key)]
    letters = []
    for _ in range(2):
        letters.append(submit(db, queue, key))
        db.execute("select rdq.cancel(%s)", letters[-1:])
    last = submit(db, queue, key)
    for letter in letters:
        db.execute("select rdq.redrive(%s)", [letter])
    [claim] = db.execute(CLAIM, [queue])
    assert claim[0] == letters[0]
    return claim, [letters[1], last]


def finish(db, queue, key, claim, following):
    for task in following:
        db.execute("select rdq.complete(%s, %s)", claim)
        assert submit(db, queue, key) == task
        [claim] = wait_until(lambda: db.execute(CLAIM, [queue]).fetchall())
        assert claim[0] == task
    db.execute("select rdq.complete(%s, %s)", claim)


@pytest.mark.parametrize("upgrade", [with_runner, with_psql])
def test_lent_and_numbered_keys_are_joined_and_run_in_turn(installed_by, release_of, upgrade):
    dsn = installed_by(release_of(FIFTH).install)

    with psycopg.connect(dsn, autocommit=True) as db:
        db.execute(SETUP)
        held = {queue: start(db, queue, "held") for queue in ("lent", "numbered")}
        forms = db.execute("select length(key_hash) from rdq.dedupe order by 1").fetchall()
        assert forms == [(32,), (32,), (48,), (48,), (52,)]
        upgrade(dsn)
        for queue, state in held.items():
            finish(db, queue, "held", *state)
        assert db.execute("table rdq.dedupe").fetchall() == []
        assert_conserved(db)
