"""What the loop needs of a broker.

One thread makes an adapter, calls it and closes it, so an adapter needs no locks, and one for
asyncio runs a private event loop during each call. No call may wait for longer than about TIMEOUT.

An adapter neither retries nor reconnects. It lets any exception escape: the loop removes the
credentials from it, logs it, closes the adapter, and makes a new one after a pause. The broker
then delivers again what was not acknowledged, and the database knows it.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple, Protocol, runtime_checkable

from rdq_brokers.letters import Absent, Letter, Message, Outgoing, Place

TIMEOUT = 10.0  # seconds
# A batch ends with the letter that reaches either limit.
BATCH_LETTERS = 100
BATCH_BYTES = 8_000_000


@dataclass(frozen=True)
class Source:
    """A table [sources.NAME], with every `env:` resolved."""

    name: str  # also that of the queue in rdq
    broker: str
    url: str = field(repr=False)
    from_: str  # on Kafka also several topics, with commas between them, or a ^pattern
    # For each origin, where its letters are sent: usually to itself, or else to a retry topic.
    return_to: Mapping[str, str] = field(default_factory=dict)
    window: float = 300.0  # seconds
    retry_within: float = 3600.0
    client: Mapping[str, Any] = field(default_factory=dict, repr=False)
    # A value for each of the adapter's OPTIONS.
    options: Mapping[str, Any] = field(default_factory=dict)
    # Where hand-written letters have each part of a failure: see handwritten.py.
    fields: Mapping[str, Any] = field(default_factory=dict)
    # The names of headers that are stored, but not sent back.
    drop_headers: Sequence[str] = ()
    # The settings of a schema registry's client. Only Kafka has one.
    registry: Mapping[str, str] = field(default_factory=dict, repr=False)
    # The same file sets `recover` for its queue, which counts only once the file is applied.
    expects_recovery: bool = False

    @property
    def destinations(self) -> list[str]:
        return list(dict.fromkeys(self.return_to.values()))


@dataclass(frozen=True)
class Option:
    """A key of [sources.NAME] that only one broker has."""

    # str, bool, int, list (of strings), datetime, or timedelta, which is written like `window`.
    type: type
    default: Any = None
    is_required: bool = False


@dataclass(frozen=True)
class Finding:
    """Something unsafe or wrong, in a sentence that names it and says what to do."""

    text: str
    # Reading could lose letters, or cannot work. A bad destination is not fatal: letters are still
    # collected, and `send` refuses them.
    is_fatal: bool = False
    # It is worth knowing, and nothing is wrong.
    is_note: bool = False


@dataclass(frozen=True)
class Progress:
    """How far all readers of a queue, topic or stream have come, as the broker sees it.

    A busy log is never empty, so a broker with offsets gives them for each partition. The loop
    remembers `ends`, and knows that all of it was read once `acknowledged` has reached them.
    """

    # Messages that wait, and those that any reader holds if the broker counts them.
    lag: int
    ends: Mapping[Any, int] = field(default_factory=dict)
    acknowledged: Mapping[Any, int] = field(default_factory=dict)
    # The broker takes no messages for now, as under a memory alarm. The loop only reads.
    is_blocked: bool = False
    # False if nobody is subscribed, though a worker may poll.
    is_listening: bool = True


class Unread(NamedTuple):
    """A returned message that its consumer is not known to have read."""

    locator: Mapping[str, Any]
    age: float  # seconds


class Sighting(NamedTuple):
    """What the broker knows of a returned message. sql/brokers/follow.sql says what follows."""

    is_passed: bool
    # False if the broker has removed it, unless that was because its consumer had finished it.
    # Also false if the consumer may have passed it without getting it.
    is_kept: bool


class Unsafe(Exception):
    """Reading on could lose letters, and so could connecting again. Stops the source for good."""


class RegistryDown(Exception):
    """The schema registry has not said what it has. The source waits until it does."""

    def __init__(self, problem: str) -> None:
        super().__init__(f"the schema registry {problem}")


class NotSent(Exception):
    """Why `send` has no confirm for a message. The name of the class is the error's type."""

    error_class: ClassVar[str]


class Unroutable(NotSent):
    """The destination is missing, forbidden or unsafe, or will never accept this message."""

    error_class = "PERMANENT"


