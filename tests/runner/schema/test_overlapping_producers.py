"""An upgrade beside producers that are not the owner, of whose transactions one is always open."""

from concurrent.futures import ThreadPoolExecutor
from itertools import cycle

import psycopg
import pytest

from rdq_runner.schema.migrate import migrate
from tests.runner.schema.releases import LATEST
from tests.runner.schema.ways import as_superuser, execute
from tests.support.waiting import wait_until

# The role may submit to the queue "allowed" only, by a call or by the trigger of its own table.
SETUP = """
select rdq.grant_access('{role}', 'producer', '{{allowed}}');
create schema shop authorization {role};
"""
QUEUE = """
select rdq.create_queue('{queue}');
create table shop.{queue} (n int);
alter table shop.{queue} owner to {role};
create trigger submit after insert on shop.{queue}
for each row execute function rdq.submit_row('{queue}', 'h');
"""
SUBMIT = "select rdq.submit('{queue}', 'h', 'x'::text)"
INSERT = "insert into shop.{queue} values (1)"
HOLDS_ACCESS = "select from pg_locks where pid = %s and relation = 'rdq.access'::regclass"
CHECKS = """
select pg_get_functiondef('rdq._queue_patterns'::regproc),
  pg_get_functiondef('rdq.submit_row'::regproc)"""


def upgrade_beside_producers(dsn, role):
    """Each transaction ends only after the next has submitted, so none can wait for a lock."""
    execute(as_superuser(dsn), SETUP.format(role=role))
    for queue in ("allowed", "other"):
        execute(as_superuser(dsn), QUEUE.format(role=role, queue=queue))
    submitted = 0
    with (
        ThreadPoolExecutor() as pool,
        psycopg.connect(dsn, options=f"-c role={role}") as one,
        psycopg.connect(dsn, options=f"-c role={role}") as other,
    ):
        turns = cycle([(one, other), (other, one)])

        def produce(producer):
            nonlocal submitted
            for statement in (SUBMIT, INSERT):
                with pytest.raises(psycopg.Error, match="is not permitted to act as producer"):
                    producer.execute(statement.format(queue="other"))
                producer.rollback()
            for statement in (SUBMIT, INSERT):
                submitted += producer.execute(statement.format(queue="allowed")).rowcount

        def take_turns():
            taker, giver = next(turns)
            produce(taker)
            giver.commit()
            return migration.done()

        produce(other)
        assert one.execute(HOLDS_ACCESS, [other.info.backend_pid]).rowcount == 1
        migration = pool.submit(migrate, dsn)
        wait_until(take_turns)
    steps = migration.result().steps
    assert execute(dsn, "select count(*) from rdq.tasks") == [(submitted,)]
    return steps


def test_the_last_release_is_upgraded_beside_them(new_role, bare, release_of, installed):
    release_of(LATEST).install(bare)
    assert "0066.access_by_oid_and_name" in upgrade_beside_producers(bare, new_role())
    assert execute(bare, CHECKS) == execute(installed, CHECKS)


def test_a_later_step_can_alter_access_beside_them(new_role, installed, next_release):
    next_release("migrations/9999.column.sql", "alter table rdq.access add if not exists x int;")
    assert upgrade_beside_producers(installed, new_role()) == ("9999.column",)
