"""The Go SDK, used as its page says by projects outside the checkout, with the race detector."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.conftest import Connection
from tests.sdks.support import (
    VERSION,
    Environment,
    GoSdk,
    certify,
    pg_variables,
    refuses_an_older_schema,
    replays_a_cancelled_claim,
    run,
)
from tests.support.documents import blocks, statements
from tests.support.waiting import wait_until
from tools.brokers.java import running

pytestmark = pytest.mark.timeout(1800)

PATIENCE: Final = 300


@pytest.fixture
def variables(database: str) -> Iterator[Environment]:
    with pg_variables(database) as found:
        yield found


def test_the_sdk_passes_its_own_tests(variables: Environment) -> None:
    options = ("-race", "-vet=off", "-count=1", "-parallel=6", "-v")
    output = run("go", "test", *options, "./...", cwd=GoSdk.SOURCES, env=variables)
    assert set(re.findall(r"^--- (\w+)", output, re.MULTILINE)) == {"PASS"}


def test_a_worker_on_the_sdk_is_certified(server_dsn: str, tmp_path: Path) -> None:
    source = (Path(__file__).parent / "go/certified.go").read_text()
    # The suite kills some workers, and would not see the exit status that a race gives them.
    on_race = f"GORACE=halt_on_error=1 atexit_sleep_ms=0 log_path={tmp_path}/race"
    certify(server_dsn, "env", on_race, *GoSdk(tmp_path).program(source))
    assert [report.read_text() for report in tmp_path.glob("race.*")] == []


def test_a_worker_repeats_a_claim_whose_commit_was_cancelled(tmp_path: Path) -> None:
    source = (Path(__file__).parent / "go/certified.go").read_text()
    replays_a_cancelled_claim(*GoSdk(tmp_path).program(source))


def test_a_worker_refuses_an_older_schema(database: str, tmp_path: Path) -> None:
    source = (Path(__file__).parent / "go/certified.go").read_text()
    refuses_an_older_schema(database, *GoSdk(tmp_path).program(source))


def test_the_program_of_the_page_submits_with_its_order_and_works(
    variables: Environment, db: Connection, tmp_path: Path
) -> None:
    db.execute(statements(GoSdk.PAGE).encode())
    [source] = blocks(GoSdk.PAGE, "go")
    settings = [f"{name}={value}" for name, value in variables.items()]
    with running(["env", *settings, *GoSdk(tmp_path).program(source)], tmp_path / "log") as shop:
        done = "select from rdq.tasks where status = 'SUCCEEDED'"
        wait_until(lambda: db.execute(done).rowcount or shop.poll() is not None, PATIENCE)
        assert "charged 42" in (tmp_path / "log").read_text()
        runners = db.execute("select version, concurrency from rdq.runners").fetchall()
        assert runners == [(f"go {VERSION}", 50)]
        shop.terminate()
        assert shop.wait(PATIENCE) == 0
    assert db.execute("select payload, lane from rdq.task").fetchall() == [
        (b'{"order":42}', "acme")
    ]
    assert db.execute("select id from orders").fetchall() == [(42,)]
