"""The TypeScript SDK, packed as its page says and used by a project outside the checkout."""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.conftest import Connection
from tests.sdks.support import (
    VERSION,
    Environment,
    TypeScriptSdk,
    certify,
    pg_variables,
    refuses_an_older_schema,
    replays_a_cancelled_claim,
    run,
)
from tests.support.documents import blocks, statements
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(1800)

PROGRAMS: Final = Path(__file__).parent / "typescript"
PATIENCE: Final = 300


@pytest.fixture(scope="module")
def sdk(tmp_path_factory: pytest.TempPathFactory) -> TypeScriptSdk:
    return TypeScriptSdk(tmp_path_factory.mktemp("typescript"))


@pytest.fixture
def variables(database: str, db: Connection) -> Iterator[Environment]:
    db.execute(statements(TypeScriptSdk.PAGE).encode())
    with pg_variables(database) as found:
        yield found


def test_the_sdk_passes_its_own_tests(sdk: TypeScriptSdk, variables: Environment) -> None:
    # Packing has built the SDK, which is all that the script pretest does.
    output = run("npm", "test", "--ignore-scripts", cwd=sdk.sources, env=variables)
    assert re.search(r"pass [1-9]\d+\n. fail 0\n. cancelled 0\n. skipped 0\n", output)


def test_a_worker_on_the_sdk_is_certified(sdk: TypeScriptSdk, server_dsn: str) -> None:
    certify(server_dsn, *sdk.program((PROGRAMS / "certified.mjs").read_text()))


def test_a_worker_repeats_a_claim_whose_commit_was_cancelled(sdk: TypeScriptSdk) -> None:
    replays_a_cancelled_claim(*sdk.program((PROGRAMS / "certified.mjs").read_text()))


def test_a_worker_refuses_an_older_schema(sdk: TypeScriptSdk, database: str) -> None:
    refuses_an_older_schema(database, *sdk.program((PROGRAMS / "certified.mjs").read_text()))


def test_the_program_of_the_page_submits_with_its_order_and_works(
    sdk: TypeScriptSdk, variables: Environment, db: Connection
) -> None:
    (sdk.project / "shop.mts").write_text(blocks(sdk.PAGE, "typescript")[0])
    build, start = blocks(sdk.PAGE, "sh")[1].splitlines()
    run("sh", "-c", build, cwd=sdk.project)
    env = {**os.environ, **variables}
    with subprocess.Popen(start.split(), cwd=sdk.project, env=env, stdout=subprocess.PIPE) as shop:
        try:
            done = "select from rdq.tasks where status = 'SUCCEEDED'"
            wait_until(lambda: db.execute(done).rowcount or shop.poll() is not None, PATIENCE)
            shop.terminate()
            assert (shop.communicate(timeout=PATIENCE)[0], shop.returncode) == (b"charged 42\n", 0)
        finally:
            shop.kill()
    tasks = db.execute("select payload, lane from rdq.task").fetchall()
    assert tasks == [(b'{"order":42}', "acme")]
    assert db.execute("select id from orders").fetchall() == [(42,)]


def test_the_package_has_the_version_of_rdq_and_its_lock_names_no_host() -> None:
    lock = (TypeScriptSdk.SOURCES / "package-lock.json").read_text()
    assert json.loads(lock)["version"] == VERSION
    assert '"resolved"' not in lock
