"""Two minutes of real workers under real faults, on one server."""

import warnings

import pytest

from proof.chaos.run import run
from proof.chaos.server import OneServer
from proof.chaos.system import Plan
from tests.sdks import support
from tests.support.commands import ROOT
from tools.postgres import embedded_binaries, system_binaries

FAULTS = {
    *("kill workers", "stop workers", "kill backend", "stop backends"),
    *("kill postmaster", "stop postmaster", "full disk", "upgrade"),
    *("delay network", "cut network", "freeze network"),
}
EVENTS = {
    *("expired leases", "refused reports", "unknown answers", "joined submits"),
    *("cancels", "single redrives", "bulk redrives", "redriven tasks", "purges"),
}


def run_the_tests_of_the_checker(**variables):
    support.run("go", "test", "-count=1", ".", cwd=ROOT / "proof/checker", env=variables)


def test_the_checker_rejects_a_corrupted_history_for_each_rule():
    run_the_tests_of_the_checker()


@pytest.mark.timeout(1500)
def test_a_history_under_every_fault_fits_the_contract_until_it_is_corrupted(tmp_path):
    with OneServer(system_binaries() or embedded_binaries()) as server:
        faults = FAULTS
        if not server.disk.is_mounted:
            warnings.warn("a full disk was not tested: cannot mount a tmpfs", stacklevel=1)
            faults = FAULTS - {"full disk"}
        outcome = run(server, Plan(tmp_path, seed=1, seconds=120, tasks=2500, rate=30))

    print(outcome.summary())
    assert outcome.problems == []
    assert outcome.tasks >= 2500
    assert set(outcome.faults) == faults
    assert set(outcome.work) == {"python", "released", "go", "java", "typescript", "sql"}
    assert set(outcome.seen) == EVENTS
    run_the_tests_of_the_checker(RDQ_TEST_HISTORY=str(tmp_path / "history"))
