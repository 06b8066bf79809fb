"""Submits tasks in the application's own transaction.

On a connection or session, these functions never commit. A task exists when the caller's
transaction commits, together with everything else that the transaction did. The options have the
names of the parameters of ``rdq.submit``. Errors are those of the connection's library. If rdq
refuses a task, the SQLSTATE begins with RD, and the message says what to do.
"""

import dataclasses
import json
import math
from base64 import b64encode
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from difflib import get_close_matches
from enum import Enum
from functools import partial
from numbers import Integral
from typing import Any, ClassVar, Final, Protocol, Required, TypedDict, Unpack
from uuid import UUID

from rdq_runner.database.functions import SUBMIT, SUBMIT_MANY, SUBMIT_PLAIN
from rdq_runner.producers import tracing
from rdq_runner.producers.call_ids import new_id
from rdq_runner.producers.connections import is_source, send, send_async
from rdq_runner.producers.outages import FailedCall
from rdq_runner.producers.statements import Rows, Statement
from rdq_runner.tasks import payload_types, unset_fields, waits
from rdq_runner.tasks.batches import stacks_once
from rdq_runner.tasks.outcomes import Snoozed, describe, snooze_in
from rdq_runner.text import storable


class _Dataclass(Protocol):
    __dataclass_fields__: ClassVar[dict[str, Any]]


class _Model(Protocol):
    def model_dump_json(self) -> str: ...


Payload = bytes | str | Mapping[str, Any] | Sequence[Any] | int | float | bool | _Dataclass | _Model
"""Bytes, text, or a value that is written as JSON; the content type is set accordingly."""

Name = str | int | UUID
"""Text, or an id that stands for its text: ``7`` and ``"7"`` are the same lane or key."""

JSON: Final = "application/json"
SNOOZED: Final = {"class": "SNOOZED"}
"""The `error` of a call that has not failed, but only has to wait."""
_LONGEST_DELAY_DAYS: Final = 36_500
# The database takes 16 KiB, and tracing and a guard may still add to them.
_MOST_HEADER_BYTES: Final = 15 * 1024


class TaskOptions(TypedDict, total=False):
    """Options of a new task. None is the same as leaving an option out.

    - `headers`: passed to the handler; useful for a ``traceparent``, for example.
    - `run_at`: the earliest start. It needs a time zone.
    - `delay`: instead of `run_at`, the time until then by this machine's clock, in seconds or as a
      timedelta.
    - `give_up_at`: the deadline, after which the task becomes a dead letter. It needs a time zone.
    - `max_attempts`: overrides that of the queue and of the handler. It also raises a default
      ``ambiguous_attempts``, so a call that timed out may be repeated as often.
    - `dedupe_key`: if a task with this key and handler already waits, and is not scheduled for
      later, no new task is created, and the id of the existing one is returned. For work that must
      be stored once, give a `task_id` instead.
    - `handler_version`: the version of the handler that the task is made for. The queue's
      ``on_version_mismatch`` decides whether another version may run it.
    - `error`: the failure because of which the application submits the task: an exception, or an
      object as ``rdq.submit`` takes it. It becomes attempt 1 in the history, but does not count
      against a `max_attempts` above 1. A `Snooze` is no failure, and only delays the task.
    - `task_id`: your own id. A second submit with the same id and queue changes nothing and returns
      the id, so you can repeat a submit if you do not know whether it was committed. With another
      handler or payload, the database refuses it (RD011).
    - `content_type`: overrides the type that follows from the payload.
    - `lane`: a name such as a tenant or a destination. Tasks of one lane share its limits, its
      circuit breaker and its order.
    - `wait_for_database`: how long a failed call waits for a database that is away, from the start
      of the outage, in seconds or as a timedelta. The default is 30 seconds, and 0 tries once.

    An integer or a UUID is taken as its text in `lane`, `dedupe_key`, `handler_version` and the
    values of `headers`.
    """

    headers: Mapping[str, Name] | None
    run_at: datetime | None
    delay: float | timedelta | None
    give_up_at: datetime | None
    max_attempts: int | None
    dedupe_key: Name | None
    handler_version: Name | None
    error: BaseException | Mapping[str, Any] | None
    task_id: UUID | str | None
    content_type: str | None
    lane: Name | None
    wait_for_database: float | timedelta | None


class NewCall(TaskOptions):
    """The payload and options of a task for `guarded`, which knows its queue and handler."""

    payload: Required[Payload]


class NewTask(NewCall):
    """One task of a `submit_many`."""

    handler: Required[str]


