"""The timeouts that an application's sessions have do not end a change of the schema."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from rdq_runner.schema.migrate import MigrationError, migrate
from rdq_runner.schema.uninstall import holdings, uninstall
from tests.runner.schema.releases import CURRENT_VERSION, LATEST, SEVENTH
from tests.runner.schema.ways import execute, outlast, with_psql
from tests.support.waiting import LONGEST_SECONDS

TIMEOUTS = ("lock_timeout", "statement_timeout", "transaction_timeout")
IDLE_TIMEOUTS = ("idle_in_transaction_session_timeout", "idle_session_timeout")
INDEX = "create index if not exists task_by_handler on rdq.task (handler);"
# It holds up the build of an index, and the loading of the functions.
OPEN_TRANSACTION = """
    begin isolation level repeatable read;
    select rdq.submit('q', 'h', 'x'::text); select from rdq.tasks"""


def known(server, names):
    query = "select name from pg_settings where name = any (%s)"
    return [name for (name,) in server.execute(query, [list(names)])]


def beside(dsn, statements, duration, change):
    """Keep a transaction open until the change has waited for so long, and return its result."""
    with ThreadPoolExecutor() as pool, psycopg.connect(dsn, autocommit=True) as application:
        application.execute(statements)
        changing = pool.submit(change)
        outlast(dsn, changing, duration)
        application.execute("commit")
        return changing.result()


@pytest.fixture
def impatient(installed, server):
    """The owner's DSN, in whose options every timeout is a second."""
    execute(installed, "select rdq.create_queue('q')")
    options = [f"-c {name}=1s" for name in known(server, TIMEOUTS + IDLE_TIMEOUTS)]
    options.append(conninfo_to_dict(installed)["options"])
    return make_conninfo(installed, options=" ".join(options))


@pytest.mark.parametrize("commit", [SEVENTH, LATEST])
def test_a_release_is_upgraded_under_the_timeouts_of_its_database(bare, release_of, commit):
    release_of(commit).run(bare, "migrate")
    name = conninfo_to_dict(bare)["dbname"]
    execute(
        bare,
        f"""select rdq.create_queue('q');
        alter database {name} set lock_timeout = '1s';
        alter database {name} set statement_timeout = '5s'""",
    )

    upgrade = partial(migrate, bare, LONGEST_SECONDS, reload=True)
    done = beside(bare, OPEN_TRANSACTION, "5.2s", upgrade)

    assert done.version_after == CURRENT_VERSION
    assert execute(bare, "select count(*) from rdq.tasks") == [(1,)]


def test_the_build_of_an_index_outlasts_every_timeout(installed, impatient, next_release):
    next_release("migrations/9999.index.sql", INDEX)

    done = beside(installed, OPEN_TRANSACTION, "1.2s", lambda: migrate(impatient, 0.1))

    assert done.steps == ("9999.index",)


def test_psql_outlasts_every_timeout(installed, impatient):
    other = "begin; select pg_advisory_xact_lock(hashtextextended('rdq_migrations', 0))"
    beside(installed, other, "1.2s", lambda: with_psql(impatient))


def test_uninstall_outlasts_every_timeout(installed, impatient, monkeypatch):
    monkeypatch.setattr("rdq_runner.schema.uninstall.LOCK_SECONDS", LONGEST_SECONDS)
    # This one stays in force on purpose, so a stall of the machine would end the session.
    options = conninfo_to_dict(impatient)["options"] + " -c idle_in_transaction_session_timeout=0"
    dsn = make_conninfo(impatient, options=options)

    beside(installed, OPEN_TRANSACTION, "1.2s", lambda: uninstall(dsn))

    assert holdings(installed) is None


def test_behind_a_pooler_the_error_names_the_timeout_and_other_clients_keep_it(
    start_pooler, db, queue, next_release
):
    next_release("migrations/9999.index.sql", INDEX)
    database = f"alter database {db.info.dbname}"
    for name in known(db, TIMEOUTS):
        db.execute(f"{database} set {name} = '1s'")
        try:
            pooler = start_pooler("transaction", 2)
            db.execute(OPEN_TRANSACTION)
            with pytest.raises(MigrationError, match=f"^{name} of 1 s ended the build of an index"):
                migrate(pooler.dsn, 0.1)
            with psycopg.connect(pooler.dsn) as one, psycopg.connect(pooler.dsn) as other:
                shown = [client.execute(f"show {name}").fetchone() for client in (one, other)]
            assert shown == [("1s",)] * 2
        finally:
            db.execute("rollback")
            db.execute(f"{database} reset {name}")
