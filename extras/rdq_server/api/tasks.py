"""The routes that show one task, and redrive, cancel or delete it."""

from functools import partial
from typing import Annotated, Any, Final
from uuid import UUID

from msgspec import Meta, Struct
from starlette.responses import Response

from rdq_admin.operations import queries, statements
from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.encoding import payload_bytes
from rdq_server.api.lists import Page, listing, paged, whole
from rdq_server.core.shapes import (
    Count,
    Input,
    Listing,
    MaxRows,
    Name,
    Reason,
    Status,
    Text,
    Time,
    shaped,
)
from rdq_server.core.tasks import Edit, Task, TaskDetails, details, redrive

BYTES: Final = "application/octet-stream"


class Attempt(Struct):
    """A row of `rdq.history`.

    Unless you may read the queue's whole payloads, the error is redacted, and `detail` has
    `"rdq_redacted": true`. Then `message` has no values, `detail` only rdq's own keys, and `stack`
    only its frames, or for a viewer nothing.
    """

    attempt_no: int
    life: int
    outcome: str
    error_class: str | None
    error_type: str | None
    message: str | None
    stack: str | None
    detail: Any
    runner: str | None
    code_version: str | None
    started_at: Time | None
    finished_at: Time | None
    late_outcome: str | None
    late_at: Time | None


class Why(Struct):
    """A row of `rdq.why`. Programs should read `code` and `detail`; the sentences may change.

    Each of the `actions` has a `text`, a statement in `sql`, and in `command` the unquoted
    arguments of `rdq-runner`, or null.
    """

    code: str
    summary: str
    next_attempt_at: Time | None
    advice: str
    actions: Any
    detail: Any


class TaskQuery(Input):
    """Which tasks of a queue."""

    status: Status
    max_rows: MaxRows = 100
    after: Text | None = None


class HistoryQuery(Input):
    """Which attempts."""

    max_rows: Annotated[int, Meta(ge=1, le=100)] = 100
    after: Count | None = None


@route("GET", "/queues/{queue}/tasks", paged(Page[Task]), errors=[429])
async def list_tasks(call: Call, queue: Name, query: TaskQuery) -> Response:
    """List the tasks of a queue that have a status."""
    return await listing(call, Listing(Task, partial(queries.tasks, queue, query.status)), query)


@route("GET", "/tasks/{task_id}", {200: TaskDetails})
async def get_task(call: Call, task_id: UUID) -> TaskDetails:
    """Show the status of a task, and its last failure."""
    return await details(call, task_id)


@route("GET", "/tasks/{task_id}/history", paged(Page[Attempt]), errors=[429])
async def get_history(call: Call, task_id: UUID, query: HistoryQuery) -> Response:
    """List the attempts of a task, oldest first."""
    read = partial(queries.attempts, task_id)
    return await listing(call, Listing(Attempt, read, "attempt_no"), query)


@route("GET", "/tasks/{task_id}/payload", {200: {BYTES: bytes}})
async def get_payload(call: Call, task_id: UUID) -> Response:
    """Download the payload of a task. This needs the capability `inspector`.

    It is always sent as an attachment of plain bytes, so that no browser runs it. The header
    `Rdq-Content-Type` has its own type, and `Rdq-Redacted` is `true` if values are hidden from you.
    """
    payload = await call.row(statements.query("payload", task_id=task_id))
    headers = {
        "content-disposition": f'attachment; filename="{task_id}.bin"',
        "content-security-policy": "default-src 'none'; sandbox",
        "rdq-content-type": payload["content_type"].strip(),
        "rdq-redacted": "true" if payload["redacted"] else "false",
    }
    return Response(payload["payload"], 200, headers, BYTES)


@route("GET", "/tasks/{task_id}/why", {200: Page[Why]})
async def why(call: Call, task_id: UUID) -> Page[Why]:
    """Say why a task is not running, when it will, and what you can do.

    A task in any state has at least one reason, and the decisive one comes first.
    """
    return whole(Why, await call.look(statements.query("why", task_id=task_id)))


@route("POST", "/tasks/{task_id}/redrive", {200: Task}, errors=[409])
async def redrive_task(call: Call, task_id: UUID, body: Edit) -> Task:
    """Put a dead letter back into its queue, with or without changes."""
    payload = payload_bytes(bytes(body.payload), body.payload_base64)
    return await redrive(call, task_id, body, payload)


@route("POST", "/tasks/{task_id}/cancel", {200: Task}, errors=[409])
async def cancel_task(call: Call, task_id: UUID, body: Reason) -> Task:
    """Cancel a task that waits or runs, or a dead letter that recovery may still send."""
    cancel = statements.call("cancel", task_id=task_id, reason=body.reason)
    _, [row] = await call.run(cancel, queries.task(task_id))
    return shaped(Task, row)


@route("DELETE", "/tasks/{task_id}", {204: None}, errors=[409])
async def purge_task(call: Call, task_id: UUID, query: Reason) -> None:
    """Delete a task that is `DEAD` or `SUCCEEDED`, with its payload and its history."""
    await call.run(statements.call("purge", task_id=task_id, reason=query.reason))
