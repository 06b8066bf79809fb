"""The examples in other languages work, if you type what their pages say into a clean copy."""

import os
import shutil
import signal
import socket
import subprocess
import sys
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection
from pathlib import Path
from typing import Final

import pytest
from psycopg.conninfo import conninfo_to_dict
from standardwebhooks import Webhook

from tests.conftest import Connection
from tests.support.commands import ROOT
from tests.support.documents import blocks
from tests.support.networks import Network
from tests.support.waiting import LONGEST_SECONDS, wait_until

OVERVIEW: Final = "examples/README.md"
# For each language, a command that succeeds where its runtime is installed.
RUNTIMES: Final = {
    "csharp": "dotnet --list-sdks | grep -E '^[1-9][0-9]'",
    "go": "go env GOTOOLCHAIN | grep .",
    "java": "javac --version",
    "node": "npm --version",
    "php": "php --ri pdo_pgsql && php --ri pcntl",
    "ruby": "ruby -r pg -r webrick -e 1",
}
# For each language without an SDK, the command that runs its program in tours/.
TOURS: Final = {
    "csharp": "dotnet run tour.cs -p:PublishAot=false",
    "php": "php tour.php",
    "ruby": "ruby tour.rb",
}
# A language with an SDK has only a receiver here. These come last, so that each is built once.
LANGUAGES: Final = [*TOURS, *(language for language in RUNTIMES if language not in TOURS)]
without_sdk = pytest.mark.parametrize("example", TOURS, indirect=True)
OTHER_SECRET: Final = "whsec_" + b64encode(b"another secret of 26 bytes").decode()


class Example:
    """A clean copy of the examples of one language, and the commands of its page."""

    def __init__(self, language: str, folder: Path) -> None:
        self.page = f"examples/{language}/README.md"
        self.build, commands = blocks(self.page, "sh")
        *others, self.receive = commands.splitlines()
        if language in TOURS:
            self.produce, self.work, self.certify = others
        built = shutil.ignore_patterns("bin", "dist", "node_modules", "target")
        self.folder = folder / language
        shutil.copytree(ROOT / "examples" / language, self.folder, ignore=built)

    def run(self, script: str) -> subprocess.CompletedProcess[str]:
        """Type some lines, which may fail."""
        command = ["sh", "-euc", script]
        return subprocess.run(command, cwd=self.folder, capture_output=True, text=True)

    def type(self, script: str) -> str:
        """Type some lines, which must succeed, and return what they print."""
        result = self.run(script)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    @contextmanager
    def running(self, line: str) -> Iterator[subprocess.Popen[bytes]]:
        """Start a command, and kill it at the end."""
        with subprocess.Popen(["sh", "-c", f"exec env {line}"], cwd=self.folder) as process:
            try:
                yield process
            finally:
                process.kill()


@pytest.fixture(scope="module", params=LANGUAGES)
def example(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Example:
    language = request.param
    example = Example(language, tmp_path_factory.mktemp("examples"))
    if example.run(RUNTIMES[language]).returncode:
        pytest.skip(f"examples/{language} is not tested, because this fails: {RUNTIMES[language]}")
    example.type(example.build)
    return example


@pytest.fixture(autouse=True)
def prepared(database: str, db: Connection, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Prepare the database, and name it in the environment: by TCP, which is all that JDBC has."""
    db.execute(blocks(OVERVIEW, "sql")[0].encode())
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    monkeypatch.delenv("RDQ_DSN", raising=False)
    with Network(database).running() as network:
        for name, value in conninfo_to_dict(network.dsn).items():
            monkeypatch.setenv(f"PG{name.replace('dbname', 'database').upper()}", str(value))
        yield


def statuses(db: Connection) -> list[str]:
    return [status for (status,) in db.execute("select status from rdq.tasks")]


def post(port: int, body: str, headers: dict[str, str]) -> int | None:
    """Return the status of the answer, or None if nobody listens."""
    connection = HTTPConnection("127.0.0.1", port, timeout=LONGEST_SECONDS)
    with closing(connection), suppress(ConnectionRefusedError):
        connection.request("POST", "/", body, headers)
        return connection.getresponse().status
    return None


def signed(secret: str, minutes: int = 0, body: str = "{}") -> dict[str, str]:
    """Sign a body with the reference library, some minutes from now."""
    moment = datetime.now(UTC) + timedelta(minutes=minutes)
    return {
        "webhook-id": "1",
        "webhook-timestamp": str(int(moment.timestamp())),
        "webhook-signature": Webhook(secret).sign("1", moment, body),
    }


@without_sdk
def test_a_task_is_committed_or_rolled_back_with_its_order_and_then_done(
    example: Example, db: Connection
) -> None:
    task_id = example.type(example.produce).split()[-1]
    assert "orders_pkey" in example.run(f"exec 2>&1; {example.produce}").stdout
    assert db.execute("select id from orders").fetchall() == [(42,)]
    tasks = db.execute("select id::text, payload from rdq.task").fetchall()
    assert tasks == [(task_id, b'{"order":42}')]

    with example.running(example.work) as worker:
        wait_until(lambda: statuses(db) == ["SUCCEEDED"])
        worker.send_signal(signal.SIGINT)
        assert worker.wait(LONGEST_SECONDS) in {0, 128 + signal.SIGINT}


@pytest.mark.slow
@without_sdk
def test_the_worker_is_certified(example: Example) -> None:
    example.type(example.certify)


def test_the_receiver_accepts_the_callbacks_of_a_runner_and_no_forgery(
    example: Example, db: Connection
) -> None:
    export, runner = blocks(OVERVIEW, "sh")
    secret = example.type(f"{export} echo $WEBHOOK_SECRET").strip()
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    db.execute(blocks(OVERVIEW, "sql")[1].replace("8080", str(port)).encode())
    for payload in (b"", bytes(range(256)) * 1000):
        db.execute("select rdq.submit('shop', 'ship', %s)", [payload])

    with example.running(f"WEBHOOK_SECRET={secret} {example.receive.replace('8080', str(port))}"):
        genuine = signed(secret)
        assert wait_until(lambda: post(port, "{}", genuine)) == 204
        assert post(port, "{ }", genuine) == 401
        # The signed text stays the same if the beginning of the body moves into the timestamp.
        shifted = signed(secret, body="5.{}")
        shifted["webhook-timestamp"] += ".5"
        for forged in (
            {},
            shifted,
            signed(OTHER_SECRET),
            signed(secret, minutes=-7),
            signed(secret, minutes=7),
            *(genuine | {name: wrong} for name in genuine for wrong in ("", "v1,")),
        ):
            assert post(port, "{}", forged) == 401, forged
        with example.running(f"WEBHOOK_SECRET='{OTHER_SECRET} {secret} {OTHER_SECRET}' {runner}"):
            wait_until(lambda: statuses(db) == ["SUCCEEDED"] * 3)


@without_sdk
def test_the_driver_behaves_as_the_page_says(example: Example) -> None:
    language = example.folder.name
    shutil.copytree(Path(__file__).parent / "tours" / language, example.folder, dirs_exist_ok=True)
    assert example.type(TOURS[language]) == (example.folder / "expected.txt").read_text()
