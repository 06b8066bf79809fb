"""The guide to finding an order and erasing a person, and the exit statuses that it promises."""

import gzip

import pytest

from tests.docs.test_shell import Shell
from tests.support.dead_letters import Dead
from tests.support.documents import blocks

SEARCH, ERASE = (block.strip() for block in blocks("docs/guides/customers.md", "sh"))
KIM = "kim@shop.example"


@pytest.fixture
def dead(db):
    db.execute("select rdq.create_queue('payments')")
    return Dead(db)


def test_the_search_says_what_an_order_died_of(dead, database, tmp_path):
    dead.letters(payload='{"order": 4711}', error_type="CardExpired")
    dead.letters(payload='{"order": 42}', error_type="CardStolen")
    shown = Shell(database, tmp_path).type(SEARCH)
    assert "dead of CardExpired" in shown
    assert "CardStolen" not in shown


@pytest.mark.parametrize(
    ("other", "status"),
    [
        ({"payload": f"ann+{KIM}"}, 8),
        ({"payload": gzip.compress(KIM.encode(), mtime=0)}, 8),
        ({"payload": f"joa{KIM}"}, 0),
        ({"message": f"the same as {KIM}"}, 0),
        ({"payload": "a2ltQHNob3AuZXhhbXBsZQ=="}, 0),
    ],
    ids=["doubtful", "compressed", "inside a word", "quoted by an error", "base64"],
)
def test_not_every_task_that_is_kept_leads_to_an_8(dead, database, db, tmp_path, other, status):
    dead.letters(payload=KIM)
    kept = dead.letters(**other)
    Shell(database, tmp_path).type(f"{ERASE} --yes", status=status)
    assert [task_id for (task_id,) in db.execute("select id from rdq.task")] == kept
