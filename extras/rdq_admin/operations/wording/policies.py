"""Words the rows of ``rdq.handler_policies`` for people."""

from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Any, Final

from rdq_admin.operations.parsing import times

_SOURCES: Final = {
    "handlers": "the setting handlers",
    "code": "its code",
    "kept": "a ban that earlier code has declared",
    "implied": "its other values",
}


def worded(row: Mapping[str, Any], length: Callable[[timedelta], str]) -> dict[str, str]:
    """Return the handler, the setting, its value and where that comes from.

    :param row: with its value decoded.
    :param length: writes a length of time.
    """

    def text(value: object) -> str:
        if isinstance(value, list):
            return ", ".join(map(text, value))
        if isinstance(value, str):
            return length(times.duration(value))
        return "none" if value is None else f"{value:g}"

    return {
        "handler": row["handler"],
        "setting": row["setting"],
        "value": text(row["value"]),
        "from": _SOURCES[row["source"]],
    }
