"""``rdq-runner intake``."""

import gc
import logging
import os
import socket
import sys
import time
from collections.abc import Sequence
from typing import Final

import click

from rdq_admin.cli.caller import Caller
from rdq_admin.cli.configuration.config_file import ConfigurationError
from rdq_admin.cli.configuration.options import CONFIGURATION, connection_options, option
from rdq_admin.cli.exits import CommandError, Exit, refusal
from rdq_admin.cli.run import (
    COLLECTOR_THRESHOLD,
    end_process,
    log_format_option,
    metrics_address_option,
)
from rdq_brokers import credentials, sources
from rdq_brokers.adapter import BATCH_LETTERS, Source
from rdq_runner.execution import signals
from rdq_runner.text import logs, storable
from rdq_runner.text.terminal import visible

GRACE_SECONDS: Final = 20.0
# A source's two threads hand each batch to and fro. Python's default would add 5 ms each time.
SWITCH_SECONDS: Final = 0.0005
_NAME_BYTES: Final = 200


# The names `label` and `port` keep these options from getting the runner's values from the file.
@click.command()
@connection_options
@click.option(
    "--check", is_flag=True, help="Say what is wrong or unsafe, take no letter, and exit."
)
@click.option(
    "--peek",
    type=click.IntRange(1, BATCH_LETTERS),
    metavar="N",
    help="Show how the next N letters would be read and where they would go, take none, and exit.",
)
@option(
    "--name",
    "RDQ_NAME",
    param="label",
    help="Name of this intake in the history.  [default: host and process id]",
)
@option(
    "--metrics-port",
    "RDQ_METRICS_PORT",
    param="port",
    type=click.IntRange(0, 65535),
    help="Port for /metrics, /healthz and /readyz; 0 chooses a free one.  [default: not served]",
)
@metrics_address_option
@log_format_option
def intake(
    dsn: str,
    check: bool,
    peek: int | None,
    label: str | None,
    port: int | None,
    metrics_address: str,
    log_format: logs.LogFormat,
) -> None:
    """Take dead letters from brokers, and send them back.

    Each table [sources.NAME] of the configuration file describes a source. Several intakes may
    share it. On SIGTERM, SIGINT or SIGHUP, the intake finishes its batches and exits.
    """
    context = click.get_current_context()
    if CONFIGURATION not in context.meta:
        raise click.UsageError("give --config, with a table [sources.NAME] for each source")
    with signals.taken(
        signals.to_stop(), lambda: sys.exit(Exit.INTERRUPTED if check or peek else 0)
    ):
        try:
            given = sources.read(context.meta[CONFIGURATION], os.environ)
        except ConfigurationError as error:
            raise CommandError(str(error)) from None
        logs.configure(log_format, "info")
        # The brokers' clients log addresses, credentials and pieces of messages.
        logging.getLogger().handlers[0].addFilter(logging.Filter(logs.LOGGER.name))
        if check or peek:
            status = _check(dsn, given) if check else Exit.DONE
            if peek:
                _peek(given, peek)
            context.exit(status)
        name = storable.text(label or f"{socket.gethostname()}:{os.getpid()}", _NAME_BYTES)
        _run(dsn, given, name, metrics_address, port, context.ensure_object(Caller).owns_process)


def _check(dsn: str, given: Sequence[Source]) -> Exit:
    from rdq_brokers.check import findings

    status = Exit.DONE
    for source in given:
        found = findings(dsn, source)
        lines = [
            f"{'error' if f.is_fatal else 'warning'}: {f.text}" for f in found if not f.is_note
        ]
        status = Exit.FOUND if lines else status
        for line in [*(lines or ["ok"]), *(f"note: {f.text}" for f in found if f.is_note)]:
            click.echo(visible(f"{source.name}: {line}"))
    return status


def _peek(given: Sequence[Source], count: int) -> None:
    from rdq_brokers import peek

    for source in given:
        try:
            lines = list(peek.lines(source, count))
        except Exception as error:
            raise CommandError(f"{source.name}: {credentials.described(source, error)}") from None
        click.echo("\n".join(map(visible, lines)))


def _run(
    dsn: str, given: Sequence[Source], name: str, address: str, port: int | None, owns_process: bool
) -> None:
    from rdq_brokers.intake import Intake
    from rdq_runner.monitoring import systemd

    try:
        process = Intake(dsn, given, name)
        signalled: list[None] = []
        with signals.taken(signals.to_stop(), lambda: signalled.append(None)):
            if owns_process:
                gc.set_threshold(COLLECTOR_THRESHOLD)
                gc.freeze()
                sys.setswitchinterval(SWITCH_SECONDS)
                systemd.keep_informed(process)
            process.start(address, port)
            while not signalled:
                time.sleep(0.1)
    except (OSError, ValueError) as error:
        raise refusal(error) from error
    try:
        process.stop(GRACE_SECONDS)  # a second signal interrupts it
    finally:
        if owns_process:
            end_process(0)
