"""Django's databases as a runner needs them: where they are, and when to close a connection.

``get_connection_params``, ``queries_log`` and ``close_if_unusable_or_obsolete`` are not in Django's
reference. No public function returns what a backend connects with, and ``close_old_connections``
would also close the transaction of a TestCase.
"""

import re
from contextlib import AsyncExitStack
from functools import partial

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import DEFAULT_DB_ALIAS, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from psycopg import pq
from psycopg.conninfo import make_conninfo

from rdq_runner.database.conninfo import renewable
from rdq_runner.execution.threads import at_thread_end
from rdq_runner.handlers import Handlers, add_first_hook, after_hooks
from rdq_runner.tasks.reports import Report
from rdq_runner.tasks.task import Task


def dsn(alias: str = DEFAULT_DB_ALIAS) -> str:
    """Return the connection string of a database in ``settings.DATABASES``, with its password.

    Given this string, rdq asks the database backend again before each connect. So a backend whose
    ``get_connection_params`` fetches a token works for as long as the process runs.

    :raises django.core.exceptions.ImproperlyConfigured: if that database is not PostgreSQL.
    """
    return renewable(_dsn_now(alias), partial(_dsn_now, alias))


def _dsn_now(alias: str) -> str:
    connection = connections[alias]
    if connection.vendor != "postgresql":
        raise ImproperlyConfigured(
            f"rdq needs PostgreSQL, but DATABASES[{alias!r}] is {connection.display_name}"
        )
    known = {option.keyword.decode() for option in pq.Conninfo.parse(b"")}
    given = connection.get_connection_params()
    parameters = {name: value for name, value in given.items() if name in known}
    if role := connection.settings_dict["OPTIONS"].get("assume_role"):
        escaped = re.sub(r"[\s\\]", r"\\\g<0>", role)
        parameters["options"] = f"{parameters.get('options', '')} -c role={escaped}"
    return make_conninfo(**parameters)


class ConnectionCleanup:
    """A hook that treats the connections of an attempt as Django treats those of a request.

    ``manage.py rdq`` and `register_tasks` make it the first hook. For a runner without them::

        handlers.around(ConnectionCleanup)

    Before and after each attempt, it closes those that are broken or older than ``CONN_MAX_AGE``.
    The queries of an async handler get a thread of their own, as those of an async view do, and
    their connections end with the attempt.
    """

    def __init__(self, task: Task) -> None:
        self._stack = AsyncExitStack()

    def __enter__(self) -> None:
        _close_old()

    def __exit__(self, *_: object) -> None:
        _close_old()

    async def __aenter__(self) -> None:
        await self._stack.enter_async_context(ThreadSensitiveContext())
        self._stack.push_async_callback(sync_to_async(_close_all))

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()


def clean_up_connections(handlers: Handlers) -> None:
    """Register `ConnectionCleanup` once, and outside the other hooks, which may query too."""
    add_first_hook(handlers, ConnectionCleanup)
    if after_hooks(handlers):  # they have a thread, and so connections, of their own
        handlers.after(_close_after_hooks)


def _close_after_hooks(task: Task, report: Report) -> None:
    _close_old()


def _close_with_thread() -> None:
    # Django leaves the connections of a thread that has ended to the garbage collector.
    if settings.configured:
        connections.close_all()


at_thread_end(_close_with_thread)


def _close_old() -> None:
    for connection in _idle():
        connection.queries_log.clear()
        connection.close_if_unusable_or_obsolete()


def _close_all() -> None:
    for connection in _idle():
        connection.close()


def _idle() -> list[BaseDatabaseWrapper]:
    if not settings.configured:  # as in a child process whose handler does not use Django
        return []
    # A transaction around an attempt is that of a TestCase, which must survive it.
    return [each for each in connections.all(initialized_only=True) if not each.in_atomic_block]
