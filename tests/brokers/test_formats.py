"""What each framework writes, as its source or manual gives it, and what rdq makes of it."""

import json
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rdq_brokers import formats, parcels
from rdq_brokers.adapter import Source, Unroutable
from rdq_brokers.letters import MARKER, Failure, Letter, Message

NOON = datetime(2026, 1, 31, 12, tzinfo=UTC)
JAVA = "java.lang.IllegalStateException"
WRAPPER = "org.springframework.kafka.listener.ListenerExecutionFailedException"
AMQP_STACK = f"{WRAPPER}: Listener threw\r\n\tat a.B.c(B.java:1)\r\nCaused by: {JAVA}: closed\r\n"
ON_KAFKA = {"origin": "orders", "partition": 3, "offset": 1534}
FULL = Failure(JAVA, "closed", "at Billing", **ON_KAFKA)


def prefixed(prefix, values):
    return {prefix + name: value for name, value in values.items()}


def spring(prefix, **more):
    values = {
        "exception-fqcn": JAVA,
        "exception-message": "closed",
        "exception-stacktrace": "at Billing",
        "original-topic": "orders",
        "original-partition": b"\0\0\0\3",
        "original-offset": b"\0\0\0\0\0\0\5\xfe",
        "original-timestamp": bytes(8),
        "original-timestamp-type": "CreateTime",
    }
    return prefixed(prefix, values | more)


def decimal(prefix, values):
    return prefixed(prefix, {"topic": "orders", "partition": "3", "offset": "1534", **values})


def death(queue, reason):
    return {"queue": queue, "reason": reason, "routing-keys": ["order.paid"], "time": NOON}


