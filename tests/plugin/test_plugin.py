"""The pytest plugin, in projects of their own: the one of the guide, and one that ignores rdq."""

import subprocess
import sys
from pathlib import Path
from uuid import uuid4

from psycopg.conninfo import conninfo_to_dict, make_conninfo

from rdq_runner import submit
from tests.conftest import Connection
from tests.support.documents import blocks
from tests.support.projects import environment, write_files

PAGE, SECTION = "docs/guides/testing.md", "Test handlers"
WITHOUT_PYTEST = """
from myapp.handlers import handlers
from rdq_runner.testing import Sandbox, temporary_database

with temporary_database() as dsn, Sandbox(dsn) as rdq:
    rdq.create_queue("payments")
    rdq.submit("payments", "charge", {"card": "expired"})
    assert rdq.run_one(handlers).status == "DEAD"
"""
# Our environment has these for other tests, and they take longer to load than pytest itself.
WITHOUT_PLUGINS = "-pno:hypothesispytest -pno:schemathesis"


def typed(line: str, folder: Path, **variables: str) -> str:
    variables["PYTEST_ADDOPTS"] = WITHOUT_PLUGINS
    done = subprocess.run(
        line.split(), cwd=folder, env=environment(**variables), capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_the_guide_passes_on_an_embedded_server_whatever_rdq_dsn_says(tmp_path: Path) -> None:
    write_files(PAGE, SECTION, tmp_path)
    assert "4 passed" in typed("python -m pytest -W error", tmp_path, RDQ_DSN="host=/production")


def test_the_guide_passes_with_xdist_on_a_given_server_and_leaves_no_database(
    tmp_path: Path, server: Connection, server_dsn: str
) -> None:
    write_files(PAGE, SECTION, tmp_path)
    (tmp_path / "check.py").write_text(WITHOUT_PYTEST)
    role = f"tester_{uuid4().hex}"
    server.execute(f"create role {role} createdb")
    dsn = make_conninfo(server_dsn, options=f"-c role={role}")
    try:
        assert "4 passed" in typed("pytest -n 2", tmp_path, RDQ_TEST_DSN=dsn)
        typed("python check.py", tmp_path, RDQ_TEST_DSN=dsn)
    finally:
        server.execute(f"drop role {role}")  # fails if it still owns a database


def test_the_runner_of_the_guide_ends_with_status_0_although_its_task_has_died(
    tmp_path: Path, database: str, db: Connection
) -> None:
    write_files(PAGE, SECTION, tmp_path)
    db.execute("select rdq.create_queue('payments'), rdq.create_queue('orders')")
    submit(db, "payments", "charge", {"card": "expired"})
    [command] = blocks(PAGE, "sh", "Run until idle")
    typed(command, tmp_path, RDQ_DSN=database)
    assert db.execute("select dead_reason from rdq.tasks").fetchall() == [("PERMANENT",)]


def test_a_project_that_asks_for_no_fixture_imports_only_the_plugin(tmp_path: Path) -> None:
    (tmp_path / "test_other.py").write_text(
        "import sys\n"
        "def test_modules():\n"
        "    assert {'pytest_rdq', 'rdq_runner', 'psycopg'} & {*sys.modules} == {'pytest_rdq'}\n"
    )
    assert "1 passed" in typed("pytest -W error", tmp_path)


def test_the_fixture_for_a_shared_database_empties_rdq(tmp_path: Path, database: str) -> None:
    write_files(PAGE, "Empty rdq between tests", tmp_path)
    file = tmp_path / "test_shared.py"
    file.write_text(
        file.read_text().replace("shop_test", str(conninfo_to_dict(database)["dbname"]))
        + """
@pytest.mark.parametrize("turn", [1, 2])
def test(db, turn):
    db.execute("select rdq.create_queue('q'), rdq.submit('q', 'h', 'x')")
    assert db.execute("select count(*) from rdq.tasks").fetchall() == [(1,)]
"""
    )
    assert "2 passed" in typed(f"{sys.executable} -m pytest", tmp_path, SHOP_TEST_DSN=database)
