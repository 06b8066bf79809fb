"""The ordinary errors of an outage, as real clients raise them in each language: one table.

Each language has a worker, ``clients`` in its folder, whose handler makes one call with the client
that the payload names. It converts nothing, and lets the library's error pass.
"""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote

import pytest

from tests.conftest import Connection
from tests.sdks import failing_servers as servers
from tests.sdks.support import GoSdk, JavaSdk, TypeScriptSdk, jdbc_url, pg_variables
from tests.support.builds import once
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(1800)

HERE: Final = Path(__file__).parent
OUTAGE: Final = "an outage"
BUG: Final = "no outage"
WAIT_SECONDS: Final = 7200


class Row(NamedTuple):
    """An error, and what must become of it.

    :param server: starts what fails. Without one, the call goes to the test's database.
    :param waits: the retry obeys a ``Retry-After`` of `WAIT_SECONDS`.
    """

    protocol: str
    error: str
    error_class: str
    taken_for: str
    server: Callable[[], AbstractContextManager[int]] | None = None
    sql: str = "select 1"
    waits: bool = False


def answer(status: int, taken_for: str, waits: bool = False) -> Row:
    server = partial(servers.http, status, WAIT_SECONDS if waits else None)
    return Row(
        "api", f"{status}{', with a wait' * waits}", "AMBIGUOUS", taken_for, server, waits=waits
    )


def aws_400(code: str, taken_for: str) -> Row:
    return Row("aws", code, "AMBIGUOUS", taken_for, partial(servers.http, 400, aws_code=code))


def reply(command: str, code: int, taken_for: str) -> Row:
    server = partial(servers.smtp, command, code)
    return Row("smtp", f"{code} to {command}", "AMBIGUOUS", taken_for, server)


def status(name: str, taken_for: str) -> Row:
    return Row("grpc", name, "AMBIGUOUS", taken_for, partial(servers.grpc_status, name))


def statement(error: str, taken_for: str, sql: str) -> Row:
    return Row("postgresql", error, "AMBIGUOUS", taken_for, sql=sql)


TABLE: Final = [
    *(answer(status, OUTAGE) for status in (401, 403, 408, 429, 500, 502, 503, 504, 529)),
    *(answer(status, OUTAGE, waits=True) for status in (429, 503)),
    *(answer(status, BUG) for status in (400, 402, 404, 409, 422)),
    aws_400("RequestThrottled", OUTAGE),  # the clients of SQS have a type only for this one
    aws_400("ThrottlingException", OUTAGE),
    aws_400("ProvisionedThroughputExceededException", OUTAGE),
    aws_400("ValidationException", BUG),
    Row("http", "refused", "TRANSIENT", OUTAGE, servers.refusing),
    Row("http", "timeout", "AMBIGUOUS", OUTAGE, servers.silent),
    Row("http", "hung up", "AMBIGUOUS", OUTAGE, servers.hanging_up),
    Row("https", "expired certificate", "TRANSIENT", OUTAGE, servers.expired),
    reply("MAIL", 421, OUTAGE),
    reply("RCPT", 450, OUTAGE),
    reply("DATA", 451, OUTAGE),
    reply("RCPT", 501, BUG),
    reply("RCPT", 550, BUG),
    reply("DATA", 554, BUG),
    status("UNAVAILABLE", OUTAGE),
    status("INVALID_ARGUMENT", BUG),
    Row("postgresql", "shutting down", "AMBIGUOUS", OUTAGE, servers.database_shutting_down),
    Row("postgresql", "connection lost", "AMBIGUOUS", OUTAGE, servers.hanging_up),
    statement("session ended", OUTAGE, "select pg_terminate_backend(pg_backend_pid())"),
    statement("read-only", OUTAGE, "set transaction read only; create table orders ()"),
    statement("full", OUTAGE, "do $$ begin raise disk_full; end $$"),
    statement(
        "duplicate", BUG, "create temp table t (n int unique); insert into t values (1), (1)"
    ),
    statement("misspelt", BUG, "selcet 1"),
    Row("none", "a bug in the handler", "AMBIGUOUS", BUG),
]

# By language and protocol. Those of "api" raise for a status, and are clients of "http" too.
CLIENTS: Final = {
    "python": {
        "api": "aiohttp boto3 httpx openai requests stripe urllib",
        "http": "urllib3",
        "smtp": "smtplib",
        "grpc": "grpc",
        "postgresql": "asyncpg psycopg psycopg2 sqlalchemy",
    },
    "go": {"api": "aws openai", "http": "http", "smtp": "smtp", "postgresql": "pgx"},
    "java": {"api": "aws spring stripe", "http": "http", "smtp": "mail", "postgresql": "jdbc"},
    "typescript": {
        "api": "aws axios openai stripe",
        "http": "axios_signal fetch",
        "smtp": "nodemailer",
        "postgresql": "pg",
    },
}
# These clients hide that nothing was sent.
AMBIGUOUS_INSTEAD: Final = {
    ("python", "boto3", "refused"),
    ("python", "boto3", "expired certificate"),
    ("typescript", "stripe", "refused"),
}
# The errors of these have no headers.
WITHOUT_WAITS: Final = {("go", "openai"), ("java", "stripe")}


def clients_of(language: str, protocol: str) -> list[str]:
    kinds = ("api", "http") if protocol in ("http", "https") else (protocol,)
    by_kind = CLIENTS[language] | {"none": "bug", "aws": "boto3" if language == "python" else "aws"}
    return [client for kind in kinds for client in by_kind.get(kind, "").split()]


