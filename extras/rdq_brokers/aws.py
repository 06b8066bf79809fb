"""Opens the JSON in which Lambda and EventBridge Scheduler wrap a message that they give up.

What AWS says in attributes is read by formats.py. No content makes this raise.
"""

import json
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from rdq_brokers.adapter import Source
from rdq_brokers.formats import Headers, moment, text
from rdq_brokers.handwritten import members
from rdq_brokers.letters import Failure, Letter, Message

_MALFORMED: Final = (ValueError, LookupError, TypeError, AttributeError, RecursionError)


def read(
    source: Source, letter: Letter, headers: Headers, failure: Failure, message: Message
) -> Letter:
    """Move what AWS has wrapped around `message` to `failure`.

    Returns the letter, which names what AWS has invoked, and is gone if it lacks its message.
    """
    # The user's paths are into the whole body.
    has_paths = any(isinstance(path, str) and path[0] == "$" for path in source.fields.values())
    if source.broker != "sqs" or letter.is_recorded or has_paths:
        return letter
    if failure.type is None:
        with suppress(*_MALFORMED):
            return _of_lambda(letter, failure, message)
    elif target := text(headers.get("TARGET_ARN")):
        if "SCHEDULE_ARN" in headers:
            with suppress(*_MALFORMED):
                _of_scheduler(message)
        is_cut = text(headers.get("IS_PAYLOAD_TRUNCATED")) == "true"
        return replace(letter, is_gone=is_cut, summary={"target": target})
    return letter


def _of_scheduler(message: Message) -> None:
    """Its letter has the request that it has made, which for a queue is that of SendMessage."""
    request = json.loads(message.body or b"")
    if request.keys() - {"MessageGroupId"} == {"MessageBody", "QueueUrl"}:
        group = text(request.get("MessageGroupId"))
        message.body, message.key = (
            request["MessageBody"].encode(),
            group.encode() if group else None,
        )


def _of_lambda(letter: Letter, failure: Failure, message: Message) -> Letter:
    """Read the record of an on-failure destination. What raises has changed nothing."""
    if b"functionArn" not in (body := message.body or b""):
        return letter
    raw = _as_sent(body.decode())
    record = json.loads(raw)
    context = record["requestContext"]
    target, condition = text(context["functionArn"]), text(context["condition"])
    if not (target and condition) or condition == "Success":
        return letter
    # The record of a batch from Kinesis, DynamoDB or Kafka says only where the batch is.
    if (event := members(raw).get("requestPayload")) is not None:
        message.body = event.encode()
    # An event that was too old, or throttled, has no response. A crash may have no type.
    error = response if isinstance(response := record.get("responsePayload"), dict) else {}
    failure.type = text(error.get("errorType")) or condition
    failure.message = text(error.get("errorMessage"))
    failure.stack = _stack(error.get("stackTrace") or error.get("trace") or error.get("stack"))
    failure.time = moment(text(record.get("timestamp")))
    return replace(letter, is_gone=event is None, summary={"target": target})


def _as_sent(body: str) -> str:
    """Return what Lambda has sent, if it has reached the queue through a topic or an event bus."""
    match json.loads(body):
        case {"Type": "Notification", "Message": str(record)}:
            return record
        case {"source": "lambda", "detail": dict()}:
            return members(body)["detail"]
    return body


def _stack(frames: Any) -> str | None:
    """Most runtimes write a text for each frame, and Go an object."""
    if not isinstance(frames, list):
        return text(frames)
    lines = (
        frame.rstrip("\n") if isinstance(frame, str) else json.dumps(frame) for frame in frames
    )
    return "\n".join(lines) or None
