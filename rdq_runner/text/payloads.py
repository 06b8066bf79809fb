"""Tells what kind of content a payload has."""

import re


def text_or_bytes(payload: bytes) -> str | bytes:
    """Return a payload as text if PostgreSQL and an editor can handle it as text."""
    try:
        text = payload.decode()
    except UnicodeDecodeError:
        return payload
    return payload if "\0" in text else text


def is_json(content_type: str) -> bool:
    """Whether payloads of this content type are JSON, such as ``application/problem+json``."""
    # "+json" is the suffix of RFC 6839, section 3.1.
    return (
        re.fullmatch(r"(application/|text/)?(\S+\+)?json\s*(;.*)?", content_type.lower())
        is not None
    )
