"""How an attempt ends, and how an exception becomes the record of a failure.

The class of an error decides what happens next:

- TRANSIENT: another attempt may succeed, so the task is retried.
- PERMANENT: no attempt can succeed with this input, so the task is a dead letter at once.
- AMBIGUOUS: the effect may have happened although the attempt failed. The queue's
  ``ambiguous_attempts`` limits how often that may happen to a task.

A handler states the class by raising `Transient`, `Permanent` or `Ambiguous`, or in the mapping
that it is registered with. Some builtin exceptions have a class here too (see `_BUILTIN`). For all
other exceptions the database decides. A connection that was never made (see `connect_errors`) goes
there as a fact and not as a class, because the handler may have had an effect before it.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from decimal import Decimal
from types import MappingProxyType
from typing import Any, Final, Literal, cast
from urllib.error import URLError

from rdq_runner.tasks import connect_errors, hints, raised, waits
from rdq_runner.text import storable, tracebacks
from rdq_runner.text.storable import Json

ErrorClass = Literal["TRANSIENT", "PERMANENT", "AMBIGUOUS"]

TIMED_OUT: Final = "rdq_runner.TimedOut"
UNSENT: Final[Json] = {"unsent": True}
"""The last link of a chain that is a failure to connect."""
BEFORE_RULES: Final[Json] = {"before_rules": True}
"""A link that keeps such a failure TRANSIENT, whichever of the queue's rules matches it."""

_TYPE_BYTES: Final = 255
_MOST_CAUSES: Final = 100
_UNAVAILABLE: Final = "details unavailable"
_LONGEST_SNOOZE: Final = timedelta(days=365)


class HandlerError(Exception):
    """The base class of `Transient`, `Permanent` and `Ambiguous`.

    The first of these rules that applies decides the class of any exception:

    1. It is one of these three.
    2. It is an HTTP error, and the handler has ``http_errors``.
    3. The handler lists it, or a base class, in ``errors``.
    4. A connection that was never made is ``TRANSIENT``: it was refused, found no host or route, or
       timed out while connecting, for which aiohttp needs a ``sock_connect`` or ``connect`` limit.
       A connection that broke is ``AMBIGUOUS``.
    5. One of the queue's ``error_rules`` matches it.
    6. A certificate that the client has rejected is ``TRANSIENT``. Anything else is ``AMBIGUOUS``,
       including ``TimeoutError``, ``SystemExit`` and ``MemoryError``.

    Failed connects and HTTP statuses are also recognized inside a library's exceptions and behind
    ``raise … from``. rdq cannot know what a handler or its client did before a connect failed. So
    where ``ambiguous_attempts``, or a task's or handler's own ``max_attempts``, is 1, rules 4 and
    6 give no retry. Say by one of the other rules where a retry is safe.

    A failure that is ``AMBIGUOUS`` only by default is *busy* if the exception, or one that it was
    raised from, says that the other side has not done the work, as a 429 or a deadlock does. That
    does not count for ``ambiguous_attempts``, unless this is below 5.

    In an exception group, the strictest member decides, in the order ``PERMANENT``, ``AMBIGUOUS``,
    unclassified, ``TRANSIENT``. The longest `retry_after` counts. A group is busy if all its
    members are.

    If the OS denies the runner file descriptors, memory, ports or threads, or the runner cannot
    connect for a transactional handler, the task is not at fault. The runner logs ``runner cannot
    work``, and releases the task for about ten seconds. It then runs again from the start; raise
    `Ambiguous` if that would be unsafe. A shortage beside a timeout or a broken connection is an
    ordinary failure, and so is a connect to an IPv6 address from a machine without one.

    In `detail`, what is nested more than 32 deep becomes text. With ``http_errors``, it has the
    answer, as for a callback. The answer does not count for the cause, and is in no log or event.
    The runner does not fetch a body, so if you stream with httpx or requests, or raise in a hook,
    read the body before ``raise_for_status()``. The errors of aiohttp have no body.
    With urllib, it waits a quarter of a second, and keeps nothing compressed, read or closed.

    :param message: for people; recorded with the attempt, up to 4 KiB.
    :param retry_after: the shortest time until the next attempt: seconds, a timedelta, or a
        datetime, which is local time if it has no zone. A string may have seconds, a duration such
        as ``5m``, or a date, so you can pass on a ``Retry-After`` header. Anything else is ignored,
        and logged as ``retry_after cannot be read``. The database limits the wait to one day and
        adds the queue's jitter, of at most five minutes.
    :param detail: any further data, recorded as JSON with the attempt, up to 16 KiB.
    :param cause: names the cause, in up to 255 bytes. Failures of one handler and exception type
        with the same name are grouped together, whatever their messages and stacks.
    """

    retry_after: float | Decimal | timedelta | datetime | str | None = None
    detail: object = None
    cause: str | None = None

    def __init__(
        self,
        message: str = "",
        *,
        retry_after: float | Decimal | timedelta | datetime | str | None = None,
        detail: object = None,
        cause: str | None = None,
    ) -> None:
        super().__init__(message)
        self.retry_after = retry_after
        self.detail = detail
        if cause is not None:  # a subclass may name its cause, or have an attribute of this name
            self.cause = cause


