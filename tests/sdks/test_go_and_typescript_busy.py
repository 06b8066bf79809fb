"""Which errors of real clients get the long schedule of a busy service, in Go and TypeScript.

The workers are those of ``test_outage_errors.py``.
"""

import json
import os
import subprocess
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import pytest

from tests.conftest import Connection
from tests.sdks import failing_servers as servers
from tests.sdks.support import pg_variables
from tests.sdks.test_outage_errors import Row, call_of, clients_of, go, typescript
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(1800)


class End(NamedTuple):
    """How a task of a queue with default limits dies."""

    attempts: int
    marked_busy: int


BUSY: Final = End(8, 8)
SHORT: Final = End(5, 0)
TRANSIENT: Final = End(8, 0)
HELD_LOCK: Final = 103


def mysql_error(number: int, sqlstate: str) -> AbstractContextManager[int]:
    """Greet each client with an error of MySQL."""
    error = b"\xff" + number.to_bytes(2, "little") + f"#{sqlstate}no".encode()
    packet = len(error).to_bytes(4, "little") + error
    return servers._raw(lambda client: (client.sendall(packet), client.recv(1)))


def row(
    protocol: str,
    error: object,
    server: Callable[[], AbstractContextManager[int]] | None = None,
    sql: str = "",
) -> Row:
    return Row(protocol, str(error), "", "", server, sql)


def answer(protocol: str, code: int) -> Row:
    return row(protocol, code, partial(servers.http, code))


def aws_400(code: str) -> Row:
    return row("aws", code, partial(servers.http, 400, aws_code=code))


def reply(command: str, code: int) -> Row:
    return row("smtp", code, partial(servers.smtp, command, code))


def status(error: str, name: str, pushback: int | None = None, details: str = "no") -> Row:
    return row("grpc", error, partial(servers.grpc_status, name, pushback, details))


def retry_info(name: str) -> Row:
    return row("grpc", f"{name}, RetryInfo", partial(servers.grpc_status, name, retry_delay=0.5))


def login(sqlstate: str) -> Row:
    return row("postgresql", sqlstate, partial(servers.database_refusing, sqlstate))


def raising(condition: str) -> Row:
    return row("postgresql", condition, sql=f"do $$ begin raise {condition}; end $$")


TOO_MANY, UNAVAILABLE, BROKEN = (answer("api", code) for code in (429, 503, 500))
OWN_429: Final = answer("rdq", 429)
TIMEOUT: Final = row("http", "timeout", servers.silent)
DEADLOCK: Final = raising("deadlock_detected")
PUSHBACK: Final = status("pushback", "RESOURCE_EXHAUSTED", pushback=1)
WAITING: Final = f"select pg_advisory_lock({HELD_LOCK})"
TABLE: Final = {
    TOO_MANY: BUSY,
    UNAVAILABLE: BUSY,
    answer("api", 529): BUSY,
    BROKEN: SHORT,
    **{answer("api", code): SHORT for code in (400, 451, 502, 504)},
    TIMEOUT: SHORT,
    OWN_429: TRANSIENT,
    answer("rdq", 529): BUSY,
    answer("rdq", 500): SHORT,
    aws_400("RequestThrottled"): BUSY,
    aws_400("ThrottlingException"): BUSY,
    aws_400("TransactionConflictException"): BUSY,
    aws_400("ValidationException"): SHORT,
    reply("MAIL", 421): BUSY,
    reply("RCPT", 450): BUSY,
    reply("DATA", 451): BUSY,
    reply("DATA", 454): BUSY,
    reply("DATA", 503): SHORT,
    reply("RCPT", 550): SHORT,
    DEADLOCK: BUSY,
    login("53300"): BUSY,
    login("57P03"): BUSY,
    login("28P01"): SHORT,
    raising("serialization_failure"): BUSY,
    raising("unique_violation"): SHORT,
    row("postgresql", "lock timeout", sql=f"set lock_timeout = 1; {WAITING}"): BUSY,
    row("postgresql", "statement timeout", sql=f"set statement_timeout = 1; {WAITING}"): SHORT,
    row("mysql", "deadlock", partial(mysql_error, 1213, "40001")): BUSY,
    row("mysql", "lock timeout", partial(mysql_error, 1205, "HY000")): BUSY,
    row("mysql", "too many connections", partial(mysql_error, 1040, "08004")): BUSY,
    row("mysql", "duplicate", partial(mysql_error, 1062, "23000")): SHORT,
    row("grpc", "refused", servers.refusing): BUSY,
    PUSHBACK: BUSY,
    retry_info("RESOURCE_EXHAUSTED"): BUSY,
    retry_info("INTERNAL"): SHORT,
    status("broken", "INTERNAL", pushback=1): SHORT,
    status("do not come again", "UNAVAILABLE", pushback=-1): SHORT,
    status("unavailable", "UNAVAILABLE"): SHORT,
    status("exhausted", "RESOURCE_EXHAUSTED"): SHORT,
    status("relayed", "UNAVAILABLE", details="No connection established"): SHORT,
}
# Errors that come together.
GROUPS: Final = {
    (TOO_MANY, UNAVAILABLE, DEADLOCK): BUSY,
    (OWN_429, UNAVAILABLE): BUSY,
    (TOO_MANY, TIMEOUT): SHORT,
    (TIMEOUT, OWN_429): SHORT,
    (TOO_MANY, BROKEN): SHORT,
}


