"""Runs Django's tasks: each is a handler, so nothing in a stored task says what to import."""

import inspect
import logging
import os
import socket
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from asgiref.sync import sync_to_async
from django.conf import settings
from django.utils import timezone

from rdq_runner.django import declarations, results
from rdq_runner.django.backend import ERROR_OPTIONS, Backend, owner_of
from rdq_runner.django.databases import ConnectionCleanup
from rdq_runner.django.framework import PACKAGES, SUCCESSFUL, framework, loaded, new_result, update
from rdq_runner.django.return_values import keep_return_value
from rdq_runner.handlers import Handlers, add_first_hook, add_queues, class_errors_like
from rdq_runner.tasks.calls import unless_snooze
from rdq_runner.tasks.names import NAME
from rdq_runner.tasks.outcomes import type_name
from rdq_runner.tasks.registration import Registration
from rdq_runner.tasks.reports import Report
from rdq_runner.tasks.task import Task

# An attempt's `Task` carries the ``TaskResult`` to the hook, so both go even if no report comes.
_RESULT: Final = "_django_result"
# Set in the context of an attempt that has made a dead letter. Other backends' logs stay whole.
_dead_task: Final = ContextVar[Task | None]("rdq_dead_task", default=None)


def register_tasks(handlers: Handlers) -> Handlers:
    """Add a handler for each of Django's tasks, and `ConnectionCleanup`; return `handlers`.

    ``manage.py rdq`` does this by itself. Call it for a `Sandbox` or a `Runner` of your own. It
    imports each app's module ``tasks`` and your URLs, and takes the tasks that are declared by
    then. If ``TASKS`` has no `Backend`, it does nothing.
    """
    ours = {each.alias: each for each in framework.task_backends.all() if isinstance(each, Backend)}
    if not ours:
        return handlers
    classes = {alias: _error_classes(backend) for alias, backend in ours.items()}
    for name, declared in declarations.discover().items():
        if name not in handlers and (owner := owner_of(declared)):
            options: dict[str, Any] = {"queue": _queue_of(declared, owner), **owner._policy}
            handler = _Handler(declared, owner, ours)
            is_async = inspect.iscoroutinefunction(declared.func)
            register: Any = handlers.handler(name, **options)
            register(partial(_run_async if is_async else _run, handler))
            class_errors_like(handlers, name, partial(_of_backend, classes, handler))
    # ``using(queue_name=…)`` can send a task to each of these.
    add_queues(handlers, (queue for each in ours.values() for queue in each.queues))
    add_first_hook(handlers, ConnectionCleanup)
    handlers.after(_finish)
    for package in PACKAGES:
        logging.getLogger(package).addFilter(_withhold_message)
    return handlers


def _error_classes(backend: Backend) -> Registration:
    """Return a handler that never runs, and has the options of a backend that class errors."""
    options = {key: backend.options[key] for key in ERROR_OPTIONS if key in backend.options}
    unused = Handlers()
    register: Any = unused.handler("tasks", **options)
    register(lambda _: None)
    return unused.registration("tasks")


def _of_backend(classes: dict[str, Registration], handler: "_Handler", task: Task) -> Registration:
    return classes[handler.backend(task).alias]


def _queue_of(declared: Any, owner: Backend) -> str | None:
    """Return a task's queue. One of another backend may name a queue that rdq's does not take."""
    is_taken = not owner.queues or declared.queue_name in owner.queues
    queue: str = declared.queue_name if is_taken else min(owner.queues)
    return queue if NAME.fullmatch(queue) else None


@dataclass(frozen=True)
class _Handler:
    """A declared task, with what it needs to run. `backends` are rdq's, by their aliases."""

    declared: Any
    default_backend: Backend
    backends: dict[str, Backend]

    def backend(self, task: Task) -> Backend:
        """Return the backend that has enqueued a task, as far as that is known."""
        return self.backends.get(task.headers.get(results.BACKEND, ""), self.default_backend)


def _run(handler: _Handler, task: Task) -> object:
    result, call = _start(handler, task)
    update(result, _return_value=(value := unless_snooze(call())))
    if value is not None and handler.backend(task)._keeps_results:
        keep_return_value(task, value)
    return value  # the runner refuses work that was only returned, such as a generator


async def _run_async(handler: _Handler, task: Task) -> None:
    result, call = await sync_to_async(_start)(handler, task)
    update(result, _return_value=(value := unless_snooze(await call())))
    if value is not None and handler.backend(task)._keeps_results:
        keep_return_value(task, value)


def _start(handler: _Handler, task: Task) -> tuple[Any, Callable[[], Any]]:
    """Send ``task_started``; return the ``TaskResult``, and the function with its arguments."""
    owner, declared = handler.backend(task), handler.declared
    if not owner.queues or task.queue in owner.queues:  # a redrive may have moved it
        declared = declared.using(backend=owner.alias, queue_name=task.queue, priority=0)
    kind = results.StoredResult if owner._keeps_results else framework.TaskResult
    vars(task)[_RESULT] = result = new_result(declared, owner.alias, [], {}, kind)
    now, created = timezone.now(), task.created_at
    update(
        result,
        id=str(task.id),
        status=framework.TaskResultStatus.RUNNING,
        enqueued_at=created if settings.USE_TZ or not created else timezone.make_naive(created),
        started_at=now,
        last_attempted_at=now,
        # Django counts the attempts by this list. The earlier workers are only in the history.
        worker_ids=[""] * (task.attempt_no - 1) + [f"{socket.gethostname()}:{os.getpid()}"],
    )
    args, kwargs = declarations.arguments(declared, task)
    update(result, args=args, kwargs=kwargs)
    _send("task_started", result)
    context = [framework.TaskContext(task_result=result)] if declared.takes_context else []
    return result, partial(declared.func, *context, *args, **kwargs)


def _finish(task: Task, report: Report) -> None:
    result = vars(task).get(_RESULT)
    if not result or not (report.status == "SUCCEEDED" or report.dead_reason):
        return
    update(result, status=SUCCESSFUL, finished_at=timezone.now())
    if report.dead_reason:
        if report.error_type in ("SNOOZED", "RELEASED"):
            error = results.death_error(report.dead_reason)
        else:
            error = results.task_error(report.error_type, report.message, report.stack)
        update(result, status=framework.TaskResultStatus.FAILED, errors=[error])
    with ConnectionCleanup(task):
        if report.error is None:
            _send("task_finished", result)
            return
        _dead_task.set(task)
        traceback = report.error.__traceback__
        try:
            raise report.error  # receivers, among them Django's log, ask sys.exc_info()
        except BaseException as raised:
            BaseException.with_traceback(raised, traceback)
            _send("task_finished", result)


class Withheld(Exception):
    """Stands for a task's error in Django's log, because a message may quote the arguments."""


def _withhold_message(record: logging.LogRecord) -> bool:
    """Let Django's line about a dead task have only the type and the frames of its error."""
    kind, _, traceback = record.exc_info or (None, None, None)
    if kind and (task := _dead_task.get()):
        error = Withheld(f"{type_name(kind)}; to see why: manage.py rdq dlq history {task.id}")
        record.exc_info = Withheld, error.with_traceback(traceback), traceback
    return True


def _send(signal: str, result: Any) -> None:
    sender = type(framework.task_backends[result.backend])
    for signals in loaded("signals"):
        getattr(signals, signal).send_robust(sender, task_result=result)
