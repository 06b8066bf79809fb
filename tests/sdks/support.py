"""What the tests of the SDKs share: a database by TCP, commands, and each SDK as a package."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

import psycopg
from psycopg.conninfo import conninfo_to_dict

from rdq_admin.certify.process import environment
from tests.sdks import java_projects
from tests.support.commands import ROOT
from tests.support.documents import blocks
from tests.support.networks import Network
from tests.support.poolers import Pooler
from tests.support.standbys import absent_standby, cancel_commit, first_claim_waits
from tests.support.waiting import wait_until
from tools.brokers.java import QUICK, running

Environment = Mapping[str, str]

VERSION: Final = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]


def run(*command: str | Path, cwd: Path | None = None, env: Environment | None = None) -> str:
    """Run a command that must succeed, with `env` added to ours, and return what it printed."""
    variables = {**os.environ, **(env or {})}
    result = subprocess.run(command, cwd=cwd, env=variables, capture_output=True, text=True)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@contextmanager
def pg_variables(dsn: str) -> Iterator[dict[str, str]]:
    """Yield the PG variables that lead to a database by TCP, which is all that JDBC has."""
    with Network(dsn).running() as network:
        yield variables_of(network.dsn)


def certify(server_dsn: str, *command: str | Path) -> None:
    """Put the worker that a command starts through every scenario of certify-worker."""
    suite = ["-m", "rdq_runner", "certify-worker", "--extended", "--situations", "--timeout", "60"]
    run(sys.executable, *suite, "--dsn", server_dsn, "--", *command)


def replays_a_cancelled_claim(*command: str | Path) -> None:
    """Check that a certified worker does not trust a claim that the standby may lack."""
    with absent_standby() as dsn, psycopg.connect(dsn, autocommit=True) as db:
        db.execute("select rdq.create_queue('q'); select rdq.submit('q', 'fetch', 'no URL'::text)")
        first_claim_waits(db)
        env = environment(db.info, db.info.port, "q", poll_seconds=1)
        with subprocess.Popen(command, env=env) as worker:
            try:
                cancel_commit(db)
                wait_until(lambda: db.execute("select from rdq.attempt").rowcount)
            finally:
                worker.kill()
        assert db.execute("select from rdq.claim_request where is_replayed").rowcount == 1


def refuses_an_older_schema(dsn: str, *command: str | Path) -> None:
    """Check that a certified worker ends at its start, and says what to run."""
    lower = "create or replace function rdq.revision() returns integer language sql return 0"
    with Network(dsn).running() as network, psycopg.connect(network.dsn, autocommit=True) as db:
        db.execute("select rdq.create_queue('q')")
        env = environment(db.info, db.info.port, "q", poll_seconds=1)
        for change, problem in (
            (lower, "has revision 0"),
            ("drop function rdq.revision", "is missing or too old"),
            ("drop schema rdq cascade", "is missing or too old"),
        ):
            db.execute(change.encode())
            ended = subprocess.run(command, env=env, capture_output=True, text=True, timeout=300)
            assert ended.returncode != 0
            assert re.search(f"{problem}; .*: run rdq-runner migrate", ended.stdout + ended.stderr)


def variables_of(dsn: str) -> dict[str, str]:
    """Return the PG variables that say the same as a DSN."""
    parts = conninfo_to_dict(dsn).items()
    return {f"PG{name.replace('dbname', 'database').upper()}": str(part) for name, part in parts}


def runs_the_shop(dsn: str, variables: Environment, log: Path, sdk: str, *command: str) -> None:
    """Check the first program of a page on a database without rdq, and with nothing on PATH."""
    settings = [f"{name}={value}" for name, value in variables.items()]
    words = ["env", "PATH=", *settings, str(shutil.which(command[0])), *command[1:]]
    expected = ("charged 42", "SUCCEEDED", "irst failure of its kind", "rdq_dead_letters_total")
    with psycopg.connect(dsn, autocommit=True) as db:
        db.execute("drop schema rdq cascade")
        with running(words, log) as shop:

            def has_worked() -> bool:
                assert shop.poll() is None, log.read_text()
                return all(part in log.read_text() for part in expected)

            wait_until(has_worked, 300)
            runners = db.execute("select version, concurrency from rdq.runners").fetchall()
            assert runners == [(f"{sdk} {VERSION}", 50)]
            shop.terminate()
            assert shop.wait(300) == (143 if sdk == "java" else 0)
        assert "no such order" not in log.read_text()
        tasks = db.execute("select payload, lane from rdq.task order by lane").fetchall()
        assert tasks == [(b'{"order":42}', "acme"), (b'{"order":0}', None)]
        assert db.execute("select id from orders").fetchall() == [(42,)]


def shares_a_pooler(dsn: str, mode: str, log: Path, *command: str) -> None:
    """Check that a certified worker works at read committed, and listens only in session mode."""
    left = """
        select current_setting('default_transaction_isolation'),
          array(select pg_listening_channels()), array(select statement from pg_prepared_statements)
        """
    with psycopg.connect(dsn, autocommit=True) as db, ExitStack() as stack:
        db.execute(
            f"""
            alter database "{db.info.dbname}" set default_transaction_isolation = serializable;
            alter table rdq.attempt
              add check (current_setting('transaction_isolation') = 'read committed');
            select rdq.create_queue('q', '{{"max_attempts": 1}}');
            select rdq.submit('q', 'fetch', 'no URL'::text) from generate_series(1, 100)
            """.encode()
        )
        pooler = Pooler(dsn, mode, 2 if mode == "transaction" else 10)
        stack.callback(pooler.stop)
        others = [stack.enter_context(psycopg.connect(pooler.dsn)) for _ in range(2)]
        env = environment(others[0].info, others[0].info.port, "q", poll_seconds=1)
        output = stack.enter_context(log.open("w"))
        worker = stack.enter_context(subprocess.Popen(command, env=env, stderr=output))
        stack.callback(worker.kill)
        wait_until(lambda: db.execute("select from rdq.dead").rowcount == 100, 300)
        if mode == "session":
            db.execute("select rdq.submit('q', 'fetch', 'no URL'::text)")
            wait_until(lambda: db.execute("select from rdq.dead").rowcount == 101)
            assert "the worker polls" not in log.read_text()
            return
        wait_until(lambda: "the worker polls" in log.read_text())
        assert "will try again" not in log.read_text()
        # Each stays in its transaction, so together they see both sessions.
        for other in others:
            assert other.execute(left).fetchall() == [("serializable", [], [])]


def jdbc_url(variables: Environment) -> str:
    """Return the URL of the database that `pg_variables` names."""
    login = {"user": variables["PGUSER"], "password": variables.get("PGPASSWORD", "")}
    place = "{PGHOST}:{PGPORT}/{PGDATABASE}".format_map(variables)
    return f"jdbc:postgresql://{place}?{urlencode(login)}"


class GoSdk:
    """Builds programs on the Go SDK as its page says, each in an empty project.

    ``run(*GoSdk(folder).program(source), env=variables)`` runs one.
    """

    PAGE: Final = "docs/sdks/go.md"
    SOURCES: Final = ROOT / "sdks/go"
    # With this the compiler collects its garbage less often.
    QUICK: Final = {"GOGC": "400"}

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def program(self, source: str, *modules: str) -> list[str]:
        """Build a package main with the race detector, and return the command that runs it.

        :param modules: what else it needs, each as ``path@version``.
        """
        project = Path(tempfile.mkdtemp(prefix="go-", dir=self.folder))
        (project / "main.go").write_text(source, encoding="utf-8")
        # Nobody attaches a debugger, so -w spares the linker the tables for one.
        flags = [*run("go", "env", "GOFLAGS").split(), "-race", "-ldflags=-w"]
        env = {"RDQ": str(ROOT), "GOFLAGS": " ".join(flags), **self.QUICK}
        start, *steps = blocks(self.PAGE, "sh")[0].splitlines()
        pins = [f"go mod edit -require {module}" for module in modules]
        run("sh", "-euc", "\n".join([start, *pins, *steps]), cwd=project, env=env)
        return [str(project / "shop")]


class JavaSdk:
    """A copy of the Java SDK, installed as its page says, and all `java_projects`, built on it.

    ``run(*JavaSdk(folder).java("plain"), "Shop", jdbc_url(variables))`` runs a program.
    """

    PAGE: Final = java_projects.PAGE
    # Maven would spend a tenth of its time on verifying its own classes.
    UNVERIFIED: Final = ("-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote")

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.sources = folder / "checkout/sdks/java"
        for part in ("java", "fixtures"):
            built = shutil.ignore_patterns("target")
            shutil.copytree(ROOT / "sdks" / part, self.sources.with_name(part), ignore=built)
        self.sources.with_name("go").mkdir(exist_ok=True)
        shutil.copy(ROOT / "sdks/go/rdq.sql", self.sources.with_name("go"))
        repository = f"-Dmaven.repo.local={self._cache()}"
        options = [os.environ.get("MAVEN_OPTS", ""), *QUICK, *self.UNVERIFIED, repository]
        self._env = {"MAVEN_OPTS": " ".join(options), "RDQ": str(folder / "checkout")}
        run("sh", "-euc", blocks(self.PAGE, "sh")[0], env=self._env)
        self.projects = folder / "projects"
        java_projects.write_all(self.projects)
        self.maven("--quiet", "compile", "dependency:copy-dependencies", cwd=self.projects)
        # A JVM can keep loaded classes for its next start only if they come from archives.
        for classes in self.projects.glob("*/target/classes"):
            shutil.make_archive(str(classes), "zip", classes)

    def maven(self, *arguments: str, cwd: Path, env: Environment | None = None) -> str:
        """Run Maven on the repository that has this SDK."""
        return run("mvn", "--batch-mode", *arguments, cwd=cwd, env={**self._env, **(env or {})})

    def java(self, project: str, *resources: Path) -> list[str]:
        """Return the command that starts a class of a project, up to the class's name."""
        target = self.projects / project / "target"
        class_path = (target / "classes.zip", target / "dependency/*", *resources)
        return ["java", *QUICK, "-cp", os.pathsep.join(map(str, class_path))]

    def _cache(self) -> Path:
        """Make a local repository that shares the user's downloads, but keeps the group rdq.

        In the user's own, an SDK that a test has installed would stay in use after it is stale.
        """
        own, shared = self.folder / "repository", Path.home() / ".m2/repository"
        own.mkdir()
        for group in ("com", "io", "org", "tools"):
            (shared / group).mkdir(parents=True, exist_ok=True)
        for path in shared.iterdir():
            if path.name != "rdq":
                (own / path.name).symlink_to(path)
        return own


