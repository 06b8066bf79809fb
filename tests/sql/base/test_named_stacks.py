"""A failure that names a stack is recorded exactly as if it had been sent whole."""

import json
from functools import partial
from itertools import pairwise
from uuid import uuid4

import psycopg
import pytest

import rdq_runner
from rdq_runner.producers import submit as producers
from rdq_runner.tasks.batches import stacks_once
from tests.support.stacks import RECORDED, awkward, hand_over, submit_text, tasks_with


def claimed(db, queue, count):
    submit = "select rdq.submit(%s, 'h', n::text) from generate_series(0, %s - 1) n"
    db.execute(submit, [queue, count])
    claim = """
        select task_id, claim_token from rdq.claim(array[%s], 'w', %s)
        order by convert_from(payload, 'UTF8')::integer"""
    return [*map(list, zip(*db.execute(claim, [queue, count]), strict=True))]


def report(db, queue, given, call="report(%s, %s, %s::jsonb[])"):
    db.execute(f"select rdq.{call}", [*claimed(db, queue, len(given)), [*map(json.dumps, given)]])


def submit_jsonb(db, queue, given):
    db.execute("select rdq.submit_many(%s, %s::jsonb)", [queue, json.dumps(tasks_with(given))])


def submit_arrays(db, queue, given):
    places = [*map(str, range(len(given)))]
    db.execute(
        "select rdq.submit_many(%s, %s::text[], %s::text[], null, %s::jsonb[])",
        [queue, ["h"] * len(given), places, [json.dumps({"error": each}) for each in given]],
    )


def submit_serializable(db, queue, given):
    with db.transaction():
        db.execute("set transaction isolation level serializable")
        hand_over(db, queue, given)


WAYS = {
    "report": report,
    "exchange": partial(report, call="exchange(%s, %s, %s::jsonb[], null, null, 0)"),
    "hand_over_many": hand_over,
    "submit_many in arrays": submit_arrays,
    "submit_many in text": submit_text,
    "submit_many in jsonb": submit_jsonb,
    "serializable": submit_serializable,
}


def recorded(db, enter, given):
    queue = uuid4().hex
    db.execute("""select rdq.create_queue(%s, '{"max_attempts": 1}')""", [queue])
    enter(db, queue, given)
    return db.execute(RECORDED, [queue]).fetchall()


def named(batch):
    return sum(isinstance(each, list) for each in batch)


@pytest.mark.parametrize("way", WAYS)
def test_every_named_stack_comes_back_exactly_and_with_the_same_fingerprint(db, way):
    given = awkward(way, 40)
    short = [*stacks_once(given)]
    assert named(short) > len(given) / 3
    found = recorded(db, WAYS[way], short)
    assert found == recorded(db, WAYS[way], given)
    uncut = [(row[1], each["stack"]) for row, each in zip(found, given, strict=True)]
    assert all(kept == sent or len(sent.encode()) > 65536 for kept, sent in uncut)


@pytest.mark.parametrize("way", ["report", "hand_over_many"])
def test_any_stack_may_be_named_and_then_has_each_occurrence_replaced(db, way):
    """Other clients may name stacks that Python would send."""
    given = [each for each in awkward(way, 30) if len(each["stack"]) < 2000]
    short, whole = [], []
    for first, other in pairwise(given):
        own = {name: value for name, value in other.items() if name != "stack"}
        old, stack = first["message"], first["stack"]
        stack = stack.replace(old, own["message"]) if old else stack
        if len(stack.encode()) <= 60 * 1024:
            short += [first, [len(short) + 1, own], len(short) + 2]
            whole += [first, *[own | {"stack": stack}] * 2]
    assert recorded(db, WAYS[way], short) == recorded(db, WAYS[way], whole)


def test_the_producer_names_stacks_as_they_are_after_it_has_cleaned_and_cut_them(db, monkeypatch):
    sent, send = [], producers.send
    monkeypatch.setattr(producers, "send", lambda *call: sent.append(call[1]) or send(*call))
    given = awkward("producer", 30)
    given += [
        {"message": f"no\0 {n}\ud800", "stack": f"{'frame ' * 30}\nE: no\0 {n}\ud800\n"}
        for n in range(3)
    ]

    def one_by_one(db, queue, given):
        for task in tasks_with(given):
            rdq_runner.submit(db, queue, **task)

    def together(db, queue, given):
        rdq_runner.submit_many(db, queue, tasks_with(given))

    assert recorded(db, together, given) == recorded(db, one_by_one, given)
    assert named(task["error"] for task in json.loads(sent[0].parameters["tasks"])) > len(given) / 3


def test_python_sends_the_stacks_that_a_batch_has_no_room_to_name(db):
    frames = "frame\n" * 10_000
    given = [{"message": f"no {n}", "stack": f"E: no {n}\n{frames}"} for n in range(290)]
    short = [*stacks_once(given)]
    assert 0 < named(short) < len(given) - 1
    assert [row[1] for row in recorded(db, hand_over, short)] == [each["stack"] for each in given]


def test_a_batch_that_names_too_much_is_refused_whole(db):
    given = [{"stack": "frame\n" * 10_000}, *[[1, {}]] * 290]
    with pytest.raises(psycopg.Error, match=r"tasks\[280\]: .* more than 16 MiB") as raised:
        recorded(db, hand_over, given)
    assert raised.value.sqlstate == "RD002"
    assert db.execute("select from rdq.task").fetchall() == []
