"""Takes durations, times, ids and words as people type them, where the contract refuses them.

Each name has one meaning in the whole API, so the name tells the reader. A request in the
contract's own form never gets here.
"""

from collections.abc import Callable
from math import isfinite
from typing import Any, Final

import msgspec

from rdq_admin.operations.filter_keys import WORDS
from rdq_admin.operations.parsing import ids, times


def _time(text: str) -> str:
    typed = times.moment(text)
    if not (typed.at and typed.is_zoned):
        raise ValueError("a time needs its date and its zone, as in 2030-01-31T12:00:00Z")
    return typed.at.isoformat()


def _seconds(text: str) -> float:
    if not isfinite(seconds := times.seconds(text)):
        raise ValueError("it is not finite")
    return int(seconds) if seconds.is_integer() else seconds


_READERS: Final[dict[str, Callable[[str], object]]] = {
    **dict.fromkeys(("since", "until", "run_at", "give_up_at"), _time),
    **dict.fromkeys(("delay", "retry_after", "lease", "spare", "wait"), _seconds),
    **dict.fromkeys(("spread", "bucket"), _seconds),
    **dict.fromkeys(("task_id", "run_id", "redrive_id"), ids.whole_id),
    **dict.fromkeys(("fingerprint", "fingerprints"), lambda text: ids.digits(text) or text),
    **dict.fromkeys((*WORDS, "state", "status"), str.upper),
    "verb": str.lower,
}


def respelled(name: str, given: Any) -> Any:
    """Return a parameter, or a dict of them, in the form of the contract.

    :raises ValueError: with the name and the cause, if a text cannot be read.
    """
    if isinstance(given, dict):
        return {key: _read(key, value) for key, value in given.items()}
    return _read(name, given)


def respelled_json(text: str) -> bytes:
    """Do the same for the members of a JSON object. All others keep their bytes."""
    members = msgspec.json.decode(text, type=dict[str, msgspec.Raw])
    texts = {
        name: msgspec.json.decode(value)
        for name, value in members.items()
        if name in _READERS and bytes(value).startswith(b'"')
    }
    return msgspec.json.encode(members | respelled("body", texts))


def _read(name: str, value: object) -> object:
    if isinstance(value, list):
        return [_read(name, item) for item in value]
    reader = _READERS.get(name.lower().removeprefix("rdq-").replace("-", "_"))
    try:
        return reader(value) if reader and isinstance(value, str) else value
    except ValueError as error:
        raise ValueError(f"{name} is not valid: {error}") from None
