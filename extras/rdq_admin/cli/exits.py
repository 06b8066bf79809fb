"""The exit statuses of the commands, and the errors that end a command."""

from enum import IntEnum
from typing import Final

import click
import psycopg

from rdq_admin.cli.caller import as_called
from rdq_admin.cli.hints import with_commands
from rdq_runner.database.version import FrontError
from rdq_runner.text.terminal import visible


class Exit(IntEnum):
    """The exit status of a command; scripts rely on it."""

    DONE = 0
    ERROR = 1
    USAGE = 2
    WOULD_CHANGE = 3
    NOTHING = 4
    REFUSED = 5
    STOPPED = 6
    DIED_AGAIN = 7
    FOUND = 8
    INTERRUPTED = 130


MEANINGS: Final = {
    Exit.DONE: "success; a list may be empty",
    Exit.ERROR: "the database refused the command or is unavailable, a file is invalid,"
    " or the editor failed",
    Exit.USAGE: "the command line is invalid",
    Exit.WOULD_CHANGE: "with --dry-run: there is something to change; nothing was changed",
    Exit.NOTHING: "nothing matches, nothing was edited, or the thing you named does not exist",
    Exit.REFUSED: "not confirmed; nothing was changed",
    Exit.STOPPED: "the run was halted, paused or cancelled",
    Exit.DIED_AGAIN: "the watched redrive is done, and some of its tasks died again;"
    " or the handler of dlq run failed",
    Exit.FOUND: "doctor or intake --check found a problem, a check of certify or"
    " certify-worker failed, or erase had to leave a term or could not read everything",
    Exit.INTERRUPTED: "interrupted with Ctrl-C; a run that has begun continues",
}


class CommandError(click.ClickException):
    """Ends a command with a message and an exit status.

    Control characters in the message are escaped: it may quote stored text.
    """

    def __init__(self, message: str, status: Exit = Exit.ERROR, hint: str | None = None) -> None:
        text = f"{message}\nHint: {as_called(hint)}" if hint else message
        # libpq indents its further lines with a tab.
        super().__init__(visible(text.replace("\n\t", "\n  "), keep="\n"))
        self.exit_code = status  # type: ignore[misc]


def refusal(error: BaseException) -> CommandError:
    """Return the exception that ends a command with the message of an error."""
    if isinstance(error, psycopg.Error) and (error.sqlstate or "").startswith("RD"):
        # Its text would also list the functions that were running.
        hint = with_commands(error.diag.message_hint or "")
        return CommandError(error.diag.message_primary or str(error), hint=hint)
    if isinstance(error, FrontError) and _could_use_all_nodes():
        return CommandError(str(error), hint="Or work on all of them, with --all-nodes.")
    return CommandError(str(error))


def _could_use_all_nodes() -> bool:
    """Whether this command has the option, and was given neither it nor one that excludes it."""
    context = click.get_current_context(silent=True)
    given = context.params if context else {}
    return given.get("all_nodes") is False and not (given.get("after") or given.get("path"))
