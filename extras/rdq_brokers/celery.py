"""Keeps the tasks that Celery gives up on, with their tracebacks, whatever its broker is::

    app = Celery("shop", task_cls="rdq_brokers.celery:Task")

The settings `rdq_dsn` (or else RDQ_DSN) and `rdq_queue` (or else "celery") say where they go.
`handlers` lets `rdq-runner run` redrive them.
"""

import logging
import re
import sys
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import Any

import celery
import psycopg
from billiard.einfo import ExceptionWithTraceback
from celery import exceptions, signals, states
from celery.app.trace import build_tracer
from celery.worker import request
from kombu import serialization
from kombu.utils.imports import symbol_by_name

import rdq_runner
from rdq_brokers import celery_arguments
from rdq_brokers.celery_setup import WorkerSetup, is_in_runner
from rdq_brokers.celery_store import StartupCheck, dsn_of, explained, queue_of
from rdq_brokers.celery_time_limits import results_first
from rdq_runner.producers.call_ids import new_id
from rdq_runner.producers.outage_errors import is_read_only
from rdq_runner.producers.own_connection import OwnConnection
from rdq_runner.producers.submit import Submission, TaskOptions
from rdq_runner.tasks.arguments import check_fit, signature_of
from rdq_runner.tasks.outcomes import describe
from rdq_runner.tasks.raised import STANDS_FOR
from rdq_runner.text import storable
from rdq_runner.text.logs import log

__all__ = ["Task", "handlers"]

PAUSE_SECONDS = 1.0
# How long failures wait in an outage. Meanwhile a prefork worker sends its broker no heartbeats.
PATIENCE_SECONDS = 10.0
# What describes one delivery, or repeats the arguments.
_NOT_KEPT = {"argsrepr", "kwargsrepr", "hostname", "properties", "x-death", celery_arguments.HEADER}
_FOR_RECOVERY = ("type", "class", "chains", "hints", "raised")


class Request(request.Request):  # type: ignore[misc]
    """Runs in the worker's main process, which also learns of lost children and time limits.

    The signal `task_failure` will not do: for those, it comes after the acknowledgement.
    """

    _is_offered = False
    # Made once, so that a resumed offer has the same id.
    _letter: Submission | None = None
    _resume_failure: Callable[[], Any] | None = None

    def on_failure(self, exc_info: Any, *arguments: Any, **options: Any) -> Any:
        error = exc_info.exception
        if isinstance(error, ExceptionWithTraceback):
            error = error.exc
        if self._is_last(error):
            try:
                self._offer(error, exc_info.traceback, getattr(exc_info, "rdq_raised", None))
            except BaseException:
                # Under gevent, the task's time limit runs on, and interrupts the wait.
                self._is_offered = False
                self._resume_failure = partial(
                    Request.on_failure, self, exc_info, *arguments, **options
                )
                raise
        return super().on_failure(exc_info, *arguments, **options)

    def on_timeout(self, soft: bool, timeout: float) -> Any:
        if self._resume_failure:  # the task itself had ended in time
            return self._resume_failure()
        # The gevent pool reports a time limit only here; the prefork pool also as a failure.
        if not soft:
            self._offer(exceptions.TimeLimitExceeded(timeout), "", None)
        return super().on_timeout(soft, timeout)

    def _offer(self, error: BaseException, stack: str, raised: dict[str, Any] | None) -> None:
        if self._is_offered:
            return
        self._is_offered = True
        with results_first():
            try:
                self._letter = self._letter or self._as_letter(error, stack, raised)
                # Workers may be more than the connections that their role or server allows.
                with closing(OwnConnection.to(dsn := dsn_of(self.app))):
                    self._letter.send(dsn)
                # rdq has it now, so a dead-letter exchange must not get it too.
                self.acknowledge()
            except Exception as refusal:
                fields = explained(refusal, self.app)
                log(logging.ERROR, "failure not stored", celery_id=self.id, **fields)
                may_pass = isinstance(refusal, psycopg.OperationalError) or is_read_only(refusal)
                if may_pass and not self.acknowledged:
                    time.sleep(PAUSE_SECONDS)
                    self.reject(requeue=True)

    def _is_last(self, error: BaseException) -> bool:
        """Whether Celery will not run the task again, and nobody has ended it on purpose."""
        task = self.task
        if isinstance(error, exceptions.WorkerLostError):
            # Celery 5.7 asks its backend in the same way, and then counts the task as a success.
            if hasattr(self, "_success_was_stored") and self._success_was_stored():
                return False
            if getattr(task, "retry_on_worker_lost", False):
                limit = task.max_retries
                return limit is not None and self.request_dict.get("retries", 0) >= limit
            return not (task.acks_late and task.reject_on_worker_lost)
        if isinstance(error, exceptions.Reject):
            return not (error.requeue and task.acks_late)
        return not isinstance(error, exceptions.Retry | exceptions.Ignore | exceptions.Terminated)

    def _as_letter(
        self, error: BaseException, stack: str, raised: dict[str, Any] | None
    ) -> Submission:
        given = celery_arguments.as_sent(self).items()
        call = {name: value for name, value in given if value is not None and name not in _NOT_KEPT}
        serializer = serialization.registry.type_to_name[self.message.content_type]
        content_type, _, payload = serialization.dumps(call, serializer)
        failure = describe(error)
        expires = self.expires and self.expires.isoformat()
        options = TaskOptions(
            task_id=new_id(),
            wait_for_database=PATIENCE_SECONDS,
            content_type=content_type,
            headers={"celery_id": self.id, "routing_key": self.delivery_info["routing_key"] or ""},
            # The class makes it a dead letter at once: Celery has made its retries.
            error={
                "type": failure.type,
                "message": failure.message,
                "stack": storable.text(stack),
                "class": "PERMANENT",
                "gave_up": raised and {**raised, "expires": expires},
            },
        )
        return Submission(queue_of(self.app), _handler(self.type), payload, options)


