"""Reads and prints the answer of ``rdq.why``, which has made every decision and sentence."""

from collections.abc import Iterable
from shutil import get_terminal_size
from uuid import UUID

import click

from rdq_admin.cli.output.results import say
from rdq_admin.cli.output.tables import broken
from rdq_admin.cli.session import CommandSession, Row
from rdq_admin.operations.wording.waiting import advice
from rdq_runner.text.terminal import visible


def explain(rows: Iterable[Row]) -> None:
    """Print a paragraph for each reason. A command stays on one line, so that it can be pasted."""
    width = get_terminal_size().columns
    offered: set[str] = set()
    for reason in rows:
        lines = ["", *broken(visible(f"{reason['summary']} {reason['advice']}"), width)]
        for purpose, line in advice(reason):
            if line not in offered:
                offered.add(line)
                lines += [*broken(f"{purpose}:", width), f"  {line}"]
        click.echo("\n".join(lines))


def mention(session: CommandSession, task_id: UUID) -> None:
    """Say on stderr how a task stands, beside the result of a command that shows it."""
    rows = session.query("why", task_id=task_id)
    click.echo(err=True)
    for reason in rows:
        say(reason["summary"])
    if any(reason["actions"] for reason in rows):
        click.echo(f"what you can do: rdq-runner task why {task_id}", err=True)
