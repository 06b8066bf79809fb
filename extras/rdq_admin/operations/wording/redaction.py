"""Tells those who see redacted errors what is withheld, why, and who sees it. SQL decides that."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

_MARK: Final = "rdq_redacted"
_LINE: Final = (
    "Errors may quote payloads, so {} are withheld."
    " Admins see them, as do inspectors in queues without redact."
)

OF_MESSAGES: Final = _LINE.format("the values in messages")
ONLY_WHAT_IS_SEEN: Final = "A search or a filter matches only what you see of an error."


def is_redacted(detail: object) -> bool:
    """Whether SQL has marked the detail of an attempt, whose whole error is then redacted."""
    return isinstance(detail, dict) and detail.get(_MARK) is True


def unmarked(detail: object) -> object:
    """Return a detail for people, or None if it has nothing but the mark."""
    if isinstance(detail, dict) and is_redacted(detail):
        return {key: value for key, value in detail.items() if key != _MARK} or None
    return detail


def of_attempts(attempts: Iterable[Mapping[str, Any]]) -> str | None:
    """Return the line for rows of ``rdq.history``, if one of them has a redacted error."""
    stacks = [
        attempt["stack"]
        for attempt in attempts
        if attempt["outcome"] != "SUCCEEDED" and is_redacted(attempt["detail"])
    ]
    if any(stacks):
        return _LINE.format("services' answers, values in messages and all but a stack's frames")
    return _LINE.format("stacks, services' answers and values in messages") if stacks else None
