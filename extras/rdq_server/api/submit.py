"""The routes that submit tasks: a raw body, one task in JSON, or a batch in NDJSON."""

import asyncio
from codecs import BOM_UTF8
from datetime import timedelta
from typing import Annotated, Final

from msgspec import Meta, field, structs
from starlette.responses import Response

from rdq_admin.operations import statements
from rdq_server.api import encoding, idempotency
from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.encoding import JSON, NDJSON, answer, invalid, lines
from rdq_server.core import exact_json, large_json
from rdq_server.core import submit as core
from rdq_server.core.errors import Error
from rdq_server.core.memory import SMALL_BYTES
from rdq_server.core.shapes import Input, Name, NonEmpty, Seconds, Time
from rdq_server.core.submit import (
    MOST_TASKS,
    Attempts,
    Batch,
    Key,
    NewTask,
    Submitted,
    Task,
    Version,
)
from rdq_server.http.problems import Problem, ProblemDetails, explained

_ABOUT_A_TASK: Final = (400, 409, 413, 422)


class RequestHeaders(Input):
    """The headers of both routes."""

    key: Key | None = field(default=None, name="Idempotency-Key")
    traceparent: str | None = None
    tracestate: str | None = None


class TaskHeaders(RequestHeaders):
    """The options of a task whose payload is the body."""

    content_type: str | None = field(default=None, name="Content-Type")
    delay: Seconds | None = field(default=None, name="Rdq-Delay")
    run_at: Time | None = field(default=None, name="Rdq-Run-At")
    give_up_at: Time | None = field(default=None, name="Rdq-Give-Up-At")
    max_attempts: Attempts | None = field(default=None, name="Rdq-Max-Attempts")
    dedupe_key: NonEmpty | None = field(default=None, name="Rdq-Dedupe-Key")
    lane: NonEmpty | None = field(default=None, name="Rdq-Lane")
    handler_version: Version | None = field(default=None, name="Rdq-Handler-Version")
    headers: dict[str, str] | None = field(default=None, name="Rdq-Forward-*")


class BatchQuery(Input):
    """How a batch is stored."""

    atomic: Annotated[bool, Meta(description="Store all lines of a batch, or none.")] = True


@route(
    "POST",
    "/queues/{queue}/handlers/{handler}/tasks",
    {201: Submitted, 200: Submitted},
    errors=_ABOUT_A_TASK,
    reads={"application/octet-stream": bytes, "*/*": bytes},
)
async def submit_payload(call: Call, queue: Name, handler: Name, headers: TaskHeaders) -> Response:
    """Submit the body as the payload of a task.

    The body is stored unchanged, with its Content-Type. `Rdq-Forward-Tenant: a` becomes the task's
    header `tenant`. A new task is answered with 201 and a Location, any other with 200.

    With an `Idempotency-Key` you can safely repeat the request for as long as the task is kept. The
    key belongs to your role and the queue. Using it for another handler or payload is a 422.
    `abc` and the structured string `"abc"` are the same key.
    A key is not remembered if its task has `joined` another: once that has ended, it is new again.
    """
    task = structs.asdict(headers)
    for name in (*RequestHeaders.__struct_fields__, "delay"):
        del task[name]
    limit = SMALL_BYTES
    if call.has_large_body():
        [limit] = (await call.row(statements.call("max_payload_bytes", queue=queue))).values()
    task.update(handler=handler, payload=await call.body(limit))
    if headers.delay is not None:
        if headers.run_at:
            raise invalid("give either Rdq-Delay or Rdq-Run-At, not both")
        task["run_at"] = (await call.row(statements.NOW))["now"] + timedelta(seconds=headers.delay)
    return _one(call, await core.submit_one(call, _submission(queue, headers), task))


@route(
    "POST",
    "/queues/{queue}/tasks",
    {status: {JSON: Submitted, NDJSON: bytes} for status in (201, 200)},
    errors=_ABOUT_A_TASK,
    reads={JSON: NewTask, NDJSON: bytes},
)
async def submit(call: Call, queue: Name, query: BatchQuery, headers: RequestHeaders) -> Response:
    """Submit one task as JSON, or a batch as NDJSON.

    A batch has one task on each line that is not blank, at most 1,000 lines and 8 MiB. The answer
    has a line for each task, and is a 201 if any task is new. If one task is wrong, none is stored.
    With `atomic=false` the others are stored, the status is 200, and a refused line gets a problem.

    An `Idempotency-Key` gives an id to each task that has no `task_id`. In a batch the id depends
    on the number of the line, so repeat a batch with its lines in the same places. The same
    key for a single task and for a batch makes different tasks.
    """
    is_single = call.media_type(JSON, NDJSON) == JSON
    body, submission = encoding.unmarked(await call.body()), _submission(queue, headers)
    if is_single:
        return _one(call, await core.submit_one(call, submission, await _task(body)))
    tasks, refused = await _batch(body, query.atomic)
    if query.atomic:
        stored = await core.submit_all(call, submission, tasks)
        status = 201 if any(task.outcome == "new" for task in stored) else 200
        return Response(lines(stored), status, media_type=NDJSON)
    results = await core.submit_each(call, submission, tasks) | refused
    return Response(lines(_line(at, results[at]) for at in sorted(results)), media_type=NDJSON)


def _submission(queue: str, headers: RequestHeaders) -> core.Submission:
    key = headers.key and idempotency.key(headers.key)
    return core.Submission(queue, key, headers.traceparent, headers.tracestate)


def _one(call: Call, submitted: Submitted) -> Response:
    if submitted.outcome == "new":
        return answer(submitted, 201, location=call.url(f"/tasks/{submitted.task_id}"))
    return answer(submitted)


def _line(index: int, result: Submitted | Error) -> Submitted | ProblemDetails:
    if isinstance(result, Submitted):
        return result
    return structs.replace(explained(result).details(), index=index)


async def _task(text: bytes) -> Task:
    task = structs.asdict(await encoding.decoded_body(text, NewTask))
    core.check_task_id(task["task_id"])
    written, binary = bytes(task["payload"]), task.pop("payload_base64")
    if binary is None and not written:
        raise invalid("give either payload or payload_base64")
    payload = encoding.payload_bytes(written, binary)
    task["payload"] = written if payload is None else payload  # null is a payload too
    if task["content_type"] is None:
        content_type = "text/plain; charset=utf-8" if written.startswith(b'"') else JSON
        task["content_type"] = content_type if binary is None else "application/octet-stream"
    # PostgreSQL would refuse it too, but without saying in which line of a batch.
    if b"\\u0000" in text:
        others = exact_json.encode(task | {"payload": None})
        if b"\\u0000" in large_json.without_escapes(others):
            raise invalid("only the payload may contain a NUL character")
    return task


async def _batch(body: bytes, atomic: bool) -> tuple[Batch, dict[int, Error]]:
    texts = body.rstrip().split(b"\n", MOST_TASKS)
    if len(texts) > MOST_TASKS:
        raise Problem(413, f"the batch has more than {MOST_TASKS} lines", "Split it.", code="RD006")
    tasks, refused = {}, {}
    for index, text in enumerate(texts):
        if index % 50 == 49:  # short lines add up too
            await asyncio.sleep(0)
        text = text.removeprefix(BOM_UTF8)  # files that were joined have one each
        if not text.strip():
            continue
        try:
            tasks[index] = await _task(text)
        except Error as error:
            error.index = index
            if atomic:
                raise
            refused[index] = error
    if not (tasks or refused):
        raise invalid("the batch has no task")
    return tasks, refused
