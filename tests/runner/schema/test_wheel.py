"""Installed outside the checkout, rdq has its schema and its pages, and does its main job."""

import json
import os
import subprocess
import sys
from functools import partial

import pytest

from tests.runner.schema.ways import dump, execute, with_psql
from tests.support import pythons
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


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    folder = tmp_path_factory.mktemp("dist")
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder]
    subprocess.run(build, cwd=ROOT, check=True)
    [built] = folder.glob("*.whl")
    return built


@pytest.fixture
def fresh(version, bare, tmp_path):
    """Run a program of a new virtual environment, and return what it prints."""
    subprocess.run([pythons.python(version), "-m", "venv", tmp_path / "fresh"], check=True)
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


def fail_redrive_and_succeed(fresh, dsn):
    rdq = partial(fresh, "rdq-runner")
    rdq("migrate")
    rdq("queue", "create", "payments", "max_attempts=2", "backoff_base=0s")
    [(task_id,)] = execute(dsn, "select rdq.submit('payments', 'charge', '42'::json)::text")
    rdq(*RUN)
    assert "KeyError" in rdq("causes")
    assert [each["task_id"] for each in json.loads(rdq("dlq", "list", "--json"))] == [task_id]
    rdq("dlq", "redrive", "--queue=payments", "--reason=fixed", "--yes", "--background")
    rdq(*RUN, FIXED="yes")
    history = json.loads(rdq("dlq", "history", task_id, "--json"))
    assert [(each["outcome"], each["error_type"]) for each in history] == [
        ("FAILED", "KeyError"),
        ("FAILED", "KeyError"),
        ("SUCCEEDED", None),
    ]


@pytest.mark.parametrize("version", pythons.VERSIONS)
def test_the_wheel_does_the_job_without_any_extra(version, wheel, fresh, bare):
    assert fresh("python", "--version").startswith(f"Python {version}.")
    fresh("pip", "install", "--no-compile", wheel)
    fail_redrive_and_succeed(fresh, bare)
    installed = dump(bare)
    with_psql(bare)
    assert dump(bare) == installed


@pytest.mark.parametrize("version", pythons.VERSIONS[-1:])
def test_the_last_commit_does_the_job_from_a_git_url_and_has_the_console(fresh, bare):
    fresh(
        "pip", "install", "--no-compile", f"rdq-runner[mount] @ git+file://localhost{ROOT}", "httpx"
    )
    fail_redrive_and_succeed(fresh, bare)
    assert "Sign in" in fresh("python", "-c", PAGE)
