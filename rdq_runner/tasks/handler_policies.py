"""How often and when the tasks of one handler are retried, as its code says.

The database checks the values and applies them. This module only puts them into JSON.
"""

import math
from collections.abc import Mapping, Sequence
from datetime import timedelta
from decimal import Decimal
from numbers import Integral, Real
from typing import Final, TypedDict

Duration = float | timedelta | str

_DURATIONS: Final = frozenset({"backoff_base", "backoff_cap", "ladder"})


class HandlerPolicy(TypedDict, total=False):
    """Options of a handler that replace its queue's settings of the same names.

    A duration is a number of seconds, a timedelta, or a text such as ``"5m"``. None is the same as
    leaving an option out.

    - `max_attempts`: how many attempts a task has. It also raises a default `ambiguous_attempts`.
    - `ambiguous_attempts`: how many of them may leave open whether the work was done. With 1, such
      a call is never repeated.
    - `vanish_limit`: how many in a row may end without a report, as in a crash.
    - `backoff_base`, `backoff_factor`, `backoff_cap`: the first delay, by how much each further one
      is multiplied, and the longest.
    - `ladder`: the delays as a list, instead of those three. The last one repeats.
    - `jitter`: by what fraction a delay varies.

    A runner declares the policy in the database before it claims, for each queue that it serves. If
    a value is wrong, it does not start. That replaces what earlier code has declared, except that
    an `ambiguous_attempts` or `vanish_limit` of 1 stays until code gives another value. The queue's
    setting ``handlers`` overrules the code, and a task's own ``max_attempts`` overrules both.
    """

    max_attempts: int | None
    ambiguous_attempts: int | None
    vanish_limit: int | None
    backoff_base: Duration | None
    backoff_factor: float | None
    backoff_cap: Duration | None
    ladder: Sequence[Duration] | None
    jitter: float | None


POLICY_KEYS: Final = tuple(HandlerPolicy.__annotations__)


def given_policy(handler: str, options: Mapping[str, object]) -> dict[str, object]:
    """Return the options that have a value.

    :raises TypeError: an option is none of `HandlerPolicy`.
    """
    for key in options:
        if key not in POLICY_KEYS:
            raise TypeError(f"handler {handler!r} has no option {key!r}")
    return {key: value for key, value in options.items() if value is not None}


def policy_document(handler: str, policy: Mapping[str, object]) -> dict[str, object]:
    """Return a policy as ``rdq.declare_policies`` takes it.

    :raises ValueError: JSON cannot carry a value, so that the database cannot judge it.
    """
    return {key: _carried(handler, key, value) for key, value in policy.items()}


def _carried(handler: str, key: str, value: object) -> object:
    match value:
        case None | bool():
            return value
        case str() if value.isprintable():
            return value
        case Integral():
            return int(value)
        case Real() if math.isfinite(value):
            return float(value)
        case Decimal() if value.is_finite():
            return _carried(handler, key, float(value))
        case timedelta() if key in _DURATIONS:
            return value.total_seconds()
        case [*steps] if key == "ladder":
            return [_carried(handler, key, step) for step in steps]
    wanted = 'seconds, a timedelta or a text such as "5m"' if key in _DURATIONS else "a number"
    if key == "ladder":
        wanted = f"a list of delays, each as {wanted}"
    raise ValueError(f"handler {handler!r}: {key} has {value!r}: give {wanted}")
