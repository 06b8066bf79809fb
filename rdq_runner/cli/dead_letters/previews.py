"""Previews of a bulk change, which guarantee that the change touches only what was shown.

A preview covers the tasks that died before the moment it was made, so tasks that die while somebody
reads it are left alone. A death may have happened before that moment and be committed after it.
The change then matches more tasks than were shown; it is rolled back, and a new preview is shown.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import click

from rdq_runner.cli.dead_letters.filters import Filter
from rdq_runner.cli.output.results import Output, wrapped
from rdq_runner.cli.output.times import absolute
from rdq_runner.cli.session import CommandSession, Row
from rdq_runner.text.terminal import visible

GROUP_COLUMNS: Final = ("fingerprint", "count", "handler", "error_type", "sample_message")

MOST_PREVIEWS: Final = 5
"""How often a command shows a new preview before it gives up."""


class MoreMatch(Exception):
    """More dead letters match than the preview showed. It rolls back the open transaction."""


@dataclass(frozen=True)
class Preview:
    """The dead letters that a change will touch.

    :param filters: the filter, which ends at the moment of the preview.
    :param row: the preview as programs get it.
    """

    filters: Filter
    matched: int
    groups: Sequence[Row]
    row: Row
    warnings: Sequence[str] = ()

    def show(self, session: CommandSession, output: Output, *, err: bool) -> None:
        """Print the preview for people."""
        until = self.filters.until
        bound = f" that died before {absolute(until)}" if until else ""
        click.echo(f"{counted(self.matched)}{bound}", err=err)
        if self.groups:
            output.show(self.groups, GROUP_COLUMNS, session.now, err=err)
        for warning in self.warnings:
            text = wrapped(visible(warning), len("warning: "), err=err)
            click.echo(f"{click.style('warning:', fg='yellow')} {text}", err=err)


def counted(count: int) -> str:
    """Return "1 dead letter" or "5 dead letters"."""
    return "1 dead letter" if count == 1 else f"{count} dead letters"


def died_until_now(filters: Filter, session: CommandSession) -> Filter:
    """Return the filter without the tasks that die from now on."""
    return filters.until_at_most(session.query_clock())


def check_count(matches: int, shown: int) -> None:
    """Check that a change matches no more tasks than its preview.

    :raises MoreMatch: if it does; raise it within the transaction of the change.
    """
    if matches > shown:
        raise MoreMatch
