"""The references of the runner's metrics and of certify-worker, from what those declare.

python -m tools.runner_reference     writes both pages
"""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from prometheus_client import CollectorRegistry

from rdq_admin.certify.extended import EXTENDED
from rdq_admin.certify.over_http import HTTP_SCENARIOS
from rdq_admin.certify.scenarios import SCENARIOS, Scenario
from rdq_admin.certify.situations import SITUATIONS, TABLE
from rdq_brokers.metrics import SourceMetrics
from rdq_runner.database.sessions import Database
from rdq_runner.monitoring.counters import Metrics
from rdq_runner.monitoring.gauges import QueueGauges, RunnerGauges
from rdq_runner.monitoring.registry import Entry
from rdq_runner.tasks.leases import Leases
from tools.pages import below_introduction, table


def files() -> dict[Path, str]:
    """Return what each file should contain."""
    return {
        **below_introduction("metrics.md", _metrics()),
        **below_introduction("certification.md", _certification()),
    }


def write() -> None:
    """Write the files. This needs no database."""
    for path, text in files().items():
        path.write_text(text, encoding="utf-8")


def _metrics() -> Iterator[str]:
    database = Database("", "reference")
    entry = Entry(runner="", code_version=None, queues=None, concurrency=1)
    runner = RunnerGauges(
        entry=entry, leases=Leases(), database=database, label=lambda *_: "", overdue=lambda: 0
    )
    sections: dict[str, Iterable[Any]] = {
        "Attempts": Metrics(CollectorRegistry())._collectors,
        "Runners": [runner],
        "Queues and lanes": [QueueGauges(database)],
        "Sources": vars(SourceMetrics(CollectorRegistry())).values(),
    }
    for heading, collectors in sections.items():
        yield f"## {heading}"
        yield table(("metric", "labels", "meaning"), sorted(_declared(collectors)))


def _declared(collectors: Iterable[Any]) -> Iterator[tuple[str, str, str]]:
    for collector in collectors:
        for family in collector.describe():
            # prometheus_client has no public way to ask for the labels of a metric without samples.
            labels = (family if hasattr(family, "_labelnames") else collector)._labelnames
            name = family.name + "_total" * (family.type == "counter")
            yield f"`{name}`", ", ".join(labels), family.documentation


def _certification() -> Iterator[str]:
    yield from ("## The scenarios", _scenarios(SCENARIOS))
    yield "### With `--http`"
    left_out = ", ".join(f"`{name}`" for name in SCENARIOS if name not in HTTP_SCENARIOS)
    yield f"The suite leaves out {left_out}, and adds:"
    yield _scenarios({name: one for name, one in HTTP_SCENARIOS.items() if name not in SCENARIOS})
    yield from ("### With `--extended`", _scenarios(EXTENDED))
    yield from ("### With `--situations`", _scenarios(SITUATIONS))
    fates = (
        (
            f"`{row.meets}`",
            f"`{row.error_class}`",
            "the lane" if row.lane_waits else "the task" * row.task_waits,
        )
        for row in TABLE
    )
    yield from ("## The table of fates", table(("`fetch` meets", "class", "waits an hour"), fates))


def _scenarios(scenarios: Mapping[str, Scenario]) -> str:
    rows = ((f"`{name}`", scenario.rule) for name, scenario in scenarios.items())
    return table(("scenario", "a correct worker"), rows)


if __name__ == "__main__":
    write()
