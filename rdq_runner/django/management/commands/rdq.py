"""``manage.py rdq``: the command line of rdq, inside a Django project."""

import os
import shlex
import sys
from argparse import REMAINDER, ArgumentParser
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import psycopg
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.management import BaseCommand, CommandError
from django.db import DEFAULT_DB_ALIAS, connections

from rdq_admin.cli.caller import Caller
from rdq_runner.cli import main
from rdq_runner.database import conninfo
from rdq_runner.django import under_test
from rdq_runner.django.databases import dsn
from rdq_runner.django.loading import add_tasks


class Command(BaseCommand):
    help = "Runs a command of rdq-runner, such as 'run' or 'dlq list', on the project's database."
    requires_system_checks = ()
    _owns_process = False

    def run_from_argv(self, argv: list[str]) -> None:
        self._owns_process = argv == sys.argv
        super().run_from_argv(argv)

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument(
            "--database",
            choices=tuple(connections),
            help="The database that has rdq. By default it is RDQ_DSN if set, otherwise that of"
            " rdq's backend in TASKS, otherwise 'default'. In a test, it is the test database.",
        )
        parser.add_argument("args", nargs=REMAINDER, help="The command and its options.")

    def handle(self, *arguments: str, database: str | None, **_: Any) -> None:
        program = ["python", "manage.py", "rdq", *(["--database", database] if database else [])]
        try:
            if is_test := under_test.is_under_test():
                own, variables = _dsn_for_test(database), under_test.variables_for_children()
            else:
                is_given = os.environ.get("RDQ_DSN") and not database
                own, variables = None if is_given else dsn(database or _usual_database()), {}
            if own is not None:
                variables["RDQ_DSN"] = own
            # A new process cannot load settings that were made by settings.configure().
            has_module = os.environ.get("DJANGO_SETTINGS_MODULE")
            loader = "rdq_runner.django.loading:load_project" if has_module else None
            caller = Caller(
                self._owns_process, own, shlex.join(program), add_tasks, is_test, loader
            )
            with _environment(variables):
                main(arguments, prog_name="manage.py rdq", obj=caller)
        except ImproperlyConfigured as error:
            raise CommandError(error) from error
        except SystemExit as ending:
            if ending.code:  # after a success, the caller of call_command goes on
                raise


@contextmanager
def _environment(variables: Mapping[str, str]) -> Iterator[None]:
    """Set variables only for a block, because the next call_command may mean another database."""
    before = {name: os.environ[name] for name in variables if name in os.environ}
    os.environ.update(variables)
    try:
        yield
    finally:
        for name in variables:
            os.environ.pop(name, None)
        os.environ.update(before)


def _dsn_for_test(alias: str | None) -> str | None:
    """Return the test database that stands in for the real one, or None if there is none."""
    given = os.environ.get("RDQ_DSN", "")
    try:
        name = conninfo.parameters(given).get("dbname")
    except psycopg.ProgrammingError:
        name = None
    aliases = [alias] if alias else under_test.aliases_of(name)
    if given and not aliases:
        # It names no database of the project. Without PostgreSQL, Django has no stand-in for it.
        has_postgresql = any(connections[each].vendor == "postgresql" for each in connections)
        if under_test.has_set_dsn() or not has_postgresql:
            return given
    for each in aliases or [_usual_database()]:
        if under_test.has_test_database(each) and connections[each].vendor == "postgresql":
            return dsn(each)
    return None


def _usual_database() -> str:
    """Return the alias of the database to which the project's tasks go."""
    backends = getattr(settings, "TASKS", {}).values()
    if not any("database" in each.get("OPTIONS", {}) for each in backends):
        return DEFAULT_DB_ALIAS
    from rdq_runner.django.backend import databases_in_use

    aliases = sorted(databases_in_use())
    if not aliases or DEFAULT_DB_ALIAS in aliases:
        return DEFAULT_DB_ALIAS
    if len(aliases) > 1:
        raise CommandError(f"TASKS uses {', '.join(aliases)}; name one with: rdq --database ALIAS")
    if aliases[0] not in connections:
        raise CommandError(f"TASKS names {aliases[0]!r}, which is not in DATABASES")
    return aliases[0]