class Task(celery.Task):  # type: ignore[misc]
    """A base for tasks whose last failure becomes a dead letter in rdq."""

    Request = Request

    def retry(
        self,
        args: Any = None,
        kwargs: Any = None,
        exc: BaseException | None = None,
        throw: bool = True,
        *arguments: Any,
        **options: Any,
    ) -> Any:
        """Retry as Celery does. In rdq's runner it always raises, since nothing is published."""
        throw = throw or is_in_runner(self.request)
        try:
            return super().retry(args, kwargs, exc, throw, *arguments, **options)
        except exceptions.Retry as retry:
            if is_in_runner(self.request) and isinstance(exc, Exception) and retry.exc is not exc:
                # Of an error that cannot be pickled, `retry.exc` is a stand-in without its status.
                setattr(retry.exc, STANDS_FOR, exc)
            raise

    def signature_from_request(
        self,
        request: Any = None,
        args: Any = None,
        kwargs: Any = None,
        *arguments: Any,
        **options: Any,
    ) -> Any:
        """Let a retry carry the first arguments, unless it is given new ones."""
        signature = super().signature_from_request(request, args, kwargs, *arguments, **options)
        headers = dict(signature.options.get("headers") or {})
        headers.pop(celery_arguments.HEADER, None)
        is_same_call = args is None and kwargs is None
        if is_same_call and (first := celery_arguments.for_retry(self, request or self.request)):
            headers[celery_arguments.HEADER] = first
        return signature.set(headers=headers)

    def replace(self, sig: Any) -> Any:
        """Send the replacement to Celery's workers, also from rdq's runner."""
        if not is_in_runner(self.request):
            return super().replace(sig)
        # An eager task would run the rest of its chain here, and then send it too.
        self.request.is_eager = False
        try:
            return super().replace(sig)
        finally:
            self.request.is_eager = True

    # Celery adds these two in a Django project, but only to its own base class.
    def delay_on_commit(self, *arguments: Any, **options: Any) -> None:
        """Call `delay` when Django's transaction commits."""
        self.apply_async_on_commit(arguments, options)

    def apply_async_on_commit(self, *arguments: Any, **options: Any) -> None:
        """Call `apply_async` when Django's transaction commits."""
        from django.db import transaction

        transaction.on_commit(partial(self.apply_async, *arguments, **options))


def _note_arguments(sender: celery.Task, **_: Any) -> None:
    if isinstance(sender, Task) and not sender.request.is_eager:
        celery_arguments.remember(sender.request)


