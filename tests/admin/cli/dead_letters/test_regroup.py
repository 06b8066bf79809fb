"""``rdq-runner dlq regroup``."""

import json

import psycopg

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.crowds import submit_crowd


def test_a_regroup_takes_every_batch_and_waits_for_no_lock(
    rdq: Rdq, db: Connection, database: str
) -> None:
    db.execute("select rdq.create_queue('q')")
    submit_crowd(db, "q", 1002, handler="h", error={"type": "E", "class": "PERMANENT"})
    db.execute("update rdq.dead set fingerprint = '0123456789abcdef'")
    db.execute("update rdq.death_count set fingerprint = '0123456789abcdef'")
    command = ("dlq", "regroup", "--queue", "q", "--json")
    with psycopg.connect(database) as other:
        other.execute("select from rdq.dead limit 1 for update")
        first = json.loads(rdq(*command).stdout)
    assert first == {"queue": "q", "examined": 1002, "regrouped": 1001, "skipped": 1}
    assert json.loads(rdq(*command).stdout)["regrouped"] == 1
    trends = "select name = rdq.fingerprint('h', 'E', null), count from rdq.dead_letter_trends()"
    assert [*db.execute(trends)] == [(True, 1002)]
