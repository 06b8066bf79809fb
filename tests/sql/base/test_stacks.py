"""Stacks that differ by their message are stored as one, and nobody can tell."""

import json
from uuid import NAMESPACE_OID, uuid5

import pytest

from tests.sql.base.fingerprint.test_fingerprints import FAILURES
from tests.support.stacks import failures, report, stored


def submit(db, given):
    tasks = [{"handler": "h", "payload": "x", "error": failure} for failure in given]
    return [
        row[0] for row in db.execute("select rdq.submit_many('q', %s::jsonb)", [json.dumps(tasks)])
    ]


def submit_serializable(db, given):
    with db.transaction():
        db.execute("set transaction isolation level serializable")
        return submit(db, given)


def export_and_import(db, given):
    ids = report(db, given)
    query = "select jsonb_agg(rdq.envelope(id))::text from unnest(%s::uuid[]) id"
    [(envelopes,)] = db.execute(query, [ids])
    db.execute("select rdq.start_run('purge', task_ids => %s)", [ids])
    assert [*db.execute("select from rdq.stack")] == []
    db.execute("select rdq.import_tasks(%s::jsonb)", [envelopes])
    return ids


def take_in(db, given):
    db.execute("select rdq.source_seen('q', 'kafka', true, '5 minutes', '1 hour')")
    letters = [
        {"id": str(uuid5(NAMESPACE_OID, str(number))), "destination": "d", "error": failure}
        for number, failure in enumerate(given)
    ]
    bodies = [b"x"] * len(given)
    db.execute("select rdq.take_in('q', %s::jsonb, %s, %s)", [json.dumps(letters), bodies, bodies])
    return [letter["id"] for letter in letters]


def alone(db, handler, failure):
    """Return the fingerprint that is read from the whole text of a stack."""
    query = "select rdq._single_fingerprint(%s, 'E', rdq._clip_message(%s), %s, null)"
    return db.execute(query, [handler, failure["message"], failure["stack"]]).fetchone()[0]


@pytest.mark.parametrize(
    ("enter", "shapes"),
    [
        (report, 160),
        (submit, 160),
        (submit_serializable, 20),
        (export_and_import, 20),
        (take_in, 20),
    ],
)
def test_every_stack_reads_back_and_has_its_own_fingerprint(db, enter, shapes):
    db.execute("select rdq.create_queue('q')")
    given = failures(enter.__name__, shapes)
    ids = enter(db, given)
    [(handler,)] = db.execute("select distinct handler from rdq.dead")
    assert stored(db, ids) == [(each["stack"], alone(db, handler, each)) for each in given]
    [(templates, with_frames)] = db.execute(
        "select count(*), count(rdq._shared_frames(content)) from rdq.stack where key like '#*%'"
    )
    assert 0 < with_frames < templates


def test_the_failures_of_real_libraries_read_back_and_keep_their_fingerprints(db):
    db.execute("select rdq.create_queue('q')")
    given = [
        {"type": "E", "class": "PERMANENT", "message": each["message"], "stack": each["stack"]}
        for each in FAILURES[:1000]
    ]
    kept = db.execute(
        "select rdq._kept_stack(s) from unnest(%s::text[]) s", [[each["stack"] for each in given]]
    )
    expected = [(stack, alone(db, "h", each)) for [stack], each in zip(kept, given, strict=True)]
    assert all(
        stack == each["stack"] or "***" in stack
        for (stack, _), each in zip(expected, given, strict=True)
    )
    assert stored(db, report(db, given)) == expected


@pytest.mark.parametrize(
    "stack",
    [
        'Traceback (most recent call last):\n  File "a.py", line 1, in b\n    c()\nE: {}\n',
        "E: {}\n\tat shop.Till.pay(Till.java:12)\nCaused by: F: {}\n\t... 7 more\n",
        "Error: {}\n    at pay (/srv/shop.js:12:7)\n",
        "panic: {}\n\nmain.pay(0x12)\n\t/srv/shop.go:12 +0x1d\n",
    ],
)
@pytest.mark.parametrize("message", ["no order {}", "no order {}\nFor more, see the docs"])
def test_failures_that_name_their_order_share_a_row_and_its_frames(db, stack, message):
    db.execute("select rdq.create_queue('q')")
    messages = [message.format(order) for order in range(1000, 1020)]
    given = [
        {"message": m, "stack": 3 * stack.replace("{}", m), "class": "PERMANENT"} for m in messages
    ]
    report(db, given)
    shared = "select rdq._shared_frames(content) = rdq._frames(%(stack)s) from rdq.stack"
    assert [*db.execute(shared, given[0])] == [(True,)]
    assert [*db.execute("select rdq._adds_no_frame(%(message)s, %(stack)s)", given[0])] == [(True,)]
