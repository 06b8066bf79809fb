"""Callbacks keep the rules of the Idempotency-Key draft: 409 is no end, and a key has one body."""

from uuid import UUID

import pytest
from standardwebhooks import Webhook

from rdq_runner import Handlers
from tests.runner.callbacks.conftest import SECRET, Callbacks, Receive, Start
from tests.runner.callbacks.receivers import answer, in_turn, raw

LOST = 0


@pytest.mark.parametrize(
    ("statuses", "end"),
    [
        ([LOST, 409, 409, 200], "SUCCEEDED"),
        ([504, 503, 409, 200], "SUCCEEDED"),
        ([LOST, *[409] * 25, 200], "SUCCEEDED"),
        ([409], "DEAD"),
        ([503, 409, 200], "SUCCEEDED"),
        ([429, 409], "DEAD"),
    ],
)
def test_a_conflict_is_retried_only_after_an_attempt_of_unknown_outcome(
    queue: Callbacks, receive: Receive, start: Start, statuses: list[int], end: str
) -> None:
    queue.alter(max_attempts=30, backoff_base=0)
    receiver = receive(in_turn(*(answer(status) if status else raw(b"") for status in statuses)))
    queue.set_endpoint(receiver.url)
    task = queue.send()
    start()
    queue.wait_for(end, task)
    assert len(receiver.requests) == len(statuses)


@pytest.mark.parametrize("function", ["other", "hook"], ids=["alone", "in a function's place"])
def test_a_conflict_is_retried_after_a_worker_has_vanished(
    queue: Callbacks, receive: Receive, start: Start, function: str
) -> None:
    handlers = Handlers()
    handlers.handler(function)(lambda task: None)
    queue.set_endpoint(receive(in_turn(answer(409), answer(200))).url)
    task = queue.send()
    queue.db.execute("select rdq.claim('{q}', 'gone')")
    queue.take_back(task)
    start(handlers=handlers)
    queue.wait_for("SUCCEEDED", task)
    assert queue.history(task)[1].error_class == "TRANSIENT"


def test_a_rule_for_conflicts_still_decides(
    queue: Callbacks, receive: Receive, start: Start
) -> None:
    receiver = receive(in_turn(answer(500), answer(409)))
    queue.set_endpoint(receiver.url, rules=[{"status": "409", "class": "PERMANENT"}])
    task = queue.send()
    start()
    queue.wait_for("DEAD", task)
    assert len(receiver.requests) == 2


def test_each_edited_payload_has_a_key_of_its_own(
    queue: Callbacks, receive: Receive, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SECRET", SECRET)
    receiver = receive(answer(422))
    queue.set_endpoint(receiver.url, secret="env:SECRET")
    task = queue.send('"first"')
    start()
    for payload in ('"second"', None, '"second"', '"third"', '"first"'):
        queue.wait_for("DEAD", task)
        queue.db.execute("select rdq.redrive(%s, %s::text)", [task, payload])
    queue.wait_for("DEAD", task)
    keys = [UUID(request.fields["idempotency-key"]) for request in receiver.requests]
    second, third = keys[1], keys[4]
    assert keys == [task, second, second, second, third, task]
    assert len({task, second, third}) == 3
    for request in receiver.requests:
        assert request.fields["webhook-id"] == request.fields["idempotency-key"]
        assert request.fields["rdq-task-id"] == str(task)
        Webhook(SECRET).verify(request.body, request.fields)


def test_a_task_that_was_edited_before_the_upgrade_keeps_its_key(
    queue: Callbacks, receive: Receive, start: Start
) -> None:
    receiver = receive(in_turn(answer(500), answer(200)))
    queue.set_endpoint(receiver.url)
    task = queue.send()
    # All that an edit of version 0.2.0 has left.
    queue.db.execute("update rdq.task set first_payload_hash = sha256(payload), payload = '[]'")
    start()
    queue.wait_for("SUCCEEDED", task)
    assert [request.fields["idempotency-key"] for request in receiver.requests] == [str(task)] * 2
