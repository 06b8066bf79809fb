"""The README is typed as it stands. The targets of make have their own tests."""

import os
import subprocess
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from rdq_runner import Handlers
from tests.docs.test_shell import Shell
from tests.support.commands import ROOT
from tests.support.documents import blocks, paste, statements
from tests.support.passing import let_pass


class Partner(BaseHTTPRequestHandler):
    def do_PUT(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.server.answers.append((self.path, self.server.status))
        self.send_response(self.server.status)
        self.end_headers()


@pytest.fixture
def partner():
    with HTTPServer(("127.0.0.1", 0), Partner) as server:
        server.status, server.answers = 503, []
        Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


def test_its_targets_of_make_exist():
    shortcuts, _ = blocks("README.md", "sh")
    for line in shortcuts.splitlines():
        make, target, *_ = line.split()
        subprocess.run([make, "--dry-run", target], cwd=ROOT, check=True, capture_output=True)


def test_its_function_stores_only_the_call_that_is_deferred(db, database, monkeypatch):
    monkeypatch.setenv("RDQ_DSN", database)
    db.execute("select rdq.create_queue('orders')")
    names = {"handlers": Handlers(), "os": os, "connection": db}
    exec(blocks("README.md", "python")[2], names)
    stored = db.execute("select payload from rdq.task").fetchall()
    assert stored == [(b'{"order":43,"amount":"9.90"}',)]


def test_its_tasks_from_python_and_from_sql_outlast_an_outage(bare, partner, tmp_path, monkeypatch):
    handlers, producer, _ = blocks("README.md", "python")
    install, *prepare, run = blocks("README.md", "sh")[1].splitlines()
    assert install == "pip install ."  # the environment of the tests has it
    shell = Shell(bare, tmp_path)
    (tmp_path / "myapp/handlers.py").write_text(handlers.replace("8099", str(partner.server_port)))
    shell.type("\n".join(prepare))

    paste(bare, "create schema shop; create table shop.orders (id integer)")
    monkeypatch.setenv("RDQ_DSN", make_conninfo(bare, options="-c search_path=shop"))
    exec(producer, {})
    paste(
        bare,
        "set search_path = shop;" + statements("README.md").replace("shop.example", "127.0.0.1"),
    )
    with psycopg.connect(bare, autocommit=True) as db:
        db.execute("""select rdq.alter_queue('orders', '{"max_attempts": 1}')""")
        shell.type(f"{run} --until-idle")
        assert db.execute("select status from rdq.recovering_tasks").fetchall() == [("DEAD",)] * 2
        partner.status = 200
        for _ in range(2):
            db.execute("select rdq.tick()")
            let_pass(db, timedelta(minutes=6))
            db.execute("select rdq.tick()")
            shell.type(f"{run} --until-idle")
    assert partner.answers.count(("/orders/42", 200)) == 2
