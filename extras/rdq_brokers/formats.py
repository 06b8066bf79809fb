"""Reads the headers in which frameworks say why they gave up on a message.

Any publisher can write these headers, so nothing here raises: what is malformed is unknown.
"""

import math
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import lru_cache, partial
from typing import Any, Final
from urllib.parse import unquote

import orjson

from rdq_brokers.letters import MARKER, Failure, Letter, Message

# Where a header is repeated this has the last one, which the latest failure has appended.
Headers = Mapping[str, Any]

_JAVA_CLASS: Final = re.compile(r"^(?:Caused by: )?((?:[\w$]+\.)+[\w$]+)(?::|\r?$)", re.MULTILINE)
_FRAME: Final = re.compile(r"\r?\n\t")
_CONTROL: Final = re.compile(rb"[\x00-\x08\x0e-\x1a]")
_WRAPPERS: Final = tuple(
    f"org.springframework.{n}." for n in ("kafka.listener", "messaging", "integration")
)
MANGLED: Final = (
    "the letter looks like binary data that was converted to text, which has destroyed some bytes:"
    " if it is meant so, set allow_changed = true"
)
# The name under which a redrive returns the `expires` of a Celery task, which then ignores it.
LIFTED_EXPIRY: Final = "rdq-expires"
# Longer lists of names are not remembered, so that hostile headers cannot fill the memory.
_CACHED_CHARACTERS: Final = 4000


def text(value: object) -> str | None:
    """Return a header's value if it is text, and not empty."""
    if isinstance(value, bytes):
        return value.decode(errors="replace") or None
    return value or None if isinstance(value, str) else None


def decimal(value: object) -> int | None:
    """Return a number that is written in digits."""
    digits = text(value) or ""
    return int(digits) if len(digits) < 20 and digits.isascii() and digits.isdigit() else None


def _big_endian(value: object, size: int) -> int | None:
    """Read Spring's numbers. Consumers that imitate its headers write digits."""
    if isinstance(value, bytes) and value.isdigit():
        return decimal(value)
    is_number = isinstance(value, bytes) and len(value) == size and value[0] < 0x80
    return int.from_bytes(value) if is_number else None  # type: ignore[arg-type]


def moment(value: object, pattern: str | None = None) -> float | None:
    """Read a datetime, seconds since the epoch, or a text in ISO 8601 or by a pattern."""
    try:
        if written := text(value):
            value = (
                datetime.strptime(written, pattern) if pattern else datetime.fromisoformat(written)
            )
        if isinstance(value, datetime):
            return value.replace(tzinfo=value.tzinfo or UTC).timestamp()
    except ValueError, OverflowError:
        return None
    return float(value) if isinstance(value, int) else None


def celery_expiry(headers: Headers) -> float | None:
    """Read the `expires` of a Celery task. Like Celery, it takes a time without a zone for UTC."""
    if not headers.keys() >= {"task", "id"}:
        return None
    return moment(text(headers.get("expires") or headers.get(LIFTED_EXPIRY)))


def _spring_kafka(prefix: str, headers: Headers) -> Failure:
    get = headers.get
    # A key that cannot be deserialized has headers of its own.
    error = (
        f"{prefix}exception-" if f"{prefix}exception-fqcn" in headers else f"{prefix}key-exception-"
    )
    stamp = get(f"{prefix}original-timestamp")
    # Only in Spring's own form: who writes digits may mean another unit, or another time.
    milliseconds = None if decimal(stamp) else _big_endian(stamp, 8)
    return Failure(
        # Without its cause, the type is always that of the container's wrapper.
        type=text(get(f"{prefix}exception-cause-fqcn")) or text(get(f"{error}fqcn")),
        message=text(get(f"{error}message")),
        stack=text(get(f"{error}stacktrace")),
        origin=text(get(f"{prefix}original-topic")),
        group=text(get("kafka_dlt-original-consumer-group")),
        partition=_big_endian(get(f"{prefix}original-partition"), 4),
        offset=_big_endian(get(f"{prefix}original-offset"), 8),
        record_time=milliseconds / 1000 if milliseconds else None,
    )


