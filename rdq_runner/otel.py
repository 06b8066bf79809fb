"""Traces submits and attempts with OpenTelemetry, following its semantic conventions for messaging.

A task carries the context of its submit in its headers, as W3C Trace Context. Spans record the type
of an exception but not its message or stack, which may quote a payload.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final
from uuid import UUID

from rdq_runner.text.extras import install_command

try:
    from opentelemetry import context, trace
    from opentelemetry.trace import Link, Span, SpanKind, StatusCode
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
except ImportError as error:  # the namespace may exist without the API
    raise ImportError(f"tracing needs OpenTelemetry: {install_command('otel')}") from error

from rdq_runner.handlers import Handlers
from rdq_runner.producers import tracing
from rdq_runner.tasks.attempts import stopped_when_cancelled
from rdq_runner.tasks.outcomes import snooze_in, type_name
from rdq_runner.tasks.task import Task

__all__ = ["instrument"]

_TRACER: Final = trace.get_tracer("rdq_runner")
# The global propagator would also store baggage, whose size and content a remote caller chooses.
_PROPAGATOR: Final = TraceContextTextMapPropagator()


def instrument(handlers: Handlers | None = None) -> None:
    """Trace every submit of this process, with OpenTelemetry's global tracer provider.

    A second call with the same argument changes nothing.

    A submit, even of many tasks, is one producer span, and an attempt is a consumer span that links
    to it. The context travels in the task's headers ``traceparent`` and ``tracestate``, without
    baggage, so a producer in any language can set it, and a submit keeps a valid one that you pass.
    Callbacks forward these headers, and add no span.

    A submit's span ends before your commit, so a rollback leaves a span without a task. A thread
    that returns after its timeout leaves a span without an error, although the attempt has failed.
    A child process needs its own provider, created on import. Use a ``SimpleSpanProcessor`` there,
    because a killed process loses its buffered spans.

    The spans have these attributes:

    - ``messaging.system``: ``rdq``
    - ``messaging.operation.name``, ``messaging.operation.type``: ``send`` or ``process``
    - ``messaging.destination.name``: the queue
    - ``messaging.message.id``, ``rdq.handler``: those of a single task
    - ``messaging.batch.message_count``: otherwise, the number of tasks
    - ``rdq.attempt_no``, ``rdq.redrive_count``, ``rdq.cancelled``: as in `Task`
    - ``rdq.snoozed``: true after a `Snooze`, which is no error
    - ``error.type``: the type of the exception; the span's status is then ``ERROR``

    :param handlers: also trace the attempts of these handlers. This registers a hook, so call it
        before you register the hooks that should run inside the span.
    """
    tracing.sending = _send_span
    if handlers is not None:
        handlers.around(_ProcessSpan)


@contextmanager
def _send_span(queue: str, tasks: list[dict[str, Any]]) -> Iterator[list[UUID]]:
    """Trace a submit. A task that already has a context keeps it, and the span links to it."""
    links = [_link(task["headers"] or {}) for task in tasks]
    attributes = _attributes("send", queue)
    if len(tasks) == 1:
        attributes["rdq.handler"] = tasks[0]["handler"]
    else:
        attributes["messaging.batch.message_count"] = len(tasks)
    with _TRACER.start_as_current_span(
        f"send {queue}",
        # By the conventions, only a span whose context travels with a message is a producer.
        kind=SpanKind.CLIENT if all(links) else SpanKind.PRODUCER,
        attributes=attributes,
        links=[link for link in links if link],
        record_exception=False,
        set_status_on_exception=False,
    ) as span:
        carried: dict[str, str] = {}
        _PROPAGATOR.inject(carried)
        for task, link in zip(tasks, links, strict=True):
            if carried and not link:
                task["headers"] = {**(task["headers"] or {}), **carried}
        ids: list[UUID] = []
        try:
            yield ids
        except BaseException as error:
            _record_failure(span, error)
            raise
        if len(ids) == 1:
            span.set_attribute("messaging.message.id", str(ids[0]))


class _ProcessSpan:
    """The hook that traces an attempt.

    It is a class because `contextmanager` assigns to an exception that passes through it, which
    turns one that is a frozen dataclass into another error.
    """

    def __init__(self, task: Task) -> None:
        self._task = task

    def __enter__(self) -> None:
        task = self._task
        link = _link(task.headers)
        # A redrive may come weeks later, when the trace of the submit is no longer stored.
        parent = link.context if link and not task.redrive_count else trace.INVALID_SPAN_CONTEXT
        self._span = _TRACER.start_span(
            f"process {task.queue}",
            context=trace.set_span_in_context(trace.NonRecordingSpan(parent)),
            kind=SpanKind.CONSUMER,
            attributes={
                **_attributes("process", task.queue),
                "messaging.message.id": str(task.id),
                "rdq.handler": task.handler,
                "rdq.attempt_no": task.attempt_no,
                "rdq.redrive_count": task.redrive_count,
            },
            links=[link] if link else [],
        )
        self._token = context.attach(trace.set_span_in_context(self._span))

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        context.detach(self._token)
        if self._task.cancelled:
            self._span.set_attribute("rdq.cancelled", True)
        if error is not None and snooze_in(error):
            self._span.set_attribute("rdq.snoozed", True)
        elif error is not None and not stopped_when_cancelled(error, self._task):
            _record_failure(self._span, error)
        self._span.end()


def _link(headers: Mapping[str, str]) -> Link | None:
    """Return a link to the span that a task's headers name; None if they name no valid one."""
    carried = {str(name).lower(): str(value) for name, value in headers.items()}
    found = trace.get_current_span(_PROPAGATOR.extract(carried)).get_span_context()
    return Link(found) if found.is_valid else None


def _attributes(operation: str, queue: str) -> dict[str, str | int]:
    return {
        "messaging.system": "rdq",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": queue,
    }


def _record_failure(span: Span, error: BaseException) -> None:
    span.set_attribute("error.type", type_name(type(error)))
    span.set_status(StatusCode.ERROR)
