"""The guide to handlers in SQL is one script, which psql alone runs in an empty database."""

from contextlib import closing

import psycopg

from tests.docs.test_dead_letters import Psql
from tests.support.commands import ROOT
from tests.support.documents import blocks, fenced

PAGE, STORY = "docs/guides/sql.md", "From a failing import to its fix"


def test_the_script_is_the_one_that_the_page_shows():
    script = (ROOT / "examples/psql/import.sql").read_text(encoding="utf-8")
    assert script == "\n".join(blocks(PAGE, "sql", STORY))


def test_the_import_goes_as_the_page_tells(bare, monkeypatch):
    monkeypatch.chdir(ROOT)
    with closing(Psql(bare)) as psql:
        answer = psql.paste("create schema public;")
        for language, shown in fenced(PAGE, STORY):
            if language == "text":
                assert shown in answer
            else:
                answer = "".join(f"{line.rstrip()}\n" for line in psql.paste(shown).splitlines())
        assert answer.endswith("| exact\n" + answer.splitlines()[-3] + "\n(0 rows)\n\n")

        [trigger] = blocks(PAGE, "sql", "An asynchronous trigger")
        psql.paste(trigger + "insert into payments values (2001, 10, 'USD'), (2002, 10, 'CHF');")
        psql.paste("call rdq.work('{import}', 'jobs');")

    with psycopg.connect(bare) as db:
        assert db.execute("select * from ledger where payment > 1000").fetchall() == [(2001, 9)]
        assert db.execute("select handler, dead from rdq.causes").fetchall() == [("paid", 1)]
