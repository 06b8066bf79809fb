"""The page on benchmarks shows valid commands, and a run leaves its report where the page says."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from bench import figures, plot
from bench.__main__ import USUAL, WORKLOADS, Options, main, options_of
from bench.case import RIVAL
from bench.contenders.rdq import Rdq
from bench.peers import PEERS
from tests.support.commands import ROOT
from tests.support.documents import blocks

PAGE = (ROOT / "docs/about/benchmarks.md").read_text(encoding="utf-8")
LINES = "".join(blocks("docs/about/benchmarks.md", "sh")).splitlines()
OURS = "--contender rdq --contender rdq-go --contender rdq-work"
SMALL = f"--repeats 1 --seconds 4 --rows 1000 {OURS}"


def arguments_of(line: str) -> str:
    make, target, *variables = shlex.split(line, comments=True)
    assert (make, target) == ("make", "bench")
    return "".join(variables).removeprefix("ARGS=")


def run_small(line: str, folder: Path) -> set[str]:
    """Run a line with few tasks and without other projects; return the measured workloads."""
    tasks = 10_000 if "intake" in line else 200  # its clock starts after the first batches
    if "outage" in line:
        tasks = 12  # each is five minutes of ticks, in twenty variants
    files = f"--results {folder}/results.jsonl --document {folder}/report.md"
    subprocess.run(
        ["make", "bench", f"ARGS={arguments_of(line)} {SMALL} --tasks {tasks} {files}"],
        cwd=ROOT,
        check=True,
    )
    return {sample.workload for sample in figures.read(folder / "results.jsonl")[1]}


def test_the_options_of_the_benchmark_are_valid() -> None:
    assert [options_of(shlex.split(arguments_of(line))) for line in LINES]


# That of Citus is in tests/admin/cluster/citus.
@pytest.mark.parametrize("line", [line for line in LINES if "citus" not in line], ids=arguments_of)
@pytest.mark.thorough(reason="large: the whole benchmark, with its contenders")
def test_a_command_measures_its_workloads(line: str, tmp_path: Path) -> None:
    names = options_of(shlex.split(arguments_of(line))).only or USUAL
    cases = (
        case for name in names for case in WORKLOADS[name](Options(tasks=200, seconds=4, rows=1000))
    )
    assert run_small(line, tmp_path) == {case.workload for case in cases}


@pytest.mark.parametrize("workload", ["drain-runner", "storm"])
@pytest.mark.parametrize("handlers", [100, 500])
def test_rdq_meets_its_closest_rival_in_five_rounds(workload: str, handlers: int) -> None:
    [rival] = (peer for peer in PEERS if peer.name == RIVAL)
    [case] = (
        case
        for case in WORKLOADS[workload](Options())
        if f" {handlers} coroutines" in case.variant and case.is_usual and case.takes(rival, ())
    )
    assert case.takes(Rdq(), ())
    assert any(word in case.variant for word in USUAL[workload])
    assert [case.rounds_of(name, None) for name in ("rdq", RIVAL, "pg-boss")] == [5, 5, 3]
    assert case.rounds_of(RIVAL, 2) == 2


def test_the_report_has_the_raw_figures(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["bench", "--render"])
    monkeypatch.setattr(plot, "write", lambda *_: None)  # matplotlib is slow to import
    run = figures.Figures(tasks=5000, seconds=2, server_cpu=1, client_cpu=1, wal=10**6)
    sample = figures.Sample(
        workload="drain", variant="one", contender="rdq", version="1", pair=0, load=0, figures=run
    )
    figures.write(options_of([]).results, {"machine": "small"}, [sample])

    assert main() == 0

    [report] = re.findall(r"`(build/\S+\.md)`", PAGE)
    assert re.search(r"\| rdq +\| +2,500 \|", Path(report).read_text(encoding="utf-8"))