class TypeScriptSdk:
    """A copy of the TypeScript SDK, packed as its page says, and an empty project that has it.

    ``run(*TypeScriptSdk(folder).program(source), env=variables)`` runs a program against it.
    """

    PAGE: Final = "docs/sdks/typescript.md"
    SOURCES: Final = ROOT / "sdks/typescript"
    PNPM: Final = "pnpm@12.32.0"

    def __init__(self, folder: Path) -> None:
        self.sources = folder / "checkout/sdks/typescript"
        self.project = folder / "shop"
        built = shutil.ignore_patterns("build", "dist", "node_modules")
        shutil.copytree(self.SOURCES, self.sources, ignore=built)
        shutil.copytree(
            ROOT / "sdks/fixtures", self.sources.parent / "fixtures", dirs_exist_ok=True
        )
        self.sources.with_name("go").mkdir(exist_ok=True)
        shutil.copy(ROOT / "sdks/go/rdq.sql", self.sources.with_name("go"))
        self.project.mkdir()
        (self.project / "package.json").write_text("{}")
        quick = {"npm_config_audit": "false", "npm_config_prefer_offline": "true"}
        env = {"RDQ": str(folder / "checkout"), **quick}
        run("sh", "-euc", blocks(self.PAGE, "sh")[0], cwd=self.project, env=env)
        run("npm", "install", "--prefix", folder / "pnpm", self.PNPM, env=quick)
        self._pnpm = folder / "pnpm/node_modules/.bin/pnpm"

    def project_with(self, *packages: str) -> Path:
        """Make another project, which has these packages beside the SDK and pg.

        pnpm lays them out as npm does, which takes many times the CPU for large libraries.
        """
        project = Path(tempfile.mkdtemp(prefix="project-", dir=self.project.parent))
        (project / "package.json").write_text("{}")
        settings = "nodeLinker: hoisted\nfetchTimeout: 300000\nupdateNotifier: false\n"
        (project / "pnpm-workspace.yaml").write_text(settings)
        wanted = (self.project / f"rdq-{VERSION}.tgz", "pg", *packages)
        run(self._pnpm, "add", "--ignore-scripts", "--prefer-offline", *wanted, cwd=project)
        return project

    def program(self, source: str, project: Path | None = None) -> list[str]:
        """Store an ES module in plain JavaScript, and return the command that runs it."""
        file = Path(tempfile.mkdtemp(dir=project or self.project), "main.mjs")
        file.write_text(source, encoding="utf-8")
        return ["node", str(file)]
