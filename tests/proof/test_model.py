"""Spin explores the whole model of the protocol, and each mutant breaks the invariant it should.

Run with ``-s`` to see the numbers of states.
"""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
MODEL = ROOT / "proof/model/rdq.pml"
SOURCE = MODEL.read_text()

# All features at once have too many states. Only "history" bounds attempts and lives.
CONFIGURATIONS = {
    "history": ["-DHISTORY=1"],
    "keys": ["-DKEYS=1"],
    "limit": ["-DLANE=LIMITED"],
    "strict": ["-DLANE=STRICT", "-DKEYS=1"],
    "order": ["-DLANE=STRICT"],
    "broker": ["-DLANE=LIMITED", "-DBROKER=1"],
}
MUTANTS = {
    "RECLAIM_WITHOUT_TOKEN": ("history", "one_holder"),
    "REPORT_WITHOUT_TOKEN": ("history", "one_holder"),
    "SENT_WITHOUT_TOKEN": ("broker", "one_holder"),
    "TAKE_COMMITS_ALONE": ("history", "no_ticket_lost"),
    "COUNTER_RESET": ("history", "attempts_without_holes"),
    "NO_GATE": ("limit", "lane_limit"),
    "CANCEL_KEEPS_NO_SLOT": ("limit", "lane_limit"),
    "DEAD_HEAD_IGNORED": ("strict", "lane_order"),
    "BUSY_GATE_DROPS_TURN": ("limit", "turn_or_reason"),
    "REPORT_LEAVES_NO_TURN": ("order", "turn_or_reason"),
    "DEAD_HEAD_IS_DUPLICATE": ("strict", "dead_head_can_be_redriven"),
    "HOLDER_NOT_LOCKED": ("keys", "key_runs_one_task"),
    "STOPPING_IGNORED": ("keys", "key_runs_one_task"),
}

pytestmark = pytest.mark.timeout(1200)


def explore(folder: Path, definitions: list[str], options: list[str]) -> str:
    """Generate the verifier, compile it, and return what it says."""
    shutil.copy(MODEL, folder)
    for command in (
        ["spin", *definitions, "-a", MODEL.name],
        ["gcc", *options, "-w", "-DSAFETY", "-DNOREDUCE", "-DMEMLIM=1000", "-opan", "pan.c"],
        ["./pan", "-m500000", "-w22"],
    ):
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def reports(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return {
        name: explore(tmp_path_factory.mktemp(name), definitions, ["-O1"])
        for name, definitions in CONFIGURATIONS.items()
    }


@pytest.mark.parametrize("name", CONFIGURATIONS)
def test_every_state_is_explored_and_keeps_the_invariants(
    reports: dict[str, str], name: str
) -> None:
    report = reports[name]
    assert ", errors: 0\n" in report, report
    # Bitstate hashing and hash compaction, which may miss states, have other headings.
    assert "\nFull statespace search for:" in report
    assert re.search(r"assertion violations\s+\+", report)
    assert not re.search("not completed|depth too small|out of memory|MEMLIM", report), report
    [states] = re.findall(r"(\d+) states, stored", report)
    print(f"{name}: {int(states):,} states")


def test_every_step_is_reached_in_some_configuration(reports: dict[str, str]) -> None:
    # Spin does not look into a d_step, so only Commit and Crash may be one.
    assert SOURCE.count(":: d_step") == 2
    # Configurations differ only in constants, so a statement has the same number in all.
    totals = {re.findall(r"\(\d+ of (\d+) states\)", report)[0] for report in reports.values()}
    assert len(totals) == 1
    unreached = [
        set(re.findall(r"rdq\.pml:(\d+), state (\d+),", report)) for report in reports.values()
    ]
    # Sessions never end, so the closing brace is unreached, which shows that the list was read.
    lines = SOURCE.splitlines()
    assert [lines[int(line) - 1] for line, _ in set.intersection(*unreached)] == ["}"]


@pytest.mark.parametrize("mutant", MUTANTS)
def test_a_mutant_breaks_its_invariant(tmp_path: Path, mutant: str) -> None:
    name, invariant = MUTANTS[mutant]
    # Breadth first, so that the invariant is the one that the fewest steps break.
    report = explore(tmp_path, [*CONFIGURATIONS[name], f"-DMUTANT={mutant}"], ["-O0", "-DBFS"])
    assert re.findall(r"assertion violated (\w+)", report) == [invariant], report


def test_every_invariant_has_a_mutant_and_every_mutant_is_tried() -> None:
    invariants = set(re.findall(r"(?<!#define )require\((\w+),", SOURCE))
    assert invariants == {invariant for _, invariant in MUTANTS.values()}
    assert set(re.findall(r"MUTANT [!=]= (\w+)", SOURCE)) == set(MUTANTS)


def test_every_step_names_functions_that_exist() -> None:
    sql = "".join(
        path.read_text()
        for folder in ("sql", "migrations")
        for path in ROOT.glob(f"{folder}/**/*.sql")
    )
    known = set(re.findall(r"create (?:or replace function|table if not exists) (rdq\.\w+)", sql))
    assert set(re.findall(r"rdq\.(?!pml)\w+", SOURCE)) - known == set()
    comments = re.findall(r"^(.*)\n  :: (?:atomic|d_step)", SOURCE, re.MULTILINE)
    assert len(comments) == SOURCE.count("\n  :: ")
    others = [comment.split(":")[0].strip("/* ") for comment in comments if "rdq." not in comment]
    assert others == ["Time passes", "Commit", "Crash"]
