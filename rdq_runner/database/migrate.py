"""Installs and upgrades the schema: first new steps of migrations/, then all functions of sql/.

The whole upgrade is one transaction, including yoyo's records of the steps. So it happens
completely or not at all, even if the process is killed. ``yoyo apply`` commits each step by itself.
The same database can be upgraded in both ways.
"""

import hashlib
import os
import re
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
from yoyo import read_migrations
from yoyo.backends.core.postgresql import PostgresqlPsycopgBackend
from yoyo.connections import DatabaseURI
from yoyo.migrations import MigrationList, default_migration_table

from rdq_runner.database import conninfo, locks, schema_files
from rdq_runner.database.mistakes import diagnosed

BOOKKEEPING = "rdq_migrations"
"""The schema with the records of the migration steps, yoyo's and ours."""

_ATTEMPTS = 4
"""How often to try an upgrade that conflicts with another session in the system catalogue."""

_YOYO_LOCK_SECONDS = 5.0
"""How long to wait for a ``yoyo apply`` that has a row in yoyo's lock table. After that, the row is
taken for one that a killed process has left behind."""

Report = Callable[[str], None]


class MigrationError(Exception):
    """The schema was not changed. The message says why, and what to do."""


@dataclass(frozen=True)
class MigrationReport:
    """What a migration has done.

    :param steps: the applied steps.
    :param edited: steps whose file has changed since it was applied.
    :param functions: the number of functions in the schema.
    :param version_before: what ``rdq.version()`` returned before, None if rdq was not installed.
    """

    steps: tuple[str, ...]
    edited: tuple[str, ...]
    functions: int
    version_before: str | None
    version_after: str | None

    def __str__(self) -> str:
        steps = ", ".join(self.steps) or "none"
        version = f"{self.version_before or 'nothing'} -> {self.version_after}"
        return f"steps applied: {steps}; functions loaded: {self.functions}; version: {version}"


def migrate(
    dsn: str = "",
    lock_timeout_seconds: float = 5.0,
    wait_seconds: float = 60.0,
    report: Report = lambda line: None,
    reload: bool = False,
) -> MigrationReport:
    """Install the schema of this package, or upgrade the existing one to it.

    :param dsn: a libpq connection string or URI; libpq's environment variables supply what is
        missing.
    :param lock_timeout_seconds: how long a statement may wait for another session's lock.
    :param wait_seconds: how long to wait for another migration of the same database.
    :param report: called with a line of text about each thing that is done.
    :param reload: load the functions even if they are up to date. By default they are left alone
        then, and no session that uses them can delay the migration.
    :raises MigrationError: another session prevents the migration, or the schema is newer than this
        package.
    :raises psycopg.Error: the database cannot be reached, or refuses a statement.
    """
    migrations = read_migrations(str(schema_files.MIGRATIONS))
    with diagnosed(dsn):
        backend = _Backend(dsn)
    with closing(backend.connection):
        _take_turn(backend, wait_seconds)
        backend.limit_waiting(lock_timeout_seconds)
        _prepare_bookkeeping(backend, report)
        try:
            return _try_to_upgrade(backend, migrations, report, reload)
        except psycopg.errors.LockNotAvailable as error:
            raise MigrationError(
                f"another session kept a lock on the schema for {lock_timeout_seconds:g} s:"
                f" {locks.schema_holders(backend.connection, lock_timeout_seconds)} ({error});"
                " nothing was changed. Try again when it has ended, or end it with"
                " pg_terminate_backend"
            ) from error


def _try_to_upgrade(
    backend: "_Backend", migrations: MigrationList, report: Report, reload: bool
) -> MigrationReport:
    for attempt in range(1, _ATTEMPTS + 1):
        try:
            with backend.transaction():
                # A "yoyo apply" begins with a row in this table. If one starts now, it waits for
                # us.
                backend.execute("lock table yoyo_lock in exclusive mode")
                return _upgrade(backend, migrations, report, reload)
        except psycopg.errors.InternalError_ as error:
            # When two sessions change the same row of the catalogue, PostgreSQL does not let one
            # wait, but raises this error.
            if "concurrently updated" not in str(error):
                raise
            if attempt == _ATTEMPTS:
                raise MigrationError(
                    "another session keeps granting privileges on the schema, or changing its"
                    f" functions ({error}); nothing was changed: try again when it has ended"
                ) from error
            report("another session changed the schema at the same time: trying again")
            time.sleep(attempt)
    raise AssertionError("the last attempt returns or raises")


