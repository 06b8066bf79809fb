"""Handlers in child processes: crashes, timeouts, memory limits, and what they start."""

import importlib
import os
import signal
import sys
from pathlib import Path

import pytest

from rdq_runner.tuning import Tuning
from tests.runner.ordeals import handlers, registered
from tests.support.queues import Queue
from tests.support.runners import Run, Start
from tests.support.waiting import wait_until


def test_the_error_classes_of_a_handler_apply_in_a_child(queue: Queue, start: Start) -> None:
    start(handlers=handlers)
    task = queue.submit("new", do="value")
    queue.wait_for("DEAD", task)
    assert queue.history(task)[0].error_class == "PERMANENT"


def pids(file: Path) -> list[int]:
    """Return the process ids in a file."""
    return [int(line) for line in file.read_text().splitlines()] if file.exists() else []


def is_alive(pid: int) -> bool:
    """Whether a process runs. A zombie does not."""
    stat = Path(f"/proc/{pid}/stat")
    try:
        return stat.read_text().rpartition(")")[2].split()[0] != "Z"
    except FileNotFoundError, ProcessLookupError:
        return False


def test_a_child_that_hangs_is_killed_after_its_timeout(
    queue: Queue, start: Start, tmp_path: Path
) -> None:
    queue.alter(ladder=["1 hour"], handler_timeout="4 seconds")
    start(handlers=handlers)
    file = tmp_path / "pids"
    task = queue.submit("process", do="pid and hang", file=str(file))
    queue.wait_for_outcomes("FAILED", task)
    assert queue.history(task)[0].error_type == "rdq_runner.TimedOut"
    [pid] = wait_until(lambda: pids(file))
    wait_until(lambda: not is_alive(pid))


def test_a_shutdown_ends_a_child_before_its_task_is_handed_back(
    queue: Queue, start: Start, tmp_path: Path
) -> None:
    runner = start(handlers=handlers)
    file = tmp_path / "pids"
    task = queue.submit("process", do="pid and hang", file=str(file))
    [pid] = wait_until(lambda: pids(file))
    runner.stop(grace=0)
    assert not is_alive(pid)
    assert queue.outcomes(task) == ["RELEASED"]
    assert queue.history(task)[0].message == "shutdown"


def test_no_child_outlives_a_runner_that_is_killed(queue: Queue, run: Run, tmp_path: Path) -> None:
    runner = run("--handlers", "tests.runner.ordeals")
    file = tmp_path / "pids"
    queue.submit("process", do="pid and hang", file=str(file))
    [pid] = wait_until(lambda: pids(file))
    runner.kill()
    wait_until(lambda: not is_alive(pid))


def test_children_are_kept_and_replaced_after_so_many_attempts(
    queue: Queue, start: Start, tmp_path: Path
) -> None:
    start(handlers=handlers, concurrency=1, tuning=Tuning(attempts_per_child=3))
    file = tmp_path / "pids"
    tasks = [queue.submit("process", do="pid", file=str(file)) for _ in range(6)]
    queue.wait_for("SUCCEEDED", *tasks)
    first, second = dict.fromkeys(pids(file))
    assert pids(file) == [first] * 3 + [second] * 3
    wait_until(lambda: not is_alive(first))


def test_a_limit_of_memory_is_a_memory_error_of_that_handler(queue: Queue, start: Start) -> None:
    queue.alter(ladder=["1 hour"])
    start(handlers=handlers)
    task = queue.submit("small", do="huge")
    queue.wait_for_outcomes("FAILED", task)
    assert queue.history(task)[0].error_type == "MemoryError"
    queue.wait_for("SUCCEEDED", queue.submit("small", do="return"))


def test_a_child_ignores_sigterm(queue: Queue, start: Start) -> None:
    start(handlers=handlers)
    queue.wait_for("SUCCEEDED", queue.submit("process", do="terminate"))


def test_a_child_that_closes_its_connection_has_died(queue: Queue, start: Start) -> None:
    queue.alter(ladder=["1 hour"])
    start(handlers=handlers)
    task = queue.submit("process", do="close")
    queue.wait_for_outcomes("FAILED", task)
    assert queue.history(task)[0].error_type == "rdq_runner.ChildDied"
    queue.wait_for("SUCCEEDED", queue.submit("process", do="return"))


@pytest.mark.parametrize("breaks", ["raise ImportError('gone')", "import os; os._exit(5)"])
def test_a_module_that_breaks_in_the_child_costs_no_attempt(
    queue: Queue,
    start: Start,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    breaks: str,
) -> None:
    # https://github.com/taskforcesh/bullmq/issues/4283
    queue.alter(ladder=["1 hour"], ambiguous_attempts=1, max_attempts=1)
    monkeypatch.setattr("rdq_runner.tasks.shortages.RETRY_SECONDS", 0.2)
    monkeypatch.syspath_prepend(tmp_path)
    module = tmp_path / "breaks_later.py"
    good = "def act(task): ..."
    module.write_text(good)
    monkeypatch.delitem(sys.modules, "breaks_later", raising=False)
    own = registered(importlib.import_module("breaks_later").act, isolation="process")
    module.write_text(breaks)
    start(handlers=own)
    tasks = [queue.submit("act") for _ in range(5)]
    queue.wait_for_outcomes("RELEASED", *tasks)
    assert "child process" in queue.history(tasks[0])[0].message
    module.write_text(good)
    queue.wait_for("SUCCEEDED", *tasks, seconds=60)


