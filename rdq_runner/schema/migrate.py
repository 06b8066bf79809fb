"""Installs and upgrades the schema: first new steps of migrations/, then all functions of sql/.

An installation is one transaction, and so is an upgrade from before the last release. From the last
release on, each step is a transaction of its own, so that it locks one table at most, and the
functions are the last one. If the process dies in between, the old functions go on working, and the
next migration does the rest.
``sql/upgrade/begin.sql`` has the rules that make this safe beside running work.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import Any, Final

import psycopg
from psycopg import errors, sql

from rdq_runner.database import conninfo
from rdq_runner.database.recorded_names import RecordedName
from rdq_runner.database.version import REVISION
from rdq_runner.schema import locks, schema_files, timeouts
from rdq_runner.schema.bookkeeping import BOOKKEEPING, Bookkeeping, sha256
from rdq_runner.schema.owner import naming_the_owner
from rdq_runner.schema.schema_files import Step

_YOYO_LOCK_SECONDS = 5.0
"""How long to wait for a ``yoyo apply`` that has a row in yoyo's lock table. After that, the row is
taken for one that a killed process has left behind."""

_PATIENCE: Final = 12
"""How many times its lock timeout a step waits while it blocks nobody."""

# Functions may call each other, and the meaning of their strings depends on the second setting.
# Citus must not copy the records to other nodes, which have their own.
_SETTINGS: Final = """
set local check_function_bodies = off;
set local standard_conforming_strings = on;
set local client_min_messages = warning;
set local citus.enable_ddl_propagation = off;
set local citus.enable_schema_based_sharding = off;
set local citus.use_citus_managed_tables = off;
set local application_name = 'rdq-runner migrate'"""

_HAS_RIGHTS_OF_OWNER: Final = (
    "select pg_has_role(relowner, 'usage') from pg_class where oid = 'rdq.task'::regclass"
)

_TABLES: Final = """
select relname from pg_class
where relnamespace = to_regnamespace('rdq') and relkind in ('r', 'p')"""

Report = Callable[[str], None]


class MigrationError(Exception, metaclass=RecordedName):
    """The schema works as it did before. The message says why, and what to do."""

    # Histories and error rules know an exception by its module, so it keeps the recorded one.
    __module__ = "rdq_runner.database.migrate"
    _defined_in = __name__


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
        steps = len(self.steps) or "none"
        schema = f"{named(self.version_before)} -> {named(self.version_after)}"
        return f"steps applied: {steps}; functions loaded: {self.functions}; schema: {schema}"


def migrate(
    dsn: str = "",
    lock_timeout_seconds: float = 5.0,
    wait_seconds: float = 60.0,
    report: Report = lambda line: None,
    reload: bool = False,
) -> MigrationReport:
    """Install the schema of this package, or upgrade to it. A newer schema is left as it is.

    :param dsn: a libpq connection string or URI; libpq's environment variables supply what is
        missing.
    :param lock_timeout_seconds: how long each step, and the loading of the functions, may wait for
        a lock that another session keeps. Before that, a step waits twelve times as long for open
        transactions, and blocks nobody. The session's own ``lock_timeout``, ``statement_timeout``
        and ``transaction_timeout`` do not apply, except to the build of an index behind a pooler.
    :param wait_seconds: how long to wait for another migration of the same database.
    :param report: called with a line of text about each thing that is done.
    :param reload: load the functions even if they are up to date. By default they are left alone
        then, and no session that uses them can delay the migration.
    :raises MigrationError: another session prevents the migration, or tables have been lost.
    :raises psycopg.Error: the database cannot be reached, or refuses a statement.
    """
    with closing(conninfo.connect(dsn)) as db, naming_the_owner(db):
        db.add_notice_handler(lambda notice: report(f"warning: {notice.message_primary}"))
        migration = _Migration(dsn, db, lock_timeout_seconds, wait_seconds, report, reload)
        while (result := migration.commit(migration.advance)) is None:
            pass
        if migration.has_former_tables():
            migration.commit(migration.drop_former_tables)
        return result


@dataclass
class _Migration:
    dsn: str
    db: psycopg.Connection[Any]
    lock_seconds: float
    wait_seconds: float
    report: Report
    reload: bool
    steps: list[Step] = field(default_factory=schema_files.steps)
    applied: list[str] = field(default_factory=list)

    def commit[T](self, change: Callable[[Bookkeeping], T]) -> T:
        """Make a change in a transaction of its own, and try again while a lock is in its way."""
        deadline = time.monotonic() + self.lock_seconds
        while True:
            done = list(self.applied)
            try:
                with self.db.transaction():
                    return change(self._take_turn())
            except (errors.LockNotAvailable, errors.InternalError_) as error:
                # When two sessions change the same row of the catalogue, PostgreSQL does not let
                # one wait, but raises an internal error.
                if isinstance(error, errors.InternalError_) and "concurrently" not in str(error):
                    raise
                if time.monotonic() >= deadline:
                    holders = locks.schema_holders(
                        self.db, self.lock_seconds, error.diag.table_name
                    )
                    raise MigrationError(
                        f"another session kept a lock on the schema for {self.lock_seconds:g} s:"
                        f" {holders} ({error.diag.message_primary}); rdq works as before. Try again"
                        " when it has ended, or end it with pg_terminate_backend"
                    ) from error
                reason = "another session changed the schema at the same time"
            except timeouts.PooledTimeout as error:
                if time.monotonic() >= deadline:
                    raise MigrationError(
                        f"{error} ended the build of an index, which waits for open transactions;"
                        " rdq works as before. Behind a pooler, migrate cannot turn that timeout"
                        " off: connect directly, or as a role for which it is 0"
                    ) from error
                reason = f"{error} ended the build of an index"
            except errors.DependentObjectsStillExist as error:
                raise errors.DependentObjectsStillExist(
                    "the upgrade drops something that objects of yours depend on; rdq works as"
                    " before. Drop these, migrate, and create them again, with the successors that"
                    f" the changelog names:\n{error.diag.message_detail}"
                ) from error
            self.applied = done
            self.report(f"{reason}: trying again")
            time.sleep(0.2)

    def _take_turn(self) -> Bookkeeping:
        """Wait for other migrations, and keep them out until the transaction ends."""
        self.db.execute(timeouts.LIFT)
        self.db.execute(_SETTINGS)
        try:
            locks.take_turn(self.db, BOOKKEEPING, self.wait_seconds)
        except errors.LockNotAvailable as error:
            raise MigrationError(
                f"another migration of this database has held its lock for {self.wait_seconds:g} s:"
                f" {error}. Try again when it has ended, or, if it is no migration, end it with"
                " pg_terminate_backend"
            ) from error
        # Zero would mean no limit.
        self._set("lock_timeout", f"{max(1, round(self.lock_seconds * 1000))}ms")
        records = Bookkeeping(self.db)
        deadline = time.monotonic() + _YOYO_LOCK_SECONDS
        while pid := records.yoyo_process():
            if time.monotonic() > deadline:
                self.report(f"removed the lock that the yoyo process {pid} left behind")
                break
            time.sleep(0.1)
        records.lock_out_yoyo()
        return records

    def advance(self, records: Bookkeeping) -> MigrationReport | None:
        """Apply the next step, or else load the functions and return the report."""
        tables = {name for (name,) in self.db.execute(_TABLES)}
        if not tables & _created(self.steps):
            self._begin_anew(records, is_front="spread" in tables)
        steps, hashes, version = self.steps, records.applied(), self._version()
        revision = installed_revision(self.db)
        if revision > REVISION or hashes.keys() - {step.id for step in steps}:
            self.report("the schema is newer than this package, and serves it too")
            return self._result(version, ())
        pending = [step for step in steps if step.id not in (*hashes, *self.applied)]
        # psql, Django and Alembic keep no records.
        records.record(present := self._present(pending))
        pending = [step for step in pending if step not in present]
        if lost := _created(step for step in steps if step not in pending) - tables:
            raise MigrationError(
                f"the schema rdq has lost the tables {', '.join(sorted(lost))}, but others are"
                " left and may hold tasks; nothing was changed. Restore rdq from a backup. To give"
                " up its tasks instead, run rdq-runner uninstall, and then migrate"
            )
        is_beside_work = revision >= schema_files.last_release()
        if pending and not pending[0].is_base and is_beside_work:
            self._apply_alone(pending[0])
            records.record(pending[:1])
            return None
        if pending or self.reload or not records.has_functions():
            self._set("rdq.keeps_former_tables", "on" if is_beside_work else "off")
            with self._changing([table for step in pending for table in step.tables], True):
                if pending:
                    self.report(f"applying steps {pending[0].id} to {pending[-1].id}")
                for step in pending:
                    self._apply(step)
                self.report("loading the functions")
                for name, text in schema_files.functions().items():
                    self._run(f"sql/{name}", text)
            records.record_functions()
        else:
            self.report("the functions are those of this package")
            if self._value(_HAS_RIGHTS_OF_OWNER):
                self.db.execute("select rdq._warn_of_schema()")
                self.db.execute(
                    "select rdq._warn_of_missing_capabilities()"
                    " where has_table_privilege('pg_stat_activity', 'select')"
                )
        records.record(step for step in steps if step in pending or not hashes.get(step.id))
        return self._result(version, [s.id for s in steps if _is_edited(s, hashes.get(s.id))])

    def has_former_tables(self) -> bool:
        """Whether a load has kept them, and this role may drop them."""
        if installed_revision(self.db) != REVISION or not self._value(_HAS_RIGHTS_OF_OWNER):
            return False
        return bool(self._value("select rdq._former_tables() <> '{}'"))

    def drop_former_tables(self, _: Bookkeeping) -> None:
        """Drop them once the ticks that are under way, which hold rdq.upkeep_fault, have ended."""
        with self._changing(["upkeep_fault", *schema_files.former_tables()], False):
            name = schema_files.FORMER_TABLES
            self._run(f"sql/{name}", schema_files.text(name))

    def _begin_anew(self, records: Bookkeeping, is_front: bool) -> None:
        """Prepare for an installation, where none of rdq's tables is there."""
        # The steps cannot run under today's functions. begin.sql refuses the front of a cluster.
        if self._version() and not is_front:
            raise MigrationError(
                "the schema rdq has lost all its tables, but not its functions; nothing was"
                " changed. Restore rdq from a backup, or run rdq-runner uninstall, and then migrate"
            )
        if records.forget_steps():
            fate = "emptied" if self._value("select to_regnamespace('rdq')") else "dropped"
            self.report(f"the schema rdq has been {fate}: it is installed again")

    def _present(self, steps: list[Step]) -> list[Step]:
        """Return the steps whose release the schema has, and all that they build concurrently."""
        markers = {step.marker for step in steps if step.marker}
        holding = {marker for marker in markers if self._value(f"select {marker}")}
        return [step for step in steps if step.marker in holding and self._has_indexes(step)]

    def _has_indexes(self, step: Step) -> bool:
        query = """
            select from unnest(%s::text[]) name, to_regclass('rdq.' || name) relation
            left join pg_index on indexrelid = relation
            where relation is null or not indisvalid"""
        indexes = [] if step.is_base else list(step.indexes)
        return not indexes or self.db.execute(query, [indexes]).rowcount == 0

    @contextmanager
    def _changing(self, tables: list[str], loads_functions: bool) -> Iterator[None]:
        """Act as the owner of the schema in the block, with all locks that it needs."""
        role = self._value("select current_setting('role')")
        self._set("rdq.upgrade_tables", f"{{{','.join(tables)}}}")
        self._set("rdq.upgrade_functions", str(loads_functions))
        self._run(f"sql/{schema_files.BEGIN}", schema_files.text(schema_files.BEGIN))
        yield
        self._set("role", role)

    def _apply_alone(self, step: Step) -> None:
        if not step.indexes:
            self._outwait_users(step)
            with self._changing(step.tables, False):
                self.report(f"applying step {step.id}")
                self._apply(step)
            return
        self.report(f"applying step {step.id}, which waits for transactions that are open now")
        # This transaction keeps the turn. The statement also ends the snapshot of the one before
        # it, for which the build would wait.
        self.db.execute("set local idle_in_transaction_session_timeout = 0")
        # A concurrent build blocks no reader and no writer, however long it waits.
        with closing(conninfo.connect(self.dsn)) as builder, timeouts.lifted_for_session(builder):
            for name, statement in step.indexes.items():
                _build_concurrently(builder, name, statement)
        self.applied.append(step.id)

    def _outwait_users(self, step: Step) -> None:
        """Let long transactions end first. In the lock's queue, a step stalls all later calls."""
        seconds = _PATIENCE * self.lock_seconds
        waits = f"step {step.id} waits for the open transaction of"
        try:
            locks.outwait_users(
                self.db, step.tables, seconds, lambda users: self.report(f"{waits} {users}")
            )
        except errors.LockNotAvailable as error:
            raise MigrationError(
                f"another session kept a lock on the schema for {seconds:g} s: {error}"
                f" (rdq.{step.tables[0]} was in use); rdq works as before. Try again when it has"
                " ended, or end it with pg_terminate_backend"
            ) from error

    def _apply(self, step: Step) -> None:
        for name in step.indexes:
            if _is_valid(self.db, name) is False:
                self.db.execute(sql.SQL("drop index {}").format(sql.Identifier("rdq", name)))
        self._run(f"migrations/{step.id}.sql", step.text)
        self.applied.append(step.id)

    def _result(self, version_before: str | None, edited: Sequence[str]) -> MigrationReport:
        for name in edited:
            self.report(
                f"warning: step {name} was edited after it was applied; the edit changes nothing"
            )
        count = self._value("select count(*) from pg_proc where pronamespace = 'rdq'::regnamespace")
        steps = tuple(self.applied)
        return MigrationReport(steps, tuple(edited), count, version_before, self._version())

    def _version(self) -> str | None:
        if not self._value("select to_regprocedure('rdq.version()')"):
            return None
        return str(self._value("select rdq.version()"))

    def _run(self, name: str, text: str) -> None:
        try:
            self.db.execute(text.encode())
        except psycopg.Error as error:
            error.add_note(f"in {name}")
            raise

    def _set(self, name: str, value: str) -> None:
        self.db.execute("select set_config(%s, %s, true)", [name, value])

    def _value(self, query: str) -> Any:
        return self.db.execute(query.encode()).fetchall()[0][0]


