"""The JSON in which Lambda and EventBridge Scheduler wrap a message, and what goes back."""

import json
from dataclasses import replace

import pytest

from rdq_brokers import parcels
from rdq_brokers.adapter import Source, Unroutable
from rdq_brokers.letters import Failure
from tests.brokers.test_formats import NOON, letter_of, returned

WORK = {"work": "work"}
FUNCTION = "arn:aws:lambda:us-east-1:123456789012:function:ship:$LATEST"
EVENT = '{"total": 1.10,"name": "größe"}'
SCHEDULER = {"SCHEDULE_ARN": "nightly", "TARGET_ARN": "work", "ERROR_CODE": "AccessDenied"}


def record(condition="RetriesExhausted", **more):
    context = {"requestId": "e4b46cbf", "functionArn": FUNCTION, "condition": condition}
    whole = {"timestamp": "2026-01-31T12:00:00.000Z", "requestContext": context, **more}
    return json.dumps(whole).replace('"EVENT"', EVENT)


def opened(letter, **fields):
    return parcels.opened(Source("q", "sqs", "", "dlq", WORK, fields=fields), letter)


@pytest.mark.parametrize(
    ("response", "expected"),
    [
        (
            {"errorType": "KeyError", "errorMessage": "'id'", "stackTrace": ["a\n", "b\n"]},
            Failure("KeyError", "'id'", "a\nb"),
        ),
        ({"errorType": "TypeError", "trace": ["a", "b"]}, Failure("TypeError", None, "a\nb")),
        (
            {"errorType": "panic", "stackTrace": [{"line": 7}]},
            Failure("panic", None, '{"line": 7}'),
        ),
        ({"errorMessage": "Task timed out"}, Failure("RetriesExhausted", "Task timed out")),
        ({"errorType": 7, "errorMessage": [], "stackTrace": 7}, Failure("RetriesExhausted")),
        (None, Failure("RetriesExhausted")),
    ],
)
def test_a_record_of_lambda_has_the_function_s_error_or_else_the_condition(response, expected):
    body = record(requestPayload="EVENT", responsePayload=response).encode()
    parts = opened(letter_of({}, body))
    assert parts.failure == replace(expected, time=NOON.timestamp())
    assert parts.letter.summary == {"target": FUNCTION}


@pytest.mark.parametrize(
    "carried",
    [
        lambda raw: raw,
        lambda raw: json.dumps({"Type": "Notification", "Message": raw}),
        lambda raw: f'{{"source": "lambda", "detail": {raw}}}',
    ],
    ids=["queue", "topic", "bus"],
)
def test_only_the_event_goes_back_as_it_was_written(carried):
    letter = letter_of({}, carried(record(requestPayload="EVENT")).encode())
    assert returned(letter, WORK, "sqs").message.body == EVENT.encode()


def test_of_scheduler_s_request_only_the_message_goes_back():
    request = {"MessageBody": EVENT, "QueueUrl": "work.fifo", "MessageGroupId": "ada"}
    letter = letter_of(SCHEDULER, json.dumps(request).encode())
    sent = returned(letter, WORK, "sqs").message
    assert (sent.body, sent.key, dict(sent.headers)) == (EVENT.encode(), b"ada", {"trace": None})
    assert opened(letter).failure.type == "AccessDenied"


@pytest.mark.parametrize(
    "letter",
    [
        letter_of({}, record(KinesisBatchInfo={"shardId": "shardId-1"}).encode()),
        letter_of(SCHEDULER | {"IS_PAYLOAD_TRUNCATED": "true"}, b'{"MessageBody": "cut sh'),
    ],
    ids=["batch", "cut"],
)
def test_a_letter_that_lacks_its_message_is_kept_whole_and_is_not_sent(letter):
    assert opened(letter).copy.message.body == letter.message.body
    with pytest.raises(Unroutable, match="cannot be sent back"):
        returned(letter, WORK, "sqs")


@pytest.mark.parametrize(
    "body",
    [
        record("Success", requestPayload="EVENT").encode(),
        b'{"requestContext": {"functionArn": "a"}, "requestPayload": 1}',
        b'{"requestContext": "functionArn"}',
        b'["functionArn"]',
        b"functionArn\xff",
    ],
)
def test_what_is_no_record_of_a_failure_goes_back_whole(body):
    assert returned(letter_of({}, body), WORK, "sqs").message.body == body


def test_a_record_stays_whole_if_its_own_consumer_has_failed_or_fields_say_so():
    letter = letter_of({}, body := record(requestPayload="EVENT").encode())
    moved = replace(letter, is_recorded=True, failure=Failure("maxReceiveCount"))
    assert opened(moved).copy.message.body == opened(letter, body="$").copy.message.body == body
