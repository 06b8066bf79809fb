"""``rdq-runner exporter``: serves the metrics of the queues, also while no runner is running."""

import sys

import click

from rdq_admin.cli.configuration.options import connection_options, option
from rdq_admin.cli.exits import refusal
from rdq_admin.cli.run import log_format_option, metrics_address_option
from rdq_runner.execution import signals
from rdq_runner.text import logs


@click.command()
@connection_options
@option(
    "--metrics-port",
    "RDQ_METRICS_PORT",
    param="port",  # under its usual name, it would get the runner's port from the file
    type=click.IntRange(0, 65535),
    default=9189,
    show_default=True,
    help="Port for /metrics, /healthz and /readyz; 0 chooses a free one.",
)
@metrics_address_option
@log_format_option
def exporter(dsn: str, port: int, metrics_address: str, log_format: logs.LogFormat) -> None:
    """Serve the metrics of the queues without running tasks.

    Use it if your runners scale to zero, or if your workers are written in another language. It
    shows Prometheus the queues in which its role has the capability viewer.

    A viewer of only some queues may miss bulk redrives that name no queue. You can scrape the
    exporter together with runners.
    """
    with signals.taken(signals.to_stop(), lambda: sys.exit(0)):
        from rdq_runner.monitoring.exporter import Exporter

        logs.configure(log_format, "info")
        try:
            Exporter(dsn).serve(metrics_address, port)
        except OSError as error:
            raise refusal(error) from error
