"""Reads the dead letters that a consumer's own code writes: with headers, or in a JSON envelope.

The usual names are known in any spelling, so `original_topic` is also `x-originalTopic`. A source's
`fields` name others: a header, or a path such as `$.failure.text`. No content makes this raise.
"""

import json
import re
from base64 import b64decode
from contextlib import suppress
from functools import lru_cache, reduce
from typing import Final

from rdq_brokers.adapter import Source
from rdq_brokers.formats import Headers, decimal, text
from rdq_brokers.letters import MARKER, Failure, Message
from rdq_runner.text import storable

_ERROR: Final = "(error|err|exception|failure)"
_FORMER: Final = "(original|origin|orig|source|failed|dlq)"
# For each part, the names that only a dead letter has, and those that a message may have itself.
# "ignore" is what changes with each failure, and would make a comeback look like another message.
_NAMES: Final = {
    "type": (f"{_ERROR}(type|class|name|kind)", ""),
    "message": (f"{_ERROR}(message|msg|reason|text|description)?|(dlq|deadletter)reason", "reason"),
    "stack": (f"{_ERROR}?(stacktrace|traceback)|{_ERROR}(stack|trace)", "stack"),
    "origin": (f"{_FORMER}(topic|queue)", "topic|queue"),
    "group": (f"{_FORMER}?consumergroup(id)?", ""),
    "partition": (f"{_FORMER}partition", "partition"),
    "offset": (f"{_FORMER}offset", "offset"),
    "ignore": (f"({_ERROR}|{_FORMER}|deadlettered)(at|time|timestamp)", "timestamp|time|ts"),
    "body": (
        f"{_FORMER}(message|payload|value|body|data|event|record)|original",
        "payload|value|body|data|event|record|message",
    ),
    "key": (f"{_FORMER}key", "key"),
    "headers": (f"{_FORMER}headers", "headers"),
}
FIELDS: Final = (*_NAMES, "body_base64")
CONTENT: Final = ("body", "body_base64", "key", "headers")
_OF_ERROR: Final = {
    "name": "type",
    "type": "type",
    "message": "message",
    "stack": "stack",
    "traceback": "stack",
}
_FAILURE: Final = ("type", "message", "stack")
# What KafkaJS puts into each message.
_OF_RECORD: Final = re.compile(
    "key|value|headers|partition|offset|timestamp|size|"
    "attributes|magicByte|batchContext|isControlRecord"
)
_TYPED: Final = re.compile(r"([\w.$]{0,200}(?:Error|Exception|Timeout))(?:: |\(|$)")
_MENTIONS_ERROR: Final = re.compile(f"{_ERROR}|reason|trace", re.I)
_BETWEEN: Final = re.compile(r"[\s:,]*")
_DECODER: Final = json.JSONDecoder()


def read(source: Source, headers: Headers, failure: Failure, message: Message) -> dict[str, str]:
    """Move what the consumer has added from `message` to `failure`.

    Returns the fields of an envelope that belong to neither, and the marker if that was in it.
    """
    parts = _from_headers(source, headers, message)
    rest: dict[str, str] = {}
    if source.fields or failure.type is None:
        with suppress(ValueError, TypeError, LookupError, RecursionError):
            wrapped, rest = _from_envelope(source, message, parts, may_guess=failure.type is None)
            parts = wrapped | parts | {n: v for n, v in wrapped.items() if n in source.fields}
    said = {part: found for part, value in parts.items() if (found := text(value))}
    typed = _TYPED.match(said.get("message", "")) or _TYPED.match(said.get("stack", ""))
    failure.type = said.get("type") or (typed[1] if typed else failure.type)
    for part in said.keys() & {"message", "stack", "origin", "group"}:
        setattr(failure, part, said[part])
    for part in said.keys() & {"partition", "offset"}:
        setattr(failure, part, decimal(said[part]))
    if source.broker == "sqs" and failure.origin:
        failure.origin = re.split("[/:]", failure.origin)[-1]  # of a URL or an ARN
    return rest


@lru_cache(maxsize=4096)
def _meaning(name: str) -> tuple[str | None, bool]:
    """Return the part that a name usually stands for, and whether only dead letters have it."""
    plain = re.sub("^x[-_]|[-_. ]", "", name.lower())
    for part, (sure, possible) in _NAMES.items():
        if re.fullmatch(f"(dlq|dlt)?({sure})", plain):
            return part, True
        if plain and re.fullmatch(possible, plain):
            return part, False
    return None, False


def _from_headers(source: Source, headers: Headers, message: Message) -> dict[str, object]:
    meanings = [(name, *_meaning(name[:50])) for name, _ in message.headers]
    usual = [(name, part, sure) for name, part, sure in meanings if part and part not in CONTENT]
    names = {part: name for name, part, sure in usual if sure and part not in source.fields}
    # `source_topic` alone may be the producer's, as when it has copied the record from there.
    is_letter = source.fields or names.keys() & {"type", "message", "stack"}
    if not (is_letter or "orig" in names.get("origin", "").lower()):
        return {}
    names |= {p: n for p, n in source.fields.items() if p != "ignore" and n in headers}
    own = {*names.values(), *source.fields.get("ignore", ())}
    own |= {name for name, part, sure in usual if sure and part == "ignore"}
    if source.broker != "redis":  # an entry is never rewritten
        message.headers = [header for header in message.headers if header[0] not in own]
    names = {part: name for name, part, _ in usual if part not in source.fields} | names
    values = {part: headers.get(name) for part, name in names.items()}
    return {part: str(v) if isinstance(v, int) else v for part, v in values.items()}


