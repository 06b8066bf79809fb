"""rdq.submit_row and a handler in SQL are a trigger that runs after the commit, with retries."""

import pytest

from tests.sql.handlers.workers import column

SHOP = """
create schema jobs;
create type mood as enum ('calm', 'cross');
create table orders (
  id int primary key, customer text, total numeric(9, 2), tags text[], note jsonb, mood mood,
  placed_at timestamptz, receipt bytea
);
create table mirror (like orders);
create table log (place serial, entry jsonb);

create function jobs.copy(new orders, old orders) returns void language sql as $$
  delete from mirror where id = old.id;
  insert into mirror select new.* where new.id is not null;
$$;
create function jobs.note(operation text, new jsonb) returns void language sql
as $$ insert into log (entry) values (jsonb_build_array(operation, new, new is null)) $$;
"""
WORK = "call rdq.work('{q}', 'jobs')"


@pytest.fixture
def trigger(db, queue):
    db.execute(SHOP)
    queue.alter(lane_order="strict")
    return lambda arguments: db.execute(
        "create trigger later after insert or update or delete on orders"
        f" for each row execute function rdq.submit_row('q', {arguments})"
    )


def test_a_handler_gets_the_rows_as_they_were_written(db, trigger):
    trigger("'copy', 'lane=id'")
    db.execute("""
        insert into orders values
          (1, 'Ünï "茶"', 9.90, '{a,"b c",NULL}', '{"a": [1, null]}', 'cross', now(), '\\x00ff'),
          (2, null, null, null, null, null, null, null),
          (3, '', 0, '{}', '"text"', 'calm', 'infinity', '');
        update orders set total = total + 1;
        insert into orders (id) values (4);
        delete from orders where id = 4;
    """)
    assert column(db, "select id from mirror") == []
    db.execute(WORK)
    rows = "select t::text from {} t order by id"
    assert column(db, rows.format("mirror")) == column(db, rows.format("orders"))


def test_a_handler_may_take_the_row_as_json_and_leave_the_other_keys(db, trigger):
    trigger("'note', 'lane=id', 'columns=id,total'")
    db.execute("insert into orders (id, total) values (1, 5); delete from orders")
    with db.transaction(force_rollback=True):
        db.execute("insert into orders (id) values (2)")
    db.execute(WORK)
    assert column(db, "select entry from log order by place") == [
        ["INSERT", {"id": 1, "total": 5}, False],
        ["DELETE", None, True],
    ]


def test_a_failing_handler_costs_the_writer_nothing_and_holds_up_only_its_row(db, trigger):
    trigger("'copy', 'lane=id'")
    db.execute("alter table mirror add constraint positive check (total > 0)")
    db.execute("insert into orders (id, total) values (1, -1), (2, 1); update orders set total = 7")
    db.execute(WORK)
    assert column(db, "select error_type from rdq.dead_letters") == ["sql.23514"]
    assert db.execute("select id, total from mirror").fetchall() == [(2, 7)]

    db.execute("alter table mirror drop constraint positive")
    db.execute("select rdq.redrive(task_id) from rdq.dead_letters")
    db.execute(WORK)
    assert db.execute("select id, total from mirror order by id").fetchall() == [(1, 7), (2, 7)]


def test_tasks_outlast_a_change_of_the_columns(db, trigger):
    trigger("'copy'")
    db.execute("insert into orders (id, customer) values (1, 'acme')")
    for table in ("orders", "mirror"):
        db.execute(f"alter table {table} drop column customer, add column paid boolean")
    db.execute(WORK)
    assert db.execute("select id, paid from mirror").fetchall() == [(1, None)]