def _cloud_stream(headers: Headers) -> Failure:
    failure = _spring_kafka("x-", headers)
    if (failure.type or "").startswith(_WRAPPERS):
        classes = _JAVA_CLASS.findall(failure.stack or "")
        failure.type = next((c for c in classes if not c.startswith(_WRAPPERS)), failure.type)
    return failure


def _kafka(
    prefix: str, kind: str, message: str, stack: str, group: str, headers: Headers
) -> Failure:
    get = headers.get
    return Failure(
        type=text(get(prefix + kind)),
        message=text(get(prefix + message)),
        stack=text(get(prefix + stack)),
        origin=text(get(f"{prefix}topic")),
        group=text(get(prefix + group)),
        partition=decimal(get(f"{prefix}partition")),
        offset=decimal(get(f"{prefix}offset")),
    )


def _connect(headers: Headers) -> Failure:
    names = ("exception.class.name", "exception.message", "exception.stacktrace", "connector.name")
    failure = _kafka("__connect.errors.", *names, headers)
    failure.group = failure.group and f"connect-{failure.group}"  # as Connect names a sink's group
    return _with_root_cause(failure)


def _streams(headers: Headers) -> Failure:
    names = ("exception", "message", "stacktrace", "")
    return _with_root_cause(_kafka("__streams.errors.", *names, headers))


def _with_root_cause(failure: Failure) -> Failure:
    """Say the innermost error, since a converter has the same words for all that goes wrong.

    The type stays that of the outermost, which is the one that error rules name.
    """
    _, is_chained, root = (failure.stack or "").rpartition("\nCaused by: ")
    if is_chained:
        failure.message = _FRAME.split(root, 1)[0].strip() or failure.message
    return failure


def _smallrye(prefix: str, headers: Headers) -> Failure:
    has_cause = f"{prefix}cause-class-name" in headers
    names = ("cause-class-name", "cause") if has_cause else ("exception-class-name", "reason")
    failure = _kafka(prefix, *names, "", "", headers)
    failure.message = failure.message or text(headers.get(f"{prefix}reason"))
    return failure


def _watermill(headers: Headers) -> Failure:
    return Failure(
        type="poisoned",
        message=text(headers.get("reason_poisoned")),
        origin=text(headers.get("topic_poisoned")),
        group=text(headers.get("handler_poisoned")),
    )


def _spring_amqp(headers: Headers) -> Failure:
    stack = text(headers.get("x-exception-stacktrace"))
    # The first class is the container's wrapper, and the second is what the listener threw.
    classes = _JAVA_CLASS.findall(stack or "")[:2]
    # Only the default exchange tells the queue: it is the routing key.
    is_direct = headers.get("x-original-exchange") in ("", b"")
    return Failure(
        type=classes[-1] if classes else None,
        message=text(headers.get("x-exception-message")),
        stack=stack,
        origin=text(headers.get("x-original-routingKey")) if is_direct else None,
    )


def _masstransit(headers: Headers) -> Failure:
    address = text(headers.get("MT-Fault-InputAddress")) or ""
    return Failure(
        type=text(headers.get("MT-Fault-ExceptionType")) or text(headers.get("MT-Reason")),
        message=text(headers.get("MT-Fault-Message")),
        stack=text(headers.get("MT-Fault-StackTrace")),
        origin=unquote(address.partition("?")[0].rpartition("/")[2]) or None,
        group=text(headers.get("MT-Fault-ConsumerType")),
        time=moment(headers.get("MT-Fault-Timestamp")),
    )


def _nservicebus(headers: Headers) -> Failure:
    return Failure(
        type=text(headers.get("NServiceBus.ExceptionInfo.ExceptionType")),
        message=text(headers.get("NServiceBus.ExceptionInfo.Message")),
        stack=text(headers.get("NServiceBus.ExceptionInfo.StackTrace")),
        origin=text(headers.get("NServiceBus.FailedQ")),
        time=moment(headers.get("NServiceBus.TimeOfFailure"), "%Y-%m-%d %H:%M:%S:%f Z"),
    )


