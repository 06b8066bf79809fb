"""Reads the JSON merge patches (RFC 7396) that people type."""

import json
import re
from collections import Counter
from typing import Any, Final

from rdq_admin.operations.limits import MOST_PATCH_LEVELS
from rdq_admin.operations.parsing import exponents
from rdq_admin.operations.parsing.payloads import check_json, check_storable

_ADVICE: Final = 'name only the members that change, as in {"currency": "EUR"}'


def read_patch(text: str) -> str:
    """Return the text of a patch, with its numbers as they are written.

    :raises ValueError: with the cause, if it is no patch or would not do what it seems to say.
    """
    text = text.removeprefix("\ufeff")  # as in --patch "$(cat FILE)"
    try:
        check_json(text, MOST_PATCH_LEVELS)
    except json.JSONDecodeError as error:
        raise ValueError(f"it is not JSON: {error}; {_remedy(text, error.pos)}") from None
    except ValueError as error:
        raise ValueError(f"it is not JSON: {error}") from None
    if exponents.measured(text)[1] > exponents.MOST_DIGITS:
        raise ValueError(f"it has {exponents.TOO_LARGE}")
    patch = json.loads(text, parse_int=float, object_pairs_hook=_members)
    if _is_json_patch(patch):
        raise ValueError(f"it is a JSON Patch, and rdq takes a merge patch: {_ADVICE}")
    if not isinstance(patch, dict):
        raise ValueError(f"it is no JSON object, and would replace the whole payload; {_ADVICE}")
    check_storable(text)
    return text


def _remedy(text: str, position: int) -> str:
    if re.match("['«»\u2018-\u201f]", text[position:]):
        return "JSON takes only straight double quotes"
    return _ADVICE


def _members(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    for name, count in Counter(name for name, _ in pairs).items():
        if count > 1:
            raise ValueError(f"it has the member {name[:60]!r} twice, and only one would count")
    return dict(pairs)


def _is_json_patch(patch: Any) -> bool:
    """Whether it is a list of the operations of RFC 6902, or one that sets a value."""
    match patch:
        case [{"op": str(), "path": str()}, *_]:
            return True
        case {"op": "add" | "replace", "path": str(path), "value": _}:
            return len(patch) == 3 and path.startswith("/")
    return False
