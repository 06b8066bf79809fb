"""Says that matching dead letters are in the archive, where most commands do not look."""

from typing import Final

import click

from rdq_admin.cli.caller import as_called
from rdq_admin.cli.output.results import counted
from rdq_admin.cli.session import CommandSession
from rdq_admin.operations.statements import Arguments, filtered

# The archive can be very large, so it is counted only this far.
_MOST_COUNTED: Final = 100


def mention_archive(session: CommandSession, filters: Arguments, advice: str) -> None:
    """Say how many archived dead letters match, if any, and what to do about them."""
    if rows := session.rows(filtered("archived_letters", filters, max_rows=_MOST_COUNTED + 1)):
        count = "more than " * (len(rows) > _MOST_COUNTED) + counted(min(len(rows), _MOST_COUNTED))
        click.echo(f"left out: {count} in the archive; {as_called(advice)}", err=True)
