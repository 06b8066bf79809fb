"""Each task starts without what the last has left in the session, and the caller's own stays."""

import re

import pytest

from tests.sql.handlers.workers import column, plans_made, value

pytestmark = pytest.mark.usefixtures("jobs")

WORK = "call rdq.work('{q}', 'jobs')"
TASKS = 3
EACH = "jsonb_build_object('n', n)) from generate_series(1, %s) n"
GUARD = f"select rdq.guard('q', 'jobs', 'report', {EACH}"
SUBMIT = f"select rdq.submit('q', 'report', {EACH}"
TABLES = "select relname from pg_class where relnamespace = pg_my_temp_schema()"
OWNER = "select nspowner::regrole::text from pg_namespace where nspname = 'rdq'"
# The first temporary table of a session makes PostgreSQL itself plan everything anew.
FIRST_TABLE = "create temporary table first () on commit drop"
# A row of an earlier task would violate the key of the ledger.
SCRATCH = """
    create temporary table if not exists scratch (id int);
    insert into scratch values (n);
    insert into jobs.ledger table scratch;"""
EVERY_KIND = f"""{SCRATCH}
    create temporary table "A b" (a serial, b int generated always as identity) on commit drop;
    create temporary table whole (id int primary key) partition by list (id);
    create temporary table part partition of whole default;
    create temporary view shown as table scratch;
    create temporary sequence counter;
    create type pg_temp.mood as enum ('calm');
    create type pg_temp.pair as (a int, b pg_temp.mood);
    create type pg_temp.span as range (subtype = int);
    create domain pg_temp.amount as int;
    create function pg_temp.one(int) returns int return 1;
    assert nextval('counter') = pg_temp.one(n);
    perform to_json('calm'::pg_temp.mood);"""


@pytest.fixture
def caller(db, roles, jobs):
    """Return a function that connects as a role with only one capability."""

    def connect(capability):
        role = roles.grant(roles.create(capability), capability, "q")
        db.execute(f"grant usage on schema jobs to {role}; grant all on jobs.ledger to {role}")
        session = roles.connect(role)
        session.row_factory = db.row_factory
        return session

    return connect


def define(db, body, security="invoker", variables="c refcursor; r record;"):
    db.execute(
        f"create function jobs.report(n int) returns void language plpgsql security {security}"
        f" as $$ declare {variables} begin {body} end $$"
    )


def work(db, session):
    db.execute(SUBMIT, [TASKS])
    session.execute(WORK)


def assert_all_done(db, count=TASKS):
    assert column(db, "select last_message from rdq.tasks where status <> 'SUCCEEDED'") == []
    assert value(db, "select count(*) from jobs.ledger") == count
    assert value(db, "select count(*) from rdq.attempt") == count


@pytest.mark.parametrize("security", ["invoker", "definer"])
@pytest.mark.parametrize("own", [[], ["mine"]], ids=["alone", "beside the caller's"])
def test_temporary_objects_end_with_their_task(db, caller, own, security):
    define(db, EVERY_KIND, security)
    owner = value(db, OWNER)
    db.execute(f"""
        alter function jobs.report owner to {owner};
        grant usage on schema jobs to {owner}; grant all on jobs.ledger to {owner}""")
    session = caller("worker")
    notices = []
    session.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    for name in own:
        session.execute(f"create temporary table {name} as select 1")

    work(db, session)

    assert_all_done(db)
    assert (column(session, TABLES), notices) == (own, [])


def test_a_handler_may_fill_the_callers_table_and_end_as_another_role(db, connect):
    define(db, f"reset role; {SCRATCH} insert into mine values (n); set role pg_monitor;")
    session = connect()
    session.execute("create temporary table mine (n int)")

    work(db, session)

    assert column(session, "table mine") == column(db, "table jobs.ledger") != []
    assert column(session, TABLES) == ["mine"]


def test_a_table_that_cannot_be_dropped_is_named_and_fails_nothing(db, caller):
    define(db, SCRATCH, "definer")
    session, notices = caller("worker"), []
    session.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    session.execute("create temporary table mine ()")
    db.execute(SUBMIT, [1])

    session.execute(WORK)

    assert_all_done(db, 1)
    [warning] = notices
    assert "scratch" in warning