class DoesNotFit(Unroutable):
    """An edit cannot be encoded by the schema of its record."""


class Rejected(NotSent):
    """The broker has not taken the message, and may do so later: it is away, full or throttles."""

    error_class = "TRANSIENT"


class Unconfirmed(NotSent):
    """The broker may or may not have the message."""

    error_class = "AMBIGUOUS"


class Misrouted(NotSent):
    """The broker has put the message where its consumer does not get it.

    Others may have it, so it is not withheld and tried again like one that is `Unroutable`.
    """

    error_class = "PERMANENT"


@contextmanager
def before_sending() -> Iterator[None]:
    """For the steps of `send` before the first message leaves. Their failure leaves no doubt."""
    try:
        yield
    except Exception as error:
        raise Rejected(str(error) or repr(error)) from error


@runtime_checkable
class FansOut(Protocol):
    """An adapter that repeats a message for other consumers if a person has asked for it."""

    def fans_out(self, messages: Sequence[Outgoing]) -> list[bool]:
        """Say of each message whether others would get it now, and no setting allows that."""


@runtime_checkable
class AwaitsGroups(Protocol):
    """An adapter whose trips may wait for other consumer groups than the one that failed."""

    def awaited_groups(self) -> list[str]:
        """Name them as of the last `check`; none if each trip waits for its letter's group."""


@runtime_checkable
class Expires(Protocol):
    """An adapter whose messages may say until when their sender wants them to run."""

    def expiry(self, message: Message) -> float | None:
        """Return that time, in seconds since the epoch."""


class Adapter(Protocol):
    OPTIONS: ClassVar[Mapping[str, Option]]
    # Whether `locate` sees acknowledgements. A queue shows only that a message was handed out, and
    # takes it back if the consumer dies, so there the consumer must last through the window.
    IS_LOG: ClassVar[bool]

    def __init__(self, source: Source) -> None:
        """Connect, but take no message before `receive`: `--check` must disturb nothing."""

    def check(self) -> list[Finding]:
        """Look at the source and the destinations. Called first, and then now and again.

        Advice for which the user lacks a right is left out, and does not raise.
        """

    def peek(self, count: int) -> list[Letter]:
        """Return the next letters, and leave them in the source. Only `close` follows."""

    def receive(self, wait: float) -> list[Letter]:
        """Return a batch, as soon as there is a letter, or nothing after about `wait` seconds.

        No content may raise. The loop receives one more batch while it commits the last, so up
        to two are unacknowledged. `wait` may be 0.
        """

    def acknowledge(self, letters: Sequence[Letter]) -> None:
        """Let the broker forget a batch, which is committed. Batches come whole and in order.

        Letters that have passed to another reader meanwhile, as in a rebalance, are no error.
        """

    def keep_alive(self, held: Sequence[Letter]) -> None:
        """Keep the connection and the unacknowledged letters, without waiting or taking more.

        Called about once a second while the loop waits for PostgreSQL, which may be for hours.
        """

    def send(self, messages: Sequence[Outgoing]) -> list[NotSent | None]:
        """Publish in order, and return for each None if the broker has confirmed it, or why not.

        It sets the `locator` of the confirmed ones. If this raises, all of them are unconfirmed,
        unless it raises in `before_sending`.
        """

    def backlog(self) -> Progress:
        """Ask how far all intakes together have read the source, in all of its partitions.

        Without offsets, the source has been read when `lag` is 0. This must reach the broker, and
        raise if it is down: the loop claims nothing without a fresh answer.
        """

    def consumer(self, destination: str) -> Progress | None:
        """Ask how far the consumers of a destination are. None if they show no sign of life.

        Without offsets, a sign of life is enough, and `lag` is ignored.
        """

    def locate(self, destination: str, messages: Sequence[Unread]) -> list[Sighting]:
        """Ask what has become of each of these messages."""

    def close(self) -> None:
        """Disconnect, and acknowledge nothing. Also called after an exception."""


@runtime_checkable
class KeepsRecords(Protocol):
    """An adapter whose broker still has the records that letters were made from."""

    def records_at(self, places: Sequence[Place]) -> Mapping[Place, Letter | Absent]:
        """Return what is at each place. A topic that cannot be read does not raise."""
