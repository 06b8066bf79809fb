"""Claims, the doctor and the intake's own calls beside 100,000 open or ended trips."""

from typing import Any
from uuid import uuid4

import psycopg
from psycopg.types.json import Jsonb

from tests.sql.plans.calls import PAGES_FOR_A_ROW, PAGES_FOR_ANY_CALL
from tests.support import pages
from tests.support.waiting import wait_until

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
# Each kind of ended trip. Those with a successor are newest, so a wrong index meets them first.
ENDED = """
insert into rdq.trip (
  task_id, attempt_no, queue, claimed_at, digest, full_digest, destination, locator,
  presumed, letter_id, marked, has_successor
)
select
  gen_random_uuid(), 2, 'source', now() - k.age, sha256(int4send(n)), sha256(int4send(n)),
  k.destination, jsonb_build_object('partition', 0, 'offset', n), k.marked is null,
  case when k.marked then gen_random_uuid() end, k.marked, k.has_successor
from generate_series(1, %s / 5) n, (
  values
    ('orders', interval '1 hour', null::boolean, null::boolean),
    ('orders', '0', null, true),
    ('orders', '15 days', true, null),
    ('refunds', '1 hour', true, null),
    ('refunds', '0', null, null)
) k (destination, age, marked, has_successor)
"""


def day(db: psycopg.Connection[Any]) -> dict[str, int]:
    """Make each call once, and return the pages that it touched."""
    costs = {}

    def call(name: str, query: str, *parameters: object) -> list[tuple[Any, ...]]:
        with pages.counted(db) as touched:
            rows = db.execute(query.encode(), parameters).fetchall()
        costs[name] = touched.pages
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


def test_a_source_that_recovers_reads_only_the_ended_trips_that_its_letters_follow(
    db: psycopg.Connection[Any],
) -> None:
    def take(destination: str, first_offset: int, outcome: str, rounds: int) -> int:
        same = {"destination": destination, "summary": {"record": "read"}}
        letters = [
            {"id": str(uuid4()), "locator": {"partition": 0, "offset": first_offset + n}, **same}
            for n in range(BATCH)
        ]
        query = "select outcome from rdq.take_in('source', %s, %s, %s)"
        with pages.counted(db) as touched:
            outcomes = {*db.execute(query, [Jsonb(letters), [b"x"] * BATCH, [b""] * BATCH])}
        cost = touched.pages
        assert outcomes == {(outcome,)}
        assert db.execute("select from rdq.task where headers ? 'rdq_round'").rowcount == rounds
        db.execute("select rdq.purge(task_id) from rdq.dead")
        return cost

    def costs() -> dict[str, int]:
        return {
            "successors": take("orders", SENT, "new", BATCH),
            "late": take("orders", 1, "late", 0),
            "after a comeback": take("refunds", SENT, "new", 0),
            "without trips": take("invoices", SENT, "new", 0),
        }

    db.execute("select rdq.create_queue('source', %s)", [Jsonb({"recover": True})])
    db.execute("select rdq.source_seen('source', 'kafka', true, '0', '0')")
    pages.stop_autovacuum(db)
    db.execute(ENDED, [5 * BATCH])
    few = costs()
    db.execute(ENDED, [SENT])
    stale = costs()
    db.execute("analyze rdq.trip")
    for many in (stale, costs()):
        # The indexes are deeper. Reading a wrong one would take thousands of pages.
        more = {name: many[name] - few[name] for name in few}
        assert max(more.values()) <= PAGES_FOR_ANY_CALL + PAGES_FOR_A_ROW * BATCH, more


def test_the_plan_of_take_in_keeps_the_order_of_retries(db: psycopg.Connection[Any]) -> None:
    settings = {
        "jitter": 0,
        "ladder": ["1 ms"],
        "error_rules": [{"match": "*", "class": "TRANSIENT"}],
    }
    db.execute("select rdq.create_queue('source', %s)", [Jsonb(settings)])
    db.execute("select rdq.source_seen('source', 'kafka', true, '0', '1 hour')")
    # Tickets that are due together are claimed as they lie in the table, which must have no gaps.
    db.execute("truncate rdq.due")
    bodies = [b"%d" % n for n in range(BATCH)]
    letters = [
        {"id": str(uuid4()), "destination": "orders", "error": {"type": "T"}} for _ in bodies
    ]
    db.execute("select from rdq.take_in('source', %s, %s, %s)", [Jsonb(letters), bodies, bodies])
    wait_until(lambda: db.execute("select from rdq.due where due_at < now()").rowcount == BATCH)
    claim = "select payload from rdq.claim('{source}', 'intake', 1)"
    assert [payload for _ in bodies for (payload,) in db.execute(claim)] == bodies
