"""Claims, the doctor and the intake's own calls beside 100,000 equal messages that are out."""

from typing import Any
from uuid import uuid4

import psycopg
from psycopg.types.json import Jsonb

from tests.sql.plans.calls import PAGES_FOR_A_ROW, PAGES_FOR_ANY_CALL
from tests.support import pages

SENT = 100_000
BATCH = 10
# Copies of a letter that has come back, as they were while it was out.
PILE = """
with copy as (select md5(n::text)::uuid as id from generate_series(1, %s) n),
task as (
  insert into rdq.task (id, queue, handler, payload, created_at, lane, seq)
  select c.id, 'source', 'source', 'x', now(), 'source', 1 from copy c
),
lease as (
  insert into rdq.lease (
    task_id, claim_token, queue, life, runner, claimed_at, expires_at, attempt_no, lane_id, seq
  )
  select
    c.id, c.id, 'source', 1, 'intake', now(), now() + rdq._sent_span(), 1,
    (select rdq._lane_id('source', 'source')), 1
  from copy c
)
insert into rdq.trip (
  task_id, attempt_no, queue, claimed_at, digest, full_digest, destination, sent_at
)
select c.id, 1, 'source', now(), p.digest, p.full_digest, 'orders', now()
from copy c, (select * from rdq.trip where not marked limit 1) p
"""


def day(db: psycopg.Connection[Any]) -> dict[str, int]:
    """Make each call once, and return the pages that it touched."""
    costs = {}

    def call(name: str, query: str, *parameters: object) -> list[tuple[Any, ...]]:
        before = pages.so_far(db)
        rows = db.execute(query.encode(), parameters).fetchall()
        costs[name] = pages.so_far(db) - before
        return rows

    def take(name: str, body: bytes, more: list[dict[str, object]]) -> set[str]:
        letters = Jsonb([{"id": str(uuid4()), **fields} for fields in more])
        query = "select outcome from rdq.take_in('source', %s, %s, %s)"
        return {row[0] for row in call(name, query, letters, [body] * BATCH, [b""] * BATCH)}

    def send(body: bytes) -> list[dict[str, object]]:
        assert take("new letters", body, [{"failed_at": 1}] * BATCH) == {"new"}
        db.execute("select rdq.redrive(task_id) from rdq.dead where life = 0")
        query = "select task_id, claim_token from rdq.claim('{source}', 'intake', 100)"
        ids, tokens = map(list, zip(*call("claim in the source", query), strict=True))
        call("origins", "select from rdq.origins(%s, %s)", ids, tokens)
        call("sent", "select from rdq.sent(%s, %s, %s)", ids, tokens, ["orders"] * BATCH)
        return [{"marker": f"{task_id}/2"} for task_id in ids]

    assert take("marked comebacks", b"y", send(b"y")) == {"returned"}
    send(b"z")
    assert call("settle", "select rdq.settle('source', 'orders', now(), %s)", BATCH) == [(BATCH,)]
    send(b"x")
    assert take("unmarked comebacks", b"x", [{}] * BATCH) == {"returned"}
    db.execute("select rdq.submit('plain', 'h', 'x') from generate_series(1, %s)", [2 * BATCH])
    assert len(call("claim", "select from rdq.claim('{plain}', 'w', %s)", BATCH)) == BATCH
    assert len(call("claim in all", "select from rdq.claim(null, 'w', %s)", BATCH)) == BATCH
    call("empty claim", "select from rdq.claim('{source}', 'w')")
    db.execute("select rdq.cancel(task_id) from rdq.due")
    call("tick", "select from rdq.tick()")
    call("doctor", "select from rdq.doctor()")
    db.execute("select rdq.purge(task_id) from rdq.dead")
    return costs


def test_no_call_reads_the_sent_leases(db: psycopg.Connection[Any]) -> None:
    db.execute("select rdq.create_queue('plain')")
    # A lane with a rate has a gate, which a claim gives up if nothing runs there.
    settings = {"lane_by": "handler", "lane_per_second": 100_000, "backoff_base": "1 hour"}
    db.execute("select rdq.create_queue('source', %s)", [Jsonb(settings)])
    db.execute("select rdq.source_seen('source', 'kafka', true, '0', '0')")
    pages.stop_autovacuum(db)
    alone = day(db)
    db.execute(PILE, [SENT])
    stale = day(db)
    db.execute("analyze rdq.task, rdq.lease, rdq.trip")
    for beside in (stale, day(db)):
        # The indexes are deeper. Reading the leases would take some 2,000 pages.
        more = {name: beside[name] - alone[name] for name in alone}
        assert max(more.values()) <= PAGES_FOR_ANY_CALL + PAGES_FOR_A_ROW * BATCH, more
        assert max(more[name] for name in ("empty claim", "tick", "doctor")) <= 100, more
