"""Dead letters that a consumer's own code has written, and what people see of their headers."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rdq_admin.operations.wording import origins
from rdq_brokers import parcels
from rdq_brokers.adapter import Source
from rdq_brokers.letters import MARKER, Letter, Message
from tests.brokers.rabbits import EVERY_TYPE, encoded

ORDER = '{"id": 12345678901234567890123, "total": 1.10}'
ERROR = {"type": "KeyError", "message": "KeyError: 'price'"}


def read(body=ORDER, headers=None, **fields):
    """Return the description, the payload, and what else is kept."""
    source = Source("q", "kafka", "", "dlq", {"orders": "orders"}, fields=fields)
    body = body if isinstance(body, str) else json.dumps(body).replace('"ORDER"', ORDER)
    pairs = [(name, value.encode()) for name, value in (headers or {}).items()]
    letters, [payload], [origin] = parcels.packed(
        source, [Letter(Message(body.encode(), None, pairs), "7")]
    )
    return json.loads(letters)[0], payload.decode(errors="replace"), dict(origins.described(origin))


@pytest.mark.parametrize(
    "names",
    [
        ("error", "original_topic", "original_partition", "failed_at"),
        ("x-error-message", "x-original-topic", "x-original-partition", "x-failed-at"),
        ("errorMessage", "sourceTopic", "sourcePartition", "dlqTimestamp"),
        ("dlq.error", "dlq.original.topic", "dlq.partition", "dlq.failed.at"),
    ],
)
def test_the_usual_headers_are_read_and_not_sent_back(names):
    headers = dict(zip(names, [ERROR["message"], "payments", "3", "noon"], strict=True))
    letter, payload, kept = read(headers=headers | {"type": "paid"})
    assert (letter["error"], letter["summary"]["partition"]) == (ERROR, "3")
    assert (letter["consumer"], letter["destination"]) == ("payments", None)
    assert (payload, kept) == (ORDER, {"type": "paid"})


@pytest.mark.parametrize(
    "envelope",
    [
        {"error": ERROR["message"], "topic": "orders", "message": ORDER, "timestamp": 1},
        {"error": ERROR["message"], "payload": "ORDER"},
        {"errorType": "KeyError", "message": ERROR["message"], "originalMessage": "ORDER"},
        {
            "error": {"name": "KeyError", "message": ERROR["message"]},
            "value": {"type": "Buffer", "data": [*ORDER.encode()]},
        },
    ],
)
def test_the_usual_envelopes_are_unwrapped_byte_for_byte(envelope):
    letter, *rest = read(envelope)
    assert (letter["error"], *rest) == (ERROR, ORDER, {})


def test_a_whole_record_in_an_envelope_gets_its_key_and_headers_back():
    record = {"key": "größe", "value": ORDER, "offset": "9", "headers": {"a": "b", MARKER: "t/2"}}
    letter, *rest = read({"error": "no", "topic": "orders", "message": record, "host": "web-1"})
    assert (letter["marker"], *rest) == (
        "t/2",
        ORDER,
        {"key": "größe", "a": "b", "$.host": '"web-1"'},
    )


@pytest.mark.parametrize(
    "body",
    [
        '{"error": null, "data": {"id": 7}, "topic": "news"}',
        '{"error": "declined", "data": {"id": 7}, "payment": 9}',
        '{"error": "declined", "message": "no funds"}',
        '{"reason": "refund", "payload": {}, "topic": "news"}',
        '{"error": false, "data": {"id": 7}, "timestamp": 5}',
        '{"error": "cut", "payload": {"id"',
        '{"error": "one", "payload": {}}\n{"error": "two", "payload": {}}',
    ],
)
def test_a_message_that_only_resembles_a_dead_letter_stays_whole(body):
    letter, *rest = read(body, headers := {"source_topic": "eu", "reason": "refund"})
    assert (letter["summary"]["guessed"], *rest) == ("destination", body, headers)


def test_a_body_with_another_error_than_the_headers_is_the_application_s():
    body = '{"topic": "billing", "error": "card declined", "data": {"order": 1}}'
    assert read(body, {"error": "KeyError"})[1] == body


def test_a_source_can_name_its_own_fields():
    letter, *rest = read(
        {"why": {"text": "no"}, "raw": "e30=", "host": "a"},
        {"kind": "Bug", "pod": "b"},
        type="kind",
        message="$.why.text",
        body_base64="$.raw",
        ignore=["pod", "$.host", "$.why"],
    )
    assert (letter["error"], *rest) == ({"type": "Bug", "message": "no"}, "{}", {})


def test_unwrapping_can_be_switched_off():
    source = Source("q", "kafka", "", "dlq", fields={"body": "$"})
    body = b'{"error": "no", "payload": {}}'
    assert parcels.packed(source, [Letter(Message(body), "7")]).payloads == [body]


def test_amqp_s_properties_and_typed_headers_are_shown_as_text():
    message = Message(b"", b"paid", EVERY_TYPE, encoded(delivery_mode=2, correlation_id="c-7"))
    [origin] = parcels.packed(Source("q", "rabbitmq", "", "dlq"), [Letter(message, "7")]).origins
    expected = {"routing key": "paid", "correlation_id": "c-7", "int16": "-2", "void": ""}
    assert expected.items() <= dict(origins.described(origin)).items()


TEXTS = st.sampled_from(["\ud800", "\0", "Buffer", "x", "", "{"])
NAMES = TEXTS | st.sampled_from(
    ["type", "data", "key", "value", "offset", "headers", "name", MARKER]
)
VALUES = st.recursive(
    TEXTS | st.none() | st.integers() | st.floats(),
    lambda inner: st.lists(inner) | st.dictionaries(NAMES, inner),
    max_leaves=6,
)


@given(st.dictionaries(NAMES | st.sampled_from(["error", "topic", "partition", "payload"]), VALUES))
def test_no_envelope_stops_a_batch(changes):
    letter, _, _ = read({"error": "no", "topic": "orders", "payload": "x"} | changes)
    texts = [*letter["error"].values(), *letter["summary"].values(), letter["marker"] or ""]
    assert "\0" not in "".join(texts)
