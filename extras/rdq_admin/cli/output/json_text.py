"""Results as JSON, for programs."""

import json
import re
from base64 import b64encode
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, Final
from uuid import UUID, uuid4

from rdq_runner.text.storable import Json
from rdq_runner.text.terminal import is_visible

_NOT_PLAIN_ASCII: Final = re.compile(r"[^ -~]")
# The module json cannot pass a text through, so a `Verbatim` travels as a string that begins with
# this mark. It is random, so that no stored text has it.
_MARK: Final = uuid4().hex
_MARKED: Final = re.compile(f'"{_MARK}([0-9a-f]+)"')


class Verbatim(str):
    """JSON on one line, which is printed as it is, so that its numbers keep their digits."""


def json_text(value: Any, *, indent: int | None = None) -> str:
    """Return a value as JSON.

    Times are ISO 8601 in UTC, intervals are seconds, bytes are base64. Control characters are
    escaped, so that the text is safe to print in a terminal.
    """
    text = json.dumps(_converted(value), ensure_ascii=False, indent=indent)
    text = _MARKED.sub(lambda found: bytes.fromhex(found[1]).decode(), text)
    return _NOT_PLAIN_ASCII.sub(lambda found: _escape(found.group()), text)


def _converted(value: Any) -> Json:
    match value:
        case Verbatim():
            return _MARK + value.encode().hex()
        case datetime():
            return value.astimezone(UTC).isoformat()
        case timedelta():
            return value.total_seconds()
        case UUID():
            return str(value)
        case bytes():
            return b64encode(value).decode()
        case Mapping():
            return {str(key): _converted(item) for key, item in value.items()}
        case list() | tuple():
            return [_converted(item) for item in value]
        case None | bool() | int() | float() | str():
            return value
    return str(value)


def _escape(character: str) -> str:
    # json.dumps has escaped every newline within a string; the others are its indentation.
    if character == "\n" or is_visible(character):
        return character
    return json.dumps(character)[1:-1] if ord(character) != 0x7F else "\\u007f"
