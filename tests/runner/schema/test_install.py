"""Installing: several ways, one schema, no privileges."""

import re
from concurrent.futures import ThreadPoolExecutor, wait
from functools import cache, partial

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from rdq_runner.database.version import REVISION
from rdq_runner.schema import schema_files
from rdq_runner.schema.migrate import migrate
from tests.runner.schema.templates import drop_public
from tests.runner.schema.ways import (
    WAYS,
    as_superuser,
    dump,
    execute,
    with_a_script,
    with_psql,
    with_runner,
    with_yoyos_command,
)
from tests.support.waiting import wait_until
from tools import hostile
from tools.template import TEMPLATE


@pytest.fixture(scope="module")
def dump_after(templates):
    """Returns the dump of the database that `installed_by` copies."""
    return cache(lambda install: dump(templates.reader(templates.after(drop_public, install))))


def test_all_ways_to_install_give_the_same_schema(dump_after) -> None:
    dumps = [dump_after(install) for install in (*WAYS, with_a_script, with_yoyos_command)]
    assert "CREATE TABLE rdq.task" in dumps[0]
    assert all(other == dumps[0] for other in dumps[1:])


@pytest.mark.parametrize("again", WAYS)
@pytest.mark.parametrize("install", WAYS)
def test_any_way_after_any_other_changes_nothing(installed_by, dump_after, install, again) -> None:
    dsn = installed_by(install)
    again(dsn)
    assert dump(dsn) == dump_after(install)


@pytest.mark.parametrize("install", WAYS[:3])
def test_what_the_files_mean_does_not_depend_on_a_setting(
    new_database, dump_after, install, monkeypatch
) -> None:
    # https://github.com/graphile/graphile-engine/issues/193
    odd = new_database()
    name = conninfo_to_dict(odd)["dbname"]
    with psycopg.connect(odd, autocommit=True) as database:
        setting = f"alter database {name} {{}} standard_conforming_strings {{}}"
        if hostile.has_escaping_strings(database):
            database.execute(setting.format("set", "= off").encode())
    # An encoding in which most of what is not ASCII in our files is no character.
    monkeypatch.setenv("PGCLIENTENCODING", "EUC_JP")
    install(odd)
    monkeypatch.undo()
    with psycopg.connect(odd, autocommit=True) as database:
        database.execute(setting.format("reset", "").encode())
    assert dump(odd) == dump_after(with_runner)


def test_what_yoyo_has_applied_is_not_applied_again(installed_by) -> None:
    assert migrate(installed_by(with_yoyos_command)).steps == ()


def test_a_plain_role_installs_without_public_and_extensions(installed_by) -> None:
    with psycopg.connect(installed_by(with_runner)) as connection:
        extensions = connection.execute("select extname from pg_extension").fetchall()
        schemas = connection.execute(
            "select nspname::text, pg_get_userbyid(nspowner)::text, rolsuper"
            " from pg_namespace join pg_roles on pg_roles.oid = nspowner"
            " where nspname !~ '^pg_|^information_schema$' order by nspname"
        ).fetchall()
    assert extensions == [("plpgsql",)]
    assert schemas == [("rdq", "rdq_owner", False), ("rdq_migrations", "rdq_owner", False)]


def test_install_sql_includes_every_file_once_and_the_steps_in_order() -> None:
    included = re.findall(
        r"^\\ir (\S+)$", (schema_files.SQL / "install.sql").read_text(), re.MULTILINE
    )
    steps = [f"../migrations/{path.name}" for path in sorted(schema_files.MIGRATIONS.glob("*.sql"))]
    functions = [
        str(path.relative_to(schema_files.SQL)) for path in schema_files.SQL.glob("*/*.sql")
    ]
    assert included[: len(steps) + 1] == [schema_files.BEGIN, *steps]
    assert sorted([schema_files.BEGIN, *included[len(steps) + 1 :]]) == sorted(functions)


def test_the_revision_of_the_schema_is_the_package_s_and_the_last_release_can_read_it(db):
    [found] = db.execute("select rdq.revision(), rdq.version()")
    assert found == (REVISION, f"0.2.{REVISION}")


@pytest.mark.parametrize("install", WAYS)
def test_every_table_can_be_published(bare, install):
    execute(as_superuser(bare), "create publication everything for all tables")
    install(bare)
    migrate(bare, reload=True)
    without_key = """
        select c.oid::regclass from pg_class c
        where c.relnamespace::regnamespace::text like 'rdq%' and c.relkind = 'r'
          and not exists (select from pg_index i where i.indrelid = c.oid and i.indisprimary)"""
    assert execute(bare, without_key) == []


@pytest.mark.parametrize("is_installed", [False, True])
def test_installations_and_grants_at_the_same_time_take_turns(new_role, new_database, is_installed):
    role = new_role()
    dsn = new_database(TEMPLATE) if is_installed else new_database()
    with ThreadPoolExecutor() as pool:
        running = [pool.submit(install, dsn) for install in (with_psql, with_psql, migrate)]
        while is_installed and not all(future.done() for future in running):
            try:
                execute(dsn, f"select rdq.grant_access('{role}', 'viewer')")
            except psycopg.Error as error:
                if error.sqlstate != "RD010":  # an installation may take more than five seconds
                    raise
            wait(running, 0.1)
        for future in running:
            future.result()
    deadlocks = "select deadlocks from pg_stat_database where datname = current_database()"
    assert execute(dsn, deadlocks) == [(0,)]


@pytest.mark.parametrize("install", [with_psql, partial(migrate, reload=True)])
def test_an_installation_changes_nothing_before_a_change_of_access_has_ended(
    new_role, installed, install
):
    role = new_role()
    execute(installed, f"select rdq.grant_access('{role}', 'worker')")
    with ThreadPoolExecutor() as pool, psycopg.connect(as_superuser(installed)) as admin:
        admin.execute("select rdq._await_mutex('rdq.access', 'grants')")
        installation = pool.submit(install, installed)
        waiting = "select from pg_locks where not granted and relation = 'rdq.access'::regclass"
        wait_until(lambda: admin.execute(waiting).rowcount)
        # This writes the catalogue's row of every function.
        admin.execute("select rdq.revoke_access(%s, 'worker')", [role])
        admin.commit()
        installation.result()


@pytest.mark.parametrize("install", WAYS)
def test_the_default_privileges_of_the_owner_do_not_reach_rdq(new_role, bare, install):
    role = new_role()
    execute(bare, f"alter default privileges grant select on tables to {role}")
    install(bare)
    readable = f"""
        select oid::regclass from pg_class
        where relnamespace = 'rdq'::regnamespace and has_table_privilege('{role}', oid, 'select')"""
    # Every role may read these two sequences.
    assert sorted(execute(bare, readable)) == [("rdq.horizon_era",), ("rdq.horizon_time",)]
