"""Opens the connections of a process that runs for long, and notices when they are refused."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from rdq_runner.database import conninfo
from rdq_runner.database.configuration_errors import CannotConnect, diagnosed
from rdq_runner.tuning import DEFAULTS

# A refusal that nobody has met again for this long may be over. An exporter tries every 30 seconds.
_REMEMBERED_SECONDS: Final = 120.0


class Connector:
    """The way to one database. It asks for the credentials at each connect. Safe for threads.

    :param defaults: parameters of libpq that apply unless `dsn` has them.
    :param refused_seconds: how long refusals have to last until `lockout` tells of them.
    :raises psycopg.ProgrammingError: `dsn` is a text, and malformed.
    """

    def __init__(
        self,
        dsn: conninfo.Dsn,
        defaults: dict[str, Any],
        refused_seconds: float = DEFAULTS.refused_seconds,
    ) -> None:
        if isinstance(dsn, str):
            conninfo.parameters(str(dsn))  # the text alone, without asking for credentials
        self._dsn = dsn
        self._defaults = {**conninfo.KEEPALIVES, **defaults}
        self._refused_seconds = refused_seconds
        self._has_connected = False
        self._refusals: tuple[float, float, str] | None = None
        """The times of the first and the last refusal in a row, and the problem."""

    def parameters(self) -> dict[str, Any]:
        """Return the keyword arguments for one `psycopg.connect`. This may run a command.

        :raises psycopg.Error: as `conninfo.parameters`.
        """
        given = conninfo.parameters(self._dsn)
        return {**self._defaults, **given, "autocommit": True, "prepare_threshold": None}

    async def parameters_async(self) -> dict[str, Any]:
        """Return `parameters`, without blocking the event loop."""
        if type(self._dsn) is str:
            return self.parameters()
        return await asyncio.to_thread(self.parameters)

    @contextmanager
    def connecting(self) -> Iterator[None]:
        """Note whether the block, which opens a connection, is refused.

        :raises CannotConnect: instead of the error of the block, if that shows a mistake.
        """
        try:
            with diagnosed(self._dsn, has_worked=self._has_connected):
                yield
        except CannotConnect as error:
            now, before = time.monotonic(), self._recent_refusals()
            self._refusals = (before[0] if before else now, now, error.mistake.problem)
            raise
        except Exception:
            self._refusals = None  # an outage, in which a restart does not help
            raise
        self._has_connected, self._refusals = True, None

    @property
    def lockout(self) -> str | None:
        """The problem, if every try to connect has been refused for a while.

        A new process may do better, because it reads its secrets anew.
        """
        first, last, problem = self._recent_refusals() or (0.0, 0.0, None)
        return problem if last - first >= self._refused_seconds else None

    def _recent_refusals(self) -> tuple[float, float, str] | None:
        refusals = self._refusals
        is_recent = refusals and time.monotonic() - refusals[1] < _REMEMBERED_SECONDS
        return refusals if is_recent else None
