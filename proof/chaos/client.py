"""Writes the history, in the format of proof/checker/history.go."""

import json
import os
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import psycopg
from psycopg.errors import Diagnostic

UNKNOWN: Final = "unknown"


def now() -> int:
    return time.time_ns() // 1000


def record(file: Path, *lines: dict[str, object]) -> None:
    """Append without a buffer, so that the lines survive kill -9."""
    with file.open("ab", buffering=0) as history:
        history.write("".join(json.dumps(line) + "\n" for line in lines).encode())


def record_own(op: str, **fields: object) -> None:
    """Record in a worker, whose variables give its name and its file."""
    line = {"op": op, "client": os.environ["RDQ_NAME"], "end": now(), **fields}
    record(Path(os.environ["HISTORY"]), line)


@dataclass(frozen=True)
class Call:
    times: dict[str, int]
    rows: list[tuple[Any, ...]] | None
    """None if it is unknown whether the call has taken effect."""
    sqlstate: str | None = None


class Client:
    """A connection for one thread, which is opened again after an error."""

    def __init__(self, dsn: str) -> None:
        self._dsn = dsn
        self._db: psycopg.Connection | None = None
        self._warned = False
        self.errors: dict[str, str] = {}
        """A message for each SQLSTATE that it has met."""

    def call(self, statement: str, *values: object) -> Call:
        start, rows, sqlstate = now(), None, None
        try:
            if self._db is None:
                self._db = psycopg.connect(self._dsn, autocommit=True, connect_timeout=5)
                self._db.add_notice_handler(self._notice)
            self._warned = False
            rows = self._db.execute(statement, values).fetchall()
        except psycopg.Error as error:
            if sqlstate := error.sqlstate:
                self.errors[sqlstate] = str(error)
            if not (sqlstate or "").startswith("RD"):
                self.close()
                time.sleep(0.3)
        return Call({"start": start, "end": now()}, None if self._warned else rows, sqlstate)

    def close(self) -> None:
        if self._db:
            self._db.close()
        self._db = None

    def _notice(self, notice: Diagnostic) -> None:
        # A commit that was cancelled while it waited for the standby succeeds with a warning, and
        # may still vanish in a failover.
        self._warned |= notice.severity_nonlocalized == "WARNING"
