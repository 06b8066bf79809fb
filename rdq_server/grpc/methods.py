"""The methods of rdq.v1.TaskService. Each translates its request for a function of the core."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final
from uuid import UUID

import msgspec
from msgspec import Raw, structs

from rdq_server.core import dead_letters, errors, exact_json, jsonb_guard, redrives, submit, tasks
from rdq_server.core.client import Client
from rdq_server.core.large_json import give_way
from rdq_server.core.runtime import Runtime
from rdq_server.core.shapes import Input, Name, shaped
from rdq_server.grpc.messages import Fields, checked, fields, invalid, seconds


class Call(Client):
    """A call with a bearer token in its metadata."""

    def __init__(self, runtime: Runtime, metadata: list[tuple[str, str]], host: str) -> None:
        given = [value for name, value in metadata if name == "authorization"]
        is_bearer = len(given) == 1 and given[0][:7].lower() == "bearer "
        super().__init__(runtime, given[0][7:].strip() if is_bearer else "", host)
        self.metadata = dict(metadata)

    def key(self, request: Any) -> str | None:
        """Return the idempotency key of a request."""
        return request.idempotency_key or self.metadata.get("idempotency-key")


class _Target(Input):
    queue: Name
    idempotency_key: submit.Key | None


class _Id(Input):
    task_id: UUID


async def _submit(call: Call, request: Any) -> object:
    submission = _submission(call, request)
    return _result(await submit.submit_one(call, submission, _task(request.task)))


async def _submit_many(call: Call, request: Any) -> object:
    submission, batch = _submission(call, request), {}
    if not request.tasks:
        raise invalid("the batch has no task")
    if len(request.tasks) > submit.MOST_TASKS:
        detail = f"the batch has more than {submit.MOST_TASKS} tasks"
        raise errors.TooLarge(detail, "Split it.", code="RD006")
    _check_values(*request.tasks)
    for index, task in enumerate(request.tasks):
        try:
            batch[index] = _task(task)
        except errors.Error as error:
            error.index = index
            raise
        await give_way(task.ByteSize())
    return {"results": [*map(_result, await submit.submit_all(call, submission, batch))]}


async def _get_task(call: Call, request: Any) -> object:
    return await tasks.details(call, checked(_Id, fields(request)).task_id)


async def _list_dead_letters(call: Call, request: Any) -> object:
    page = {"max_rows": request.page_size, "after": request.page_token}
    given = fields(request.filter) | {name: value for name, value in page.items() if value}
    query = checked(dead_letters.PageQuery, given)
    rows, after = await call.page(dead_letters.listed(query), query.max_rows, query.after)
    letters = [shaped(dead_letters.DeadLetter, row) for row in rows]
    return {"dead_letters": letters, "next_page_token": after}


async def _redrive(call: Call, request: Any) -> object:
    jsonb_guard.check_count(len(request.headers))
    given = fields(request)
    task_id = checked(_Id, {"task_id": given.pop("task_id", "")}).task_id
    payload = None if given.pop("payload", None) is None else request.payload
    if "patch" in given:
        await jsonb_guard.check_body(request.patch.encode(), b"")
        try:
            given["patch"] = msgspec.json.decode(request.patch, type=dict[str, Raw])
        except (msgspec.DecodeError, RecursionError):
            raise invalid("patch is not a JSON object") from None
    return await tasks.redrive(call, task_id, checked(tasks.Edit, given), payload)


async def _redrive_where(call: Call, request: Any) -> object:
    jsonb_guard.check_count(len(request.task_ids))
    given = fields(request)
    given |= given.pop("filter", {}) | {"request_id": call.key(request)}
    given.pop("idempotency_key", None)
    if "spread" in given:
        given["spread"] = seconds(given["spread"])
    if given.get("halt_at") == 0:
        given["halt_at"] = None
    return await redrives.start(call, checked(redrives.NewRedrive, given))


METHODS: Final[Mapping[str, Callable[[Call, Any], Awaitable[object]]]] = {
    "Submit": _submit,
    "SubmitMany": _submit_many,
    "GetTask": _get_task,
    "ListDeadLetters": _list_dead_letters,
    "Redrive": _redrive,
    "RedriveWhere": _redrive_where,
}


def _submission(call: Call, request: Any) -> submit.Submission:
    target = checked(_Target, {"queue": request.queue, "idempotency_key": call.key(request)})
    trace = call.metadata.get("traceparent"), call.metadata.get("tracestate")
    return submit.Submission(target.queue, target.idempotency_key, None, *trace)


def _check_values(*new_tasks: Any) -> None:
    """Refuse too many values before they are built. One in a detail has at least four bytes."""
    counts = (len(task.headers) + task.error.detail.ByteSize() // 4 for task in new_tasks)
    jsonb_guard.check_count(sum(counts))


def _task(message: Any) -> submit.Task:
    _check_values(message)
    given = fields(message)
    given.pop("payload", None)
    if "error" in given:
        given["error"] = _failure(given["error"])
    task = structs.asdict(checked(submit.NewTask, given))
    submit.check_task_id(task["task_id"])
    del task["payload_base64"]
    return task | {"payload": message.payload}


def _failure(given: Fields) -> dict[str, Raw]:
    if "error_class" in given:
        given["class"] = given.pop("error_class")
    if "retry_after" in given:
        given["retry_after"] = seconds(given["retry_after"])
    return {name: Raw(exact_json.encode(value)) for name, value in given.items()}


def _result(submitted: submit.Submitted) -> Fields:
    return {"task_id": submitted.task_id, "outcome": submitted.outcome.upper()}
