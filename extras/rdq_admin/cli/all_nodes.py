"""``--all-nodes``: runs a command on one node after the other, and joins what they say."""

import re
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final

import click
import psycopg
from click.core import ParameterSource

from rdq_admin.cli.caller import is_inherited_by_test
from rdq_admin.cli.configuration.options import checked_dsn, option
from rdq_admin.cli.exits import CommandError, Exit, refusal
from rdq_admin.cluster.nodes import Node, NodesError, listed
from rdq_runner.text.terminal import visible

_TOUR: Final = "rdq.tour"
# Of the statuses of the nodes, the first in this list is that of the command.
_WORST_FIRST: Final = (
    *(Exit.INTERRUPTED, Exit.ERROR, Exit.REFUSED, Exit.STOPPED, Exit.DIED_AGAIN, Exit.FOUND),
    *(Exit.WOULD_CHANGE, Exit.DONE, Exit.NOTHING),
)
# Quoted text is skipped: it is somebody's name for a lane.
_COMMAND: Final = re.compile(
    r"'[^']*'|(rdq-runner (?:apply|audit|causes|doctor|retries|retry-now|run"
    r"|(?:dlq|lane|queue|recovery|runs|task) (?!import)[a-z]+)\b(?! --all-nodes))"
)


def _check_nodes(context: click.Context, parameter: click.Parameter, dsns: list[str]) -> list[str]:
    if is_inherited_by_test(context, parameter):
        return []
    return [checked_dsn(context, parameter, dsn) for dsn in dsns]


def _check_all_nodes(context: click.Context, parameter: click.Parameter, is_on: bool) -> bool:
    return is_on and not is_inherited_by_test(context, parameter)


node_option = option(
    "--node",
    "RDQ_NODES",
    param="nodes",
    metavar="DSN",
    multiple=True,
    callback=_check_nodes,
    help="A plain server to use as a node; repeatable.  [default: the workers of Citus]",
)


def all_nodes_options[F: Callable[..., Any]](command: F) -> F:
    """Add ``--all-nodes`` and ``--node``, whose values are for `chosen`."""
    text = "Work on every node of a cluster."
    flag = option(
        "--all-nodes", "RDQ_ALL_NODES", is_flag=True, callback=_check_all_nodes, help=text
    )
    return flag(node_option(command))


def chosen(dsn: str, all_nodes: bool, servers: Sequence[str]) -> list[Node]:
    """Return the nodes; none without ``--all-nodes``."""
    if not all_nodes:
        if click.get_current_context().get_parameter_source("nodes") is ParameterSource.COMMANDLINE:
            raise click.UsageError("--node needs --all-nodes")
        return []
    try:
        return listed(dsn, servers)
    except (NodesError, psycopg.Error) as error:
        raise refusal(error) from error


def for_all_nodes(advice: str) -> str:
    """Return the advice of one node with commands that work where ``--dsn`` points."""
    if not click.get_current_context().params["nodes"]:
        # On a coordinator, "migrate" would install a whole rdq where the front belongs.
        advice = re.sub("rdq-runner migrate(?! --reload)", "rdq-runner cluster install", advice)
    return _COMMAND.sub(lambda found: f"{found[1]} --all-nodes" if found[1] else found[0], advice)


class Tour:
    """Visits each node. One that fails is named, and the others go on.

    When a visit is about to ask for confirmation, the remaining nodes are visited first, from
    within it. So all previews are shown before the one question, and each node then changes
    exactly what it has shown.
    """

    def __init__(self, nodes: Sequence[Node], visit: Callable[[Node], Exit | None]) -> None:
        self._waiting = deque(nodes)
        self._visit = visit
        self._node = nodes[0]
        self._statuses: list[int] = []
        self._missing: list[CommandError] = []
        self._questions: list[str] = []
        self._answer: bool | None = None
        self._named: Node | None = None

    @staticmethod
    def current() -> "Tour | None":
        """Return the tour of this command, if it has ``--all-nodes``."""
        context = click.get_current_context(silent=True)
        return context.meta.get(_TOUR) if context else None

    def run(self) -> Exit:
        """Visit all nodes, and return the worst status."""
        click.get_current_context().meta[_TOUR] = self
        self._visit_the_rest()
        # An id or a queue need not be on every node.
        if self._missing and all(status in (Exit.NOTHING, Exit.ERROR) for status in self._statuses):
            self._missing[0].show()
        return next(status for status in _WORST_FIRST if status in self._statuses)

    def name_node(self) -> None:
        """Print a heading, unless the last one was of this node."""
        if self._named is not self._node:
            gap = "\n" if self._named else ""
            click.secho(f"{gap}node {visible(self._node.name)}", bold=True, err=True)
            self._named = self._node

    def ask(self, question: str, ask: Callable[[str], bool]) -> bool:
        """Ask once for all nodes. A node whose preview became outdated asks again by itself."""
        node = self._node
        if self._answer is not None:
            return ask(f"{visible(node.name)}: {question}")
        self._questions.append(f"{visible(node.name)}: {question}")
        self._visit_the_rest()
        if self._answer is None:
            click.echo("\n".join(["", *self._questions]), err=True)
            self._answer = ask("Do all of this?")
            self._named = None
        self._node = node
        if self._answer:
            self.name_node()
        return self._answer

    def _visit_the_rest(self) -> None:
        while self._waiting:
            node = self._node = self._waiting.popleft()
            try:
                status: int = self._visit(node) or Exit.DONE
            except CommandError as error:
                if (status := error.exit_code) == Exit.NOTHING:
                    self._missing.append(error)
                else:
                    message = for_all_nodes(error.message)
                    click.echo(f"Error: {visible(node.name)}: {message}", err=True)
            if status == Exit.INTERRUPTED:  # a watch has caught Ctrl-C
                raise KeyboardInterrupt
            self._statuses.append(status)
