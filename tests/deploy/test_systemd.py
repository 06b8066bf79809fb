"""What a runner sends to the socket on which systemd listens."""

import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from uuid import uuid4

import pytest

from tests.deploy.conftest import NO_SERVER, Export
from tests.support.queues import Queue
from tests.support.runners import Hold, Run, RunnerProcess
from tests.support.waiting import LONGEST_SECONDS, wait_until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="systemd needs Linux")

ALIVE = ["READY=1", "WATCHDOG=1"]
SABOTAGE = """
from rdq_runner import Handlers
from rdq_runner.worker.listener import Listener

handlers = Handlers()
Listener.run = lambda self: None
"""


@pytest.fixture
def systemd(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[socket.socket]:
    # The path of a socket must be shorter than tmp_path can be.
    with TemporaryDirectory() as folder, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as ours:
        name = f"@{uuid4()}" if hasattr(request, "param") else f"{folder}/notify"
        ours.bind(name.replace("@", "\0"))
        ours.settimeout(LONGEST_SECONDS)
        monkeypatch.setenv("NOTIFY_SOCKET", name)
        yield ours


def sent_with(status: str, systemd: socket.socket) -> list[str]:
    """Wait for a notification with this status, and return its other lines."""
    message = wait_until(lambda: text if status in (text := systemd.recv(4096).decode()) else "")
    return message.splitlines()[:-1]


def test_the_watchdog_is_fed_while_a_runner_works_and_drains(
    systemd: socket.socket, queue: Queue, run: Run, hold: Hold
) -> None:
    runner = run()
    assert sent_with("STATUS=working", systemd) == ALIVE
    queue.submit("hold", **hold.payload)
    hold.wait_until_begun()
    runner.process.terminate()
    assert [sent_with("stopping", systemd) for _ in range(2)] == [ALIVE, ALIVE]


def test_an_outage_fails_neither_the_start_nor_the_watchdog(
    systemd: socket.socket, tmp_path: Path
) -> None:
    with RunnerProcess(NO_SERVER, tmp_path):
        assert sent_with("STATUS=database unavailable", systemd) == ALIVE


def test_the_watchdog_is_not_fed_after_a_thread_has_ended(
    systemd: socket.socket, tmp_path: Path
) -> None:
    (tmp_path / "sabotage.py").write_text(SABOTAGE)
    with RunnerProcess(NO_SERVER, tmp_path, "--handlers", "sabotage", path=tmp_path):
        assert sent_with("rdq-listener has ended", systemd) == []


@pytest.mark.parametrize("systemd", ["abstract socket"], indirect=True)
def test_the_exporter_notifies_too(systemd: socket.socket, export: Export) -> None:
    export(NO_SERVER)
    assert sent_with("STATUS=database unavailable", systemd) == ALIVE
