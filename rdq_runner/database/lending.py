"""Lends psycopg's connection object to a handler, and undoes what the handler changes in it.

psycopg cannot list a connection's callbacks, nor take back an adapter. So this overrides the public
methods through which they are added.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, Final

import psycopg
from psycopg.adapt import AdaptersMap

# psycopg itself refuses to change autocommit and the mode of transactions inside one.
_CHANGEABLE: Final = (
    *("row_factory", "cursor_factory", "server_cursor_factory"),
    *("prepare_threshold", "prepared_max"),
)


class Lendable(psycopg.BaseConnection[Any]):
    """A base class for plain and async connections."""

    _lent_adapters: AdaptersMap | None = None
    _undo: ExitStack | None = None

    @contextmanager
    def lent(self) -> Iterator[None]:
        """Undo the block's changes of options, adapters and callbacks."""
        with ExitStack() as undo:
            for name in (*_CHANGEABLE, "_lent_adapters", "_undo"):
                undo.callback(setattr, self, name, getattr(self, name))
            self._lent_adapters, self._undo = AdaptersMap(self.adapters), undo
            yield

    @property
    def adapters(self) -> AdaptersMap:
        """The adapters of the connection, or a copy of them while it is lent."""
        return self._lent_adapters or super().adapters

    def add_notice_handler(self, callback: Callable[[psycopg.errors.Diagnostic], None]) -> None:
        """Call a function for each notice."""
        super().add_notice_handler(callback)
        if self._undo:
            self._undo.callback(_remove, self.remove_notice_handler, callback)

    def add_notify_handler(self, callback: Callable[[psycopg.Notify], None]) -> None:
        """Call a function for each notification."""
        super().add_notify_handler(callback)
        if self._undo:
            self._undo.callback(_remove, self.remove_notify_handler, callback)


def _remove(remove: Callable[[Any], None], callback: object) -> None:
    with suppress(ValueError):  # the handler has removed it
        remove(callback)
