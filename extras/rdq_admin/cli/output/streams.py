"""Keeps output readable where the encoding lacks a character, and reports a full disk."""

import codecs
import errno
import io
import json
import os
import sys
from contextlib import suppress
from typing import Any, Final

import click

from rdq_admin.cli.exits import Exit

_ESCAPED: Final = "rdq.escaped"
_NO_ROOM: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO})


class Program(click.Group):
    """The command line. If its output cannot be written, it says so in one line."""

    def main(self, *arguments: Any, **options: Any) -> Any:
        """Run a command, and end the process."""
        for stream in (sys.stdout, sys.stderr):
            if isinstance(stream, io.TextIOWrapper):
                stream.reconfigure(errors=_ESCAPED)
        try:
            return super().main(*arguments, **options)
        except OSError as error:
            if error.errno not in _NO_ROOM:
                raise
            with suppress(OSError):
                click.echo(f"Error: the output cannot be written: {error.strerror}", err=True)
            _forget_output()
            sys.exit(Exit.ERROR)


def _escape(error: UnicodeError) -> tuple[str, int]:
    """Escape what an encoding lacks as JSON does, so that JSON output stays valid."""
    if not isinstance(error, UnicodeEncodeError):
        raise error
    return json.dumps(error.object[error.start : error.end])[1:-1], error.end


codecs.register_error(_ESCAPED, _escape)


def _forget_output() -> None:
    """Discard what is still buffered, so that the interpreter does not fail on it when it exits."""
    with suppress(OSError, ValueError):
        nowhere = os.open(os.devnull, os.O_WRONLY)
        for stream in (sys.stdout, sys.stderr):
            os.dup2(nowhere, stream.fileno())
        os.close(nowhere)
