"""Compares a run of rdq with one of ten times the size."""

from collections.abc import Callable
from dataclasses import replace
from statistics import mean
from typing import Final

from bench.case import Case
from bench.contenders.rdq import Rdq
from bench.figures import Figures
from bench.stage import Stage

MEMORY: Final = "runner's peak RSS"


def tenfold(workload: str, variant: str, measure: Callable[[Rdq, Stage, int], Figures]) -> Case:
    """Return a case that gives each cost of the large run as a multiple of that of the small one.

    A small run is short enough to fall into a slow or a fast spell of the machine, so there is one
    before the large run and one after it. The count of pages does not depend on such spells.

    :param measure: runs with so many times the small size. Its `extra` figures are costs too.
    """

    def costs(rdq: Rdq, stage: Stage, times: int) -> Figures:
        with stage.another() as fresh:
            figures = measure(rdq, fresh, times)
            pages = fresh.meter.pages()
        extra = {"time": figures.seconds, "server's processor time": figures.server_cpu}
        return replace(figures, extra=extra | ({"pages": pages} if pages else {}) | figures.extra)

    def run(rdq: Rdq, stage: Stage) -> Figures:
        before, large, after = (costs(rdq, stage, times) for times in (1, 10, 1))
        multiples = {
            f"{name}, as a multiple": cost / mean([before.extra[name], after.extra[name]])
            for name, cost in large.extra.items()
        }
        return replace(large, extra=multiples)

    return Case(workload, variant, (Rdq,), run)