class Transient(HandlerError):
    """Raise this if another attempt may succeed: the task is retried.

    :param hold_lane: let the task's whole lane wait for `retry_after`, as after an HTTP answer 429.
        Give False if only this task has to wait.
    """

    hold_lane: bool = True

    def __init__(
        self,
        message: str = "",
        *,
        retry_after: float | Decimal | timedelta | datetime | str | None = None,
        detail: object = None,
        hold_lane: bool = True,
        cause: str | None = None,
    ) -> None:
        super().__init__(message, retry_after=retry_after, detail=detail, cause=cause)
        self.hold_lane = hold_lane


class Permanent(HandlerError):
    """Raise this if no attempt can succeed with this input: the task is a dead letter at once."""


class Ambiguous(HandlerError):
    """Raise this if the attempt failed but its effect may have happened.

    The queue's ``ambiguous_attempts`` limits how many such attempts a task may have.
    """


class MalformedPayload(Permanent):
    """The payload does not have the form that the handler expects."""


class CheckpointRefused(Permanent):
    """A value cannot be a checkpoint, or the handler can have none. The last checkpoint stays.

    It is permanent, because each retry would repeat the work since the last save, and fail again.
    """


class Cancelled(Exception):
    """Raise this in a handler that stops because of `Task.cancelled`.

    The task is handed back, which costs it no attempt. Where a call must not be repeated, as with
    an ``ambiguous_attempts`` of 1, it becomes a dead letter. If the task is not cancelled, this is
    an ordinary failure.
    """


class Unfinished(Cancelled):
    """A handler has returned after it was told to stop, so it may have left work undone."""


class Snooze(Exception):
    """Raise this if the task only has to wait: the attempt ends, and the same task is due later.

    It is no failure, so it costs no attempt, and neither ``errors`` nor the queue's rules apply.
    The task keeps its id, its dedupe key and its place in a strict lane. It becomes a dead letter
    if it would wait beyond its deadline, or snoozes more than 1,000 times since its last redrive or
    progress.

    A transactional handler's writes are rolled back. The hooks of `Handlers.around` see the
    exception, and those of `Handlers.after` hear only of a death. In a guard, or in the first call
    of a plain function, it stores a delayed task without a failure.

    Of an exception group of snoozes, the longest counts. Beside any error, the attempt fails.
    Like `Permanent`, it does not count behind ``raise … from``. One that is returned is raised.

    :param delay: in seconds or as a timedelta. A negative one counts as zero.
    :param reason: what the task waits for; recorded with the attempt, up to 4 KiB.
    :raises ValueError: the delay is NaN, or longer than 365 days.
    """

    def __init__(self, delay: float | timedelta, reason: str | None = None) -> None:
        _snooze_seconds(delay)
        super().__init__(delay, reason)
        self.delay = delay
        self.reason = reason

    def __str__(self) -> str:
        return f"for {_snooze_seconds(self.delay):g} s{f': {self.reason}' if self.reason else ''}"


Classes = Mapping[type[BaseException], ErrorClass]

_RAISED: Final[Classes] = {
    Transient: "TRANSIENT",
    Permanent: "PERMANENT",
    Ambiguous: "AMBIGUOUS",
    Snooze: "TRANSIENT",  # the mildest class, so that the errors beside it in a group decide
}

# A connection that breaks was open before, so the request has probably been sent. A TimeoutError is
# not listed: like the timeouts of other libraries, it is left to the queue's rules, whose default
# is AMBIGUOUS.
_BUILTIN: Final[Classes] = {
    BrokenPipeError: "AMBIGUOUS",
    ConnectionResetError: "AMBIGUOUS",
    ConnectionAbortedError: "AMBIGUOUS",
}

