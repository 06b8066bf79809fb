"""The plain script, run by a driver and, as the page says, by Flyway and goose."""

import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final
from urllib.parse import quote

import psycopg
import pytest

from rdq_runner.database.version import REVISION
from tests.runner.schema.releases import FIFTH, Release
from tests.sdks.support import GoSdk, JavaSdk, jdbc_url, pg_variables, run
from tests.support.builds import once
from tests.support.commands import ROOT
from tests.support.documents import blocks
from tools.script import FILE

pytestmark = pytest.mark.timeout(1800)

PAGE: Final = "docs/sdks/operate.md"
_OTHER_DATABASES: Final = "no_clickhouse no_libsql no_mssql no_mysql no_sqlite3 no_vertica no_ydb"


def driver(_: pytest.TempPathFactory) -> Callable[[str], None]:
    def migrate(dsn: str) -> None:
        with psycopg.connect(dsn) as db:
            db.execute(FILE.read_bytes())

    return migrate


def flyway(folders: pytest.TempPathFactory) -> Callable[[str], None]:
    folder = folders.mktemp("flyway")
    (folder / "src/main/resources/db/migration").mkdir(parents=True)
    run("sh", "-euc", blocks(PAGE, "sh")[0], cwd=folder, env={"RDQ": str(ROOT)})
    java = once(folders, JavaSdk).java("flyway", folder / "src/main/resources")

    def migrate(dsn: str) -> None:
        with pg_variables(dsn) as variables:
            url = f"{jdbc_url(variables)}&options={quote(variables['PGOPTIONS'])}"
            run(*java, "Migrate", url, cwd=folder)

    return migrate


def goose(folders: pytest.TempPathFactory) -> Callable[[str], None]:
    folder = folders.mktemp("goose")
    (folder / "migrations").mkdir()
    package = "github.com/pressly/goose/v3/cmd/goose@v3.30.2"
    options = ("-ldflags=-w", "-tags", _OTHER_DATABASES)
    run("go", "install", *options, package, env={"GOBIN": str(folder), **GoSdk.QUICK})

    def migrate(dsn: str) -> None:
        env = {"RDQ": str(ROOT), "DATABASE_URL": dsn, "PATH": f"{folder}:{os.environ['PATH']}"}
        run("sh", "-euc", blocks(PAGE, "sh")[1], cwd=folder, env=env)

    return migrate


@pytest.mark.parametrize("tool", [driver, flyway, goose])
def test_it_installs_and_upgrades_twice_and_beside_another_run(
    tool: Callable[[pytest.TempPathFactory], Callable[[str], None]],
    new_database: Callable[[], str],
    tmp_path: Path,
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    migrate = tool(tmp_path_factory)
    empty, old = new_database(), new_database()
    Release.unpack(FIFTH, tmp_path / "release").run(old, "migrate")
    submit = "select rdq.create_queue('q'); select rdq.submit('q', 'h', '1'::json)"
    with psycopg.connect(old) as db:
        db.execute(submit)
    for dsn, tasks in ((empty, 1), (old, 2)):
        with psycopg.connect(dsn, autocommit=True) as db, ThreadPoolExecutor() as threads:
            db.execute("create schema public")  # for the records of the tools
            # Two runs of goose would race for its own table.
            list(threads.map(migrate, [dsn] * (1 if tool is goose else 2)))
            migrate(dsn)
            assert db.execute("select rdq.revision()").fetchone() == (REVISION,)
            db.execute(submit)
            assert db.execute("select from rdq.claim('{q}', 'w', 9)").rowcount == tasks
