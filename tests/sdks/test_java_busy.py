"""Which errors of Java's real clients say that the other side was only busy.

The worker is that of test_outage_errors.py. BusyTest of the SDK has wrapped and suppressed errors.
"""

import json
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from pathlib import Path
from socketserver import StreamRequestHandler
from typing import Final, NamedTuple
from urllib.parse import quote

import grpc
import pytest

from tests.conftest import Connection
from tests.sdks import failing_servers as servers
from tests.sdks.support import JavaSdk, jdbc_url, pg_variables
from tests.support.builds import once
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(1800)

BUSY: Final = "AMBIGUOUS, busy"
DOUBTFUL: Final = "AMBIGUOUS"
UNSENT: Final = "TRANSIENT"
HELD_LOCK: Final = "select pg_advisory_lock(1)"


class Row(NamedTuple):
    """An error of some clients. Without a server, the call goes to the test's database."""

    clients: str
    error: str
    expected: str
    server: Callable[[], AbstractContextManager[int]] | None = None
    sql: str = ""
    query: str = ""


@contextmanager
def pushing_back(milliseconds: str, code: str = "RESOURCE_EXHAUSTED") -> Iterator[int]:
    """End each call of gRPC with this pushback and code."""

    def charge(_: bytes, context: grpc.ServicerContext) -> None:
        context.set_trailing_metadata((("grpc-retry-pushback-ms", milliseconds),))
        context.abort(grpc.StatusCode[code], "no")

    methods = {"Charge": grpc.unary_unary_rpc_method_handler(charge)}
    server = grpc.server(
        ThreadPoolExecutor(1), [grpc.method_handlers_generic_handler("shop.Bank", methods)]
    )
    port = server.add_insecure_port(f"{servers.LOOPBACK}:0")
    server.start()
    try:
        yield port
    finally:
        server.stop(None)


class Mailboxes(StreamRequestHandler):
    """Answers each recipient with the reply in its name, and accepts the mail for the others."""

    def handle(self) -> None:
        self.wfile.write(b"220 ready\r\n")
        for line in self.rfile:
            reply = b"".join(re.findall(rb"^RCPT TO:<(\d+)", line)) or b"250"
            if line.startswith(b"DATA"):
                self.wfile.write(b"354 go on\r\n")
                any(part == b".\r\n" for part in self.rfile)
            self.wfile.write(reply + b" so\r\n")


def answer(status: int, expected: str) -> Row:
    return Row("aws spring stripe", str(status), expected, partial(servers.http, status))


def aws_400(code: str, expected: str) -> Row:
    return Row("aws", code, expected, partial(servers.http, 400, aws_code=code))


def reply(command: str, code: int, expected: str) -> Row:
    return Row("mail", f"{code} to {command}", expected, partial(servers.smtp, command, code))


def mailing(replies: str, expected: str) -> Row:
    recipients = ",".join(f"{code}@shop.example" for code in replies.split())
    return Row("mailing", replies, expected, partial(servers._serving, Mailboxes), query=recipients)


def retry_info(name: str, expected: str) -> Row:
    server = partial(servers.grpc_status, name, retry_delay=3000)
    return Row("grpc", f"{name}, RetryInfo", expected, server)


def login(sqlstate: str, expected: str) -> Row:
    return Row("jdbc", sqlstate, expected, partial(servers.database_refusing, sqlstate))


def raised(condition: str, expected: str) -> Row:
    return Row("jdbc", condition, expected, sql=f"do $$ begin raise {condition}; end $$")


