"""The recipe for database webhooks, and what its trigger needs more than one session to show."""

import json
from datetime import timedelta
from uuid import uuid4

import psycopg
import pytest

from rdq_runner.schema.uninstall import uninstall
from tests.docs.test_shell import Shell
from tests.runner.callbacks.receivers import Receiver, answer
from tests.support.documents import blocks, paste, statements
from tests.support.passing import let_pass

PAGE = "docs/recipes/database-webhooks.md"


@pytest.fixture
def role(db):
    name = f"rdq_test_{uuid4().hex}"
    db.execute(f"create role {name}")
    yield name
    db.execute(f"reset role; drop owned by {name} cascade; drop role {name}")


def test_changes_outlast_an_outage_and_a_wrong_one_is_patched(database, db, role, tmp_path):
    delivered, is_down = [], True

    def serve(request, connection):
        status = 422 if b"euro" in request.body else 503 if is_down else 200
        if status == 200:
            delivered.append(json.loads(request.body))
        answer(status)(request, connection)

    shell, (run, redrive) = Shell(database, tmp_path), blocks(PAGE, "sh")
    run = f"{run.strip()} --until-idle"
    with Receiver(serve).running() as service:
        paste(database, statements(PAGE).replace("http://127.0.0.1:8099/hook", service.url))
        db.execute("""select rdq.alter_queue('hooks', '{"max_attempts": 1}')""")
        db.execute(f"grant insert on orders to {role}; set role {role}")
        db.execute("insert into orders values (43, 'acme', 'USD'); reset role")
        shell.type(run)
        assert db.execute("select status from rdq.tasks").fetchall() == [("DEAD",)] * 2
        is_down = False
        db.execute("select rdq.tick()")
        let_pass(db, timedelta(minutes=6))
        db.execute("select rdq.tick()")
        shell.type(run)
        assert [change["new"] for change in delivered] == [{"id": 43, "currency": "USD"}]
        shell.type(f"{redrive.strip()} --yes\n{run}")
    assert delivered[1:] == [json.loads(blocks(PAGE, "json")[0].replace("euro", "EUR"))]
    assert {one.fields["authorization"] for one in service.requests} == {"Bearer 4f9a0c7e1b"}
    assert "4f9a0c7e1b" not in shell.type("pg_dump --data-only")


def test_the_trigger_outlasts_an_upgrade_and_stops_an_uninstall(database, db, tmp_path):
    paste(database, statements(PAGE))
    Shell(database, tmp_path).type("rdq-runner migrate --reload")
    with pytest.raises(psycopg.errors.DependentObjectsStillExist, match="trigger webhook on"):
        uninstall(database)
    db.execute("delete from orders")
    assert db.execute("select from rdq.tasks").rowcount == 2


@pytest.mark.parametrize("dropped", ["", ", drop v", ", drop notes"])
def test_a_cast_that_the_snapshot_does_not_show_is_not_run(database, db, role, dropped):
    paste(database, statements(PAGE))
    db.execute(f"create type currency as enum ('euro'); alter type currency owner to {role}")
    db.execute("alter table orders add v text")
    with psycopg.connect(database) as writer:
        writer.execute("set transaction isolation level repeatable read; select")
        db.execute(f"""
            create function fail(currency) returns json language plpgsql
              as 'begin assert false; end';
            create cast (currency as json) with function fail;
            alter table orders alter currency type currency using currency::currency {dropped}""")
        writer.execute("insert into orders values (43, 'acme', 'euro')")
    sent = [json.loads(payload) for (payload,) in db.execute("select payload from rdq.task")]
    assert [change["new"]["currency"] for change in sent] == ["euro"] * 2


def test_a_column_that_the_snapshot_does_not_show_is_not_left_out_in_silence(database, db):
    paste(database, statements(PAGE).replace(", 'columns=id,currency'", ""))
    with psycopg.connect(database) as writer:
        writer.execute("set transaction isolation level repeatable read; select")
        db.execute("alter table orders add total integer")
        with pytest.raises(psycopg.errors.SerializationFailure):
            writer.execute("insert into orders (id, total) values (43, 7)")
