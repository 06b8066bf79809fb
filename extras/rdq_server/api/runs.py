"""The routes that act on many tasks: they preview, start, watch and steer runs."""

from uuid import UUID

from starlette.responses import Response

from rdq_server.api import idempotency
from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.encoding import answer
from rdq_server.api.events import Event, progress
from rdq_server.api.idempotency import RequestKey
from rdq_server.api.lists import Page, listing, paged
from rdq_server.core import runs
from rdq_server.core.runs import NewRun, Run
from rdq_server.core.shapes import Reason
from rdq_server.http.streams import EVENTS


@route("POST", "/runs/preview", {200: runs.RunPreview}, errors=[404, 409])
async def preview_run(call: Call, body: NewRun) -> runs.RunPreview:
    """Show what a run would take and leave out. Nothing changes.

    It refuses what the start would refuse, and warns of tasks that would probably die again.
    """
    return await runs.preview(call, body)


@route("POST", "/runs", {202: Run}, errors=[404, 409, 422])
async def start_run(call: Call, body: NewRun, headers: RequestKey) -> Response:
    """Redrive, cancel, archive, restore or purge the tasks that match a filter.

    The run takes the tasks that match now, and goes on after the answer. `task_ids` may have
    100,000 ids. To do only what your preview showed, give its `seen_at`, and its `matched` as
    `seen_count`: if more match now, or another run has begun with the same tasks, you get a 409.

    A redrive starts slowly unless `slow_start` is false. By filter, it leaves out the letters whose
    deadline has passed, unless `expired` is true. A purge or an archive by filter leaves out
    the letters that an unfinished redrive has yet to send, and counts them as `redriving`.

    If you repeat a request with its `Idempotency-Key` or `request_id`, you get the same run. Using
    the key for another verb, selection, patch or target is a 422.
    """
    started = await runs.start(call, idempotency.keyed(body, headers))
    return answer(started, 202, location=call.url(f"/runs/{started.run_id}"))


@route("GET", "/runs", paged(Page[Run]), errors=[404, 429])
async def list_runs(call: Call, query: runs.RunQuery) -> Response:
    """List the runs, newest first."""
    return await listing(call, runs.listed(query), query)


@route("GET", "/runs/{run_id}", {200: Run})
async def get_run(call: Call, run_id: UUID) -> Run:
    """Show the progress of a run, why it waits or has halted, and what you can do with it."""
    return await runs.status(call, run_id)


@route("GET", "/runs/{run_id}/tasks", paged(Page[runs.RunTask]), errors=[429])
async def list_run_tasks(call: Call, run_id: UUID, query: runs.RunTaskQuery) -> Response:
    """List the tasks of a run. `fate` is `pending`, `done`, or why the task was skipped."""
    return await listing(call, runs.tasks(run_id), query)


@route("GET", "/runs/{run_id}/events", {200: {EVENTS: Event}}, errors=[429])
async def follow_run(call: Call, run_id: UUID) -> Response:
    """Follow a run with server-sent events.

    An event `progress` comes at once and after each change, and `end` when the run `is_over`:
    nothing more happens without a person, so look at its `state`. The data of both is the whole
    run. An event `problem` says why the stream cannot go on. If it stops without `end` or
    `problem`, connect again. A token may have 20 streams open.
    """
    return await progress(call, runs.watch(call, run_id))


@route("POST", "/runs/{run_id}/pause", {200: Run}, errors=[409])
async def pause_run(call: Call, run_id: UUID, body: Reason) -> Run:
    """Stop a run until it is resumed. Tasks that a redrive has sent continue."""
    return await runs.pause(call, run_id, body)


@route("POST", "/runs/{run_id}/resume", {200: Run}, errors=[409])
async def resume_run(call: Call, run_id: UUID, body: runs.Resume) -> Run:
    """Continue a run that is paused or has halted. Its `on_resume` says how."""
    return await runs.resume(call, run_id, body)


@route("POST", "/runs/{run_id}/pace", {200: Run}, errors=[409])
async def pace_run(call: Call, run_id: UUID, body: runs.Pace) -> Run:
    """Change the pace of a redrive. Tasks that it has sent keep their times."""
    return await runs.pace(call, run_id, body)


@route("POST", "/runs/{run_id}/cancel", {200: Run}, errors=[409])
async def cancel_run(call: Call, run_id: UUID, body: Reason) -> Run:
    """End a run permanently. What it has done stays done, and the other tasks stay as they are."""
    return await runs.cancel(call, run_id, body)


@route("POST", "/runs/{run_id}/revert", {200: runs.Reverted}, errors=[409])
async def revert_run(call: Call, run_id: UUID, body: Reason) -> runs.Reverted:
    """Take a redrive back: its tasks that have not run are dead letters again, as they were.

    Its patch is undone too. The run's tasks show which had already succeeded.
    """
    return await runs.revert(call, run_id, body)
