"""``run --until-idle`` does all that can be done now, and waits for nothing else."""

from datetime import UTC, datetime, timedelta

import psycopg
import pytest

from rdq_runner import Handlers, Permanent, Runner, Task, submit
from tests.conftest import Connection
from tests.support.behaviours import handlers
from tests.support.queues import Queue
from tests.support.runners import Run


def test_it_finishes_a_strict_lane_that_has_a_rate(run: Run, queue: Queue) -> None:
    queue.alter(lane_order="strict", lane_per_second=4)
    tasks = [submit(queue.db, "q", "ok", "", lane="a") for _ in range(4)]
    assert run("--until-idle").ended() == 0
    assert [queue.outcomes(task) for task in tasks] == [["SUCCEEDED"]] * 4


def test_it_waits_for_its_handlers_and_what_they_submit(database: str, queue: Queue) -> None:
    chain = Handlers()

    @chain.handler("count", transactional=True)
    def count(task: Task, connection: Connection) -> None:
        if task.json() and not task.cancellation.wait(0.2):
            submit(connection, "q", "count", task.json() - 1)

    queue.alter(notify=False)
    submit(queue.db, "q", "count", 2)
    Runner(database, queues=["q"], handlers=chain).run(until_idle=True)
    assert queue.db.execute("select status from rdq.tasks").fetchall() == [("SUCCEEDED",)] * 3


def test_it_goes_on_after_the_first_tasks_of_a_redrive(database: str, queue: Queue) -> None:
    tasks = [submit(queue.db, "q", "sleep", {"seconds": 0.2}, error=Permanent()) for _ in range(12)]
    queue.db.execute("""select rdq.start_run('redrive', '{"queue": "q"}', '{"per_second": 20}')""")
    Runner(database, queues=["q"], handlers=handlers).run(until_idle=True)
    assert {queue.status(task) for task in tasks} == {"SUCCEEDED"}


def test_it_does_not_wait_for_what_cannot_start(database: str, queue: Queue) -> None:
    db = queue.db
    queue.alter(lane_order="strict")
    submit(db, "q", "ok", "", lane="held")
    db.execute("select rdq.claim('{q}', 'another runner', lease => '1 hour')")
    db.execute("select rdq.create_queue('p'), rdq.pause_queue('p'), rdq.pause_lane('q', 'paused')")
    dead = submit(db, "q", "parse", "{", lane="blocked")
    waiting = [
        submit(db, "p", "ok", ""),
        submit(db, "q", "unknown", ""),
        submit(db, "q", "ok", "", run_at=datetime.now(UTC) + timedelta(minutes=10)),
        *(submit(db, "q", "ok", "", lane=lane) for lane in ("held", "paused", "blocked")),
    ]
    Runner(database, queues=["p", "q"], handlers=handlers).run(until_idle=True)
    assert queue.status(dead) == "DEAD"
    assert {queue.status(task) for task in waiting} == {"PENDING"}


def test_it_does_not_wait_for_a_database_that_does_not_exist(database: str) -> None:
    runner = Runner(f"{database} dbname=misspelt", queues=["q"], handlers=handlers)
    with pytest.raises(psycopg.OperationalError, match="does not exist"):
        runner.run(until_idle=True)
