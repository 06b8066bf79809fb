"""The command purge deletes what it has shown, in batches."""

import json

import psycopg
from click.testing import CliRunner

from rdq_admin.cli.program import main
from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.dead_letters import Dead
from tests.support.terminal import Terminal
from tests.support.waiting import wait_until


def batches(db: Connection) -> list[int]:
    """Return the size of each batch."""
    rows = db.execute("select affected from rdq.audit where action = 'purge_batch' order by id")
    return [affected for (affected,) in rows]


def test_a_purge_commits_each_batch_and_shows_its_progress(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    dead.letters(25)
    dead.letters(3, queue="mails")
    options = ["--queue", "payments", "--batch", "10", "--yes", "--reason", "old"]
    done = rdq("dlq", "purge", *options, "--json")
    run = json.loads(done.stdout)
    assert (run["done"], run["remaining"]) == (25, 0)
    assert batches(db) == [10, 10, 5]
    progress = ["10 of 25: 15 remain", "20 of 25: 5 remain", "25 of 25: 0 remain"]
    assert done.stderr.splitlines()[-3:] == progress
    assert (dead.count(), dead.count("mails")) == (0, 3)


def test_tasks_that_die_after_the_preview_are_not_purged(database: str, dead: Dead) -> None:
    dead.letters(5)
    with Terminal(database, "dlq", "purge", "--queue", "payments") as terminal:
        terminal.expect("Delete 5 dead letters with their payloads and histories? [y/N]")
        dead.letters(7)
        terminal.type("y")
        assert terminal.ended() == 0
        assert "5/5" in terminal.output
    assert dead.count() == 7


def test_after_an_error_it_says_how_far_it_came_and_that_the_purge_continues(
    database: str, dead: Dead, db: Connection
) -> None:
    dead.letters(25)
    db.execute(
        """
        create function rdq._fails_later() returns trigger language plpgsql as $$
        begin
          if (select count(*) from rdq.audit where action = 'purge_batch') = 2 then
            raise 'disk \x1b[31mfull';
          end if;
          return new;
        end $$;
        create trigger fails_later before insert on rdq.audit
        for each row execute function rdq._fails_later()
        """
    )
    words = ["dlq", "purge", "--queue", "payments", "--batch", "10", "--yes", "--dsn", database]
    done = CliRunner().invoke(main, words)
    assert done.exit_code == 1
    assert "20 of 25: 5 remain\nthe purge continues\nto watch it" in done.stderr
    assert "Error: disk \\x1b[31mfull" in done.stderr
    assert dead.count() == 5


def test_a_death_that_appears_between_two_batches_is_not_purged(
    database: str, dead: Dead, db: Connection
) -> None:
    dead.letters(20)
    dying = psycopg.connect(database)
    dying.execute("select rdq.submit('payments', 'h', 'x', error => '{\"class\": \"PERMANENT\"}')")
    # The first batch has chosen the letters when it waits for this row.
    holding = psycopg.connect(database)
    [(oldest,)] = holding.execute("select task_id from rdq.dead order by dead_at, task_id limit 1")
    holding.execute("select from rdq.attempt where task_id = %s for update", [oldest])
    waits = "select from pg_stat_activity where %s = any (pg_blocking_pids(pid))"
    with Terminal(database, "dlq", "purge", "--all", "--batch", "15", "--yes") as terminal:
        wait_until(lambda: db.execute(waits, [holding.info.backend_pid]).rowcount)
        dying.commit()
        holding.rollback()
        status = terminal.ended()
    dying.close()
    holding.close()
    assert (status, dead.count(), batches(db)) == (0, 1, [15, 5])


def test_one_task_is_purged_without_confirmation(rdq: Rdq, dead: Dead, db: Connection) -> None:
    [task_id] = dead.letters()
    assert rdq("dlq", "purge", task_id, "--reason", "a test").stdout == (
        f"task {task_id} was purged\n"
    )
    assert dead.count() == 0
    assert db.execute("select reason from rdq.audit_log where action = 'purge'").fetchone() == (
        "a test",
    )
    rdq("dlq", "purge", task_id, exits=4)
    rdq("dlq", "purge", task_id, "--dry-run", exits=2)
