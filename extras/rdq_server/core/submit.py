"""Submits tasks: with ids from an idempotency key, and in a shared commit where possible."""

import hashlib
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, Final, Literal, NamedTuple
from uuid import UUID

from msgspec import Meta, Raw, Struct, field
from psycopg.types.json import Jsonb

from rdq_admin.operations import statements
from rdq_server.core import errors, repeats
from rdq_server.core.client import Client
from rdq_server.core.shapes import Input, MediaType, Name, NonEmpty, Time

MOST_TASKS: Final = 1000
"""In one batch."""
MOST_SHARED_BYTES: Final = 16 * 1024
# One task can cause these. Any other error is about the whole request.
_ABOUT_A_TASK: Final = (errors.Invalid, errors.Conflict, errors.TooLarge, errors.KeyReused)
# Bytes 4 to 7 of an id that comes from a key. Anybody can compute one, so nobody may give it.
_FROM_A_KEY: Final = bytes.fromhex("7264 8710")

Attempts = Annotated[int, Meta(ge=1, le=10_000)]
Key = Annotated[str, Meta(min_length=1, max_length=1024)]
Version = Annotated[str, Meta(max_length=240)]
Task = dict[str, Any]
"""Arguments of ``rdq.hand_over``, without the queue. Check a `task_id` with `check_task_id`."""
Batch = dict[int, Task]
"""Tasks by their places in the request, on which their ids depend."""


class NewTask(Input):
    """A task, with the parameters of `rdq.submit`. Give either `payload` or `payload_base64`.

    A `payload` that is a string is stored as text, any other as JSON, exactly as it was written.
    `error` is the failure that you hand over: `type`, `message`, `stack`, `class`, `at`, `detail`,
    `retry_after`, `cause` and `raised`.
    """

    handler: Name
    payload: Raw = field(default_factory=Raw)
    payload_base64: bytes | None = None
    content_type: MediaType | None = None
    headers: dict[str, str] | None = None
    run_at: Time | None = None
    give_up_at: Time | None = None
    max_attempts: Attempts | None = None
    dedupe_key: NonEmpty | None = None
    handler_version: Version | None = None
    error: dict[str, Raw] | None = None
    task_id: UUID | None = None
    lane: NonEmpty | None = None


class Submission(NamedTuple):
    """What a request says about all its tasks. Their own ids and trace contexts come first."""

    queue: str
    key: str | None = None
    traceparent: str | None = None
    tracestate: str | None = None


class Submitted(Struct):
    """The task is `new`, was `known` by its id, or has `joined` one with the same dedupe key."""

    task_id: UUID
    outcome: Literal["new", "known", "joined"]


async def submit_one(client: Client, submission: Submission, task: Task) -> Submitted:
    """Store a task, if possible in one commit with those that arrive at the same moment."""
    await _complete(client, submission, [(None, task)])
    queue = submission.queue
    # An id or a dedupe key may have to wait for another transaction, and would hold up the others.
    may_wait = task.get("task_id") or task.get("dedupe_key")
    if not may_wait and len(task["payload"]) <= MOST_SHARED_BYTES:
        store = partial(_store_for_requests, client, queue)
        joined = client.runtime.group_commit.join((client.token, queue), task, store)
        if submitted := await client.checked_by(joined):
            return submitted
    return await _store_one(client, queue, task)


async def submit_all(client: Client, submission: Submission, tasks: Batch) -> list[Submitted]:
    """Store all tasks or none. The `index` of an error is the place of its task."""
    await _complete(client, submission, tasks.items())
    try:
        return await _store(client, submission.queue, tasks.values())
    except errors.Error as error:
        if error.index is not None:
            error.index = [*tasks][error.index]
        raise


async def submit_each(
    client: Client, submission: Submission, tasks: Batch
) -> dict[int, Submitted | errors.Error]:
    """Try all tasks together. If one is refused, store them one by one, in their order."""
    await _complete(client, submission, tasks.items())
    with suppress(*_ABOUT_A_TASK):
        return dict(zip(tasks, await _store(client, submission.queue, tasks.values()), strict=True))
    await client.verify()
    results: dict[int, Submitted | errors.Error] = {}
    for place, task in tasks.items():
        try:
            [results[place]] = await _store(client, submission.queue, [task])
        except _ABOUT_A_TASK as error:
            results[place] = error
        except errors.Error as error:
            return {each: results.get(each, error) for each in tasks}
    return results


def check_task_id(task_id: UUID | None) -> None:
    """Refuse an id that could take the place of somebody's idempotency key."""
    if task_id and task_id.bytes[4:8] == _FROM_A_KEY:
        detail = "this task_id is reserved for an Idempotency-Key"
        raise errors.Conflict(detail, "Send that key, or give another id.", code="RD005")


def idempotent_id(role: str, queue: str, key: str, place: int | None) -> UUID:
    """Return a UUID of version 8 (RFC 9562). Stored tasks depend on this rule: never change it."""
    parts = [part.encode() for part in (role, queue, key, "" if place is None else str(place))]
    framed = b"".join(len(part).to_bytes(4, "big") + part for part in parts)
    digest = bytearray(hashlib.sha256(framed).digest()[:16])
    digest[4:8], digest[8] = _FROM_A_KEY, digest[8] & 0x3F | 0x80
    return UUID(bytes=bytes(digest))


async def _complete(
    client: Client, submission: Submission, tasks: Collection[tuple[int | None, Task]]
) -> None:
    """Give the tasks their ids and the trace context. A single task has the place None."""
    queue, key, traceparent, tracestate = submission
    ids = {}
    if key:
        role = await client.role()
        ids = {place: idempotent_id(role, queue, key, place) for place, _ in tasks}
    for place, task in tasks:
        if ids and not task.get("task_id"):
            task["task_id"] = ids[place]
        if traceparent and "traceparent" not in (own := task.get("headers") or {}):
            state = {"tracestate": tracestate} if tracestate else {}
            task["headers"] = {"traceparent": traceparent, **state, **own}


async def _store_for_requests(
    client: Client, queue: str, tasks: list[Task]
) -> Sequence[Submitted | None]:
    """Store the tasks of several requests. If one is refused, each request must try by itself."""
    if len(tasks) == 1:
        return [await _store_one(client, queue, *tasks)]
    with suppress(*_ABOUT_A_TASK):
        return await _store(client, queue, tasks)
    await client.verify()
    return [None] * len(tasks)


async def _store_one(client: Client, queue: str, task: Task) -> Submitted:
    for name in ("headers", "error"):
        if task.get(name) is not None:
            task[name] = Jsonb(task[name])
    return Submitted(**await client.row(statements.query("hand_over", queue=queue, **task)))


async def _store(client: Client, queue: str, tasks: Iterable[Task]) -> list[Submitted]:
    options = [{name: value for name, value in task.items() if value is not None} for task in tasks]
    arrays = {
        f"{name}s": [task.pop(name, None) for task in options]
        for name in ("handler", "payload", "content_type")
    }
    for task, error in zip(options, repeats.once([t.get("error") for t in options]), strict=True):
        if error is not None:
            task["error"] = error
    if any(options):  # without them, the database takes its fast path
        arrays["options"] = [*map(Jsonb, options)]
    rows = await client.rows(statements.query("hand_over_many", queue=queue, **arrays))
    return [Submitted(**row) for row in rows]
