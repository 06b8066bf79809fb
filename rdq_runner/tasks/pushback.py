"""Reads how long a gRPC server has asked its client to wait."""

import re
from typing import Any, Final

_TRAILER: Final = "grpc-retry-pushback-ms"
_DETAILS: Final = "grpc-status-details-bin"
# A google.rpc.RetryInfo among the details of a status, with the seconds and nanoseconds of its
# delay as varints. An application that calls with grpcio need not have the classes to decode it.
_RETRY_INFO: Final = re.compile(
    rb"/google\.rpc\.RetryInfo\x12.\x0a."
    rb"(?:\x08([\x80-\xff]{0,5}[\0-\x7f]))?(?:\x10([\x80-\xff]{0,4}[\0-\x7f]))?",
    re.DOTALL,
)


def milliseconds(call: Any) -> float | None:
    """Return the pushback of a failed call, if any. A negative one asks for no retry."""
    trailers = dict(iter(call.trailing_metadata() or ()))
    if (given := trailers.get(_TRAILER)) is not None:
        return float(given) if str(given).isdecimal() else -1
    if found := _RETRY_INFO.search(trailers.get(_DETAILS, b"")):
        seconds, nanoseconds = map(_varint, found.groups(b""))
        return seconds * 1e3 + nanoseconds / 1e6
    return None


def _varint(encoded: bytes) -> int:
    return sum((byte & 0x7F) << 7 * place for place, byte in enumerate(encoded))
