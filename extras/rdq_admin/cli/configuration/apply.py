"""``rdq-runner apply``: applies the configuration file to the database."""

import click
import psycopg

from rdq_admin.cli.all_nodes import Tour, all_nodes_options, chosen
from rdq_admin.cli.configuration import changes
from rdq_admin.cli.configuration.config_file import Configuration, ConfigurationError
from rdq_admin.cli.configuration.options import CONFIGURATION, connection_options
from rdq_admin.cli.exits import Exit, refusal
from rdq_runner.database import conninfo
from rdq_runner.database.functions import Functions
from rdq_runner.database.version import SchemaError, check_schema
from rdq_runner.text.terminal import visible


@click.command("apply")
@connection_options
@all_nodes_options
@click.option("--dry-run", is_flag=True, help="Show the changes, and change nothing.")
def apply(dsn: str, all_nodes: bool, nodes: list[str], dry_run: bool) -> None:
    """Apply a file of queues, lanes, endpoints and access.

    It creates them in the database or changes their settings, and prints what it changes. A second
    run changes nothing. With --dry-run, the exit status is 0 if there is nothing to change, and 3
    if there is something.
    """
    if (config := click.get_current_context().meta.get(CONFIGURATION)) is None:
        raise click.UsageError("name the configuration file, such as --config rdq.toml")
    if cluster := chosen(dsn, all_nodes, nodes):
        status = Tour(
            cluster, lambda node: _apply(node.dsn, config, dry_run, f"{node.name}: ")
        ).run()
    else:
        status = _apply(dsn, config, dry_run, "")
    if status:
        raise SystemExit(status)


def _apply(dsn: str, config: Configuration, dry_run: bool, prefix: str) -> Exit:
    def show(line: str) -> None:
        # Names and values may contain control characters.
        click.echo(visible(prefix + line))

    def keep_warning(notice: psycopg.errors.Diagnostic) -> None:
        if notice.sqlstate == "RD002":
            warnings.add(notice.message_primary or "")

    warnings: set[str] = set()
    try:
        with conninfo.connect(dsn) as connection:
            connection.add_notice_handler(keep_warning)
            check_schema(Functions(connection))
            found = changes.apply(connection, config, dry_run=dry_run, show=show)
    except (ConfigurationError, SchemaError, psycopg.Error) as error:
        raise refusal(error) from error
    for warning in sorted(warnings):
        click.echo(visible(f"{prefix}warning: {warning}"), err=True)
    if found.made and dry_run:
        show(f"{len(found.made)} would be changed; nothing was changed")
        return Exit.WOULD_CHANGE
    show(f"{len(found.made)} changed" if found.made else "nothing to change")
    return Exit.DONE
