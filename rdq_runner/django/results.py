"""Reads what has become of a task, as Django's ``TaskResult``."""

import json
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, Final
from uuid import UUID

from django.conf import settings
from django.utils import timezone

from rdq_runner.django import declarations
from rdq_runner.django.framework import framework, loaded, new_result, update
from rdq_runner.tasks.outcomes import MalformedPayload
from rdq_runner.tasks.task import Task

# Headers that a task has only in a project with results.
BACKEND: Final = "rdq-backend"
_ENQUEUED_AT: Final = "rdq-enqueued-at"
_RUN_AFTER: Final = "rdq-run-after"

# One statement, so that all parts have one snapshot. An unknown id finds no row in rdq.tasks, and
# so raises no error that would abort the caller's transaction. The answer is text, because
# applications register their own conversions for JSON.
_READ: Final = """
    select row_to_json(found)::text
    from (
      select t.queue, t.handler, t.created_at, t.finished_at, t.dead_reason, t.runner,
        r.status, r.running_since, r.result, r.problem, r.redacted, p.payload_text, p.headers,
        array(select h from rdq.history(t.task_id) h order by h.attempt_no) as attempts
      from rdq.tasks t
      cross join lateral rdq.result(t.task_id) r
      left join rdq.payloads p on p.task_id = t.task_id
      where t.task_id = %s::uuid
    ) found
    """
_STATUSES: Final = {
    "PENDING": "READY",
    "IN_FLIGHT": "RUNNING",
    "SUCCEEDED": "SUCCESSFUL",
    "DEAD": "FAILED",
}
_FAILURES: Final = ("FAILED", "LEASE_EXPIRED")


@dataclass(frozen=True)
class _Unavailable:
    """Takes the place of a return value, so that Django's ``refresh`` copies the reason too."""

    reason: str


class StoredResult(framework.TaskResult):  # type: ignore[misc]
    """A ``TaskResult`` that says why its return value cannot be read, instead of giving None."""

    __slots__ = ()

    @property
    def return_value(self) -> Any:
        """What the task has returned."""
        value = super().return_value
        if isinstance(value, _Unavailable):
            raise ValueError(f"Task has succeeded, but {value.reason}")
        return value


def headers(alias: str, run_at: datetime | None, enqueued_at: datetime) -> dict[str, str]:
    """Return the headers by which a result that is read equals the one of the enqueue."""
    # A producer may not read created_at, and a retry overwrites the due time.
    times = {_ENQUEUED_AT: enqueued_at, _RUN_AFTER: run_at}
    return {BACKEND: alias} | {name: time.isoformat() for name, time in times.items() if time}


def now() -> Any:
    """Return the time in the zone of all times that are read, whatever that of the process is."""
    return _time(datetime.now(UTC).isoformat())


def read(backend: Any, connection: Any, result_id: object) -> Any:
    """Return the result of a task, or raise Django's ``TaskResultDoesNotExist``."""
    try:
        task_id = UUID(str(result_id))
    except ValueError:
        raise _does_not_exist(result_id) from None
    with connection.cursor() as cursor:
        cursor.execute(_READ, [str(task_id)])
        row = cursor.fetchone()
    if row is None:
        raise _does_not_exist(result_id)
    stored = json.loads(row[0])
    task = Task(
        id=task_id,
        queue=stored["queue"],
        handler=stored["handler"],
        payload=(stored["payload_text"] or "").encode(),
        headers=stored["headers"],
    )
    declared = _as_enqueued(backend, task)
    result = new_result(declared, backend.alias, *_arguments(declared, task), StoredResult)
    runs = [(each["runner"], each["started_at"]) for each in stored["attempts"]]
    if stored["running_since"]:
        runs.append((stored["runner"], stored["running_since"]))
    starts = [_time(start) for _, start in runs if start] or [None]
    update(
        result,
        id=str(task_id),
        status=framework.TaskResultStatus[_STATUSES[stored["status"]]],
        enqueued_at=_time(task.headers.get(_ENQUEUED_AT, stored["created_at"])),
        started_at=starts[0],
        last_attempted_at=starts[-1],
        finished_at=_time(stored["finished_at"]),
        worker_ids=[runner or "" for runner, _ in runs],
        errors=_errors(stored["attempts"], stored["dead_reason"]),
        _return_value=_return_value(stored) if stored["status"] == "SUCCEEDED" else None,
    )
    return result


