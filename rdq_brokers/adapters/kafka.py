"""Apache Kafka, through confluent-kafka.

The intakes of a source are one consumer group, which commits an offset only after PostgreSQL has
committed the letter. A log hands out no single messages, so whether the source and the destinations
have been read is told from the offsets of their groups.
"""

import time
from collections import deque
from collections.abc import Mapping, Sequence
from concurrent import futures
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from operator import methodcaller
from typing import Any, ClassVar

import confluent_kafka as kafka
from confluent_kafka import KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import (  # type: ignore[attr-defined]
    AdminClient,
    ConfigResource,
    OffsetSpec,
    ResourceType,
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
    Source,
    Unconfirmed,
    Unroutable,
)
from rdq_brokers.letters import MARKER, Failure, Letter, Message, Outgoing

# What keeps letters from being lost or made up. `client` cannot change it.
FIXED = {
    "acks": "all",
    "allow.auto.create.topics": False,
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
    "enable.partition.eof": True,
    "isolation.level": "read_committed",
}
# The library would write to stderr, past the loop's removal of credentials.
COMMON = {"client.id": "rdq", "log_level": 0}
CONSUMER = {
    # By default the library prefetches 100,000 records, and rests for a second when it has enough.
    "queued.min.messages": 10 * BATCH_LETTERS,
    "queued.max.messages.kbytes": BATCH_BYTES // 1024,
    "fetch.queue.backoff.ms": 10,
}
# For so long a killed intake keeps its partitions. In the newer protocol the broker decides it.
CLASSIC_SESSION = {"session.timeout.ms": 10_000}
PRODUCER = {
    "partitioner": "murmur2_random",  # as in Java
    "enable.idempotence": True,
    "delivery.timeout.ms": int(TIMEOUT * 1000),
    # The topic's limit decides. It applies to a batch, which this library never splits.
    "message.max.bytes": 100_000_000,
    "batch.size": 16_384,
}
# How long the groups of a destination are remembered, and how fast they are searched at most.
GROUPS_SECONDS = 60.0
GROUPS_PER_SECOND = 50
HEADERS_LOST = b"headers lost"
NEVER_ACCEPTED = {
    KafkaError.INVALID_RECORD,
    KafkaError.MSG_SIZE_TOO_LARGE,
    KafkaError.RECORD_LIST_TOO_LARGE,
    KafkaError.TOPIC_AUTHORIZATION_FAILED,
    KafkaError.TOPIC_EXCEPTION,
    KafkaError.UNKNOWN_TOPIC_OR_PART,
    KafkaError._UNKNOWN_TOPIC,
}
UNREACHABLE = {KafkaError._ALL_BROKERS_DOWN, KafkaError._AUTHENTICATION}
# For a name that is not UTF-8, headers() sets an exception and yet returns a list with a hole. The
# interpreter does not notice that in a hot call, and crashes. A call from C always raises.
_headers = methodcaller("headers")


@dataclass(slots=True)
class Receipt:
    partition: int
    next_offset: int


