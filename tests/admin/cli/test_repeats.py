"""A second value for an option is refused, unless it only overrides how a command works."""

import json

import pytest
from click.testing import CliRunner

from rdq_admin.cli.program import main
from rdq_server.command import main as server
from tests.admin.cli.conftest import Rdq
from tests.support.dead_letters import Dead


@pytest.mark.parametrize(
    ("words", "refused"),
    [
        ("dlq export --queue a --queue b", "--queue"),
        ("dlq purge --queue=a --yes --queue b --queue a", "--queue"),
        ("-- dlq -- purge --until 30d --until 1d", "--until"),
        ("dlq redrive --all --to-queue a --to-queue b", "--to-queue"),
        ("task cancel --queue a --handler h --handler g", "--handler"),
        ("retry-now --fingerprint 0123 --fingerprint 4567", "--fingerprint"),
        ("run --queue a --handlers one --handlers two", "--handlers"),
        ("apply --config a.toml --config b.toml", "--config"),
        ("intake --config a.toml --config b.toml", "--config"),
        ("submit q h {} --header key=s3cret --header key=other", "--header 'key'"),
    ],
)
def test_a_second_value_that_would_be_lost_is_refused(words: str, refused: str) -> None:
    done = CliRunner().invoke(main, [*words.split(), "--dsn", "host=/nowhere"])
    assert done.exit_code == 2
    assert f"Error: {refused} can be given only once" in done.stderr
    assert "s3cret" not in done.stderr


def test_the_server_refuses_two_roles_for_one_group() -> None:
    words = "--group-role cn=ops=viewer --group-role cn=dev=viewer --group-role cn=ops=admin"
    done = CliRunner().invoke(server, [*words.split(), "--help"])
    assert "--group-role 'cn=ops' can be given only once" in done.stderr


def test_a_repeat_that_loses_nothing_works(rdq: Rdq, dead: Dead, database: str) -> None:
    dead.letters(3)
    dead.letters(queue="mails")
    same = ("--queue", "payments", "--queue=payments", "--json", "--json")
    overridden = ("--dsn", "host=/nowhere", "--dsn", database, "--limit", 1, "--limit", 2)
    assert len(json.loads(rdq("dlq", "list", *same, *overridden).stdout)) == 2
    rdq("dlq", "list", "--lane", "a", "--lane", "a")
    rdq("dlq", "list", "--queue", "mails", "--message", "--queue")
    rdq("submit", "mails", "h", "{}", "--header", "a=x=1", "--header", "b=x=1", "--header", "b=x=1")
