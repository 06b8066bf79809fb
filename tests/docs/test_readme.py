"""The README is typed as it stands. The targets of make have their own tests."""

import re
import subprocess
import sys
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from subprocess import PIPE, STDOUT
from textwrap import dedent
from types import ModuleType
from urllib.error import HTTPError

import psycopg
import pytest

from rdq_runner import Handlers
from rdq_runner.testing import Sandbox
from tests.docs.test_installs import environment
from tests.docs.test_shell import Shell
from tests.docs.test_tutorial import Reader
from tests.support.commands import ROOT
from tests.support.documents import blocks, fenced, paste
from tests.support.passing import let_pass

PAGE = "README.md"
TEXT = (ROOT / PAGE).read_text(encoding="utf-8")
FIRST = "See a retry"
PROJECT = "Use it in your project"
JITTER = 0.2


def first_example():
    """Return its blocks as a reader copies them, and what it shows without the time to wait."""
    *steps, shown = (dedent(text) for _, text in fenced(PAGE, FIRST))
    return *steps, re.sub(r"(retry in) .*", r"\1", shown)


def test_its_targets_of_make_exist():
    for line in blocks(PAGE, "sh")[0].splitlines():
        make, target, *_ = line.split()
        subprocess.run([make, "--dry-run", target], cwd=ROOT, check=True, capture_output=True)


def test_its_first_retry_needs_at_most_six_terms_and_five_steps():
    start, _ = TEXT.split("\n## The default schedule")
    prose = re.sub(r"```.*?```|`.*?`|\]\(.*?\)", "", start, flags=re.DOTALL).replace("-", " ")
    glossary = (ROOT / "docs/glossary.md").read_text(encoding="utf-8")
    terms = re.findall(r"^\| \[?(\w[\w ]*\w)", glossary, re.MULTILINE)
    used = {term for term in terms if re.search(rf"\b{term}s?\b", prose, re.IGNORECASE)}
    # These occur only as plain English, or as a part of "dead letter".
    used -= {"failing", "letter", "run"}
    assert used == {"attempt", "dead letter", "handler", "queue", "submit", "task"}
    assert 1 <= len(re.findall(r"^\d+\. ", prose, re.MULTILINE)) <= 5


def test_its_first_example_shows_a_retry(tmp_path):
    install, handler, dev, submit, shown = first_example()
    reader = Reader(tmp_path)
    with ExitStack() as stack:
        stack.callback(reader.stop, "dev")
        reader.read("sh", install)
        reader.read("python", handler)
        reader.read("sh", dev)
        reader.read("text", "handlers loaded: ship")
        reader.read("sh", submit)
        reader.read("text", shown)


@pytest.mark.slow
def test_its_first_example_runs_as_pasted_from_its_install_on(tmp_path, tmp_path_factory):
    install, handler, dev, submit, shown = first_example()
    variables = environment(Path(sys.executable).parent, tmp_path_factory)

    def terminal(script):
        command = ["bash", "-ec", script.replace("~", str(tmp_path))]
        return subprocess.Popen(
            command, cwd=ROOT, env=variables, stdout=PIPE, stderr=STDOUT, text=True
        )

    with terminal(f"{install}cat >shop.py <<'END'\n{handler}END\nexec {dev}") as first:
        try:
            assert any("handlers loaded: ship" in line for line in first.stdout)
            second = terminal(submit)
            printed, _ = second.communicate()
            assert second.returncode == 0, printed
            for expected in shown.splitlines():
                assert any(expected.strip("… ") in line for line in first.stdout), expected
        finally:
            first.terminate()
            first.communicate()


def test_its_speeds_are_those_of_the_benchmarks():
    benchmarks = (ROOT / "docs/about/benchmarks.md").read_text(encoding="utf-8")
    _, table = benchmarks.replace(",", "").split("\n## Against other queues\n")

    def rates(name):
        row = re.search(rf"^\| \**{name}[^|]*((?:\| \d+ ){{4}})", table, re.MULTILINE)
        return [int(rate) for rate in re.findall(r"\d+", row[1])]

    [names] = re.findall(r"five Python queues that were measured: (.*?)\.", TEXT)
    best = map(max, *map(rates, re.split(", | and ", names)), strict=True)
    leads = [f"{ours / theirs:.2g}" for ours, theirs in zip(rates("rdq"), best, strict=True)]
    assert re.findall(r"\*\*([\d.]+)\*\*\stimes", TEXT) == leads
    for loss in re.findall(r"\*\*(0\.\d+)\*\*", TEXT):
        assert f"| {loss} (" in benchmarks