WRAPPED = {"exception-fqcn": WRAPPER, "exception-cause-fqcn": JAVA}
GROUP = {"kafka_dlt-original-consumer-group": "billing"}
CASES = {
    "Spring Kafka": (
        "kafka",
        spring("kafka_dlt-", **WRAPPED) | GROUP,
        Failure(JAVA, "closed", "at Billing", group="billing", **ON_KAFKA),
    ),
    "Spring's retry topics": (
        "kafka",
        spring("kafka_", **WRAPPED) | GROUP | {"retry_topic-attempts": b"\0\0\0\4"},
        Failure(JAVA, "closed", "at Billing", group="billing", **ON_KAFKA),
    ),
    "Spring Cloud Stream": ("kafka", spring("x-"), FULL),
    "Spring Cloud Stream with its wrapper": (
        "kafka",
        spring("x-", **{"exception-fqcn": WRAPPER, "exception-stacktrace": AMQP_STACK}),
        Failure(JAVA, "closed", AMQP_STACK, **ON_KAFKA),
    ),
    "Spring's names with digits": (
        "kafka",
        spring("x-", **{"original-partition": "3", "original-offset": "1534"}),
        FULL,
    ),
    "SmallRye's delayed retries": (
        "kafka",
        decimal("delayed-retry-", {"exception-class-name": JAVA, "reason": "closed", "count": "3"}),
        Failure(JAVA, "closed", **ON_KAFKA),
    ),
    "MassTransit on SQS": (
        "sqs",
        {
            "MT-Reason": "fault",
            "MT-Fault-Message": "closed",
            "MT-Fault-InputAddress": "amazonsqs://eu-west-1/billing",
        },
        Failure("fault", "closed", origin="billing"),
    ),
    "Kafka Connect": (
        "kafka",
        decimal(
            "__connect.errors.",
            {
                "connector.name": "sink",
                "exception.class.name": JAVA,
                "exception.message": None,
                "exception.stacktrace": "at Billing",
                "stage": "VALUE_CONVERTER",
            },
        ),
        Failure(JAVA, None, "at Billing", group="connect-sink", **ON_KAFKA),
    ),
    "Kafka Streams": (
        "kafka",
        decimal(
            "__streams.errors.",
            {"exception": JAVA, "message": "closed", "stacktrace": "at Billing"},
        ),
        FULL,
    ),
    "share groups": (
        "kafka",
        decimal("__dlq.errors.", {"group": "billing", "delivery.count": "5", "message": "No."}),
        Failure(None, "No.", group="billing", **ON_KAFKA),
    ),
    "SmallRye": (
        "kafka",
        decimal(
            "dead-letter-",
            {"exception-class-name": "a.B", "reason": "r", "cause-class-name": JAVA, "cause": "c"},
        ),
        Failure(JAVA, "c", **ON_KAFKA),
    ),
    "SmallRye without a cause": (
        "kafka",
        decimal("dead-letter-", {"exception-class-name": JAVA, "reason": "closed"}),
        Failure(JAVA, "closed", **ON_KAFKA),
    ),
    "Watermill": (
        "kafka",
        {f"{n}_poisoned": n.upper() for n in ("reason", "topic", "handler", "subscriber")},
        Failure("poisoned", "REASON", origin="TOPIC", group="HANDLER"),
    ),
    "RabbitMQ": (
        "rabbitmq",
        {
            "x-death": [death("billing.wait", "expired"), death("billing", "rejected")],
            "x-first-death-queue": "billing",
            "x-last-death-reason": "expired",
            "x-delivery-count": 2,
            "CC": ["shipping"],
        },
        Failure("rejected", "order.paid", origin="billing", time=NOON.timestamp()),
    ),
    "Spring AMQP": (
        "rabbitmq",
        {
            "x-exception-message": "closed",
            "x-exception-stacktrace": AMQP_STACK,
            "x-original-exchange": "orders",
            "x-original-routingKey": "order.paid",
            "x-death": [death("billing.wait", "expired")],
        },
        Failure(JAVA, "closed", AMQP_STACK),
    ),
    "MassTransit": (
        "rabbitmq",
        prefixed(
            "MT-Fault-",
            {
                "ExceptionType": "System.TimeoutException",
                "Message": "closed",
                "StackTrace": "at Billing",
                "InputAddress": "rabbitmq://broker.example/shop/billing?temporary=false",
                "ConsumerType": "Shop.Billing",
                "Timestamp": "2026-01-31T12:00:00.0000000Z",
            },
        )
        | {"MT-Reason": "fault", "MT-Host-MachineName": "web-1"},
        Failure(
            *("System.TimeoutException", "closed", "at Billing", "billing", "Shop.Billing"),
            time=NOON.timestamp(),
        ),
    ),
    "NServiceBus": (
        "rabbitmq",
        prefixed(
            "NServiceBus.",
            {
                "ExceptionInfo.ExceptionType": "System.Exception",
                "ExceptionInfo.Message": "closed",
                "ExceptionInfo.StackTrace": "at Billing",
                "FailedQ": "Billing",
                "TimeOfFailure": "2026-01-31 12:00:00:000000 Z",
                "Retries": "3",
            },
        ),
        Failure("System.Exception", "closed", "at Billing", "Billing", time=NOON.timestamp()),
    ),
    "Lambda": (
        "sqs",
        {"RequestID": "e4b46cbf", "ErrorCode": "200", "ErrorMessage": "Task timed out"},
        Failure("Lambda 200", "Task timed out"),
    ),
    "EventBridge": (
        "sqs",
        {
            "RULE_ARN": "arn:aws:events:us-east-1:123456789012:rule/paid",
            "TARGET_ARN": "arn:aws:sqs:us-east-1:123456789012:orders",
            "ERROR_CODE": "THROTTLING",
            "ERROR_MESSAGE": "Rate exceeded",
            "EXHAUSTED_RETRY_CONDITION": "MaximumRetryAttempts",
            "RETRY_ATTEMPTS": "185",
        },
        Failure("THROTTLING", "Rate exceeded"),
    ),
}


def letter_of(headers, body=b"{}", key=None, position="7"):
    """Make a letter with a header of the application before and after those of its failure."""
    pairs = [("trace", b"1"), *headers.items(), (MARKER, "x/1"), ("trace", None)]
    values = [(name, v.encode() if isinstance(v, str) else v) for name, v in pairs]
    raw = [(name, v if v is None or isinstance(v, bytes) else b"typed") for name, v in values]
    return Letter(Message(body, key, raw), position, readable=dict(values))


def read(broker, headers):
    letter = letter_of(headers)
    return formats.read(broker, letter, letter.readable)


@pytest.mark.parametrize("writer", CASES)
def test_a_failure_is_read_and_its_headers_are_stripped(writer):
    broker, headers, expected = CASES[writer]
    assert read(broker, headers) == (
        expected,
        Message(b"{}", None, [("trace", b"1"), ("trace", None)]),
    )


