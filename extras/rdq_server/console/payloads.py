"""Payloads as people read and type them. JSON is never parsed into numbers, so no digit changes."""

import re
from collections.abc import Iterator
from itertools import accumulate
from typing import Final, Literal

import msgspec

from rdq_runner.text.terminal import is_visible
from rdq_server.http.problems import Problem

MOST_SHOWN_BYTES: Final = 64 * 1024
"""A larger payload can only be downloaded."""

Notation = Literal["compact", "spaced", "text", "escaped"]
"""How a payload stands in a text area.

JSON on one line, `compact` or `spaced`, is indented for the edit and put back on one line after it.
`escaped` is for what a browser would change or hide: carriage returns, controls, and binary data.
"""

_ONE_LINE: Final[dict[Notation, int]] = {"compact": -1, "spaced": 0}
_MOST_LEVELS: Final = 16
_LEVELS: Final = {"{": 1, "[": 1, "}": -1, "]": -1}
_STRING: Final = r'"(?:[^"\\]|\\.)*"'
_TOKEN: Final = re.compile(
    rf'(?P<key>{_STRING}(?=:))|(?P<string>{_STRING})|(?P<value>[-+.\w]+)|[^-+.\w"]+'
)
_MOST_COLOURED: Final = 20_000
_PIECE: Final = re.compile(".{1,10000}", re.DOTALL)
_ESCAPE: Final = re.compile(rb"\\(\\|r|x[0-9a-fA-F]{2})?")
_ASCII: Final = re.sub(rb"[^ -~]", b".", bytes(range(256)))
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def indented(payload: bytes) -> str | None:
    """Return JSON with one value on each line, or None if it is not JSON."""
    try:
        flat = msgspec.json.format(payload, indent=0).decode()
    except ValueError, msgspec.DecodeError, RecursionError:
        return None
    levels = accumulate(_LEVELS.get(sign, 0) for sign in re.sub(_STRING, "", flat))
    # The indentation of a deeply nested document would be a thousand times its size.
    return flat if max(levels, default=0) > _MOST_LEVELS else msgspec.json.format(flat)


def tokens(text: str, is_json: bool = True) -> Iterator[tuple[str | None, str]]:
    """Split a text into pieces that no template cuts. Those of short JSON have a kind to colour."""
    pattern = _TOKEN if is_json and len(text) <= _MOST_COLOURED else _PIECE
    return ((token.lastgroup, token[0]) for token in pattern.finditer(text))


def hex_dump(payload: bytes) -> str:
    """Return offsets, bytes and ASCII, 16 bytes on each line."""
    lines = ((offset, payload[offset : offset + 16]) for offset in range(0, len(payload), 16))
    return "\n".join(
        f"{offset:04x}  {line.hex(' '):47}  {line.translate(_ASCII).decode()}"
        for offset, line in lines
    )


def check_json(text: bytes, hint: str) -> None:
    """Raise a 400 that names the line and the column, unless the text is JSON."""
    try:
        msgspec.json.format(text.decode(), indent=-1)
    except (ValueError, msgspec.DecodeError, RecursionError) as error:
        if isinstance(error, RecursionError):
            raise Problem(400, "this JSON is nested too deeply", hint) from None
        if isinstance(error, UnicodeDecodeError):
            why, offset = "a byte that is not UTF-8", error.start
        elif found := re.search(r": (.*) \(byte (\d+)\)", str(error)):
            why, offset = found[1], int(found[2])
        else:
            why, offset = "it ends too early", len(text.rstrip())
        lines = text[:offset].decode(errors="replace").split("\n")
        place = f"line {len(lines)}, column {len(lines[-1]) + 1}"
        raise Problem(400, f"this is not valid JSON: {why} in {place}", hint) from None


def patched(target: bytes, patch: bytes) -> bytes:
    """Preview a JSON merge patch (RFC 7396). The database applies it, also to what is hidden.

    It has no dry run for a patch, whose result would show what the queue redacts.
    """
    if not is_object(patch):
        return patch
    members = _members(target) if is_object(target) else {}
    for key, value in _members(patch).items():
        if bytes(value) == b"null":
            members.pop(key, None)
        else:
            members[key] = msgspec.Raw(patched(bytes(members.get(key, b"")), bytes(value)))
    return msgspec.json.encode(members)


def is_object(json: bytes) -> bool:
    """Whether valid JSON is an object."""
    return json.lstrip().startswith(b"{")


def notation_of(payload: bytes) -> Notation:
    """Return the most readable notation from which exactly these bytes come back."""
    if not all(map(_is_typeable, set(payload.decode(errors="surrogateescape")))):
        return "escaped"
    if indented(payload):
        for notation, indent in _ONE_LINE.items():
            if msgspec.json.format(payload, indent=indent) == payload:
                return notation
    return "text"


def written(payload: bytes, notation: Notation) -> str:
    """Return a payload as it stands in a text area."""
    if notation == "escaped":
        return "".join(map(_escaped, payload.decode(errors="surrogateescape")))
    json = indented(payload) if notation in _ONE_LINE else None
    return json or payload.decode(errors="backslashreplace")


def read(typed: str, notation: Notation) -> bytes:
    """Return the payload that a text area stands for. Browsers send each line break as CRLF."""
    # A byte order mark was pasted with the text of a file. The payload's own is shown as escapes.
    payload = typed.removeprefix("\ufeff").replace("\r\n", "\n").encode()
    if notation == "escaped":
        return _ESCAPE.sub(_unescaped, payload)
    if notation in _ONE_LINE and indented(payload):
        return msgspec.json.format(payload, indent=_ONE_LINE[notation])
    return payload


def _is_typeable(character: str) -> bool:
    return character in "\n\t" or is_visible(character)


def _escaped(character: str) -> str:
    if _is_typeable(character):
        return character.replace("\\", r"\\")
    if character == "\r":
        return r"\r"
    return "".join(rf"\x{byte:02x}" for byte in character.encode(errors="surrogateescape"))


def _unescaped(escape: re.Match[bytes]) -> bytes:
    if escape[1] is None:
        line = escape.string.count(b"\n", 0, escape.start()) + 1
        hint = r"Write \\ for a backslash, \r for a carriage return, and \x1b for any other byte."
        raise Problem(400, f"a backslash in line {line} begins no escape", hint)
    return {b"\\": b"\\", b"r": b"\r"}.get(escape[1]) or bytes([int(escape[1][1:], 16)])
