"""A search reads every task, and says so if it has not."""

import json
from contextlib import ExitStack
from typing import Any
from uuid import UUID

import pytest
from psycopg.conninfo import make_conninfo

from rdq_admin.cli.operate.search import Search, masked
from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.sql.races.roles import Roles
from tests.support.dead_letters import Dead
from tests.support.terminal import Terminal


def found(rdq: Rdq, *words: object, exits: int = 0) -> Any:
    return json.loads(rdq("task", "search", *words, "--json", exits=exits).stdout)


def test_a_search_finds_tasks_of_every_status_newest_first(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    [letter] = dead.letters(payload="order 4711", message="no order 4711\x1b[2J")
    submit = "select rdq.submit('mails', 'h', 'order 4711', task_id => %s)"
    db.execute(submit, [delivered := UUID(int=2)])
    dead.work(succeed=True, queue="mails")
    db.execute(submit, [waiting := UUID(int=1)])
    done = rdq("task", "search", "order 4711")
    lines = [line.split(maxsplit=4) for line in done.stdout.splitlines()[1:]]
    assert [UUID(line[1]) for line in lines] == [waiting, delivered, letter]
    assert lines[0][2:] == ["mails", "payload", "next attempt is due"]
    assert lines[2][4] == "dead of TimeoutError: no [term] [2J"
    assert done.stderr == "tasks read: 3; payloads read: 3\n"
    assert "Successes are kept" in rdq("task", "search", "order 4712").stderr


def test_a_search_goes_through_its_pages_and_says_where_it_has_stopped(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    wanted = {str(task_id) for task_id in dead.letters(3, payload="wanted")}
    payload = "case when n in (1, 500, 1001) then 'needle' else 'hay' end"
    db.execute(f"select rdq.submit('mails', 'h', {payload}) from generate_series(1, 1001) n")
    done = rdq("task", "search", "needle", "--status", "PENDING", "--queue", "mails", "--json")
    whole = json.loads(done.stdout)
    assert (len(whole["hits"]), whole["tasks_read"], whole["page"]) == (3, 1001, None)
    assert "tasks read so far" in done.stderr
    assert "only PENDING tasks were read" in done.stderr

    first = found(rdq, "wanted", "--limit", 2)
    assert f"--after '{first['page']}'" in rdq("task", "search", "wanted", "--limit", 2).stderr
    rest = found(rdq, "wanted", "--after", first["page"])
    assert sorted(hit["id"] for hit in first["hits"] + rest["hits"]) == sorted(wanted)
    page = found(rdq, "wanted", "--status", "DEAD", "--limit", 1)["page"]
    assert "only what follows --after" in rdq("task", "search", "x", "--after", page).stderr


def test_a_whole_value_beyond_the_limit_comes_first_and_every_hit_comes_once(
    rdq: Rdq, dead: Dead
) -> None:
    [order] = dead.letters(payload='{"order": 4711}')
    alike = dead.letters(600, payload='{"customer": 947110}')
    first = found(rdq, "4711", "--limit", 3)
    assert [hit["field"] for hit in first["hits"]] == ["order", "customer", "customer"]
    rest = found(rdq, "4711", "--after", first["page"], "--limit", 1000)
    ids = [UUID(hit["id"]) for hit in first["hits"] + rest["hits"]]
    assert (ids[0], sorted(ids[1:])) == (order, sorted(alike))


def test_an_interrupted_search_shows_what_it_has_found(
    rdq: Rdq, dead: Dead, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = Search.read

    def interrupted(search: Search, page: Any, *_: object) -> None:
        read(search, page, 1)
        raise KeyboardInterrupt

    dead.letters(3)
    monkeypatch.setattr(Search, "read", interrupted)
    done = rdq("task", "search", "order", exits=130)
    assert len(done.stdout.splitlines()) == 2
    assert "not all tasks were read" in done.stderr


def test_a_search_that_has_read_all_says_that_only_look_alikes_are_left(
    rdq: Rdq, dead: Dead
) -> None:
    dead.letters(13, payload='{"customer": 94711}')
    said = rdq("task", "search", "4711", "--limit", "2").stderr
    assert "tasks read: 13;" in said
    assert "any further hits only look like the term; to search further" in said


def test_a_viewer_is_told_that_no_payload_was_read(rdq: Rdq, dead: Dead, database: str) -> None:
    dead.letters(2)
    with ExitStack() as stack:
        roles = Roles(database, stack)
        viewer = roles.grant(roles.create("viewer"), "viewer", "*")
        dsn = make_conninfo(database, options=f"-c role={viewer}")
        said = rdq("task", "search", "order", "--dsn", dsn).stderr
    assert "the payloads of 2 tasks were not read" in said


@pytest.mark.parametrize("spelt", ["Zoë@a.example", r"zo\u00eb@a.example", "zo%C3%AB%40a.example"])
def test_a_term_is_masked_as_programs_spell_it_and_where_it_was_cut(spelt: str) -> None:
    assert masked(f"no {spelt}!", ["zoë@a.example"]) == "no [term]!"
    assert masked("x" * 200 + spelt[:-4], ["zoë@a.example"]) == "x" * 200 + "[term]"


def test_a_terminal_shows_what_has_matched_and_a_program_gets_the_field(
    rdq: Rdq, dead: Dead, database: str
) -> None:
    dead.letters(payload='{"order": 4711}')
    dead.letters(payload='{"customer": "C-94711"}')
    assert [hit["field"] for hit in found(rdq, "4711")["hits"]] == ["order", "customer"]
    assert "C-9" not in rdq("task", "search", "4711", "--wide").stdout
    with Terminal(database, "task", "search", "4711") as terminal:
        terminal.expect("customer: C-94711")
        assert terminal.output.index("order: 4711") < terminal.output.index("customer: C-94711")
