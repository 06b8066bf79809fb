"""At a shell, a hint names commands instead of SQL."""

import re
import shlex
from uuid import uuid4

import pytest

from tests.support.command_tree import parse


def test_a_runner_for_a_missing_queue_says_how_to_create_it(rdq):
    said = rdq("run", "--queue", "nope", exits=1).stderr
    assert (
        'Error: queue "nope" does not exist\n'
        "Hint: Correct the name, or create the queue: rdq-runner queue create nope\n"
        "To list them: rdq-runner queue list\n"
    ) in said
    assert "PL/pgSQL" not in said


@pytest.mark.parametrize(
    ("words", "status", "command"),
    [
        ("queue drop payments", 1, "queue alter payments keep_succeeded=0"),
        ("dlq purge {live}", 1, "task cancel"),
        ("dlq show {unknown}", 4, "audit"),
        ("runs cancel {unknown}", 4, "runs list"),
        ("token revoke 0123456789abcdef", 4, "token list"),
        (
            "dlq note payments 0123456789abcdef --note x",
            4,
            "dlq groups --queue payments --cause 0123456789abcdef",
        ),
        ("dlq trends --bucket 5m", 1, "dlq timeline"),
    ],
)
def test_a_hint_has_no_sql_that_a_command_can_do(rdq, db, dead, words, status, command):
    [(live,)] = db.execute("select rdq.submit('payments', 'charge', '')")
    said = rdq(*words.format(live=live, unknown=uuid4()).split(), exits=status).stderr
    assert f"rdq-runner {command}" in said
    assert not re.search(r"rdq\.\w|select ", said)
    parse([*shlex.split(command), *([str(live)] if command == "task cancel" else [])])
