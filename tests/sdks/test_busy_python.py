"""Which errors of Python's real libraries get the long schedule in a default queue: one table."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack
from datetime import timedelta
from functools import cache, partial
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote

from tests.conftest import Connection
from tests.sdks import failing_servers as servers
from tests.sdks.support import pg_variables
from tests.support.waiting import wait_until
from tools.clock import Clock

WORKER: Final = Path(__file__).parent / "python/busy_clients.py"

# The attempts, the class of the last, and the reason of the death.
Fate = tuple[int, str, str]
BUSY: Final = (8, "AMBIGUOUS", "EXHAUSTED")
DOUBTFUL: Final = (5, "AMBIGUOUS", "AMBIGUOUS")
TRANSIENT: Final = (8, "TRANSIENT", "EXHAUSTED")

SDKS: Final = "boto3 openai stripe"
API: Final = f"aiohttp httpx requests urllib {SDKS}"
RETRYING: Final = "requests_retry urllib3_retry"
GRPC: Final = "grpc grpc_aio"
DATABASE: Final = "asyncpg django psycopg psycopg2 sqlalchemy sqlalchemy_asyncpg"


class Fault(NamedTuple):
    """What fails: a server, or else a statement in the test's database."""

    name: str
    server: Callable[[], AbstractContextManager[int]] | None = None
    sql: str = ""
    scheme: str = "http"


class Row(NamedTuple):
    """A fault as some clients meet it.

    :param how: the handler raises the error as it is, ``wrapped``, ``together`` with that of a
        second call, or makes that call ``in its except``.
    """

    clients: str
    fault: Fault
    fate: Fate
    handler: str = "plain"
    how: str = "as it is"
    second: tuple[str, Fault] | None = None


@cache
def http(status: int, aws_code: str = "") -> Fault:
    return Fault(f"{status} {aws_code}", partial(servers.http, status, aws_code=aws_code))


def smtp(command: str, code: int) -> Fault:
    return Fault(f"{code} to {command}", partial(servers.smtp, command, code))


def grpc(code: str, pushback: int | None = None) -> Fault:
    return Fault(f"{code}, pushback {pushback}", partial(servers.grpc_status, code, pushback))


def retry_info(code: str) -> Fault:
    return Fault(f"{code}, RetryInfo", partial(servers.grpc_status, code, retry_delay=3000))


def login(sqlstate: str) -> Fault:
    return Fault(sqlstate, partial(servers.database_refusing, sqlstate), scheme="postgresql")


def condition(name: str) -> Fault:
    return Fault(name, sql=f"do $$ begin raise {name}; end $$")


REFUSED: Final = Fault("refused", servers.refusing)
TIMEOUT: Final = Fault("timeout", servers.silent)
HUNG_UP: Final = Fault("hung up", servers.hanging_up)
KEY_IN_USE: Final = Fault("key in use", partial(servers.http, 409, code="idempotency_key_in_use"))
LOCKED: Final = Fault(
    "lock timeout", sql="do $$ begin set lock_timeout = 1; perform pg_advisory_lock(1); end $$"
)

TABLE: Final = [
    *(Row(f"{API} {RETRYING}", http(status), BUSY) for status in (429, 503, 529)),
    *(Row(f"{API} {RETRYING}", http(status), DOUBTFUL) for status in (451, 500, 502, 504)),
    Row(API, TIMEOUT, DOUBTFUL),
    Row("boto3", http(400, "ThrottlingException"), BUSY),
    Row("boto3", http(400, "ProvisionedThroughputExceededException"), BUSY),
    Row("boto3", http(400, "throttlingException"), BUSY),
    Row("boto3", http(400, "TransactionConflictException"), BUSY),
    Row("stripe", KEY_IN_USE, BUSY),
    Row("stripe", http(409), DOUBTFUL),
    Row("boto3", http(400, "ValidationException"), DOUBTFUL),
    Row("boto3_upload", http(503), BUSY),
    Row("boto3_upload", http(500), DOUBTFUL),
    Row(f"boto3 boto3_upload boto3_proxy {GRPC}", REFUSED, BUSY),
    Row("boto3 boto3_proxy", HUNG_UP, DOUBTFUL),
    Row("requests", REFUSED, TRANSIENT),
    *(Row("smtplib", smtp("RCPT", code), BUSY) for code in (421, 450, 452)),
    Row("smtplib", smtp("MAIL", 421), BUSY),
    Row("smtplib", smtp("DATA", 451), BUSY),
    Row("smtplib", smtp("DATA", 454), BUSY),
    Row("smtplib", smtp("MAIL", 503), DOUBTFUL),
    Row("smtplib", smtp("RCPT", 550), DOUBTFUL),
    Row("smtplib", smtp("QUIT", 421), DOUBTFUL),
    Row(GRPC, grpc("UNAVAILABLE", 10), BUSY),
    Row(GRPC, grpc("RESOURCE_EXHAUSTED", 0), BUSY),
    Row(GRPC, grpc("UNAVAILABLE"), DOUBTFUL),
    Row(GRPC, grpc("RESOURCE_EXHAUSTED"), DOUBTFUL),
    Row(GRPC, grpc("UNAVAILABLE", -1), DOUBTFUL),
    Row(GRPC, grpc("INTERNAL", 10), DOUBTFUL),
    Row(GRPC, retry_info("RESOURCE_EXHAUSTED"), BUSY),
    Row(GRPC, retry_info("INTERNAL"), DOUBTFUL),
    Row(DATABASE, login("53300"), BUSY),
    Row(DATABASE, login("57P03"), BUSY),
    Row(DATABASE, login("28P01"), DOUBTFUL),
    Row(DATABASE, condition("deadlock_detected"), BUSY),
    Row(DATABASE, condition("serialization_failure"), BUSY),
    Row(DATABASE, LOCKED, BUSY),
    Row(DATABASE, condition("query_canceled"), DOUBTFUL),
    # What the handler does with the error.
    Row("requests stripe requests_retry", http(429), BUSY, how="wrapped"),
    Row("requests openai", http(429), DOUBTFUL, how="in its except", second=("httpx", TIMEOUT)),
    Row("requests", http(429), DOUBTFUL, how="in its except", second=("boto3", TIMEOUT)),
    Row("requests", http(429), DOUBTFUL, how="in its except", second=("stripe", http(500))),
    Row("requests", http(429), BUSY, how="together", second=("psycopg", LOCKED)),
    Row("requests", http(429), BUSY, how="together", second=("httpx", REFUSED)),
    Row("requests", http(429), DOUBTFUL, how="together", second=("httpx", TIMEOUT)),
    # Its options.
    Row(API, http(529), BUSY, "http_errors"),
    Row(f"{SDKS} requests_retry", http(503), BUSY, "http_errors"),
    Row("requests stripe", http(500), DOUBTFUL, "http_errors"),
    Row("stripe", http(422), DOUBTFUL, "http_errors"),
    Row("requests", http(503), BUSY, "http_errors", "together", ("stripe", http(429))),
    Row(f"{SDKS} requests_retry", http(500), BUSY, "statuses"),
    Row("requests", http(500), TRANSIENT, "statuses"),
    Row("requests stripe", http(529), DOUBTFUL, "statuses"),
    Row("stripe", http(503), DOUBTFUL, "statuses"),
    Row("requests stripe", http(429), DOUBTFUL, "errors"),
    Row("requests", http(529), BUSY, "both"),
]