def test_celery_s_task_is_the_message_and_stays_a_header():
    failure, message = read(
        "rabbitmq", {"x-death": [death("celery", "rejected")], "task": "shop.pay"}
    )
    assert (failure.message, ("task", b"shop.pay") in message.headers) == ("shop.pay", True)


@pytest.mark.parametrize("broker", ["kafka", "sqs"])
def test_headers_that_only_look_like_a_writer_s_are_kept(broker):
    failure, message = read(broker, {"CC": "ada", "ErrorCode": "E7"})
    assert (failure, len(message.headers)) == (Failure(), 4)


@pytest.mark.parametrize(
    ("writer", "newest", "key", "is_believed"),
    [
        ("Spring AMQP", death("billing", "rejected"), "order.paid", True),
        ("Spring AMQP", death("billing", "delivery_limit"), "billing.dlq", True),
        ("Spring AMQP", death("billing", "expired"), "order.paid", True),
        ("Spring AMQP", death("billing.wait", "expired"), "order.paid", False),
        ("Spring AMQP", death("billing", "rejected"), "error.order.paid", False),
        ("MassTransit", death("billing", "rejected"), "", False),
        ("MassTransit", death("billing", "rejected") | {"time": NOON.replace(second=1)}, "", True),
        ("NServiceBus", death("billing", "rejected"), "", False),
        ("NServiceBus", death("billing", "rejected") | {"time": NOON.replace(second=1)}, "", True),
    ],
)
def test_a_death_is_believed_unless_a_framework_has_failed_after_it(
    writer, newest, key, is_believed
):
    headers = CASES[writer][1] | {"x-death": [newest, death("orders", "rejected")]}
    assert formats.ends_with_death(headers, key, "billing".__eq__) is is_believed


@pytest.mark.parametrize(
    ("deaths", "minutes"),
    [
        ([("expired", 1, 10), ("rejected", 1, 0)], 10),
        ([("expired", 4, 10), ("rejected", 4, 0)], 40),
        ([("rejected", 4, 0), ("expired", 3, 10)], 30),
        ([("expired", 2, 30), ("rejected", 2, 20), ("maxlen", 1, 0)], 40),
        ([("rejected", 4, 0), ("expired", 1, 31), ("expired", 1, 6), ("expired", 1, 1)], 31),
        ([("delivery_limit", 1, 55), ("expired", 4, 10), ("rejected", 4, 0)], 55),
    ],
)
def test_a_message_that_has_circled_has_failed_in_its_last_round(deaths, minutes):
    entries = [
        death("billing", reason) | {"count": count, "time": NOON.replace(minute=first)}
        for reason, count, first in deaths
    ]
    failure, _ = read("rabbitmq", {"x-death": entries})
    assert failure.time == NOON.replace(minute=minutes).timestamp()


def test_a_share_group_is_believed_unless_a_framework_has_written_after_it():
    share, earlier = CASES["share groups"][1], spring("kafka_dlt-", **{"original-topic": "mails"})
    letter = letter_of(earlier | {"original_topic": "mails", "error": "closed"} | share)
    outgoing = returned(letter, {"orders": "orders", "mails": "mails"})
    assert outgoing.destination == "orders"
    assert dict(outgoing.message.headers).keys() >= {"error", *earlier}
    assert read("kafka", share | earlier)[0].origin == "mails"


def source(return_to, broker="kafka"):
    return Source("q", broker, "", "orders-dlt", return_to)


def described(letter, return_to):
    [description] = json.loads(parcels.packed(source(return_to), [letter]).letters)
    return description


def returned(letter, return_to, broker="kafka", edit=None):
    parcel = parcels.packed(source(return_to, broker), [letter])
    claim = SimpleNamespace(
        task_id=UUID(int=1), attempt_no=2, headers={}, payload=edit or parcel.payloads[0]
    )
    return parcels.outgoing(source(return_to, broker), claim, parcel.origins[0], bool(edit))


def test_the_latest_of_appended_origins_counts():
    headers = [("kafka_dlt-original-topic", b"orders"), ("kafka_dlt-original-topic", b"later")]
    assert described(Letter(Message(b"", headers=headers), "7"), {})["consumer"] == "later"


