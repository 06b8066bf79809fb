"""The README is typed as it stands. The targets of make have their own tests."""

import subprocess

from psycopg.conninfo import make_conninfo

from tests.docs.test_shell import Shell
from tests.support.commands import ROOT
from tests.support.documents import blocks, paste, statements


def test_its_targets_of_make_exist():
    shortcuts, _ = blocks("README.md", "sh")
    for line in shortcuts.splitlines():
        make, target, *_ = line.split()
        subprocess.run([make, "--dry-run", target], cwd=ROOT, check=True, capture_output=True)


def test_its_runner_does_the_tasks_from_python_and_from_sql(bare, tmp_path, monkeypatch):
    handlers, producer = blocks("README.md", "python")
    install, *prepare, run = blocks("README.md", "sh")[1].splitlines()
    assert install == "pip install ."  # the environment of the tests has it
    shell = Shell(bare, tmp_path)
    (tmp_path / "myapp/handlers.py").write_text(handlers)
    shell.type("\n".join(prepare))

    paste(bare, "create schema shop; create table shop.orders (id integer)")
    monkeypatch.setenv("RDQ_DSN", make_conninfo(bare, options="-c search_path=shop"))
    exec(producer, {})
    paste(bare, statements("README.md"))
    assert shell.type(f"{run} --until-idle").count("charging order 42") == 2
