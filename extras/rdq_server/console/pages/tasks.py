"""One task: its attempts, its payload and its audit, and what an operator can do with it."""

from datetime import datetime
from functools import partial
from typing import Final
from uuid import UUID

from starlette.responses import Response

from rdq_admin.operations import checkpoints, queries
from rdq_admin.operations.parsing.payloads import text_or_bytes, unframed
from rdq_admin.operations.statements import Arguments, Statement, call, query
from rdq_admin.operations.wording import origins, redaction, snoozes
from rdq_admin.operations.wording.attempts import attempts_in_all
from rdq_admin.operations.wording.stacks import without_runner
from rdq_admin.operations.wording.waiting import advice
from rdq_server.console import changes, payloads
from rdq_server.console.differences import side_by_side
from rdq_server.console.page import Page, Routes, View
from rdq_server.console.selections import checkpoint_answer
from rdq_server.console.text import clip, decoded, relative
from rdq_server.core.database import Row
from rdq_server.core.errors import Error
from rdq_server.http.problems import Problem

ATTEMPTS: Final = 20
# How many attempts a page reads at once within a row of snoozes, and how often it reads on. That
# gets past all the snoozes of one life.
_SNOOZES_AT_ONCE: Final = 250
_MOST_READS: Final = 8
AUDIT_ROWS: Final = 5
_DONE: Final = {
    "redrive": "redriven",
    "cancel": "cancelled",
    "skip": "skipped",
    "purge": "purged",
    "archive": "archived",
    "restore": "restored",
    "retry_now": "retried",
}


async def show(page: Page) -> View:
    """Show a task in any state."""
    task = await find(page)
    task_id = task["task_id"]
    [brief], [queue], attempts, audit, sources, [origin] = await page.read(
        call("envelope", task_id=task_id, brief=True),
        queries.queue_settings(task["queue"]),
        query("history", task_id=task_id, max_rows=ATTEMPTS, before=page.parse("before", int)),
        queries.audit_without_payloads({"task_id": task_id}, AUDIT_ROWS, None),
        queries.sources(task["queue"]),
        call("origin_of", task_id=task_id),
    )
    why = [_for_template(reason) for reason in await page.rows(query("why", task_id=task_id))]
    envelope = decoded(brief["envelope"])
    rows = await _folded(page, task_id, attempts)
    run_at = datetime.fromisoformat(envelope["run_at"]) if envelope.get("run_at") else page.now
    # Of a dead letter, rdq.why has told already.
    may_have_checkpoint = task["status"] != "DEAD" or any(
        "has_checkpoint" in reason["detail"] for reason in why
    )
    return View(
        "task.html",
        task["handler"],
        live=2 if task["status"] in ("PENDING", "IN_FLIGHT") else 10,
        place=None if task["status"] == "DEAD" else "/queues",
        task=task,
        envelope=envelope,
        starts_at=run_at if run_at > page.now else None,
        queue=queue,
        source=next(iter(sources), None),
        origin=origins.described(origin["origin_of"]),
        attempts=rows,
        withheld=_withheld(rows),
        in_all="" if page.get("before") else attempts_in_all(task, attempts),
        audit=audit,
        is_run_reverted=await _is_run_reverted(page, envelope.get("dead") or {}),
        reasons=why,
        is_recovering=any("recover_until" in reason["detail"] for reason in why),
        payload=await _payload(page, task_id) if page.may("inspector", task["queue"]) else None,
        checkpoint=await checkpoint(page, task) if may_have_checkpoint else None,
        edit=await changes.edit(page, task),
    )


async def compare(page: Page) -> View:
    """Show the errors of two attempts side by side."""
    task = await find(page)
    old, new = [await _attempt(page, task["task_id"], side) for side in ("old", "new")]
    texts = _error_text(old), _error_text(new)
    return View(
        "compare.html",
        "Compare attempts",
        task=task,
        old=old,
        new=new,
        withheld=_withheld([old, new]),
        same=texts[0] == texts[1],
        pairs=side_by_side(*texts, context=100),
    )


