"""Returns messages to one queue each, with a whole batch in flight at once."""

import time
from collections.abc import Sequence
from typing import Any

import pika
from pika.exceptions import ChannelClosedByBroker

from rdq_brokers.adapter import TIMEOUT, NotSent, Rejected, Unconfirmed, Unroutable, before_sending
from rdq_brokers.adapters.rabbitmq import properties
from rdq_brokers.adapters.rabbitmq.connection import Connection, Session
from rdq_brokers.formats import LIFTED_EXPIRY, decimal
from rdq_brokers.letters import MARKER, Header, Outgoing

EXCHANGE_PREFIX = "rdq.return."
_LONGEST_EXPIRATION = 315_360_000_000  # beyond it, the broker closes the channel


class Publisher:
    """Has a connection of its own, since during an alarm the broker reads none that publishes."""

    def __init__(self, parameters: pika.URLParameters) -> None:
        self.connection = Connection(parameters)
        self._unconfirmed: dict[int, Outgoing] = {}
        self._failures: dict[str, NotSent] = {}
        self._open()

    def send(self, messages: Sequence[Outgoing]) -> list[NotSent | None]:
        self._unconfirmed, self._failures = {}, {}
        with before_sending():
            refusals = {queue: self._route(queue) for queue in {m.destination for m in messages}}
            if self._session.error:
                self._open()
        for each in messages:
            if refusal := refusals[each.destination] or self._publish(each):
                self._failures[each.marker] = refusal
        self.connection.run(lambda: not self._unconfirmed or self._session.error, TIMEOUT)
        for each in self._unconfirmed.values():
            self._failures.setdefault(each.marker, self._explain(each))
        return [self._failures.get(each.marker) for each in messages]

    def _open(self) -> None:
        self._session: Session = self.connection.channel()
        self._session.channel.add_on_return_callback(self._on_return)
        self._session.call("confirm_delivery", self._on_confirm)
        self._published = 0

    def _route(self, queue: str) -> Unroutable | None:
        """Bind the queue, and only it, to an exchange that matches every message.

        The original exchange also feeds consumers that have succeeded. The default exchange needs
        another routing key, by which the next death may find no dead-letter queue. This is done for
        each batch, because a queue that was declared anew has lost its binding.
        """
        exchange = EXCHANGE_PREFIX + queue
        if len(exchange.encode()) > 255:
            return Unroutable(f"the name {exchange} is longer than AMQP's 255 bytes")
        if self._session.error:
            self._open()
        try:
            self._session.call("queue_declare", queue, passive=True)
            self._session.call("exchange_declare", exchange, "headers", durable=True)
            self._session.call("queue_bind", queue, exchange, "", {"x-match": "all"})
        except ChannelClosedByBroker as error:
            if is_unavailable(error):
                raise
            return Unroutable(error.reply_text)
        return None

    def _publish(self, outgoing: Outgoing) -> Unroutable | None:
        message = outgoing.message
        marker = (MARKER, properties.string(outgoing.marker.encode()))
        raw = properties.join(message.properties, [*_headers(outgoing), marker])
        if (milliseconds := expiration(outgoing)) is not None:
            raw = properties.expiring(raw, milliseconds)
        if len(raw) > self.connection.largest_properties:
            # The broker would close the connection, and so fail the others of the batch.
            return Unroutable(f"the headers have {len(raw)} bytes, more than fit in a frame")
        self._session.channel.basic_publish(
            EXCHANGE_PREFIX + outgoing.destination,
            message.key or b"",  # type: ignore[arg-type]  # pika takes bytes too
            message.body or b"",
            properties.RawProperties(raw),
            mandatory=True,
        )
        self._published += 1
        self._unconfirmed[self._published] = outgoing
        return None

    def _on_return(self, _: object, method: Any, returned: Any, body: bytes) -> None:
        # It comes before the confirm of the same message.
        marker = properties.decoded(dict(properties.split(returned.raw)[1]).get(MARKER))
        self._failures[marker] = Unroutable(f"{method.reply_text} from {method.exchange}")

    def _on_confirm(self, frame: Any) -> None:
        last = frame.method.delivery_tag
        for tag in [t for t in self._unconfirmed if t <= last] if frame.method.multiple else [last]:
            outgoing = self._unconfirmed.pop(tag, None)
            if outgoing and isinstance(frame.method, pika.spec.Basic.Nack):
                text = f"queue {outgoing.destination} has refused the message; it may be full"
                self._failures[outgoing.marker] = Rejected(text)

    def _explain(self, outgoing: Outgoing) -> NotSent:
        """Say why a message has no confirm. Only the text of an error tells which one it means."""
        error = self._session.error
        if isinstance(error, ChannelClosedByBroker):
            size = f"message size {len(outgoing.message.body or b'')} "
            exchange = f"'{EXCHANGE_PREFIX}{outgoing.destination}'"
            is_meant = size in error.reply_text or exchange in error.reply_text
            return (Unroutable if is_meant else Unconfirmed)(error.reply_text)
        if self.connection.is_blocked:
            return Unconfirmed("RabbitMQ blocks publishers: it is low on memory or disk")
        return Unconfirmed(f"no confirm: {error!r}" if error else f"no confirm in {TIMEOUT:g} s")


def _headers(outgoing: Outgoing) -> Sequence[Header]:
    """Keep the `expires` of a Celery task, unless a person has asked for it to run.

    Celery acknowledges and discards a task that is past that time, which looks like a success.
    """
    headers, named = outgoing.message.headers, dict(outgoing.message.headers)
    has_expires = named.get("expires", b"V") != b"V"
    if outgoing.expires_at is not None and not has_expires:
        old, new = LIFTED_EXPIRY, "expires"
    elif outgoing.expires_at is None and has_expires and named.keys() >= {"task", "id"}:
        old, new = "expires", LIFTED_EXPIRY
    else:
        return headers
    return [(new if name == old else name, value) for name, value in headers if name != new]


def expiration(outgoing: Outgoing) -> int | None:
    """Return the expiration that the message had in its destination, if that dead-letters.

    It may be all that ends the retries of a consumer that requeues. It ends with the message's own
    expiry at the latest, so that the broker dead-letters what the consumer would discard unseen.
    """
    if outgoing.summary.get("dead_letter_exchange_of") != outgoing.destination:
        return None
    milliseconds = decimal(outgoing.summary.get("expiration"))
    if outgoing.expires_at is not None:
        left = max(int(1000 * (outgoing.expires_at - time.time())), 0)
        milliseconds = left if milliseconds is None else min(left, milliseconds)
    return None if milliseconds is None or milliseconds > _LONGEST_EXPIRATION else milliseconds


def is_unavailable(error: ChannelClosedByBroker) -> bool:
    """A queue whose node is down or starting is "not found" too, but in other words."""
    return error.reply_code == pika.spec.NOT_FOUND and "no queue '" not in error.reply_text
