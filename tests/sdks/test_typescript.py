"""The TypeScript SDK, packed as its page says and used by a project outside the checkout."""

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.conftest import Connection
from tests.runner.callbacks.receivers import Receiver, answer, in_turn
from tests.sdks.support import (
    VERSION,
    Environment,
    TypeScriptSdk,
    certify,
    pg_variables,
    refuses_an_older_schema,
    replays_a_cancelled_claim,
    run,
    runs_the_shop,
    shares_a_pooler,
    variables_of,
)
from tests.support.builds import once
from tests.support.documents import blocks
from tests.support.poolers import StartPooler
from tests.support.waiting import wait_until
from tools.script import FILE

pytestmark = pytest.mark.timeout(1800)

PROGRAMS: Final = Path(__file__).parent / "typescript"


@pytest.fixture(scope="module")
def sdk(tmp_path_factory: pytest.TempPathFactory) -> TypeScriptSdk:
    return once(tmp_path_factory, TypeScriptSdk)


@pytest.fixture(scope="module")
def certified(sdk: TypeScriptSdk) -> list[str]:
    # It speaks no TLS. With this variable, each of its many starts would read all certificates.
    return [
        "env",
        "-u",
        "NODE_EXTRA_CA_CERTS",
        *sdk.program((PROGRAMS / "certified.mjs").read_text()),
    ]


@pytest.fixture(scope="module")
def shop(sdk: TypeScriptSdk) -> list[str]:
    (sdk.project / "shop.mts").write_text(blocks(sdk.PAGE, "typescript")[0])
    build, start = blocks(sdk.PAGE, "sh")[1].splitlines()
    run("sh", "-c", build, cwd=sdk.project)
    node, program = start.split()
    return [node, str(sdk.project / program)]


@pytest.fixture
def variables(database: str) -> Iterator[Environment]:
    with pg_variables(database) as found:
        yield found


def test_the_sdk_passes_its_own_tests(sdk: TypeScriptSdk, variables: Environment) -> None:
    # Packing has built the SDK, which is all that the script pretest does.
    output = run("npm", "test", "--ignore-scripts", cwd=sdk.sources, env=variables)
    assert re.search(r"pass [1-9]\d+\n. fail 0\n. cancelled 0\n. skipped 0\n", output)


def test_a_worker_on_the_sdk_is_certified(certified: list[str], server_dsn: str) -> None:
    certify(server_dsn, *certified)


def test_a_worker_repeats_a_claim_whose_commit_was_cancelled(certified: list[str]) -> None:
    replays_a_cancelled_claim(*certified)


def test_a_worker_refuses_an_older_schema(certified: list[str], database: str) -> None:
    refuses_an_older_schema(database, *certified)


@pytest.mark.parametrize("mode", ["transaction", "session"])
def test_a_worker_leaves_nothing_in_a_pooler(
    certified: list[str], database: str, mode: str, tmp_path: Path
) -> None:
    shares_a_pooler(database, mode, tmp_path / "log", *certified)


@pytest.mark.parametrize("way", ["direct", "pooled"])
def test_the_program_of_the_page_installs_works_and_shows_a_failure(
    shop: list[str],
    database: str,
    variables: Environment,
    way: str,
    start_pooler: StartPooler,
    tmp_path: Path,
) -> None:
    if way == "pooled":
        variables = variables_of(start_pooler("transaction", 2).dsn)
    runs_the_shop(database, variables, tmp_path / "log", "ts", *shop)


@pytest.mark.parametrize(
    ("kind", "loads"),
    [("esm", 'import { Rdq } from "rdq";'), ("cjs", 'const { Rdq } = require("rdq");')],
    ids=["esm", "cjs"],
)
def test_a_bundle_brings_the_whole_script(
    sdk: TypeScriptSdk, kind: str, loads: str, tmp_path: Path
) -> None:
    project = sdk.project_with("esbuild@0.28")
    prints = "new Rdq({ query: async (text) => process.stdout.write(text) }).migrate();"
    (project / f"{kind}.js").write_text(loads + prints)
    bundle = tmp_path / ("main.mjs" if kind == "esm" else "main.cjs")
    options = ["--bundle", "--platform=node", f"--format={kind}", f"--outfile={bundle}"]
    if kind == "esm":  # pg is CommonJS, and requires Node's modules
        creates = 'const require = (await import("node:module")).createRequire(import.meta.url);'
        options.append(f"--banner:js={creates}")
    run("node_modules/.bin/esbuild", f"{kind}.js", *options, cwd=project)
    assert run("node", bundle, cwd=tmp_path).splitlines() == FILE.read_text().splitlines()


def test_the_package_needs_no_symbolic_link() -> None:
    files = run("git", "ls-files", cwd=TypeScriptSdk.SOURCES).splitlines()
    assert "pack.mjs" in files
    assert [file for file in files if (TypeScriptSdk.SOURCES / file).is_symlink()] == []


def test_the_recipe_posts_events_to_a_chat(
    sdk: TypeScriptSdk, db: Connection, variables: Environment
) -> None:
    page, section = "docs/sdks/operate.md", "Post to a chat"
    db.execute(blocks(page, "sql", section)[0].encode())
    db.execute("""
        select rdq.alter_queue('alerts', '{"backoff_base": 0}'),
          rdq.submit('payments', 'charge', 'x', error => '{"class": "PERMANENT"}')""")
    command = sdk.program(blocks(page, "javascript", section)[0])
    with Receiver(in_turn(answer(429, "Retry-After: 0.1"), answer(200))).running() as chat:
        env = {**os.environ, **variables, "CHAT_WEBHOOK_URL": chat.url}
        with subprocess.Popen(command, env=env) as worker:
            try:
                wait_until(lambda: len(chat.requests) == 2)
            finally:
                worker.kill()
    assert chat.requests[1].fields["content-type"] == "application/json"
    assert json.loads(chat.requests[1].body)["text"].startswith("New cause: a task of `charge`")


def test_a_handler_is_tested_without_a_database(sdk: TypeScriptSdk) -> None:
    project = sdk.project_with("jest@30")
    (project / "charge.test.js").write_text((PROGRAMS / "charge.test.js").read_text())
    run("node_modules/.bin/jest", "--testTimeout=60000", cwd=project)


def test_the_adapters_of_the_page_join_their_transactions(
    sdk: TypeScriptSdk, variables: Environment
) -> None:
    libraries = "knex@3 kysely@0.29 drizzle-orm@0.45 postgres@4 prisma@7 @prisma/client@7"
    project = sdk.project_with(*libraries.split(), "@prisma/adapter-pg@7")
    (project / "schema.prisma").write_text(
        'generator client {\nprovider = "prisma-client-js"\n}\n'
        'datasource db {\nprovider = "postgresql"\n}\n'
    )
    # Prisma would download an engine that only its migrations need, and look for updates.
    offline = {"PRISMA_SCHEMA_ENGINE_BINARY": str(shutil.which("false")), "CHECKPOINT_DISABLE": "1"}
    run("node_modules/.bin/prisma", "generate", cwd=project, env=offline)
    lines = re.sub(r"// (.*)\n(.*);", r'"\1": (tx) => \2,', blocks(sdk.PAGE, "typescript")[1])
    source = f"const adapters = {{{lines}}};\n" + (PROGRAMS / "adapters.mjs").read_text()
    run(*sdk.program(source, project), env=variables)


def test_the_package_has_the_version_of_rdq_and_its_lock_names_no_host() -> None:
    lock = (TypeScriptSdk.SOURCES / "package-lock.json").read_text()
    assert json.loads(lock)["version"] == VERSION
    assert '"resolved"' not in lock