def _from_envelope(
    source: Source, message: Message, said: dict[str, object], *, may_guess: bool
) -> tuple[dict[str, object], dict[str, str]]:
    """Unwrap a message. It is changed only at the end, so what raises leaves it whole."""
    whole = (message.body or b"").decode()
    if not (source.fields or _MENTIONS_ERROR.search(whole)):
        return {}, {}
    json.loads(whole)  # or what follows the object would be lost
    rest, found = members(whole), {}
    paths = {p: path for p, path in source.fields.items() if p != "ignore" and path[0] == "$"}
    for part, path in paths.items():
        with suppress(KeyError):
            found[part] = reduce(lambda raw, name: members(raw)[name], path.split(".")[1:], whole)
    for path in [*paths.values(), *source.fields.get("ignore", ())]:
        rest.pop(path.removeprefix("$."), None)
    # `message` is last: beside another body, it is that of the error.
    names = {}
    for name in sorted(rest, key=lambda name: (not _meaning(name[:50])[1], name == "message")):
        usual = _meaning(name[:50])[0]
        usual = "message" if name == "message" and "body" in found else usual
        if usual == "ignore" or (usual and usual not in found and usual not in paths):
            found[usual], names[usual] = rest.pop(name), name
    content = _bytes(found.get("body"))
    # An application's own message may have an error and data, too.
    errors = {
        _bytes(found[part])
        for part in _FAILURE
        if _meaning(names.get(part, ""))[1] and found[part][0] in '"{' and json.loads(found[part])
    }
    # If the headers have the failure, another error in the body is the application's.
    in_headers = {text(said.get(part)) for part in _FAILURE} - {None}
    is_ours = not in_headers or not in_headers.isdisjoint(map(text, errors))
    has_shape = "origin" in found or (not rest and (content or b"")[:1] == b"{")
    looks_wrapped = (
        may_guess
        and errors
        and "body" in names
        and (_meaning(names["body"])[1] or (is_ours and has_shape))
    )
    if paths.get("body") == "$" or not (
        looks_wrapped or paths.keys() & found.keys() & {"body", "body_base64"}
    ):
        return {part: _bytes(found.get(part)) for part in paths}, {}

    if error := members(found.get("message", "")):
        found |= {p: error[n] for n, p in _OF_ERROR.items() if n in error and p not in paths}
    if (record := members(found.get("body", ""))).keys() >= {"key", "value", "offset"}:
        found |= {n: record[n] for n in ("key", "headers", "partition", "offset") if n in record}
        rest |= {n: raw for n, raw in record.items() if not _OF_RECORD.fullmatch(n)}
        content = _bytes(record["value"])
    if "body_base64" in found:
        content = b64decode(_bytes(found["body_base64"]) or b"", validate=True)
    inner = {
        n.encode().decode(): _bytes(raw) for n, raw in members(found.get("headers", "")).items()
    }
    # Only Kafka's headers are plain bytes, and only its key is the application's to choose.
    restored = {"key", "headers" if inner else ""} if source.broker == "kafka" else set()
    rest |= {part: found[part] for part in ("key", "headers") if part in found.keys() - restored}
    rest = {storable.text(name): raw for name, raw in rest.items()}
    if marker := text(inner.pop(MARKER, None) or _bytes(rest.pop(MARKER, None))):
        rest[MARKER] = marker
    parts = {part: _bytes(raw) for part, raw in found.items()}
    message.body = content
    if restored:
        message.key = parts.get("key", message.key)
        present = dict(message.headers)
        message.headers = [*message.headers, *(h for h in inner.items() if h[0] not in present)]
    return {part: value for part, value in parts.items() if part not in CONTENT}, rest


def members(raw: str) -> dict[str, str]:
    """Cut a JSON object into its values as they are written, since parsing changes numbers."""
    raw, pieces, at = raw.lstrip(), [], 1
    while raw[:1] == "{" and raw[start := _BETWEEN.match(raw, at).end()] != "}":  # type: ignore[union-attr]
        at = _DECODER.raw_decode(raw, start)[1]
        pieces.append(raw[start:at])
    return {str(json.loads(n)): v for n, v in zip(pieces[::2], pieces[1::2], strict=True)}


def _bytes(raw: str | None) -> bytes | None:
    """Return what a JSON value stands for: a text, a Buffer of Node.js, or else itself."""
    match json.loads(raw or "null"):
        case None:
            return None
        case str(value):
            return value.encode()
        case {"type": "Buffer", "data": list(numbers)}:
            return bytes(numbers)
    return str(raw).encode()
