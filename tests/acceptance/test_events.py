"""Each death has exactly one event, although runners and their backends are killed.

With RDQ_TEST_FULL=1, 10,000 tasks die.
"""

import json
from collections import Counter
from contextlib import ExitStack

from rdq_runner import Handlers, Permanent, Task
from tests.support.invariants import assert_conserved
from tests.support.runners import RunnerProcess
from tests.support.waiting import FULL, wait_until

DEATHS, KILLS = (10_000, 20) if FULL else (600, 2)
OPTIONS = ("--handlers", "tests.acceptance.test_events", "--poll-interval", "0.2")
SETTINGS = {
    "lease": 1,
    "backoff_base": 0,
    "vanish_limit": 1000,
    "max_attempts": 1000,
    "on_dead": {"queue": "alerts", "handler": "dead"},
    "on_event": {"queue": "alerts", "handler": "chat"},
}
# Stops a backend after it has buried tasks and submitted their events, and before its commit.
STOP = """
    create function stop_here() returns trigger language plpgsql as $$
    begin
      while not pg_try_advisory_xact_lock_shared(42) loop
        perform pg_sleep(0.01);
      end loop;
      return null;
    end
    $$;
    create trigger stop_here after insert on rdq.due for each row when (new.queue = 'alerts')
    execute function stop_here()
    """
STOPPED = """
    select pid from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'
    """

handlers = Handlers()


@handlers.handler("h")
def fail(task: Task) -> None:
    raise Permanent(task.text)


def test_every_death_has_one_event_and_every_cause_too(database, db, tmp_path):
    db.execute(
        "select rdq.create_queue('alerts'), rdq.create_queue('q', %s)", [json.dumps(SETTINGS)]
    )
    db.execute(STOP)

    def dead():
        return db.execute("select count(*) from rdq.dead").fetchone()[0]

    with ExitStack() as stack:

        def run():
            return stack.enter_context(RunnerProcess(database, tmp_path, *OPTIONS))

        runners = [run(), run()]
        for kill in range(KILLS):
            db.execute("select pg_advisory_lock(42)")
            db.execute(
                "select rdq.submit('q', 'h', (array['gone', 'refused', 'unknown'])[n %% 3 + 1])"
                " from generate_series(1, %s) n",
                [DEATHS // KILLS],
            )
            [(backend,), *_] = wait_until(lambda: db.execute(STOPPED).fetchall())
            db.execute("select pg_terminate_backend(%s)", [backend])
            before = dead()
            db.execute("select pg_advisory_unlock(42)")
            wait_until(lambda before=before: dead() > before)
            runners[kill % 2].kill()
            runners[kill % 2] = run()
        wait_until(lambda: dead() == DEATHS, 100)
    db.execute("select rdq.tick()")

    events = db.execute(
        "select convert_from(payload, 'UTF8')::jsonb from rdq.task where queue <> 'q'"
    )
    # The tasks of a killed runner can be announced as failing too.
    deaths = [e for (e,) in events if e["error_type"] != "LEASE_EXPIRED"]
    told = Counter(e["task_id"] if e["kind"] == "dead" else e["fingerprint"] for e in deaths)
    letters = db.execute("select task_id::text, fingerprint from rdq.dead").fetchall()
    assert told == Counter({name for letter in letters for name in letter})
    assert len(told) == DEATHS + 3
    assert_conserved(db)
