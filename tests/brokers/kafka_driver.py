"""Topics of a test's own, and their consumer, which dead-letters with the headers of Spring."""

import socket
import struct
import time
from uuid import uuid4

from confluent_kafka import (
    OFFSET_END,
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic, OffsetSpec

from rdq_brokers.letters import MARKER, Message
from tests.brokers.intakes import PATIENCE
from tests.support.waiting import wait_until
from tools.brokers.kafka import LARGEST_MESSAGE, PASSWORD, USER, Kafka
from tools.postgres import free_ports

PARTITIONS = 3
LOGIN = {"security.protocol": "sasl_plaintext", "sasl.mechanism": "PLAIN", "sasl.username": USER}
# So that a test does not wait long for a rebalance, or for the partitions of a killed intake.
HASTY = {"session.timeout.ms": 2000, "heartbeat.interval.ms": 100}
WRONG_PASSWORD = "not-the-s3cret"


class KafkaDriver:
    secrets = (PASSWORD, WRONG_PASSWORD)

    def __init__(self, kafka: Kafka) -> None:
        self.kafka = kafka
        self.client = {"bootstrap.servers": kafka.address, "log_level": 0}
        self.admin = AdminClient(self.client)
        self.producer = Producer(self.client | {"message.max.bytes": LARGEST_MESSAGE})
        self.destination = self.create(f"orders-{uuid4().hex[:8]}")
        self.source = self.create(f"{self.destination}-dlt")
        self.group = f"billing-of-{self.destination}"
        self.consumers = {}
        self._has_begun = False
        self.settings = {
            "broker": "kafka",
            "url": kafka.sasl_address,
            "from": self.source,
            "return_to": [self.destination],
            "allow_tombstones": True,
            "client": LOGIN | HASTY | {"sasl.password": "env:SECRET", "group.id": self.source},
            "environment": {"SECRET": PASSWORD},
        }

    def close(self):
        while self.consumers:
            self.consumers.popitem()[1].close()

    def create(self, topic, **settings):
        config = {name.replace("_", "."): value for name, value in settings.items()}
        self.admin.create_topics([NewTopic(topic, PARTITIONS, config=config)])[topic].result()
        wait_until(lambda: self._is_served(topic), PATIENCE)
        return topic

    def _is_served(self, topic):
        if topic not in self.topics():
            return False
        request = {TopicPartition(topic, p): OffsetSpec.latest() for p in range(PARTITIONS)}
        return not any(asked.exception() for asked in self.admin.list_offsets(request).values())

    def topics(self):
        return self.admin.list_topics(timeout=PATIENCE).topics

    def publish(self, topic, messages, producer=None, **options):
        producer, errors = self.producer if producer is None else producer, []
        for message in messages:
            producer.produce(
                topic,
                message.body,
                message.key,
                headers=list(message.headers),
                on_delivery=lambda error, _: errors.append(error),
                **options,
            )
        producer.flush(PATIENCE)
        assert errors == [None] * len(messages)

    def records(self, topic, group=None):
        """Return what has arrived for a group, which stays a member and commits it."""
        name = (topic, group or self.group)
        if name not in self.consumers:
            own = {"group.id": name[1], "auto.offset.reset": "earliest"}
            own |= {"auto.commit.interval.ms": 100, "heartbeat.interval.ms": 100}
            self.consumers[name] = Consumer(self.client | own)
            self.consumers[name].subscribe([topic])
        records = self.consumers[name].consume(1000, 0.1)
        if errors := [record.error() for record in records if record.error()]:
            raise KafkaException(errors[0])
        return records

    def join(self, topic, group):
        """Let a group get the partitions of an empty topic."""
        wait_until(
            lambda: self.records(topic, group) or self.consumers[topic, group].assignment(),
            PATIENCE,
        )

    def wait_for_records(self, topic, count, group=None):
        found = []
        wait_until(
            lambda: found.extend(self.records(topic, group)) or len(found) >= count, PATIENCE
        )
        return found

    def message(self, body):
        return Message(body, b"key of " + body, [("trace", b"abc")])

    def awkward(self):
        repeated = [("a", b"1"), ("b", b"\x00\xff"), ("a", b"2"), ("a", b"1")]
        empty = [("null", None), ("empty", b""), ("", b"no name"), ("größe ✓", b"\xc3")]
        hostile = [("rdq.error", b"'; --"), (MARKER, b"\xff/x"), ("x" * 5000, b"y" * 100_000)]
        return [
            Message(None, b"a tombstone", []),
            Message(b"", b"an empty body", []),
            Message(b"a null key", None, []),
            Message(b"an empty key", b"", []),
            Message(None, None, []),
            Message(b"\x00\x00\x00\x00\x07\xff\x00", b"\x00\xff", repeated),
            Message(b"empty headers", b"k", empty),
            Message(b"hostile headers", b"k", hostile),
            Message(b"many headers", b"k", [(f"h{n}", b"v") for n in range(2000)]),
            Message(bytes(range(256)) * 40_960, b"10 MB", []),
        ]

    def mistakes(self):
        nobody = f"127.0.0.1:{free_ports(1)[0]}"
        return [
            ({"url": nobody}, nobody),
            ({"environment": {"SECRET": WRONG_PASSWORD}}, "Invalid username or password"),
            ({"from": "misspelt-source"}, "misspelt-source"),
            ({"return_to": ["misspelt-destination"]}, "misspelt-destination"),
        ]

    def dead_letter(self, messages, partition=None, **options):
        failure = [
            ("kafka_dlt-exception-fqcn", b"java.lang.IllegalStateException"),
            ("kafka_dlt-exception-message", b"no price"),
            ("kafka_dlt-original-topic", self.destination.encode()),
            ("kafka_dlt-original-consumer-group", self.group.encode()),
        ]
        if partition is not None:
            failure.append(("kafka_dlt-original-partition", struct.pack(">i", partition)))
        letters = [Message(m.body, m.key, [*m.headers, *failure]) for m in messages]
        self._begin()
        self.publish(self.source, letters, **options)

    def dead_letter_of(self, record, body):
        """Write a letter that names a record, with another value and none of its headers."""
        offset = ("kafka_dlt-original-offset", struct.pack(">q", record.offset()))
        self.dead_letter([Message(body, record.key(), [offset])], record.partition())

    def commit(self, group, offsets):
        """Set offsets of a group without members in the destination, by partition."""
        places = [TopicPartition(self.destination, *each) for each in offsets.items()]
        request = [ConsumerGroupTopicPartitions(group, places)]

        def is_accepted():  # not while the coordinator loads
            answer = self.admin.alter_consumer_group_offsets(request)[group].result()
            return not any(each.error for each in answer.topic_partitions)

        wait_until(is_accepted, PATIENCE)

    def _begin(self):
        """A consumer that has given up on a record has offsets."""
        if not self._has_begun and (self.destination, self.group) not in self.consumers:
            self._has_begun = True
            self.commit(self.group, dict.fromkeys(range(PARTITIONS), 0))

    def consume(self, *, fails):
        records = self.records(self.destination)
        messages = [Message(r.value(), r.key(), r.headers() or []) for r in records]
        if fails:
            self.dead_letter(messages)
        return messages

    def serve(self, fails):
        self.dead_letter([each for each in self.consume(fails=False) if fails(each.body)])

    def park(self, message, **headers):
        self._begin()
        self.publish(
            self.source, [Message(message.body, message.key, [*message.headers, *headers.items()])]
        )

    def drop(self):
        ends = [TopicPartition(self.destination, p, OFFSET_END) for p in range(PARTITIONS)]
        for asked in self.admin.delete_records(ends).values():
            asked.result()

    def stop(self):
        self.kafka.stop()

    def start(self):
        self.kafka.start()
        wait_until(lambda: self._is_served(self.source), PATIENCE)

    def publish_by_hand(self, topic, body, header_name):
        """Write a Produce request, version 3: our client takes only text as a header's name."""

        def short(data):  # after its length as a varint, for less than 64 bytes
            return bytes([2 * len(data)]) + data

        now = int(time.time() * 1000)
        record = short(b"\0\0\0\x01" + short(body) + b"\x02" + short(header_name) + short(b"v"))
        checked = struct.pack(">hiqqqhii", 0, 0, now, now, -1, -1, -1, 1) + record
        batch = struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, _crc32c(checked)) + checked
        request = struct.pack(">hhihhhiih", 0, 3, 1, 0, -1, -1, 60_000, 1, len(topic))
        request += topic.encode() + struct.pack(">iii", 1, 0, len(batch)) + batch
        host, port = self.kafka.address.split(":")
        with socket.create_connection((host, int(port))) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            answer = connection.makefile("rb").read(24 + len(topic))
        assert answer[-2:] == b"\0\0", "the code of the error"


def _crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF
