"""``rdq-runner dlq skip``: lets a strict lane go on without a dead letter."""

from uuid import UUID

import click

from rdq_runner.cli import statements
from rdq_runner.cli.command import command
from rdq_runner.cli.dead_letters.browse import task_id_argument
from rdq_runner.cli.lanes import show_lane
from rdq_runner.cli.output.results import Output
from rdq_runner.cli.session import CommandSession


@command(None, "skip", changes=True)
@task_id_argument
@click.option("--reason", help="Reason to record in the audit.")
def skip(session: CommandSession, output: Output, task_id: UUID, reason: str | None) -> None:
    """Let a strict lane go on without this dead letter.

    The task stays dead, and can only be redriven out of order from now on. The command prints the
    lane, so that you see whether anything else blocks it.

    \b
    Example:
      rdq-runner dlq skip 01980000-0000-7000-8000-000000000000 --reason obsolete
    """
    with session.transaction():
        session.rows(statements.skip(task_id, reason))
        task = session.row(statements.task(task_id))
    show_lane(session, output, task["queue"], task["lane"])
