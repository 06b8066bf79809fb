"""The command doctor: the findings of the database and of the client, and how they are printed."""

import json
import time
from collections.abc import Callable, Iterator

import psycopg
import pytest
from click.testing import CliRunner, Result
from psycopg.conninfo import make_conninfo

from rdq_admin.cli.doctor import command as doctor
from rdq_admin.cli.doctor.command import (
    Trip,
    clock_findings,
    encryption_findings,
    examine,
    latency_findings,
)
from rdq_admin.cli.program import main
from rdq_runner.database.rows import Finding
from tests.conftest import Connection
from tests.support.poolers import PROGRAM, Pooler, StartPooler
from tools.postgres import Server

Clock = Callable[[], float]


@pytest.fixture(autouse=True)
def _near(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ignore the latency, which depends on the load of the test machine."""
    monkeypatch.setattr(doctor, "latency_findings", lambda seconds: ())


def ask(*options: str, **variables: str) -> Result:
    """Run the command with some variables of the environment."""
    return CliRunner().invoke(main, ["doctor", *options], env=variables)


def clock_that_is(seconds: float) -> Clock:
    """Return a clock that is this many seconds ahead of this machine's."""
    return lambda: time.time() + seconds


def subjects(findings: Iterator[Finding] | list[Finding]) -> list[tuple[str, str]]:
    """Return severity and subject of each finding."""
    return [(found.severity, found.subject) for found in findings]


@pytest.fixture
def trouble(db: Connection) -> Connection:
    """A database with a finding of each severity."""
    db.execute("select rdq.create_queue('q')")
    db.execute("""
        insert into rdq.dead (task_id, queue, handler, life, dead_at, reason, fingerprint)
        select gen_random_uuid(), 'q', 'h', 0, now() - interval '3 hours', 'PERMANENT',
          rdq.fingerprint('h', 'PERMANENT', null)
        """)
    db.execute("""
        insert into rdq.due (task_id, queue, due_at, life)
        select gen_random_uuid(), q, now() - interval '3 hours', 0
        from unnest('{q,lost}'::text[]) q
        """)
    return db


def test_without_findings_the_exit_status_is_0(database: str) -> None:
    done = ask(RDQ_DSN=database)
    assert (done.exit_code, done.stdout, done.stderr) == (0, "no problems found\n", "")
    done = ask("--json", RDQ_DSN=database)
    assert (done.exit_code, json.loads(done.stdout)) == (0, [])


def test_findings_are_printed_with_advice_the_worst_first(
    database: str, trouble: Connection
) -> None:
    done = ask(RDQ_DSN=database)
    assert done.exit_code == 8
    assert done.stdout.splitlines() == [
        "error    lost: the queue does not exist, but tasks that wait name it",
        "         rdq-runner queue create lost",
        "         # its row was removed by hand; nothing in it can run",
        "warning  q: 1 task is due, the oldest for 3 hours, and no runner of this queue was seen in"
        " the last 30 seconds; other workers are not seen until they claim",
        "         rdq-runner run --queue q --handlers myapp.handlers",
        "         # the module with your handlers",
        "info     q: 1 dead letter, the oldest for 3 hours",
        "         rdq-runner causes --queue q",
        "1 error, 1 warning, 1 info",
    ]


def test_in_json_each_finding_is_an_object(database: str, trouble: Connection) -> None:
    done = ask("--json", RDQ_DSN=database)
    rows = trouble.execute("select severity, subject, finding from rdq.doctor()").fetchall()
    names = ("severity", "subject", "finding")
    assert done.exit_code == 8
    findings = json.loads(done.stdout)
    assert [finding.pop("advice").split()[1] for finding in findings] == ["queue", "run", "causes"]
    assert findings == [dict(zip(names, row, strict=True)) for row in rows]


def test_infos_alone_give_the_exit_status_0(database: str, trouble: Connection) -> None:
    trouble.execute("delete from rdq.due")
    done = ask(RDQ_DSN=database)
    assert done.stdout.endswith("\n1 info\n")
    assert done.exit_code == 0


def test_tasks_are_checked_only_with_deep(database: str, trouble: Connection) -> None:
    assert "without a task" not in ask(RDQ_DSN=database).stdout
    assert "without a task" in ask("--deep", RDQ_DSN=database).stdout


def test_control_characters_in_findings_are_escaped(database: str, trouble: Connection) -> None:
    trouble.execute("select rdq.pause_queue('q', %s)", ["\x1b]0;title\x07 \u202eevil"])
    trouble.execute("update rdq.queue set paused_at = now() - interval '1 hour'")
    done = ask(RDQ_DSN=database)
    assert "evil" in done.stdout
    assert not {"\x1b", "\x07", "\u202e"} & set(done.stdout)


def test_an_unknown_option_gives_the_exit_status_2(database: str) -> None:
    done = ask("--depth", RDQ_DSN=database)
    assert done.exit_code == 2


@pytest.mark.parametrize(
    ("dsn", "reason", "where"),
    [
        ("host=127.0.0.1 port=1", "Connection refused", "pg_isready -h 127.0.0.1 -p 1 "),
        (
            "host=no-such-host.invalid",
            "no-such-host.invalid",
            "pg_isready -h no-such-host.invalid ",
        ),
        ("host=/nowhere port=7", "No such file or directory", "pg_isready -h /nowhere -p 7 "),
    ],
)
def test_a_database_that_cannot_be_reached_is_a_finding_and_an_error(
    dsn: str, reason: str, where: str
) -> None:
    secret = "geheim"
    done = ask("--json", RDQ_DSN=make_conninfo(dsn, password=secret))
    [finding] = json.loads(done.stdout)
    assert (finding["severity"], finding["subject"]) == ("error", "connection")
    assert reason in finding["finding"]
    assert finding["advice"].startswith(where)
    assert done.exit_code == 1
    assert secret not in done.output
    assert isinstance(done.exception, SystemExit)
    assert ask(RDQ_DSN=dsn).stdout.startswith("error    connection: ")


def test_a_database_without_rdq_is_a_finding(database: str, db: Connection) -> None:
    db.execute("drop schema rdq cascade")
    [finding] = examine(database)
    assert (finding.severity, finding.subject) == ("error", "schema")
    assert finding.advice == "rdq-runner migrate"


@pytest.mark.parametrize(
    ("change", "found"),
    [
        ("create or replace function rdq.version() returns text return '0.2.40'", "revision 40"),
        ("drop function rdq.revision", "no revision"),
    ],
)
def test_an_older_schema_is_a_finding(database, db, change, found):
    db.execute(change)
    [finding] = examine(database)
    assert (finding.severity, finding.subject) == ("error", "schema")
    assert found in finding.finding


def test_a_lost_function_is_a_finding(database: str, db: Connection) -> None:
    db.execute("drop function rdq.doctor(boolean)")
    assert subjects(examine(database)) == [("error", "schema")]


def test_a_lost_table_is_a_finding(database: str, db: Connection) -> None:
    db.execute("drop table rdq.due cascade")
    [finding] = examine(database)
    assert finding.finding.startswith("it has lost a table, a view or a function: relation")
    assert finding.advice.startswith("rdq-runner migrate")


def test_a_role_without_access_is_told_how_to_get_it(primary: Server) -> None:
    with psycopg.connect(primary.dsn(), autocommit=True) as db:
        db.execute("""create role "it's me" login""")
        dsn = primary.dsn(user="it's me")
        [finding] = examine(dsn)
        assert (finding.severity, finding.subject) == ("error", "access")
        db.execute(finding.advice.encode())
        assert examine(dsn) == []


def test_a_check_that_times_out_is_a_finding(database: str, db: Connection) -> None:
    db.execute("""
        create or replace function rdq._doctor_access()
        returns table (severity text, subject text, finding text, advice text)
        language sql stable
        as 'select null, null, null, pg_sleep(60)::text'
        """)
    [finding] = examine(make_conninfo(database, options="-c statement_timeout=100"))
    assert (finding.severity, finding.subject) == ("error", "doctor")
    assert "statement timeout" in finding.finding


@pytest.mark.parametrize("ahead", [5.0, 1.2, -1.2, -3600.0])
def test_a_wrong_clock_is_reported_with_the_difference(database: str, ahead: float) -> None:
    [finding] = examine(database, clock=clock_that_is(ahead))
    assert (finding.severity, finding.subject) == ("warning", "clock")
    direction = "ahead of" if ahead > 0 else "behind"
    assert f"clock is {abs(ahead):.1f} s {direction} the database's" in finding.finding
    assert "up to 1 s is tolerated" in finding.finding


@pytest.mark.parametrize("ahead", [0.0, 0.8, -0.8])
def test_a_small_difference_of_the_clocks_is_no_finding(database: str, ahead: float) -> None:
    assert examine(database, clock=clock_that_is(ahead)) == []


@pytest.mark.parametrize(
    ("trip", "expected"),
    [
        (Trip(seconds=4, ahead=2.9), []),
        (Trip(seconds=4, ahead=-2.9), []),
        (Trip(seconds=4, ahead=3.1), [("warning", "clock")]),
        (Trip(seconds=4, ahead=-3.1), [("warning", "clock")]),
    ],
)
def test_half_of_the_round_trip_is_tolerated(trip: Trip, expected: list[tuple[str, str]]) -> None:
    assert subjects(clock_findings(trip)) == expected


def test_a_long_round_trip_is_a_finding() -> None:
    assert subjects(latency_findings(0.019)) == []
    [finding] = latency_findings(0.043)
    assert (finding.severity, finding.subject) == ("info", "connection")
    assert "43 ms" in finding.finding


@pytest.mark.parametrize(
    ("hostaddr", "encrypted", "said"),
    [
        ("", False, False),
        ("127.0.0.1", False, False),
        ("::1", False, False),
        ("192.0.2.7", True, False),
        ("192.0.2.7", False, True),
        ("2001:db8::7", False, True),
        ("fe80::1%eth0", False, True),
    ],
)
def test_an_unencrypted_connection_to_another_host_is_a_finding(
    hostaddr: str, encrypted: bool, said: bool
) -> None:
    findings = list(encryption_findings(hostaddr, encrypted))
    assert subjects(findings) == [("info", "connection")] * said
    assert all(hostaddr in found.finding for found in findings)


def test_a_pooler_in_transaction_mode_is_a_finding(pooler: Pooler) -> None:
    done = ask("--json", RDQ_DSN=pooler.dsn)
    [finding] = json.loads(done.stdout)
    assert (finding["severity"], finding["subject"]) == ("info", "connection")
    assert "pooler" in finding["finding"]
    assert done.exit_code == 0


def test_a_pooler_in_session_mode_is_no_finding(start_pooler: StartPooler) -> None:
    assert examine(start_pooler("session", 5).dsn) == []


def test_a_standby_is_a_finding_also_behind_a_pooler(standby: Server) -> None:
    assert subjects(examine(standby.dsn())) == [("error", "database")]
    if not PROGRAM:
        pytest.skip("there is no pgbouncer: apt-get install pgbouncer")
    through = Pooler(standby.dsn(), "transaction", 2)
    try:
        assert subjects(examine(through.dsn)) == [("error", "database")]
    finally:
        through.stop()