TABLE: Final = [
    *(answer(status, BUSY) for status in (429, 503, 529)),
    *(answer(status, DOUBTFUL) for status in (400, 421, 451, 500, 502, 504)),
    Row("aws stripe grpc", "timeout", DOUBTFUL, servers.silent),
    aws_400("RequestThrottled", BUSY),
    aws_400("ThrottlingException", BUSY),
    aws_400("TransactionConflictException", BUSY),
    Row("stripe", "key in use", BUSY, partial(servers.http, 409, code="idempotency_key_in_use")),
    aws_400("ValidationException", DOUBTFUL),
    reply("MAIL", 421, BUSY),
    reply("RCPT", 450, BUSY),
    reply("DATA", 451, BUSY),
    reply("RCPT", 452, BUSY),
    reply("DATA", 454, BUSY),
    reply("DATA", 503, DOUBTFUL),
    reply("RCPT", 550, DOUBTFUL),
    mailing("450 451", BUSY),
    mailing("450 550", DOUBTFUL),
    mailing("450 250", DOUBTFUL),  # one of them has got the mail
    Row("grpc", "refused", UNSENT, servers.refusing),
    Row("grpc", "pushback", BUSY, partial(pushing_back, "5000")),
    Row("grpc", "told not to retry", DOUBTFUL, partial(pushing_back, "-1")),
    Row("grpc", "internal, with a pushback", DOUBTFUL, partial(pushing_back, "5000", "INTERNAL")),
    Row("grpc", "unavailable", DOUBTFUL, partial(servers.grpc_status, "UNAVAILABLE")),
    Row("grpc", "exhausted", DOUBTFUL, partial(servers.grpc_status, "RESOURCE_EXHAUSTED")),
    retry_info("RESOURCE_EXHAUSTED", BUSY),
    retry_info("INTERNAL", DOUBTFUL),
    login("53300", BUSY),
    login("57P03", BUSY),
    login("28P01", DOUBTFUL),
    raised("deadlock_detected", BUSY),
    raised("serialization_failure", BUSY),
    raised("query_canceled", DOUBTFUL),
    Row("jdbc", "lock timeout", BUSY, sql=f"set lock_timeout = 1; {HELD_LOCK}"),
]


def test_only_an_error_that_says_to_come_again_is_busy(
    db: Connection, database: str, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    command = [*once(tmp_path_factory, JavaSdk).java("clients"), "Clients"]
    authority, log = tmp_path / "authority.pem", tmp_path / "log"
    servers.AUTHORITY.cert_pem.write_to_path(authority)
    db.execute("""select rdq.create_queue('q', '{"backoff_base": "1 hour"}')""")
    db.execute(HELD_LOCK)
    expected = {}
    with pg_variables(database) as variables, log.open("w") as output, ExitStack() as stack:
        own = {"PGPASSWORD": ""} | {name: quote(part, "") for name, part in variables.items()}
        for row in TABLE:
            url = "postgresql://{PGUSER}:{PGPASSWORD}@{PGHOST}:{PGPORT}/{PGDATABASE}".format_map(
                own
            )
            if row.server:
                place = f"{servers.LOOPBACK}:{stack.enter_context(row.server())}"
                url = f"postgresql://a:b@{place}/c" if row.clients == "jdbc" else f"http://{place}"
                url += f"?{row.query}" * bool(row.query)
            for client in row.clients.split():
                seconds = 1 if row.error == "timeout" else 120
                call = {"client": client, "url": url, "sql": row.sql, "seconds": seconds}
                submit = "select rdq.submit('q', 'call', %s::json, dedupe_key => %s)"
                db.execute(submit, [json.dumps(call), name := f"{client}: {row.error}"])
                expected[name] = row.expected
        env = {
            **os.environ,
            "SSL_CERT_FILE": str(authority),
            "AWS_EC2_METADATA_DISABLED": "true",
            "JDBC_URL": jdbc_url(variables),
        }
        worker = stack.enter_context(
            subprocess.Popen(command, env=env, stdout=output, stderr=output)
        )
        stack.callback(worker.kill)

        def has_tried_all() -> bool:
            assert worker.poll() is None, log.read_text()
            return db.execute("select from rdq.attempt").rowcount == len(expected)

        wait_until(has_tried_all, 300)

    attempts = db.execute(
        """
        select t.dedupe_key, a.error_type,
          concat_ws(', ', a.error_class, case when a.detail ? 'rdq_busy' then 'busy' end)
        from rdq.attempt a join rdq.task t on t.id = a.task_id
        """
    ).fetchall()
    assert {name: found for name, _, found in attempts} == expected
    waits = """
        select distinct a.asked_until >= a.finished_at + '3000 seconds'
        from rdq.attempt a join rdq.task t on t.id = a.task_id where t.dedupe_key ~ 'RetryInfo'
        """
    assert db.execute(waits).fetchall() == [(True,)]
    # A fault of the worker itself would pass for a doubtful call.
    assert [name for name, kind, _ in attempts if kind.startswith("java.lang.")] == []
