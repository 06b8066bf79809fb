"""Puts the commands of ``rdq-runner`` together."""

from collections.abc import Iterator

import click

from rdq_runner.cli.configuration.options import warn_of_misspelt_variables
from rdq_runner.cli.on_demand import OnDemand
from rdq_runner.cli.output.streams import Program

COMMANDS = OnDemand(
    run="rdq_runner.cli.run:run",
    exporter="rdq_runner.cli.exporter:exporter",
    dev="rdq_runner.cli.development.command:dev",
    migrate="rdq_runner.cli.schema:migrate",
    apply="rdq_runner.cli.apply:apply",
    doctor="rdq_runner.cli.doctor:doctor",
    queue="rdq_runner.cli.queues:queue",
    lane="rdq_runner.cli.lanes:lane",
    dlq="rdq_runner.cli.dead_letters.browse:dlq",
    redrive="rdq_runner.cli.redrives:redrive",
    purge="rdq_runner.cli.purges:purge",
    task="rdq_runner.cli.tasks:task",
    audit="rdq_runner.cli.audit:audit",
    token="rdq_runner.cli.tokens:token",
    top="rdq_runner.cli.top:top",
    uninstall="rdq_runner.cli.schema:uninstall",
    completion="rdq_runner.cli.completion:completion",
    **{"certify-worker": "rdq_runner.cli.certify:certify_worker"},
)


@click.group(cls=Program, commands=COMMANDS)
@click.version_option(package_name="rdq-runner")
def main() -> None:
    """Durable retries and dead letters in PostgreSQL.

    'rdq-runner run' works on tasks. The other commands install rdq, and show and manage queues,
    lanes, dead letters and redrives.
    """
    warn_of_misspelt_variables(_leaves(main))


def _leaves(group: click.Group) -> Iterator[click.Command]:
    for command in group.commands.values():
        if isinstance(command, click.Group):
            yield from _leaves(command)
        else:
            yield command