def python(_: pytest.TempPathFactory) -> list[str]:
    return [sys.executable, str(HERE / "python/clients.py")]


def go(folders: pytest.TempPathFactory) -> list[str]:
    modules = (
        "github.com/aws/aws-sdk-go-v2/service/sqs@v1.55.10",
        "github.com/go-sql-driver/mysql@v1.11.0",
        "github.com/sashabaranov/go-openai@v1.44.0",
        "google.golang.org/grpc@v1.86.0",
    )

    def go_clients(folder: Path) -> list[str]:
        return GoSdk(folder).program((HERE / "go/clients.go").read_text(), *modules)

    return once(folders, go_clients)


def java(folders: pytest.TempPathFactory) -> list[str]:
    return [*once(folders, JavaSdk).java("clients"), "Clients"]


def typescript(folders: pytest.TempPathFactory) -> list[str]:
    packages = (
        "@aws-sdk/client-sqs@3.1205.0",
        "@grpc/grpc-js@1.14.7",
        "axios@1.23.0",
        "mysql2@3.27.0",
        "nodemailer@11.4.4",
        "openai@7.83.0",
        "stripe@23.4.0",
    )
    sdk = once(folders, TypeScriptSdk)

    def typescript_clients(_: Path) -> list[str]:
        source = (HERE / "typescript/clients.mjs").read_text()
        return sdk.program(source, sdk.project_with(*packages))

    return once(folders, typescript_clients)


@pytest.fixture(scope="module")
def ports() -> Iterator[dict[Row, int]]:
    with ExitStack() as stack:
        yield {row: stack.enter_context(row.server()) for row in TABLE if row.server}


def call_of(row: Row, port: int | None, variables: dict[str, str]) -> dict[str, object]:
    """Return the payload for a row, without its client."""
    scheme = {"api": "http", "aws": "http"}.get(row.protocol, row.protocol)
    url = f"{scheme}://{servers.LOOPBACK}:{port}"
    if row.protocol == "postgresql":
        own = {"PGPASSWORD": ""} | {name: quote(part, "") for name, part in variables.items()}
        other = f"postgres:none@{servers.LOOPBACK}:{port}/postgres"
        place = "{PGUSER}:{PGPASSWORD}@{PGHOST}:{PGPORT}/{PGDATABASE}".format_map(own)
        url = f"postgresql://{other if port else place}"
    return {"url": url, "sql": row.sql, "seconds": 2 if row.error == "timeout" else 120}


@pytest.mark.parametrize("build", [python, go, java, typescript])
def test_each_error_has_its_class_and_is_taken_for_an_outage_or_not(
    build: Callable[[pytest.TempPathFactory], list[str]],
    ports: dict[Row, int],
    db: Connection,
    database: str,
    tmp_path: Path,
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    language, command = build.__name__, build(tmp_path_factory)
    authority, log = tmp_path / "authority.pem", tmp_path / "log"
    servers.AUTHORITY.cert_pem.write_to_path(authority)
    db.execute("""select rdq.create_queue('q', '{"backoff_base": "1 hour", "jitter": 0}')""")
    expected = {}
    with pg_variables(database) as variables, log.open("w") as output:
        for row in TABLE:
            for client in clients_of(language, row.protocol):
                name = f"{client}: {row.error}"
                call = {"client": client, **call_of(row, ports.get(row), variables)}
                submit = "select rdq.submit('q', 'call', %s::json, dedupe_key => %s)"
                db.execute(submit, [json.dumps(call), name])
                is_hidden = (language, client, row.error) in AMBIGUOUS_INSTEAD
                error_class = "AMBIGUOUS" if is_hidden else row.error_class
                waits = row.waits and (language, client) not in WITHOUT_WAITS
                expected[name] = (error_class, row.taken_for, waits)
        env = {
            **os.environ,
            **variables,
            **dict.fromkeys(("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"), str(authority)),
            **dict.fromkeys(("no_proxy", "NO_PROXY"), servers.LOOPBACK),
            "AWS_EC2_METADATA_DISABLED": "true",
            "JDBC_URL": jdbc_url(variables),
        }
        with subprocess.Popen(command, env=env, stdout=output, stderr=output) as worker:

            def has_tried_all() -> bool:
                assert worker.poll() is None, log.read_text()
                return db.execute("select from rdq.attempt").rowcount == len(expected)

            try:
                wait_until(has_tried_all, 300)
            finally:
                worker.kill()

    attempts = db.execute(
        """
        select t.dedupe_key, a.error_class,
          case when rdq._blames_destination(a, q) then %s else %s end,
          (round(extract(epoch from a.asked_until - a.finished_at), -2) = %s) is true,
          concat(a.error_type, ': ', a.message)
        from rdq.attempt a join rdq.task t on t.id = a.task_id join rdq.queue q on q.queue = a.queue
        """,
        [OUTAGE, BUG, WAIT_SECONDS],
    ).fetchall()
    wrong = [
        f"{name} is {tuple(found)}, not {expected[name]}: {error}"
        for name, *found, error in attempts
        if tuple(found) != expected[name]
    ]
    assert not wrong, "\n".join(sorted(wrong))
    # A fault of the worker itself would pass for a bug.
    for name, *_, error in attempts:
        assert name.startswith("bug:") == ("no such client" in error), error
