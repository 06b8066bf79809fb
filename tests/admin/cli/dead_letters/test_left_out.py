"""A list or an export says what it leaves out."""

from uuid import uuid4

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.dead_letters import Dead


def test_the_archive_is_mentioned_where_it_is_missed(rdq: Rdq, dead: Dead, db: Connection) -> None:
    for task_id in dead.letters(2):
        db.execute("select rdq.archive(%s)", [task_id])
    said = "left out: 2 dead letters in the archive"
    for words, status in (
        ("list", 0),
        ("groups", 0),
        ("groups --by lane", 0),
        ("timeline", 0),
        ("export", 4),
        ("purge --yes", 4),
        ("redrive --yes", 4),
    ):
        assert said in rdq("dlq", *words.split(), "--queue", "payments", exits=status).stderr
        assert "archive" not in rdq("dlq", *words.split(), "--queue", "mails", exits=status).stderr
    [live] = dead.letters()
    done = rdq("dlq", "export")
    assert (said in done.stderr, done.stdout.count("\n")) == (True, 1)
    assert "archive" not in rdq("dlq", "list").stderr
    assert "only 1 of the 2" in rdq("dlq", "export", "--task", live, "--task", uuid4()).stderr


def test_a_program_is_told_of_a_limit_that_it_did_not_choose(rdq: Rdq, dead: Dead) -> None:
    dead.letters(101)
    assert "there may be more" in rdq("dlq", "list", "--jsonl").stderr
    assert rdq("dlq", "list", "--jsonl", "--limit", 100).stderr == ""