class Broker:
    OPTIONS: ClassVar[Mapping[str, Option]] = {
        "allow_compacted": Option(bool, False),
        "consumer_groups": Option(list, ()),
    }

    def __init__(self, source: Source) -> None:
        self._source = source
        self._group = source.client.get("group.id", f"rdq-{source.name}")
        self._cluster = Cluster(self._settings({}))
        self._topic_id = self._cluster.topic(source.from_).topic_id
        self._producer = kafka.Producer(self._settings(PRODUCER))
        is_classic = source.client.get("group.protocol", "classic") == "classic"
        own = {"group.id": self._group, **CONSUMER, **(CLASSIC_SESSION if is_classic else {})}
        self._consumer = kafka.Consumer(self._settings(own))
        self._is_subscribed = False
        self._paused: set[TopicPartition] = set()
        self._early: deque[Letter] = deque()
        # By partition: the newest letter that is unacknowledged, and how far all is in PostgreSQL.
        self._newest: dict[int, Receipt] = {}
        self._done: dict[int, int] = {}
        self._found: dict[str, tuple[float, list[str]]] = {}

    def check(self) -> list[Finding]:
        findings = [
            Finding(f"rdq sets {name} itself: remove it from client", is_fatal=True)
            for name in FIXED
            if name in self._source.client
        ]
        with suppress(Unroutable):  # reading needs no right to see the configuration
            if self._cluster.is_compacted(topic := self._source.from_):
                advice = "set its cleanup.policy to delete"
                findings.append(Finding(f"{topic} is compacted, which drops letters: {advice}"))
        for topic in dict.fromkeys(self._source.destinations):
            try:
                self._partitions(topic)
            except Unroutable as refusal:
                findings.append(Finding(str(refusal)))
                continue
            if len(groups := self._cluster.readers(topic, self._cluster.groups())) > 1:
                text = f"the groups {', '.join(groups)} all get what is returned to {topic}"
                findings.append(Finding(f"{text}: return to a retry topic that only one reads"))
        return findings

    def receive(self, wait: float) -> list[Letter]:
        if not self._is_subscribed:
            self._consumer.subscribe([self._source.from_])
            self._is_subscribed = True
        if self._paused:
            self._consumer.resume(list(self._paused))
            self._paused.clear()
        letters: list[Letter] = []
        size = 0
        while len(letters) < BATCH_LETTERS and size < BATCH_BYTES:
            letter = self._early.popleft() if self._early else self._poll(0 if letters else wait)
            if letter is None:
                break
            letters.append(letter)
            size += _size(letter.message)
        return letters

    def acknowledge(self, letters: Sequence[Letter]) -> None:
        offsets = {}
        for letter in letters:
            receipt, partition = letter.receipt, letter.receipt.partition
            offsets[partition] = receipt.next_offset
            if self._newest.get(partition) is receipt:
                del self._newest[partition]
        self._done.update(offsets)
        self._commit(offsets)

    def keep_alive(self, held: Sequence[Letter]) -> None:
        # A member that does not poll holds up every rebalance, until its group expels it.
        if assigned := self._consumer.assignment():
            self._consumer.pause(assigned)
            self._paused.update(assigned)
        # A partition that is assigned during this poll is not paused yet.
        if letter := self._poll(0):
            self._early.append(letter)

    def send(self, messages: Sequence[Outgoing]) -> list[NotSent | None]:
        partitions: dict[str, int | NotSent] = {}
        for topic in {outgoing.destination for outgoing in messages}:
            try:
                partitions[topic] = self._partitions(topic)
            except Unroutable as refusal:
                partitions[topic] = refusal
            except (KafkaException, OSError) as error:
                partitions[topic] = Rejected(str(error))
        results: list[NotSent | None] = [Unconfirmed("Kafka has not answered")] * len(messages)

        def report(index: int, error: KafkaError | None, _: object = None) -> None:
            results[index] = None if error is None else _not_sent(error)

        for index, outgoing in enumerate(messages):
            message, count = outgoing.message, partitions[outgoing.destination]
            if isinstance(count, NotSent):
                results[index] = count
            elif message.properties == HEADERS_LOST:
                results[index] = Unroutable("the record's headers could not be read")
            else:
                # Without a timestamp it gets the present. Its old one could be past the retention.
                try:
                    self._producer.produce(
                        outgoing.destination,
                        message.body,
                        message.key,
                        outgoing.partition if outgoing.partition in range(count) else -1,  # type: ignore[arg-type]
                        headers=[*message.headers, (MARKER, outgoing.marker.encode())],
                        on_delivery=partial(report, index),
                    )
                except BufferError as error:
                    results[index] = Rejected(str(error))
                except KafkaException as error:
                    if error.args[0].code() not in NEVER_ACCEPTED:
                        raise
                    report(index, error.args[0])
        if self._producer.flush(TIMEOUT + 2):
            raise TimeoutError("Kafka has not confirmed the records")
        return results

    def backlog(self) -> Progress:
        progress = self._cluster.progress(self._same_topic(), [self._group])
        # Commits fail during a rebalance, and no letter may follow whose commit makes up for it.
        if behind := {p: o for p, o in self._done.items() if o > progress.acknowledged.get(p, o)}:
            self._commit(behind)
        return progress

    def consumer(self, destination: str) -> Progress | None:
        try:
            topic = self._cluster.topic(destination)
        except Unroutable:
            return None
        groups = self._groups(destination)
        if groups and self._cluster.are_alive(groups):
            return self._cluster.progress(topic, groups)
        return None

    def close(self) -> None:
        self._producer.purge()
        self._consumer.close()

    def _settings(self, defaults: Mapping[str, Any]) -> dict[str, Any]:
        address = {"bootstrap.servers": self._source.url}
        return {**COMMON, **defaults, **self._source.client, **FIXED, **address}

    def _poll(self, wait: float) -> Letter | None:
        while (record := self._consumer.poll(wait)) is not None:
            partition, offset, error = record.partition(), record.offset(), record.error()
            if error is not None and error.code() != KafkaError._PARTITION_EOF:
                raise KafkaException(error)
            assert partition is not None
            assert offset is not None
            if error is None:
                receipt = self._newest[partition] = Receipt(partition, offset + 1)
                return _letter(record, receipt)
            # A log may end in aborted records and the markers of transactions, which are never
            # delivered. Unless the group passes them, the source looks unread for good.
            if partition in self._newest:
                self._newest[partition].next_offset = offset
            else:
                self._done[partition] = offset
            wait = 0
        return None

    def _commit(self, offsets: Mapping[int, int]) -> None:
        topic = self._same_topic().name
        mine = {assigned.partition for assigned in self._consumer.assignment()}
        if owned := [
            TopicPartition(topic, p, offset) for p, offset in offsets.items() if p in mine
        ]:
            self._consumer.commit(offsets=owned, asynchronous=True)

    def _same_topic(self) -> Any:
        """Describe the source. If it was created again, our offsets would skip its letters."""
        topic = self._cluster.topic(self._source.from_)
        if str(topic.topic_id) != str(self._topic_id):
            raise ConnectionError(f"the topic {topic.name} was deleted and created again")
        return topic

    def _partitions(self, destination: str) -> int:
        """Count the partitions of a destination, if it is safe to send there."""
        count = len(self._cluster.topic(destination).partitions)
        if not self._source.options["allow_compacted"] and self._cluster.is_compacted(destination):
            raise Unroutable(
                f"{destination} is compacted, so a returned record would replace newer ones of its"
                " key: return to a retry topic, or set allow_compacted = true"
            )
        return count

    def _groups(self, destination: str) -> Sequence[str]:
        """Name the groups that have to be silent. The search takes a request for each group."""
        until, groups = self._found.get(destination, (0.0, []))
        if until <= time.monotonic():
            among = self._source.options["consumer_groups"] or self._cluster.groups()
            groups = self._cluster.readers(destination, among)
            pause = max(GROUPS_SECONDS if groups else 0, len(among) / GROUPS_PER_SECOND)
            self._found[destination] = (time.monotonic() + pause, groups)
        return groups


