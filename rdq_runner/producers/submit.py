"""Submits tasks in the application's own transaction.

On a connection or session, these functions never commit. A task exists when the caller's
transaction commits, together with everything else that the transaction did. The options have the
names of the parameters of ``rdq.submit``. Errors are those of the connection's library. If rdq
refuses a task, the SQLSTATE begins with RD, and the message says what to do.
"""

import json
from base64 import b64encode
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any, Final, Required, TypedDict, Unpack
from uuid import UUID

from rdq_runner.database.functions import SUBMIT, SUBMIT_MANY, SUBMIT_PLAIN
from rdq_runner.producers import tracing
from rdq_runner.producers.connections import Rows, Statement, send, send_async
from rdq_runner.tasks.outcomes import Failure, describe
from rdq_runner.text import storable

Payload = bytes | str | Mapping[str, Any] | Sequence[Any] | int | float | bool
"""Bytes, text, or any value that `json.dumps` accepts; the content type is set accordingly."""

_JSON: Final = "application/json"


class TaskOptions(TypedDict, total=False):
    """Options of a new task. None is the same as leaving an option out.

    - `headers`: passed to the handler; useful for a ``traceparent``, for example.
    - `run_at`: the earliest start. It needs a time zone.
    - `give_up_at`: the deadline, after which the task becomes a dead letter. It needs a time zone.
    - `max_attempts`: overrides the setting of the queue.
    - `dedupe_key`: if a task with this key already waits or is running, no new task is created, and
      the id of the existing one is returned.
    - `handler_version`: the version of the handler that the task is made for. The queue's
      ``on_version_mismatch`` decides whether another version may run it.
    - `error`: the failure because of which the application submits the task: an exception, or an
      object as ``rdq.submit`` takes it. It becomes attempt 1 in the history, but does not count
      against `max_attempts`.
    - `task_id`: your own id. A second submit with the same id and queue changes nothing and returns
      the id, so you can repeat a submit if you do not know whether it was committed. With another
      handler or payload, the database refuses it (RD011).
    - `content_type`: overrides the type that follows from the payload.
    - `lane`: a name such as a tenant or a destination. Tasks of one lane share its limits, its
      circuit breaker and its order.
    """

    headers: Mapping[str, str] | None
    run_at: datetime | None
    give_up_at: datetime | None
    max_attempts: int | None
    dedupe_key: str | None
    handler_version: str | None
    error: BaseException | Mapping[str, Any] | None
    task_id: UUID | str | None
    content_type: str | None
    lane: str | None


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

    :param connection: a connection of psycopg, psycopg2 or Django, or a ``Session``,
        ``scoped_session`` or ``Connection`` of SQLAlchemy. It may also be a pool of psycopg, an
        ``Engine``, or a function that opens a connection or session. Then the task has a
        transaction of its own, which is committed at once.
    :param payload: bytes, text, or any value that `json.dumps` accepts.
    :param options: see `TaskOptions`.
    :raises TypeError: if the connection is of another kind, an option does not exist, or JSON
        cannot represent the payload.
    :raises ValueError: if a time has no time zone, or the payload contains NaN or an infinity.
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

    :param connection: a connection or pool of asyncpg, or the asynchronous form of what `submit`
        takes from psycopg and SQLAlchemy.
    """
    return await Submission(queue, handler, payload, options).send_async(connection)


def submit_many(connection: object, queue: str, tasks: Iterable[NewTask]) -> list[UUID]:
    """Submit several tasks to one queue in one round trip, and return their ids in order.

    Either all tasks are submitted or none.

    :param tasks: dictionaries with the keys `handler` and `payload`, and those of `TaskOptions`.
    :raises TypeError, ValueError: as `submit`; the message names the task, such as ``tasks[3]``.
    :raises Exception: as `submit`; the message names the task.
    """
    items = _items(tasks)
    with tracing.sending(queue, items) as ids:
        ids += _ids(send(connection, _many(queue, items)))
    return ids


async def submit_many_async(connection: object, queue: str, tasks: Iterable[NewTask]) -> list[UUID]:
    """Submit several tasks like `submit_many`, on an asynchronous connection."""
    items = _items(tasks)
    with tracing.sending(queue, items) as ids:
        ids += _ids(await send_async(connection, _many(queue, items)))
    return ids


class Submission:
    """A task that is checked and encoded, so that later changes of the payload do not affect it.

    :raises TypeError, ValueError: as `submit`.
    """

    def __init__(self, queue: str, handler: str, payload: Payload, options: TaskOptions) -> None:
        self.queue = queue
        self.handler = handler
        self._fields = fields = _fields(handler=handler, payload=payload, **options)
        self._parameters = {
            "queue": queue,
            **fields,
            "headers": _written(fields["headers"]),
            "error": _written(fields["error"]),
        }

    def brought_by(self, error: BaseException) -> Failure:
        """Set the failure that becomes attempt 1, and return its description."""
        failure = describe(error)
        self._parameters["error"] = _written(failure.document())
        return failure

    def send(self, connection: object) -> UUID:
        """Submit in the connection's transaction; return the task's id."""
        with tracing.sending(self.queue, [self._fields]) as ids:
            ids += _ids(send(connection, self._statement()))
        return ids[0]

    async def send_async(self, connection: object) -> UUID:
        """Submit in the connection's transaction; return the task's id."""
        with tracing.sending(self.queue, [self._fields]) as ids:
            ids += _ids(await send_async(connection, self._statement()))
        return ids[0]

    def _statement(self) -> Statement:
        # The headers are written again, because tracing may have added some.
        return Statement(SUBMIT, {**self._parameters, "headers": _written(self._fields["headers"])})


def _ids(rows: Rows) -> list[UUID]:
    return [UUID(bytes=bytes(task_id)) for (task_id,) in rows]


def _items(tasks: Iterable[NewTask]) -> list[dict[str, Any]]:
    """Return the `_fields` of each task."""
    items = []
    for index, task in enumerate(tasks):
        try:
            items.append(_fields(**task))
        except (TypeError, ValueError) as error:
            kind = TypeError if isinstance(error, TypeError) else ValueError
            raise kind(f"tasks[{index}]: {error}") from error
    return items


def _many(queue: str, items: list[dict[str, Any]]) -> Statement:
    """Return a statement that submits tasks."""
    if all(map(_is_plain, items)):
        names = {"handlers": "handler", "payloads": "payload", "content_types": "content_type"}
        arrays = {array: [item[name] for item in items] for array, name in names.items()}
        return Statement(SUBMIT_PLAIN, {"queue": queue, **arrays})
    for item in items:
        item["payload_base64"] = b64encode(item.pop("payload")).decode()
    written = [{name: value for name, value in i.items() if value is not None} for i in items]
    return Statement(SUBMIT_MANY, {"queue": queue, "tasks": json.dumps(written)})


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
    headers: Mapping[str, str] | None = None,
    run_at: datetime | None = None,
    give_up_at: datetime | None = None,
    max_attempts: int | None = None,
    dedupe_key: str | None = None,
    handler_version: str | None = None,
    error: BaseException | Mapping[str, Any] | None = None,
    task_id: UUID | str | None = None,
    content_type: str | None = None,
    lane: str | None = None,
) -> dict[str, Any]:
    """Return the parameters of ``rdq.submit``: the payload as bytes, the others as JSON values.

    `json.dumps` escapes everything beyond ASCII, so the connection may have any encoding.
    """
    content, natural_type = encoded(payload)
    return {
        "handler": handler,
        "payload": content,
        "content_type": natural_type if content_type is None else content_type,
        "headers": None if headers is None else dict(headers),
        "run_at": _time("run_at", run_at),
        "give_up_at": _time("give_up_at", give_up_at),
        "max_attempts": max_attempts,
        "dedupe_key": dedupe_key,
        "handler_version": handler_version,
        "error": _failure(error),
        "task_id": None if task_id is None else str(task_id),
        "lane": lane,
    }


def encoded(payload: Payload) -> tuple[bytes, str]:
    """Return the bytes of a payload and their content type.

    :raises TypeError: if JSON cannot represent it, or if it is None, which is probably a mistake.
    :raises ValueError: if it contains NaN or an infinity, or text that UTF-8 cannot encode.
    """
    match payload:
        case bytes() | bytearray() | memoryview():
            return bytes(payload), "application/octet-stream"
        case str():
            return payload.encode(), "text/plain; charset=utf-8"
        case None:
            raise TypeError("payload is None; use b'' if the handler needs no payload")
    try:
        return json.dumps(payload, ensure_ascii=False, allow_nan=False).encode(), _JSON
    except UnicodeEncodeError:  # a lone surrogate, which JSON can represent as an escape
        return json.dumps(payload, allow_nan=False).encode(), _JSON


def _time(name: str, value: datetime | None) -> str | None:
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
    return {name: _storable(name, value) for name, value in error.items()}


def _storable(name: str, value: object) -> object:
    if isinstance(value, datetime):
        return _time(f"error.{name}", value)
    if not isinstance(value, str):
        return storable.document(value)
    if name == "stack":
        return storable.stack(value.splitlines(keepends=True))
    return storable.text(value)


def _written(value: Mapping[str, Any] | None) -> str | None:
    return None if value is None else json.dumps(value)
