"""The report of the workload `outage`: what rdq did, beside what the ladders would have done."""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path

from bench.figures import Sample
from bench.outage import picture
from bench.outage.ladders import LADDERS
from bench.outage.story import HOUR, MINUTE, Outage, Result, duration, percent
from bench.workloads.outage import (
    GAP_MINUTES,
    LONG_HOURS,
    NAME,
    RECOVER,
    STATUSES,
    VARIANTS,
    Variant,
)

Measured = Mapping[Variant, tuple[Outage, Result]]


def write(folder: Path, samples: Sequence[Sample]) -> None:
    """Write and print outage.md, and draw outage.svg, if some of the samples are of outages."""
    figures = {sample.variant: sample.figures for sample in samples if sample.workload == NAME}
    measured = {
        variant: (variant.outage(found.tasks), Result(**found.extra))
        for variant in VARIANTS
        if (found := figures.get(str(variant)))
    }
    if not measured:
        return
    text = "\n\n".join([*_tables(measured), *_break_evens(measured)])
    (folder / "outage.md").write_text(f"{text}\n", encoding="utf-8")
    print(text, folder / "outage.md", sep="\n\n")
    drawn = {
        variant: found
        for variant, found in measured.items()
        if (variant.hours, variant.minutes, variant.status)
        == (LONG_HOURS, GAP_MINUTES, STATUSES[0])
    }
    if drawn:
        [outage] = {outage for outage, _ in drawn.values()}
        ours = {f"rdq with {variant.setting}": result for variant, (_, result) in drawn.items()}
        picture.write(folder / "outage.svg", _title(outage, STATUSES[0]), ours, _computed(outage))


def break_even(excesses: Mapping[float, float]) -> float | None:
    """Return the gap at which an excess passes zero, by a line between the two nearest gaps.

    :param excesses: for each gap, how many more calls a task makes with rdq than with a ladder.
    """
    for (near, below), (far, above) in pairwise(sorted(excesses.items())):
        if below < 0 <= above:
            return near + (far - near) * below / (below - above)
    return None


def _computed(outage: Outage) -> dict[str, Result]:
    return {f"{ladder.name} (defaults, computed)": ladder.result(outage) for ladder in LADDERS}


def _title(outage: Outage, answer: int | None = None) -> str:
    state = f"answers {answer}" if answer else "is down"
    return (
        f"A service {state} for {outage.end / HOUR:g} hours,"
        f" and a task arrives every {outage.gap / MINUTE:g} minutes"
    )


def _tables(measured: Measured) -> list[str]:
    tables = []
    for outage in dict.fromkeys(outage for outage, _ in measured.values()):
        ours = {
            f"rdq with {variant.setting}, {variant.error}": result
            for variant, (its_outage, result) in measured.items()
            if its_outage == outage
        }
        lines = [
            f"{_title(outage)}:\n",
            "| | left dead | median wait | longest wait | failed calls per task |",
            "| --- | ---: | ---: | ---: | ---: |",
            *(
                f"| {name} | {percent(result.dead)} | {duration(result.median_wait)}"
                f" | {duration(result.longest_wait)} | {result.failed_calls:.1f} |"
                for name, result in (ours | _computed(outage)).items()
            ),
        ]
        tables.append("\n".join(lines))
    return tables


def _break_evens(measured: Measured) -> list[str]:
    lines = []
    for status in STATUSES:
        excesses = {
            outage.gap: result.failed_calls
            - min(ladder.result(outage).failed_calls for ladder in LADDERS)
            for variant, (outage, result) in measured.items()
            if (variant.hours, variant.status, variant.setting) == (LONG_HOURS, status, RECOVER)
        }
        if gap := break_even(excesses):
            lines.append(
                f"In the long outage with {status}, the best ladder makes fewer failed calls than"
                f" recover below a task every {gap / MINUTE:.0f} minutes."
            )
    return lines
