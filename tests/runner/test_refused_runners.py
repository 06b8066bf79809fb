"""A runner that could not work is refused before it starts, and one that can is not."""

import subprocess
import sys
from types import SimpleNamespace

import pytest

from rdq_runner import Handlers, HandlersError, Runner
from tests.support.commands import ROOT

PATCHED = """
from gevent import monkey; monkey.patch_all()
import sys
from rdq_runner import Handlers, Runner
handlers = Handlers()

@handlers.handler("work")
{keyword} work(task): ...

Runner(sys.argv[1], queues=["q"], handlers=handlers).run(until_idle=True)
"""


def run_patched(database, keyword):
    command = [sys.executable, "-c", PATCHED.format(keyword=keyword), database]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=30)


def test_plain_handlers_run_under_gevent(queue, database):
    task = queue.submit("work")
    assert run_patched(database, "def").returncode == 0
    assert queue.outcomes(task) == ["SUCCEEDED"]


def test_async_handlers_are_refused_under_gevent(queue, database):
    task = queue.submit("work")
    last_line = run_patched(database, "async def").stderr.splitlines()[-1]
    assert "HandlersError: handler 'work' is async, but gevent has patched" in last_line
    assert queue.outcomes(task) == []


PATCHING = """
import logging; logging.warning("the settings are read")
from gevent import monkey; monkey.patch_all()
logging.warning("the application starts")
from rdq_runner import Handlers
handlers = Handlers()

@handlers.handler("work", isolation="process")
def work(task): ...
"""


@pytest.mark.slow
def test_a_late_patch_of_gevent_is_refused_with_a_command_that_works(queue, database, tmp_path):
    def run_with(*program):
        options = ["--dsn", database, "--queue", "q", "--handlers", "patching", "--until-idle"]
        command = [sys.executable, *program, *options]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120)

    (tmp_path / "patching.py").write_text(PATCHING)
    task = queue.submit("work")
    refused = run_with("-m", "rdq_runner", "run")
    assert (refused.returncode, "Traceback" in refused.stderr) == (1, False)
    advised = refused.stderr.rpartition("as with python ")[2].partition("...")[0]
    assert run_with(*advised.split()).returncode == 0
    assert queue.outcomes(task) == ["SUCCEEDED"]


def test_a_runner_is_refused_under_eventlet(monkeypatch):
    patcher = SimpleNamespace(is_monkey_patched=lambda module: module == "thread")
    monkeypatch.setitem(sys.modules, "eventlet.patcher", patcher)
    with pytest.raises(HandlersError, match="eventlet has patched the threads"):
        Runner(queues=["q"], handlers=Handlers())


@pytest.mark.parametrize("concurrency", [0, 10_001])
def test_a_concurrency_beyond_the_limits_is_refused(concurrency):
    with pytest.raises(ValueError, match=f"concurrency is {concurrency}: give 1 to 10000"):
        Runner(queues=["q"], handlers=Handlers(), concurrency=concurrency)


def test_the_command_refuses_too_high_a_concurrency_before_it_starts(queue, run):
    runner = run("--concurrency", "10001")
    assert runner.ended() != 0
    assert "10000" in runner.output
    assert not runner.has_said("runner starts")


def test_the_highest_concurrency_works(queue, start):
    start(concurrency=10_000)
    queue.wait_for("SUCCEEDED", queue.submit("ok"))
