"""``rdq-runner doctor``: the findings of rdq.doctor(), and checks that only a client can make."""

import json
import os
import re
import shlex
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import asdict, dataclass, replace
from ipaddress import ip_address
from typing import Final

import click
import psycopg
from psycopg.conninfo import conninfo_to_dict

from rdq_admin.cli.all_nodes import all_nodes_options, chosen, for_all_nodes
from rdq_admin.cli.caller import as_called
from rdq_admin.cli.configuration.options import connection_options
from rdq_admin.cli.doctor.advice import for_shell
from rdq_admin.cli.exits import Exit
from rdq_admin.cli.output.results import page, wrapped
from rdq_admin.cluster.findings import between
from rdq_admin.cluster.nodes import Node
from rdq_runner.database.configuration_errors import Misconfigured
from rdq_runner.database.functions import Functions
from rdq_runner.database.rows import Finding
from rdq_runner.database.sessions import Database
from rdq_runner.database.version import SchemaError, check_schema
from rdq_runner.database.watchdog import PATIENCE_SECONDS, Connection
from rdq_runner.text.terminal import visible
from rdq_runner.worker.listener import hears

CLOCK_SECONDS: Final = 1.0
"""A larger difference between the clocks of this host and of the database is a finding."""
ROUND_TRIP_SECONDS: Final = 0.02
"""A longer round trip to the database is a finding."""
ROUND_TRIPS: Final = 5
# A deep check reads every task.
DEEP_PATIENCE_SECONDS: Final = 3600.0

# From the worst severity to the mildest.
_COLOURS: Final = {"error": "red", "warning": "yellow", "info": "cyan"}


class Unreachable(Exception):
    """The database cannot be reached; `finding` says why, and what to do."""

    def __init__(self, finding: Finding) -> None:
        super().__init__(finding.finding)
        self.finding = finding


@click.command("doctor")
@connection_options
@all_nodes_options
@click.option("--deep", is_flag=True, help="Also check every task; this can take minutes.")
@click.option("--json", "as_json", is_flag=True, help="Print the findings as a JSON array.")
@click.option("--show-sql", is_flag=True, help="Also print the SQL statement, to stderr.")
def doctor(
    dsn: str, all_nodes: bool, nodes: list[str], deep: bool, as_json: bool, show_sql: bool
) -> None:
    """Look for problems, and say how to solve them.

    It checks the database and the connection to it. The exit status is 0 if there are no warnings
    or errors, 8 if there are any, and 1 if the database cannot be reached.

    It needs the capability viewer, and reports on the server and the queues that you may see.
    Without pg_monitor, it knows only the age of other users' snapshots. This is what it finds:

    Work: ten or more tasks of a handler that retry after the same type of error; tasks that are
    overdue or released repeatedly; attempts that hang; a runner that fails where others succeed;
    expired leases; dead letters that were not cancelled, as a warning if ten of a handler are
    recent, or one that timed out, vanished or found no worker; a task that has snoozed for a week;
    forgotten pauses.

    Lanes: dead heads, open breakers and paused lanes, and those in which a breaker or a rate would
    help, in a sample.

    Configuration: lane settings without lanes, JSON sent as text/plain, broken event targets,
    several versions of your code, values of a retry schedule that another setting cuts, error
    rules that have missed their errors.

    Upkeep: late deadlines and retention; halted, paused or stalled redrives.

    Brokers: letters that nobody sends or settles; a window that is too short.

    Access: privileges that are missing, granted to PUBLIC, or that expose the tables.

    Database: harmful settings, whatever holds back vacuum, bloat, invalid indexes, a filling
    notification queue, a connection limit that is reached, an unprepared Citus.

    Client: a missing or older schema, clock skew, a pooler without notifications, a remote server
    without TLS.
    """
    if show_sql:
        click.echo(f"select * from rdq.doctor(deep => {str(deep).lower()});", err=True)
    cluster = chosen(dsn, all_nodes, nodes)
    found: list[tuple[str, Finding]] = []
    unreachable = []
    for node in cluster or [Node("", dsn)]:
        try:
            found += [(node.name, finding) for finding in examine(node.dsn, deep=deep)]
        except Unreachable as error:
            found.append((node.name, error.finding))
            unreachable.append(node)
    if cluster:
        found = [
            (name, replace(f, finding=for_all_nodes(f.finding), advice=for_all_nodes(f.advice)))
            for name, f in found
        ]
        try:
            found += between([n for n in cluster if n not in unreachable], None if nodes else dsn)
        except psycopg.Error as error:
            found.append(("coordinator", _unreachable(dsn, error)))
        found.sort(key=lambda pair: (list(_COLOURS).index(pair[1].severity), pair[0]))
    found = [
        (name, replace(f, finding=as_called(f.finding), advice=as_called(f.advice)))
        for name, f in found
    ]
    if as_json:
        rows = [({"node": name} if name else {}) | asdict(finding) for name, finding in found]
        click.echo(json.dumps(rows, indent=2))
    else:
        named = [replace(f, subject=f"{name}, {f.subject}") if name else f for name, f in found]
        page("\n".join(_lines(named)))
    is_well = all(finding.severity == "info" for _, finding in found)
    raise SystemExit(Exit.ERROR if unreachable else Exit.DONE if is_well else Exit.FOUND)