@pytest.mark.parametrize("build", [go, typescript])
def test_only_a_busy_service_gets_the_long_schedule(
    build: Callable[[pytest.TempPathFactory], list[str]],
    db: Connection,
    database: str,
    tmp_path: Path,
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    language, command, log = build.__name__, build(tmp_path_factory), tmp_path / "log"
    db.execute("""select rdq.create_queue('q', '{"backoff_base": 0}')""")
    db.execute(WAITING)
    with ExitStack() as stack:
        variables = stack.enter_context(pg_variables(database))
        ports = {each: stack.enter_context(each.server()) for each in TABLE if each.server}

        def calls(of: Row) -> list[dict[str, object]]:
            place = of._replace(protocol="http") if of.protocol == "rdq" else of
            call = call_of(place, ports.get(of), variables)
            if of == TIMEOUT:
                return [call | {"client": clients_of(language, "http")[-1], "seconds": 1}]
            clients = clients_of(language, of.protocol) or [of.protocol]
            return [call | {"client": client} for client in clients]

        tasks = {
            f"{call['client']}: {each.error}": (call, end)
            for each, end in TABLE.items()
            for call in calls(each)
        }
        for group, end in GROUPS.items():
            name = " and ".join(f"{each.protocol} {each.error}" for each in group)
            tasks[name] = ({"client": "all", "calls": [calls(each)[0] for each in group]}, end)
        if language == "go":  # its errors have no trailers
            tasks["grpc: pushback"] = (calls(PUSHBACK)[0], SHORT)
        for name, (call, _) in tasks.items():
            submit = "select rdq.submit('q', 'call', %s::json, dedupe_key => %s)"
            db.execute(submit, [json.dumps(call), name])

        direct = dict.fromkeys(("no_proxy", "NO_PROXY"), servers.LOOPBACK)
        env = {**os.environ, **variables, **direct, "AWS_EC2_METADATA_DISABLED": "true"}
        output = stack.enter_context(log.open("w"))
        worker = stack.enter_context(
            subprocess.Popen(command, env=env, stdout=output, stderr=output)
        )
        stack.callback(worker.kill)

        def have_died() -> bool:
            assert worker.poll() is None, log.read_text()
            return db.execute("select from rdq.dead").rowcount == len(tasks)

        wait_until(have_died, 300)

    ends = db.execute("""
        select t.dedupe_key, count(*), count(*) filter (where a.detail @> '{"rdq_busy": true}'),
          min(concat(a.error_type, ': ', a.message))
        from rdq.attempt a join rdq.task t on t.id = a.task_id group by 1
    """).fetchall()
    wrong = [
        f"{name} has {End(*found)}, not {tasks[name][1]}: {error}"
        for name, *found, error in ends
        if End(*found) != tasks[name][1] or "no such client" in error
    ]
    assert not wrong, "\n".join(sorted(wrong))
    waits = """
        select distinct a.asked_until >= a.finished_at + '0.5 seconds'
        from rdq.attempt a join rdq.task t on t.id = a.task_id where t.dedupe_key ~ 'RetryInfo'
        """
    assert db.execute(waits).fetchall() == [(True,)]