# None means that the rules of the queue decide. It comes before TRANSIENT, because those rules may
# be stricter.
_STRICTEST_FIRST: Final = ("PERMANENT", "AMBIGUOUS", None, "TRANSIENT")


@dataclass(frozen=True, slots=True)
class Success:
    """The handler returned."""


@dataclass(frozen=True, slots=True)
class Release:
    """The task is handed back, which costs it no attempt.

    :param reason: recorded in the history.
    :param delay: seconds until the task is due again.
    :param warning: the runner itself has a problem that somebody should look at.
    :param if_edited: the outcome instead, if the database says that the payload was edited.
    """

    reason: str
    delay: float = 0.0
    warning: bool = False
    if_edited: "Failure | None" = field(default=None, compare=False)


@dataclass(slots=True)  # a frozen one takes five times as long to create
class Failure:
    """The attempt failed. PostgreSQL can store every field; `retry_after` is in seconds.

    :param still_running: the handler has not ended, and keeps its place in its lane.
    :param chains: the facts from which the database decides the class and the wait.
    :param hints: what the exceptions of libraries carry; see `hints`.
    :param raised: the facts from which the database decides whether it is busy; see `raised`.
    :param is_answer: the chains have an HTTP response.
    :param error: the exception itself, if a hook of `Handlers.after` waits for it. Never stored.
    :param notes: what a child process has noted for those hooks; see `notes_of`. Never stored.
    """

    type: str
    message: str = _UNAVAILABLE
    stack: str | None = None
    detail: Json = None
    error_class: ErrorClass | None = None
    retry_after: float | None = None
    hold_lane: bool = False
    cause: str | None = None
    still_running: bool = False
    chains: Json = None
    hints: Json = None
    raised: Json = None
    is_answer: bool = False
    error: BaseException | None = field(default=None, repr=False, compare=False)
    notes: dict[str, str | None] | None = field(default=None, repr=False, compare=False)

    @property
    def is_unsent(self) -> bool:
        """Whether it is a failure to connect, beside which there are at most TRANSIENT ones."""
        if self.error_class or not isinstance(self.chains, list):
            return False
        doubtful = [chain for chain in self.chains if chain != [{"class": "TRANSIENT"}]]
        return bool(doubtful) and all(isinstance(c, list) and UNSENT in c for c in doubtful)

    def document(self) -> dict[str, Json]:
        """Return the failure in the form that ``rdq.report`` takes. What is None is left out."""
        fields: dict[str, Json] = {
            "type": self.type,
            "message": self.message,
            "stack": self.stack,
            "detail": self.detail,
            "class": self.error_class,
            "chains": self.chains,
            "hints": self.hints,
            "raised": self.raised,
            "retry_after": self.retry_after,
            "hold_lane": self.hold_lane or None,
            "cause": self.cause,
            "still_running": self.still_running or None,
        }
        return {name: value for name, value in fields.items() if value is not None}

    def minimal(self) -> "Failure":
        """Return the failure without any text of the handler, for a database that refuses it."""
        kind = self.type.encode("ascii", "replace").decode()
        return Failure(
            kind,
            error_class=self.error_class,
            still_running=self.still_running,
            chains=[[{"type": kind}, BEFORE_RULES, UNSENT]] if self.is_unsent else None,
            error=self.error,
            notes=self.notes,
        )


@dataclass(frozen=True, slots=True)
class Committed:
    """The handler's own transaction has completed the task, so nothing has to be reported."""


@dataclass(frozen=True, slots=True)
class Snoozed:
    """The handler has raised `Snooze`. PostgreSQL accepts both fields; `delay` is in seconds."""

    delay: float
    reason: str | None = None


Outcome = Success | Failure | Release | Committed | Snoozed


def snooze_in(error: BaseException) -> Snoozed | None:
    """Return the snooze that an exception asks for; None if it is or contains anything else."""
    if not issubclass(type(error), (Snooze, BaseExceptionGroup)):
        return None
    if issubclass(type(error), HandlerError):  # as in `classify`, a group's own class comes first
        return None
    asked = [_or(None, _snoozed, leaf) for leaf in leaves(error)]
    return max(filter(None, asked), key=lambda each: each.delay) if all(asked) else None