def task_error(kind: str | None, message: str | None, stack: str | None = None) -> Any:
    """Return a ``TaskError``. What is no exception, such as a crash, is a RuntimeError."""
    kind = kind or "RuntimeError"
    path = kind if "." in kind else f"builtins.{'RuntimeError' if kind.isupper() else kind}"
    traceback = stack or f"{kind}: {message}"
    return framework.base.TaskError(exception_class_path=path, traceback=traceback)


def death_error(dead_reason: str) -> Any:
    """Return the ``TaskError`` of a task that has died without a failure, as by a cancel."""
    return task_error(None, f"the task is a dead letter, with the reason {dead_reason}")


def _traceback(attempt: dict[str, Any]) -> str | None:
    """Return the stack. A redacted one has only frames, so it gets the error as its last line."""
    stack: str | None = attempt["stack"]
    match attempt["detail"]:
        case {"rdq_redacted": True} if stack:
            return f"{stack}\n{attempt['error_type']}: {attempt['message']}"
    return stack


def _errors(attempts: list[dict[str, Any]], dead_reason: str | None) -> list[Any]:
    failures = [each for each in attempts if each["outcome"] in _FAILURES]
    errors = [
        task_error(each["error_type"], each["message"], _traceback(each)) for each in failures
    ]
    # Callers take errors[-1] for the reason why a task has FAILED.
    has_just_failed = failures and failures[-1] is attempts[-1]
    if dead_reason and (dead_reason == "CANCELLED" or not has_just_failed):
        errors.append(death_error(dead_reason))
    return errors


def _return_value(stored: dict[str, Any]) -> object:
    if stored["redacted"]:
        return _Unavailable("its queue has the setting redact, so only an admin may read its value")
    if stored["problem"]:
        return _Unavailable(stored["problem"])
    if stored["result"] is None and _was_enqueued_without_results(stored["headers"]):
        return _Unavailable("it was enqueued without the option results")
    return stored["result"]


def _was_enqueued_without_results(headers: dict[str, str]) -> bool:
    if (alias := headers.get(BACKEND)) is None:
        return declarations.POSITIONAL in headers
    backends = framework.task_backends
    return alias in backends and not getattr(backends[alias], "_keeps_results", False)


def _as_enqueued(backend: Any, task: Task) -> Any:
    """Return Django's task for a stored one. Nothing that is stored says what to import."""
    declared = declarations.declared.get(task.handler) or declarations.discover().get(task.handler)
    if declared is None:
        raise _does_not_exist(f"{task.id}: this project has no task {task.handler}")
    # A redrive may have moved it to a queue that Django would refuse.
    queues = (task.queue, declared.queue_name, *sorted(backend.queues))
    queue = next(each for each in queues if not backend.queues or each in backend.queues)
    run_after = _time(task.headers.get(_RUN_AFTER))
    return replace(
        declared, backend=backend.alias, queue_name=queue, priority=0, run_after=run_after
    )


def _arguments(declared: Any, task: Task) -> tuple[list[Any], dict[str, Any]]:
    """Return none if they no longer fit the function, or are hidden: the status still counts."""
    try:
        return declarations.arguments(declared, task)
    except MalformedPayload:
        return [], {}


def _time(text: str | None) -> datetime | None:
    """Read a time, which is aware or naive as USE_TZ says."""
    if text is None:
        return None
    time = datetime.fromisoformat(text)
    if timezone.is_aware(time) == settings.USE_TZ:
        return time
    convert = timezone.make_aware if settings.USE_TZ else timezone.make_naive
    return convert(time, timezone.get_default_timezone())


def _does_not_exist(what: object) -> Exception:
    """Return an exception that callers of Django's package and of the backport both catch."""
    kinds = tuple(each.TaskResultDoesNotExist for each in loaded("exceptions"))
    kind = kinds[0] if len(kinds) == 1 else type("TaskResultDoesNotExist", kinds, {})
    error: Exception = kind(what)
    return error
