"""The steps after 0.2.0 keep the rules of sql/upgrade/begin.sql, so they can run beside work."""

import re

import psycopg

from rdq_runner.schema import schema_files

STEPS = schema_files.steps()
RELATIONS = """
select c.relname, c.relfilenode, t.relname
from pg_class c
left join pg_index i on i.indexrelid = c.oid
left join pg_class t on t.oid = i.indrelid
where c.relnamespace = 'rdq'::regnamespace"""
BLOCKED = """
select distinct c.relname
from pg_locks l
join pg_class c on c.oid = l.relation and c.relkind = 'r'
where l.pid = pg_backend_pid() and l.mode not in ('AccessShareLock', 'RowExclusiveLock', %s)"""
# What begin.sql locks for a step by itself. This lock blocks no call.
TAKEN_BEFORE = {"0072.no_samples": "ShareUpdateExclusiveLock"}


def test_a_step_only_adds_and_stops_one_table_at_most(bare):
    with psycopg.connect(bare) as db:
        for step in STEPS:
            before = {} if step.is_base else {row[0]: row[1] for row in db.execute(RELATIONS)}
            db.execute(step.text)
            if step.is_base:
                db.commit()
                continue
            after = db.execute(RELATIONS).fetchall()
            assert before.items() <= {row[:2] for row in after}, f"{step.id} drops or rewrites"
            locked = db.execute(BLOCKED, [TAKEN_BEFORE.get(step.id, "")])
            blocked = sorted(name for (name,) in locked if name in before)
            assert blocked == step.tables, step.id
            indexes = {name for name, _, table in after if table in before and name not in before}
            assert indexes == step.indexes.keys(), f"{step.id}: indexes need a step of their own"
            assert indexes or len(blocked) <= 1, f"{step.id} alters several tables"
            db.commit()


def test_install_sql_first_locks_the_tables_of_the_steps_since_the_last_release():
    [listed] = re.findall(r"rdq.upgrade_tables = '{(.*)}'", schema_files.text("install.sql"))
    changed = {table for step in STEPS if not step.marker for table in step.tables}
    assert {*re.findall(r"\w+", listed)} == changed
