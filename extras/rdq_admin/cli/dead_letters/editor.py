"""Opens a payload in the user's editor, and keeps the text if the edit cannot be used."""

import re
import shlex
import shutil
import tempfile
from codecs import BOM_UTF8
from collections.abc import Mapping
from pathlib import Path
from typing import Self
from uuid import UUID

import click
import psycopg

from rdq_admin.cli.exits import CommandError
from rdq_admin.operations.parsing import files
from rdq_runner.text.terminal import visible


class Draft:
    """A payload in a temporary file that only the user can read.

    When the ``with`` block ends, the file is deleted if `mark_used` was called or if nothing was
    edited. Otherwise it stays, and a message says how to use it. The folder is private too, because
    editors write backup copies beside the file, or replace it by a new one.

    :param name: of the file; its suffix tells the editor what the payload is.
    :param target: the options of the redrive, which the message repeats.
    """

    def __init__(
        self, task_id: UUID, payload: bytes, name: str, target: Mapping[str, object]
    ) -> None:
        self._task_id = task_id
        self._options = [
            f"--{option.replace('_', '-')}" + ("" if value is True else f"={value}")
            for option, value in target.items()
            if value
        ]
        self._payload = payload
        self._used = False
        try:
            self._folder = Path(tempfile.mkdtemp(prefix="rdq-"))
            self._file = self._folder / name
            self._file.touch(mode=0o600)
            self._file.write_bytes(payload)
        except OSError as error:
            raise CommandError(
                f"the file for the editor cannot be written: {error.strerror}; nothing was changed",
                hint="Set TMPDIR to use another folder.",
            ) from error

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        text = self._file.read_bytes() if self._file.exists() else b""
        if self._used or text in (b"", self._payload):
            shutil.rmtree(self._folder)
        else:
            self._file.chmod(0o600)
            words = [str(self._task_id), *self._options, "--payload-file", str(self._file)]
            command = f"rdq-runner dlq redrive {visible(shlex.join(words))}"
            ways = f"to use it: {command}"
            if isinstance(error, psycopg.Error) and error.diag.column_name == "keep_checkpoint":
                ways = (
                    f"to use it from the checkpoint: {command} --keep-checkpoint\n"
                    f"to use it and start over: {command} --clear-checkpoint"
                )
            click.echo(f"your text was kept; {ways}", err=True)

    def edit(self) -> bytes | None:
        """Open the editor and return the new text, or None if it was not changed.

        :raises CommandError: if the editor fails, or leaves no text.
        """
        try:
            click.edit(filename=str(self._file))
            saved = self._file.read_bytes()
        except click.ClickException as error:
            raise CommandError(
                f"{error.format_message()}; nothing was changed",
                hint="Set VISUAL or EDITOR to choose an editor, such as EDITOR=nano.",
            ) from error
        except ValueError as error:
            raise CommandError(
                f"VISUAL or EDITOR is not a valid command: {error}; nothing was changed"
            ) from error
        except OSError as error:
            raise CommandError(
                f"{self._file}: cannot be read: {error.strerror}; nothing was changed"
            ) from error
        if (text := as_typed(saved, self._payload)) != saved:
            self._file.write_bytes(text)
            if text == self._payload and saved != text + b"\n":
                click.echo(
                    "only the encoding or line endings differ, which editors change unasked; if you"
                    f" mean that: rdq-runner dlq redrive {self._task_id} --payload-file FILE",
                    err=True,
                )
        if self._payload and not text:
            raise CommandError(
                "the file is empty; nothing was changed",
                hint="If the payload is meant to be empty:"
                f" rdq-runner dlq redrive {self._task_id} --payload ''",
            )
        return None if text == self._payload else text

    def mark_used(self) -> None:
        """Note that the text has been stored, so that the file can be deleted."""
        self._used = True


def as_typed(saved: bytes, payload: bytes) -> bytes:
    """Undo what editors do unasked: another encoding, other line endings, a final newline."""
    try:
        text = BOM_UTF8 * payload.startswith(BOM_UTF8) + files.decoded(saved).encode()
    except ValueError:
        return saved  # the check of the payload says why
    if b"\r" not in payload and b"\n" not in text:
        text = text.replace(b"\r", b"\n")
    if text in (payload + b"\n", payload + b"\r\n") or _lines(text) == _lines(payload):
        return payload
    endings = set(re.findall(rb"\r\n?|\n", payload)) or {b"\n"}
    if endings in (
        {b"\n"},
        {b"\r\n"},
    ):  # mixed ones cannot be restored, and stay as they were saved
        text = re.sub(rb"\r?\n", endings.pop(), text)
    if payload.endswith(b"\n"):
        return text
    return re.sub(rb"\n\Z" if payload.endswith(b"\r") else rb"\r?\n\Z", b"", text)


def _lines(text: bytes) -> bytes:
    return text.replace(b"\r\n", b"\n").removesuffix(b"\n")