async def download(page: Page) -> Response:
    """Send a payload as a file that no browser displays or runs, whatever its content type."""
    task_id = (await find(page))["task_id"]
    [row] = await page.rows(query("payload", task_id=task_id))
    name = f"{task_id}{'.redacted' * row['redacted']}.payload"
    headers = {
        "content-disposition": f'attachment; filename="{name}"',
        "content-security-policy": "default-src 'none'; sandbox",
    }
    return Response(row["payload"], 200, headers, "application/octet-stream")


async def redrive(page: Page) -> Response:
    """Redrive a dead letter as it is."""
    task = await _as_seen(page)
    run_at = page.now if page.parse("run_now", bool) else None
    await change(page, task, redrive_statement(page, task, run_at=run_at))
    return page.done("The task was redriven.", page.url("/tasks", task["task_id"]))


async def act(function: str, message: str, page: Page) -> Response:
    """Call a function that takes only the task and a reason."""
    task = await _as_seen(page)
    build = query if function == "retry_now" else call  # it returns a row
    await change(page, task, build(function, task_id=task["task_id"], reason=page.get("reason")))
    return page.done(message, page.url("/tasks", task["task_id"]))


async def purge(page: Page) -> Response:
    """Delete a task."""
    task = await _as_seen(page)
    await change(page, task, call("purge", task_id=task["task_id"], reason=page.get("reason")))
    rest = page.url("/queues", task["queue"], status=task["status"])
    return page.done(f"Task {task['task_id']} was purged.", rest)


async def find(page: Page) -> Row:
    """Return the row of ``rdq.tasks`` that the path names, or raise a 404."""
    task_id = page.id("task_id")
    for task in await page.rows(queries.task_row(task_id)):
        return task
    hint = "Perhaps it was purged or erased, or it is in a queue that you may not see."
    hint = await _last_change(page, {"task_id": task_id, "action": "purge"}) or hint
    raise Problem(404, f"task {task_id} does not exist", hint, code="RD003")


async def checkpoint(page: Page, task: Row) -> Row | None:
    """Return the row of ``rdq.checkpoint``, if there is one and the visitor can read it."""
    if not page.may("inspector", task["queue"]):
        return None
    for row in await page.rows(checkpoints.read(task["task_id"])):
        text = row["checkpoint"] or ""
        tokens = payloads.tokens(payloads.indented(text.encode()) or text)
        return {**row, "tokens": tokens, "author": checkpoints.author(row["attempt_no"])}
    return None


async def check_life(page: Page, task: Row) -> None:
    """Raise a 409 if the task was redriven after the form was shown."""
    if page.parse("if_life", int) != task["redrive_count"]:
        detail = "the task was redriven after you looked at it, so nothing was changed"
        raise Problem(409, detail, await _who_was_first(page, task), code="RD004")


async def change(page: Page, task: Row, statement: Statement) -> None:
    """Run an action. If somebody else wins a race for the task, say who."""
    try:
        await page.do(statement)
    except Error as error:
        if error.code in ("RD003", "RD004"):
            task = await _as_seen(page)
            error.hint = await _who_was_first(page, task) or error.hint
        raise


def redrive_statement(page: Page, task: Row, **edit: object) -> Statement:
    """Return the redrive that a form asks for."""
    how = {"reason": page.get("reason"), "out_of_order": page.parse("out_of_order", bool)}
    how |= checkpoint_answer(page)
    return query("redrive", task_id=task["task_id"], **edit, **how, if_life=task["redrive_count"])


async def _as_seen(page: Page) -> Row:
    task = await find(page)
    page.require("operator", task["queue"])
    await check_life(page, task)
    return task


async def _who_was_first(page: Page, task: Row) -> str | None:
    since = page.parse("seen_at", page.moment)
    alone = await _last_change(page, {"task_id": task["task_id"], "since": since})
    if alone or page.parse("if_life", int) == task["redrive_count"]:
        return alone
    return "It was part of a bulk redrive. The audit of its queue says who began that."


