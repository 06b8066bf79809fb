"""Refuses a runner that could not work because gevent or eventlet has made greenlets of threads."""

import sys
from typing import Final

from rdq_runner.handlers import Handlers, HandlersError

TOO_LATE: Final = (
    "gevent has patched the threads of this process after the runner was imported: leave out"
    " patch_all() in the runner's process, or patch first, as with"
    " python -m gevent.monkey --module rdq_runner run ..."
)


def _has_gevent() -> bool:
    monkey = sys.modules.get("gevent.monkey")
    return bool(monkey and monkey.is_module_patched("threading"))


# The runner's modules are imported together with this one. They keep the queues and locks that
# they find then, and those of real threads would block all greenlets for ever.
_HAD_GEVENT: Final = _has_gevent()


def is_patched_late() -> bool:
    """Whether gevent has patched the threads after the runner's modules were imported."""
    return _has_gevent() and not _HAD_GEVENT


def check_threads(handlers: Handlers) -> None:
    """Refuse to run handlers where the runner would hang.

    :raises HandlersError: eventlet has patched the threads; or gevent has, and it came too late or
        a handler is async. Greenlets can run only one event loop among them.
    """
    # It leaves queue.SimpleQueue as it is, and psycopg does not yield to it.
    if (patcher := sys.modules.get("eventlet.patcher")) and patcher.is_monkey_patched("thread"):
        raise HandlersError(
            "eventlet has patched the threads of this process, and a runner cannot work with them:"
            " leave out monkey_patch() in the runner's process, or give it thread=False"
        )
    if is_patched_late():
        raise HandlersError(TOO_LATE)
    names = [handler.name for handler in handlers.registrations() if handler.is_async]
    if names and _has_gevent():
        raise HandlersError(
            f"handler {names[0]!r} is async, but gevent has patched the threads of this"
            " process: make it a plain function, or run it in a process without gevent"
        )
