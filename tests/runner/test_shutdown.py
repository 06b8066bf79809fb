"""A shutdown costs no task an attempt and loses no result."""

import asyncio
import signal
import threading
from pathlib import Path

import pytest

from rdq_runner import Handlers, Task
from tests.runner.execution.test_children import is_alive, pids
from tests.support.queues import Queue
from tests.support.runners import Hold, Run, Start
from tests.support.waiting import wait_until


def test_a_shutdown_commits_what_finishes_and_hands_back_the_rest(
    queue: Queue, run: Run, hold: Hold
) -> None:
    finishing = queue.submit("finish")
    heeding = queue.submit("heed")
    deaf = queue.submit("hold", **hold.payload)
    runner = run("--concurrency", "3", "--grace", "10")
    queue.wait_for("IN_FLIGHT", finishing, heeding, deaf)
    # A task whose handler has not started yet would be handed back.
    wait_until(lambda: [e["event"] for e in runner.events].count("attempt begins") == 3)
    waiting = queue.submit("ok")
    runner.signal(signal.SIGTERM)
    assert runner.ended() == 0
    assert queue.outcomes(finishing) == ["SUCCEEDED"]
    for task in (heeding, deaf):
        assert queue.outcomes(task) == ["RELEASED"]
        row = queue.task(task)
        assert (row.status, row.attempt_count) == ("PENDING", 0)
        due_in = row.next_attempt_at - queue.history(task)[0].finished_at
        assert due_in.total_seconds() < 0.5
    assert queue.history(deaf)[0].message == "shutdown"
    assert queue.outcomes(waiting) == []
    assert queue.in_flight() == 0


def test_a_second_signal_ends_the_grace_period(queue: Queue, run: Run, hold: Hold) -> None:
    task = queue.submit("hold", **hold.payload)
    heeding = queue.submit("heed")
    runner = run("--grace", "600")
    hold.wait_until_begun()
    runner.signal(signal.SIGINT)
    queue.wait_for_outcomes("RELEASED", heeding)  # so the two signals are not taken for one
    assert runner.process.poll() is None
    runner.signal(signal.SIGINT)
    assert runner.ended() == 0
    assert queue.outcomes(task) == ["RELEASED"]


@pytest.mark.slow
def test_five_deployments_cost_a_task_no_attempt(queue: Queue, run: Run, hold: Hold) -> None:
    queue.alter(max_attempts=3)
    task = queue.submit("hold", **hold.payload)
    for _ in range(5):
        runner = run("--grace", "0")
        hold.wait_until_begun()
        assert runner.stop() == 0
    hold.end()
    run()
    queue.wait_for("SUCCEEDED", task)
    assert queue.outcomes(task) == ["RELEASED"] * 5 + ["SUCCEEDED"]


def test_neither_a_handler_that_hangs_nor_its_threads_delay_the_end(queue: Queue, run: Run) -> None:
    task = queue.submit("thread")
    runner = run("--grace", "0")
    queue.wait_for("IN_FLIGHT", task)
    runner.wait_for("attempt begins")
    assert runner.stop() == 0
    assert queue.outcomes(task) == ["RELEASED"]


def test_a_result_after_the_shutdown_is_ignored(queue: Queue, start: Start, hold: Hold) -> None:
    runner = start()
    task = queue.submit("hold", **hold.payload)
    hold.wait_until_begun()
    runner.stop(grace=0)
    hold.end()
    assert runner.interrupted == 1
    assert queue.outcomes(task) == ["RELEASED"]


def test_a_runner_stops_once_and_starts_once(start: Start) -> None:
    runner = start()
    runner.stop()
    runner.stop()
    with pytest.raises(RuntimeError, match="starts once"):
        runner.start()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGHUP])
def test_a_signal_while_handlers_are_imported_ends_the_process(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: signal.Signals
) -> None:
    # https://github.com/daily-co/pipecat-cloud-images/issues/104
    began = tmp_path / "began"
    module = tmp_path / "slow_to_import.py"
    module.write_text(
        f"import pathlib, time\npathlib.Path({str(began)!r}).touch()\ntime.sleep(600)\n"
    )
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    runner = run("--handlers", "slow_to_import")
    wait_until(began.exists)
    runner.signal(number)
    assert runner.ended() == 0


def test_a_closed_terminal_stops_the_runner(queue: Queue, run: Run, hold: Hold) -> None:
    task = queue.submit("finish")
    runner = run()
    queue.wait_for("IN_FLIGHT", task)
    runner.wait_for("attempt begins")
    runner.signal(signal.SIGHUP)
    assert runner.ended() == 0
    assert queue.outcomes(task) == ["SUCCEEDED"]


def test_a_thread_that_a_timed_out_coroutine_left_behind_does_not_delay_the_end(
    queue: Queue, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # https://github.com/python/cpython/issues/111358
    (tmp_path / "patient.py").write_text(
        "import importlib\nfrom tests.runner.ordeals import handlers\n"
        "importlib.import_module('rdq_admin.cli.run').EXIT_HOOKS_SECONDS *= 1000\n"
    )
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    queue.alter(ladder=["1 hour"])
    runner = run("--handlers", "patient", "--grace", "600")
    task = queue.submit("async-timed", do="sleep in a thread")
    queue.wait_for_outcomes("FAILED", task)
    runner.signal(signal.SIGTERM)
    runner.wait_for("runner stopped")
    assert runner.ended() == 0


def test_a_runner_does_not_wait_for_what_a_timed_out_coroutine_left_in_a_thread(
    queue: Queue, start: Start
) -> None:
    go_on = threading.Event()
    handlers = Handlers()

    @handlers.handler("leave", timeout=0.1)
    async def leave(task: Task) -> None:
        await asyncio.to_thread(go_on.wait)

    queue.alter(ladder=["1 hour"])
    before = threading.enumerate()
    runner = start(handlers=handlers)
    queue.wait_for_outcomes("FAILED", queue.submit("leave"))
    runner.stop()
    # If the event loop waited for that thread, the runner would have given up on the loop.
    left = [thread.name for thread in threading.enumerate() if thread not in before]
    go_on.set()
    assert "rdq-async" not in left


def test_a_process_that_a_thread_has_forked_ends_with_the_runner(
    queue: Queue, run: Run, tmp_path: Path
) -> None:
    # https://github.com/procrastinate-org/procrastinate/issues/1062
    runner = run("--handlers", "tests.runner.ordeals", "--grace", "0")
    file = tmp_path / "pids"
    task = queue.submit("thread", do="fork and hang", file=str(file))
    [pid] = wait_until(lambda: pids(file))
    assert runner.stop() == 0
    assert queue.outcomes(task) == ["RELEASED"]
    wait_until(lambda: not is_alive(pid))