def examine(
    dsn: str, *, deep: bool = False, clock: Callable[[], float] = time.time
) -> list[Finding]:
    """Make all checks, and return the findings, the worst first.

    :param clock: returns this host's time, in seconds since 1970.
    :raises Unreachable: if the database cannot be reached, or the connection was lost.
    """
    try:
        database = Database(dsn, "rdq-runner doctor")
    except psycopg.ProgrammingError as error:
        advice = "export RDQ_DSN=postgresql://user:password@host/database"
        raise Unreachable(Finding("error", "connection", str(error), advice)) from error
    try:
        with closing(
            database.connect(DEEP_PATIENCE_SECONDS if deep else PATIENCE_SECONDS)
        ) as open_:
            findings = [
                *_of_schema(Functions(open_), open_.info.user, deep),
                *_of_client(open_, database, clock),
            ]
            findings = [replace(f, advice=for_shell(f.advice, open_)) for f in findings]
    except psycopg.OperationalError as error:
        raise Unreachable(_unreachable(dsn, error)) from error
    finally:
        database.close()
    return sorted(findings, key=lambda f: list(_COLOURS).index(f.severity))


def _of_schema(rdq: Functions, role: str, deep: bool) -> Iterator[Finding]:
    """Yield the findings of rdq.doctor(), or the reason why it cannot be called."""
    try:
        check_schema(rdq)
        yield from rdq.doctor(deep)
    except SchemaError as error:
        advice = "rdq-runner doctor --all-nodes" if rdq.is_front() else "rdq-runner migrate"
        yield Finding("error", "schema", str(error), advice)
    except (psycopg.errors.UndefinedTable, psycopg.errors.UndefinedFunction) as error:
        lost = f"it has lost a table, a view or a function: {error.diag.message_primary}"
        yield Finding("error", "schema", lost, "rdq-runner migrate --reload")
    except psycopg.errors.InsufficientPrivilege as error:
        yield Finding(
            "error",
            "access",
            f"this role has no access to rdq: {_one_line(error)}",
            f"select rdq.grant_access({_literal(role)}, 'viewer');  -- as the owner or an admin",
        )
    except psycopg.Error as error:
        if error.sqlstate is None or error.sqlstate.startswith(("08", "57P")):
            raise
        yield Finding(
            "error",
            "doctor",
            f"rdq.doctor() failed: {_one_line(error)}",
            "set statement_timeout = 0; select * from rdq.doctor();",
        )


def _of_client(
    connection: Connection, database: Database, clock: Callable[[], float]
) -> Iterator[Finding]:
    """Yield the findings about this host and its connection to the database."""
    rdq = Functions(connection)
    # The shortest trip is the best measure of the network; load makes the others longer.
    trip = min(
        (measure_trip(rdq, clock) for _ in range(ROUND_TRIPS)), key=lambda trip: trip.seconds
    )
    yield from clock_findings(trip)
    yield from latency_findings(trip.seconds)
    yield from encryption_findings(connection.info.hostaddr, connection.pgconn.ssl_in_use)
    try:
        deaf = not hears(rdq, database)
    except psycopg.errors.ReadOnlySqlTransaction:  # a standby behind a pooler
        return
    if deaf:
        yield Finding(
            "info",
            "connection",
            "it goes through a pooler in transaction mode, where a runner receives no"
            " notifications and finds new tasks only by polling",
            "rdq-runner run --poll-interval 1"
            "  # or connect runners directly, or use a pooler in session mode",
        )


