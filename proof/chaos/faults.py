"""The faults that any system can have: of workers, of backends and of the network."""

import os
import signal
import socket
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from random import Random
from typing import Final

from proof.chaos.client import Client
from proof.chaos.fleet import Worker
from proof.chaos.system import Fault, address
from proof.chaos.workload import LEASE_SECONDS
from tests.support.networks import Network

PATIENCE_SECONDS: Final = 180


def wait_for[T](what: str, find: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (found := find()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited in vain for {what}")
        time.sleep(0.2)
    return found


def hold(random: Random) -> None:
    """Let a fault last, mostly for longer than a lease."""
    time.sleep(random.uniform(0.7, 2.2) * LEASE_SECONDS)


def send(number: signal.Signals, pids: Iterable[int]) -> list[int]:
    """Signal processes, and return those that still existed."""
    reached = []
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)
            reached.append(pid)
    return reached


def freeze(random: Random, find: Callable[[], Iterable[int]]) -> None:
    pids = wait_for("a process to stop", lambda: send(signal.SIGSTOP, find()))
    try:
        hold(random)
    finally:
        send(signal.SIGCONT, pids)


def backends(port: int, limit: int | None = None) -> list[int]:
    """Return the processes of other clients, the busiest first."""
    client = Client(address(port))
    call = client.call(
        """select pid from pg_stat_activity
        where backend_type = 'client backend' and pid <> pg_backend_pid() and query ~ 'rdq[.]'
        order by state = 'active' desc, query_start desc limit %s""",
        limit,
    )
    client.close()
    return [pid for (pid,) in call.rows or []]


class Proxy(Network):
    """Stands before the system for all clients."""

    delay = 0.0

    @property
    def port(self) -> int:
        return int(self._server.getsockname()[1])

    def _connect(self, client: socket.socket) -> None:
        super()._connect(client)
        if server := self._ends.get(client):
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def _forward(self, source: socket.socket) -> None:
        if self.delay:
            time.sleep(self.delay)
        super()._forward(source)


def common_faults(workers: Sequence[Worker], proxy: Proxy, port: int) -> dict[str, Fault]:
    def some_workers(random: Random) -> list[Worker]:
        started = [worker for worker in workers if worker.starts]  # most wait for the upgrade
        return random.sample(started, min(len(started), 3))

    def kill_workers(random: Random) -> None:
        for worker in some_workers(random):
            if worker.process.poll() is None:  # one that has ended by itself must be noticed
                worker.kill()
                worker.start()

    def kill_backend(_: Random) -> None:
        wait_for("a backend to kill", lambda: send(signal.SIGKILL, backends(port, 1)))

    def delay(random: Random) -> None:
        proxy.delay = random.uniform(0.02, 0.1)
        hold(random)
        proxy.delay = 0

    def cut(random: Random) -> None:
        proxy.delay = 0.05  # so that there are answers on their way
        time.sleep(1)
        proxy.cut()
        proxy.delay = 0
        hold(random)
        proxy.restore()

    def silence(random: Random) -> None:
        proxy.silence()
        hold(random)
        proxy.restore()

    return {
        "kill workers": kill_workers,
        "stop workers": lambda r: freeze(r, lambda: [w.process.pid for w in some_workers(r)]),
        "kill backend": kill_backend,
        "stop backends": lambda r: freeze(r, lambda: backends(port, 3)),
        "delay network": delay,
        "cut network": cut,
        "freeze network": silence,
    }
