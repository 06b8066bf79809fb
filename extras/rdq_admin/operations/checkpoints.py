"""Reads and checks checkpoints. They stay JSON text throughout, so that no number loses a digit."""

import json
from typing import Any, Final
from uuid import UUID

from rdq_admin.operations.parsing import exponents
from rdq_admin.operations.parsing.payloads import check_json, check_storable
from rdq_admin.operations.statements import Statement, select

MOST_BYTES: Final = 64 * 1024
"""The limit of ``rdq.save_checkpoint``, which measures the value as ``jsonb`` writes it."""
# Escapes and white space make a text longer than what is stored. Up to this length, SQL decides.
_MOST_CHARACTERS: Final = 8 * MOST_BYTES
NONE: Final[dict[str, Any]] = {
    "checkpoint": None,
    "saved_at": None,
    "attempt_no": None,
    "redacted": False,
}
"""Stands for the row of `read` if a task has no checkpoint."""


class TooLargeError(ValueError):
    """A checkpoint is so far over the limit that it is not sent."""

    def __init__(self) -> None:
        super().__init__(f"it is larger than the limit of {MOST_BYTES} bytes")


def read(task_id: UUID) -> Statement:
    """Return the row of ``rdq.checkpoint``, with the value as text."""
    columns = "checkpoint::text, saved_at, attempt_no, redacted from "
    return select(columns, "checkpoint", {"task_id": task_id})


def check(text: str) -> None:
    """Refuse what PostgreSQL cannot parse, because it would quote the text in its log.

    :raises ValueError: with a cause that does not quote it.
    """
    if len(text) > _MOST_CHARACTERS:
        raise TooLargeError
    try:
        check_json(text)
    except json.JSONDecodeError as error:
        raise ValueError(f"it is not JSON: {error}") from None
    if exponents.measured(text)[1] > exponents.MOST_DIGITS:
        raise TooLargeError
    check_storable(text)


def author(attempt_no: int | None) -> str:
    """Say who has saved a checkpoint."""
    return "an operator or an import" if attempt_no is None else f"attempt {attempt_no}"
