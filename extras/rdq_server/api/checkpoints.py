"""The routes with which a worker keeps a checkpoint, and a person reads or moves it."""

from uuid import UUID

from msgspec import Raw, Struct

from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.reports import Completion
from rdq_server.core import checkpoints
from rdq_server.core.reports import Held
from rdq_server.core.shapes import Time, shaped


class NewCheckpoint(Completion):
    """`checkpoint` is any JSON of at most 64 KiB. It is required, and null clears it."""

    checkpoint: Raw


class CheckpointChange(checkpoints.Change, kw_only=True):
    """The parameters of `rdq.set_checkpoint`. `checkpoint` is required, and null clears it.

    `if_life` is the `redrive_count` that you have seen: if it has changed, you get a 409.
    """

    checkpoint: Raw


class LoadedCheckpoint(Struct):
    """`checkpoint` is null only if the task has none. Its numbers have all their digits."""

    checkpoint: Raw


class Checkpoint(Struct):
    """The row of `rdq.checkpoint`. Without `saved_at`, the task has none.

    If `redacted`, the value is hidden from you. `attempt_no` is null if it was set or imported.
    """

    checkpoint: Raw
    saved_at: Time | None
    attempt_no: int | None
    redacted: bool


@route("POST", "/tasks/{task_id}/save-checkpoint", {204: None}, errors=[409])
async def save_checkpoint(call: Call, task_id: UUID, body: NewCheckpoint) -> None:
    """Store how far a task that you hold has got. The answer means that it is committed.

    A value that is too large is a 413, and the last checkpoint stays. If the claim has ended, the
    answer is a 409 with the code `stale`: stop working on the task.
    """
    await checkpoints.save(call, Held(task_id, body.claim_token), str(body.checkpoint, "utf-8"))


@route("POST", "/tasks/{task_id}/load-checkpoint", {200: LoadedCheckpoint}, errors=[409])
async def load_checkpoint(call: Call, task_id: UUID, body: Completion) -> LoadedCheckpoint:
    """Read the checkpoint of a task that you hold.

    This is a POST, so that the claim token is in no URL. If the claim has ended, the answer is a
    409 with the code `stale`.
    """
    return LoadedCheckpoint(_json(await checkpoints.load(call, Held(task_id, body.claim_token))))


@route("GET", "/tasks/{task_id}/checkpoint", {200: Checkpoint})
async def get_checkpoint(call: Call, task_id: UUID) -> Checkpoint:
    """Show how far a task has got. This needs the capability `inspector`."""
    row = await checkpoints.show(call, task_id)
    return shaped(Checkpoint, row, checkpoint=_json(row["checkpoint"]))


@route("POST", "/tasks/{task_id}/checkpoint", {204: None}, errors=[409])
async def set_checkpoint(call: Call, task_id: UUID, body: CheckpointChange) -> None:
    """Replace or clear the checkpoint of a dead letter. This does not redrive it."""
    await checkpoints.replace(call, task_id, str(body.checkpoint, "utf-8"), body)


def _json(text: str | None) -> Raw:
    return Raw(text or "null")
