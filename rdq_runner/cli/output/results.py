"""Prints the results of a command: a table for people, JSON or JSON Lines for programs.

Results go to stdout. Questions, previews and progress go to stderr, so that a pipe receives only
the result.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from enum import Enum

import click

from rdq_runner.cli.output.json_text import json_text
from rdq_runner.cli.output.tables import (
    console,
    is_screen,
    plain_table,
    present,
    record,
    screen_table,
)
from rdq_runner.cli.session import Row


class Format(Enum):
    """The form in which a command prints its result."""

    TABLE = "table"
    JSON = "json"
    JSONL = "jsonl"


@dataclass(frozen=True)
class Output:
    """Prints results in the format that the user chose.

    :param wide: print every column on a line of its own, with whole texts and absolute times.
    """

    format: Format
    wide: bool = False

    @property
    def is_table(self) -> bool:
        """Whether the output is for people."""
        return self.format is Format.TABLE

    def table(self, rows: Iterable[Row], columns: Sequence[str], now: datetime) -> None:
        """Print rows.

        :param columns: the columns of a table that is not wide, the most important first. Columns
            that the rows lack are skipped.
        :param now: the database's time, to which times in a table are relative.
        """
        if self.format is Format.JSONL:
            for row in rows:
                click.echo(json_text(row))
            return
        listed = list(rows)
        if self.format is Format.JSON:
            click.echo(json_text(listed, indent=2))
        elif listed:
            self.show(listed, columns, now)
        else:
            click.echo("none", err=True)

    def record(self, row: Row, now: datetime) -> None:
        """Print one row; for people, each column has a line of its own."""
        if self.format is Format.JSON:
            click.echo(json_text(row, indent=2))
        elif self.format is Format.JSONL:
            click.echo(json_text(row))
        else:
            console().print(record(row, now), soft_wrap=True)

    def show(
        self, rows: Sequence[Row], columns: Sequence[str], now: datetime, *, err: bool = False
    ) -> None:
        """Print rows for people, even if the result of the command is JSON."""
        screen = console(err=err)
        known = present(rows, columns)
        if self.wide:
            for row in rows:
                screen.print(record(row, now), end="\n\n", soft_wrap=True)
        elif is_screen(screen):
            screen.print(screen_table(rows, known, now, screen.width))
        else:
            click.echo(plain_table(rows, known, now), err=err)
