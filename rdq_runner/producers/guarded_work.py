"""Decides whether a guard may turn a failure into a task.

A handler often calls the same guarded code as the application. If the guard swallowed the error
there, the task would succeed although its work has failed. So a guard hands nothing over

- if a running task stands for the same work. In a callback or a child, the database tells.
- if the error only tells the running handler to stop.
- to a handler that has already handed this work on. A payload that changes with each call looks
  like other work, and would otherwise go round for ever.

The guards of the SDKs have the same rules and the same header.
"""

import json
from typing import Final
from uuid import UUID

from rdq_runner.producers.option_checks import check_options
from rdq_runner.producers.submit import (
    SNOOZED,
    Payload,
    Submission,
    TaskOptions,
    as_text,
    end_of_snooze,
)
from rdq_runner.tasks.attempts import stopped_when_cancelled
from rdq_runner.tasks.names import check_name
from rdq_runner.tasks.outcomes import Failure, Snoozed
from rdq_runner.tasks.running import current_task, is_child_of_runner, possible_tasks
from rdq_runner.tasks.task import Task

HANDED_BY: Final = "rdq-handed-by"
"""The header that lists each ``queue/handler`` whose guard has led to a task."""

POOL_SECONDS: Final = 30.0
"""How long a failed call waits for a pool without a limit. Its callers may hold the whole pool."""


def check_route(queue: str, handler: str) -> None:
    """Refuse names that the database would refuse only at the first failure."""
    check_name("queue", as_text("queue", queue))
    check_name("handler", as_text("handler", handler))


class GuardedWork(Submission):
    """The task that a guard submits if its work fails."""

    def __init__(self, queue: str, handler: str, payload: Payload, options: TaskOptions) -> None:
        check_route(queue, handler)
        super().__init__(queue, as_text("handler", handler), payload, options)
        check_options(self._fields)

    def belongs_to_attempt(self, error: BaseException) -> bool:
        """Whether a failure is that of an attempt in this process, or asks that to stop."""
        if (task := current_task()) and stopped_when_cancelled(error, task):
            return True
        route = "/".join((self.queue, self.handler))  # formatting would give an enum's name
        return route in _handed_by(current_task()) or any(map(self._is_work_of, possible_tasks()))

    def postpone(self, snoozed: Snoozed) -> None:
        """Let the task wait for the end of a snooze. It can then be handed over without failure."""
        self._parameters["run_at"] = end_of_snooze(self._fields, snoozed)

    def hand_over(self, connection: object, failure: Failure | None) -> UUID | None:
        """Submit the task and return its id; None if the caller must raise its error."""
        self._prepare(failure)
        return _unless_running(possible_tasks(), self._send(connection))

    async def hand_over_async(self, connection: object, failure: Failure | None) -> UUID | None:
        """Submit the task like `hand_over`, on an asynchronous connection."""
        self._prepare(failure)
        return _unless_running(possible_tasks(), await self._send_async(connection))

    def _prepare(self, failure: Failure | None) -> None:
        self._pool_seconds = POOL_SECONDS
        where = "anywhere" if is_child_of_runner() else True
        error = failure.document() if failure else SNOOZED
        self._parameters["error"] = json.dumps({**error, "unless_running": where})
        if task := current_task():
            routes = " ".join([*_handed_by(task), f"{task.queue}/{task.handler}"])
            self._fields["headers"] = {**(self._fields["headers"] or {}), HANDED_BY: routes}

    def _is_work_of(self, task: Task) -> bool:
        is_same_place = self.queue == task.queue and self._fields["lane"] in (None, task.lane)
        its_id = self._fields["task_id"]
        return (its_id is not None and UUID(its_id) == task.id) or (
            self.handler == task.handler
            and (is_same_place or task.redrive_count > 0)  # a redrive may have moved it
            and _is_same_payload(self._fields["payload"], task.payload)
        )


def _handed_by(task: Task | None) -> list[str]:
    return task.headers.get(HANDED_BY, "").split() if task else []


def _unless_running(ran_before: list[Task], ids: list[UUID]) -> UUID | None:
    # A dedupe key may have joined the work to the caller's own task.
    return ids[0] if ids and all(task.id != ids[0] for task in ran_before) else None


def _is_same_payload(one: bytes, other: bytes) -> bool:
    try:
        return one == other or bool(json.loads(one) == json.loads(other))
    except ValueError, RecursionError:
        return False
