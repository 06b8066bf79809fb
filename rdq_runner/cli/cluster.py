"""``rdq-runner cluster``: rdq on the workers of a Citus cluster."""

import click

from rdq_runner.cli.on_demand import OnDemand

COMMANDS = OnDemand(
    install="rdq_runner.cli.cluster_install:install",
    spread="rdq_runner.cli.cluster_install:spread",
    drain="rdq_runner.cli.cluster_drain:drain",
)


@click.group(commands=COMMANDS)
def cluster() -> None:
    """Install rdq on a Citus cluster, and drain nodes."""
