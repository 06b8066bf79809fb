"""Amazon SQS. `from` and `return_to` are names of queues, `url` is an optional endpoint, and
`client` has the arguments of a boto3 session. Without them, boto3 finds its credentials as usual.

A header's value is the attribute's type, a NUL, and its bytes. The key is the message group, and
the properties are the X-Ray trace header.
"""

import json
import math
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any, ClassVar

import boto3
from botocore.config import Config
from botocore.exceptions import (
    BotoCoreError,
    ClientError,
    ConnectTimeoutError,
    EndpointConnectionError,
)

from rdq_brokers.adapter import (
    BATCH_BYTES,
    BATCH_LETTERS,
    TIMEOUT,
    Finding,
    NotSent,
    Option,
    Progress,
    Rejected,
    Sighting,
    Source,
    Unconfirmed,
    Unread,
    Unroutable,
    Unsafe,
)
from rdq_brokers.letters import MARKER, Failure, Letter, Message, Outgoing

# The limits of SQS: for a message, and for a request.
MAX_ATTRIBUTES = 10
MAX_ENTRIES = 10
MAX_BYTES = 1_048_576
TEXT = re.compile("[\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]+")

SHORTEST_VISIBILITY = 3  # seconds; it must outlast the pause between two calls of `keep_alive`
REGION = re.compile(r"\bsqs(?:-fips)?\.([a-z]+(?:-[a-z]+)+-\d+)\.")
# Dual-stack endpoints and other partitions have domains of their own, but all name their region.
AT_AWS = re.compile(rf"{REGION.pattern}|amazonaws\.")
# The counts of AWS may miss a message for so long, or more; its imitations are exact.
BLIND_SECONDS = 60
# Codes that say nothing about the message or its queue: throttling, and our credentials.
PASSING = re.compile("Throttl|OverLimit|Expired|Token|Signature|InvalidSecurity|UnrecognizedClient")

Json = dict[str, Any]


