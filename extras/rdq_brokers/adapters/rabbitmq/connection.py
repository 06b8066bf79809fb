"""A connection of pika whose event loop runs only while its caller waits.

pika's blocking classes will not do: one takes a round trip for each confirm, and the other does not
tell why the broker has closed a channel.
"""

import logging
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from typing import Any
from urllib.parse import urlencode, urlsplit

import pika
from pika import spec
from pika.adapters.select_connection import IOLoop
from pika.channel import Channel

from rdq_brokers.adapter import TIMEOUT, Source
from rdq_brokers.adapters.rabbitmq.properties import RawProperties

# It logs each error several times before we raise it.
logging.getLogger("pika").setLevel(logging.CRITICAL)

# pika has no option for undecoded properties, and it *rejects* a delivery whose headers it cannot
# decode, which deletes a dead letter. Other users of pika in this process notice no change.
_properties: ContextVar[Any] = ContextVar("properties", default=spec.BasicProperties)
spec.props[spec.BasicProperties.INDEX] = lambda: _properties.get()()  # type: ignore[assignment]


def parameters(source: Source) -> pika.URLParameters:
    """Read the URL. Each key of `client` is one more of pika's options in its query."""
    url = urlsplit(source.url)
    # For what is missing, pika would log in to localhost, and as guest.
    if url.scheme not in ("amqp", "amqps") or not (url.hostname and url.username and url.password):
        raise ValueError("url must have the form amqp[s]://USER:PASSWORD@HOST[:PORT][/VHOST]")
    query = "&".join(filter(None, [url.query, urlencode(source.client)]))
    result = pika.URLParameters(url._replace(query=query).geturl())
    result.client_properties = result.client_properties or {"connection_name": f"rdq {source.name}"}
    # The broker has accepted the message; pika's default would refuse it at every delivery.
    result.max_inbound_message_body_size = result.MAX_INBOUND_MESSAGE_BODY_SIZE_LIMIT
    return result


class Connection:
    def __init__(self, parameters: pika.URLParameters) -> None:
        self.is_blocked = False
        self._address = f"{parameters.host}:{parameters.port}"
        self._ended: list[BaseException] = []
        self._loop = IOLoop()
        self._loop.activate_poller()
        self._pika = pika.SelectConnection(
            parameters,
            on_open_error_callback=lambda _, error: self._ended.append(error),
            on_close_callback=lambda _, error: self._ended.append(error),
            custom_ioloop=self._loop,
        )
        try:
            self.wait(lambda: self._pika.is_open)
        except BaseException:
            self.close()
            raise
        self._pika.add_on_connection_blocked_callback(partial(self._set_blocked, True))
        self._pika.add_on_connection_unblocked_callback(partial(self._set_blocked, False))

    @property
    def largest_properties(self) -> int:
        """They must fit in one frame, after the class and the size of the body."""
        return self._pika.params.frame_max - spec.FRAME_HEADER_SIZE - spec.FRAME_END_SIZE - 12

    def run(self, until: Callable[[], object] = lambda: False, seconds: float = 0) -> bool:
        """Send, receive and answer heartbeats, at least once. Return whether `until` came true."""
        is_late: list[bool] = []
        timer = self._loop.call_later(0 if until() else seconds, lambda: is_late.append(True))
        before = _properties.set(RawProperties)
        try:
            while not self._ended:
                self._loop.poll()
                self._loop.process_timeouts()
                if (is_true := bool(until())) or is_late:
                    return is_true
        finally:
            _properties.reset(before)
            self._loop.remove_timeout(timer)
        raise ConnectionError(f"RabbitMQ at {self._address}: {self._ended[0]!r}")

    def wait(self, until: Callable[[], object]) -> None:
        """Wait for an answer, for as long as the deliveries before it keep coming."""
        while True:
            received, begin = self._pika.bytes_received, time.monotonic()
            if self.run(until, TIMEOUT):
                return
            if self._pika.bytes_received - received < spec.FRAME_MIN_SIZE:
                waited = time.monotonic() - begin
                raise TimeoutError(f"RabbitMQ at {self._address}: no answer in {waited:.0f} s")

    def channel(self) -> "Session":
        channel = self._pika.channel()
        self.wait(lambda: channel.is_open)
        return Session(self, channel)

    def close(self) -> None:
        """Close in good order, so that the last acknowledgements arrive."""
        with suppress(Exception):
            self._pika.close()
            self.run(seconds=0 if self.is_blocked else TIMEOUT)
        self._loop.close()

    def _set_blocked(self, is_blocked: bool, *_: object) -> None:
        self.is_blocked = is_blocked


class Session:
    """A channel, and why the broker has closed it, which is how it refuses anything."""

    def __init__(self, connection: Connection, channel: Channel) -> None:
        self.channel = channel
        self.error: Exception | None = None
        self._connection = connection
        channel.add_on_close_callback(lambda _, error: setattr(self, "error", error))

    def call(self, method: str, *arguments: Any, **options: Any) -> Any:
        """Call a method of the channel, and return the broker's answer."""
        answers: list[Any] = []
        if not self.error:
            getattr(self.channel, method)(*arguments, **options, callback=answers.append)
        self._connection.wait(lambda: answers or self.error)
        if self.error:
            raise self.error
        return answers[0].method
