"""``rdq-runner audit``: who changed what, and when."""

from typing import Final
from uuid import UUID

import click

from rdq_runner.cli.command import command, shortened_id
from rdq_runner.cli.dead_letters.filters import resolve_time
from rdq_runner.cli.exits import CommandError, Exit
from rdq_runner.cli.output.results import Output
from rdq_runner.cli.output.times import Moment, past
from rdq_runner.cli.session import CommandSession
from rdq_runner.database import statements
from rdq_runner.database.enumerations import AUDIT_ACTIONS

COLUMNS: Final = (
    "at",
    "actor",
    "action",
    "queue",
    "lane",
    "affected",
    "task_id",
    "redrive_id",
    "reason",
)


@command(None, "audit")
@click.option("--queue", metavar="TEXT", help="Queue name.")
@click.option("--task", type=shortened_id("task"), metavar="ID", help="Task id.")
@click.option("--redrive", type=shortened_id("redrive"), metavar="ID", help="Id of a bulk redrive.")
@click.option("--who", metavar="TEXT", help="Name of the actor.")
@click.option(
    "--action",
    type=click.Choice(AUDIT_ACTIONS),
    metavar="TEXT",
    help="Action, such as redrive_where or purge.",
)
@click.option("--since", type=past, metavar="TIME", help="At or after this time: 2h, '3 days ago'.")
@click.option("--until", type=past, metavar="TIME", help="Before this time.")
@click.option(
    "--limit",
    type=click.IntRange(1, 10000),
    default=100,
    show_default=True,
    help="Maximum number of rows.",
)
@click.option("--after", type=int, metavar="ID", help="Continue a list: the 'id' of its last row.")
def audit(
    session: CommandSession,
    output: Output,
    queue: str | None,
    task: UUID | None,
    redrive: UUID | None,
    who: str | None,
    action: str | None,
    since: Moment | None,
    until: Moment | None,
    limit: int,
    after: int | None,
) -> None:
    """List who changed what, newest first.

    The audit records what people change, and some changes that rdq makes by itself, such as halting
    a redrive. With --wide or --json, it also shows the values before and after each change.

    \b
    Example:
      rdq-runner audit --queue payments --since 2h
    """
    conditions = {
        "queue": queue,
        "task_id": task,
        "redrive_id": redrive,
        "actor": who,
        "action": action,
        "since": resolve_time(since, session),
        "until": resolve_time(until, session),
    }
    # An empty list for a misspelt queue would read as "nobody has changed anything".
    if queue is not None and not session.rows(statements.known_queue(queue)):
        raise CommandError(
            f"queue {queue!r} does not exist, and the audit does not mention it",
            Exit.NOTHING,
            "To list the queues: rdq-runner queue list",
        )
    rows = session.rows(statements.audit_log(conditions, limit, after))
    if output.is_table:
        rows = [{**row, "lane": (row["filter"] or {}).get("lane")} for row in rows]
    output.table(rows, COLUMNS, session.now)
    output.offer_more(rows, limit, "id")
