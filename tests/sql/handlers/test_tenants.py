"""rdq.work finds the caller's custom settings in stored code, and locks no table to do so."""

import pytest

from rdq_runner.schema.migrate import migrate
from tests.sql.handlers.workers import column, value

pytestmark = pytest.mark.usefixtures("jobs")

WORK = "call rdq.work('{q}', 'jobs')"
READERS = """
    create table document (
      owner text default current_setting('in.default') check (owner <> current_setting('in.check'))
    );
    alter table document enable row level security;
    create policy own on document using (owner = current_setting('in.using', true))
      with check (owner = current_setting('in.with_check'::varchar));
    create function setting(name text) returns text return current_setting(name);
    create view mine as
      select from document where owner in (setting('in.view'), setting('in.café'));
    create rule skip as on delete to document where old.owner = setting('in.rule')
      do instead nothing;
    create function counted(other text default current_setting('in.argument')) returns bigint
      return (select count(*) from document where owner = current_setting('in.standard.body'));
    create domain tenant as text default current_setting('in.domain');
    create function stamp() returns trigger language plpgsql as $$ begin
      execute 'select current_setting(''in.dynamic'')';
      perform setting('in.source'), current_setting($x$in.dollars$x$), setting(tg_argv[1]);
    end $$;
    create trigger stamp before insert on document for each row
      when (new.owner = current_setting('in.when')) execute function stamp('a', 'in.trigger');
    create view "{CONST :consttype 25 [ 46 x ]" as
      select null::text as "{CONST :consttype 25 [ 46 x ]", '. ]}', 46 as n, '\\xff2e00'::bytea;
"""
PLACES = """
    default check using with_check view café rule argument standard.body domain dynamic source
    dollars when trigger"""


@pytest.fixture
def locked(db, connect):
    """A table that much stored code names, and that another session is reloading."""
    db.execute(READERS)
    reloader = connect()
    with reloader.transaction():
        reloader.execute("lock table document, mine")
        yield


def test_a_setting_that_only_a_locked_tables_code_reads_reaches_every_handler(
    db, connect, queue, locked
):
    worker = connect()
    worker.execute("set lock_timeout = '10s'")
    places = PLACES.split()
    for number, place in enumerate(places):
        worker.execute("select set_config(%s, %s, false)", [f"in.{place}", place])
        book = f"select jobs.book({number}, current_setting('in.{place}'))"
        queue.submit("run", statement=f"{book}; reset all")

    worker.execute(WORK)

    assert column(db, "select note from jobs.ledger order by id") == places


@pytest.mark.parametrize(("tasks", "readings"), [(0, 0), (1, 1), (3, 1)])
def test_a_call_reads_the_views_once_if_it_finds_a_task(db, queue, tasks, readings):
    def calls():
        db.execute("select pg_stat_force_next_flush()")
        return value(db, "select pg_stat_get_function_calls('rdq._strings_of_relations'::regproc)")

    for number in range(tasks):
        queue.submit("book", id=number)
    db.execute("set track_functions = pl")
    before = calls() or 0

    db.execute(WORK)

    assert (calls() or 0) - before == readings
    assert column(db, "select outcome from rdq.attempt") == ["SUCCEEDED"] * tasks


def test_nothing_else_waits_for_a_table_of_the_application(database, connect, locked):
    session = connect()
    session.execute("set lock_timeout = '10s'")

    session.execute("""select rdq.guard('q', 'jobs', 'book', '{"id": null}')""")
    rehearse = "select outcome from rdq.rehearse('jobs', array(select task_id from rdq.tasks))"
    assert column(session, rehearse) == ["FAILS"]
    session.execute("select rdq.tick(); select from rdq.doctor(deep => true)")
    migrate(database)


@pytest.mark.parametrize("length", ["32 0 0 0", "0 0 0 8"], ids=["little-endian", "big-endian"])
@pytest.mark.parametrize("letter", ["-61 -87", "195 169"], ids=["signed", "unsigned"])
def test_a_node_tree_of_any_platform_is_read(db, length, letter):
    tree = f"{{CONST :consttype 25 :consttypmod -1 :constvalue 8 [ {length} 97 46 {letter} ]}}"
    assert column(db, "select rdq._dotted_strings(%s)", tree) == ["a.é"]
