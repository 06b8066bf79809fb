"""Apache Kafka, through confluent-kafka.

The intakes of a source are one consumer group, which commits an offset only after PostgreSQL has
committed the letter. A log hands out no single messages, so whether the source and the destinations
have been read is told from the offsets of their groups.
"""

import re
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from operator import methodcaller
from typing import Any, ClassVar

import confluent_kafka as kafka
from confluent_kafka import KafkaError, KafkaException, TopicPartition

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
)
from rdq_brokers.adapters.kafka.cluster import (
    END,
    NEVER_ACCEPTED,
    START,
    Cluster,
    Partition,
)
from rdq_brokers.adapters.kafka.groups import Failed, Groups, summary_of
from rdq_brokers.adapters.kafka.reader import READER, Reader
from rdq_brokers.letters import MARKER, Absent, Failure, Letter, Message, Outgoing, Place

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
    # A record may fit its topic only compressed. Every client reads gzip; KafkaJS nothing else.
    "compression.type": "gzip",
    "enable.idempotence": True,
    "delivery.timeout.ms": int(TIMEOUT * 1000),
    # The topic's limit decides. It applies to a batch, which this library never splits.
    "message.max.bytes": 100_000_000,
    "batch.size": 16_384,
}
# Kafka Connect and Streams give a letter the time of its record, and not that of the failure.
KEEP_THE_TIME = {"__connect.errors.topic", "__streams.errors.topic"}
# So `start_at` must look at each older record, and does so for this long at a time.
SKIP_SECONDS = 1.0
DEAD_SUFFIX = re.compile(r"[._-](dlq|dlt|dead([._-]?letters?)?|errors?|failed)$", re.I)
HEADERS_LOST = b"headers lost"
# For a name that is not UTF-8, headers() sets an exception and yet returns a list with a hole. The
# interpreter does not notice that in a hot call, and crashes. A call from C always raises.
_headers = methodcaller("headers")


@dataclass(slots=True)
class Receipt:
    partition: Partition
    next_offset: int


