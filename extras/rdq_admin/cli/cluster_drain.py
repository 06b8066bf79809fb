"""``rdq-runner cluster drain``: moves the tasks of a node to other nodes."""

from collections.abc import Sequence

import click
import psycopg

from rdq_admin.cli.all_nodes import chosen, node_option
from rdq_admin.cli.command import ask
from rdq_admin.cli.configuration.options import connection_options
from rdq_admin.cli.exits import CommandError, Exit, refusal
from rdq_admin.cli.options import yes_option
from rdq_admin.cli.output.results import counted
from rdq_admin.cli.typed import Seconds
from rdq_admin.cluster import drain as moving
from rdq_admin.cluster.nodes import Node
from rdq_runner.text.terminal import visible


@click.command("drain")
@click.argument("name", metavar="NODE")
@click.option("--to", metavar="NODE", help="With --node: the server that gets the tasks.")
@click.option(
    "--keep-shards", is_flag=True, help="Move only tasks whose keys belong to other workers."
)
@click.option(
    "--wait",
    type=Seconds(min=0),
    default=300.0,
    show_default=True,
    help="Seconds to wait for running tasks and open transactions.",
)
@yes_option
@node_option
@connection_options
def drain(
    dsn: str, nodes: list[str], name: str, to: str | None, keep_shards: bool, wait: float, yes: bool
) -> None:
    """Move the tasks of a node to other nodes, with their histories.

    NODE is host:port. On Citus, its routing keys go to the other workers, and its tasks follow.
    Its queues are paused meanwhile, and take submits. If the command is interrupted, they stay
    paused until you run it again. It needs the role that owns rdq.

    Succeeded tasks move too, and submits wait while a shard moves. Until the drain has finished, a
    resume is refused (RD004), and a pause of your own outlasts it.

    Histories, order, dedupe keys, pauses, policies of handlers, settings of lanes, open breakers
    and notes move; the audit and trends stay. A dedupe key that is submitted again before its task
    has arrived runs twice. A drain refuses to start if the nodes' revisions, settings or producers'
    grants differ, if a redrive or purge is unfinished, or if a broker's letters that have not
    succeeded would have to move. Stop their intake, export and purge them, and drain; then import
    them on the queue's new node, and connect the intake there.

    Recovery goes on where the letters arrive, except for those of a 401, 403 or 404, which then
    need a redrive. A recovery that was stopped stays stopped.

    Connect without a pooler. Only a superuser can tell Citus that a node is to have no shards, so a
    drain without --keep-shards first shows any other owner the statement for that, and changes
    nothing until it has been run.
    """
    if bool(nodes) != bool(to) or (nodes and keep_shards):
        raise click.UsageError("plain servers need --node and --to; --keep-shards is for Citus")
    everyone = chosen(dsn, True, nodes)
    source = _named(everyone, name)
    others = [n for n in ([_named(everyone, to)] if to else everyone) if n is not source]
    if not others:
        raise CommandError("there is no other node to take the tasks")
    which = "the misplaced tasks" if keep_shards else "all tasks"
    places = ", ".join(node.name for node in others)
    if not ask(visible(f"Pause queues, and move {which} of {name} to {places}?"), yes=yes):
        raise SystemExit(Exit.REFUSED)
    try:
        moved = moving.drain(
            source,
            others,
            None if nodes else dsn,
            keep_shards=keep_shards,
            wait_seconds=wait,
            report=lambda line: click.echo(visible(line), err=True),
        )
    except (psycopg.errors.UndefinedFunction, psycopg.errors.UndefinedTable) as error:
        hint = "Run rdq-runner cluster install; on plain servers, rdq-runner migrate."
        raise CommandError("rdq is missing or too old on a server", hint=hint) from error
    except (moving.DrainError, psycopg.Error) as error:
        raise refusal(error) from error
    lines = [f"{counted(count, 'task')} moved to {node}" for node, count in sorted(moved.items())]
    click.echo(visible("\n".join(lines or ["no task had to move"]), keep="\n"))


def _named(nodes: Sequence[Node], name: str) -> Node:
    for node in nodes:
        if node.name == name:
            return node
    known = ", ".join(node.name for node in nodes)
    raise CommandError(f"there is no node of that name; the nodes are {known}", Exit.NOTHING)
