"""Shows one task, and redrives it."""

from uuid import UUID

from msgspec import Raw, Struct, field

from rdq_admin.operations import queries, statements
from rdq_server.core import exact_json
from rdq_server.core.client import Client
from rdq_server.core.shapes import (
    Count,
    MediaType,
    Name,
    Reason,
    ShortText,
    Text,
    Time,
    arguments,
    shaped,
)


class Task(Struct):
    """A row of `rdq.tasks`, with the columns of `rdq.attempt_limit`.

    A task with `sent_at` is back at its broker, at `destination`, and waits for its window. Ignore
    its `lease_expires_at`. A success is `presumed` if the message did not come back. While
    a worker runs it, `claimed_at` and `attempt_age`, in seconds, say for how long. `last_message`
    has no values, unless you may read the queue's whole payloads.
    """

    task_id: UUID
    queue: str
    handler: str
    handler_version: str | None
    status: str | None
    attempt_count: int | None
    max_attempts: int | None
    redrive_count: int
    next_attempt_at: Time | None
    lease_expires_at: Time | None
    runner: str | None
    give_up_at: Time | None
    finished_at: Time | None
    dead_reason: str | None
    last_error_class: str | None
    last_error_type: str | None
    last_message: str | None
    dedupe_key: str | None
    created_at: Time
    lane: str | None
    attempt_limit: int | None
    limit_reason: str | None
    sent_at: Time | None
    presumed: bool
    destination: str | None
    claimed_at: Time | None
    attempt_age: float | None


class TaskDetails(Task):
    """A task, with what was submitted beside its payload.

    With `recover_until`, recovery may send it until then, even if it is `DEAD`. The route `why`
    says whether anything holds that up.
    """

    content_type: str
    headers: dict[str, str] | None
    recover_until: Time | None


class Edit(Reason):
    """The parameters of `rdq.redrive`. Give at most one of `payload`, `payload_base64` and `patch`.

    What you leave out stays the same, also the content type. `patch` is a JSON merge patch (RFC
    7396). `if_life` is the `redrive_count` that you have seen: if it has changed, you get a 409.
    So does a new payload, handler or version for a task with a checkpoint, unless you give
    `keep_checkpoint` or `clear_checkpoint`.
    """

    payload: Raw = field(default_factory=Raw)
    payload_base64: bytes | None = None
    patch: dict[str, Raw] | None = None
    content_type: MediaType | None = None
    headers: dict[str, Text] | None = None
    if_life: Count | None = None
    run_at: Time | None = None
    give_up_at: Time | None = None
    to_queue: Name | None = None
    to_handler: Name | None = None
    to_handler_version: ShortText | None = None
    out_of_order: bool = False
    keep_checkpoint: bool = False
    clear_checkpoint: bool = False


async def details(client: Client, task_id: UUID) -> TaskDetails:
    """Return the status of a task, and its last failure."""
    rows, [brief] = await client.run(
        queries.task(task_id), statements.call("envelope", task_id=task_id, brief=True)
    )
    return shaped(TaskDetails, exact_json.decode(brief["envelope"]) | rows[0])


async def redrive(client: Client, task_id: UUID, edit: Edit, payload: bytes | None) -> Task:
    """Put a dead letter back into its queue. `payload` is what the edit's two fields stand for."""
    changes = arguments(edit, "payload_base64") | {"payload": payload}
    statement = statements.query("redrive", task_id=task_id, **changes)
    _, [row] = await client.run(statement, queries.task(task_id))
    return shaped(Task, row)