def submit(
    connection: object,
    queue: str,
    handler: str,
    payload: Payload,
    **options: Unpack[TaskOptions],
) -> UUID:
    """Submit a task in the connection's transaction, and return its id.

    The payload's type sets its content type: bytes are ``application/octet-stream``, a string is
    ``text/plain`` in UTF-8, and anything else is ``application/json``, in which an enum becomes its
    value. None is refused as a likely mistake; pass ``b""`` for no payload. With a ``PERMANENT``
    `error`, the task is a dead letter at once.

    Custom row factories, codecs and encodings are fine. Behind a transaction pooler, where prepared
    statements can fail, give psycopg ``prepare_threshold=None``. If a session has several
    databases, pass ``session.connection(bind_arguments={"mapper": Order})``. rdq changes no
    setting of a connection.

    If you pass a function, rdq calls it for each submit. A connection or session that it returns is
    committed and closed, so never return one that is in use. An open pool or an engine stays open.

    If you pass a connection string, rdq opens a connection of its own when it first needs one, and
    closes it after an idle minute. All threads and event loops of a process take turns on it, and a
    fork or a restart of the server leads to a new one. While submits wait longer than a second,
    rdq opens up to seven more. A submit gives up after 30 seconds without an answer, or if it waits
    for its turn and no other has succeeded for that long.

    A task with an `error` is a failed call. If rdq commits it, it waits through the first 30
    seconds in which the database is down or read-only, or as long as `wait_for_database` says.
    Other submits try once.

    The SQLSTATE of an error is ``error.sqlstate`` in psycopg and asyncpg, and ``error.pgcode`` in
    psycopg2. SQLAlchemy has the driver's error in ``error.orig``, and Django in
    ``error.__cause__``.

    :param connection: a connection of psycopg, psycopg2 or Django, or a ``Session``,
        ``scoped_session`` or ``Connection`` of SQLAlchemy. It may also be a connection string, a
        pool of psycopg, an ``Engine``, or a function that returns any of these. Then the task has a
        transaction of its own, which is committed at once.
    :param payload: bytes, text, or a value for JSON: what `json.dumps` accepts, a dataclass or a
        Pydantic model. A datetime, date, time, Decimal or UUID in it is written as a string.
    :param options: see `TaskOptions`.
    :raises TypeError: if the connection is of another kind, an option does not exist or has a
        wrong type, or JSON cannot represent the payload.
    :raises ValueError: if a time has no time zone, or the payload contains NaN or an infinity, or
        is nested too deeply.
    :raises Exception: an error of the connection's library, such as `psycopg.Error`, if the
        database refuses the task or cannot be reached.
    """
    return Submission(queue, handler, payload, options).send(connection)


async def submit_async(
    connection: object,
    queue: str,
    handler: str,
    payload: Payload,
    **options: Unpack[TaskOptions],
) -> UUID:
    """Submit a task like `submit`, on an asynchronous connection.

    :param connection: a connection string, a connection or pool of asyncpg, or the asynchronous
        form of what `submit` takes from psycopg and SQLAlchemy.
    """
    return await Submission(queue, handler, payload, options).send_async(connection)


def submit_many(
    connection: object,
    queue: str,
    tasks: Iterable[NewTask],
    *,
    wait_for_database: float | timedelta | None = None,
) -> list[UUID]:
    """Submit several tasks to one queue in one round trip, and return their ids in order.

    Either all tasks are submitted or none.

    An `error` that several tasks share is sent only once, and so is a stack in which only the
    message differs.

    :param tasks: dictionaries with the keys `handler` and `payload`, and those of `TaskOptions`.
    :param wait_for_database: as in `TaskOptions`. If tasks name a wait too, the shortest applies.
    :raises TypeError, ValueError: as `submit`; the message names the task, such as ``tasks[3]``.
    :raises Exception: as `submit`; the message names the task.
    """
    items, patience = _items(tasks, wait_for_database)
    with tracing.sending(queue, items) as ids:
        ids += _ids(send(connection, _many(connection, queue, items, patience)))
    return ids


async def submit_many_async(
    connection: object,
    queue: str,
    tasks: Iterable[NewTask],
    *,
    wait_for_database: float | timedelta | None = None,
) -> list[UUID]:
    """Submit several tasks like `submit_many`, on an asynchronous connection."""
    items, patience = _items(tasks, wait_for_database)
    with tracing.sending(queue, items) as ids:
        ids += _ids(await send_async(connection, _many(connection, queue, items, patience)))
    return ids


