"""A command that cannot do what was meant names the one that can."""

import json

import pytest
from click.testing import CliRunner

from rdq_admin.cli.program import main
from tests.admin.cli.conftest import Rdq
from tests.support.dead_letters import Dead


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        ("runs redrive --queue a", "dlq redrive"),
        ("redrive --queue a", "dlq redrive"),
        ("redrive --dsn=s3cret", "dlq redrive"),
        ("redrive 0190a000-0000-7000-8000-000000000000", "dlq redrive"),
        ("task redrive", "dlq redrive"),
        ("runs purge", "dlq purge"),
        ("purge --all", "dlq purge"),
        ("archive", "dlq archive"),
        ("runs restore", "dlq restore"),
        ("cancel", "task cancel"),
        ("task retry", "retry-now"),
        ("dlq retry", "dlq redrive"),
    ],
)
def test_a_verb_in_the_wrong_place_names_its_command(words: str, meant: str) -> None:
    done = CliRunner().invoke(main, words.split())
    assert done.exit_code == 2
    assert f"'rdq-runner {meant}'" in done.stderr
    assert "s3cret" not in done.stderr
    assert CliRunner().invoke(main, [*meant.split(), "--help"]).exit_code == 0


def test_a_revert_names_the_opposite_verb(rdq: Rdq, dead: Dead, database: str) -> None:
    dead.letters(2)
    rdq("submit", "payments", "h", "{}")
    for command, opposite in (
        ("dlq archive", "restore"),
        ("dlq restore", "archive"),
        ("task cancel", "redrive"),
    ):
        rdq(*command.split(), "--queue", "payments", "--yes")
        run = json.loads(rdq("runs", "list", "--json").stdout)[0]["run_id"]
        done = CliRunner().invoke(main, ["runs", "revert", run, "--yes", "--dsn", database])
        assert f"'rdq-runner dlq {opposite}'" in done.stderr
    assert len(json.loads(rdq("dlq", "list", "--json").stdout)) == 3
