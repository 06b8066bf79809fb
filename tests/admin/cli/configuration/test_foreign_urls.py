"""The URL of another library is refused with its cause, wherever a connection string is taken."""

import asyncio
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psycopg
import pytest
import sqlalchemy
from click.testing import CliRunner

import rdq_server
from rdq_runner import Handlers, Runner, migrate, submit, submit_async
from rdq_server.command import main as server
from tests.support.in_process import in_process

SECRET = "hunter2-s3cr3t"
REST = f"app:{SECRET}@/shop?host=/nowhere"
URL = f"postgresql+psycopg://{REST}"


@pytest.mark.parametrize(
    ("scheme", "cause"),
    [
        ("postgresql+psycopg", "SQLAlchemy's form"),
        ("postgresql+psycopg2", "SQLAlchemy's form"),
        ("postgresql+asyncpg", "SQLAlchemy's form"),
        ("postgres+pg8000", "SQLAlchemy's form"),
        ("jdbc:postgresql", "remove jdbc:"),
        ("postgis", "must begin with postgresql://"),
        ("mysql+pymysql", "must begin with postgresql://"),
        (SECRET, "must begin with postgresql://"),
    ],
)
def test_the_message_names_the_form(scheme: str, cause: str) -> None:
    with pytest.raises(psycopg.ProgrammingError, match=cause) as caught:
        migrate(f"{scheme}://{REST}")
    assert SECRET not in str(caught.value)


@pytest.mark.parametrize(
    "use",
    [
        lambda: Runner(URL, queues=["q"], handlers=Handlers()),
        lambda: submit(URL, "q", "h", {}),
        lambda: submit(lambda: URL, "q", "h", {}),
        lambda: asyncio.run(submit_async(URL, "q", "h", {})),
        lambda: rdq_server.app(dsn=URL),
    ],
)
def test_python_raises_it(use: Callable[[], object]) -> None:
    with pytest.raises((psycopg.ProgrammingError, TypeError), match="SQLAlchemy's form") as caught:
        use()
    assert SECRET not in str(caught.value)


def test_a_parameter_of_another_driver_is_not_taken_for_a_wrong_password() -> None:
    with pytest.raises(psycopg.ProgrammingError, match="a parameter after the") as caught:
        migrate(f"postgresql://{REST}&currentSchema={SECRET}")
    assert SECRET not in str(caught.value)


@pytest.mark.parametrize("dsn", [sqlalchemy.make_url(URL), None])
def test_a_dsn_of_another_type_is_refused_only_when_it_is_used(dsn: Any) -> None:
    # Tests import an application that makes these from a variable which is not set.
    rdq_server.app(dsn=dsn)
    runner = Runner(dsn, queues=["q"], handlers=Handlers())
    with pytest.raises(psycopg.OperationalError, match=f"dsn is of type {type(dsn).__name__}"):
        runner.run(until_idle=True)


def test_each_command_says_it_once(tmp_path: Path) -> None:
    (file := tmp_path / "rdq.toml").write_text(f"dsn = {json.dumps(URL)}\n")
    commands = ("migrate", "run --queue q", "queue list", "doctor", "dev", "console", "certify")
    ended = [
        *(in_process(*command.split(), RDQ_DSN=URL) for command in commands),
        in_process("migrate", "--dsn", URL),
        in_process("migrate", "--dsn", URL, "--password-command", "echo other"),
        in_process("migrate", "--config", file),
        in_process("queue", "list", "--all-nodes", "--node", URL),
    ]
    said = [(done.returncode, done.stdout + done.stderr) for done in ended]
    for more in ([], ["--password-command", "echo other"]):
        served = CliRunner().invoke(server, ["--dsn", URL, "--listen", "127.0.0.1:0", *more])
        said.append((served.exit_code, served.output))
    for status, text in said:
        assert status
        assert text.count("SQLAlchemy's") == 1, text
        assert SECRET not in text
