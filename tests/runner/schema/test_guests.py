"""An application has objects in the schema rdq, as it does if its role is named rdq."""

import re

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from rdq_runner.schema.install_statement import install_statement
from rdq_runner.schema.migrate import migrate
from rdq_runner.schema.uninstall import holdings, uninstall
from tests.runner.schema.releases import EIGHTH, FIRST, LATEST
from tests.runner.schema.ways import as_superuser, execute, session

OBJECTS = """
    create table rdq.orders (id serial primary key);
    create view rdq._recent as table rdq.orders;
    create function rdq._total() returns integer return 1;
    create function rdq.claim(voucher integer) returns integer return 1;
    create function rdq.search(voucher integer) returns integer return 1;
    create function rdq.version(point) returns integer return 1;
    create function rdq.envelope(coupon integer) returns integer return 1;
    create table rdq.report ();
    create aggregate rdq.added (integer) (sfunc = int4pl, stype = integer);
    comment on function rdq._total is 'Retired at 1 (Unix time)';
    grant all on rdq.orders, rdq.orders_id_seq, rdq._recent to public, pg_monitor;
    grant execute on function rdq._total to pg_monitor"""
THEIR_STATE = """
    select relname, relacl::text from pg_class where relname ~ '^(orders|_recent$)'
    union all
    select proname, concat(proacl, obj_description(oid, 'pg_proc')) from pg_proc
    where proname in ('_total', 'added') or proargnames in ('{voucher}', '{coupon}')
      or oid = 'rdq.version(point)'::regprocedure
    order by 1"""
FINDINGS = "select finding, advice from rdq.doctor() where subject in ('role rdq', 'schema rdq')"


@pytest.mark.parametrize("commit", [EIGHTH, LATEST])
def test_an_upgrade_and_changes_of_access_spare_the_objects_of_an_application(
    release_of, bare, commit
):
    release_of(commit).install(bare)
    with session(bare) as run:
        run("alter default privileges grant select on tables to pg_monitor")
        run(OBJECTS)
        run("alter default privileges grant select on tables to pg_signal_backend")
        execute(as_superuser(bare), "create view rdq.of_another_role as select 1")
        before = run(THEIR_STATE)
        migrate(bare)
        migrate(bare, reload=True)
        run("select rdq.grant_access('pg_monitor', 'viewer')")
        run("select rdq.revoke_access('pg_monitor', 'viewer')")
        assert run(FINDINGS) == []
        run("grant select on rdq.task to public")
        [(_, advice)] = run(FINDINGS)
        run(advice)
        assert run(FINDINGS) == []
        assert run(THEIR_STATE) == before


def test_what_the_transaction_of_an_installation_has_created_before_is_not_rdqs(bare):
    with psycopg.connect(bare) as db:
        db.execute(f"create schema rdq; {OBJECTS}")
        before = db.execute(THEIR_STATE).fetchall()
        db.execute(install_statement().encode())
        assert db.execute(THEIR_STATE).fetchall() == before


def test_uninstall_names_the_objects_of_an_application_and_deletes_nothing(installed):
    execute(installed, f"{OBJECTS}; create type rdq.mood as enum ()")
    execute(installed, "create table rdq_migrations.mine ()")
    with pytest.raises(psycopg.errors.DependentObjectsStillExist) as refusal:
        uninstall(installed)
    assert {*re.findall(r"rdq\w*\.(\w+)", str(refusal.value))} == {
        *("orders", "_recent", "_total", "claim", "added", "mood", "mine"),
        *("search", "version", "report", "envelope"),
    }
    assert holdings(installed)


@pytest.mark.parametrize("commit", [FIRST, EIGHTH, LATEST])
def test_uninstall_knows_the_objects_of_a_release(release_of, bare, commit):
    release_of(commit).install(bare)
    execute(bare, "create function rdq._total() returns integer return 1")
    with pytest.raises(psycopg.Error, match=r"not rdq's: function rdq._total\(\); nothing"):
        uninstall(bare)
    execute(bare, "drop function rdq._total")
    uninstall(bare)


def test_an_overload_with_the_names_of_rdqs_parameters_outlasts_an_upgrade(release_of, bare):
    release_of(LATEST).install(bare)
    execute(bare, "create function rdq.skip(task_id text, reason text) returns integer return 1")
    execute(bare, "grant execute on function rdq.skip(text, text) to pg_monitor")
    migrate(bare)
    query = """select rdq.skip(''::text, ''),
        has_function_privilege('pg_monitor', 'rdq.skip(uuid, text)', 'execute')"""
    assert execute(bare, query) == [(1, False)]


def test_a_function_may_have_a_name_that_rdq_once_used(installed):
    execute(installed, "create function rdq._digest() returns integer return 1")
    migrate(installed, reload=True)
    state = "select proacl, obj_description(oid) from pg_proc where proname = '_digest'"
    assert execute(installed, state) == [(None, None)]


@pytest.fixture
def role_rdq(server):
    """List it before the fixtures of databases, so that it outlives them."""
    server.execute("create role rdq login password 'p'")
    yield
    server.execute("drop role rdq")


def test_a_role_named_rdq_is_told_what_its_search_path_does_and_how_to_mend_it(role_rdq, bare):
    database = conninfo_to_dict(bare)["dbname"]
    execute(as_superuser(bare), f"alter database {database} owner to rdq")
    execute(as_superuser(bare), "create schema public authorization rdq")
    dsn = make_conninfo(as_superuser(bare), user="rdq", password="p")
    execute(dsn, "create table task (title text); insert into task values ('mine')")
    for _ in ("installs", "has nothing to do"):
        lines = []
        migrate(dsn, report=lines.append)
        assert re.search(r"search_path .* hides 1 name from it, such as public\.task", str(lines))
    execute(dsn, "create table orders ()")
    [(hides, advice), (lands, _)] = execute(as_superuser(bare), FINDINGS)
    assert hides.endswith("public.task")
    assert lands.endswith("rdq.orders")
    execute(dsn, advice)
    assert execute(dsn, FINDINGS) == []
    assert execute(dsn, "select title from task left join orders on true") == [("mine",)]