def answer(status):
    return HTTPError("http://127.0.0.1/", status, "", {}, None)


@pytest.mark.parametrize(
    ("named", "error", "http_errors"),
    [
        ("a refused connection", ConnectionRefusedError(), False),
        ("a 429", answer(429), False),
        ("a 503", answer(503), True),
        ("a 503", answer(503), False),
        ("a deadlock", psycopg.errors.DeadlockDetected(), False),
        ("a bug", KeyError("order"), False),
        ("a timeout", TimeoutError(), False),
        ("a 502", answer(502), True),
        ("a 502", answer(502), False),
        ("a 422", answer(422), True),
        ("any other exception", answer(422), False),
    ],
)
def test_an_error_kills_a_task_when_its_schedule_says(named, error, http_errors, database):
    [(attempts, span)] = re.findall(rf"^\|.*{named}.*?\| (\d) \| (.*) \|$", TEXT, re.MULTILINE)
    handlers = Handlers()

    @handlers.handler("fail", http_errors=http_errors)
    def fail(_):
        raise error

    with Sandbox(database) as rdq:
        rdq.connection.execute("select rdq.create_queue('q')")
        rdq.submit("q", "fail", {})
        delays = []
        while (attempt := rdq.run_one(handlers)).status != "DEAD":
            delays.append(attempt.delay)
            rdq.advance(attempt.delay)
    seconds = {"about 2 hours": 123 * 60, "about 15 minutes": 15 * 60, "no delay": 0}[span]
    assert attempt.attempt_no == int(attempts)
    assert sum(delays) == pytest.approx(seconds, rel=JITTER + 0.01)


def test_its_tasks_from_python_and_from_sql_outlast_an_outage(bare, tmp_path, monkeypatch):
    _, handler, *_ = first_example()
    *prepare, run = blocks(PAGE, "sh", PROJECT)[1].splitlines()
    shell = Shell(bare, tmp_path)
    (tmp_path / "shop.py").write_text(handler)
    shell.type("\n".join(prepare))

    monkeypatch.setenv("RDQ_DSN", bare)
    exec(handler, vars(shop := ModuleType("shop")))
    monkeypatch.setitem(sys.modules, "shop", shop)
    exec(*blocks(PAGE, "python", PROJECT), {})
    paste(bare, *blocks(PAGE, "sql", PROJECT))
    printed = ""
    with psycopg.connect(bare, autocommit=True) as db:
        db.execute("""select rdq.alter_queue('orders', '{"max_attempts": 1}')""")
        shell.type(f"{run} --until-idle")
        assert db.execute("select status from rdq.recovering_tasks").fetchall() == [("DEAD",)] * 2
        for _ in range(2):
            db.execute("select rdq.tick()")
            let_pass(db, timedelta(minutes=6))
            db.execute("select rdq.tick()")
            printed += shell.type(f"{run} --until-idle")
    assert sorted(re.findall(r"shipped order (\d+)", printed)) == ["43", "44"]


def test_its_script_for_psql_needs_only_an_empty_database(bare, monkeypatch):
    [(_, script), (_, shown)] = fenced(PAGE, "With psql alone")
    monkeypatch.chdir(ROOT)
    printed = [line.rstrip() for line in paste(bare, script).splitlines()]
    assert shown in "\n".join(printed)


@pytest.mark.parametrize(("is_fixed", "state", "sent"), [(True, "DONE", 25), (False, "HALTED", 10)])
def test_its_redrive_sends_ten_and_the_rest_only_after_a_fix(is_fixed, state, sent, database, db):
    db.execute("select rdq.create_queue('orders')")
    failed = "select rdq.submit('orders', 'ship', 'x', error => %s) from generate_series(1, 25)"
    db.execute(failed, ['{"class": "PERMANENT"}'])
    paste(database, *blocks(PAGE, "sql", "Recovery"))

    fail = "rdq.fail(task_id, claim_token, 'E', error_class => 'PERMANENT')"
    report = "rdq.complete(task_id, claim_token)" if is_fixed else fail
    rounds = []
    while claimed := db.execute(f"select {report} from rdq.claim('{{orders}}', 'w', 25)").rowcount:
        rounds.append(claimed)
        let_pass(db, timedelta(seconds=2))
        db.execute("select rdq.tick()")
    assert (rounds[0], sum(rounds)) == (10, sent)
    assert db.execute("select state from rdq.runs").fetchall() == [(state,)]