class Broker:
    IS_LOG: ClassVar[bool] = True
    OPTIONS: ClassVar[Mapping[str, Option]] = {
        "allow_changed": Option(bool, False),
        "allow_compacted": Option(bool, False),
        "allow_fan_out": Option(bool, False),
        "allow_tombstones": Option(bool, False),
        "consumer_groups": Option(list, ()),
        "start_at": Option(datetime),
    }

    def __init__(self, source: Source) -> None:
        self._source = source
        self._group = source.client.get("group.id", f"rdq-{source.name}")
        self._cluster = Cluster(self._settings({}))
        self._topic_ids: dict[str, str] = {}
        self._topics = [self._same_topic(name).name for name in self._names()]
        self._producer = kafka.Producer(self._settings(PRODUCER))
        is_classic = source.client.get("group.protocol", "classic") == "classic"
        own = {"group.id": self._group, **CONSUMER, **(CLASSIC_SESSION if is_classic else {})}
        self._consumer = kafka.Consumer(self._settings(own))
        self._groups = Groups(source, self._cluster)
        reader = self._settings({"group.id": self._group}) | READER
        self._reader = Reader(self._cluster, partial(kafka.Consumer, reader))
        self._subscribed: list[str] = []
        self._paused: set[TopicPartition] = set()
        self._early: deque[Letter] = deque()
        # By partition: the newest letter that is unacknowledged, and how far all is in PostgreSQL.
        self._newest: dict[Partition, Receipt] = {}
        self._done: dict[Partition, int] = {}
        # By partition: where `start_at` lets it begin, and the time of its latest letter.
        self._firsts: dict[Partition, int] = {}
        self._times: dict[Partition, float] = {}
        self._empty_at = 0.0
        # By partition: the offset that is read next.
        self._positions: dict[Partition, int] = {}
        # The topics in which `start_at` has met letters that do not say when they failed.
        self._undated: set[str] = set()

    def check(self) -> list[Finding]:
        findings = [
            Finding(f"rdq sets {name} itself: remove it from client", is_fatal=True)
            for name in FIXED
            if name in self._source.client
        ]
        self._topics = self._names()
        if not self._topics:
            findings.append(Finding(f"no topic matches {self._source.from_}", is_fatal=True))
        for topic in self._topics:
            with suppress(Unroutable):  # reading needs no right to see the configuration
                if self._cluster.is_compacted(topic):
                    advice = "set its cleanup.policy to delete"
                    findings.append(Finding(f"{topic} is compacted, which drops letters: {advice}"))
        for topic in self._source.destinations:
            try:
                self._partitions(topic)
            except Unroutable as refusal:
                findings.append(Finding(str(refusal)))
        findings += [
            Finding(
                f"start_at does not skip the letters of Kafka Connect or Streams in {topic}, which"
                " have the time of their record: some may have failed, or been replayed, before it"
            )
            for topic in sorted(self._undated)
        ]
        return [*findings, *self._groups.check()]

    def awaited_groups(self) -> list[str]:
        return self._groups.awaited_for_all()

    def peek(self, count: int) -> list[Letter]:
        self._firsts, progress = self._first_offsets(), self.backlog()
        self._positions = dict(progress.acknowledged)
        # Without joining the group, so that running intakes keep their partitions.
        self._consumer.assign([TopicPartition(*p, at) for p, at in self._positions.items()])
        letters: list[Letter] = []
        deadline = time.monotonic() + TIMEOUT
        while len(letters) < count and time.monotonic() < deadline:
            if all(self._positions[p] >= end for p, end in progress.ends.items()):
                break
            letters += filter(None, [self._poll(0.1)])
        return letters

    def receive(self, wait: float) -> list[Letter]:
        if self._subscribed != self._topics:
            self._firsts = self._first_offsets()
            self._consumer.subscribe(self._topics)
            self._subscribed = self._topics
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

    def records_at(self, places: Sequence[Place]) -> dict[Place, Letter | Absent]:
        found = self._reader.read(places)
        return {at: r if isinstance(r, Absent) else _letter(r, None) for at, r in found.items()}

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
        failed = [Failed.of(each.message, each.group, each.summary) for each in messages]
        locators: dict[tuple[str, Failed], Callable[[Any], dict[str, Any]]] = {}
        for topic in {outgoing.destination for outgoing in messages}:
            try:
                partitions[topic] = self._partitions(topic)
                for group in {
                    f for f, m in zip(failed, messages, strict=True) if m.destination == topic
                }:
                    locators[topic, group] = self._locator(topic, group)
            except Unroutable as refusal:
                partitions[topic] = refusal
            except (KafkaException, OSError) as error:
                partitions[topic] = Rejected(str(error))
        results: list[NotSent | None] = [Unconfirmed("Kafka has not answered")] * len(messages)

        def report(index: int, error: KafkaError | None, record: Any = None) -> None:
            results[index] = None if error is None else _not_sent(error)
            if error is None:
                messages[index].locator = locators[record.topic(), failed[index]](record)

        for index, outgoing in enumerate(messages):
            count = partitions[outgoing.destination]
            if isinstance(count, NotSent):
                results[index] = count
            elif outgoing.message.properties == HEADERS_LOST:
                results[index] = Unroutable("the record's headers could not be read")
            else:
                # Without a timestamp it gets the present. Its old one could be past the retention.
                try:
                    message = outgoing.message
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

    def fans_out(self, messages: Sequence[Outgoing]) -> list[bool]:
        return self._groups.fan_out_now(messages)

    def backlog(self) -> Progress:
        asked_at = time.time()
        progress = self._cluster.progress([*map(self._same_topic, self._topics)], [self._group])
        if not progress.lag:
            self._empty_at = asked_at
        # Commits fail during a rebalance, and no letter may follow whose commit makes up for it.
        if behind := {p: o for p, o in self._done.items() if o > progress.acknowledged.get(p, o)}:
            self._commit(behind)
        return progress

    def consumer(self, destination: str) -> Progress | None:
        try:
            topic = self._cluster.topic(destination)
        except Unroutable:
            return None
        groups = self._groups.of(destination)
        if self._groups.alive(groups):
            return self._cluster.progress([topic], groups)
        return None

    def locate(self, destination: str, messages: Sequence[Unread]) -> list[Sighting]:
        try:
            topic = self._cluster.topic(destination)
        except Unroutable:
            return [Sighting(is_passed=True, is_kept=False)] * len(messages)
        failed = {_failed(message.locator) for message in messages}
        groups = {each: self._groups.awaited(destination, each) for each in failed}
        commits = self._cluster.commits({group for some in groups.values() for group in some})
        starts = self._cluster.offsets([topic], START)
        ends = self._cluster.offsets([topic], END)

        def sighting(locator: Mapping[str, Any]) -> Sighting:
            partition, offset = (destination, locator["partition"]), locator["offset"]
            read = min((commits[g].get(partition, 0) for g in groups[_failed(locator)]), default=0)
            if offset is None:  # the confirm of a repeated request may have none
                is_passed, is_kept = read >= ends[partition], True
            else:
                is_passed = offset < read
                is_kept = starts.get(partition, 0) <= offset < ends.get(partition, 0)
            if self._groups.is_unknown(_failed(locator)):
                return Sighting(is_passed and not is_kept, is_kept)
            return Sighting(
                is_passed, is_kept and not (is_passed and locator.get("may_be_skipped"))
            )

        return [sighting(message.locator) for message in messages]

    def close(self) -> None:
        self._cluster.close()
        self._producer.purge()
        self._reader.close()
        self._consumer.close()

    def _settings(self, defaults: Mapping[str, Any]) -> dict[str, Any]:
        address = {"bootstrap.servers": self._source.url}
        return {**COMMON, **defaults, **self._source.client, **FIXED, **address}

    def _names(self) -> list[str]:
        """Name the source's topics. A pattern leaves out destinations, and Kafka's own topics."""
        if not (pattern := self._source.from_).startswith("^"):
            return sorted({*pattern.split(",")})
        names = self._cluster.names() - {*self._source.destinations, *self._source.return_to}
        return sorted(n for n in names if re.match(pattern, n) and not n.startswith("__"))

    def _first_offsets(self) -> dict[Partition, int]:
        """Find `start_at` in the partitions that the group has not begun to read."""
        if (start := self._source.options["start_at"]) is None:
            return {}
        topics, at = [*map(self._same_topic, self._topics)], int(start.timestamp() * 1000)
        ends = self._cluster.offsets(topics, END)
        found = self._cluster.offsets(topics, max(at, 0))
        begun = self._cluster.commits([self._group])[self._group]
        return {p: ends[p] if at < 0 else at for p, at in found.items() if p not in begun}

    def _poll(self, wait: float) -> Letter | None:
        skip_until = time.monotonic() + SKIP_SECONDS
        while (record := self._consumer.poll(wait)) is not None:
            topic, number = record.topic(), record.partition()
            offset, error = record.offset(), record.error()
            if error is not None and error.code() != KafkaError._PARTITION_EOF:
                raise KafkaException(error)
            assert topic is not None
            assert number is not None
            assert offset is not None
            partition = (topic, number)
            self._positions[partition] = offset + (error is None)
            if error is None and offset < self._firsts.get(partition, 0):
                if _keeps_the_time(record):
                    self._undated.add(topic)
                elif time.monotonic() < skip_until:
                    continue
                else:
                    break
            if error is None:
                receipt = self._newest[partition] = Receipt(partition, offset + 1)
                return self._completed(_letter(record, receipt))
            # A log may end in aborted records and the markers of transactions, which are never
            # delivered. Unless the group passes them, the source looks unread for good.
            if partition in self._newest:
                self._newest[partition].next_offset = offset
            else:
                self._done[partition] = offset
            wait = 0
        return None

    def _completed(self, letter: Letter) -> Letter:
        """Add what its place in the source tells: a letter came after the one before it."""
        at, partition = letter.time or 0, letter.receipt.partition
        earliest = self._times.get(partition, 0)
        if at < self._empty_at and not KEEP_THE_TIME.isdisjoint(dict(letter.message.headers)):
            earliest = max(earliest, self._empty_at)
        if 0 < at < earliest:
            letter.failure = replace(letter.failure or Failure(), time=earliest)
        if at <= time.time():
            self._times[partition] = max(at, earliest)
        letter.summary = summary_of(letter.message)
        letter.fans_out = partial(self._groups.fans_out, letter.message)
        if letter.topic != self._source.from_:  # one of several, which belong to several origins
            origin = DEAD_SUFFIX.sub("", partition[0])
            letter.failure = replace(letter.failure or Failure(), origin=origin)
        return letter

    def _commit(self, offsets: Mapping[Partition, int]) -> None:
        for name in {name for name, _ in offsets}:
            self._same_topic(name)
        mine = {(assigned.topic, assigned.partition) for assigned in self._consumer.assignment()}
        if owned := [TopicPartition(*p, offset) for p, offset in offsets.items() if p in mine]:
            self._consumer.commit(offsets=owned, asynchronous=True)

    def _same_topic(self, name: str) -> Any:
        """Describe a source. If it was created again, our offsets would skip its letters."""
        topic = self._cluster.topic(name)
        if self._topic_ids.setdefault(name, str(topic.topic_id)) != str(topic.topic_id):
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

    def _locator(self, topic: str, failed: Failed) -> Callable[[Any], dict[str, Any]]:
        """Look at the groups before a send; return what describes each record after it."""
        begun = self._groups.begun(topic, failed)
        who, advice = self._groups.in_words(topic, failed)

        def locator(record: Any) -> dict[str, Any]:
            partition, offset = record.partition(), record.offset()
            awaits = f"{who} to commit past offset {offset} of partition {partition}{advice}"
            if self._groups.is_unknown(failed):
                awaits = "consumer_groups to name who must read it, as Kafka may hide that from rdq"
            return {
                "partition": partition,
                "offset": offset,
                "group": failed.name,
                "is_hidden": failed.is_hidden,
                "awaits": awaits,
                "may_be_skipped": (topic, partition) not in begun,
            }

        return locator


def _failed(locator: Mapping[str, Any]) -> Failed:
    return Failed(locator["group"], locator.get("is_hidden", False))


def _keeps_the_time(record: Any) -> bool:
    """Whether the time of a letter is that of the record that failed, perhaps much later."""
    if record.timestamp()[0] == kafka.TIMESTAMP_LOG_APPEND_TIME:
        return False
    with suppress(SystemError, UnicodeDecodeError):
        return not KEEP_THE_TIME.isdisjoint(dict(_headers(record) or ()))
    return False


def _letter(record: Any, receipt: Receipt | None) -> Letter:
    kind, milliseconds = record.timestamp()
    letter = Letter(
        Message(record.value(), record.key()),
        position=f"{record.topic()}/{record.partition()}/{record.offset()}",
        time=None
        if kind == kafka.TIMESTAMP_NOT_AVAILABLE or milliseconds < 0
        else milliseconds / 1000,
        receipt=receipt,
        topic=record.topic(),
    )
    try:
        letter.message.headers = _headers(record) or ()
    except SystemError, UnicodeDecodeError:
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
