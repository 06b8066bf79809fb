"""Reads single records by their places, without joining a group or committing."""

import time
from collections import Counter
from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from typing import Any, NamedTuple

import confluent_kafka as kafka
from confluent_kafka import KafkaError, KafkaException, TopicPartition

from rdq_brokers.adapter import BATCH_BYTES, TIMEOUT, Unroutable
from rdq_brokers.adapters.kafka.cluster import END, NEVER_ACCEPTED, START, Cluster, Partition
from rdq_brokers.letters import Absent, Place

READER = {
    # An open transaction must not hide the records behind it.
    "isolation.level": "read_uncommitted",
    "fetch.wait.max.ms": 1,
    "fetch.queue.backoff.ms": 1,
    "max.partition.fetch.bytes": 262_144,
    "queued.min.messages": 5000,
    "queued.max.messages.kbytes": BATCH_BYTES // 1024,
}
# Past so many bytes that nobody wants, it is faster to seek. A record costs more than its value.
LONGEST_GAP = 500_000
RECORD_OVERHEAD = 150
# To ask for the offsets of a topic takes longer than to read a batch, so the answer is kept.
OFFSETS_SECONDS = 2.0
# Small letters may name large records. Those beyond this are unavailable to the same call.
MOST_BYTES = 8 * BATCH_BYTES
# For so long a topic that could not be read is not asked again, or it would hold up every batch.
PAUSE_SECONDS = 10.0


class _Topic(NamedTuple):
    id: str
    asked_at: float
    starts: dict[Partition, int]
    ends: dict[Partition, int]

    def covers(self, places: Sequence[Place]) -> bool:
        is_fresh = time.monotonic() < self.asked_at + OFFSETS_SECONDS
        return is_fresh and all(place.offset < self.ends.get(place[:2], 0) for place in places)


class Reader:
    def __init__(self, cluster: Cluster, connect: Callable[[], kafka.Consumer]) -> None:
        self._cluster, self._connect = cluster, connect
        self._consumer: kafka.Consumer | None = None
        self._topics: dict[str, _Topic] = {}
        self._paused: dict[str, tuple[float, Absent]] = {}

    def read(self, places: Sequence[Place]) -> dict[Place, Any]:
        """Return the library's record for each place, or an `Absent`."""
        found: dict[Place, Any] = {}
        counts, room = Counter(places), MOST_BYTES
        for topic in {place.topic for place in counts}:
            wanted = [place for place in counts if place.topic == topic]
            until, others = self._paused.get(topic, (0, Absent.GONE))
            if time.monotonic() >= until:
                others = Absent.GONE
                try:
                    with closing(self._records(topic, wanted)) as records:
                        for place, record in records:
                            if room < 0:
                                others = Absent.UNAVAILABLE
                                break
                            found[place] = record
                            room -= len(record) * counts[place]
                except (Unroutable, KafkaException, OSError) as error:
                    is_refused = isinstance(error, Unroutable)
                    others = Absent.FORBIDDEN if is_refused else Absent.UNAVAILABLE
                    self._paused[topic] = (time.monotonic() + PAUSE_SECONDS, others)
                    self.close()  # a client reports a topic's error only once
            found = dict.fromkeys(wanted, others) | found
        return found

    def close(self) -> None:
        if self._consumer is not None:
            self._consumer.close()
        self._consumer = None

    def _within(self, name: str, places: Sequence[Place]) -> dict[int, list[int]]:
        """Return the offsets that the topic may have: by partition, the lowest last."""
        known = self._topics.get(name)
        if not (known and known.covers(places)):
            topic = self._cluster.topic(name)
            if known and known.id != str(topic.topic_id):
                self.close()  # it would go on asking for the topic that was deleted
            offsets = (self._cluster.offsets([topic], at) for at in (START, END))
            known = self._topics[name] = _Topic(str(topic.topic_id), time.monotonic(), *offsets)
        wanted: dict[int, list[int]] = {}
        for _, number, offset in sorted(places, reverse=True):
            if known.starts.get((name, number), 0) <= offset < known.ends.get((name, number), 0):
                wanted.setdefault(number, []).append(offset)
        return wanted

    def _records(self, name: str, places: Sequence[Place]) -> Generator[tuple[Place, Any]]:
        if not (wanted := self._within(name, places)):
            return
        consumer = self._consumer = self._connect() if self._consumer is None else self._consumer
        consumer.assign([TopicPartition(name, number, left[-1]) for number, left in wanted.items()])
        asked, offsets = set(places), {place.offset for place in places}
        deadline, size = time.monotonic() + TIMEOUT, RECORD_OVERHEAD
        try:
            while wanted:
                if time.monotonic() > deadline:
                    raise TimeoutError
                records = _fetched(consumer)
                # Most records are unwanted, so as little Python as possible touches those.
                for record in [record for record in records if record.offset() in offsets]:
                    place = Place(record.topic(), record.partition(), record.offset())
                    if place in asked and not record.error():
                        deadline = time.monotonic() + TIMEOUT
                        size = RECORD_OVERHEAD + min(len(record), LONGEST_GAP // 10)
                        yield place, record
                for number, last in {record.partition(): record for record in records}.items():
                    if not (left := wanted.get(number)) or last.topic() != name:
                        continue
                    # What it passes unseen was compacted away, or is the marker of a transaction.
                    while left and left[-1] < last.offset() + (not last.error()):
                        left.pop()
                    if not left:  # or its later records would crowd out the other partitions
                        consumer.incremental_unassign([TopicPartition(name, number)])
                        del wanted[number]
                    elif (left[-1] - last.offset()) * size > LONGEST_GAP:
                        consumer.seek(TopicPartition(name, number, left[-1]))
        finally:
            consumer.unassign()


def _fetched(consumer: kafka.Consumer) -> list[Any]:
    """Return the records and ends of partitions that have arrived, and wait only if none has."""
    records = consumer.consume(500, 0) or consumer.consume(1, 0.1)
    for error in filter(None, map(kafka.Message.error, records)):
        if error.code() in NEVER_ACCEPTED:
            raise Unroutable(error.str())
        if error.code() != KafkaError._PARTITION_EOF:
            raise KafkaException(error)
    return records