def test_cursors_and_prepared_statements_end_with_their_task(db, caller):
    held = "execute 'declare held cursor with hold for select'; execute 'prepare ready as select';"
    define(db, f"{SCRATCH} {held} open c for table scratch;")
    session = caller("worker")
    session.execute("prepare mine as select; declare mine cursor with hold for select")

    work(db, session)

    assert_all_done(db)
    names = "select name from pg_cursors union all select name from pg_prepared_statements"
    assert column(session, names) == ["mine"] * 2
    db.execute("delete from jobs.ledger")
    rehearse = "select outcome from rdq.rehearse('jobs', array(select task_id from rdq.tasks))"
    assert column(caller("inspector"), rehearse) == ["SUCCEEDS"] * TASKS


def test_an_advisory_lock_ends_with_its_task_but_the_callers_stays(db, connect):
    define(db, "perform pg_advisory_lock(n), 1 / (n - 1);")
    session = connect()
    held = "select objid from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()"

    work(db, session)
    assert column(session, held) == []

    session.execute("select pg_advisory_lock(77)")
    work(db, session)
    assert 77 in column(session, held)


@pytest.mark.parametrize(
    "hidden",
    [
        "function pg_advisory_unlock_all",
        "function pg_cursor, pg_prepared_statement",
        "table pg_depend, pg_rewrite, pg_trigger",
    ],
)
def test_a_caller_without_rights_that_only_the_cleaning_needs_runs_its_tasks(db, caller, hidden):
    define(db, "create temporary table if not exists t (); insert into jobs.ledger values (n);")
    session = caller("worker")
    owner = value(db, OWNER)
    right = "execute" if hidden.startswith("function") else "select"
    db.execute(f"revoke all on {hidden} from public; grant {right} on {hidden} to {owner}")
    try:
        work(db, session)
    finally:
        db.execute(f"revoke all on {hidden} from {owner}; grant {right} on {hidden} to public")

    assert_all_done(db)


def test_the_caller_of_a_guard_can_read_what_its_calls_have_left(db):
    define(db, "create temporary table if not exists seen (id int); insert into seen values (n);")

    assert column(db, GUARD, TASKS) == [None] * TASKS

    assert column(db, "table seen") == [1, 2, 3]


@pytest.mark.parametrize(
    "use",
    [
        "perform from jsonb_populate_recordset(null::scratch, '[{}]')",
        'perform to_json(row(n) :: /* a row */ pg_temp."scratch")',
        "perform to_json(cast(row(n) as Scratch))",
        "perform to_json(scratch '(1)')",
        "perform to_json('{(1)}'::_scratch)",
        """perform from jsonb_to_record('{"a": {"id": 1}}') as t (a scratch)""",
        "select s into r from scratch s; perform to_json(r.s)",
        "for r in select 1, scratch from scratch loop perform (r.scratch).id; end loop",
        "select array_agg(s.*) as rows into r from scratch as s; perform to_json(r.rows)",
        "r := (select s from scratch s); perform to_json(r)",
        "select s whole into r from scratch s; perform (r.whole).id",
        'select "S" whole into r from scratch as "S"; perform (r.whole).id',
        "select case when s.id > 0 then s end as x into r from scratch s; perform to_json(r.x)",
        "select t into r from jobs.ledger, scratch t; perform to_json(r.t)",
        "assert 'scratch'::regtype::text = 'scratch'",
    ],
)
def test_each_task_can_use_the_row_type_of_its_temporary_table(db, use):
    define(db, f"{SCRATCH} {use};", variables="r record;" if re.search(r"\br\b", use) else "")

    work(db, db)

    assert_all_done(db)


