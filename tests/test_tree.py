"""The runner works without extras/, and no import leads in a circle."""

import ast
import os
import re
import shutil
import subprocess
import sys
import sysconfig
from graphlib import TopologicalSorter

import pytest

from tests.runner.schema.releases import SIXTH, Release
from tests.support.commands import ROOT

EXTRAS = ("pytest_rdq", "rdq_admin", "rdq_brokers", "rdq_server")
MAIN_JOB = """
import importlib.util, sys, psycopg
from rdq_runner import Handlers, Runner, migrate, submit

dsn, *extras = sys.argv[1:]
assert not any(map(importlib.util.find_spec, extras))
handlers = Handlers()

@handlers.handler("divide")
def divide(task):
    1 / task.json()["by"]

migrate(dsn)
with psycopg.connect(dsn, autocommit=True) as db:
    db.execute("select rdq.create_queue('q', %s)", ['{"max_attempts": 1}'])
    ids = [submit(db, "q", "divide", {"by": by}) for by in (1, 0)]
    Runner(dsn=dsn, queues=["q"], handlers=handlers).run(until_idle=True)
    for task_id in ids:
        print(*db.execute("select rdq.envelope(%s) ->> 'status'", [task_id]).fetchone())
"""
ORIGINS = """
import importlib.util, sys
print(*(importlib.util.find_spec(name).origin for name in sys.argv[1:]), sep="\\n")
"""


@pytest.fixture
def alone(tmp_path):
    """Run a Python that has the libraries, and of rdq only the runner and its SQL."""
    for folder in ("rdq_runner", "sql", "migrations"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    # Without the module site, Python does not read the file by which it would find the checkout.
    libraries = os.pathsep.join(map(sysconfig.get_path, ("purelib", "platlib")))

    def run(*words):
        return subprocess.run(
            [sys.executable, "-S", *words],
            cwd=tmp_path,
            env={**os.environ, "PYTHONPATH": f"{tmp_path}{os.pathsep}{libraries}"},
            capture_output=True,
            text=True,
        )

    return run


def test_without_any_extra_a_task_succeeds_and_another_dies(alone, bare):
    assert sorted(path.name for path in (ROOT / "extras").iterdir()) == [*EXTRAS]
    done = alone("-c", MAIN_JOB, bare, *EXTRAS)
    assert done.stdout.split() == ["SUCCEEDED", "DEAD"], done.stderr


def test_without_extras_the_command_says_to_repeat_an_editable_install(alone):
    assert "pip install -e, repeat that command" in alone("-m", "rdq_runner").stderr


@pytest.mark.parametrize("commit", [SIXTH, "HEAD"])
def test_an_earlier_state_runs_none_of_the_checkouts_packages(commit, tmp_path):
    release = Release.unpack(commit, tmp_path)
    packages = {file.parent.name for file in tmp_path.glob("**/*rdq*/__init__.py")}
    assert {"rdq_runner", "rdq_server"} <= packages
    origins = subprocess.check_output(
        [sys.executable, "-c", ORIGINS, *packages],
        env={**os.environ, **release.environment},
        text=True,
    )
    assert [path for path in origins.splitlines() if not path.startswith(str(tmp_path))] == []


def python_imports():
    """Return the modules that each module imports, also in functions and only for types."""
    files = {
        ".".join(file.relative_to(base).with_suffix("").parts).removesuffix(".__init__"): file
        for base, pattern in ((ROOT, "rdq_runner/**/*.py"), (ROOT / "extras", "**/*.py"))
        for file in base.glob(pattern)
    }
    graph = {module: set() for module in files}
    for module, file in files.items():
        for node in ast.walk(ast.parse(file.read_bytes())):
            if isinstance(node, ast.Import):
                graph[module] |= {alias.name for alias in node.names}
            elif isinstance(node, ast.ImportFrom):
                names = {f"{node.module}.{alias.name}" for alias in node.names}
                graph[module] |= {name if name in files else node.module for name in names}
    return graph


def test_no_import_of_python_leads_in_a_circle():
    graph = python_imports()
    assert "rdq_runner.tasks.registration" in graph["rdq_runner.handlers"]
    TopologicalSorter(graph).prepare()  # raises CycleError, which names the circle


def test_no_import_of_java_leads_in_a_circle():
    files = {
        ".".join(file.relative_to(base).with_suffix("").parts): file
        for base in ROOT.glob("sdks/java/*/src/main/java")
        for file in base.rglob("*.java")
    }
    imports, uses = {}, {}
    for name, file in files.items():
        code = re.sub(r'(?s)/\*.*?\*/|//[^\n]*|"(?:\\.|[^"\\\n])*"', "", file.read_text("utf-8"))
        package = name.rpartition(".")[0]
        # A class uses those of its own package without an import, and they may use each other.
        neighbours = {f"{package}.{word}" for word in re.findall(r"\w+", code)} & {*files}
        named = {*re.findall(r"\brdq(?:\.[a-z]+)*\.[A-Z]\w*", code)} & {*files}
        imports[name] = {each for each in named if each.rpartition(".")[0] != package}
        uses[name] = named | neighbours

    def reached_from(name):
        reached = {name}
        while new := {used for each in reached for used in uses[each]} - reached:
            reached |= new
        return reached

    assert "rdq.internal.Running" in imports["rdq.Rdq"]
    circles = [
        (name, used) for name in files for used in imports[name] if name in reached_from(used)
    ]
    assert circles == []
