"""The process of a worker under test, and the environment that it is given."""

import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import IO, Final
from urllib.parse import quote

from psycopg import ConnectionInfo

from rdq_runner.certify.network import LOOPBACK

_TAIL_BYTES: Final = 16384


def environment(login: ConnectionInfo, port: int, queue: str, poll_seconds: int) -> dict[str, str]:
    """Return our environment, with the suite's settings in place of those for real queues."""
    inherited = {name: v for name, v in os.environ.items() if not name.startswith(("RDQ_", "PG"))}
    user = ":".join(quote(part, safe="") for part in (login.user, login.password) if part)
    return {
        **inherited,
        "RDQ_DSN": f"postgresql://{user}@{LOOPBACK}:{port}/{login.dbname}?sslmode=disable",
        "RDQ_QUEUES": queue,
        "RDQ_POLL_INTERVAL": str(poll_seconds),
        "PGHOST": LOOPBACK,
        "PGPORT": str(port),
        "PGUSER": login.user,
        "PGPASSWORD": login.password,
        "PGDATABASE": login.dbname,
        "PGSSLMODE": "disable",
        "NO_PROXY": LOOPBACK,
        "no_proxy": LOOPBACK,
    }


class Worker:
    """Runs a command in a process group of its own, and writes its output to `log`."""

    def __init__(self, command: Sequence[str], variables: Mapping[str, str], log: IO[bytes]):
        self._command, self._variables, self._log = command, variables, log
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen(
            self._command,
            env=self._variables,
            stdin=subprocess.DEVNULL,
            stdout=self._log,
            stderr=self._log,
            start_new_session=True,
        )

    def kill(self) -> None:
        """Kill the worker and its children."""
        # macOS answers PermissionError if only zombies are left.
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    def ending(self) -> str | None:
        """Say how the worker has ended, or return None if it still runs."""
        if (status := self.process.poll()) is None:
            return None
        return f"exited with status {status}" if status >= 0 else f"was ended by signal {-status}"

    def output(self) -> str:
        """Return the end of what the worker has printed, without the password."""
        log = self._log.fileno()
        tail = os.pread(log, _TAIL_BYTES, max(os.fstat(log).st_size - _TAIL_BYTES, 0))
        text = tail.decode(errors="replace")
        if password := self._variables["PGPASSWORD"]:
            text = text.replace(quote(password, safe=""), "***").replace(password, "***")
        return text
