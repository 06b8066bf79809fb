"""Refuses the options of a guarded call that ``rdq._check_task`` would refuse.

The database sees them only when the call has failed, and could then not store it.
"""

import json
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

_MOST_ATTEMPTS: Final = 10_000
_MOST_KEY_BYTES: Final = 65_536
_LONGEST_VERSION: Final = 240
_MOST_HEADER_BYTES: Final = 16_384

# The spellings that PostgreSQL reads.
_DIGITS: Final = "[0-9a-fA-F]{4}(?:-?[0-9a-fA-F]{4}){7}"
_UUID: Final = re.compile(rf"{_DIGITS}|\{{{_DIGITS}\}}")
_CONTENT_TYPE: Final = re.compile("[ -~]{1,240}")
_UNSTORABLE: Final = re.compile(r"[\x00\ud800-\udfff]")


def check_options(fields: Mapping[str, Any]) -> None:
    """Raise a `ValueError` for the first fault in the parameters of a `Submission`."""
    for fault in _faults(fields):
        raise ValueError(fault)


def _faults(fields: Mapping[str, Any]) -> Iterator[str]:
    if (task_id := fields["task_id"]) is not None and not _UUID.fullmatch(task_id):
        yield "task_id is not a UUID; derive one from your id with uuid.uuid5"
    if (attempts := fields["max_attempts"]) is not None and not _is_attempts(attempts):
        yield f"max_attempts is {attempts!r}; give 1 to {_MOST_ATTEMPTS}"
    for name in ("dedupe_key", "lane", "handler_version"):
        if (text := fields[name]) is None:
            continue
        if _UNSTORABLE.search(text):
            yield f"{name} has a NUL or a lone surrogate, which PostgreSQL cannot store"
        elif name == "handler_version":
            if len(text) > _LONGEST_VERSION:
                yield f"handler_version is longer than {_LONGEST_VERSION} characters"
        elif not 0 < (size := len(text.encode())) <= _MOST_KEY_BYTES:
            yield f"{name} has {size} bytes; give 1 to {_MOST_KEY_BYTES}, or None"
    if not (isinstance(kind := fields["content_type"], str) and _CONTENT_TYPE.fullmatch(kind)):
        yield "content_type is not valid; give a media type such as application/json"
    if fields["headers"]:
        yield from _faults_of_headers(fields["headers"])


def _is_attempts(value: Any) -> bool:
    try:
        return 1 <= int(value) <= _MOST_ATTEMPTS
    except TypeError, ValueError, OverflowError:
        return False


def _faults_of_headers(headers: Mapping[str, str | None]) -> Iterator[str]:
    for name, value in headers.items():
        if value is None:
            yield f"headers[{name!r}] is None; leave it out"
        elif _UNSTORABLE.search(f"{name}{value}"):
            yield f"headers[{name!r}] has a NUL or a lone surrogate, which PostgreSQL cannot store"
        elif isinstance(name, str) and name.startswith("rdq."):
            yield f'headers has the key {name!r}, but those that begin with "rdq." are reserved'
    if len(json.dumps(headers, ensure_ascii=False).encode()) > _MOST_HEADER_BYTES:
        yield f"headers are larger than {_MOST_HEADER_BYTES} bytes; move the data into the payload"
