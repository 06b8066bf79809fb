"""Installed outside the checkout, rdq has its schema and its pages, and does its main job."""

import json
import os
import subprocess
import sys
import sysconfig
from functools import partial
from pathlib import Path
from zipfile import ZipFile

import pytest

from tests.runner.schema.releases import LATEST, PACKAGES
from tests.runner.schema.ways import dump, execute, with_psql
from tests.support import installs, pythons
from tests.support.commands import ROOT
from tools import history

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
MODULES = (
    *("rdq_runner", "rdq_runner.alembic", "rdq_runner.django", "rdq_runner.otel"),
    *("rdq_runner.testing", "rdq_server"),
)
# The names that users import.
NAMES = """
import pkgutil, sys
for module in sys.argv[1:]:
    for name in pkgutil.resolve_name(module).__all__:
        print(f"{module}:{name}")
"""
RESOLVE = "import pkgutil, sys; [pkgutil.resolve_name(name) for name in sys.argv[1:]]"
COMMANDS = """
import click
from rdq_runner.cli import main

def walk(command, *words):
    print(*words)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            if not (inner := command.get_command(context, name)).hidden:
                walk(inner, *words, name)

walk(main)
"""
USERS_TEST = """
from shop import handlers

def test_each_fixture(rdq, rdq_dsn, rdq_template):
    rdq.create_queue("payments")
    rdq.submit("payments", "charge", 42)
    assert rdq.run_one(handlers).status == "SUCCEEDED"
"""


def build(source, folder):
    command = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder]
    subprocess.run(command, cwd=source, check=True)
    [built] = folder.glob("*.whl")
    return built


@pytest.fixture(scope="module")
def wheel(tmp_path_factory):
    return build(ROOT, tmp_path_factory.mktemp("dist"))


@pytest.fixture
def fresh(version, bare, tmp_path, tmp_path_factory):
    """Run a program of a new virtual environment, and return what it prints."""
    installs.new_environment(pythons.python(version), tmp_path / "fresh", tmp_path_factory)
    inherited = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}

    def run(program, *arguments, **variables):
        done = subprocess.run(
            [tmp_path / "fresh/bin" / program, *arguments],
            cwd=tmp_path,
            env={**inherited, "PIP_COMPILE": "false", "RDQ_DSN": bare, **variables},
            capture_output=True,
            text=True,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    (tmp_path / "shop.py").write_text(HANDLERS)
    return run


@pytest.fixture
def downloaded(version, tmp_path_factory):
    """Variables for pip. Any other Python than ours needs other wheels, and asks the index."""
    is_ours = version == sysconfig.get_python_version()
    return installs.downloaded(tmp_path_factory) if is_ours else {}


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
def test_the_wheel_does_the_job_without_any_extra(version, wheel, fresh, downloaded, bare):
    assert fresh("python", "--version").startswith(f"Python {version}.")
    fresh("pip", "install", wheel, **downloaded)
    fail_redrive_and_succeed(fresh, bare)
    installed = dump(bare)
    with_psql(bare)
    assert dump(bare) == installed


@pytest.mark.parametrize("version", pythons.VERSIONS[-1:])
def test_the_last_commit_does_the_job_from_a_git_url_and_has_the_console(
    fresh, downloaded, bare, tmp_path_factory
):
    url = installs.git_url(tmp_path_factory)
    fresh("pip", "install", f"rdq-runner[mount] @ git+{url}", "httpx", **downloaded)
    fail_redrive_and_succeed(fresh, bare)
    assert "Sign in" in fresh("python", "-c", PAGE)


@pytest.mark.parametrize("version", pythons.VERSIONS[-1:])
def test_an_upgrade_by_pip_keeps_every_command_import_and_fixture_and_no_old_file(
    wheel, fresh, bare, server_dsn, tmp_path
):
    parts = (*PACKAGES, "LICENSE", "README.md", "pyproject.toml")
    history.unpack(LATEST, source := tmp_path / "release", *parts)
    released = build(source, tmp_path / "dist")
    fresh("pip", "install", f"{released}[server,otel]", "alembic", "django", "pytest")
    fresh("rdq-runner", "migrate")
    names = fresh("python", "-c", NAMES, *MODULES).split()
    commands = fresh("python", "-c", COMMANDS).splitlines()
    assert "rdq_runner:Handlers" in names
    assert "dlq redrive" in commands

    # Until the version is raised, pip takes this wheel for the one that is installed.
    if wheel.name == released.name:
        fresh("pip", "install", "--force-reinstall", "--no-deps", wheel)
    fresh("pip", "install", "--upgrade", wheel)

    [packages] = tmp_path.glob("fresh/lib/*/site-packages")
    found = {path.relative_to(packages) for path in packages.glob("*rdq*/**/*")}
    with ZipFile(wheel) as files:
        wanted = {part for name in files.namelist() for part in (Path(name), *Path(name).parents)}
    stale = {path for path in found - wanted if "__pycache__" not in path.parts}
    assert {path for path in stale if path.parent.suffix != ".dist-info"} == set()

    fresh("python", "-c", RESOLVE, *names)
    assert {*commands} <= {*fresh("python", "-c", COMMANDS).splitlines()}
    assert "dlq" in fresh("python", "-m", "rdq_runner", "--help")
    assert "--listen" in fresh("rdq-server", "--help")
    fail_redrive_and_succeed(fresh, bare)
    (tmp_path / "settings.py").write_text("INSTALLED_APPS = ['rdq_runner.django']")
    django = ("python", "-m", "django", "rdq", "--settings=settings")
    assert "payments" in fresh(*django, "queue", "list")
    (tmp_path / "test_shop.py").write_text(USERS_TEST)
    assert "1 passed" in fresh("pytest", "test_shop.py", FIXED="yes", RDQ_TEST_DSN=server_dsn)