def _note_raised(sender: celery.Task, einfo: Any = None, **_: Any) -> None:
    """Note what recovery must know of a task's exception, on what Celery passes to `Request`.

    This runs where the task ran: the pickle for the main process drops the causes that show a
    failed connect. A lost process, a hard time limit and a `Reject` get no note, and no recovery.
    """
    # The signal's own exception may be a stand-in that can be pickled.
    error = sys.exception()
    excluded = (MemoryError, *getattr(sender, "dont_autoretry_for", ()))
    if isinstance(sender, Task) and einfo and error is not None and not isinstance(error, excluded):
        facts = {name: v for name, v in describe(error).document().items() if name in _FOR_RECOVERY}
        einfo.rdq_raised = {**facts, "retried": bool(sender.request.retries)}


def _warn_of_other_bases(instance: Any, **_: Any) -> None:
    """Name the tasks that seem to be kept and are not, when a worker starts."""
    for name, task in sorted(instance.app.tasks.items()):
        is_meant = issubclass(instance.app.Task, Task) or isinstance(task, Task)
        is_kept = issubclass(symbol_by_name(task.Request), Request)
        if is_meant and not is_kept and not name.startswith("celery."):
            part = "Task.Request" if isinstance(task, Task) else "Task"
            advice = f"derive its own class from rdq_brokers.celery.{part}"
            log(logging.WARNING, "rdq will not keep this task's failures", task=name, advice=advice)


def _add_startup_check(sender: Any, **_: Any) -> None:
    if any(isinstance(task, Task) for task in sender.app.tasks.values()):
        sender.app.steps["worker"].add(StartupCheck)


signals.worker_init.connect(_add_startup_check)
signals.task_prerun.connect(_note_arguments)
signals.task_failure.connect(_note_raised)
signals.celeryd_after_setup.connect(_warn_of_other_bases)


def handlers(app: celery.Celery) -> rdq_runner.Handlers:
    """Return a handler for each task of the app, which runs it in the runner as a worker would.

    So a slow start has real outcomes. The result is stored, and the rest of a chain goes to Celery.
    Call this when the app has all its tasks and settings, best in a module of its own.
    """
    setup = WorkerSetup(app)

    def run(letter: rdq_runner.Task) -> None:
        with setup.for_task():
            execute(letter)

    def execute(letter: rdq_runner.Task) -> None:
        accepted = serialization.prepare_accept_content(app.conf.accept_content)
        call = serialization.loads(letter.payload, letter.content_type, "binary", accept=accepted)
        task = app.tasks[call["task"]]
        trace = build_tracer(task.name, task, app=app)
        # Celery called the error callbacks, and failed the chord, when it gave up.
        call |= {"errbacks": None, "chord": None, "hostname": setup.hostname}
        # An eager task does not publish its retries, which are rdq's now.
        ending = trace(call["id"], call["args"], call["kwargs"], {**call, "is_eager": True}).info
        if ending and ending.state != states.IGNORED:
            is_retry = ending.state == states.RETRY and isinstance(ending.retval.exc, Exception)
            error = ending.retval.exc if is_retry else ending.retval
            check_fit(letter, _unknown_arguments(task, call, error))
            raise error

    app.loader.import_default_modules()
    result = rdq_runner.Handlers()
    for name in sorted({_handler(n) for n, task in app.tasks.items() if isinstance(task, Task)}):
        result.handler(name)(run)
    return result


def _unknown_arguments(task: celery.Task, call: dict[str, Any], error: BaseException) -> list[str]:
    """Return the arguments for which Python has refused to call a task, if the rest would fit.

    The signature alone cannot tell: a decorator or a base class may take arguments of its own.
    """
    refusal = rf"\b{re.escape(task.__name__)}\(\) (got an unexpected keyword|takes .* positional)"
    if not (isinstance(error, TypeError) and re.search(refusal, str(error))):
        return []
    signature = signature_of(task.run)
    room = sum(p.kind <= p.POSITIONAL_OR_KEYWORD for p in signature.parameters.values())
    known = {name: value for name, value in call["kwargs"].items() if name in signature.parameters}
    try:
        signature.bind(*call["args"][:room], **known)
    except TypeError:
        return []
    by_name = [name for name in call["kwargs"] if name not in known]
    return by_name or [f"argument_{place + 1}" for place in range(room, len(call["args"]))]


def _handler(task_name: str) -> str:
    return re.sub("[^a-z0-9._-]+", "-", task_name.lower()).lstrip("._-")[:240] or "task"