@pytest.mark.parametrize(
    ("name", "variables", "rows"),
    [
        ("staging", "r record;", "select * from staging"),
        ("staging", "c cursor for select * from staging;", "c"),
        ("staging_%1$s", "r record;", "execute format('table staging_%s', n)"),
    ],
)
def test_each_task_can_give_its_temporary_table_other_columns(db, name, variables, rows):
    define(
        db,
        f"""execute format(
            'create temporary table {name} as select %1$s::%2$s as id',
            n, case n % 2 when 0 then 'int' else 'numeric' end
        );
        for r in {rows} loop insert into jobs.ledger values (r.id); end loop;""",
        variables=variables,
    )

    work(db, db)

    assert_all_done(db)


def test_a_row_type_that_went_with_a_failed_task_does_not_fail_all_later_ones(db):
    db.execute(FIRST_TABLE)
    define(db, f"{SCRATCH} perform to_json(row(n)::scratch), 1 / (n - 1);")

    work(db, db)

    assert TASKS in column(db, "select id from jobs.ledger")


@pytest.mark.parametrize(
    ("creation", "end"),
    [
        ("scratch (id int) on commit drop", ""),
        ("scratch (id int primary key, place serial)", ""),
        ("if not exists scratch (id int) on commit delete rows", ""),
        ("scratch (id int)", "drop table scratch;"),
        ("scratch (id int)", "for i in select s.id from scratch s loop perform i; end loop;"),
        ("scratch (id int)", "update scratch set id = 1 where scratch.id = n; analyze scratch;"),
    ],
)
def test_a_temporary_table_leaves_the_plans_of_other_statements(db, creation, end):
    db.execute(FIRST_TABLE)
    made = plans_made(db)
    define(
        db,
        f"""create temporary table {creation}; insert into scratch values (n);
        insert into jobs.ledger select id from scratch; perform jobs.planned(); {end}""",
        variables="i int;",
    )

    work(db, db)

    assert_all_done(db)
    assert len(made) == 1


@pytest.mark.parametrize(
    ("variable", "use", "stays"),
    [
        ("v scratch[]", "select array_agg(s) into v from scratch s", True),
        ("i int; -- to begin with\n V pg_temp.Scratch%ROWTYPE", "v := row(1)", True),
        ("v constant scratch := row(1)", "null", True),
        ("v _scratch", "v := array(select s from scratch s)", True),
        ('"My (row" scratch', '"My (row" := row(1)', True),
        ("i int", "<<b>> declare v scratch; begin b.v := row(1); end", True),
        ("s text := '--'; t text := 'begin'; v scratch", "v := row(1)", True),
        ("s text := $q$it's$q$; v scratch; t text := ''", "v := row(1)", True),
        ("v mood", "select 'calm' into v", True),
        ("v scratch%rowtype; i scratch.id%type", "select * into v from scratch; i := v.id", False),
        ("v scratch%rowtype", "select * into v from scratch; perform to_json(v)", False),
    ],
)
def test_a_temporary_type_stays_if_a_variable_would_fail_without_it(
    db, caller, variable, use, stays
):
    db.execute(f"""
        begin; set local check_function_bodies = off;
        create function jobs.part() returns void language plpgsql
        as $$ declare {variable}; begin {use}; end $$; commit""")
    define(
        db,
        """if to_regclass('pg_temp.scratch') is null then
          create temporary table scratch (id serial) on commit delete rows;
          create type pg_temp.mood as enum ('calm');
        end if;
        insert into scratch default values; perform jobs.part();
        insert into jobs.ledger values (n);""",
    )
    session = caller("worker")

    work(db, session)

    assert_all_done(db)
    assert ("scratch" in column(session, TABLES)) == stays


@pytest.mark.parametrize("schema", ["public", "other"])
def test_the_code_of_every_schema_is_searched_but_rdqs_own_is_not_read(db, schema):
    db.execute(f"""
        create schema other;
        create temporary table scratch (id int);
        create function {schema}.part() returns void language plpgsql
        as $$ declare v scratch[]; begin end $$""")
    fetched = "select pg_stat_get_xact_tuples_fetched('pg_proc_oid_index'::regclass)"
    search = "select pinned from rdq._type_uses('{}')"
    db.execute(search)  # fills the session's caches of the catalogue

    with db.transaction():
        before = value(db, fetched)
        assert value(db, search) == "scratch"
        assert 1 <= value(db, fetched) - before < 10