class _Backend(PostgresqlPsycopgBackend):  # type: ignore[misc]
    """yoyo on a single connection, so that all steps can be one transaction."""

    def __init__(self, dsn: str) -> None:
        name = {"fallback_application_name": "rdq-runner migrate"}
        arguments = {**name, **conninfo.parameters(dsn)}
        nowhere = (None, None, None, None, None)  # the arguments contain all of it
        uri = DatabaseURI("postgresql+psycopg", *nowhere, {**arguments, "schema": BOOKKEEPING})
        super().__init__(uri, default_migration_table)
        # The files are written for this setting.
        self.connection.execute("set standard_conforming_strings = on")

    def limit_waiting(self, seconds: float) -> None:
        """Limit the wait for each lock. Zero, which PostgreSQL takes for no limit, becomes 1 ms."""
        timeout = f"{max(1, round(seconds * 1000))}ms"
        self.connection.execute("select set_config('lock_timeout', %s, false)", [timeout])

    def copy(self) -> "_Backend":
        return self

    def __exit__(self, *_: object) -> None:
        """Do nothing. yoyo wants to close its copy here, but this is the only connection."""

    def get_log_data(self, *args: Any, **kwargs: Any) -> Any:
        """Return what yoyo records about a step, also if the system's user has no name.

        That is common in containers.
        """
        try:
            return super().get_log_data(*args, **kwargs)
        except (KeyError, OSError):
            os.environ["LOGNAME"] = str(os.getuid())
            return super().get_log_data(*args, **kwargs)

    def value(self, query: str, *parameters: object) -> Any:
        """Return the first column of the first row, or None if there is no row."""
        row = self.connection.execute(query, parameters).fetchone()
        return row[0] if row else None


def _take_turn(backend: _Backend, wait_seconds: float) -> None:
    """Wait for other migrations to end. The lock ends with the connection."""
    try:
        locks.take_turn(backend.connection, BOOKKEEPING, wait_seconds)
    except psycopg.errors.LockNotAvailable as error:
        raise MigrationError(
            f"another migration of this database has held its lock for {wait_seconds:g} s: {error};"
            " nothing was changed. Try again when it has ended, or, if it is no migration, end it"
            " with pg_terminate_backend"
        ) from error


def _prepare_bookkeeping(backend: _Backend, report: Report) -> None:
    # "if not exists" would ask for the right to create a schema even where it exists.
    if not backend.value("select to_regnamespace(%s)", BOOKKEEPING):
        backend.execute(f"create schema {BOOKKEEPING}")
    if not backend.value("select to_regclass(%s)", f"{BOOKKEEPING}.yoyo_lock"):
        backend.create_lock_table()
    _clear_stale_lock(backend, report)
    backend.ensure_internal_schema_updated()
    backend.execute("create table if not exists step (id text primary key, sha256 text not null)")
    backend.execute(
        "create table if not exists loaded (files text not null, objects text not null)"
    )
    if not backend.value("select to_regnamespace('rdq')") and backend.value(
        "select count(*) from _yoyo_migration"
    ):
        # Somebody has dropped the schema, so the records of its steps are wrong.
        backend.execute("delete from _yoyo_migration")
        backend.execute("delete from step")
        report("the schema rdq has been dropped: it is installed again")


def _clear_stale_lock(backend: _Backend, report: Report) -> None:
    """Remove the lock row that a killed ``yoyo apply`` left, after waiting for one that may run."""
    deadline = time.monotonic() + _YOYO_LOCK_SECONDS
    while pid := backend.value("select pid from yoyo_lock"):
        if time.monotonic() > deadline:
            backend.break_lock()
            report(f"removed the lock that the yoyo process {pid} left behind")
            return
        time.sleep(0.1)


