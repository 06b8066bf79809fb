"""The process of a worker under test, and the environment that it is given."""

import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import IO, Final
from urllib.parse import quote

from psycopg import ConnectionInfo

from rdq_admin.certify.network import LOOPBACK

_TAIL_BYTES: Final = 16384


def inherited(*without: str) -> dict[str, str]:
    """Return our environment, without the variables that have these prefixes."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith(without)}
    return {**kept, "NO_PROXY": LOOPBACK, "no_proxy": LOOPBACK}


def http_environment(token: str, port: int, queue: str) -> dict[str, str]:
    """Return the environment of a worker that speaks HTTP. It does not lead to the database."""
    own = {"RDQ_URL": f"http://{LOOPBACK}:{port}", "RDQ_TOKEN": token, "RDQ_QUEUES": queue}
    return inherited("RDQ_", "PG") | own


def environment(login: ConnectionInfo, port: int, queue: str, poll_seconds: int) -> dict[str, str]:
    """Return our environment, with the suite's settings in place of those for real queues."""
    user = ":".join(quote(part, safe="") for part in (login.user, login.password) if part)
    return {
        **inherited("RDQ_", "PG"),
        "RDQ_DSN": f"postgresql://{user}@{LOOPBACK}:{port}/{login.dbname}?sslmode=disable",
        "RDQ_QUEUES": queue,
        "RDQ_POLL_INTERVAL": str(poll_seconds),
        "PGHOST": LOOPBACK,
        "PGPORT": str(port),
        "PGUSER": login.user,
        "PGPASSWORD": login.password,
        "PGDATABASE": login.dbname,
        "PGSSLMODE": "disable",
    }


class Worker:
    """Runs a command in a process group of its own, and writes its output to `log`."""

    def __init__(self, command: Sequence[str], variables: Mapping[str, str], log: IO[bytes]):
        self._command, self._variables, self._log = command, variables, log
        self.start()

    def start(self, **more_variables: str) -> None:
        self.process = subprocess.Popen(
            self._command,
            env={**self._variables, **more_variables},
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
        """Return the end of what the worker has printed, without its password or token."""
        log = self._log.fileno()
        tail = os.pread(log, _TAIL_BYTES, max(os.fstat(log).st_size - _TAIL_BYTES, 0))
        text = tail.decode(errors="replace")
        if password := self._variables.get("PGPASSWORD") or self._variables.get("RDQ_TOKEN"):
            text = text.replace(quote(password, safe=""), "***").replace(password, "***")
        return text