def _lambda(headers: Headers) -> Failure:
    code = text(headers.get("ErrorCode"))
    return Failure(type=f"Lambda {code or 'error'}", message=text(headers.get("ErrorMessage")))


def _eventbridge(headers: Headers) -> Failure:
    return Failure(type=text(headers.get("ERROR_CODE")), message=text(headers.get("ERROR_MESSAGE")))


def _deaths(headers: Headers) -> list[Headers]:
    deaths = headers.get("x-death")
    return [d for d in deaths if isinstance(d, dict)] if isinstance(deaths, list) else []


def death_of(headers: Headers) -> Headers:
    """Return the entry of RabbitMQ's x-death that is the failure."""
    if not (deaths := _deaths(headers)):
        return {}
    # The newest comes first. A message also expires in a queue that only delays its retry.
    death = next((d for d in deaths if text(d.get("reason")) != "expired"), deaths[0])
    keys = death.get("routing-keys")
    key = keys[0] if keys and isinstance(keys, list) else None
    return {**death, "key": key}


def _last_death_at(deaths: list[Headers]) -> float | None:
    """Estimate when a message died last: an entry has only the time of its first death.

    Deaths repeat where a message circles through a delay queue. Each round takes that queue's
    delay, which shows between the deaths of the first round, and an unknown time in the consumer.
    """
    if not deaths or (first := moment(deaths[0].get("time"))) is None:
        return None
    if not (repeats := _repeats(deaths[0])):
        return first
    times = [(moment(death.get("time")) or first, _repeats(death)) for death in deaths]
    # A queue that it has passed less often, such as one of several delays, is not in each round.
    in_rounds = [time for time, its_repeats in times if its_repeats >= repeats - 1]
    began = min(time for time, its_repeats in times if its_repeats >= max(repeats - 1, 1))
    return max(first + repeats * (max(in_rounds) - began), *(time for time, _ in times))


def _repeats(death: Headers) -> int:
    return max(count - 1, 0) if isinstance(count := death.get("count"), int) else 0


def _rabbitmq(headers: Headers) -> Failure:
    death = death_of(headers)
    return Failure(
        type=text(death.get("reason")),
        message=text(headers.get("task")) or text(death.get("key")),  # Celery names its task
        origin=text(death.get("queue")),
        time=_last_death_at(_deaths(headers)),
    )


@dataclass(frozen=True)
class Writer:
    """A framework or broker that describes failures in headers.

    :param sign: the headers by which it is known, with spaces between them.
    :param own: the beginnings of its headers. They are not sent back, or they would pile up.
    :param broker: the only broker on which the sign means this writer.
    :param is_broker: it is the broker itself.
    """

    sign: str
    own: tuple[str, ...]
    read: Callable[[Headers], Failure]
    broker: str | None = None
    is_broker: bool = False


