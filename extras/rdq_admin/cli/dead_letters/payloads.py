"""Reads the payloads and patches that people type or save."""

import click

from rdq_admin.cli.exits import CommandError
from rdq_admin.operations.parsing import files
from rdq_admin.operations.parsing.patches import read_patch
from rdq_admin.operations.parsing.payloads import (
    MOST_BYTES,
    check_json,
    is_json,
    is_utf8,
    text_or_bytes,
)


def read_payload(name: str) -> str | bytes:
    """Return the content of a file, or of standard input for ``-``."""
    shown = "standard input" if name == "-" else name
    try:
        with click.open_file(name, "rb") as file:
            content = files.read(file, MOST_BYTES)
    except OSError as error:
        raise CommandError(f"{shown}: cannot be read: {error.strerror}") from error
    except ValueError as error:
        raise CommandError(
            f"{shown}: {error}, the most that any queue takes; nothing was changed",
            hint="Store the data elsewhere, and let the payload refer to it.",
        ) from error
    if not content:
        raise CommandError(
            f"{shown} is empty; nothing was changed",
            hint="If the payload is meant to be empty, give '' instead of a file.",
        )
    return text_or_bytes(content)


def as_type(payload: str | bytes, content_type: str) -> str | bytes:
    """Return text as UTF-8 without a byte order mark, and anything else byte for byte.

    :raises CommandError: if the payload is not what its type says.
    """
    what = "UTF-8 text"
    saved = payload.encode(errors="surrogateescape") if isinstance(payload, str) else payload
    try:
        if is_utf8(content_type):
            payload = text_or_bytes(files.decoded(saved).encode())
        what = "JSON"
        if is_json(content_type):
            check_json(payload)
    except ValueError as error:
        raise CommandError(
            f"the payload is not {what}: {error}; nothing was changed",
            hint=f"If it is not meant to be {what}, set another type with --content-type.",
        ) from error
    return payload


def patch(text: str) -> str:
    """Read a JSON merge patch, as the type of a parameter."""
    try:
        return read_patch(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error