def _upgrade(
    backend: _Backend, migrations: MigrationList, report: Report, reload: bool
) -> MigrationReport:
    _refuse_unknown_steps(backend, migrations)
    before = _version(backend)
    pending = backend.to_apply(migrations)
    edited = _edited_steps(backend, migrations, pending)
    for name in edited:
        report(f"warning: step {name} was edited after it was applied; the edit changes nothing")
    for step in pending:
        if not step.use_transactions:
            raise MigrationError(f"step {step.id} cannot be part of a transaction")
        report(f"applying step {step.id}")
        backend.apply_one(step)
    files = _files()
    loaded = backend.value("select (files, objects) from loaded")
    if reload or pending or loaded != (files, _objects(backend)):
        report("loading the functions")
        backend.run_post_apply(migrations)
        backend.execute("delete from loaded")
        backend.connection.execute("insert into loaded values (%s, %s)", [files, _objects(backend)])
    else:
        report("the functions are those of this package")
    after = _version(backend)
    if _ordinal(after) < _ordinal(before):
        raise MigrationError(
            f"the schema has version {before}, this package only {after}: upgrade rdq-runner"
        )
    functions = backend.value(
        "select count(*) from pg_proc where pronamespace = to_regnamespace('rdq')"
    )
    return MigrationReport(tuple(s.id for s in pending), edited, functions, before, after)


def _refuse_unknown_steps(backend: _Backend, migrations: MigrationList) -> None:
    """Refuse to load functions that are older than the tables.

    :raises MigrationError: a newer package has applied steps that this one does not have.
    """
    unknown = backend.value(
        "select string_agg(migration_id, ', ' order by migration_id) from _yoyo_migration"
        " where migration_id <> all (%s)",
        [step.id for step in migrations],
    )
    if unknown:
        raise MigrationError(
            f"the schema has steps that this package does not know ({unknown}): upgrade rdq-runner"
        )


def _edited_steps(
    backend: _Backend, migrations: MigrationList, pending: MigrationList
) -> tuple[str, ...]:
    """Return the applied steps whose file has changed since. yoyo compares only the names."""
    recorded = dict(backend.connection.execute("select id, sha256 from step").fetchall())
    for step in pending:
        recorded.pop(step.id, None)
    found = {s.id: hashlib.sha256(Path(s.path).read_bytes()).hexdigest() for s in migrations}
    backend.cursor().executemany(
        "insert into step values (%s, %s) on conflict (id) do update set sha256 = excluded.sha256",
        [item for item in found.items() if item[0] not in recorded],
    )
    return tuple(name for name in found if recorded.get(name, found[name]) != found[name])


def _files() -> str:
    """Return a hash of the files that define the functions."""
    files = sorted(schema_files.SQL.rglob("*.sql"))
    return hashlib.sha256(b"".join(path.read_bytes() for path in files)).hexdigest()


def _objects(backend: _Backend) -> str | None:
    """Return a hash of the functions and views that exist in the database."""
    found: str | None = backend.value(
        """
        select md5(string_agg(o.definition, '' order by o.definition))
        from (
          select pg_get_functiondef(p.oid) as definition
          from pg_proc p
          where p.pronamespace = to_regnamespace('rdq')
          union all
          select c.oid::regclass || pg_get_viewdef(c.oid)
          from pg_class c
          where c.relnamespace = to_regnamespace('rdq') and c.relkind = 'v'
        ) o
        """
    )
    return found


def _version(backend: _Backend) -> str | None:
    if not backend.value("select to_regprocedure('rdq.version()')"):
        return None
    return str(backend.value("select rdq.version()"))


def _ordinal(version: str | None) -> tuple[tuple[int, ...], bool, int]:
    """Return a sort key for versions. As in PEP 440, 1.0.dev1 comes before 1.0."""
    release, dev, number = (version or "").partition(".dev")
    return tuple(map(int, re.findall(r"\d+", release))), not dev, int(number or 0)