_SPRING: Final = (
    *("kafka_dlt-", "kafka_original-", "kafka_exception-", "kafka_key-exception-"),
    *("kafka_deliveryAttempt", "retry_topic-", "springDeserializerException"),
)
_NSERVICEBUS: Final = tuple(
    f"NServiceBus.{n}" for n in ("ExceptionInfo.", "FailedQ", "TimeOfFailure", "Retries")
)
_EVENTBRIDGE: Final = (
    *("ERROR_CODE", "ERROR_MESSAGE", "EXHAUSTED_RETRY_CONDITION", "RETRY_ATTEMPTS", "TARGET_ARN"),
    *("RULE_ARN", "SCHEDULE_ARN", "SCHEDULED_TIME", "EXECUTION_ID"),
    *("IS_PAYLOAD_TRUNCATED", "CONTAINS_INVALID_PAYLOAD"),
)
_SHARE_GROUP: Final = "__dlq.errors.topic"
STREAMS: Final = "__streams.errors.topic"
# Unless the broker has made the letter itself, the first one that has left its sign is believed.
# RabbitMQ is last, because a framework copies the deaths of earlier rounds into its letter.
WRITERS: Final = (
    Writer("kafka_dlt-original-topic", _SPRING, partial(_spring_kafka, "kafka_dlt-")),
    Writer("kafka_original-topic", _SPRING, partial(_spring_kafka, "kafka_")),
    Writer("x-original-topic", ("x-original-", "x-exception-"), _cloud_stream),
    Writer("__connect.errors.topic", ("__connect.errors.",), _connect),
    Writer(STREAMS, ("__streams.errors.",), _streams),
    Writer(
        _SHARE_GROUP,
        ("__dlq.errors.",),
        partial(_kafka, "__dlq.errors.", "", "message", "", "group"),
        "kafka",
        is_broker=True,
    ),
    Writer("dead-letter-reason", ("dead-letter-",), partial(_smallrye, "dead-letter-")),
    Writer("delayed-retry-reason", ("delayed-retry-",), partial(_smallrye, "delayed-retry-")),
    Writer(
        "reason_poisoned",
        ("reason_poisoned", "topic_poisoned", "handler_poisoned", "subscriber_poisoned"),
        _watermill,
    ),
    Writer("x-exception-stacktrace", ("x-original-", "x-exception-"), _spring_amqp),
    # Spring AMQP 4.2 writes the stack only if it is told to.
    Writer("x-original-routingKey", ("x-original-", "x-exception-"), _spring_amqp, "rabbitmq"),
    Writer("MT-Fault-ExceptionType", ("MT-Fault-", "MT-Reason", "MT-Host-"), _masstransit),
    # SQS takes ten attributes, so there MassTransit leaves out the type and the stack.
    Writer("MT-Fault-InputAddress", ("MT-Fault-", "MT-Reason", "MT-Host-"), _masstransit),
    Writer("NServiceBus.FailedQ", _NSERVICEBUS, _nservicebus),
    Writer(
        "ErrorCode ErrorMessage RequestID",
        ("ErrorCode", "ErrorMessage", "RequestID"),
        _lambda,
        "sqs",
    ),
    Writer("ERROR_CODE RULE_ARN", _EVENTBRIDGE, _eventbridge, "sqs"),
    Writer("ERROR_CODE SCHEDULE_ARN", _EVENTBRIDGE, _eventbridge, "sqs"),
    Writer("x-death", ("x-first-death-", "x-last-death-"), _rabbitmq, "rabbitmq", is_broker=True),
)
# The signs of those that copy all headers of a message to its letter. Names that people also choose
# for letters of their own, such as x-original-topic, promise nothing.
_COPY_HEADERS: Final = {
    "kafka": {
        *("kafka_dlt-original-topic", "kafka_original-topic", "__connect.errors.topic"),
        "reason_poisoned",
    },
    "rabbitmq": {"x-death", "x-original-routingKey", "MT-Fault-Message", "NServiceBus.FailedQ"},
}
# What RabbitMQ counts by itself, or would obey again: CC sends copies to other queues.
_OF_RABBITMQ: Final = ("x-death", "x-delivery-count", "x-acquired-count", "CC", "BCC")


@lru_cache(maxsize=256)
def _plan(
    broker: str, names: tuple[str, ...], is_recorded: bool
) -> tuple[Writer | None, tuple[int, ...]]:
    """Return who has written these headers, and the places of those that the message keeps."""
    present = set(names)
    writers = [w for w in WRITERS if present >= {*w.sign.split()} and w.broker in (None, broker)]
    # Kafka's headers are in the order in which they were added.
    signs = (name for name in reversed(names) if any(name == w.sign for w in writers))
    if is_recorded or next(signs, None) == _SHARE_GROUP:
        writers = [writer for writer in writers if writer.is_broker]
    own = tuple(beginning for writer in writers for beginning in writer.own)
    dropped = {MARKER, *(_OF_RABBITMQ if broker == "rabbitmq" else ())}
    kept = tuple(
        place
        for place, name in enumerate(names)
        if name not in dropped and not name.startswith(own)
    )
    return next(iter(writers), None), kept


