"""A handler saves checkpoints and snoozes, however it is run and whatever the database does."""

import re
import threading
from queue import SimpleQueue

import pytest
from psycopg.conninfo import make_conninfo

from rdq_runner import Handlers, Snooze
from rdq_runner.tuning import Tuning
from tests.runner.conftest import only_notices
from tests.runner.execution import resuming
from tests.support import absences
from tests.support.logs import events
from tests.support.waiting import LONGEST_SECONDS, wait_until

SAVING = """
    select pid, wait_event_type from pg_stat_activity
    where datname = current_database() and query like 'select null from rdq.save_checkpoint%'
    """


def saved(db, task_id):
    return db.execute("select (select checkpoint from rdq.checkpoint(%s))", [task_id]).fetchone()[0]


class Puppet:
    """A handler that saves what the test gives it, and returns after None."""

    def __init__(self):
        self.values = SimpleQueue()
        self.tasks = SimpleQueue()
        self.handlers = Handlers()
        self.handlers.handler("puppet")(self._run)
        self.handlers.handler("quick")(lambda task: task.save_checkpoint("quick"))

    def _run(self, task):
        self.tasks.put(task)
        for value in iter(self.values.get, None):
            task.save_checkpoint(value)

    def begin(self, queue):
        queue.submit("puppet")
        task = self.tasks.get(timeout=LONGEST_SECONDS)
        self.save(queue.db, task, "first")
        return task

    def save(self, db, task, value):
        self.values.put(value)
        wait_until(lambda: saved(db, task.id) == value)


def test_each_kind_of_handler_resumes_or_is_told_why_not(db, queue, start, caplog):
    queue.alter(max_attempts=2)
    ways = [queue.submit(name) for name in ("thread", "child", "coroutine", "blocking", "loops")]
    expands, forks, writes, late = map(queue.submit, ("expands", "forks", "transactional", "late"))
    start(handlers=resuming.handlers, concurrency=1, **only_notices())

    queue.wait_for("SUCCEEDED", *ways, forks)
    for task_id in ways:
        assert saved(db, task_id) == [1, 2, 3]
        assert queue.outcomes(task_id) == ["FAILED", "RELEASED", "SUCCEEDED"]
        snooze = queue.history(task_id)[1]
        assert (snooze.error_type, snooze.message) == ("SNOOZED", "not\ufffdready")
    assert saved(db, forks) is None

    queue.wait_for("DEAD", expands, writes)
    [refusal] = queue.history(expands)
    assert refusal.error_type == "rdq_runner.CheckpointRefused"
    assert "the limit is 65536" in refusal.message
    assert saved(db, expands) == "small"
    snooze, refusal = queue.history(writes)
    assert snooze.error_type == "SNOOZED"
    assert "a transactional handler has no checkpoint" in refusal.message
    assert not db.execute("select from rdq.tasks where handler = 'written'").rowcount

    queue.wait_for_outcomes("FAILED", late)
    wait_until(lambda: "attempt ended after its end was reported" in events(caplog))


def test_a_save_outlasts_a_lock_an_outage_and_a_shutdown(server, db, connect, queue, start, caplog):
    puppet = Puppet()
    runner = start(handlers=puppet.handlers, lease=3600, grace=LONGEST_SECONDS)
    task = puppet.begin(queue)
    assert db.execute(SAVING).rowcount == 1

    with absences.down(server, db):
        puppet.values.put("in an outage")
        wait_until(lambda: "handler waits for the database" in events(caplog))
    wait_until(lambda: saved(db, task.id) == "in an outage")

    with (other := connect()).transaction():
        other.execute("select from rdq.lease where task_id = %s for update", [task.id])
        puppet.values.put("locked")
        wait_until(lambda: "Lock" in dict(db.execute(SAVING).fetchall()).values())
        queue.wait_for("SUCCEEDED", queue.submit("quick"))
    wait_until(lambda: saved(db, task.id) == "locked")

    (stopping := threading.Thread(target=runner.stop)).start()
    wait_until(lambda: task.cancellation.is_requested)
    puppet.save(db, task, "in a shutdown")
    puppet.values.put(None)
    stopping.join()
    assert queue.outcomes(task.id) == ["SUCCEEDED"]
    wait_until(lambda: not db.execute(SAVING).rowcount)


def test_a_save_that_cannot_succeed_stops_its_handler_without_a_failure(
    server, db, queue, start, caplog
):
    puppet = Puppet()
    start(handlers=puppet.handlers, lease=3600, tuning=Tuning(checkpoint_seconds=0))
    task = puppet.begin(queue)
    db.execute("select rdq.cancel(%s)", [task.id])
    puppet.values.put("after the cancel")
    wait_until(lambda: "attempt ended" in events(caplog))
    assert task.cancelled
    assert saved(db, task.id) == "first"

    task = puppet.begin(queue)
    db.execute("select rdq.pause_queue('q')")
    db.execute(f"select pg_terminate_backend(pid, 30000) from ({SAVING}) saving")
    puppet.save(db, task, "on a new connection, without any time to wait")
    with absences.down(server, db):
        puppet.values.put("in an outage")
        wait_until(lambda: "runner cannot work" in events(caplog))
    queue.wait_for_outcomes("RELEASED", task.id)
    assert "rdq.save_checkpoint did not get through" in queue.history(task.id)[0].message
    assert "first failure of its kind" not in events(caplog)


def test_both_work_behind_a_transaction_pooler(db, queue, pooler, start):
    handlers = Handlers()
    handlers.handler("coroutine")(resuming.count_async)
    task_ids = [queue.submit("coroutine") for _ in range(3)]
    start(dsn=pooler.dsn, handlers=handlers)
    queue.wait_for("SUCCEEDED", *task_ids)
    assert [saved(db, task_id) for task_id in task_ids] == [[1, 2, 3]] * 3


@pytest.mark.parametrize("function", ["load_checkpoint", "snooze_many"])
def test_a_denied_call_names_the_grant_and_waits_for_it(
    database, db, queue, start, caplog, function
):
    role = f"worker_of_{db.info.dbname}"
    db.execute(f"create role {role}")
    db.execute("select rdq.grant_access(%s, 'worker')", [role])
    db.execute(f"revoke execute on function rdq.{function} from {role}")
    handlers = Handlers()

    @handlers.handler("resume")
    def resume(task):
        if not task.checkpoint():
            task.save_checkpoint(1)
            raise Snooze(0)

    queue.alter(max_attempts=1)
    runner = start(dsn=make_conninfo(database, options=f"-c role={role}"), handlers=handlers)
    try:
        task_id = queue.submit("resume")
        wait_until(lambda: re.search(rf"{function}.*rdq\.grant_access", caplog.text))
        db.execute("select rdq.grant_access(%s, 'worker')", [role])
        queue.wait_for("SUCCEEDED", task_id)
        assert queue.outcomes(task_id) == ["RELEASED", "SUCCEEDED"]
    finally:
        runner.stop()
        db.execute(f"drop owned by {role}; drop role {role}")