class Cluster:
    """Questions about topics and groups. Each raises Unroutable if a topic is missing or barred."""

    def __init__(self, settings: Mapping[str, Any]) -> None:
        self._errors: deque[KafkaError] = deque(maxlen=10)
        reporting: dict[str, Any] = {**settings, "error_cb": self._errors.append}
        self._admin = AdminClient(reporting)

    def topic(self, name: str) -> Any:
        asked = self._admin.describe_topics(kafka.TopicCollection([name]))
        return self._answer(asked[name], f"the topic {name}")

    def is_compacted(self, topic: str) -> bool:
        [asked] = self._admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]).values()
        settings = self._answer(asked, f"the cleanup.policy of {topic}")
        return "compact" in settings["cleanup.policy"].value

    def groups(self) -> list[str]:
        listed = self._answer(self._admin.list_consumer_groups())
        if listed.errors:
            raise KafkaException(listed.errors[0])
        return [group.group_id for group in listed.valid]

    def readers(self, topic: str, among: Sequence[str]) -> list[str]:
        """Name those of the groups that have offsets in a topic."""
        return sorted(group for group, at in self._committed(topic, among).items() if at)

    def are_alive(self, groups: Sequence[str]) -> bool:
        """Say whether all have members. One that assigns partitions by itself never has any."""
        described = map(self._answer, self._admin.describe_consumer_groups(list(groups)).values())
        return all(group.members or group.is_simple_consumer_group for group in described)

    def progress(self, topic: Any, groups: Sequence[str]) -> Progress:
        """Say how far the slowest of the groups is. What retention has deleted counts as read."""
        committed = self._committed(topic.name, groups).values()
        # The ends include open transactions, in or behind which a comeback may wait.
        starts, ends = (self._offsets(topic, at) for at in (OffsetSpec.earliest, OffsetSpec.latest))
        read = {p: max(at, min(group.get(p, 0) for group in committed)) for p, at in starts.items()}
        return Progress(sum(max(ends[p] - read[p], 0) for p in ends), ends, read)

    def _committed(self, topic: str, groups: Sequence[str]) -> dict[str, dict[int, int]]:
        asked = {}
        for group in groups:  # a request takes only one
            request = [kafka.ConsumerGroupTopicPartitions(group)]
            asked.update(self._admin.list_consumer_group_offsets(request))
        answers = {group: self._answer(future).topic_partitions for group, future in asked.items()}
        return {
            group: {at.partition: at.offset for at in found if at.topic == topic and at.offset >= 0}
            for group, found in answers.items()
        }

    def _offsets(self, topic: Any, spec: Any) -> dict[int, int]:
        request = {TopicPartition(topic.name, p.id): spec() for p in topic.partitions}
        level = kafka.IsolationLevel.READ_UNCOMMITTED
        asked = self._admin.list_offsets(request, isolation_level=level)
        return {at.partition: self._answer(future).offset for at, future in asked.items()}

    def _answer(self, future: "futures.Future[Any]", subject: str = "") -> Any:
        """Wait for an answer. The library would only time out, and tell a callback the reason."""
        self._admin.poll(0)
        deadline = time.monotonic() + TIMEOUT
        while not futures.wait([future], 0.1).done:
            self._admin.poll(0)
            if time.monotonic() > deadline or any(e.code() in UNREACHABLE for e in self._errors):
                causes = [e for e in self._errors if e.code() != KafkaError._ALL_BROKERS_DOWN]
                raise ConnectionError(causes[-1].str() if causes else "no broker answers")
        self._errors.clear()
        try:
            return future.result()
        except KafkaException as error:
            if subject and error.args[0].code() in NEVER_ACCEPTED:
                raise Unroutable(f"cannot find {subject}: {error.args[0].str()}") from None
            raise


def _letter(record: Any, receipt: Receipt) -> Letter:
    kind, milliseconds = record.timestamp()
    letter = Letter(
        Message(record.value(), record.key()),
        position=f"{record.topic()}/{receipt.partition}/{record.offset()}",
        time=None
        if kind == kafka.TIMESTAMP_NOT_AVAILABLE or milliseconds < 0
        else milliseconds / 1000,
        receipt=receipt,
    )
    try:
        letter.message.headers = _headers(record) or ()
    except (SystemError, UnicodeDecodeError):
        letter.message.properties = HEADERS_LOST
        letter.failure = Failure("UnreadableHeaders", "the name of a header is not UTF-8")
    return letter


def _size(message: Message) -> int:
    headers = sum(len(name) + len(value or b"") for name, value in message.headers)
    return len(message.body or b"") + len(message.key or b"") + headers


def _not_sent(error: KafkaError) -> NotSent:
    if error.code() in NEVER_ACCEPTED:
        return Unroutable(error.str())
    if error.code() == KafkaError._INVALID_DIFFERENT_RECORD:  # another one of its batch was
        return Rejected(error.str())
    return Unconfirmed(error.str())
