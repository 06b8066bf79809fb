"""Recognizes failures whose cause is a shortage in the runner's process or on its machine.

Without file descriptors, for example, no handler can work, whatever its input. That must not cost a
task an attempt. So the task is handed back, and the log gives the reason.
"""

import errno
import random
from typing import Final

from rdq_runner.tasks.connect_errors import lacks_ipv6, links
from rdq_runner.tasks.outcomes import Cancelled, ErrorClass, Release, classify

RETRY_SECONDS: Final = 10.0
NO_THREAD: Final = "the runner's process is short of something: threads"

_NUMBERS: Final = frozenset(
    {errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS, errno.EADDRNOTAVAIL}
)

# The attributes in which libraries keep the system's error.
_REASONS: Final = ("reason", "os_error", "__cause__")

# What was short, by the id of an exception. That is kept too, so that no other gets its id.
_Known = dict[int, tuple[BaseException, str | None]]


class DatabaseUnavailable(Cancelled):
    """A handler has waited in vain to read or save its checkpoint."""


def handed_back(reason: str) -> Release:
    """Return the outcome of a task that this runner cannot work on for the moment.

    The delay is jittered, because many tasks may meet the same shortage at once.
    """
    return Release(reason, RETRY_SECONDS * random.uniform(0.8, 1.2), warning=True)


def shortage(error: BaseException) -> str | None:
    """Return what was short if that caused an exception, otherwise None.

    An exception group counts only if a shortage caused all of its members. Beside a timeout or a
    broken connection, a shortage does not count, because a request may have had its effect.
    """
    # The exception's own code may run here and raise anything.
    try:
        found = _shortage(error, {})
        return None if found is None or _leaves_doubt(error) else found
    except BaseException:
        return None


def _leaves_doubt(error: BaseException | None) -> bool:
    if error is None:
        return False
    if isinstance(error, TimeoutError | ConnectionError) and _class_of(error) != "TRANSIENT":
        return True
    return _leaves_doubt(error.__context__ or error.__cause__)


def _class_of(error: BaseException) -> ErrorClass | None:
    return classify(error) or ("TRANSIENT" if links(error) else None)


def _shortage(error: object, known: _Known) -> str | None:
    """Look at each exception once: a cause is usually the context too, and groups share members."""
    if not isinstance(error, BaseException):
        return None
    if id(error) not in known:
        known[id(error)] = error, _find_shortage(error, known)
    return known[id(error)][1]


def _find_shortage(error: BaseException, known: _Known) -> str | None:
    if isinstance(error, BaseExceptionGroup):
        members = [_shortage(member, known) for member in error.exceptions]
        return members[0] if all(members) else None
    if isinstance(error, OSError) and error.errno in _NUMBERS:
        short = f"the runner's process is short of something: {error.strerror or error}"
        return None if lacks_ipv6(error) else short
    if isinstance(error, DatabaseUnavailable):
        return str(error)
    if type(error) is RuntimeError and str(error) == "can't start new thread":
        return NO_THREAD
    for name in _REASONS:
        reason = getattr(error, name, None)
        if reason is not None and (found := _shortage(reason, known)):
            return found
    # Many libraries raise their own error while they handle the system's, without "from". An error
    # that has a class of its own is different: it may come from something else that the handler
    # tried after the shortage.
    found = _shortage(error.__context__, known)
    return found if found and _class_of(error) is None else None
