"""plpgsql_check reads the bodies of the PL/pgSQL functions, without running them.

It is compiled for one server. If the server of the tests lacks it, another of the system's will do.
"""

import re
from contextlib import ExitStack

import psycopg
import pytest

from rdq_runner.schema import schema_files
from rdq_runner.schema.migrate import migrate
from tests.runner.schema.releases import (
    FIFTH,
    FOURTH,
    LATEST,
    SECOND,
    SEVENTH,
    SIXTH,
    THIRD,
    Release,
)
from tools.postgres import Server, system_versions

AVAILABLE = "select 1 from pg_available_extensions where name = 'plpgsql_check'"
# 2F005, the end without a return, is no error: after a refusal there is nothing to return.
# Nor is 2D000 in rdq.work, which tries a commit that must fail, to learn where it was called.
COMPLAINTS = """
    select p.oid::regprocedure::text, c.lineno, c.message
    from pg_proc p
    join pg_language l on l.oid = p.prolang
    left join pg_trigger t on t.tgfoid = p.oid
    cross join lateral public.plpgsql_check_function_tb(
      p.oid,
      -- A trigger function for the tables of users is checked with any table.
      case p.prorettype when 'trigger'::regtype then coalesce(t.tgrelid, 'rdq.task'::regclass)
        else 0 end,
      oldtable => t.tgoldtable
    ) c
    where p.pronamespace = 'rdq'::regnamespace and l.lanname = 'plpgsql'
      and c.level = 'error' and c.sqlstate <> '2F005'
      and (p.proname, c.sqlstate) <> ('work', '2D000')
"""
IN_SQL = """
    select pg_get_functiondef(p.oid)
    from pg_proc p
    join pg_language l on l.oid = p.prolang
    where p.pronamespace = 'rdq'::regnamespace and l.lanname = 'sql' and p.prosqlbody is null
"""


@pytest.fixture
def checker(db):
    """A session in a database with the schema, on a server that has the extension."""
    if db.execute(AVAILABLE).fetchone():
        yield db
        return
    for binaries in system_versions().values():
        with ExitStack() as stack:
            dsn = stack.enter_context(Server(binaries, {"fsync": "off"})).dsn()
            other = stack.enter_context(psycopg.connect(dsn, autocommit=True))
            if other.execute(AVAILABLE).fetchone():
                migrate(dsn)
                yield other
                return
    pytest.skip("no PostgreSQL of this system has the extension plpgsql_check")


def test_every_name_in_a_body_exists_and_is_schema_qualified(checker):
    checker.execute("create extension plpgsql_check schema public; set search_path = ''")
    checker.execute("""
        create function rdq.unqualified() returns void language plpgsql
        as 'begin perform from task; end'""")
    assert checker.execute(COMPLAINTS).fetchall() == [
        ("rdq.unqualified()", 1, 'relation "task" does not exist')
    ]


@pytest.mark.parametrize("commit", [SECOND, THIRD, FOURTH, FIFTH, SIXTH, SEVENTH, LATEST])
def test_the_functions_of_a_release_work_on_the_tables_of_this_one(checker, commit, tmp_path):
    """They run between the steps of an upgrade, where a new column can make a name ambiguous."""
    release = Release.unpack(commit, tmp_path)
    with checker.transaction(force_rollback=True):
        checker.execute("drop schema rdq cascade; create extension plpgsql_check schema public")
        checker.execute(_installation(release.folder / "sql/install.sql"))
        checker.execute("set local search_path = ''; set local check_function_bodies = on")
        for step in schema_files.steps():
            if not step.is_base:
                checker.execute(step.text)
        assert checker.execute(COMPLAINTS).fetchall() == []
        for (definition,) in checker.execute(IN_SQL).fetchall():
            checker.execute(definition)


def _installation(path):
    """Return a script of psql with the files that it includes, and without its transaction."""
    text = re.sub(r"(?m)^(begin( isolation.*)?|commit);$", "", path.read_text(encoding="utf-8"))
    text = re.sub(r"(?m)^\\ir (\S+)$", lambda found: _installation(path.parent / found[1]), text)
    return re.sub(r"(?m)^\\.*$", ";", text)
