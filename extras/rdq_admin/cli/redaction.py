"""Says on stderr that errors are redacted. Only people are told, and only once in a command."""

from collections.abc import Sequence
from typing import Final

import click

from rdq_admin.cli.output.results import Output, say
from rdq_admin.cli.session import CommandSession, Row
from rdq_admin.operations.statements import Arguments
from rdq_admin.operations.wording import redaction

_SAID: Final = "rdq.redaction_said"


def mention_redaction(
    session: CommandSession, output: Output, filters: Arguments, rows: Sequence[object]
) -> None:
    """Say it below a list of errors, and below an empty one that was filtered by a message."""
    is_sought = bool(filters.get("message"))
    if (rows or is_sought) and is_news(session, output, filters.get("queue")):
        say_redacted(is_sought=is_sought)


def is_news(session: CommandSession, output: Output, queue: object) -> bool:
    """Whether a person has yet to learn that errors are redacted in a queue, or else in any."""
    if not output.is_table or _SAID in click.get_current_context().meta:
        return False
    return bool(session.call("errors_are_redacted", queue=queue))


def say_redacted(*, is_sought: bool) -> None:
    """Say what a list lacks, and with `is_sought`, that a text is not found in that."""
    click.get_current_context().meta[_SAID] = True
    say(redaction.OF_MESSAGES + f" {redaction.ONLY_WHAT_IS_SEEN}" * is_sought)


def mention_redacted_attempts(attempts: Sequence[Row]) -> None:
    """Say it below a task, given rows of ``rdq.history``."""
    if line := redaction.of_attempts(attempts):
        click.echo(err=True)
        say(line)