def installed_revision(db: psycopg.Connection[Any]) -> int:
    """Return the revision of the schema; 0 if there is none, as before rdq 0.3.0."""
    if not db.execute("select where to_regprocedure('rdq.revision()') is not null").rowcount:
        return 0
    return int(db.execute("select rdq.revision()").fetchall()[0][0])


def named(version: str | None) -> str:
    """Put what ``rdq.version()`` has returned into words. Up to 0.2.1, it told no revision."""
    number = (version or "").removeprefix("0.2.")
    if number.isdecimal() and int(number) > 1:
        return f"revision {number}"
    return f"version {version}" if version else "nothing"


def _is_valid(db: psycopg.Connection[Any], index: str) -> bool | None:
    """Return None if there is no such index. A build that was interrupted leaves it invalid."""
    query = "select indisvalid from pg_index where indexrelid = to_regclass(%s)"
    found = db.execute(query, [f"rdq.{index}"]).fetchone()
    return bool(found[0]) if found else None


def _build_concurrently(db: psycopg.Connection[Any], name: str, statement: str) -> None:
    """Create an index without blocking writes."""
    is_valid = _is_valid(db, name)
    if is_valid is False:
        db.execute(sql.SQL("drop index concurrently {}").format(sql.Identifier("rdq", name)))
    if not is_valid:
        db.execute(statement.replace("index", "index concurrently", 1).encode())


def _created(steps: Iterable[Step]) -> set[str]:
    return {table for step in steps for table in step.new_tables} - schema_files.former_tables()


def _is_edited(step: Step, recorded: str | None) -> bool:
    """Whether the file differs from the one that was applied, and does not say it corrects that."""
    return recorded not in (None, sha256(step.text)) and f"Corrects {recorded}" not in step.text
