"""Reads JSON from clients, and writes JSON and NDJSON for them."""

import json
from collections.abc import Iterable
from typing import Any, Final

import msgspec
from msgspec import Struct
from starlette.responses import Response

from rdq_admin.operations.parsing import files
from rdq_admin.operations.parsing.pairs import conflicts
from rdq_server.api.spellings import lenient
from rdq_server.core import exact_json, jsonb_guard, large_json
from rdq_server.core.parameters import checked_patch
from rdq_server.http.problems import Problem

JSON: Final = "application/json"
NDJSON: Final = "application/x-ndjson"


def invalid(detail: str) -> Problem:
    """Return the answer to a request that does not fit the contract."""
    return Problem(400, detail, "GET /v1/openapi.json describes what is accepted.", code="RD002")


def unmarked(body: bytes) -> bytes:
    """Return a body of JSON or NDJSON as UTF-8 without a byte order mark, or raise a 400."""
    if body[:2].isascii() and b"\0" not in body[:2]:
        return body
    try:
        return files.decoded(body).encode()
    except ValueError as error:
        raise invalid(f"the body cannot be read: {error}") from None


def decoded(text: bytes | msgspec.Raw, shape: Any) -> Any:
    """Read JSON from a client as the given type, or raise a 400."""
    try:
        return msgspec.json.decode(str(text, "utf-8"), type=shape)
    except UnicodeError:
        raise invalid("the JSON is not valid UTF-8") from None
    except RecursionError:
        raise invalid("the JSON is nested too deeply") from None
    except (msgspec.DecodeError, ValueError) as error:
        raise invalid(str(error)) from None


class _WithPayload(Struct):
    payload: msgspec.Raw = msgspec.field(default_factory=msgspec.Raw)


class _WithPatch(Struct):
    patch: msgspec.Raw = msgspec.Raw(b"null")


async def decoded_body(text: bytes, shape: Any) -> Any:
    """Do what `decoded` does, for an object of any size, without holding up other requests."""
    if len(text) > jsonb_guard.MOST_VALUES:
        await jsonb_guard.check_body(text, bytes(decoded(text, _WithPayload).payload))
    await large_json.give_way(len(text))
    if (
        hasattr(shape, "patch")
        and (patch := str(decoded(text, _WithPatch).patch, "utf-8")) != "null"
    ):
        checked_patch(patch)  # a dict would hide a member that comes twice
    body = decoded(text, lenient(shape))
    await large_json.give_way(len(text))
    if hasattr(body, "fingerprint"):
        # A filter. Other bodies have payloads or are too frequent to be parsed twice.
        for name in conflicts(json.loads(text, object_pairs_hook=list, parse_int=str)):
            raise invalid(f"{name!r} is given twice")
    return body


def payload_bytes(written: bytes, binary: bytes | None) -> bytes | None:
    """Return the bytes that `payload` or `payload_base64` stands for, or None without either."""
    if written in (b"", b"null"):
        return binary
    if binary is not None:
        raise invalid("give either payload or payload_base64")
    return decoded(written, str).encode() if written.startswith(b'"') else written


def answer(content: object, status: int = 200, **headers: str) -> Response:
    """Answer with JSON."""
    return Response(exact_json.encode(content), status, headers, JSON)


def lines(items: Iterable[object]) -> bytes:
    """Return NDJSON. A line break inside raw JSON can only be white space, and is replaced."""
    return b"".join(b" ".join(exact_json.encode(item).splitlines()) + b"\n" for item in items)
