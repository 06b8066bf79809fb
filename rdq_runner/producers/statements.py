"""A producer's statement, and what its tries have found out."""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, LiteralString, NamedTuple

from rdq_runner.producers.detours import Detour, is_in_transaction
from rdq_runner.producers.outage_errors import is_read_only
from rdq_runner.producers.outages import FailedCall

Rows = Sequence[Sequence[Any]]

_PLACEHOLDER: Final = re.compile(r"%\((\w+)\)[sb]")


class Statement(NamedTuple):
    """A query with the named placeholders of psycopg, and their values.

    :param pool_seconds: how long to wait for a pool of asyncpg. Other pools have their own limit.
    :param call: the failed call that it stores. Only such a statement is repeated in an outage.
    :param once_accepted: other parameters, for a repeat after a commit whose answer was lost.
    """

    query: LiteralString
    parameters: Mapping[str, Any]
    pool_seconds: float | None = None
    call: FailedCall | None = None
    once_accepted: Mapping[str, Any] | None = None

    @property
    def wants_transaction(self) -> bool:
        """Whether it should get its rows before it commits, also in autocommit."""
        return bool(self.call and self.call.may_begin_transaction)

    def begin(self) -> "Statement":
        """Note that a try has got its connection, and return what it must send."""
        if self.call:
            self.call.is_connected = True
            if self.call.is_accepted and self.once_accepted:
                return self._replace(parameters=self.once_accepted)
        return self

    def answered(self, rows: Rows) -> Rows:
        """Note the rows of a try before it commits, and return them."""
        if self.call and any(task_id for (task_id,) in rows):
            self.call.is_accepted = True
        return rows

    def forbid_repeat(self) -> None:
        """Note that the transaction is the caller's."""
        if self.call:
            self.call.may_repeat = False

    def spare_transaction(self, connection: object) -> None:
        """Raise `Detour` if a cancelled call would commit its caller's unfinished work."""
        if self.call and self.call.is_cancelled and is_in_transaction(connection):
            raise Detour(connection)

    def needs_new_session(self, error: BaseException) -> bool:
        """Whether to close the connection, since it may stay read-only when new ones can write.

        Close it before any rollback. Only then does a pooler drop its own connection to the server.
        """
        return bool(self.call and self.call.may_repeat and is_read_only(error))

    def written(self, placeholder: Callable[[str], str]) -> str:
        """Return the query with the placeholders of another library, made from their names."""
        return _PLACEHOLDER.sub(lambda found: placeholder(found[1]), self.query)
