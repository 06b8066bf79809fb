"""Installed outside the checkout, rdq has its schema and its pages, and does its main job."""

import json
import os
import subprocess
import sys

import pytest

from tests.runner.schema.ways import dump, with_psql
from tests.support.commands import ROOT

pytestmark = pytest.mark.slow

HANDLERS = """
import os
from rdq_runner import Handlers

handlers = Handlers()

@handlers.handler("charge")
def charge(task):
    os.environ["FIXED"]
"""
RUN = ("run", "--queue=payments", "--handlers=shop", "--until-idle")
PAGE = """
import asyncio, os, httpx, rdq_server

async def main():
    app = rdq_server.app(os.environ["RDQ_DSN"], upkeep=False)
    client = httpx.AsyncClient(transport=httpx.ASGITransport(app), follow_redirects=True)
    async with app.lifespan(), client:
        print((await client.get("http://localhost/")).text)

asyncio.run(main())
"""


@pytest.fixture
def fresh(bare, tmp_path):
    """Run a program of a new virtual environment, and return what it prints."""
    subprocess.run([sys.executable, "-m", "venv", tmp_path / "fresh"], check=True)
    inherited = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}

    def run(program, *arguments, **variables):
        done = subprocess.run(
            [tmp_path / "fresh/bin" / program, *arguments],
            cwd=tmp_path,
            env={**inherited, "RDQ_DSN": bare, **variables},
            capture_output=True,
            text=True,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    (tmp_path / "shop.py").write_text(HANDLERS)
    return run


def fail_redrive_and_succeed(fresh):
    fresh("rdq-runner", "migrate")
    fresh("rdq-runner", "queue", "create", "payments", "max_attempts=1")
    task_id = fresh("rdq-runner", "submit", "payments", "charge", '{"order": 42}').strip()
    fresh("rdq-runner", *RUN)
    fresh("rdq-runner", "dlq", "redrive", task_id)
    fresh("rdq-runner", *RUN, FIXED="yes")
    history = json.loads(fresh("rdq-runner", "dlq", "history", task_id, "--json"))
    assert [(each["outcome"], each["error_type"]) for each in history] == [
        ("FAILED", "KeyError"),
        ("SUCCEEDED", None),
    ]


def test_the_wheel_does_the_job_without_any_extra(fresh, bare, tmp_path):
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path]
    subprocess.run(build, cwd=ROOT, check=True)
    fresh("pip", "install", "--no-compile", *tmp_path.glob("*.whl"))
    fail_redrive_and_succeed(fresh)
    installed = dump(bare)
    with_psql(bare)
    assert dump(bare) == installed


def test_the_last_commit_does_the_job_from_a_git_url_and_has_the_console(fresh):
    fresh(
        "pip", "install", "--no-compile", f"rdq-runner[mount] @ git+file://localhost{ROOT}", "httpx"
    )
    fail_redrive_and_succeed(fresh)
    assert "Sign in" in fresh("python", "-c", PAGE)