class Submission:
    """A task that is checked and encoded, so that later changes of the payload do not affect it.

    :raises TypeError, ValueError: as `submit`.
    """

    on_outage: Callable[[], None] | None = None
    """As for `FailedCall`."""
    _pool_seconds: float | None = None

    def __init__(self, queue: str, handler: str, payload: Payload, options: TaskOptions) -> None:
        self.queue = queue = as_text("queue", queue)
        self.handler = handler
        check_names(options, TaskOptions)
        self.patience = patience_of(options.get("wait_for_database"))
        """Seconds for which a task with an error waits in an outage, if not the usual 30."""
        self._fields = fields = _fields(handler=handler, payload=payload, **options)
        self._parameters = {
            "queue": queue,
            **fields,
            "headers": _written(fields["headers"]),
            "error": _written(fields["error"]),
        }

    def send(self, connection: object) -> UUID:
        """Submit in the connection's transaction; return the task's id."""
        return self._send(connection)[0]

    async def send_async(self, connection: object) -> UUID:
        """Submit in the connection's transaction; return the task's id."""
        return (await self._send_async(connection))[0]

    def _send(self, connection: object) -> list[UUID]:
        with tracing.sending(self.queue, [self._fields]) as ids:
            ids += _ids(send(connection, self._statement(connection)))
        return ids

    async def _send_async(self, connection: object) -> list[UUID]:
        with tracing.sending(self.queue, [self._fields]) as ids:
            ids += _ids(await send_async(connection, self._statement(connection)))
        return ids

    def _statement(self, connection: object) -> Statement:
        # The headers are written again, because tracing may have added some.
        parameters = {**self._parameters, "headers": _written(self._fields["headers"])}
        if parameters["error"] is None or not is_source(connection):
            return Statement(SUBMIT, parameters, self._pool_seconds)
        _give_ids([parameters])
        # A worker may have claimed the task of an earlier try, which is not the caller's own.
        error = json.loads(parameters["error"])
        error.pop("unless_running", None)
        again = {**parameters, "error": _written(error)}
        is_cancelled = error.get("class") == "CANCELLED"
        call = FailedCall(self.patience, is_cancelled=is_cancelled, on_outage=self.on_outage)
        return Statement(SUBMIT, parameters, self._pool_seconds, call, again)


def check_names(given: object, shape: Any) -> None:
    """Raise a `TypeError` unless `given` is a mapping with the keys of a TypedDict."""
    if not isinstance(given, Mapping):
        raise TypeError(
            f"a task is a dict with its payload and options, not {type(given).__name__}"
        )
    known = shape.__annotations__
    for name in given:
        if name not in known:
            similar = get_close_matches(str(name), known, n=1)
            advice = f"did you mean {similar[0]!r}?" if similar else f"there are {', '.join(known)}"
            raise TypeError(f"a task has no option {name!r}; {advice}")
    for name in sorted(shape.__required_keys__ - given.keys()):
        raise TypeError(f"the task lacks the key {name!r}")


def patience_of(wait: object) -> float | None:
    """Return the seconds of the option ``wait_for_database``; None for the default."""
    if wait is None:
        return None
    if not 0 <= (seconds := _seconds("wait_for_database", wait)) < math.inf:  # also refuses NaN
        raise ValueError(f"wait_for_database is {wait}; give 0 or more seconds, but not infinity")
    return seconds


def _ids(rows: Rows) -> list[UUID]:
    return [UUID(bytes=bytes(task_id)) for (task_id,) in rows if task_id is not None]


def _items(tasks: Iterable[NewTask], wait: object) -> tuple[list[dict[str, Any]], float | None]:
    """Return the `_fields` of each task, and the patience of them all.

    A repeated error is the position of the first, from 1.
    """
    items, patiences = [], {patience_of(wait)}
    by_object: dict[int, int] = {}
    by_content: dict[str, int] = {}
    for index, task in enumerate(tasks):
        try:
            check_names(task, NewTask)
            patiences.add(patience_of(task.get("wait_for_database")))
            first = by_object.get(id(task.get("error")))
            item = _fields(**({**task, "error": None} if first else task))
        except (TypeError, ValueError) as error:
            kind = TypeError if isinstance(error, TypeError) else ValueError
            raise kind(f"tasks[{index}]: {error}") from error
        if item["error"] and item["error"] is not SNOOZED:
            first = by_content.setdefault(repr(item["error"]), index + 1)
            # A generator could change the error, or reuse its id, before the next task.
            if type(tasks) in (list, tuple) and type(task) is dict:
                by_object[id(task["error"])] = first
        if first and first <= index:
            item["error"] = first
        items.append(item)
    return items, min((each for each in patiences if each is not None), default=None)


