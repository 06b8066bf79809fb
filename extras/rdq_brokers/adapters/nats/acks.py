"""Listens to the acknowledgements of consumers, while returned messages wait for theirs.

The JetStream API shows only a consumer's ack floor, and that can stay put for good: the server
moves it when the delivery just above it is acknowledged, or when nothing is pending. A message that
has run out of deliveries is never acknowledged, and a busy consumer always has something pending.

An acknowledgement is an ordinary message, whose subject names the consumer and the sequence.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from nats.aio.msg import Msg
from nats.aio.subscription import Subscription

from rdq_brokers.adapters.nats.connection import Connection

Delivery = tuple[str, int]  # a consumer, and a sequence of the stream


class Acks:
    """Those of one stream."""

    def __init__(self, nats: Connection, stream: str) -> None:
        self._nats, self._stream = nats, stream
        self._subscriptions: list[Subscription] = []
        self._awaited: set[Delivery] = set()
        self._heard: set[Delivery] = set()
        self._is_sending = self._is_wanted = False

    def __contains__(self, delivery: Delivery) -> bool:
        return delivery in self._heard

    def expect(self, deliveries: Iterable[Delivery]) -> None:
        """Listen for these too. If the user may not subscribe, none is ever heard."""
        self._awaited.update(deliveries)
        self._is_wanted = True
        if not self._subscriptions:
            # The longer form of the subject has a domain and an account first.
            for subject in (f"$JS.ACK.{self._stream}.>", f"$JS.ACK.*.*.{self._stream}.>"):
                subscribing = self._nats.client.subscribe(subject, cb=self._on_ack)
                self._subscriptions.append(self._nats.run(subscribing))
            self._nats.run(self._nats.flush())

    @contextmanager
    def sending(self) -> Iterator[None]:
        """Remember all during the block: one can overtake the confirm that has its sequence."""
        self.expect(())
        self._is_sending = True
        try:
            yield
        finally:
            self._is_sending = False
            self._heard &= self._awaited

    def rest(self) -> None:
        """Stop listening, unless something was expected since the last call."""
        if not self._is_wanted:
            while self._subscriptions:
                self._nats.run(self._subscriptions.pop().unsubscribe())
            self._awaited, self._heard = set(), set()
        self._is_wanted = False

    async def _on_ack(self, ack: Msg) -> None:
        if ack.data not in (b"", b"+ACK", b"+OK") and not ack.data.startswith(b"+NXT"):
            return
        tokens = ack.subject.split(".")
        match tokens[2:] if len(tokens) == 9 else tokens[4:]:
            case [self._stream, consumer, _, sequence, _, _, _, *_] if sequence.isdecimal():
                delivery = (consumer, int(sequence[:20]))
                if self._is_sending or delivery in self._awaited:
                    self._heard.add(delivery)
