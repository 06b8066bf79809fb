"""rdq.work is a procedure, which "all functions" leaves out, and which outlasts transactions."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from rdq_admin.cluster import install
from rdq_runner.schema import schema_files
from rdq_runner.schema.migrate import migrate
from rdq_runner.schema.uninstall import uninstall
from tests.runner.schema.ways import WAYS, _binary, _run, as_superuser, execute, with_psql
from tests.support.waiting import wait_until

WORK = "call rdq.work('{q}', 'jobs')"
JOBS = """
select rdq.create_queue('q');
create schema jobs;
grant usage on schema jobs to public;
create function jobs.h() returns void language sql as 'select pg_advisory_xact_lock_shared(1)';
select rdq.submit('q', 'h', '{}') from generate_series(1, 3)
"""
OUTCOMES = "select outcome, count(*) from rdq.attempt group by 1"


def may_work(dsn, role):
    query = f"select has_function_privilege('{role}', 'rdq.work'::regproc, 'execute')"
    return execute(dsn, query) == [(True,)]


@pytest.mark.parametrize("way", WAYS)
def test_every_way_installs_it_whole_and_not_for_everybody(bare, way):
    way(bare)
    execute(bare, JOBS)
    execute(bare, WORK)
    assert execute(bare, OUTCOMES) == [("SUCCEEDED", 3)]
    assert not may_work(bare, "public")


def test_it_comes_and_goes_with_the_capability_and_the_doctor_misses_it(new_role, installed):
    role = new_role()
    execute(installed, f"select rdq.grant_access('{role}', 'worker')")
    assert may_work(installed, role)
    execute(installed, f"revoke execute on procedure rdq.work from {role}")
    [(finding, advice)] = execute(
        installed, f"select finding, advice from rdq.doctor() where subject = 'role {role}'"
    )
    assert "such as rdq.work(" in finding
    execute(installed, advice)
    assert may_work(installed, role)
    execute(installed, f"select rdq.revoke_access('{role}', 'worker')")
    assert not may_work(installed, role)


def test_the_doctor_closes_it_after_a_restore_without_privileges(installed, bare):
    dump = _run(_binary("pg_dump"), "--no-owner", "--no-privileges", "-n", "rdq", installed)
    _run(_binary("psql"), "-X", "-q", bare, stdin=dump)
    assert may_work(bare, "public")
    query = "select advice from rdq.doctor() where subject = 'schema rdq'"
    [(advice,)] = execute(bare, query)
    execute(bare, advice)
    assert not may_work(bare, "public")
    assert execute(bare, query) == []


@pytest.mark.parametrize(
    "statement",
    [
        WORK,
        "call rdq.work(null, 'jobs')",
        "select rdq.guard('q', 'jobs', 'h', '{}')",
        "select rdq.rehearse('jobs', '{}')",
    ],
)
def test_default_privileges_on_functions_let_nobody_run_a_handler(new_role, installed, statement):
    role = new_role()
    execute(installed, JOBS)
    execute(installed, f"grant usage on schema rdq to {role}")
    execute(installed, f"grant execute on all routines in schema rdq to {role}")
    with psycopg.connect(as_superuser(installed), autocommit=True) as api:
        api.execute(f"set role {role}")
        with pytest.raises(psycopg.Error) as refusal:
            api.execute(statement)
    assert refusal.value.sqlstate == "RD007"
    assert execute(installed, "select count(*) from rdq.due") == [(3,)]


@pytest.mark.parametrize("upgrade", [migrate, with_psql])
def test_an_upgrade_waits_for_no_handler_and_the_call_goes_on(installed, next_release, upgrade):
    execute(installed, JOBS)
    next_release("sql/handlers/work.sql", schema_files.text("handlers/work.sql") + "-- changed\n")
    version = "select xmin::text from pg_proc where oid = 'rdq.work'::regproc"
    before = execute(installed, version)
    with ThreadPoolExecutor() as threads, psycopg.connect(installed) as gate:
        gate.execute("select pg_advisory_xact_lock(1)")
        call = threads.submit(execute, installed, WORK)
        wait_until(lambda: execute(installed, "select 1 from rdq._sql_attempts"))
        upgrade(installed)
    call.result()
    assert execute(installed, version) != before
    assert execute(installed, OUTCOMES) == [("SUCCEEDED", 3)]


def test_uninstall_removes_it(installed):
    uninstall(installed)
    assert execute(installed, "select 1 from pg_proc where proname = 'work'") == []


def test_the_front_of_a_cluster_gets_one_that_refuses(installed, bare):
    [statement] = [text for name, text in execute(installed, install._DERIVED) if "work(" in name]
    execute(bare, "create schema rdq")
    execute(
        bare,
        "create function rdq._refuse_front() returns void language plpgsql"
        " as $$ begin raise 'this is the front'; end $$",
    )
    execute(bare, statement)
    with pytest.raises(psycopg.Error, match="this is the front"):
        execute(bare, WORK)
