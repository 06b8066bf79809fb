"""Failures with a stack of 2 kB: reported by a worker, and handed over by a producer.

All have the same frames. Each message names its order, unless a variant says that they are equal.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final
from uuid import UUID

from bench.case import LOAD_BATCH, Case, Miscounted, Options, load
from bench.contender import Failure, TakesFailures
from bench.contenders.rdq import Rdq
from bench.figures import Figures
from bench.payloads import batches, failure_for, number_of, payloads
from bench.stage import Stage

TASKS = 20_000
REPORT_BATCH = 100
FRAMES: Final = "".join(
    f'  File "/srv/shop/module_{n}.py", line {37 * n}, in step_{n}\n    step_{n + 1}(order)\n'
    for n in range(10, 38)
)
FAILURE: Final = failure_for(0, FRAMES)
"""That of every task, where the messages are equal."""


def cases(options: Options) -> Sequence[Case]:
    """Each task fails once, so the figures of a task are those of a failure."""
    tasks = options.tasks or TASKS

    def reported(rdq: Rdq, stage: Stage) -> Figures:
        with stage.another() as other:
            equal = _report(rdq, other, tasks, lambda _: FAILURE)
        named = _report(rdq, stage, tasks, _named)
        extra = {
            "WAL with equal messages, bytes": equal.wal / tasks,
            "WAL ÷ that with equal messages": named.wal / equal.wal,
            "tasks/s with equal messages": equal.rate,
            "tasks/s ÷ those with equal messages": named.rate / equal.rate,
        }
        return replace(named, extra=extra)

    def handed_over(sent: str, is_once: bool) -> Case:
        def run(contender: TakesFailures, stage: Stage) -> Figures:
            calls = _calls(tasks, is_once)
            with stage.session() as connection:
                stage.meter.begin(stage.name)
                for ids, texts, failures in calls:
                    contender.hand_over(connection, ids, texts, failures)
                return _counted(stage.meter.end(tasks), contender.executions(connection))

        return Case("failures", f"handed over, {LOAD_BATCH} a call, {sent}", (TakesFailures,), run)

    def with_one_stack(rdq: Rdq, stage: Stage) -> Figures:
        calls = _calls(tasks, is_once=False)
        with stage.session() as connection:
            stage.meter.begin(stage.name)
            for ids, texts, failures in calls:
                rdq.hand_over(connection, ids, texts, rdq.shortened(failures))
            figures = _counted(stage.meter.end(tasks), rdq.executions(connection))
            if rdq.stack_of(connection, ids[-1]) != failures[-1]["stack"]:
                raise Miscounted("the history has another stack than the failure had")
            return figures

    one_stack = f"handed over, {LOAD_BATCH} a call, the stack sent once"
    return [
        Case("failures", f"claimed and failed, {REPORT_BATCH} a call", (Rdq,), reported),
        handed_over("each failure sent", is_once=False),
        handed_over("equal messages, the failure sent once", is_once=True),
        Case("failures", one_stack, (Rdq,), with_one_stack, is_usual=False),
    ]


def _calls(tasks: int, is_once: bool) -> list[tuple[list[UUID], Sequence[str], list[Failure]]]:
    """Return the ids, payloads and failures of each call. The ids ascend, as a client's do."""
    return [
        (
            [UUID(int=number_of(text)) for text in texts],
            texts,
            [FAILURE] if is_once else [*map(_named, texts)],
        )
        for texts in batches(payloads(tasks), LOAD_BATCH)
    ]


def _named(payload: str) -> Failure:
    return failure_for(number_of(payload), FRAMES)


def _report(rdq: Rdq, stage: Stage, tasks: int, failure_of: Callable[[str], Failure]) -> Figures:
    load(rdq, stage, "no-op", payloads(tasks))
    with stage.session() as connection:
        rdq.set_policy(connection, ladder=["1 hour"])
        stage.meter.begin(stage.name)
        while held := rdq.hold(connection, REPORT_BATCH):
            rdq.settle(connection, [], [(one, failure_of(one.payload)) for one in held])
        return _counted(stage.meter.end(tasks), rdq.executions(connection))


def _counted(figures: Figures, failures: int) -> Figures:
    if failures != figures.tasks:
        raise Miscounted(f"{failures} failures were recorded instead of {figures.tasks}")
    return figures
