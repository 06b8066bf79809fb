"""Enqueues Django's tasks. The module `task_handlers` runs them."""

from dataclasses import replace
from datetime import timedelta
from typing import Any, Final

from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, Error, connections, transaction
from django.utils import timezone

from rdq_runner.django import results
from rdq_runner.django.declarations import (
    POSITIONAL,
    UNNAMED,
    declared,
    handler_name,
    note,
    parameters_of,
)
from rdq_runner.django.framework import (
    BaseTaskBackend,
    framework,
    invalid_task,
    loaded,
    new_result,
    update,
)
from rdq_runner.producers.submit import submit, submit_many
from rdq_runner.tasks.handler_policies import POLICY_KEYS

ERROR_OPTIONS: Final = ("errors", "http_errors")
"""The options of a backend that class the errors of the tasks that it has enqueued."""
_OPTIONS: Final = ("database", "results", *ERROR_OPTIONS, *POLICY_KEYS)


class Backend(BaseTaskBackend):  # type: ignore[misc]
    """The backend for ``django.tasks``, and for its backport ``django-tasks`` from 0.12 on.

    - **Options.** ``OPTIONS`` may have ``database``, the alias on which tasks are enqueued,
      ``results``, and ``errors``, ``http_errors`` and those of `HandlerPolicy` as for
      `Handlers.handler`. A task has the policy of the backend for which it is declared, or else of
      rdq's first. After ``using(backend=…)``, an enqueue is refused if that backend has another
      policy. The other options are those of the backend that enqueues.
    - **Queues.** Without ``--queue``, a runner serves the ``QUEUES`` of rdq's backends, and the
      queues that the tasks name.
    - **Names.** A task's handler is its dotted path. If that has capitals or is otherwise no name
      of a handler, it is simplified and gets a hash. The payload has the given arguments by name.
      If they fit only another decorator of the function, it has ``args`` and ``kwargs``.
    - **Signals.** ``task_enqueued`` is sent before your commit, and ``task_started`` for each
      attempt. ``task_finished`` is sent by a hook of `Handlers.after`, and has its limits. Django
      logs the exception of a task that has ``FAILED``, but not its message. Where both packages
      are in use, the signals of both are sent.
    - **In a signal or a context,** the start, the error and the worker are those of the current
      attempt. ``context.attempt`` is `Task.attempt_no`.
    - **Results** can be fetched and refreshed with ``"results": True``, for as long as the task is
      kept. A task that waits for a retry is ``READY``, and a dead letter ``FAILED``. ``attempts``
      counts snoozes and releases too, but ``errors`` does not. A crash, a cancel, or another death
      without an exception appears there as a ``RuntimeError``. ``args`` and ``kwargs`` are redacted
      like the payload, and empty if they no longer fit the function. Where a queue has ``redact``,
      only its admins get whole tracebacks.
    - **A return value** other than None is saved before the success is reported, with one more
      commit. It is kept as ``jsonb``, so the keys of a dict come back as text and in another order,
      and a float from 1e16 on as an int. ``task_finished`` has the value as it was returned.
      ``return_value`` raises a `ValueError` with the reason if the value could not be stored, or is
      hidden from you.
    - **Checks.** ``rdq.W001`` names a queue that is missing or forbidden. It is a warning, so that
      ``migrate`` can create the queue, and is left out if the database cannot be reached. Like
      Django's own checks of a database, it runs only for ``migrate``, tests and
      ``check --database``. ``rdq.E001`` says that ``database`` is not in ``DATABASES``.
    """

    supports_defer = True
    supports_async_task = True
    supports_get_result = False
    supports_priority = False

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        self._database = self.options.get("database", DEFAULT_DB_ALIAS)
        # Not supports_get_result, which a subclass may have set for results of its own.
        self._keeps_results = self.options.get("results", False)
        if not isinstance(self._keeps_results, bool):  # the text "False" would turn it on
            raise ImproperlyConfigured(f"TASKS[{alias!r}]: the option 'results' is True or False")
        if self._keeps_results:
            self.supports_get_result = True
        for name in self.options.keys() - _OPTIONS:
            raise ImproperlyConfigured(
                f"TASKS[{alias!r}] has no option {name!r}; there are {', '.join(_OPTIONS)}"
            )
        self._policy = {name: self.options.get(name) for name in POLICY_KEYS}

    def validate_task(self, task: Any) -> None:
        """Refuse what Django's base class refuses, and note the task for the runner."""
        if isinstance(task.run_after, timedelta):  # in Django's manual, but its check fails on it
            task = replace(task, run_after=None)
        super().validate_task(task)
        note(task)

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Submit a task in the caller's transaction, and return its ``TaskResult``."""
        self.validate_task(task)
        original = declared[handler_name(task)]
        owner = self if original.backend == self.alias else owner_of(original) or self
        self._refuse_other_policy(task, owner)
        kind = results.StoredResult if self._keeps_results else framework.TaskResult
        result = new_result(task, self.alias, args, kwargs, kind)
        args, kwargs = result.args, result.kwargs
        try:
            call, positional = parameters_of(task).bind(*args, **kwargs), str(len(args))
        except TypeError:
            if not hasattr(task.func, "__wrapped__"):
                raise
            call, positional = UNNAMED.bind(*args, **kwargs), "*"
        run_at = task.run_after
        if isinstance(run_at, timedelta):
            run_at += timezone.now()
        if run_at and timezone.is_naive(run_at):
            run_at = timezone.make_aware(run_at, timezone.get_default_timezone())
        now = results.now() if self._keeps_results else timezone.now()
        headers = {POSITIONAL: positional}
        # A runner must also know if ``using`` has led a task away from its backend.
        if self._keeps_results or owner is not self or _any_has_results():
            headers |= results.headers(self.alias, run_at, enqueued_at=now)
        task_id = submit(
            connections[self._database],
            task.queue_name,
            handler_name(task),
            call.arguments,
            run_at=run_at,
            headers=headers,
        )
        update(result, id=str(task_id), enqueued_at=now)
        for signals in loaded("signals"):
            signals.task_enqueued.send(type(self), task_result=result)
        return result

    def _refuse_other_policy(self, task: Any, owner: "Backend") -> None:
        """Refuse a task of a backend with another policy: it is one handler, with one policy."""
        if differing := [name for name in POLICY_KEYS if self._policy[name] != owner._policy[name]]:
            raise invalid_task(
                f"{task.module_path} has the retry policy of the backend {owner.alias!r}, and"
                f" {self.alias!r} differs in {', '.join(differing)}. Declare a second function with"
                f" @task(backend={self.alias!r}), and let it call this task"
            )

    def get_result(self, result_id: str) -> Any:
        """Read a task's ``TaskResult``, on the connection that enqueues. It needs ``results``."""
        if not self._keeps_results:
            return super().get_result(result_id)
        return results.read(self, connections[self._database], result_id)

    def check(self, **kwargs: Any) -> list[checks.CheckMessage]:
        """Check the options; and the queues, if ``databases`` names the backend's database."""
        if self._database not in connections:
            text = f"TASKS[{self.alias!r}] names {self._database!r}, which is not in DATABASES"
            return [checks.Error(text, id="rdq.E001")]
        return self._check_queues() if self._database in (kwargs.get("databases") or ()) else []

    def _check_queues(self) -> list[checks.CheckMessage]:
        """Warn of each queue to which this backend cannot submit."""
        connection = connections[self._database]
        used = {task.queue_name for task in declared.values() if task.backend == self.alias}
        try:
            connection.ensure_connection()
        except Error, ImproperlyConfigured:  # the build of an image has no database
            return []
        warnings: list[checks.CheckMessage] = []
        for queue in sorted(self.queues or used):
            try:
                # A producer may not list the queues, but it may submit no tasks to one.
                with transaction.atomic(self._database):
                    submit_many(connection, queue, [])
            except (Error, TypeError) as error:
                reason = str(error).partition("\n")[0]
                text = f"TASKS[{self.alias!r}] cannot enqueue to the queue {queue!r}: {reason}"
                command = f"manage.py rdq --database {self._database} queue create {queue}"
                hint = f"rdq needs PostgreSQL. After migrate, create the queue with: {command}"
                warnings.append(checks.Warning(text, hint=hint, id="rdq.W001"))
        return warnings


def owner_of(task: Any) -> Backend | None:
    """Return the backend whose options a declared task has: its own, or else rdq's first."""
    backends = framework.task_backends
    if task.backend in backends and isinstance(own := backends[task.backend], Backend):
        return own
    return next(iter(_configured()), None)


def databases_in_use() -> set[str]:
    """Return the aliases of the databases on which the project enqueues to rdq."""
    return {each._database for each in _configured()}


def _any_has_results() -> bool:
    # By the settings, because an enqueue must not fail for another backend that cannot be loaded.
    backends = framework.task_backends.settings.values()
    return any((each.get("OPTIONS") or {}).get("results") for each in backends)


def _configured() -> list[Backend]:
    return [each for each in framework.task_backends.all() if isinstance(each, Backend)]


@checks.register(checks.Tags.database)
def _check_databases(**kwargs: Any) -> list[checks.CheckMessage]:
    # Django's check of the backends runs in every command, and does not pass the databases on.
    named = [each for each in _configured() if each._database in (kwargs.get("databases") or ())]
    return [message for each in named for message in each.check(**kwargs)]
