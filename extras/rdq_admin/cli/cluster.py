"""``rdq-runner cluster``: rdq on the workers of a Citus cluster."""

import click

from rdq_admin.cli.on_demand import OnDemand

COMMANDS = OnDemand(
    install="rdq_admin.cli.cluster_install:install",
    spread="rdq_admin.cli.cluster_install:spread",
    drain="rdq_admin.cli.cluster_drain:drain",
)


@click.group(commands=COMMANDS)
def cluster() -> None:
    """Install rdq on a Citus cluster, and drain nodes."""
