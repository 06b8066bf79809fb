"""Submits and attempts become spans, as OpenTelemetry's SDK exports them."""

import asyncio
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind, StatusCode

from rdq_runner import (
    Snooze,
    Task,
    guard,
    otel,
    submit,
    submit_async,
    submit_many,
    submit_many_async,
)
from rdq_runner.producers import tracing
from rdq_runner.tasks.attempts import attempt as run_attempt
from rdq_runner.testing import make_task
from rdq_runner.text.extras import install_command
from tests.runner.callbacks.receivers import Receiver, answer
from tests.runner.ordeals import registered
from tests.support.documents import blocks
from tests.support.queues import Queue
from tests.support.runners import RunnerProcess, Start
from tests.support.waiting import LONGEST_SECONDS, wait_until

TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"
FOREIGN = {"TraceParent": f"00-{TRACE_ID}-00f067aa0ba902b7-01"}

exporter = InMemorySpanExporter()
tracer = trace.get_tracer("shop")


@pytest.fixture(autouse=True)
def traced(monkeypatch: pytest.MonkeyPatch) -> None:
    if not isinstance(trace.get_tracer_provider(), TracerProvider):  # it can be set only once
        provider = TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(exporter))
        trace.set_tracer_provider(provider)
    exporter.clear()
    monkeypatch.setattr(tracing, "sending", tracing.sending)  # restores it for other tests
    otel.instrument()


def spans(name: str) -> list[Any]:
    return [span for span in exporter.get_finished_spans() if span.name == name]


def traceparent(span: Any) -> str:
    context = span.context
    return f"00-{context.trace_id:032x}-{context.span_id:016x}-{context.trace_flags:02x}"


def headers(queue: Queue, task: object) -> Any:
    return queue.db.execute("select headers from rdq.task where id = %s", [task]).fetchall()[0][0]


@dataclass(frozen=True)
class Declined(Exception):
    card: str


@pytest.mark.parametrize("is_async", [False, True])
def test_retries_stay_in_the_trace_of_the_submit_and_a_redrive_links_to_it(
    queue: Queue, start: Start, is_async: bool
) -> None:
    def act(task: Task) -> None:
        tracer.start_span("bank").end()
        if not task.redrive_count:
            raise Declined(task.text)

    async def act_async(task: Task) -> None:
        await asyncio.sleep(0)
        act(task)

    handlers = registered(act_async if is_async else act)
    otel.instrument(handlers)
    otel.instrument(handlers)
    start(handlers=handlers)
    with tracer.start_as_current_span("request") as request:
        task = submit(queue.db, "q", "act", "secret", max_attempts=2)
    queue.wait_for("DEAD", task)
    queue.redrive(task)
    queue.wait_for("SUCCEEDED", task)

    [send] = spans("send q")
    first, retry, redriven = attempts = spans("process q")
    assert (send.kind, send.parent) == (SpanKind.PRODUCER, request.get_span_context())
    assert first.parent.span_id == retry.parent.span_id == send.context.span_id
    assert retry.context.trace_id == send.context.trace_id != redriven.context.trace_id
    for attempt, inside in zip(attempts, spans("bank"), strict=True):
        assert (attempt.kind, inside.parent) == (SpanKind.CONSUMER, attempt.context)
        assert [traceparent(link) for link in attempt.links] == [traceparent(send)]
        assert "secret" not in attempt.to_json()
    assert [attempt.status.is_ok for attempt in attempts] == [False, False, True]
    assert send.attributes == {
        "messaging.system": "rdq",
        "messaging.operation.name": "send",
        "messaging.operation.type": "send",
        "messaging.destination.name": "q",
        "messaging.message.id": str(task),
        "rdq.handler": "act",
    }
    assert retry.attributes == {
        **send.attributes,
        "messaging.operation.name": "process",
        "messaging.operation.type": "process",
        "rdq.attempt_no": 2,
        "rdq.redrive_count": 0,
        "error.type": queue.history(task)[1].error_type,
    }


