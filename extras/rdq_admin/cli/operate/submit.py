"""``rdq-runner submit``: submits one task from a shell."""

import re
import sys
from typing import Any, Final

import click
from psycopg.types.json import Jsonb

from rdq_admin.cli.command import command, on_terminal
from rdq_admin.cli.dead_letters.payloads import as_type, read_payload
from rdq_admin.cli.exits import CommandError
from rdq_admin.cli.output.results import Output, counted, warn
from rdq_admin.cli.session import CommandSession
from rdq_admin.cli.typed import future, header, whole_id
from rdq_admin.operations.statements import Statement, query

_LARGE_BYTES: Final = 4 * 2**20
# SQL takes any lane from a producer, whose task must not be lost for its name.
_CHAT_SPACE: Final = re.compile("[@.:]\u200b")
# A task's max_attempts raises the default of 5, but no value that somebody has given.
_AMBIGUOUS_ATTEMPTS: Final = """
select coalesce((
  select p.value::integer from rdq.handler_policies(q.queue) p
  where p.handler = %(handler)s and p.setting = 'ambiguous_attempts' and p.source <> 'implied'
), nullif(q.ambiguous_attempts, 5)) as given
from rdq.queues q
where q.queue = %(queue)s"""
_NOT_NEW: Final = {
    "known": "a task with this id was submitted before; nothing was changed",
    "joined": "a live task has this dedupe key, and this is its id; nothing was changed",
}


@command(None, "submit", needs="producer", one_node=True)
@click.argument("queue")
@click.argument("handler")
@click.argument("payload", required=False)
@click.option("--payload-file", type=click.Path(), help="File with the payload; - reads stdin.")
@click.option(
    "--content-type",
    metavar="TEXT",
    help="Content type of the payload.  [default: application/json]",
)
@click.option(
    "--header", "headers", type=header, multiple=True, metavar="NAME=VALUE", help="Repeatable."
)
@click.option("--lane", help="Lane of the task, such as a tenant or a destination.")
@click.option("--run-at", type=future, metavar="TIME", help="Earliest start: 'in 5m'.")
@click.option("--give-up-at", type=future, metavar="TIME", help="Deadline for the last attempt.")
@click.option("--max-attempts", type=click.IntRange(1, 10_000), help="Instead of the queue's.")
@click.option("--dedupe-key", help="Submit nothing if a task of the handler waits with this key.")
@click.option("--task-id", type=whole_id, metavar="ID", help="Makes the command safe to repeat.")
@click.option("--handler-version", help="Version of the handler that the task is for.")
def submit(
    session: CommandSession,
    output: Output,
    queue: str,
    handler: str,
    payload: str | None,
    payload_file: str | None,
    content_type: str | None,
    headers: tuple[tuple[str, str], ...],
    **others: Any,
) -> None:
    """Submit a task, and print its id.

    The payload is the last argument, a file, or else standard input. It must be JSON, unless it is
    empty or you give another content type.

    \b
    Example:
      rdq-runner submit payments charge '{"order": 42}' --run-at 'in 5m'
      rdq-runner submit mails send --payload-file mail.json --lane acme
    """
    if payload is not None and payload_file is not None:
        raise click.UsageError("give the payload as an argument or with --payload-file, not both")
    if payload is None and payload_file is None and (on_terminal() or sys.stdin is None):
        raise click.UsageError("give the payload as an argument, with --payload-file, or on stdin")
    if _CHAT_SPACE.search(others["lane"] or ""):
        raise click.UsageError(
            "--lane has an invisible space, as if it was copied from a chat message; type the name"
        )
    content = _bytes(read_payload(payload_file or "-") if payload in (None, "-") else payload or "")
    if len(content) > _LARGE_BYTES:
        _check_size(session, queue, len(content))
    content_type = content_type or ("application/json" if content else "application/octet-stream")
    content = _bytes(as_type(content, content_type))
    options = {
        **session.resolved(others),
        "content_type": content_type,
        "headers": Jsonb(dict(headers)) if headers else None,
    }
    if others["max_attempts"]:
        _warn_of_fewer_attempts(session, queue, handler, others["max_attempts"])
    row = session.row(query("hand_over", queue=queue, handler=handler, payload=content, **options))
    if row["outcome"] in _NOT_NEW:
        click.echo(_NOT_NEW[row["outcome"]], err=True)
    output.answer(row, session.now, str(row["task_id"]))


def _warn_of_fewer_attempts(
    session: CommandSession, queue: str, handler: str, max_attempts: int
) -> None:
    """Say if the queue or the handler ends the task earlier. A mere producer cannot be told."""
    asking = Statement(_AMBIGUOUS_ATTEMPTS, {"queue": queue, "handler": handler})
    for row in session.rows_if_permitted(asking):
        if (limit := row["given"]) and limit < max_attempts:
            warn(
                f"a timeout or any unknown error ends the task after {counted(limit, 'attempt')},"
                " because of the ambiguous_attempts of its queue or handler"
            )


def _check_size(session: CommandSession, queue: str, size: int) -> None:
    """Refuse a payload that is far too large before it is parsed and sent, which takes long."""
    most_bytes = session.call("max_payload_bytes", queue=queue)
    if size > 2 * (most_bytes + 1):  # a file in UTF-16 shrinks to half
        raise CommandError(
            f'the payload has {size} bytes; queue "{queue}" accepts at most {most_bytes}',
            hint="Store the data elsewhere, and let the payload refer to it.",
        )


def _bytes(payload: str | bytes) -> bytes:
    return payload.encode(errors="surrogateescape") if isinstance(payload, str) else payload
