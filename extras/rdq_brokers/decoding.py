"""Where a decoded record is kept: its JSON is the payload, and its bytes are in the origin.

Such an origin has the version 2, so an older intake refuses it, and does not send the JSON.
"""

from base64 import b64encode
from dataclasses import replace
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final

import orjson

from rdq_brokers import formats
from rdq_brokers.adapter import DoesNotFit, Source
from rdq_brokers.letters import Message

if TYPE_CHECKING:
    from rdq_brokers.schemas.records import Records

RAW: Final = 1
DECODED: Final = 2
_LOST: Final = "\ufffd".encode()
_OWN: Final = ("decoded_key", "record", "digest")


def records_of(source: Source) -> "Records | None":
    """Return what decodes a source's records, if it has a registry. That imports the extra."""
    if not source.registry:
        return None
    from rdq_brokers.schemas.records import Records

    return Records(source.registry)


def stored(
    records: "Records | None", message: Message, origin: dict[str, Any], topic: str | None
) -> tuple[bytes, dict[str, str]]:
    """Return a message's payload and what its task's headers say of it, and add to its origin."""
    body = message.body or b""
    if records is None:
        return body, {}
    decoded = records.decode(message, topic)
    # Such bytes may well decode, to wrong numbers, which an edit would then send on.
    if (
        decoded.value
        and body.count(_LOST) > decoded.value.count(_LOST)
        and formats.is_mangled(body)
    ):
        return body, {"undecoded": "it looks like binary data that was converted to text"}
    if decoded.key:
        origin["decoded_key"] = decoded.key.decode()
    if decoded.value:
        digest = sha256(decoded.value).hexdigest()
        origin.update(version=DECODED, record=body.decode("latin-1"), digest=digest)
    return decoded.value or body, decoded.summary


def restored(
    records: "Records | None",
    message: Message,
    origin: dict[str, Any],
    is_edited: bool,
    topic: str | None,
) -> bool:
    """Turn a message whose body is its task's payload into the record; say if that is edited.

    :raises DoesNotFit, RegistryDown:
    """
    if origin["version"] == RAW:
        if records and is_edited:
            records.check(message, topic)
        return is_edited
    json, message.body = message.body or b"", origin["record"].encode("latin-1")
    # By the payload itself, because an export may have been changed before its import.
    if sha256(json).hexdigest() == origin["digest"]:
        return False
    if records is None:
        raise DoesNotFit("the source has no registry, so an edit cannot be encoded")
    message.body = records.encode(replace(message), json, topic)
    return True


def comeback(
    records: "Records | None",
    message: Message,
    origin: dict[str, Any],
    payload: bytes,
    topic: str | None,
) -> dict[str, str]:
    """Return the payload and origin with which a message would come back, if those are others."""
    if records is None and origin.keys().isdisjoint(_OWN) and (message.body or b"") == payload:
        return {}
    anew = {name: value for name, value in origin.items() if name not in _OWN} | {"version": RAW}
    json, _ = stored(records, message, anew, topic)
    if (json, anew) == (payload, origin):
        return {}
    return {"payload": b64encode(json).decode(), "origin": b64encode(orjson.dumps(anew)).decode()}