def test_a_letter_goes_only_where_return_to_allows():
    named, unnamed = letter_of(spring("x-")), letter_of({})
    outgoing = returned(named, {"mails": "mails", "orders": "orders"})
    assert (outgoing.destination, outgoing.partition) == ("orders", 3)
    assert returned(unnamed, {"mails": "mails"}).destination == "mails"
    with pytest.raises(Unroutable, match="orders is not in return_to"):
        returned(named, {"mails": "mails"})
    with pytest.raises(Unroutable, match="names no origin"):
        returned(unnamed, {"mails": "mails", "orders": "orders"})


def test_a_letter_from_a_retry_topic_is_like_the_one_that_was_sent_there():
    retries = {"orders": "orders.retry"}
    first = letter_of(spring("kafka_dlt-") | GROUP)
    again = letter_of(spring("kafka_dlt-", **{"original-topic": "orders.retry"}))
    assert (returned(first, retries).destination, returned(first, retries).partition) == (
        "orders.retry",
        None,
    )
    assert described(first, retries)["likeness"] == described(again, retries)["likeness"]
    assert described(again, retries)["consumer"] == "orders"


def test_a_comeback_is_expected_by_the_return_to_of_today():
    retries = {"orders": "orders.retry"}
    first = parcels.packed(source({}), [letter_of(spring("kafka_dlt-") | GROUP)])
    claim = SimpleNamespace(
        task_id=UUID(int=1), attempt_no=2, headers={}, payload=first.payloads[0]
    )
    comebacks = [
        ({"orders": "orders"}, spring("kafka_dlt-") | GROUP),
        (retries, spring("kafka_dlt-", **{"original-topic": "orders.retry"})),
    ]
    for return_to, headers in comebacks:
        expected = parcels.outgoing(source(return_to), claim, first.origins[0], False).likeness
        comeback = described(letter_of(headers), return_to)
        assert expected == {name: comeback[name] for name in ("consumer", "likeness")}


def test_two_origins_can_share_a_destination():
    shared = {"mails": "retry", "orders": "retry"}
    expected = returned(letter_of(spring("x-")), shared).likeness
    comeback = described(letter_of(spring("x-", **{"original-topic": "retry"})), shared)
    assert expected.items() <= comeback.items()


def test_a_delay_queue_is_no_origin_but_another_consumer_s_queue_is():
    def destination(queue):
        letter = letter_of({"x-death": [death(queue, "expired")]})
        return returned(letter, {"work": "work", "mails": "mails"}, "rabbitmq").destination

    assert destination("work.wait.200") == destination("work") == "work"
    with pytest.raises(Unroutable, match="work-audit is not in return_to"):
        destination("work-audit")


def test_a_queue_of_any_name_has_only_delayed_a_letter_that_has_a_consumer_s_error():
    expired = {"x-death": [death("pen", "expired")]}
    parked = letter_of(expired | {"error": "KeyError: 'price'"})
    outgoing = returned(parked, {"work": "work"}, "rabbitmq")
    assert (outgoing.destination, "error" in dict(outgoing.message.headers)) == ("work", False)
    with pytest.raises(Unroutable, match="pen is not in return_to: add it, or map it"):
        returned(letter_of(expired), {"work": "work"}, "rabbitmq")


@pytest.mark.parametrize(
    ("writer", "name"),
    [
        ("Kafka Connect", "__connect.errors.exception.stacktrace"),
        ("Kafka Streams", "__streams.errors.stacktrace"),
    ],
)
def test_the_message_of_a_chain_is_its_innermost_error(writer, name):
    stack = (
        f"{JAVA}: Failed to deserialize\n\tat a.B.c(B.java:1)\n"
        "Caused by: a.Middle: for id 7\n\tat a.B.d(B.java:2)\n"
        "Caused by: a.Root: no schema\nof that id\r\n\t... 9 more\n"
        "\tSuppressed: a.Other\n\tCaused by: a.Aside: no\n"
    )
    failure, _ = read("kafka", CASES[writer][1] | {name: stack})
    assert (failure.type, failure.message) == (JAVA, "a.Root: no schema\nof that id")