class Broker:
    IS_LOG: ClassVar[bool] = False
    OPTIONS: ClassVar[Mapping[str, Option]] = {}

    def __init__(self, source: Source) -> None:
        self._source = source
        region = {"region_name": found[1]} if (found := REGION.search(source.url)) else {}
        # A retry inside the client could send a message twice in one attempt.
        config = Config(
            connect_timeout=TIMEOUT, read_timeout=TIMEOUT, retries={"total_max_attempts": 1}
        )
        session = boto3.Session(**{**region, **source.client})
        self._sqs = session.client("sqs", endpoint_url=source.url or None, config=config)
        self._urls: dict[str, str] = {}
        self._visibility = SHORTEST_VISIBILITY
        self._extended_at = -math.inf
        self._empty_at: dict[str, int] = {}
        self._alive_at: dict[str, float] = {}

    def check(self) -> list[Finding]:
        name = self._source.from_
        if (queue := self._find(name)) is None:
            return [Finding(f"there is no queue {name}, or no right to read it", is_fatal=True)]
        self._visibility = max(int(queue["VisibilityTimeout"]), SHORTEST_VISIBILITY)
        texts = [text for to in self._source.destinations for text in self._doubts(to, queue)]
        if queue.get("RedrivePolicy"):
            texts.append(
                f"the queue {name} has a redrive policy itself, which moves letters away"
                " when the intake restarts: remove it"
            )
        return [Finding(text) for text in texts]

    def _doubts(self, name: str, source: Json) -> Iterator[str]:
        if (queue := self._find(name)) is None:
            yield f"there is no queue {name} to return messages to, or no right to use it"
            return
        policy = json.loads(queue.get("RedrivePolicy") or "{}")
        if policy.get("deadLetterTargetArn") != source["QueueArn"]:
            yield (
                f"the redrive policy of {name} does not name {self._source.from_}: unless its"
                " consumers send failures there, each returned message is presumed a success"
            )
            return
        seconds = int(queue["VisibilityTimeout"]) * int(policy["maxReceiveCount"])
        seconds += int(queue["DelaySeconds"])
        if seconds >= self._source.window:
            yield f"a message needs {seconds} seconds to fail in {name}: make `window` longer"

    def peek(self, count: int) -> list[Letter]:
        if self._attributes(name := self._source.from_).get("RedrivePolicy"):
            raise Unsafe(f"{name} has a redrive policy, for which a look counts as a failure")
        letters = self.receive(1)
        self._for_each(self._sqs.change_message_visibility_batch, letters, VisibilityTimeout=0)
        return letters

    def receive(self, wait: float) -> list[Letter]:
        letters: list[Letter] = []
        size = 0
        # The first letters must not become visible again while the batch is filled.
        until = time.monotonic() + min(self._visibility / 3, TIMEOUT)
        while len(letters) < BATCH_LETTERS and size < BATCH_BYTES:
            found = self._sqs.receive_message(
                QueueUrl=self._url(self._source.from_),
                MaxNumberOfMessages=MAX_ENTRIES,
                MessageAttributeNames=["All"],
                MessageSystemAttributeNames=["All"],
                VisibilityTimeout=self._visibility,
                WaitTimeSeconds=0 if letters else math.ceil(min(wait, TIMEOUT / 2)),
            ).get("Messages", [])
            letters += map(_letter, found)
            size += sum(_size(one["Body"], one.get("MessageAttributes", {})) for one in found)
            if len(found) < MAX_ENTRIES or time.monotonic() > until:
                break
        return letters

    def acknowledge(self, letters: Sequence[Letter]) -> None:
        for failed in self._for_each(self._sqs.delete_message_batch, letters):
            # With a stale receipt, the letter has passed to another reader.
            if failed["Code"] != "ReceiptHandleIsInvalid" and not _has_expired(failed):
                raise RuntimeError(f"SQS did not delete a letter: {_words(failed)}")

    def keep_alive(self, held: Sequence[Letter]) -> None:
        if time.monotonic() - self._extended_at >= self._visibility / 3:
            self._extended_at = time.monotonic()
            # SQS refuses after twelve hours. The letter is then delivered again, and is known.
            call = self._sqs.change_message_visibility_batch
            self._for_each(call, held, VisibilityTimeout=self._visibility)

    def _for_each(self, call: Any, letters: Sequence[Letter], **more: int) -> list[Json]:
        """Make a call about the receipts of letters, and return the entries that failed."""
        failed = []
        for start in range(0, len(letters), MAX_ENTRIES):
            entries = [
                {"Id": str(n), "ReceiptHandle": letter.receipt, **more}
                for n, letter in enumerate(letters[start : start + MAX_ENTRIES])
            ]
            answer = call(QueueUrl=self._url(self._source.from_), Entries=entries)
            failed += answer.get("Failed", [])
        return failed

    def send(self, messages: Sequence[Outgoing]) -> list[NotSent | None]:
        outcomes: dict[str, NotSent | None] = {}
        untried = Rejected("an earlier request to SQS had no answer")
        ordered = sorted(messages, key=lambda outgoing: outgoing.destination)
        try:
            for name, group in groupby(ordered, key=lambda outgoing: outgoing.destination):
                self._send_to(name, list(group), outcomes)
        except BotoCoreError as error:
            untried = Rejected(str(error))
        return [outcomes.get(outgoing.marker, untried) for outgoing in messages]

    def _send_to(
        self, name: str, messages: list[Outgoing], outcomes: dict[str, NotSent | None]
    ) -> None:
        """Note the outcome of each message under its marker. Raises if SQS does not answer."""
        try:
            limit = int(self._attributes(name)["MaximumMessageSize"])
        except ClientError as error:
            refusal = _refusal(name, error, unknown=Rejected)
            outcomes.update((outgoing.marker, refusal) for outgoing in messages)
            return
        entries = []
        for n, outgoing in enumerate(messages):
            outgoing.locator = {"awaits": f"{name} to be empty once: SQS shows no single message"}
            try:
                entries.append({"Id": str(n), **_entry(outgoing, limit)})
            except Unroutable as error:
                outcomes[outgoing.marker] = error
        for request in _requests(entries):
            markers = {entry["Id"]: messages[int(entry["Id"])].marker for entry in request}
            try:
                answer = self._sqs.send_message_batch(QueueUrl=self._url(name), Entries=request)
            except ClientError as error:
                outcomes.update(dict.fromkeys(markers.values(), _refusal(name, error, Unconfirmed)))
                continue
            except BotoCoreError as error:
                if not isinstance(error, EndpointConnectionError | ConnectTimeoutError):
                    outcomes.update(dict.fromkeys(markers.values(), Unconfirmed(str(error))))
                raise
            outcomes.update((markers[one["Id"]], None) for one in answer.get("Successful", []))
            for failed in answer.get("Failed", []):
                kind = _kind(failed["Code"], failed["SenderFault"], Unconfirmed)
                outcomes[markers[failed["Id"]]] = kind(f"{name}: {_words(failed)}")

    def backlog(self) -> Progress:
        return Progress(lag=sum(_counts(self._attributes(self._source.from_))))

    def consumer(self, destination: str) -> Progress | None:
        """SQS has no offsets, so time stands in: all is read that was sent before it was empty."""
        now = time.monotonic_ns()
        if (queue := self._find(destination)) is None:
            return None
        waiting, held = _counts(queue)
        if not waiting:
            self._empty_at[destination] = now
        if held or not waiting:
            self._alive_at[destination] = now
        # Between two polls, a healthy consumer also holds nothing while messages wait.
        elif now - self._alive_at.get(destination, -math.inf) > self._source.window / 10 * 1e9:
            return None
        return Progress(waiting + held, {0: now}, {0: self._empty_at.get(destination, 0)})

    def locate(self, destination: str, messages: Sequence[Unread]) -> list[Sighting]:
        if (queue := self._find(destination)) is None:
            return [Sighting(is_passed=True, is_kept=False)] * len(messages)
        (waiting, held), retention = _counts(queue), int(queue["MessageRetentionPeriod"]) - TIMEOUT
        # A message that is held may expire before it has failed often enough to come back.
        oldest = retention - self._source.window if held else retention
        blind = BLIND_SECONDS if AT_AWS.search(self._sqs.meta.endpoint_url) else 0
        # Past the retention it is gone, and a busy queue does not say whether it was read.
        return [
            Sighting(
                (not waiting and blind <= m.age < oldest) or m.age >= retention, m.age < retention
            )
            for m in messages
        ]

    def close(self) -> None:
        self._sqs.close()

    def _url(self, name: str) -> str:
        if name not in self._urls:
            self._urls[name] = self._sqs.get_queue_url(QueueName=name)["QueueUrl"]
        return self._urls[name]

    def _attributes(self, name: str) -> Json:
        answer = self._sqs.get_queue_attributes(QueueUrl=self._url(name), AttributeNames=["All"])
        return dict(answer["Attributes"])

    def _find(self, name: str) -> Json | None:
        try:
            return self._attributes(name)
        except ClientError as error:
            if isinstance(_refusal(name, error, Rejected), Unroutable):
                return None
            raise