def tasks(stack: ExitStack, database: str) -> Iterator[tuple[str, Row, dict[str, object]]]:
    """Start the servers, and yield the name, the row and the payload of each task."""

    @cache
    def place(fault: Fault) -> dict[str, object]:
        port = fault.server and stack.enter_context(fault.server())
        url = f"{fault.scheme}://{servers.LOOPBACK}:{port}" if port else database
        url += "/shop" * (fault.scheme == "postgresql")
        return {"url": url, "sql": fault.sql, "seconds": 2 if fault is TIMEOUT else 120}

    for row in TABLE:
        for client in row.clients.split():
            calls = [(client, row.fault), *filter(None, [row.second])]
            name = ", ".join([row.handler, row.how, *(f"{c}: {fault.name}" for c, fault in calls)])
            yield name, row, {"how": row.how, "calls": [{"client": c} | place(f) for c, f in calls]}


def test_a_busy_failure_gets_eight_attempts_and_a_doubtful_one_five(
    db: Connection, database: str, tmp_path: Path
) -> None:
    authority, log = tmp_path / "authority.pem", tmp_path / "log"
    servers.AUTHORITY.cert_pem.write_to_path(authority)
    db.execute("select rdq.create_queue('q'), pg_advisory_lock(1)")
    expected = {}
    with ExitStack() as stack, pg_variables(database) as variables, log.open("w") as output:
        stack.callback(db.execute, "select pg_advisory_unlock(1)")
        own = {"PGPASSWORD": ""} | {name: quote(part, "") for name, part in variables.items()}
        url = "postgresql://{PGUSER}:{PGPASSWORD}@{PGHOST}:{PGPORT}/{PGDATABASE}".format_map(own)
        for name, row, payload in tasks(stack, url):
            submit = "select rdq.submit('q', %s, %s::json, dedupe_key => %s)"
            db.execute(submit, [row.handler, json.dumps(payload), name])
            expected[name] = row.fate
        env = {
            **os.environ,
            **variables,
            **dict.fromkeys(("no_proxy", "NO_PROXY"), servers.LOOPBACK),
            "SSL_CERT_FILE": str(authority),
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        command = [sys.executable, str(WORKER)]
        with subprocess.Popen(command, env=env, stdout=output, stderr=output) as worker:

            def has_tried_all() -> bool:
                assert worker.poll() is None, log.read_text()
                return db.execute("select from rdq.attempt").rowcount >= len(expected)

            try:
                wait_until(has_tried_all, 300)
                clock = Clock(db)
                while db.execute("select from rdq.tasks where status <> 'DEAD'").rowcount:
                    clock.step(timedelta(hours=2))
            finally:
                worker.kill()

    letters = db.execute(
        """
        select t.dedupe_key, t.attempt_count, t.last_error_class, t.dead_reason, t.last_error_type
        from rdq.tasks t
        """
    ).fetchall()
    wrong = [
        f"{name} is {tuple(found)}, not {expected[name]}: {error}"
        for name, *found, error in letters
        if tuple(found) != expected[name]
    ]
    assert not wrong, "\n".join(sorted(wrong))
    assert len(letters) == len(expected)
    # A fault of the worker itself would be doubtful too.
    assert {error for *_, error in letters if "." not in error} <= {
        "ExceptionGroup",
        "RuntimeError",
        "TimeoutError",
    }
    waits = """
        select distinct a.asked_until >= a.finished_at + '3000 seconds'
        from rdq.attempt a join rdq.task t on t.id = a.task_id where t.dedupe_key ~ 'RetryInfo'
        """
    assert db.execute(waits).fetchall() == [(True,)]
    # People hear of a busy failure as an outage that has had no effect.
    busy = [name for name, fate in expected.items() if fate == BUSY and KEY_IN_USE.name not in name]
    said = """
        select distinct rdq.cause_kind(t.task_id), w.detail ? 'may_have_happened'
        from rdq.tasks t, rdq.why(t.task_id) w
        where t.dedupe_key = any (%s) and w.code = 'dead'
        """
    assert db.execute(said, [busy]).fetchall() == [("OUTAGE", False)]
