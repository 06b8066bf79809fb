"""A shop's events on RabbitMQ, and two consumers that know nothing of rdq."""

import json
from collections import Counter
from typing import Any

import pika

EXCHANGE = "orders"


class Shop:
    """`billing` has a bug until it is fixed; `analytics` reads the same events, and has none."""

    def __init__(self, connection: pika.Connection) -> None:
        self.is_fixed = False
        self.is_down = False
        self.rejected = 0
        self.billed: Counter[int] = Counter()
        self.counted: Counter[int] = Counter()
        self._published = 0
        self._channel = channel = connection.channel()
        channel.basic_qos(prefetch_count=100)
        dead_letters = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "billing.dlq"}
        channel.exchange_declare(EXCHANGE, "topic", durable=True)
        channel.queue_declare("billing.dlq", durable=True)
        for queue, arguments, consume in (
            ("billing", dead_letters, self._bill),
            ("analytics", None, self._count),
        ):
            channel.queue_declare(queue, durable=True, arguments=arguments)
            channel.queue_bind(queue, EXCHANGE, "order.*")
            channel.basic_consume(queue, consume)

    def publish(self, key: str, count: int, **fields: object) -> None:
        for _ in range(count):
            self._published += 1
            properties = pika.BasicProperties("application/json", message_id=str(self._published))
            body = json.dumps({"event": self._published, **fields})
            self._channel.basic_publish(EXCHANGE, key, body, properties)

    def waiting(self, queue: str) -> int:
        return self._channel.queue_declare(queue, passive=True).method.message_count

    def _bill(self, channel: Any, method: Any, _: object, body: bytes) -> None:
        event = json.loads(body)
        if ("amount" in event or self.is_fixed) and not self.is_down:
            self.billed[event["event"]] += 1
            channel.basic_ack(method.delivery_tag)
        else:
            self.rejected += 1
            channel.basic_reject(method.delivery_tag, requeue=False)

    def _count(self, channel: Any, method: Any, _: object, body: bytes) -> None:
        self.counted[json.loads(body)["event"]] += 1
        channel.basic_ack(method.delivery_tag)
