"""The names that the database accepts for queues and handlers."""

import re
from typing import Final

NAME: Final = re.compile(r"[a-z0-9][a-z0-9._-]{0,239}")


def check_name(kind: str, name: str | None) -> None:
    """Raise a `ValueError` unless a queue or handler can have this name."""
    if name is None or not NAME.fullmatch(name):
        raise ValueError(
            f"{name!r} is not the name of a {kind}: 1 to 240 of a-z, 0-9, dot, underscore and"
            " hyphen, beginning with a letter or a digit"
        )
