"""Keeps a function that opens a new pool for each submit from filling the server.

rdq never closes an open pool, because a new one may be a tenant's. It closes only idle connections,
which a pool that is in use opens again. A pool that is returned a second time is left alone. So is
one of psycopg, which ends by itself when the application drops it.

Neither asyncpg nor SQLAlchemy offers that, so this uses private attributes of theirs. The tests
notice a change, and an error here never fails a submit.
"""

import asyncio
import logging
import os
import sys
import threading
import weakref
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Hashable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Any, Final

from rdq_runner.producers.libraries import (
    ENGINES,
    PSYCOPG_POOLS,
    SESSION_MAKERS,
    SESSIONS,
    SQLALCHEMY_CONNECTIONS,
    database_of,
    getter_key,
    is_instance,
)
from rdq_runner.text.logs import LogThrottle, log

NEW_IN_A_ROW: Final = 3
"""So many new pools from one function count as a leak."""
# A connection may still be in use after its submit, so each pool is visited several times.
_REMEMBERED: Final = 16


class _Returned:
    """The pools that the functions of one process have returned. It keeps none of them alive."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._seen: weakref.WeakSet[Any] = weakref.WeakSet()
        self._new: dict[Hashable, deque[tuple[weakref.ref[Any], object]]] = defaultdict(
            lambda: deque(maxlen=_REMEMBERED)
        )

    def leaked(self, key: Hashable, pool: object, loop: object) -> list[Any] | None:
        """Note a pool. If its function leaks, return the earlier pools of this event loop."""
        with self._lock:
            if pool in self._seen:
                self._new.pop(key, None)
                return None
            self._seen.add(pool)
            earlier = [ref() for ref, its_loop in self._new[key] if its_loop is loop]
            self._new[key].append((weakref.ref(pool), loop))
            return [*filter(None, earlier)] if len(self._new[key]) >= NEW_IN_A_ROW else None


# By process id, so that a fork does not close the connections of its parent.
_processes: Final[dict[int, _Returned]] = defaultdict(_Returned)
_log_throttle: Final = LogThrottle()


@contextmanager
def watching(getter: object, returned: object) -> Iterator[None]:
    """Use what a function has returned, and then close the connections that it has leaked."""
    pool = None if database_of(getter) else _pool_of(returned)
    try:
        yield
    finally:
        for leaked in _leaked(getter, pool, None):
            with suppress(Exception):
                _close_idle(leaked)


@asynccontextmanager
async def watching_async(getter: object, returned: object) -> AsyncIterator[None]:
    """Do the same as `watching`, also for asynchronous pools."""
    pool = None if database_of(getter) else _pool_of(returned)
    try:
        yield
    finally:
        for leaked in _leaked(getter, pool, asyncio.get_running_loop()):
            with suppress(Exception):
                await _close_idle_async(leaked)


def _pool_of(value: Any) -> object:
    """Return the open pool or the engine behind a value, in a form that takes a weak reference."""
    if is_instance(value, "asyncpg.Pool"):
        return getattr(value, "_queue", None)  # of its idle connections; None until it is open
    if is_instance(value, *PSYCOPG_POOLS):
        return None if value.closed else value
    if is_instance(value, *ENGINES):
        # Each call of execution_options() makes another engine on the same pool.
        return getattr(value, "sync_engine", value).pool
    if is_instance(value, *SESSION_MAKERS):
        return _pool_of(value.kw.get("bind"))
    if is_instance(value, *SESSIONS):
        return _pool_of(getattr(value, "bind", None))
    if is_instance(value, *SQLALCHEMY_CONNECTIONS):
        return _pool_of(value.engine)
    if is_instance(value, "asyncpg.pool.PoolAcquireContext"):
        return _pool_of(value.pool)
    if is_instance(value, "contextlib._GeneratorContextManagerBase"):  # such as pool.connection()
        return next(map(_pool_of, getattr(value, "args", ())), None)
    return None


def _leaked(getter: object, pool: object, loop: object) -> list[Any]:
    if pool is None:
        return []
    pools = _processes[os.getpid()].leaked(key := getter_key(getter), pool, loop)
    if pools is not None and _log_throttle.allows(key):
        log(
            logging.WARNING,
            "connection function keeps returning new pools",
            function=getattr(getter, "__qualname__", type(getter).__name__),
            hint="rdq closes their idle connections; open each pool once, and keep it",
        )
    return pools or []


def _close_idle(pool: Any) -> None:
    if is_instance(pool, "sqlalchemy.QueuePool"):
        # Not dispose(), after which the pool miscounts the connections that are in use.
        take, uncount = pool._pool.get, pool._dec_overflow  # both or neither
        for _ in range(pool.checkedin()):
            record = take(block=False)
            uncount()
            record.close()


async def _close_idle_async(pool: Any) -> None:
    if isinstance(pool, asyncio.Queue):
        for holder in [*vars(pool)["_queue"]]:
            _disconnect(holder)
    elif is_instance(pool, "sqlalchemy.AsyncAdaptedQueuePool"):
        await sys.modules["sqlalchemy.util"].greenlet_spawn(_close_idle, pool)
    else:
        _close_idle(pool)


def _disconnect(holder: Any) -> None:
    # Since 0.32, asyncpg replaces a connection at once if the pool falls below its minimum.
    pool = holder._pool
    minimum, pool._minsize = pool._minsize, 0
    try:
        holder.terminate()
    finally:
        pool._minsize = minimum