def _letter(received: Json) -> Letter:
    system = received.get("Attributes", {})
    # Attributes are a map, whose order may change from one delivery to the next.
    attributes = sorted(received.get("MessageAttributes", {}).items())
    group, arn = system.get("MessageGroupId"), system.get("DeadLetterQueueSourceArn")
    return Letter(
        Message(
            body=_bytes(received["Body"]),
            key=None if group is None else _bytes(group),
            headers=[(name, _bytes(a["DataType"]) + b"\0" + _value(a)) for name, a in attributes],
            properties=_bytes(system.get("AWSTraceHeader", "")),
        ),
        position=received["MessageId"],
        # In a standard queue, this is when the message was first sent: the time of its failure is
        # not recorded.
        time=int(system["SentTimestamp"]) / 1000,
        receipt=received["ReceiptHandle"],
        readable={name: _value(attribute) for name, attribute in attributes},
        failure=Failure(type="maxReceiveCount", origin=arn.rpartition(":")[2]) if arn else None,
        is_recorded=bool(arn),
        keeps_marker=bool(arn),
    )


def _entry(outgoing: Outgoing, limit: int) -> Json:
    """Make an entry for SendMessageBatch. A bad one could make SQS refuse its neighbours too."""
    message = outgoing.message
    body = _text(message.body, "the payload")
    attributes = {name: _attribute(name, value or b"") for name, value in message.headers}
    if len(message.headers) > min(len(attributes), MAX_ATTRIBUTES):
        raise Unroutable(f"SQS takes at most {MAX_ATTRIBUTES} attributes, with different names")
    if (size := _size(body, attributes)) > limit:
        raise Unroutable(f"the message has {size} bytes, and {outgoing.destination} takes {limit}")
    marked = {**attributes, MARKER: {"DataType": "String", "StringValue": outgoing.marker}}
    has_room = len(marked) <= MAX_ATTRIBUTES and _size(body, marked) <= limit
    entry: Json = {"MessageBody": body, "MessageAttributes": marked if has_room else attributes}
    if message.key is not None:
        entry["MessageGroupId"] = _text(message.key, "the message group")
    if outgoing.destination.endswith(".fifo"):
        if message.key is None:
            raise Unroutable(f"the message has no group, which {outgoing.destination} requires")
        # SQS would confirm and drop a message with an id, or a body, that it has seen lately.
        entry["MessageDeduplicationId"] = outgoing.marker
    if message.properties:
        trace = {"DataType": "String", "StringValue": _text(message.properties, "the trace header")}
        entry["MessageSystemAttributes"] = {"AWSTraceHeader": trace}
    return entry