def _snoozed(error: BaseException) -> Snoozed | None:
    if not isinstance(error, Snooze):
        return None
    reason = storable.text(str(error.reason)) if error.reason else None
    return Snoozed(_snooze_seconds(error.delay), reason)


def _snooze_seconds(delay: object) -> float:
    seconds = delay.total_seconds() if isinstance(delay, timedelta) else delay
    if not isinstance(seconds, int | float):
        raise TypeError(f"a snooze takes seconds or a timedelta, not {type(delay).__name__}")
    if not seconds <= _LONGEST_SNOOZE.total_seconds():  # true of NaN too
        raise ValueError(f"a snooze takes a delay of at most {_LONGEST_SNOOZE.days} days")
    return float(max(seconds, 0))


def describe(
    error: BaseException,
    errors: Classes = MappingProxyType({}),
    statuses: Mapping[int, ErrorClass] = MappingProxyType({}),
) -> Failure:
    """Describe any exception. Parts that cannot be read, because its own code fails, are left out.

    For an exception group, the longest `retry_after` and the first `detail` and `cause` of its
    members count.

    :param errors: the handler's own mapping; see `classify`.
    :param statuses: the handler's classes of HTTP statuses. Here they only tell what is busy.
    """
    failure = Failure(
        _or("unknown", type_name, type(error)),
        _or(_UNAVAILABLE, _message, error),
        _or(None, tracebacks.stack, error),
        error_class=_or(None, classify, error, errors),
    )
    if _or(True, _may_tell_more, error):
        failure.hints = _or(None, _hints, error)
        if failure.error_class is None:
            failure.chains = _or(None, _chains, error, errors)
            if not failure.is_unsent and _or(False, raised.may_be_in, error):
                failure.raised = raised_by(error, errors, statuses)
    if issubclass(type(error), (HandlerError, BaseExceptionGroup)):
        own = [cast(HandlerError, e) for e in leaves(error) if issubclass(type(e), HandlerError)]
        asked = [*_each(_wait, own)]
        failure.detail = next(_each(_detail, own), None)
        failure.retry_after = max((seconds for seconds, _ in asked), default=None)
        failure.hold_lane = any(holds_lane for _, holds_lane in asked)
        failure.cause = next(_each(_cause, own), None)
    return failure


def _may_tell_more(error: BaseException) -> bool:
    """Tell quickly whether a failure can have ``hints``, ``chains`` or ``raised``."""
    # That of `raised` is also true of a cause, a group and a hint.
    return (
        error.__context__ is not None or raised.may_be_in(error) or connect_errors.may_be_in(error)
    )


def raised_by(
    error: BaseException,
    errors: Classes,
    statuses: Mapping[int, ErrorClass],
    is_answer: Callable[[BaseException], bool] = lambda _: False,
) -> Json:
    """Return the key ``raised`` of a failure, or None.

    :param is_answer: ``http_errors`` classes this exception, so `errors` does not.
    """

    def is_settled(each: BaseException) -> bool:
        named = _nearest(type(each), errors, _BUILTIN)
        is_strict = named not in (None, "TRANSIENT") and not is_answer(each)
        return is_strict or issubclass(type(each), HandlerError)

    def is_snooze(each: BaseException) -> bool:
        return issubclass(type(each), Snooze)

    return _or(None, raised.of, error, statuses, is_settled, is_snooze)


def _chains(error: BaseException, errors: Classes) -> Json:
    """Return the key ``chains`` of a failure that has no class, or None if its type says all."""
    members = leaves(error)
    if members[0] is error:
        facts = _facts(error, error)
        return [facts] if len(facts) > 1 else None
    chains = (chain(error, member, errors) for member in members)
    return [*{repr(links): links for links in chains}.values()]


def chain(error: BaseException, member: BaseException, errors: Classes) -> list[Json]:
    """Return the facts for the class of an exception, or of one member if it is a group."""
    known = classify(member, errors)
    return [{"class": known}] if known else _facts(error, member)


def _facts(error: BaseException, member: BaseException) -> list[Json]:
    """Return the types of a member that has no class and of its causes, and if it is unsent."""
    links = [error] if member is error else [error, member]
    while (cause := links[-1].__cause__) is not None and len(links) < _MOST_CAUSES:
        links.append(cause)
    types: list[Json] = [{"type": type_name(type(link))} for link in links]
    if _or(None, connect_errors.links, member):
        return [*types, BEFORE_RULES, UNSENT]
    return [*types, UNSENT] if _or(False, connect_errors.is_rejected_certificate, member) else types