async def _last_change(page: Page, conditions: Arguments) -> str | None:
    for row in await page.rows(queries.audit_without_payloads(conditions, 1, None)):
        edited = "edited and " if row["action"] == "redrive" and row["before"] else ""
        done, when = edited + _DONE.get(row["action"], "changed"), relative(row["at"], page.now)
        why = f": “{clip(row['reason'])}”" if row["reason"] else "."
        return f"It was {done} by {row['actor']} {when}{why}"
    return None


async def _is_run_reverted(page: Page, letter: Row) -> bool:
    """Whether the redrive after which a task has died was reverted."""
    if not (run_id := letter.get("redrive_id")):
        return False
    text = "select true from rdq.runs where run_id = %(run_id)s::uuid and reverted > 0"
    return bool(await page.rows(Statement(text, {"run_id": run_id}, "runs")))


def _for_template(row: Row) -> Row:
    reason = {name: decoded(value) for name, value in row.items()}
    verbs = [action["command"][0] for action in reason["actions"] if action["command"]]
    return {**reason, "lines": [*advice(reason)], "may_retry_now": "retry-now" in verbs}


async def _folded(page: Page, task_id: UUID, attempts: list[Row]) -> list[Row]:
    """Fold the snoozes of a page of attempts, and fill the room with earlier attempts."""
    rows, last_read = snoozes.folded(attempts), attempts
    for _ in range(_MOST_READS):
        if len(last_read) < ATTEMPTS or len(rows) >= ATTEMPTS or rows[0]["first_no"] == 1:
            break
        # Failures have stacks, so only snoozes are read in large numbers.
        size = _SNOOZES_AT_ONCE if all(map(snoozes.is_snooze, last_read)) else ATTEMPTS
        earlier = query("history", task_id=task_id, max_rows=size, before=rows[0]["first_no"])
        last_read = await page.rows(earlier)
        attempts = last_read + attempts
        rows = snoozes.folded(attempts)
    return rows[-ATTEMPTS:]


async def _payload(page: Page, task_id: UUID) -> Row:
    [row] = await page.rows(query("payload", task_id=task_id, max_bytes=payloads.MOST_SHOWN_BYTES))
    content = row["payload"]
    if row["truncated"] or not content:
        return {**row, "views": []}
    forms = {
        "JSON": payloads.indented(unframed(content)),
        "Text": text_or_bytes(content),
        "Hex": payloads.hex_dump(content),
    }
    views = {name: text for name, text in forms.items() if isinstance(text, str)}
    view = next((name for name in views if name.lower() == page.get("view")), next(iter(views)))
    tokens = payloads.tokens(views[view], is_json=view == "JSON")
    return {**row, "views": [*views], "view": view, "tokens": tokens}


async def _attempt(page: Page, task_id: UUID, side: str) -> Row:
    number = page.parse(side, int) or 1
    for row in await page.rows(query("history", task_id=task_id, max_rows=1, before=number + 1)):
        if row["attempt_no"] == number:
            return row
    raise Problem(
        404, f"the task has no attempt {number}", "Its page lists those that it has.", field=side
    )


def _withheld(attempts: list[Row]) -> str | None:
    return redaction.of_attempts(row | {"detail": decoded(row["detail"])} for row in attempts)


def _error_text(attempt: Row) -> str:
    error = ": ".join(filter(None, (attempt["error_type"], attempt["message"])))
    return f"{error or attempt['outcome']}\n\n{without_runner(attempt['stack'] or '')}".rstrip()


ROUTES: Final[Routes] = {
    "GET /tasks/{task_id}": show,
    "GET /tasks/{task_id}/compare": compare,
    "GET /tasks/{task_id}/payload": download,
    "POST /tasks/{task_id}/redrive": redrive,
    "POST /tasks/{task_id}/skip": partial(act, "skip", "The lane no longer waits for this task."),
    "POST /tasks/{task_id}/cancel": partial(act, "cancel", "The task was cancelled."),
    "POST /tasks/{task_id}/retry-now": partial(act, "retry_now", "The task is due now."),
    "POST /tasks/{task_id}/archive": partial(act, "archive", "The task was archived."),
    "POST /tasks/{task_id}/restore": partial(act, "restore", "The task was restored."),
    "POST /tasks/{task_id}/purge": purge,
}