def test_every_way_to_submit_carries_the_context(queue: Queue, database: str) -> None:
    own = {"tenant": "eu"}
    new: Any = {"handler": "act", "payload": "x", "headers": own}

    async def submit_both() -> None:
        async with await psycopg.AsyncConnection.connect(database) as connection:
            await submit_async(connection, "q", **new)
            await submit_many_async(connection, "q", [new])

    asyncio.run(submit_both())
    submit_many(queue.db, "q", [new])
    with guard(queue.db, "q", **new):
        pass
    with guard(queue.db, "q", **new):
        raise ValueError
    assert len(spans("send q")) == 4
    for span in spans("send q"):
        task = span.attributes["messaging.message.id"]
        assert headers(queue, task) == {"tenant": "eu", "traceparent": traceparent(span)}
    assert own == {"tenant": "eu"}


def test_a_task_keeps_a_context_of_its_own(queue: Queue) -> None:
    new: Any = {"handler": "act", "payload": "x"}
    kept, other = submit_many(queue.db, "q", [new | {"headers": FOREIGN}, new])
    submit(queue.db, "q", **new, headers=FOREIGN)
    batch, single = spans("send q")
    assert headers(queue, kept) == FOREIGN
    assert headers(queue, other) == {"traceparent": traceparent(batch)}
    assert [traceparent(link) for link in batch.links] == [*FOREIGN.values()]
    assert batch.attributes["messaging.batch.message_count"] == 2
    assert (batch.kind, single.kind) == (SpanKind.PRODUCER, SpanKind.CLIENT)


def test_a_submit_that_is_refused_is_an_error(queue: Queue) -> None:
    with pytest.raises(psycopg.Error):
        submit(queue.db, "missing", "act", "x")
    [span] = spans("send missing")
    assert (span.status.status_code, span.events) == (StatusCode.ERROR, ())


def test_neither_an_invalid_context_nor_a_shutdown_is_an_error(queue: Queue, start: Start) -> None:
    def act(task: Task) -> None:
        tracer.start_span("begun").end()
        task.cancellation.wait(LONGEST_SECONDS)
        task.heartbeat()

    handlers = registered(act)
    otel.instrument(handlers)
    runner = start(handlers=handlers)
    queue.db.execute("""select rdq.submit('q', 'act', 'x', headers => '{"traceparent": "00"}')""")
    wait_until(lambda: spans("begun"))
    runner.stop()
    [span] = spans("process q")
    assert (span.parent, span.links, span.status.is_ok) == (None, (), True)
    assert span.attributes["rdq.cancelled"]


def test_a_callback_receives_the_context_of_the_submit(queue: Queue, start: Start) -> None:
    with Receiver(answer(204)).running() as receiver:
        queue.db.execute("select rdq.set_endpoint('q', 'hook', %s)", [receiver.url])
        start(allow_destinations=["127.0.0.0/8"])
        queue.wait_for("SUCCEEDED", submit(queue.db, "q", "hook", "x"))
    assert receiver.requests[0].fields["traceparent"] == traceparent(*spans("send q"))


def test_the_guide_exports_spans_from_a_runner_and_from_its_child(
    queue: Queue, database: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "50")
    isolated = 'handlers.handler("isolated", isolation="process")(charge)'
    module = [*blocks("docs/guides/testing.md", "python", "Tracing"), isolated]
    (tmp_path / "shop.py").write_text("\n".join(module))
    for handler in ("charge", "isolated"):
        submit(queue.db, "q", handler, {"order": 42}, headers=FOREIGN)
    with RunnerProcess(database, tmp_path, "--handlers", "shop", path=tmp_path) as runner:
        wait_until(lambda: runner.output.count('"shop.order": 42') == 2)
        assert runner.output.count('"parent_id": "0x00f067aa0ba902b7"') == 2


def test_only_tracing_needs_opentelemetry_and_says_how_to_get_it() -> None:
    program = (
        "import sys; sys.modules.update(opentelemetry=None, sqlalchemy=None);"
        "import rdq_runner.runner; from rdq_runner import otel"
    )
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert result.stderr.endswith(f"{install_command('otel')}\n")


def test_a_snooze_is_no_error_of_its_span() -> None:
    def act(task: Task) -> None:
        raise Snooze(1, "secret")

    otel.instrument(handlers := registered(act))
    run_attempt(handlers.registration("act"), make_task(""))
    [span] = spans("process q")
    assert (span.status.is_ok, span.attributes["rdq.snoozed"]) == (True, True)
    assert "secret" not in span.to_json()
