"""Runners: each in a process of its own, or in the process of the test."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple, Protocol, Self
from uuid import uuid4

import pytest

from rdq_runner import Runner
from tests.support.behaviours import handlers
from tests.support.commands import ROOT
from tests.support.logs import whole_lines
from tests.support.queues import Queue
from tests.support.waiting import LONGEST_SECONDS, wait_until


class RunnerProcess:
    """``rdq-runner run`` on a queue, with the handlers of `tests.support.behaviours` by default.

    :param checkout: where the package is that runs.
    :param path: where its handlers are, if not in the checkout.
    :param exporter: run ``rdq-runner exporter`` instead.
    """

    def __init__(
        self,
        dsn: str,
        folder: Path,
        *options: str,
        queue: str = "q",
        checkout: Path = ROOT,
        path: Path | None = None,
        exporter: bool = False,
        python: str = sys.executable,
    ) -> None:
        self._log = folder / f"runner-{uuid4().hex}.log"
        words = ["exporter"] if exporter else ["run", "--queue", queue]
        command = [python, "-m", "rdq_runner", *words, "--dsn", dsn]
        if not exporter and "--handlers" not in options:
            command += ["--handlers", "tests.support.behaviours"]
        environment = {**os.environ, "PYTHONPATH": str(path)} if path else None
        with self._log.open("w") as log:
            self.process = subprocess.Popen(
                [*command, *options], cwd=checkout, env=environment, stdout=log, stderr=log
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    @property
    def output(self) -> str:
        """All that it printed."""
        return self._log.read_text()

    @property
    def events(self) -> list[dict[str, Any]]:
        """Its log, a JSON object a line; other lines are left out."""
        lines = whole_lines(self._log).splitlines()
        return [json.loads(line) for line in lines if line.endswith("}")]

    def has_said(self, event: str) -> bool:
        """Whether the event is in the log."""
        return any(line["event"] == event for line in self.events)

    def signal(self, number: signal.Signals) -> None:
        """Send a signal."""
        self.process.send_signal(number)

    def ended(self, seconds: float = LONGEST_SECONDS) -> int:
        """Wait for the end; return the exit code."""
        return self.process.wait(seconds)

    def stop(self) -> int:
        """End it as a deploy does."""
        self.signal(signal.SIGTERM)
        return self.ended()

    def kill(self) -> None:
        """End it as a crash does."""
        self.signal(signal.SIGKILL)
        self.ended()

    def wait_for(self, event: str) -> None:
        """Wait until the event is in the log."""
        wait_until(lambda: self.has_said(event))

    def line(self, event: str) -> dict[str, Any]:
        """Wait until the event is in the log, and return its first line."""
        self.wait_for(event)
        return next(line for line in self.events if line["event"] == event)


class Hold(NamedTuple):
    """The files that control the handler ``hold``: it runs as long as `file` exists."""

    file: Path
    began: Path

    @property
    def payload(self) -> dict[str, str]:
        """The task's payload."""
        return {"file": str(self.file), "began": str(self.began)}

    def wait_until_begun(self, seconds: float = LONGEST_SECONDS) -> None:
        """Wait until the handler runs."""
        wait_until(self.began.exists, seconds)
        self.began.unlink()

    def end(self) -> None:
        """Let the handler return."""
        self.file.unlink()


class Run(Protocol):
    """Starts a runner's process with some options."""

    def __call__(self, *options: str) -> RunnerProcess: ...


class Start(Protocol):
    """Starts a runner within this process."""

    def __call__(self, **arguments: Any) -> Runner: ...


@pytest.fixture
def hold(tmp_path: Path) -> Hold:
    file = tmp_path / "hold"
    file.touch()
    return Hold(file, tmp_path / "began")


@pytest.fixture
def run(database: str, tmp_path: Path) -> Iterator[Run]:
    started: list[RunnerProcess] = []

    def start_process(*options: str) -> RunnerProcess:
        started.append(RunnerProcess(database, tmp_path, *options))
        return started[-1]

    yield start_process
    for runner in started:
        runner.kill()


@pytest.fixture
def start(database: str, queue: Queue) -> Iterator[Start]:
    with ExitStack() as stack:

        def start_runner(**arguments: Any) -> Runner:
            runner = Runner(**{"dsn": database, "queues": ["q"], "handlers": handlers, **arguments})
            runner.start()
            stack.callback(runner.stop, grace=0)
            return runner

        yield start_runner


@pytest.fixture(autouse=True)
def _no_runner_above() -> None:
    """A process that a test starts is no child of the runner of an earlier test."""
    os.environ.pop("_RDQ_RUNNER_PID", None)
