"""Each SDK stores its failed calls behind PgBouncer, and on the pool of a test."""

from pathlib import Path

import psycopg
import pytest

from tests.sdks.support import GoSdk, JavaSdk, TypeScriptSdk, jdbc_url, run, variables_of
from tests.support import absences
from tests.support.builds import once

pytestmark = pytest.mark.timeout(1800)

PROGRAMS = Path(__file__).parent
CALLS = 3


def go_program(folder):
    source = (PROGRAMS / "go/failed.go").read_text()
    return GoSdk(folder).program(source, "github.com/lib/pq@v1.12.3")


@pytest.fixture(scope="module", params=["pgxpool", "stdlib", "pq", "typescript", "java"])
def program(request, tmp_path_factory):
    if request.param == "java":
        return [*once(tmp_path_factory, JavaSdk).java("plain"), "Failed"]
    if request.param == "typescript":
        source = (PROGRAMS / "typescript/failed.mjs").read_text()
        return once(tmp_path_factory, TypeScriptSdk).program(source)
    return [*once(tmp_path_factory, go_program), request.param]


def stores_each_call_once(program, pooler, db):
    db.execute("select rdq.create_queue('payments')")
    pooler.set("ignore_startup_parameters", "extra_float_digits")  # lib/pq sends it
    variables = variables_of(pooler.dsn)
    run(*program, jdbc_url(variables), env=variables)
    assert db.execute("select from rdq.tasks").rowcount == CALLS


def test_a_failed_call_rids_the_pooler_of_a_read_only_session(program, start_pooler, server, db):
    with absences.read_only(server, db):
        pooler = start_pooler("transaction", 1)
    with psycopg.connect(pooler.dsn) as pooled:
        assert pooled.execute("show transaction_read_only").fetchone() == ("on",)
    stores_each_call_once(program, pooler, db)


def test_a_failed_call_is_stored_where_the_pooler_refuses_transactions(program, start_pooler, db):
    stores_each_call_once(program, start_pooler("statement", 1), db)


def test_go_leaves_a_transaction_that_is_open_on_its_pool_as_it_is(tmp_path_factory, database, db):
    db.execute("select rdq.create_queue('payments')")
    program = once(tmp_path_factory, go_program)
    printed = run(*program, "pq in a transaction", env=variables_of(database))
    assert printed.split()[-2:] == [str(CALLS), "0"]
    assert db.execute("select from rdq.tasks").rowcount == 0
