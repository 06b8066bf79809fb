"""Signs callbacks as Standard Webhooks specifies ("Signature scheme").

The reference library can sign only text, but a payload may be any bytes. The tests verify the
signatures with the reference library.
"""

import base64
import binascii
import hmac
import re
from collections.abc import Iterable, Mapping
from datetime import datetime
from functools import lru_cache
from hashlib import sha256
from typing import Final

_REFERENCE: Final = "env:"
_PREFIX: Final = "whsec_"
_CACHED_KEYS: Final = 1024

# Standard Webhooks, "Signature scheme": from 24 bytes to 64.
LEAST_KEY_BYTES: Final = 24


class SecretError(Exception):
    """This process has no valid secret for an endpoint; the message contains no secret."""


def keys(reference: str, environment: Mapping[str, str]) -> list[bytes]:
    """Return the keys in the variable that a reference ``env:NAME`` names.

    The variable contains a secret: ``whsec_`` and base64. While a secret is being replaced, it can
    contain both, separated by a space. Receivers accept a request if any of its signatures is
    valid.

    Whoever configures an endpoint chooses the variable, and could name one with a password. A
    signature made with it would help to guess the password. Therefore only secrets of this form are
    used, and the error does not reveal whether the variable exists.

    :raises SecretError: if the variable does not exist, or contains anything but secrets.
    """
    name = reference.removeprefix(_REFERENCE)
    if name == reference:
        raise SecretError("the secret of the endpoint is not a reference env:NAME")
    found = [_key(secret) for secret in environment.get(name, "").split()]
    if not found or not all(found):
        raise SecretError(
            f"the variable {name} does not contain a valid secret: whsec_, followed by at least"
            f" {LEAST_KEY_BYTES} bytes in base64"
        )
    return found


def within(environment: Mapping[str, str], prefixes: Iterable[str]) -> Mapping[str, str]:
    """Return the variables whose names begin with one of the prefixes; all if there is no prefix.

    :param prefixes: each may contain several, separated by commas or spaces.
    """
    beginnings = tuple(re.split(r"[\s,]+", ",".join(prefixes).strip(", \t\n")))
    if beginnings == ("",):
        return environment
    return {name: value for name, value in environment.items() if name.startswith(beginnings)}


def sign(keys: list[bytes], message_id: str, sent_at: datetime, payload: bytes) -> dict[str, str]:
    """Return the headers that identify and sign a message; without keys, it is not signed."""
    timestamp = str(int(sent_at.timestamp()))
    signed = b".".join((message_id.encode(), timestamp.encode(), payload))
    signatures = (_signature(key, signed) for key in keys)
    fields = {"webhook-id": message_id, "webhook-timestamp": timestamp}
    if keys:
        fields["webhook-signature"] = " ".join(f"v1,{signature}" for signature in signatures)
    return fields


def _signature(key: bytes, signed: bytes) -> str:
    signer = _signer(key).copy()
    signer.update(signed)
    return base64.b64encode(signer.digest()).decode()


@lru_cache(maxsize=_CACHED_KEYS)
def _signer(key: bytes) -> hmac.HMAC:
    # To set one up takes OpenSSL longer than to sign a usual payload.
    return hmac.new(key, digestmod=sha256)


@lru_cache(maxsize=_CACHED_KEYS)
def _key(secret: str) -> bytes:
    """Return the key of a secret; it is empty if the secret is invalid."""
    encoded = secret.removeprefix(_PREFIX)
    try:
        # The reference library is less strict: it accepts any text as a key.
        key = base64.b64decode(encoded + "=" * (-len(encoded) % 4), validate=True)
    except binascii.Error, ValueError:
        return b""
    return key if encoded != secret and len(key) >= LEAST_KEY_BYTES else b""