def _requests(entries: list[Json]) -> Iterator[list[Json]]:
    request: list[Json] = []
    total = 0
    for entry in entries:
        size = _size(entry["MessageBody"], entry["MessageAttributes"])
        if request and (len(request) == MAX_ENTRIES or total + size > MAX_BYTES):
            yield request
            request, total = [], 0
        request.append(entry)
        total += size
    if request:
        yield request


def _attribute(name: str, encoded: bytes) -> Json:
    data_type, _, value = encoded.partition(b"\0")
    attribute = {"DataType": _text(data_type, f"the type of {name}")}
    if data_type.startswith(b"Binary"):
        return {**attribute, "BinaryValue": value}
    return {**attribute, "StringValue": _text(value, f"the attribute {name}")}


def _value(attribute: Json) -> bytes:
    return attribute.get("BinaryValue") or _bytes(attribute.get("StringValue", ""))


def _bytes(text: str) -> bytes:
    return text.encode(errors="surrogatepass")


def _text(data: bytes | None, what: str) -> str:
    if not TEXT.fullmatch(text := (data or b"").decode(errors="surrogateescape")):
        raise Unroutable(
            f"SQS cannot carry {what}: it takes only UTF-8 text that is not empty, and has no"
            " control character but tab and line ends"
        )
    return text


def _size(body: str, attributes: Json) -> int:
    parts = (_bytes(name + a["DataType"]) + _value(a) for name, a in attributes.items())
    return len(_bytes(body)) + sum(map(len, parts))


def _counts(queue: Json) -> tuple[int, int]:
    prefix = "ApproximateNumberOfMessages"
    return int(queue[prefix]) + int(queue[prefix + "Delayed"]), int(queue[prefix + "NotVisible"])


def _kind(code: str, is_our_fault: bool, unknown: type[NotSent]) -> type[NotSent]:
    return Rejected if PASSING.search(code) else Unroutable if is_our_fault else unknown


def _refusal(name: str, error: Any, unknown: type[NotSent]) -> NotSent:
    status = error.response["ResponseMetadata"]["HTTPStatusCode"]
    code = "Throttled" if status == 429 else error.response["Error"].get("Code") or ""
    return _kind(code, status < 500, unknown)(f"{name}: {error}")


def _has_expired(failed: Json) -> bool:
    """FIFO queues have no code of their own for a stale receipt."""
    return "receipt handle has expired" in failed.get("Message", "")


def _words(failed: Json) -> str:
    return f"{failed['Code']}: {failed.get('Message', '')}"
