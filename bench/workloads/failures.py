"""Failures whose stack of 2 kB repeats: reported by a worker, and handed over by a producer."""

from collections.abc import Sequence
from typing import Final
from uuid import UUID

from bench.case import LOAD_BATCH, Case, Miscounted, Options, load
from bench.contender import TakesFailures
from bench.contenders.rdq import Rdq
from bench.figures import Figures
from bench.payloads import batches, payloads
from bench.stage import Stage

TASKS = 20_000
REPORT_BATCH = 100
STACK: Final = "".join(
    f'  File "/srv/shop/module_{n}.py", line {37 * n}, in step_{n}\n    step_{n + 1}(order)\n'
    for n in range(10, 38)
)
FAILURE: Final = {"type": "Unavailable", "message": "no answer: 503", "stack": STACK}


def cases(options: Options) -> Sequence[Case]:
    """Each task fails once, so the figures of a task are those of a failure."""
    tasks = options.tasks or TASKS

    def reported(rdq: Rdq, stage: Stage) -> Figures:
        load(rdq, stage, "no-op", payloads(tasks))
        with stage.session() as connection:
            rdq.set_policy(connection, ladder=["1 hour"])
            stage.meter.begin(stage.name)
            while held := rdq.hold(connection, REPORT_BATCH):
                rdq.settle(connection, [], [(one, STACK) for one in held])
            return _counted(stage.meter.end(tasks), rdq.executions(connection))

    def handed_over(sent: str, is_once: bool) -> Case:
        def run(contender: TakesFailures, stage: Stage) -> Figures:
            # The ids ascend, as those of rdq's clients do.
            calls = [
                ([UUID(int=call * LOAD_BATCH + n) for n in range(len(texts))], texts)
                for call, texts in enumerate(batches(payloads(tasks), LOAD_BATCH))
            ]
            with stage.session() as connection:
                stage.meter.begin(stage.name)
                for ids, texts in calls:
                    failures = [FAILURE] * (1 if is_once else len(ids))
                    contender.hand_over(connection, ids, texts, failures)
                return _counted(stage.meter.end(tasks), contender.executions(connection))

        return Case("failures", f"handed over, {LOAD_BATCH} a call, {sent}", (TakesFailures,), run)

    return [
        Case("failures", f"claimed and failed, {REPORT_BATCH} a call", (Rdq,), reported),
        handed_over("each failure sent", is_once=False),
        handed_over("the failure sent once", is_once=True),
    ]


def _counted(figures: Figures, failures: int) -> Figures:
    if failures != figures.tasks:
        raise Miscounted(f"{failures} failures were recorded instead of {figures.tasks}")
    return figures