def _give_ids(tasks: list[dict[str, Any]]) -> None:
    """Make a submit safe to repeat. The ids ascend, as those of the database do."""
    for task, its_id in zip(tasks, sorted(str(new_id()) for _ in tasks), strict=True):
        if task["task_id"] is None:
            task["task_id"] = its_id


def _many(
    connection: object, queue: str, items: list[dict[str, Any]], patience: float | None
) -> Statement:
    """Return a statement that submits tasks."""
    queue = as_text("queue", queue)
    if all(map(_is_plain, items)):
        names = {"handlers": "handler", "payloads": "payload", "content_types": "content_type"}
        arrays = {array: [item[name] for item in items] for array, name in names.items()}
        return Statement(SUBMIT_PLAIN, {"queue": queue, **arrays})
    call = (
        FailedCall(patience) if is_source(connection) and any(i["error"] for i in items) else None
    )
    if call:
        _give_ids(items)
    # A snooze has no failure to store, and is in run_at already.
    errors = (None if item["error"] is SNOOZED else item["error"] for item in items)
    for item, error in zip(items, stacks_once(errors), strict=True):
        item["error"] = error
        item["payload_base64"] = b64encode(item.pop("payload")).decode()
    written = [{name: value for name, value in i.items() if value is not None} for i in items]
    return Statement(SUBMIT_MANY, {"queue": queue, "tasks": json.dumps(written)}, call=call)


def _is_plain(fields: Mapping[str, Any]) -> bool:
    """Whether a task has nothing but texts that any connection can send, and a payload."""
    given = {name: value for name, value in fields.items() if value is not None}
    texts = (given.pop("handler"), given.pop("content_type"))
    return given.keys() == {"payload"} and all(
        isinstance(text, str) and text.isascii() and text.isprintable() for text in texts
    )


def _fields(
    *,
    handler: str,
    payload: Payload,
    headers: Mapping[str, Name] | None = None,
    run_at: datetime | None = None,
    delay: float | timedelta | None = None,
    give_up_at: datetime | None = None,
    max_attempts: int | None = None,
    dedupe_key: Name | None = None,
    handler_version: Name | None = None,
    error: BaseException | Mapping[str, Any] | None = None,
    task_id: UUID | str | None = None,
    content_type: str | None = None,
    lane: Name | None = None,
    wait_for_database: object = None,
) -> dict[str, Any]:
    """Return the parameters of ``rdq.submit``: the payload as bytes, the others as JSON values.

    `json.dumps` escapes everything beyond ASCII, so the connection may have any encoding.
    """
    models: list[object] = []
    content, natural_type = encoded(payload, models)
    if models:
        headers = with_unset(headers, unset_fields.header_of(payload, content))
    fields = {
        "handler": as_text("handler", handler),
        "payload": content,
        "content_type": natural_type if content_type is None else content_type,
        "headers": None if headers is None else _headers(headers),
        "run_at": _time("run_at", run_at if delay is None else _after(delay, run_at)),
        "give_up_at": _time("give_up_at", give_up_at),
        "max_attempts": max_attempts,
        "dedupe_key": as_text("dedupe_key", dedupe_key),
        "handler_version": as_text("handler_version", handler_version),
        "error": _failure(error),
        "task_id": None if task_id is None else str(task_id),
        "lane": as_text("lane", lane),
    }
    if isinstance(error, BaseException) and (snoozed := snooze_in(error)):
        fields.update(error=SNOOZED, run_at=end_of_snooze(fields, snoozed))
    return fields


def end_of_snooze(fields: Mapping[str, Any], snoozed: Snoozed) -> str:
    """Return the ``run_at`` of a call that has snoozed. One after the deadline would be refused."""
    until = datetime.now(UTC) + timedelta(seconds=snoozed.delay)
    if run_at := fields["run_at"]:
        until = max(until, datetime.fromisoformat(run_at))
    if give_up_at := fields["give_up_at"]:
        until = min(until, datetime.fromisoformat(give_up_at))
    return until.isoformat()


def with_unset(headers: Mapping[str, Name] | None, unset: str | None) -> dict[str, str] | None:
    """Return headers that note the unset fields of this payload, and not those of another task."""
    noted = {} if headers is None else _headers(headers)
    noted.pop(unset_fields.HEADER, None)
    if unset:
        noted[unset_fields.HEADER] = unset
        if len(json.dumps(noted, ensure_ascii=False).encode()) > _MOST_HEADER_BYTES:
            raise ValueError(
                "with the note of the payload's unset fields, the headers have more than"
                f" {_MOST_HEADER_BYTES} bytes: split the work, or give dictionaries for its models"
            )
    return noted or None


