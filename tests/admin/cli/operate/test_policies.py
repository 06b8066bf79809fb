"""The retry policies of handlers, as an operator sees and changes them."""

import json
from pathlib import Path

import pytest
from psycopg.types.json import Jsonb

from rdq_admin.cli.exits import Exit
from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection


def declare(db: Connection, **policies: object) -> list[str]:
    """Declare policies in the queue q, as a worker does, and return the notices."""
    notices: list[str] = []
    db.add_notice_handler(lambda notice: notices.append(notice.message_primary or ""))
    db.execute("select from rdq.declare_policies('{q}', %s)", [Jsonb(policies)])
    return notices


def overruled(rdq: Rdq) -> object:
    return json.loads(rdq("queue", "show", "q", "--json").stdout)["handlers"]


def test_a_queue_is_shown_with_each_value_and_its_source(rdq: Rdq, db: Connection) -> None:
    rdq("queue", "create", "q", 'handlers={"refund": {"max_attempts": 30}}')
    declare(db, refund={"max_attempts": 20, "ladder": ["10s", "5m"]})
    lines = [" ".join(line.split()) for line in rdq("queue", "show", "q").stdout.splitlines()]
    assert lines[-3:] == [
        "refund max_attempts 30 the setting handlers",
        "refund ambiguous_attempts 30 its other values",
        "refund ladder 10s, 5m its code",
    ]
    first, *_ = json.loads(rdq("queue", "show", "q", "--json").stdout)["policies"]
    assert [*first.values()] == ["refund", "max_attempts", 30, "handlers"]


def test_a_declared_policy_is_dropped_and_the_setting_stays(rdq: Rdq, db: Connection) -> None:
    rdq("queue", "create", "q", 'handlers={"refund": {"jitter": 0}}')
    declare(db, refund={"max_attempts": 20})
    assert '{"refund": null}' in rdq("queue", "drop-policy", "q", "refund").stdout
    assert db.execute("select setting from rdq.handler_policies('q')").fetchall() == [("jitter",)]
    rdq("queue", "drop-policy", "q", "refund", exits=Exit.NOTHING)


def test_apply_decides_handlers_only_if_the_file_names_it(rdq: Rdq, tmp_path: Path) -> None:
    def apply(text: str) -> None:
        (file := tmp_path / "rdq.toml").write_text(text)
        rdq("apply", "--config", file)
        assert rdq("apply", "--config", file).stdout.endswith("nothing to change\n")

    by_hand = {"refund": {"max_attempts": 30, "jitter": 0}, "mail": {"jitter": 0}}
    rdq("queue", "create", "q", f"handlers={json.dumps(by_hand)}")
    apply("[queues.q]\nlease = 90\n")
    assert overruled(rdq) == by_hand
    apply('[queues.q.handlers.refund]\nmax_attempts = 9\nbackoff_base = "5m"\n')
    assert overruled(rdq) == {"refund": {"max_attempts": 9, "backoff_base": "00:05:00"}}
    apply("[queues.q]\nhandlers = {}\n")
    assert overruled(rdq) == {}


def test_settings_that_are_read_and_written_back_keep_it(rdq: Rdq, db: Connection) -> None:
    rdq("queue", "create", "q", 'handlers={"refund": {"max_attempts": 30}}')
    db.execute("select rdq.alter_queue(queue, settings) from rdq.queue_settings")
    assert overruled(rdq) == {"refund": {"max_attempts": 30}}


def test_whoever_changes_a_value_learns_which_handlers_keep_theirs(
    rdq: Rdq, db: Connection
) -> None:
    rdq("queue", "create", "q", 'handlers={"mail": {"max_attempts": 3}}')
    declare(db, refund={"max_attempts": 20}, other={"jitter": 0})
    assert rdq("queue", "alter", "q", "max_attempts=4").stderr.endswith("own: mail, refund\n")
    assert rdq("queue", "alter", "q", "max_attempts=4", "lease=90").stderr == ""
    assert (
        'handler "refund": its sched' in rdq("queue", "alter", "q", "ambiguous_attempts=2").stderr
    )


@pytest.mark.parametrize(
    ("settings", "policy", "remedy", "lasts"),
    [
        ([], {"max_attempts": 20, "ladder": ["10s", "5m", "1h"]}, None, False),
        ([], {"max_attempts": 20, "ambiguous_attempts": 1}, None, False),
        ([], {"backoff_base": "6h"}, None, False),
        ([], {"max_attempts": 2, "ladder": [1, 2, 3]}, "max_attempts to 4", False),
        (["ambiguous_attempts=7"], {"max_attempts": 20}, "ambiguous_attempts to 20", True),
        (["ambiguous_attempts=1"], {"max_attempts": 20}, "ambiguous_attempts to 20", False),
        (["backoff_base=2h", "backoff_cap=2h"], {"backoff_base": "6h"}, "backoff_cap to 6h", True),
        (["ladder=[1]"], {"backoff_factor": 3}, "backoff_base to 1m", False),
        (["give_up_after=2h"], {"max_attempts": 20}, "give_up_after to null", False),
    ],
)
def test_a_cut_of_a_policy_is_told_to_whoever_gives_it(
    rdq: Rdq, db: Connection, settings: list[str], policy: object, remedy: str | None, lasts: bool
) -> None:
    rdq("queue", "create", "q", *settings)
    notices = declare(db, coded=policy)
    assert [f"set {remedy}" in notice for notice in notices] == [True] * bool(remedy)
    assert declare(db, coded=policy) == []
    said = rdq("queue", "alter", "q", f"handlers={json.dumps({'typed': policy})}").stderr
    assert said == "".join(f"warning: {n.replace('coded', 'typed')}\n" for n in notices)
    advised = "select advice from rdq.doctor() where finding like 'handler %'"
    statements = db.execute(advised).fetchall()
    assert len(statements) == 2 * lasts
    for (statement,) in statements:
        db.execute(statement)
    assert db.execute(advised).fetchall() == []


def test_a_misspelt_handler_and_a_falling_budget_are_told(rdq: Rdq, db: Connection) -> None:
    rdq("queue", "create", "q")
    db.execute("select rdq.submit('q', 'invoice', '')")
    assert rdq("queue", "alter", "q", 'handlers={"invoice": {"jitter": 0}}').stderr == ""
    assert (
        "check that name" in rdq("queue", "alter", "q", 'handlers={"invoce": {"jitter": 0}}').stderr
    )
    assert declare(db, invoice={"max_attempts": 20}) == []
    [notice] = declare(db, invoice={"max_attempts": 12})
    assert "max_attempts falls from 20 to 12" in notice
    assert "falls from 12 to 8" in rdq("queue", "drop-policy", "q", "invoice").stderr


def test_code_is_told_that_it_cannot_allow_repeats(rdq: Rdq, db: Connection) -> None:
    rdq("queue", "create", "q", "vanish_limit=1")
    [notice] = declare(db, refund={"vanish_limit": 4})
    assert notice.endswith("set vanish_limit to 4, in the queue's setting handlers")