@pytest.mark.parametrize(
    ("broker", "headers", "evidence"),
    [
        (*CASES["Kafka Connect"][:2], {"keeps_marker": True}),
        (*CASES["Spring Kafka"][:2], {"keeps_marker": True}),
        (*CASES["RabbitMQ"][:2], {"keeps_marker": True}),
        (*CASES["Kafka Streams"][:2], {"locator": {"partition": 3, "offset": 1534}}),
        ("kafka", {"x-original-topic": "orders", "x-exception-message": "by hand"}, {}),
        ("rabbitmq", {"error": "by hand"}, {}),
    ],
)
def test_a_letter_says_how_it_would_show_that_rdq_had_sent_it(broker, headers, evidence):
    parcel = parcels.packed(source({"orders": "orders"}, broker), [letter_of(headers)])
    [description] = json.loads(parcel.letters)
    assert {n: description[n] for n in description.keys() & {"keeps_marker", "locator"}} == evidence


@pytest.mark.parametrize(("broker", "left"), [("kafka", []), ("redis", [("body", None)])])
def test_named_headers_are_stored_and_not_sent(broker, left):
    headers = [("x-retries", b"5"), ("trace", b"1"), ("x-retries", b"6"), ("body", None)]
    plain = source({"a": "a"}, broker)
    parcel = parcels.packed(plain, [Letter(Message(b"x", None, headers), "7")])
    claim = SimpleNamespace(task_id=UUID(int=1), attempt_no=2, headers={}, payload=b"x")
    dropping = replace(plain, drop_headers=["x-retries", "body"])
    outgoing = parcels.outgoing(dropping, claim, parcel.origins[0], False)
    assert outgoing.message.headers == [("trace", b"1"), *left]


def test_nservicebus_on_sqs_has_its_failure_in_the_body():
    _, headers, expected = CASES["NServiceBus"]
    letter = letter_of({}, json.dumps({"Headers": {"Id": "7", **headers}, "Body": "e30="}).encode())
    failure, message = formats.read("sqs", letter, letter.readable)
    assert (failure, message.body) == (expected, b'{"Headers":{"Id":"7"},"Body":"e30="}')


def test_a_tombstone_stays_one_until_it_is_edited():
    tombstone = letter_of({}, body=None, key=b"k")
    assert returned(tombstone, {"a": "a"}).message.body is None
    assert returned(tombstone, {"a": "a"}, edit=b"{}").message.body == b"{}"


def test_a_share_group_s_letter_without_its_record_is_never_sent():
    with pytest.raises(Unroutable, match="no longer has the message"):
        returned(letter_of(CASES["share groups"][1], body=None), {"orders": "orders"})


def test_the_summary_has_the_id_of_a_schema():
    assert described(letter_of({}, b"\0\0\0\1\2avro"), {})["summary"]["schema_id"] == "258"
    assert "schema_id" not in described(letter_of({}), {})["summary"]


def test_the_identity_of_a_letter_never_changes():
    """Intakes of two releases work side by side during an upgrade."""
    identity = "62e3da59-7c0a-50e8-b648-70b50563efa3"
    assert described(letter_of({}), {})["id"] == identity
    assert described(letter_of({}, b"[]"), {})["id"] != identity
    assert UUID(described(letter_of({}, position=None), {})["id"]).version == 4


NAMES = sorted({name for _, headers, _ in CASES.values() for name in headers})
SCALARS = st.none() | st.binary() | st.text() | st.integers() | st.floats() | st.datetimes()
DEATHS = st.lists(st.dictionaries(st.sampled_from([*death("", "")]), SCALARS) | SCALARS)
ANY_NAME = st.binary().map(lambda name: name.decode(errors="surrogateescape"))


@given(st.sampled_from([*CASES.values()]), st.data())
def test_no_value_of_a_failure_header_stops_a_batch(case, data):
    broker, headers, _ = case
    readable = {name: data.draw(DEATHS | SCALARS) for name in [*headers, MARKER]}
    letter = Letter(
        Message(b"", headers=[(name, b"") for name in readable]), "7", readable=readable
    )
    [description] = json.loads(parcels.packed(source({}, broker), [letter]).letters)
    assert description["error"]["type"]
    assert "\0" not in "".join([*description["error"].values(), *description["summary"].values()])


MAYBE_BYTES = st.none() | st.binary()


@given(MAYBE_BYTES, MAYBE_BYTES, st.lists(st.tuples(ANY_NAME, MAYBE_BYTES)), st.binary())
def test_any_message_comes_back_as_it_was(body, key, headers, properties):
    message = Message(body, key, [h for h in headers if h[0] not in [*NAMES, MARKER]], properties)
    assert returned(Letter(message, "7"), {"a": "a"}).message == message