def encoded(payload: Payload, models: list[object] | None = None) -> tuple[bytes, str]:
    """Return the bytes of a payload and their content type.

    :param models: gets the Pydantic models that the payload holds.
    :raises TypeError: if JSON cannot represent it, or if it is None, which is probably a mistake.
    :raises ValueError: if it contains NaN or an infinity, or text that UTF-8 cannot encode, or if
        it is nested too deeply.
    """
    match payload:
        case bytes() | bytearray() | memoryview():
            return bytes(payload), "application/octet-stream"
        case str():
            return payload.encode(), "text/plain; charset=utf-8"
        case None:
            raise TypeError("payload is None; use b'' if the handler needs no payload")
    write = partial(json.dumps, payload, allow_nan=False, default=partial(_for_json, models))
    try:
        return write(ensure_ascii=False).encode(), JSON
    except UnicodeEncodeError:  # a lone surrogate, which JSON can represent as an escape
        return write().encode(), JSON
    except RecursionError:
        raise ValueError(unset_fields.TOO_DEEP) from None


def _for_json(models: list[object] | None, value: object) -> object:
    """Return what JSON has no type for in a form that loses nothing, and that Pydantic reads."""
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, Decimal) and not value.is_finite():
        raise ValueError("the payload contains a Decimal that is NaN or infinite")
    if isinstance(value, Decimal | UUID):
        return str(value)
    if isinstance(value, Enum):
        return value.value
    if hasattr(type(value), "__pydantic_validator__"):
        if models is not None:
            models.append(value)
        return json.loads(payload_types.written(type(value), value))
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    raise TypeError(
        f"the payload contains a value of type {type(value).__name__},"
        " which is not JSON serializable"
    )


def as_text(name: str, value: object) -> Any:
    """Return a `Name` as text, and None as it is. Drivers would send it with a type of its own."""
    match value:
        case None | str():
            return value
        case Integral() if not isinstance(value, bool):
            return str(int(value))
        case UUID():
            return str(value)
        case Enum():
            return value.name  # as psycopg sends it
    raise TypeError(f"{name} is of type {type(value).__name__}; give text, an integer or a UUID")


def _headers(headers: Mapping[str, Name]) -> dict[str, str]:
    try:
        given = dict(headers)
    except TypeError, ValueError:
        raise TypeError(f"headers is of type {type(headers).__name__}; give a dict") from None
    return {name: as_text(f"headers[{name!r}]", value) for name, value in given.items()}


def _after(delay: object, run_at: datetime | None) -> datetime:
    if run_at is not None:
        raise TypeError("give either delay or run_at, not both")
    seconds = _seconds("delay", delay)
    if not abs(seconds) <= _LONGEST_DELAY_DAYS * 86_400:  # also refuses NaN
        raise ValueError(f"delay is {delay}; give at most {_LONGEST_DELAY_DAYS} days")
    return datetime.now(UTC) + timedelta(seconds=seconds)


def _seconds(name: str, value: object) -> float:
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if not isinstance(seconds, int | float) or isinstance(seconds, bool):
        raise TypeError(f"{name} is of type {type(value).__name__}; give a timedelta or seconds")
    return seconds


def _time(name: str, value: datetime | None) -> str | None:
    if not isinstance(value, datetime | None):
        raise TypeError(f"{name} is of type {type(value).__name__}; give a datetime")
    # PostgreSQL would read it in the time zone of the session, whatever that is.
    if value is not None and value.utcoffset() is None:
        raise ValueError(f"{name} has no time zone; use an aware datetime")
    return None if value is None else value.isoformat()


def _failure(error: BaseException | Mapping[str, Any] | None) -> Mapping[str, Any] | None:
    """Describe a failure, with texts that are short and clean enough for the database."""
    if isinstance(error, BaseException):
        return describe(error).document()
    if error is None:
        return None
    if not hasattr(error, "items"):
        raise TypeError(f"error is of type {type(error).__name__}; give an exception or a dict")
    return {name: _storable(name, value) for name, value in error.items()}


def _storable(name: str, value: object) -> object:
    if name == "retry_after":
        return waits.seconds(value)
    if isinstance(value, datetime):
        return _time(f"error.{name}", value)
    if not isinstance(value, str):
        return storable.document(value)
    if name == "stack":
        return storable.stack(value.splitlines(keepends=True))
    return storable.text(value)


def _written(value: Mapping[str, Any] | None) -> str | None:
    return None if value is None else json.dumps(value)
