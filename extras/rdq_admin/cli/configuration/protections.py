"""The settings of a queue that ``rdq-runner apply`` keeps unless the file names them.

Their defaults would show secrets, repeat calls, or change which tasks run and in which order. A
deploy must not do that merely because a setting was made by hand, or by an earlier release.
"""

from collections.abc import Mapping
from typing import Final

from rdq_admin.cli.configuration.config_file import Table
from rdq_admin.cli.configuration.definitions import Row

_FORBID_REPEATS: Final = ("ambiguous_attempts", "vanish_limit")
_REDACTED: Final = "[rdq:redacted]"


def kept(stored: Row, given: Table) -> Row:
    """Return the stored settings that stay, beside those that the file gives."""
    stays_strict = stored["lane_order"] == "strict" and "lane_order" not in given
    protects = {
        "handlers": bool(stored["handlers"]),
        "redact": bool(stored["redact"]),
        "dedupe_while": stored["dedupe_while"] == "live",
        "lane_order": stored["lane_order"] == "strict",
        # Without it, new tasks would have no lane, and so no order.
        "lane_by": stays_strict and stored["lane_by"] == "handler",
        "lane_on_dead": stays_strict and stored["lane_on_dead"] != "block",
        # Whoever may not see a target can neither write it into the file nor set it again.
        "on_dead": _is_hidden(stored["on_dead"]),
        "on_event": _is_hidden(stored["on_event"]),
    }
    found = {name: stored[name] for name, does in protects.items() if does and name not in given}
    return found | _ones(stored, given, _FORBID_REPEATS)


def kept_in_handlers(stored: Row, given: Table) -> dict[str, Row]:
    """Return, by handler, what stays although the file decides the rest of ``handlers``."""
    policies, wanted = stored["handlers"], given.get("handlers")
    if not (isinstance(policies, Mapping) and isinstance(wanted, Mapping)):
        return {}
    names = (*_FORBID_REPEATS, "max_attempts")  # a handler's own forbids repeats, unlike a queue's
    ones = {name: _ones(policy, wanted.get(name, {}), names) for name, policy in policies.items()}
    return {name: policy for name, policy in ones.items() if policy}


def _is_hidden(target: object) -> bool:
    return isinstance(target, Mapping) and target["queue"] == _REDACTED


def _ones(stored: object, given: object, names: tuple[str, ...]) -> Row:
    if not (isinstance(stored, Mapping) and isinstance(given, Mapping)):
        return {}
    return {name: 1 for name in names if stored.get(name) == 1 and name not in given}
