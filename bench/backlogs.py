"""Dead letters that wait in a real broker, with the headers of Spring, and its bare client."""

import struct
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from typing import Any, Final, Protocol
from uuid import uuid4

import confluent_kafka
import pika
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from bench.case import Miscounted
from bench.payloads import FRAMES, message, payloads
from rdq_brokers.adapter import BATCH_LETTERS
from tools.brokers.kafka import Kafka
from tools.brokers.rabbitmq import RabbitMQ

SILENCE_SECONDS: Final = 60.0
EXCEPTION: Final = "java.lang.IllegalStateException"


class Backlogs(Protocol):
    """A running broker. `name` is as in a source's configuration."""

    name: str
    url: str

    def backlog(self, count: int) -> AbstractContextManager[str]:
        """Provide a new topic or queue with so many letters."""

    def bare_rate(self, source: str, count: int) -> float:
        """Read and acknowledge them in batches; return the letters a second, from the first on."""


def origin_of(topic: str) -> str:
    return f"{topic}-origin"


class KafkaBacklogs:
    """Topics of three partitions."""

    name = "kafka"

    def __init__(self, broker: Kafka) -> None:
        self.url = broker.address
        self._client: dict[str, Any] = {"bootstrap.servers": self.url, "log_level": 3}

    @contextmanager
    def backlog(self, count: int, values: Sequence[bytes] = (), every: int = 1) -> Iterator[str]:
        """The letters name records of `origin_of` the topic, of which one in `every` has failed."""
        topic, admin = uuid4().hex, AdminClient(self._client)
        origin = origin_of(topic)
        for created in admin.create_topics([NewTopic(topic, 3), NewTopic(origin, 3)]).values():
            created.result()
        producer = confluent_kafka.Producer(
            self._client | {"enable.idempotence": True, "queue.buffering.max.messages": 0}
        )
        shared = [
            ("kafka_dlt-exception-fqcn", EXCEPTION.encode()),
            ("kafka_dlt-original-topic", origin.encode()),
            ("kafka_dlt-original-consumer-group", b"billing"),
        ]
        for number, text in enumerate(values or [text.encode() for text in payloads(count)]):
            turn, partition = divmod(number, 3)
            for _ in range(every):
                producer.produce(origin, text, str(number), partition)
            own = [
                ("kafka_dlt-original-partition", struct.pack(">i", partition)),
                ("kafka_dlt-exception-message", message(number).encode()),
                ("kafka_dlt-exception-stacktrace", _stack(number).encode()),
                ("kafka_dlt-original-offset", struct.pack(">q", turn * every)),
            ]
            producer.produce(topic, text, str(number), partition, headers=[*shared, *own])
            producer.poll(0)
        producer.flush()
        yield topic
        admin.delete_topics([topic, origin])[topic].result()

    def bare_rate(self, source: str, count: int) -> float:
        own = {"group.id": uuid4().hex, "auto.offset.reset": "earliest"}
        with closing(confluent_kafka.Consumer(self._client | own)) as consumer:
            consumer.subscribe([source])
            consumer.poll(SILENCE_SECONDS)
            began, left = time.monotonic(), count - 1
            while left:
                if not (records := consumer.consume(min(left, BATCH_LETTERS), SILENCE_SECONDS)):
                    raise Miscounted(f"{left} letters did not come")
                left -= len([(record.value(), record.headers()) for record in records])
                consumer.commit()
            return (count - 1) / (time.monotonic() - began)


class RabbitBacklogs:
    """Classic queues of persistent messages."""

    name = "rabbitmq"

    def __init__(self, broker: RabbitMQ) -> None:
        self.url = broker.url

    @contextmanager
    def backlog(self, count: int) -> Iterator[str]:
        queue = uuid4().hex
        with self._channel() as channel:
            channel.queue_declare(queue, durable=True)
            for number, text in enumerate(payloads(count)):
                failure = {
                    "x-exception-message": message(number),
                    "x-exception-stacktrace": _stack(number),
                    "x-original-exchange": "",
                    "x-original-routingKey": "orders",
                }
                own = pika.BasicProperties(headers=failure, delivery_mode=2, message_id=str(number))
                channel.basic_publish("", queue, text, own)
            while (channel.queue_declare(queue, passive=True).method.message_count or 0) < count:
                time.sleep(0.05)
        yield queue
        with self._channel() as channel:
            channel.queue_delete(queue)

    def bare_rate(self, source: str, count: int) -> float:
        with self._channel() as channel:
            channel.basic_qos(prefetch_count=3 * BATCH_LETTERS)
            deliveries = channel.consume(source, inactivity_timeout=SILENCE_SECONDS)
            next(deliveries)
            began = time.monotonic()
            for number in range(2, count + 1):
                if next(deliveries)[0] is None:
                    raise Miscounted(f"letter {number} did not come")
                if number % BATCH_LETTERS == 0 or number == count:
                    channel.basic_ack(number, multiple=True)
            return (count - 1) / (time.monotonic() - began)

    @contextmanager
    def _channel(self) -> Iterator["pika.adapters.blocking_connection.BlockingChannel"]:
        with pika.BlockingConnection(pika.URLParameters(self.url)) as connection:
            yield connection.channel()


def _stack(order: int) -> str:
    return f"{EXCEPTION}: {message(order)}\n{FRAMES}"
