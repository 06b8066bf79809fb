"""Keeps the error with which the server has ended a session.

The server says it once, to whichever call comes next. Later calls only find the connection lost.
"""

from contextlib import suppress
from typing import Any, Final

import psycopg

_ENDING: Final = ("FATAL", "PANIC")


class SessionEnd:
    """Hears why the session of a connection has ended."""

    def __init__(self, connection: psycopg.BaseConnection[Any]) -> None:
        self.error: psycopg.Error | None = None
        """The server's error, if it has ended the session and said why."""
        connection.add_notice_handler(self._hear)

    def note(self, error: psycopg.Error) -> None:
        """Keep the error of a call, if it has ended the session."""
        if _ends_session(error.diag):
            self.error = error

    def _hear(self, notice: psycopg.errors.Diagnostic) -> None:
        # libpq takes an error for a notice if it reads it together with the answer before it.
        if _ends_session(notice):
            with suppress(KeyError):
                kind = psycopg.errors.lookup(notice.sqlstate or "")
                self.error = kind(notice.message_primary or "")


def _ends_session(report: psycopg.errors.Diagnostic) -> bool:
    return (report.severity_nonlocalized or report.severity) in _ENDING  # PgBouncer has only one
