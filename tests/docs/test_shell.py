"""What the pages on installing, configuring and running show for a shell is typed into one.

The tutorial and the pages full of commands have tests of their own beside this.
"""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import httpx
import psycopg
import pytest
import trustme
from psycopg.conninfo import conninfo_to_dict

from tests.conftest import Connection
from tests.support.commands import ROOT
from tests.support.documents import blocks
from tests.support.waiting import wait_until
from tools.postgres import embedded_binaries

CONFIGURATION: Final = "docs/reference/configuration.md"
INSTALL: Final = "docs/operate/install.md"
RUNNING: Final = (
    "docs/guides/callbacks.md",
    "docs/guides/handlers.md",
    "docs/operate/monitoring.md",
    "docs/operate/runbook.md",
    "docs/reference/callbacks.md",
)
HANDLERS: Final = """
from rdq_runner import Handlers

handlers = Handlers()
handlers.handler("unused", queue="payments")(lambda task: None)
"""


def _scrape(port: str) -> str:
    return httpx.get(f"http://127.0.0.1:{port}/metrics", timeout=None, trust_env=False).text


class Shell:
    """A shell that finds the programs of rdq and PostgreSQL, and a database as libpq does."""

    def __init__(self, dsn: str, folder: Path) -> None:
        binaries = embedded_binaries()
        assert binaries
        self._dsn = dsn
        self._folder = folder
        parameters = {str(name): str(value) for name, value in conninfo_to_dict(dsn).items()}
        service = "".join(f"{name}={value}\n" for name, value in parameters.items())
        (folder / "services").write_text(f"[rdq]\n{service}")
        (folder / "myapp").mkdir()
        (folder / "myapp" / "handlers.py").write_text(HANDLERS)
        self._environment = {
            "HOME": str(folder),
            "PATH": f"{Path(sys.executable).parent}:{binaries}:{os.environ['PATH']}",
            "PGSERVICEFILE": str(folder / "services"),
            "PGSERVICE": "rdq",
        }

    def type(self, script: str, folder: Path | None = None, status: int = 0) -> str:
        """Type some lines, stop a runner or exporter once it works, and return what is printed."""
        log = self._folder / "log"
        with log.open("w") as output:
            process = subprocess.Popen(
                ["sh", "-euc", f"trap : INT\n{script}"],
                cwd=folder or self._folder,
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        if re.search(r"rdq-runner run\b", script) and "--until-idle" not in script:
            with psycopg.connect(self._dsn, autocommit=True) as db:
                runners = "select from rdq.runners"
                wait_until(lambda: db.execute(runners).rowcount or process.poll() is not None)
            os.killpg(process.pid, signal.SIGINT)
        elif "rdq-runner exporter" in script:
            try:
                [port] = wait_until(lambda: re.findall(r'"port": ?(\d+)', log.read_text()))
                wait_until(lambda: "rdq_queue_due{" in _scrape(port))
            finally:
                os.killpg(process.pid, signal.SIGINT)
        assert process.wait(60) == status, f"{script}\n{log.read_text()}"
        return log.read_text()


@pytest.fixture
def shell(database: str, tmp_path: Path) -> Shell:
    return Shell(database, tmp_path)


@pytest.mark.parametrize("page", RUNNING)
def test_what_runs_rdq_can_be_typed(page: str, shell: Shell, db: Connection) -> None:
    db.execute("select rdq.create_queue('payments')")
    for line in "".join(blocks(page, "sh")).splitlines():
        shell.type(line.replace("whsec_…", "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3"))


@pytest.mark.parametrize(
    "option",
    ["--client-certificate bank.example=tls.crt,tls.key", "--egress-proxy http://127.0.0.1:3128"],
)
def test_a_runner_starts_with_a_certificate_or_a_proxy(
    option: str, shell: Shell, db: Connection, tmp_path: Path
) -> None:
    certificate = trustme.CA().issue_cert("runner")
    certificate.cert_chain_pems[0].write_to_path(tmp_path / "tls.crt")
    certificate.private_key_pem.write_to_path(tmp_path / "tls.key")
    db.execute("select rdq.create_queue('payments')")
    shell.type(f"rdq-runner run --queue payments {option}")


def test_each_way_to_install_and_uninstall_can_be_typed(
    new_database: Callable[[], str], tmp_path: Path
) -> None:
    migrate, psql, yoyo, *_, uninstall = blocks(INSTALL, "sh")
    for number, way in enumerate([migrate, *psql.splitlines(), yoyo]):
        (folder := tmp_path / str(number)).mkdir()
        dsn = new_database()
        shell = Shell(dsn, folder)
        url = f":///{conninfo_to_dict(dsn)['dbname']}?service=rdq"
        shell.type(way.replace("://…?", f"{url}&").replace("://…", url), ROOT)
        with psycopg.connect(dsn) as database:
            database.execute("select rdq.create_queue('payments')")
        shell.type(f"{uninstall.strip()} --yes")
        with psycopg.connect(dsn) as database:
            assert database.execute("select to_regnamespace('rdq')").fetchone() == (None,)


def test_a_queue_list_is_read_through_the_names_of_several_servers(
    shell: Shell, database: str
) -> None:
    [export] = (block for block in blocks(INSTALL, "sh") if "RDQ_DSN" in block)
    words = conninfo_to_dict(database)
    servers = "host={host},{host} port={port} user={user} dbname={dbname}".format(**words)
    shown = "host=first,second dbname=shop"
    assert shown in export
    shell.type(f"{export.replace(shown, servers)}rdq-runner queue list")


def test_the_password_command_is_run(shell: Shell, database: str, tmp_path: Path) -> None:
    [export] = (block for block in blocks(INSTALL, "sh") if "RDQ_PASSWORD_COMMAND" in block)
    password = conninfo_to_dict(database).get("password", "unused")
    (aws := tmp_path / "aws").write_text(f"#!/bin/sh\necho $* >asked\necho '{password}'\n")
    aws.chmod(0o700)
    shell.type(f"PATH=$PWD:$PATH\n{export}rdq-runner queue list")
    assert (tmp_path / "asked").read_text().startswith("rds generate-db-auth-token")


def test_the_exporter_serves_the_queues(shell: Shell, db: Connection) -> None:
    db.execute("select rdq.create_queue('payments')")
    [command] = blocks("docs/operate/deploy.md", "sh", "The exporter")
    assert "metrics are served" in shell.type(command.replace("9189", "0"))


def test_the_runner_for_a_serverless_database_does_what_is_due_and_leaves_no_session(
    shell: Shell, db: Connection, tmp_path: Path
) -> None:
    (tmp_path / "myapp/handlers.py").write_text(
        f"{HANDLERS}handlers.handler('charge')(lambda task: None)"
    )
    db.execute("select rdq.create_queue('payments')")
    db.execute("select rdq.submit('payments', 'charge', 'now')")
    db.execute("select rdq.submit('payments', 'charge', 'later', run_at => now() + '1 hour')")
    [command] = blocks("docs/operate/deploy.md", "sh", "Serverless databases")
    shell.type(command)
    statuses = db.execute("select status from rdq.tasks order by status").fetchall()
    assert statuses == [("PENDING",), ("SUCCEEDED",)]
    others = """
        select from pg_stat_activity
        where datname = current_database() and backend_type = 'client backend'
          and pid <> pg_backend_pid()"""
    wait_until(lambda: not db.execute(others).rowcount)


def test_the_work_for_compose_fills_three_lanes(shell: Shell, db: Connection) -> None:
    db.execute("select rdq.create_queue('payments')")
    script = (ROOT / "deploy/compose/compose.yaml").read_text().replace("\n#", "\n")
    [command] = re.findall(r"psql --username=postgres (--command \\\n.*)", script)
    shell.type(f"psql {command}")
    assert db.execute("select count(*) from rdq.lanes").fetchone() == (3,)


def test_the_arguments_for_containers_migrate_and_run(bare: str, tmp_path: Path) -> None:
    migrate, run = re.findall(r" myapp (\w.*)", (ROOT / "deploy/handlers.Dockerfile").read_text())
    shell = Shell(bare, tmp_path)
    shell.type(f"rdq-runner {migrate}; rdq-runner queue create payments")
    (tmp_path / "myapp/handlers.py").write_text(blocks("docs/tutorial.md", "python")[-1])
    shell.type("""rdq-runner submit payments charge '{"id": 42, "amount": "1"}'""")
    assert "order 42: charged" in shell.type(f"rdq-runner {run} --until-idle")


def test_the_configuration_is_applied_and_run_as_the_page_shows(
    shell: Shell, db: Connection, tmp_path: Path
) -> None:
    file = tmp_path / "rdq.toml"
    [shown] = blocks(CONFIGURATION, "toml")
    dry_run, apply, run, *overruling = "".join(blocks(CONFIGURATION, "sh")).splitlines()
    file.write_text(shown.replace("max_attempts = 6", "max_attempts = 8"))
    shell.type(apply)
    db.execute("select rdq.drop_queue('mails.eu'), rdq.create_queue('old')")

    file.write_text(shown)
    assert "2 would be changed" in shell.type(dry_run, status=3)
    assert shell.type(apply).splitlines() == [
        "+ queue mails.eu",
        "~ queue payments",
        "    max_attempts: 8 -> 6",
        "  queue old is not in the file: left alone",
        "2 changed",
    ]
    shell.type(run)
    _, listed, _ = map(shell.type, overruling)
    assert "the setting handlers" in listed

    wrong = 'max_atempts = 6\nlease = "soon"'
    file.write_text(shown.replace("max_attempts = 6", wrong))
    assert shell.type(apply, status=1).splitlines() == [
        "Error: rdq.toml: queues.payments.max_atempts: there is no such key:"
        " did you mean max_attempts?",
        'rdq.toml: queues.payments.lease: setting lease is not valid: "soon" (each number needs a'
        " unit, such as ms, s, min, h, d, w, months or years). lease is an interval from 0.1 to"
        " 2592000 seconds.",
    ]
