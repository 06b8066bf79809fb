"""One PostgreSQL as the system under test, on a small disk of its own if it may mount one."""

import subprocess
from pathlib import Path
from random import Random

from proof.chaos.disk import Disk
from proof.chaos.faults import backends, freeze, hold, wait_for
from proof.chaos.system import Fault
from tools.postgres import Server, free_ports


class OneServer(Server):
    """``with OneServer(binaries) as server: run(server, plan)``."""

    port: int

    def __init__(self, binaries: Path) -> None:
        super().__init__(binaries, {"max_wal_size": "128MB"})
        [self.port] = free_ports(1)
        self._postmaster: subprocess.Popen[bytes] | None = None
        self.faults: dict[str, Fault] = {
            "kill postmaster": self._kill_postmaster,
            "stop postmaster": self._stop_postmaster,
        }
        self.data.mkdir()
        self.disk = Disk(self.data)
        if self.disk.is_mounted:
            self.faults["full disk"] = self._fill_disk
        self._give_away(self.data)

    def __exit__(self, *_: object) -> None:
        self.remove()
        super().__exit__()

    def start(self) -> None:
        if not (self.data / "PG_VERSION").exists():
            self._come_within_reach()
            self._create()
        wait_for(f"the server, whose log is {self.log}", self._revive)

    def remove(self) -> None:
        if self._postmaster and self._postmaster.poll() is None:
            self.kill()
            self._postmaster.wait()
        self.disk.unmount()
        super().remove()

    def _revive(self) -> bool:
        """Start a postmaster if there is none, and say whether it takes connections.

        It is our own child, because the next cannot start before somebody has reaped it.
        """
        place = ["-h", "127.0.0.1", "-p", str(self.port)]
        if self._postmaster is None or self._postmaster.poll() is not None:
            with self.log.open("a") as log:
                command = [str(self.binaries / "postgres"), "-k", str(self.folder), *place]
                self._postmaster = subprocess.Popen(
                    command, stderr=log, start_new_session=True, **self._process
                )
        return subprocess.run([self.binaries / "pg_isready", "-q", *place]).returncode == 0

    def _kill_postmaster(self, random: Random) -> None:
        assert self._postmaster
        self._postmaster.kill()
        hold(random)
        self.start()

    def _stop_postmaster(self, random: Random) -> None:
        assert self._postmaster
        pids = [self._postmaster.pid, *backends(self.port)]
        freeze(random, lambda: pids)

    def _fill_disk(self, random: Random) -> None:
        self.disk.fill(random, self.log)
        self.start()  # it ends if it cannot write its WAL
