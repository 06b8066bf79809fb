"""RabbitMQ, over AMQP 0-9-1. `from` and `return_to` name queues."""

import hashlib
from collections import deque
from collections.abc import Mapping, Sequence
from typing import Any, ClassVar

from pika.exceptions import ChannelClosedByBroker
from pika.spec import ACCESS_REFUSED

from rdq_brokers.adapter import (
    BATCH_BYTES,
    BATCH_LETTERS,
    Finding,
    NotSent,
    Option,
    Progress,
    Sighting,
    Source,
    Unread,
    Unroutable,
    Unsafe,
    before_sending,
)
from rdq_brokers.adapters.rabbitmq import properties
from rdq_brokers.adapters.rabbitmq.connection import Connection, Session, parameters
from rdq_brokers.adapters.rabbitmq.publisher import (
    EXCHANGE_PREFIX,
    Publisher,
    expiration,
    is_unavailable,
)
from rdq_brokers.formats import MANGLED, celery_expiry, death_of, ends_with_death, is_mangled, text
from rdq_brokers.letters import Failure, Letter, Message, Outgoing

# Half of the deliveries after which a quorum queue drops a message by default.
MANY_DELIVERIES = 10
# For so many seconds at most, a window waits until the message would have expired again.
LONGEST_EXPIRY = 3600
_PER_DELIVERY = ("x-delivery-count", "x-acquired-count")


