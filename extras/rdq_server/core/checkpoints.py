"""Checkpoints, for the worker that holds a task and for people. A value is JSON text here."""

from uuid import UUID

from rdq_admin.operations import checkpoints, statements
from rdq_server.core import errors, large_json
from rdq_server.core.client import Client
from rdq_server.core.database import Row
from rdq_server.core.reports import Held, as_holder
from rdq_server.core.shapes import Count, Reason, arguments


class Change(Reason):
    """Why a person changes a checkpoint, and which life of the task they have seen."""

    if_life: Count | None = None


async def load(client: Client, held: Held) -> str | None:
    """Return the checkpoint of a claimed task, or None if it has none."""
    row = await as_holder(client, held, statements.call("load_checkpoint", **arguments(held)))
    return None if (value := row["load_checkpoint"]) is None else str(value, "utf-8")


async def save(client: Client, held: Held, text: str) -> None:
    """Commit the checkpoint of a claimed task."""
    await _check(text)
    statement = statements.call("save_checkpoint", **arguments(held), checkpoint=text)
    await as_holder(client, held, statement)


async def show(client: Client, task_id: UUID) -> Row:
    """Return the row of ``rdq.checkpoint``, also for a task that has none."""
    return next(iter(await client.rows(checkpoints.read(task_id))), checkpoints.NONE)


async def replace(client: Client, task_id: UUID, text: str, change: Change) -> None:
    """Replace or clear the checkpoint of a dead letter."""
    await _check(text)
    given = arguments(change) | {"checkpoint": text}
    await client.run(statements.call("set_checkpoint", task_id=task_id, **given))


async def _check(text: str) -> None:
    if not text:
        hint = 'It is JSON in a string. To clear it, send the string "null".'
        raise errors.Invalid("the checkpoint is missing", hint, code="RD002")
    await large_json.give_way(len(text))
    try:
        checkpoints.check(text)
    except ValueError as error:
        detail, hint = f"the checkpoint cannot be saved: {error}", "The last checkpoint stays."
        if isinstance(error, checkpoints.TooLargeError):
            raise errors.TooLarge(detail, hint, code="RD006") from None
        raise errors.Invalid(detail, hint, code="RD002") from None
