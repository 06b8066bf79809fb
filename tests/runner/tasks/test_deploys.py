"""A runner leaves a call with an argument that it does not know to a newer runner."""

from uuid import uuid4

import pytest
from psycopg.conninfo import make_conninfo
from pydantic import BaseModel

from rdq_runner import Handlers

old = Handlers()
NEWER = {"order": 1, "currency": "EUR"}


class Card(BaseModel, extra="forbid"):
    token: str


@old.function("plain", queue="q", connection=pytest.fail)
def plain(order: int, card: Card | None = None): ...


@old.function("coroutine", queue="q", connection=pytest.fail)
async def coroutine(order: int): ...


@old.function("isolated", queue="q", connection=pytest.fail, isolation="process")
def isolated(order: int): ...


def patch(db, task_id, text):
    db.execute("select rdq.redrive(%s, patch => %s::jsonb)", [task_id, text])


@pytest.mark.parametrize("handler", old)
def test_it_is_released_even_after_a_redrive_but_a_misspelt_patch_dies(rdq, handler):
    dead = {"error": {"type": "E", "class": "PERMANENT"}}
    rdq.submit("q", handler, NEWER)
    rdq.connection.execute("select rdq.redrive(%s)", [rdq.submit("q", handler, NEWER, **dead)])
    assert [(a.outcome, a.status) for a in rdq.drain(old)] == [("RELEASED", "PENDING")] * 2

    patch(rdq.connection, rdq.submit("q", handler, {"order": 1}, **dead), '{"ordre": 2}')
    attempt = rdq.run_one(old)
    assert (attempt.status, attempt.error_type) == ("DEAD", "rdq_runner.MalformedPayload")
    assert "ordre: no such argument" in attempt.message


@pytest.mark.parametrize(
    ("payload", "outcome"),
    [
        ({"order": 1, "card": {"token": "t", "brand": "visa"}}, "RELEASED"),
        ({**NEWER, "card": {"token": "t", "brand": "visa"}}, "RELEASED"),
        ({"order": 1, "card": {"brand": "visa"}}, "FAILED"),
        ({"order": 1, "card": {"token": "t", "ann@example.org": 1}}, "FAILED"),
        ({"order": "one", "currency": "EUR"}, "FAILED"),
        ({"currency": "EUR"}, "FAILED"),
    ],
)
def test_the_rest_must_fit(rdq, payload, outcome):
    rdq.submit("q", "plain", payload)
    assert rdq.run_one(old).outcome == outcome


def test_if_no_runner_ever_knows_the_argument_the_letter_names_it(rdq):
    rdq.create_queue("q", max_releases=1, max_attempts=1)
    rdq.submit("q", "plain", NEWER)
    for _ in range(2):
        rdq.run_one(old)
        rdq.advance(100)
    assert rdq.connection.execute("select reason, message from rdq.dead").fetchall() == [
        ("UNROUTABLE", "the payload does not fit plain: currency: no such argument")
    ]


def test_a_runner_asks_with_a_workers_rights_and_halts_if_it_may_not(
    queue, start, database, caplog
):
    role, db = f"rdq_test_{uuid4().hex}", queue.db
    db.execute(f"create role {role}")
    db.execute("select rdq.grant_access(%s, 'worker')", [role])
    handlers = Handlers()
    handlers.handler("plain")(old["plain"])
    runner = start(handlers=handlers, dsn=make_conninfo(database, options=f"-c role={role}"))
    try:
        queue.wait_for_outcomes("RELEASED", queue.submit("plain", **NEWER))
        queue.wait_for("DEAD", patched := queue.submit("plain"))
        patch(db, patched, '{"order": 1, "ordre": 2}')
        queue.wait_for("DEAD", patched)
        assert queue.outcomes(patched) == ["FAILED"] * 2
        assert "no such argument in this runner" in caplog.text
    finally:
        runner.stop()
        db.execute(f"drop owned by {role}; drop role {role}")