def read(broker: str, letter: Letter, headers: Headers) -> tuple[Failure, Message]:
    """Return what is known of a letter's failure, and the message as it was before that."""
    message = letter.message
    names = tuple([name for name, _ in message.headers])
    plan = _plan if len(names) + len("".join(names)) < _CACHED_CHARACTERS else _plan.__wrapped__
    writer, kept = plan(broker, names, letter.is_recorded)
    failure = writer.read(headers) if writer else Failure()
    body = message.body
    if broker == "sqs" and not (writer or letter.is_recorded):
        failure, body = _nservicebus_on_sqs(headers, body)
    if said := letter.failure:
        known = {n: v for n in Failure.__slots__ if (v := getattr(failure, n)) is not None}
        failure = replace(said, **known)
    before = [message.headers[place] for place in kept]
    return failure, Message(body, message.key, before, message.properties)


def _nservicebus_on_sqs(headers: Headers, body: bytes | None) -> tuple[Failure, bytes | None]:
    """There its headers are JSON: in one attribute, or in an envelope that its endpoints expect."""
    with suppress(ValueError, LookupError, TypeError, AttributeError):
        if packed := headers.get("NServiceBus.AmazonSQS.Headers"):
            return _nservicebus(orjson.loads(packed)), body
        if body and b'"NServiceBus.FailedQ"' in body:
            envelope = orjson.loads(body)
            inner = envelope["Headers"]
            envelope["Headers"] = {n: v for n, v in inner.items() if not n.startswith(_NSERVICEBUS)}
            return _nservicebus(inner), orjson.dumps(envelope)
    return Failure(), body


def may_be_handwritten(failure: Failure, headers: Headers) -> bool:
    """Whether the consumer's own code may have written a letter: nobody else names an error.

    A share group names none, though it has written the letter.
    """
    return failure.type is None and _SHARE_GROUP not in headers


def ends_with_death(
    headers: Headers, routing_key: str | None, is_consumed: Callable[[str], bool]
) -> bool:
    """Whether a letter has come by the newest death of its x-death, and not from a framework.

    Both copy the headers of the other, so the death is believed unless something shows a later
    failure.

    :param routing_key: the one with which the letter has reached the source.
    :param is_consumed: whether a queue has consumers, and so does not only delay messages.
    """
    if not (deaths := _deaths(headers)):
        return False
    newest, keys = deaths[0], deaths[0].get("routing-keys")
    if text(newest.get("reason")) == "expired" and not is_consumed(text(newest.get("queue")) or ""):
        return False
    # Spring's republisher puts this before the key, unless it is given another.
    is_springs = routing_key == f"error.{text(headers.get('x-original-routingKey')) or ''}"
    if is_springs and not (isinstance(keys, list) and routing_key in keys):
        return False
    died_at = moment(newest.get("time")) or math.inf
    return not any((read(headers).time or 0) >= died_at for read in (_masstransit, _nservicebus))


def keeps_marker(broker: str, letter: Letter, headers: Headers) -> bool:
    """Whether a letter would have the marker, if its message had had one."""
    return letter.keeps_marker or any(sign in headers for sign in _COPY_HEADERS.get(broker, ()))


def is_mangled(body: bytes | None) -> bool:
    """Whether a body looks like binary data that was read as text, which replaces some bytes."""
    if not (body and "\ufffd".encode() in body and _CONTROL.search(body)):
        return False
    try:
        body.decode()
    except UnicodeDecodeError:
        return False
    return True


def is_gone(letter: Letter, headers: Headers) -> bool:
    """Whether the letter is only the news of a failure.

    A share group copies the record only if it is told to. Its letter must not become a tombstone.
    """
    message = letter.message
    return letter.is_gone or (message.body is message.key is None and _SHARE_GROUP in headers)