class Broker:
    IS_LOG: ClassVar[bool] = False
    OPTIONS: ClassVar[Mapping[str, Option]] = {
        # Letters in memory: two batches are unacknowledged while the third arrives.
        "prefetch": Option(int, 3 * BATCH_LETTERS),
        # The user's word that a quorum queue has no delivery limit, where AMQP cannot show it.
        "no_delivery_limit": Option(bool, False),
        "allow_changed": Option(bool, False),
    }

    def __init__(self, source: Source) -> None:
        # To AMQP, 0 means no limit.
        if not 1 <= source.options["prefetch"] <= 65_535:
            raise ValueError("prefetch must be from 1 to 65535")
        self._source = source
        self._parameters = parameters(source)
        self._connection = Connection(self._parameters)
        self._publisher: Publisher | None = None
        self._reading: Session | None = None
        self._asking: Session | None = None
        self._deliveries: deque[tuple[Any, Any, bytes]] = deque()
        self._delivered = self._acknowledged = 0
        self._is_cancelled = False
        self._dangers: list[Finding] | None = None
        self._is_classic: dict[str, bool] = {}
        self._consumers: dict[str, int | None] = {}
        self._forbidden: str | None = None  # a queue whose consumers the user may not count
        self._at_risk = 0  # the last delivery that has been delivered many times

    def check(self) -> list[Finding]:
        findings = []
        self._consumers.clear()
        if (hidden := self._forbidden) and self._consumers_of(hidden) is None:
            words = (
                f"from: letters have expired in {hidden}, and rdq cannot tell whether that only"
                " delays them: give the user the permission write on it"
            )
            findings.append(Finding(words))
        else:
            self._forbidden = None
        for queue in dict.fromkeys([self._source.from_, *self._source.destinations]):
            try:
                self._ask("queue_declare", queue, passive=True)
            except ChannelClosedByBroker as error:
                if is_unavailable(error):
                    raise
                is_source = queue == self._source.from_
                key = "from" if is_source else "return_to"
                findings.append(Finding(f"{key}: {error.reply_text}", is_fatal=is_source))
        # Only once, since the broker logs an error for each of these questions.
        if self._dangers is None and not any(each.is_fatal for each in findings):
            self._dangers = [danger] if (danger := self._danger()) else []
        return findings + (self._dangers or [])

    def peek(self, count: int) -> list[Letter]:
        if self._dangers:
            raise Unsafe(f"a look counts as a delivery; {self._dangers[0].text}")
        self._subscribe(count)
        self._connection.run(lambda: len(self._deliveries) >= count, 1)
        return self.receive(0)

    def _subscribe(self, prefetch: int) -> None:
        self._reading = self._connection.channel()
        self._reading.channel.add_on_cancel_callback(self._on_cancel)
        self._reading.call("basic_qos", prefetch_count=prefetch)
        self._reading.call("basic_consume", self._source.from_, self._on_delivery)

    def receive(self, wait: float) -> list[Letter]:
        if self._reading is None:
            self._subscribe(self._source.options["prefetch"])
        if len(self._deliveries) < BATCH_LETTERS:
            self._run(wait)
        letters: list[Letter] = []
        size = 0
        while self._deliveries and len(letters) < BATCH_LETTERS and size < BATCH_BYTES:
            method, raw, body = self._deliveries.popleft()
            letters.append(self._letter(method, raw.raw, body))
            size += len(raw.raw) + len(body)
        return letters

    def acknowledge(self, letters: Sequence[Letter]) -> None:
        if letters and self._reading:
            self._acknowledged = letters[-1].receipt
            self._reading.channel.basic_ack(self._acknowledged, multiple=True)
        self._run()
        # Only now, since stopping earlier would deliver them once more.
        if 0 < self._at_risk <= self._acknowledged:
            raise Unsafe(
                f"letters of {self._source.from_} were delivered {MANY_DELIVERIES} times or more"
                " before they were stored. Find out why the intake was interrupted, and make sure"
                " that the queue has no delivery limit, or it drops such letters"
            )

    def keep_alive(self, held: Sequence[Letter]) -> None:
        self._run()

    def send(self, messages: Sequence[Outgoing]) -> list[NotSent | None]:
        with before_sending():
            self._publisher = self._publisher or Publisher(self._parameters)
        for each in messages:
            # A queue without a dead-letter exchange also becomes empty when its messages expire.
            needs_consumer = each.summary.get("dead_letter_exchange_of") != each.destination
            state = "be empty once while it has a consumer"
            state += "" if needs_consumer else " (a classic queue needs none)"
            awaits = f"{each.destination} to {state}: RabbitMQ shows no single message"
            each.locator = {"needs_consumer": needs_consumer, "awaits": awaits}
            if "has_expired" in each.summary and (milliseconds := expiration(each)):
                seconds = min(milliseconds / 1000, LONGEST_EXPIRY)
                awaits = f"{seconds:g} s in which it may expire again, and for {awaits}"
                each.locator = {**each.locator, "awaits": awaits, "expires_in": seconds}
        mangled = {each.marker for each in messages if self._is_mangled(each)}
        results = iter(self._publisher.send([m for m in messages if m.marker not in mangled]))
        return [Unroutable(MANGLED) if m.marker in mangled else next(results) for m in messages]

    def expiry(self, message: Message) -> float | None:
        return celery_expiry({name: properties.decoded(value) for name, value in message.headers})

    def _is_mangled(self, outgoing: Outgoing) -> bool:
        is_trusted = outgoing.is_edited or "dead_letter_exchange_of" in outgoing.summary
        return (
            not is_trusted
            and is_mangled(outgoing.message.body)
            and not self._source.options["allow_changed"]
        )

    def backlog(self) -> Progress:
        queue = self._ask("queue_declare", self._source.from_, passive=True)
        waiting = queue.message_count
        if self._reading and not queue.consumer_count:
            waiting = max(waiting, 1)  # a count that misses this reader proves nothing
        if not waiting and self._reading:
            # The answer may overtake deliveries that it no longer counts.
            self._reading.call("queue_declare", self._source.from_, passive=True)
        self._run()
        is_blocked = bool(self._publisher and self._publisher.connection.is_blocked)
        return Progress(waiting + self._delivered - self._acknowledged, is_blocked=is_blocked)

    def consumer(self, destination: str) -> Progress | None:
        try:
            queue = self._ask("queue_declare", destination, passive=True)
            if not queue.consumer_count and not self._is_empty(destination, queue):
                return None
        except ChannelClosedByBroker:
            return None
        # An end that is never acknowledged: only an empty queue proves that a message is delivered.
        ends = {destination: queue.message_count}
        return Progress(queue.message_count, ends, is_listening=bool(queue.consumer_count))

    def locate(self, destination: str, messages: Sequence[Unread]) -> list[Sighting]:
        try:
            queue = self._ask("queue_declare", destination, passive=True)
            is_empty, is_heard = self._is_empty(destination, queue), bool(queue.consumer_count)
        except ChannelClosedByBroker as error:
            is_deleted = error.reply_code == 404 and not is_unavailable(error)
            return [Sighting(is_deleted, not is_deleted)] * len(messages)
        return [
            Sighting(
                is_empty
                and (is_heard or not m.locator["needs_consumer"])
                and m.age >= m.locator.get("expires_in", 0),
                is_kept=True,
            )
            for m in messages
        ]

    def close(self) -> None:
        self._connection.close()
        if self._publisher:
            self._publisher.connection.close()

    def _ask(self, method: str, *arguments: Any, **options: Any) -> Any:
        """Call a method that the broker may refuse, on a channel that holds no letters."""
        if self._asking is None or self._asking.error:
            self._asking = self._connection.channel()
        return self._asking.call(method, *arguments, **options)

    def _is_empty(self, queue: str, counts: Any) -> bool:
        """A quorum queue also counts no message and no consumer when its leader is slow or gone."""
        if counts.message_count or counts.consumer_count:
            return not counts.message_count
        if queue not in self._is_classic:
            self._is_classic[queue] = self._type_refusal(queue).endswith("rabbit_classic_queue")
        return self._is_classic[queue]

    def _type_refusal(self, queue: str) -> str:
        """Without a prefetch count, every type of queue refuses this, and names its type."""
        offset = {"x-stream-offset": "next"}
        return self._refusal("basic_consume", queue, lambda *_: None, arguments=offset) or ""

    def _danger(self) -> Finding | None:
        """Say how the source could lose letters. AMQP describes a queue only when it refuses."""
        queue = self._source.from_
        refusal = self._type_refusal(queue)
        if refusal.endswith("rabbit_classic_queue"):
            return None
        if not refusal.endswith("rabbit_quorum_queue"):
            words = f"from: {queue} must be a classic or quorum queue that rdq may read: {refusal}"
            return Finding(words, is_fatal=True)
        if self._source.options["no_delivery_limit"]:
            return None
        # A declaration changes nothing, and succeeds only if the queue has just these arguments.
        unlimited = {"x-queue-type": "quorum", "x-delivery-limit": -1}
        refusal = self._refusal("queue_declare", queue, durable=True, arguments=unlimited) or ""
        if not refusal:
            return Finding(
                f"from: a policy with a delivery-limit would override the -1 of {queue}, and drop"
                " letters. rdq cannot see policies: if there is none, set no_delivery_limit = true"
            )
        return Finding(
            f"from: the quorum queue {queue} may drop letters that an interrupted reader held."
            " Declare it with x-delivery-limit = -1, or give it a policy with delivery-limit -1."
            " If it has no limit already, say so with no_delivery_limit = true: rdq cannot see"
            f" policies, or past other arguments ({refusal})",
            is_fatal=True,
        )

    def _refusal(self, method: str, *arguments: Any, **options: Any) -> str | None:
        try:
            self._ask(method, *arguments, **options)
        except ChannelClosedByBroker as error:
            if error.reply_code == 404:
                raise
            return error.reply_text
        return None

    def _run(self, wait: float = 0) -> None:
        self._connection.run(lambda: self._deliveries, wait)
        if self._publisher:
            self._publisher.connection.run()
        if self._reading and self._reading.error:
            raise self._reading.error
        if self._is_cancelled:
            raise ConnectionError(f"the queue {self._source.from_} was deleted, or has moved")

    def _on_cancel(self, _: object) -> None:
        self._is_cancelled = True

    def _on_delivery(self, _: object, method: Any, raw: Any, body: bytes) -> None:
        self._deliveries.append((method, raw, body))
        self._delivered = method.delivery_tag

    def _letter(self, method: Any, raw: bytes, body: bytes) -> Letter:
        rest, headers, message_id = properties.split(raw)
        readable = {name: properties.decoded(value) for name, value in headers}
        # On a first delivery, the count is whatever the publisher wrote.
        count = readable.get("x-delivery-count") if method.redelivered else None
        if isinstance(count, int) and count >= MANY_DELIVERIES:
            self._at_risk = method.delivery_tag
        position = None
        # Celery has its id in a header.
        if message_id or readable.keys() >= {"task", "id", "retries"}:
            # The headers tell one death of a message from another.
            lasting = [header for header in headers if header[0] not in _PER_DELIVERY]
            position = hashlib.sha256(properties.join(rest, lasting)).hexdigest()
        is_recorded = not self._source.fields and ends_with_death(
            readable, text(method.routing_key), self._is_consumed
        )
        key = _original_key(readable, method.routing_key, is_recorded)
        # Spring's republisher names no queue, but our exchange does when a message comes back.
        exchange = text(readable.get("x-original-exchange")) or ""
        is_ours = exchange.startswith(EXCHANGE_PREFIX)
        origin = exchange.removeprefix(EXCHANGE_PREFIX) if is_ours else None
        death = death_of(readable)
        return Letter(
            Message(body, key, headers, rest),
            position,
            receipt=method.delivery_tag,
            readable=readable,
            failure=Failure(message=text(key), origin=origin),
            is_recorded=is_recorded,
            is_redelivered=method.redelivered if position else None,
            summary=_summary(death),
            was_delayed=self._has_only_delayed(death),
            expires_at=celery_expiry(readable),
        )

    def _has_only_delayed(self, death: Mapping[str, Any]) -> bool:
        """Know a delay queue by its use: it is addressed by name, after an origin, and unread."""
        queue, origins = text(death.get("queue")) or "", self._source.return_to
        is_addressed = death.get("reason") == "expired" and death.get("exchange") == ""
        if not is_addressed or queue in origins or not any(name in queue for name in origins):
            return False
        return self._consumers_of(queue) == 0

    def _is_consumed(self, queue: str) -> bool:
        return queue in self._source.destinations or bool(self._consumers_of(queue))

    def _consumers_of(self, queue: str) -> int | None:
        """Count them once between two checks. None if the broker does not say."""
        if queue not in self._consumers and 0 < len(queue.encode()) <= 255:
            try:
                counts = self._ask("queue_declare", queue, passive=True)
                self._consumers[queue] = counts.consumer_count
            except ChannelClosedByBroker as error:  # one for each delay is often short-lived
                is_deleted = error.reply_code == 404 and not is_unavailable(error)
                self._consumers[queue] = 0 if is_deleted else None
                if error.reply_code == ACCESS_REFUSED:
                    self._forbidden = self._forbidden or queue
        return self._consumers.get(queue)


def _summary(death: Mapping[str, Any]) -> dict[str, str]:
    """Keep what a death says of its queue. The broker has moved the expiration there."""
    lifetime = text(death.get("original-expiration"))
    summary = {
        "dead_letter_exchange_of": text(death.get("queue")),
        "expiration": lifetime,
        "has_expired": "true" if lifetime and death.get("reason") == "expired" else None,
    }
    return {name: value for name, value in summary.items() if value}


def _original_key(headers: Mapping[str, Any], received: str | bytes, is_recorded: bool) -> bytes:
    """Find the routing key that the consumer saw; a dead-letter exchange may have replaced it."""
    of_spring = None if is_recorded else headers.get("x-original-routingKey")
    for key in (of_spring, death_of(headers).get("key"), received):
        encoded = key.encode() if isinstance(key, str) else key
        if isinstance(encoded, bytes) and len(encoded) <= 255:
            return encoded
    raise AssertionError("the broker's own routing key fits")
