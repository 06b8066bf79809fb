"""``migrate`` behind PgBouncer in transaction mode leaves nothing on the server's connections."""

import psycopg

from rdq_runner import migrate

STATE = """
select pg_backend_pid(),
  (select count(*) from pg_locks where pid = pg_backend_pid() and locktype = 'advisory'),
  (select count(*) from pg_prepared_statements),
  (select array_agg(name || '=' || setting order by name)
    from pg_settings where source = 'session')
"""


def test_an_installation_leaves_no_setting_and_no_lock_for_the_next_client(start_pooler, db):
    db.execute("drop schema rdq, rdq_migrations cascade")
    pooler = start_pooler("transaction", 1)
    with psycopg.connect(pooler.dsn, autocommit=True, prepare_threshold=None) as application:
        before = application.execute(STATE).fetchone()
        assert migrate(pooler.dsn).steps
        assert application.execute(STATE).fetchone() == before


def test_steps_and_indexes_are_applied_through_it(pooler, db):
    db.execute("delete from rdq_migrations._yoyo_migration where migration_id >= '0016'")
    db.execute("delete from rdq_migrations.step; drop index rdq.redriven_undecided")
    assert "0019.redriven_undecided" in migrate(pooler.dsn).steps
    assert db.execute("select to_regclass('rdq.redriven_undecided') is null").fetchone() == (False,)
