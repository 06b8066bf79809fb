"""``rdq-runner migrate`` and ``uninstall``: install, upgrade and remove the schema ``rdq``."""

import sys

import click
import psycopg

from rdq_admin.cli.command import ask
from rdq_admin.cli.configuration.options import connection_options
from rdq_admin.cli.exits import Exit, refusal
from rdq_admin.cli.options import yes_option
from rdq_admin.cli.typed import Seconds
from rdq_runner.schema import schema_files


@click.command("migrate")
@connection_options
@click.option(
    "--lock-timeout",
    type=Seconds(min=0),
    default=5.0,
    show_default=True,
    help="Seconds to keep trying for locks that other sessions hold.",
)
@click.option("--reload", is_flag=True, help="Load the functions even if they are up to date.")
@click.option("--print-sql", is_flag=True, help="Only print the SQL, as a script for psql.")
def migrate(dsn: str, lock_timeout: float, reload: bool, print_sql: bool) -> None:
    """Install the schema rdq, or upgrade it to this revision.

    Runners and producers of the last release go on working, during it and afterwards. Stop those
    of an older release first. A newer schema is left as it is.
    """
    if print_sql:
        click.echo(schema_files.script())
        return
    from rdq_runner.schema.migrate import MigrationError, migrate

    try:
        result = migrate(dsn, lock_timeout_seconds=lock_timeout, report=click.echo, reload=reload)
    except (MigrationError, psycopg.Error) as error:
        raise refusal(error) from error
    click.echo(result)


@click.command("uninstall")
@connection_options
@yes_option
def uninstall(dsn: str, yes: bool) -> None:
    """Remove rdq with all tasks, histories and the audit.

    It shows what would be deleted and asks for confirmation. If anything else depends on the
    schema, such as a view of your own, nothing is deleted.
    """
    from rdq_runner.schema.uninstall import holdings, uninstall

    try:
        found = holdings(dsn)
        if found is None:
            click.echo("the schema rdq is not installed here")
            return
        click.echo(f"this deletes {found}")
        if not ask("Delete all of it?", yes=yes):
            sys.exit(Exit.REFUSED)
        uninstall(dsn)
        keeps_schema = holdings(dsn) is not None
    except psycopg.Error as error:
        raise refusal(error) from error
    if keeps_schema:
        click.echo("rdq was removed; a schema that this role could not create again stays, empty")
    else:
        click.echo("the schemas rdq and rdq_migrations were removed")