def _hints(error: BaseException) -> Json:
    """Return the key ``hints`` of a failure, from all exceptions that have led to it, or None.

    An exception that was only being handled counts too: without it, this one would not have come.
    One of rdq's own says all, so nothing behind it counts.
    """
    found: list[Json] = []
    related = [error]
    for each in related:
        if issubclass(type(each), (HandlerError, Snooze)):
            continue
        names = () if each is error else (type_name(type(each)),)
        if (hint := hints.of(each, *names)) and hint not in found:
            found.append(hint)
        for inner in (each.__cause__, each.__context__, *leaves(each)[:_MOST_CAUSES]):
            if (
                inner is not None
                and len(related) < _MOST_CAUSES
                and id(inner) not in map(id, related)
            ):
                related.append(inner)
    return found or None


def leaves(error: BaseException) -> list[BaseException]:
    """Return the exceptions inside a group, at any depth, each once; any other exception itself."""
    if not issubclass(type(error), BaseExceptionGroup):
        return [error]
    found, todo = [], [error]
    seen: set[int] = set()
    while todo:
        if id(member := todo.pop()) in seen:
            continue
        seen.add(id(member))
        if issubclass(type(member), BaseExceptionGroup):
            todo += reversed(cast("BaseExceptionGroup[BaseException]", member).exceptions)
        else:
            found.append(member)
    return found


def classify(error: BaseException, errors: Classes = MappingProxyType({})) -> ErrorClass | None:
    """Return the class of an exception, or None if the rules of the queue decide.

    For an exception group the strictest class of its members counts, in this order: PERMANENT,
    AMBIGUOUS, None, TRANSIENT.

    :param errors: the handler's own mapping. It takes precedence over the classes of builtin
        exceptions. It overrides `Transient`, `Permanent` and `Ambiguous` only for subclasses that
        it names.
    """
    # type() is used instead of __class__, which an exception can override.
    kind = type(error)
    by_handler = _nearest(kind, errors, _RAISED)
    if by_handler is None and issubclass(kind, BaseExceptionGroup):
        return strictest([classify(leaf, errors) for leaf in leaves(error)])
    if own := by_handler or _nearest(kind, _BUILTIN):
        return own
    if links := connect_errors.links(error):
        named = [_nearest(type(link), errors, _RAISED, _BUILTIN) for link in links]
        return strictest([each for each in named if each] or [None])
    if not issubclass(kind, URLError):
        return None
    reason: Any = getattr(error, "reason", None)
    return _nearest(type(reason), errors, _RAISED, _BUILTIN)


def strictest(classes: Sequence[ErrorClass | None]) -> ErrorClass | None:
    """Return the class that counts if a failure has several."""
    return min(classes, key=_STRICTEST_FIRST.index)


def _nearest(kind: type[BaseException], *mappings: Classes) -> ErrorClass | None:
    for base in kind.__mro__:
        for classes in mappings:
            if base in classes:
                return classes[base]
    return None


def _or[T, *Ts](otherwise: T, read: Callable[[*Ts], T], *arguments: *Ts) -> T:
    # `read` runs the exception's own code, which may raise anything.
    try:
        return read(*arguments)
    except BaseException:
        return otherwise


def type_name(kind: type) -> str:
    """Return the name under which the history records a type of exception."""
    name = (
        kind.__qualname__
        if kind.__module__ == "builtins"
        else f"{kind.__module__}.{kind.__qualname__}"
    )
    return storable.text(name, _TYPE_BYTES)


def _each[T](read: Callable[[HandlerError], T | None], own: Sequence[HandlerError]) -> Iterator[T]:
    """Yield a value of each exception that has one."""
    for error in own:
        found = _or(None, read, error)
        if found is not None:
            yield found


def _message(error: BaseException) -> str:
    return storable.text(str(error))


def _detail(error: HandlerError) -> Json:
    return storable.document(error.detail)


def _cause(error: HandlerError) -> str | None:
    return storable.text(error.cause, _TYPE_BYTES) if isinstance(error.cause, str) else None


def _wait(error: HandlerError) -> tuple[float, bool] | None:
    """Return the seconds that an error asks to wait, and whether its lane waits too."""
    if error.retry_after is None:
        return None
    if (seconds := waits.seconds(error.retry_after, type_name(type(error)))) is None:
        return None
    return seconds, isinstance(error, Transient) and bool(seconds and error.hold_lane)
