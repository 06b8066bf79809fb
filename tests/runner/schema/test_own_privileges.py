"""What a user has granted or revoked by hand needs no second step after an upgrade."""

import pytest
from psycopg.conninfo import make_conninfo

from rdq_runner import migrate
from tests.runner.schema.releases import EIGHTH, LATEST, SEVENTH
from tests.runner.schema.ways import as_superuser, dump, execute

TABLES_WITH = """
    select relname from pg_class
    where relnamespace = 'rdq'::regnamespace and relkind = 'r'
      and has_table_privilege('{}', oid, '{}')"""
# Its owner needs the privileges, and its caller the capabilities.
WRAPPER = """
    create schema jobs;
    create function jobs.divide(n int) returns void language sql as 'select 1 / n';
    create function jobs.try() returns text language plpgsql security definer as $$
    declare
      task_id constant uuid := rdq.guard('q', 'jobs', 'divide', '{"n": 0}');
    begin
      return (select outcome from rdq.rehearse('jobs', array[task_id]));
    end $$"""


@pytest.mark.parametrize("commit", [SEVENTH, EIGHTH, LATEST])
def test_roles_with_grants_of_their_own_go_on_after_an_upgrade(new_role, bare, release_of, commit):
    backup, partial, loader, blind, reader, definer, caller = (new_role() for _ in range(7))
    release_of(commit).install(bare)
    execute(
        superuser := as_superuser(bare),
        f"""{WRAPPER}; alter function jobs.try owner to {definer};
        grant usage on schema rdq, jobs to {backup}, {reader}, {definer}, {caller};
        grant select on all tables in schema rdq to {backup}, {partial}, {blind};
        revoke select on rdq.token from {partial};
        revoke select on rdq.task from {blind};
        grant usage on schema rdq to {loader};
        grant all on all tables in schema rdq to {loader};
        grant select on rdq.task to {reader};
        grant execute on all functions in schema rdq to {definer};
        grant select on rdq.grants, rdq.tokens to {reader};
        grant execute on function rdq._queue_patterns to {reader};
        select rdq.create_queue('q'), rdq.grant_access('{caller}', 'admin');
        revoke select on pg_locks, pg_stat_activity, pg_auth_members from public""",
    )

    migrate(bare)
    migrate(bare)

    dump(make_conninfo(bare, options=f"-c role={backup}"))
    as_caller = make_conninfo(bare, options=f"-c role={caller}")
    assert execute(as_caller, "select jobs.try()") == [("FAILS",)]
    assert execute(superuser, TABLES_WITH.format(backup, "insert, update, delete")) == []
    assert execute(superuser, TABLES_WITH.format(reader, "select")) == [("task",)]
    as_reader = make_conninfo(bare, options=f"-c role={reader}")
    assert execute(as_reader, "select count(*) from rdq.grants, rdq.tokens") == [(0,)]
    every, most, without_payloads = (
        {*execute(superuser, TABLES_WITH.format(role, "select"))}
        for role in (backup, partial, blind)
    )
    assert every - most == {("token",)}
    assert ("task",) in every - without_payloads
    assert (("saved_value",) in without_payloads) == (commit != SEVENTH)  # granted, or new
    # As in the dump of the data.
    restore = "select setval('rdq.horizon_era', 1, false), setval('rdq.horizon_time', 1, false)"
    assert execute(make_conninfo(bare, options=f"-c role={loader}"), restore) == [(1, 1)]
    may_set = f"select has_sequence_privilege('{backup}', 'rdq.horizon_era', 'update')"
    assert execute(superuser, may_set) == [(False,)]