@dataclass(frozen=True)
class Trip:
    """A query for the database's time.

    :param seconds: how long the round trip took.
    :param ahead: how many seconds this host's clock is ahead of the database's. The error is at
        most half of the round trip.
    """

    seconds: float
    ahead: float


def measure_trip(rdq: Functions, clock: Callable[[], float]) -> Trip:
    """Query the database's time, and compare it with this host's."""
    asked_at, began = clock(), time.perf_counter()
    database = rdq.clock()
    seconds = time.perf_counter() - began
    return Trip(seconds, asked_at + seconds / 2 - database)


def clock_findings(trip: Trip) -> Iterator[Finding]:
    """Yield a finding if the clocks certainly differ by more than `CLOCK_SECONDS`."""
    margin = trip.seconds / 2
    if abs(trip.ahead) - margin <= CLOCK_SECONDS:
        return
    direction = "ahead of" if trip.ahead > 0 else "behind"
    yield Finding(
        "warning",
        "clock",
        f"this host's clock is {abs(trip.ahead):.1f} s {direction} the database's (within"
        f" {margin * 1000:.0f} ms; up to {CLOCK_SECONDS:g} s is tolerated); rdq uses the database's"
        " clock, but logs and signed callbacks have timestamps of this host",
        "chronyc makestep  # and make sure that NTP runs on both hosts",
    )


def latency_findings(seconds: float) -> Iterator[Finding]:
    """Yield a finding if a round trip takes longer than `ROUND_TRIP_SECONDS`."""
    if seconds > ROUND_TRIP_SECONDS:
        yield Finding(
            "info",
            "connection",
            f"a round trip takes {seconds * 1000:.0f} ms, and each claim and each report needs one",
            "rdq-runner run --concurrency 32  # or run it closer to the database",
        )


def encryption_findings(hostaddr: str, encrypted: bool) -> Iterator[Finding]:
    """Yield a finding if payloads travel through a network without encryption.

    :param hostaddr: the server's address; empty for a unix socket.
    """
    if not hostaddr or encrypted or ip_address(hostaddr.partition("%")[0]).is_loopback:
        return
    yield Finding(
        "info",
        "connection",
        f"it goes to {hostaddr} without TLS, so others in the network can read the payloads",
        "export PGSSLMODE=verify-full  # or sslmode= in the connection string",
    )


def _unreachable(dsn: str, error: psycopg.Error) -> Finding:
    if isinstance(error, Misconfigured):
        return Finding("error", "connection", error.reason, f"# {error.mistake.hint}")
    parameters = conninfo_to_dict(dsn)
    where = [
        f"{flag} {shlex.quote(str(value))}"
        for flag, name, variable in (("-h", "host", "PGHOST"), ("-p", "port", "PGPORT"))
        if (value := parameters.get(name) or os.environ.get(variable))
    ]
    return Finding(
        "error",
        "connection",
        f"the database cannot be reached: {_one_line(error)}",
        " ".join(["pg_isready", *where, " # if it accepts connections, check --dsn or RDQ_DSN"]),
    )


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def _one_line(error: psycopg.Error) -> str:
    return " ".join(str(error).split())


def _advice_lines(advice: str) -> Iterator[str]:
    """Yield what to paste, the remark on it, and a command that the remark ends with."""
    # A mark within quotes belongs to a name.
    parts = re.fullmatch(
        r"""((?:[^'"]|'[^']*'|"[^"]*")*?)  (--|#) (.*?)(: (?:rdq-runner|python manage.py) .*)?""",
        advice,
    )
    if parts is None:
        yield advice
        return
    action, mark, remark, other = parts.groups("")
    yield action
    for line in wrapped(remark + other[:1], 12).splitlines():
        yield click.style(f"{mark} {line.strip()}", dim=True)
    if other:
        yield click.style(f"{mark} {other[2:]}", dim=True)


def _lines(findings: Sequence[Finding]) -> Iterator[str]:
    for found in findings:
        severity = click.style(f"{found.severity:8}", fg=_COLOURS[found.severity], bold=True)
        yield f"{severity} {wrapped(visible(f'{found.subject}: {found.finding}'), 9)}"
        yield from (f"{'':8} {line}" for line in _advice_lines(visible(found.advice)))
    counts = Counter(found.severity for found in findings)
    summary = ", ".join(
        f"{counts[severity]} {severity}{'s' * (counts[severity] > 1)}"
        for severity in _COLOURS
        if counts[severity]
    )
    yield summary or "no problems found"