def test_what_a_child_has_started_ends_after_its_timeout(
    queue: Queue, start: Start, tmp_path: Path
) -> None:
    # https://github.com/rq/rq/issues/1970
    queue.alter(ladder=["1 hour"], handler_timeout="4 seconds")
    start(handlers=handlers)
    file = tmp_path / "pids"
    task = queue.submit("process", do="leave a process and hang", file=str(file))
    queue.wait_for_outcomes("FAILED", task)
    [pid] = wait_until(lambda: pids(file))
    wait_until(lambda: not is_alive(pid))


def test_what_a_child_has_started_ends_before_its_task_is_handed_back(
    queue: Queue, start: Start, tmp_path: Path
) -> None:
    runner = start(handlers=handlers)
    file = tmp_path / "pids"
    task = queue.submit("process", do="leave a process and hang", file=str(file))
    [pid] = wait_until(lambda: pids(file))
    runner.stop(grace=0)
    assert not is_alive(pid)
    assert queue.outcomes(task) == ["RELEASED"]


def test_what_a_child_has_started_ends_with_it(queue: Queue, start: Start, tmp_path: Path) -> None:
    queue.alter(ladder=["1 hour"])
    start(handlers=handlers)
    file = tmp_path / "pids"
    task = queue.submit("process", do="leave a process and exit", file=str(file))
    queue.wait_for_outcomes("FAILED", task)
    [pid] = wait_until(lambda: pids(file))
    wait_until(lambda: not is_alive(pid))


def test_what_a_child_has_started_ends_when_it_is_replaced(
    queue: Queue, start: Start, tmp_path: Path
) -> None:
    start(handlers=handlers, tuning=Tuning(attempts_per_child=1))
    file = tmp_path / "pids"
    task = queue.submit("process", do="leave a process", file=str(file))
    queue.wait_for("SUCCEEDED", task)
    [pid] = pids(file)
    wait_until(lambda: not is_alive(pid))


@pytest.mark.skipif(
    sys.platform != "linux", reason="elsewhere a thread notices, and needs the lock"
)
@pytest.mark.parametrize("do", ["backtrack", "leave a process and hang"])
def test_nothing_outlives_a_runner_that_is_killed(
    queue: Queue, run: Run, tmp_path: Path, do: str
) -> None:
    # https://github.com/Graphify-Labs/graphify/issues/3397
    runner = run("--handlers", "tests.runner.ordeals")
    file = tmp_path / "pids"
    queue.submit("process", do=do, file=str(file))
    [pid] = wait_until(lambda: pids(file))
    runner.kill()
    wait_until(lambda: not is_alive(pid))


@pytest.mark.parametrize("kind", ["thread", "process", "async"])
def test_a_process_that_a_handler_forks_can_be_terminated(
    queue: Queue, run: Run, kind: str
) -> None:
    # https://github.com/procrastinate-org/procrastinate/issues/1062
    run("--handlers", "tests.runner.ordeals")
    task = queue.submit(kind, do="terminate a fork")
    wait_until(lambda: queue.outcomes(task))
    assert queue.history(task)[0].message is None
    assert queue.outcomes(task) == ["SUCCEEDED"]


@pytest.mark.parametrize("kind", ["thread", "process", "async"])
def test_each_attempt_has_a_context_of_its_own(queue: Queue, start: Start, kind: str) -> None:
    # https://github.com/codecov/worker/pull/834
    start(handlers=handlers, concurrency=1)
    tasks = [queue.submit(kind, do="tell the context") for _ in range(3)]
    wait_until(lambda: all(queue.outcomes(task) for task in tasks))
    assert [queue.history(task)[0].message for task in tasks] == [None] * 3


def test_a_child_that_ends_before_it_gets_its_task_costs_no_attempt(
    queue: Queue, start: Start, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue.alter(max_attempts=1)
    monkeypatch.setattr("rdq_runner.tasks.shortages.RETRY_SECONDS", 0.2)
    start(handlers=handlers, concurrency=1)
    file = tmp_path / "pids"
    queue.wait_for("SUCCEEDED", queue.submit("process", do="pid", file=str(file)))
    # The child ends right after the check that it is alive.
    with monkeypatch.context() as blind:
        blind.setattr("rdq_runner.execution.processes._ChildProcess.alive", True)
        [pid] = pids(file)
        os.kill(pid, signal.SIGKILL)
        wait_until(lambda: not is_alive(pid))
        # Its pipe stays open until its other threads have ended too.
        wait_until(lambda: len(list(Path(f"/proc/{pid}/task").glob("*"))) <= 1)
        task = queue.submit("process", do="return")
        queue.wait_for_outcomes("RELEASED", task)
    queue.wait_for("SUCCEEDED", task)
