"""The events of the queue settings ``on_dead`` and ``on_event``, as handlers get them."""

import inspect
from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields
from datetime import datetime
from typing import Any, Final, Self
from uuid import UUID

from rdq_runner.tasks.outcomes import ErrorClass, MalformedPayload
from rdq_runner.tasks.task import Task


@dataclass(frozen=True, kw_only=True)
class Event:
    """Something that happened in a queue. Each kind that this version knows has a subclass."""

    kind: str
    at: datetime
    queue: str
    """The queue in which it happened."""
    text: str
    """A description for Slack or Mattermost, which ends with `url`."""
    url: str | None = None
    """Its page in the console; None if the setting has no ``console_url``."""

    @classmethod
    def of(cls, task: Task) -> Self:
        """Return the event that is the payload of a task, as an object of its subclass.

        :raises MalformedPayload: the payload is not an event of this class.
        """
        body = task.json()
        try:
            shape = _SHAPES.get(body["kind"], Event)
            names = {field.name for field in fields(shape)} & body.keys()
            event = shape(**{n: _READERS[n](body[n]) if n in _READERS else body[n] for n in names})
        except AttributeError, KeyError, TypeError, ValueError:
            # The error may quote the payload.
            raise MalformedPayload("the payload is not an event") from None
        if not isinstance(event, cls):
            raise MalformedPayload(f"the event is a {type(event).__name__}, not a {cls.__name__}")
        return event


@dataclass(frozen=True, kw_only=True)
class DeadEvent(Event):
    """A task has died. The kind is ``dead``, ``new_cause`` or ``cause_returned``.

    The fields are those of its dead letter. `message` is redacted, as for a viewer. Only in a
    ``dead`` event of a queue without ``redact``, it is the first 200 characters of the message,
    whose URLs end after their hosts.
    """

    task_id: UUID
    handler: str
    dead_reason: str
    fingerprint: str
    lane: str | None = None
    error_class: ErrorClass | None = None
    error_type: str | None = None
    message: str | None = None
    code_version: str | None = None
    redrive_count: int = 0
    lanes: tuple[str, ...] = ()
    """For ``new_cause``: up to 100 lanes that the cause has just reached."""
    again: bool = False
    """For ``new_cause``: the cause has spread, or has come back."""
    handlers: tuple[str, ...] = ()
    """If the event speaks for several handlers that fail alike: up to 100 of them."""
    fingerprints: tuple[str, ...] = ()
    """Those of the causes of `handlers`."""


@dataclass(frozen=True, kw_only=True)
class FailingEvent(Event):
    """Ten or more tasks of one cause wait for a retry. The kind is ``cause_failing``.

    The fields are as in `DeadEvent`, and describe the last failure of one of these tasks.
    For a handler that no worker takes, one task is enough, and ``error_type`` is ``RELEASED``.
    """

    task_id: UUID
    handler: str
    fingerprint: str
    lane: str | None = None
    error_class: ErrorClass | None = None
    error_type: str | None = None
    message: str | None = None
    code_version: str | None = None
    lanes: tuple[str, ...] = ()
    again: bool = False
    """The cause has spread to further lanes."""
    handlers: tuple[str, ...] = ()
    """If the event speaks for several handlers that fail alike: up to 100 of them."""
    fingerprints: tuple[str, ...] = ()
    """Those of the causes of `handlers`."""


@dataclass(frozen=True, kw_only=True)
class CauseEvent(Event):
    """News of a known cause. The kind is ``cause_ongoing``, ``cause_over`` or ``recovery_gave_up``.

    An event of recovery has `tasks`, `delivered` and `given_up`; any other counts what is left.
    Behind a broker, `delivered` counts those that were sent back and have not returned.
    """

    cause: str
    """Its name in filters, which differs from `fingerprint` if it is folded."""
    fingerprint: str
    handler: str
    error_type: str | None = None
    message: str | None = None
    lane: str | None = None
    """None if the event is about several lanes, or about tasks without one."""
    lanes: tuple[str, ...] = ()
    dead_letters: int | None = None
    retrying: int | None = None
    at_least: bool = False
    """`dead_letters` and `retrying` may be too low."""
    command: str | None = None
    """For ``cause_over``: a command that sends them. It may have ``LANE`` in place of a name."""
    since: datetime | None = None
    """For ``cause_ongoing``: when the cause was announced."""
    tasks: int | None = None
    delivered: int | None = None
    given_up: int | None = None
    dead_elsewhere: int | None = None
    """For ``cause_over``: the dead letters that the cause has in other lanes.
    At most about a thousand are counted."""
    latest_error_type: str | None = None
    """With `latest_message`: what its tasks fail of now, if that is another error."""
    latest_message: str | None = None
    handlers: tuple[str, ...] = ()
    """If the event speaks for several handlers that fail alike: up to 100 of them."""
    fingerprints: tuple[str, ...] = ()
    """Those of the causes of `handlers`."""


@dataclass(frozen=True, kw_only=True)
class MoreCausesEvent(Event):
    """A queue has held back announcements of causes. The kind is ``more_causes``."""

    count: int
    fingerprints: tuple[str, ...]
    """Of at most 100 of them."""


@dataclass(frozen=True, kw_only=True)
class RedriveEvent(Event):
    """A bulk redrive has halted. The kind is ``redrive_halted``."""

    redrive_id: UUID
    reason: str | None = None
    """None if the tasks of several queues are involved."""


@dataclass(frozen=True, kw_only=True)
class BreakerEvent(Event):
    """The circuit breaker of a lane has opened. The kind is ``breaker_opened``."""

    lane: str
    reason: str
    open_until: datetime


_SHAPES: Final[Mapping[str, type[Event]]] = {
    "dead": DeadEvent,
    "new_cause": DeadEvent,
    "cause_returned": DeadEvent,
    "cause_failing": FailingEvent,
    "cause_ongoing": CauseEvent,
    "cause_over": CauseEvent,
    "recovery_gave_up": CauseEvent,
    "more_causes": MoreCausesEvent,
    "redrive_halted": RedriveEvent,
    "breaker_opened": BreakerEvent,
}
_READERS: Final[Mapping[str, Callable[[str], Any]]] = {
    "at": datetime.fromisoformat,
    "open_until": datetime.fromisoformat,
    "since": datetime.fromisoformat,
    "task_id": UUID,
    "redrive_id": UUID,
    "lanes": tuple,
    "handlers": tuple,
    "fingerprints": tuple,
}


def as_handler(function: Callable[[Any], Any], expected: type[Event]) -> Callable[[Task], object]:
    """Turn a function that takes an event, plain or async, into one that takes its task."""

    def handle(task: Task) -> object:
        return function(expected.of(task))

    async def handle_async(task: Task) -> object:
        return await function(expected.of(task))

    return handle_async if inspect.iscoroutinefunction(function) else handle
