"""A role that may not change the schema is told which role may."""

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from rdq_runner.schema.migrate import migrate
from rdq_runner.schema.uninstall import holdings, uninstall
from tests.runner.schema.ways import as_superuser, execute, with_psql, with_the_statement
from tools.template import OWNER

OLDER = "create or replace function rdq.version() returns text language sql return '0.2.14'"


@pytest.fixture
def stranger(new_role, installed):
    """The DSN of a login that may create schemas."""
    role, database = new_role(), conninfo_to_dict(installed)["dbname"]
    execute(as_superuser(installed), f"alter role {role} login password 'p'")
    execute(as_superuser(installed), f"grant create on database {database} to {role}")
    return make_conninfo(as_superuser(installed), user=role, password="p")


def make_admin(installed, stranger):
    execute(installed, f"select rdq.grant_access('{conninfo_to_dict(stranger)['user']}', 'admin')")


@pytest.mark.parametrize("is_admin", [True, False])
def test_every_way_to_change_the_schema_names_the_owner(stranger, installed, is_admin):
    if is_admin:
        make_admin(installed, stranger)
    for change in (OLDER, "drop schema rdq_migrations cascade"):
        execute(installed, change)
        for way in (migrate, holdings, uninstall, with_the_statement, with_psql):
            with pytest.raises((psycopg.Error, AssertionError), match=f'its owner is "{OWNER}"'):
                way(stranger)
    assert execute(installed, "select to_regnamespace('rdq_migrations')") == [(None,)]


def test_the_migration_of_a_framework_needs_no_owner_if_nothing_is_to_do(stranger, installed):
    make_admin(installed, stranger)
    with_the_statement(stranger)


def test_the_owner_is_told_who_has_the_records_of_migrate(new_role, installed):
    other = new_role()
    execute(as_superuser(installed), f"alter schema rdq_migrations owner to {other}")
    with pytest.raises(psycopg.Error, match=f'rdq_migrations; its owner is "{other}"'):
        migrate(installed)
