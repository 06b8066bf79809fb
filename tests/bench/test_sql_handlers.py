"""The workload `sql-handlers` gives rdq.work and a Python handler the same work."""

import sys

import pytest

from bench import figures, plot
from bench.__main__ import CONTENDERS, WORKLOADS, Options, main
from bench.contenders.ledger import Bookkeeper


@pytest.mark.slow
def test_a_small_run_compares_both_within_a_round(tmp_path, monkeypatch):
    results = tmp_path / "results.jsonl"
    arguments = f"--only sql-handlers --repeats 1 --tasks 50 --variant 1 --results {results}"
    monkeypatch.setattr(sys, "argv", ["bench", *arguments.split(), f"--document={tmp_path}/r.md"])
    monkeypatch.setattr(plot, "write", lambda *_: None)  # matplotlib is slow to import

    assert main() == 0

    (_, _, both), (_, _, guards) = figures.by_case(figures.read(results)[1])
    assert len(figures.ratios(both["rdq-work"], both["transactional handler"])) == 1
    assert len(guards["rdq-work"][0].figures.extra) == 3


def test_its_contenders_take_part_in_no_other_workload():
    ours = [contender for contender in CONTENDERS if isinstance(contender, Bookkeeper)]
    assert {
        name
        for name, cases in WORKLOADS.items()
        for case in cases(Options(tasks=10))
        if any(case.takes(contender, ()) for contender in ours)
    } == {"sql-handlers"}
