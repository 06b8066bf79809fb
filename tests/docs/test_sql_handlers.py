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


def advice(beginning):
    """Return the code in the page's text that begins so."""
    spans = (ROOT / PAGE).read_text(encoding="utf-8").split("`")
    return next(span for span in spans if span.startswith(beginning))


def test_the_ways_round_a_deferred_constraint_and_a_looping_trigger_work(db, queue):
    db.execute(f"""
        create schema jobs;
        create table node (id int primary key, parent int references node initially deferred);
        create function jobs.add(id int, parent int) returns void language sql
        as 'insert into node values (id, parent)';
        create function jobs.touch() returns void language sql as 'update node set parent = id';
        create trigger later after update on node for each row {advice("when (")}
        execute function rdq.submit_row('q', 'touch')""")
    queue.alter(max_attempts=1)

    db.execute(f"""
        {advice("set constraints")};
        select rdq.guard('q', 'jobs', 'add', to_jsonb(n))
        from (values (1, 1), (2, 9)) n (id, parent);
        update node set parent = null""")
    db.execute("call rdq.work('{q}', 'jobs')")

    tasks = db.execute("select handler, status from rdq.tasks order by 1").fetchall()
    assert tasks == [("add", "DEAD"), ("touch", "SUCCEEDED")]
