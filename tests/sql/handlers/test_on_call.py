"""A handler in SQL that outlasts its lease: no false alarm, every true one, and a sound engine."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import timedelta

import psycopg
import pytest
import yaml

from tests.sql.races.roles import Roles
from tests.sql.races.sessions import Session, refused
from tests.support.commands import ROOT
from tests.support.invariants import assert_conserved
from tests.support.passing import let_pass
from tests.support.waiting import wait_until

pytestmark = pytest.mark.usefixtures("past_restart_grace")

SETUP = """
select rdq.create_queue('q', '{"backoff_base": 0, "jitter": 0}');
create schema jobs;
create function jobs.quick() returns void language sql as '';
create function jobs.slow() returns void language sql as 'select pg_advisory_xact_lock_shared(1)';

-- Nobody can move the times of a locked lease. So that of a slow handler is old from its start.
create function public.age_lease() returns trigger language plpgsql as $$
begin
  if (select t.handler = 'slow' from rdq.task t where t.id = new.task_id) then
    new.claimed_at := new.claimed_at - interval '10 minutes';
    new.expires_at := new.claimed_at + interval '1 minute';
    delete from rdq.low_water;
  end if;
  return new;
end $$;
create trigger age before insert on rdq.lease for each row execute function public.age_lease();
"""
WORK = "call rdq.work('{q}', 'jobs')"
EXPORTED = yaml.safe_load((ROOT / "docs/operate/postgres_exporter.yml").read_text())
EXPIRED = """
select expired from rdq.queue_stats
union all select expired from rdq.recent_queue_stats()
union all select expired from rdq.queue_overview()
"""


class Shift:
    """A queue, its owner's sessions, and a viewer who may not see the sessions of others."""

    def __init__(self, db, open_session, viewer):
        self.db, self.open_session, self.viewer = db, open_session, viewer
        self.owner, self._gate, self.worker = open_session(), open_session(), open_session()
        self.worker.execute("reset lock_timeout")

    def submit(self, handler, options=""):
        return self.owner.value(f"select rdq.submit('q', %s, '{{}}'{options})", handler)

    def hold(self):
        """Start rdq.work, and leave it ten minutes into the slow handler of a waiting task."""
        self._gate.execute("select pg_advisory_lock(1)")
        self.call = self.worker.start(self.worker.execute, WORK)
        self.call.wait_until_blocked_by(self._gate)
        self.owner.execute("update rdq.runner set seen_at = seen_at - interval '10 minutes'")

    def finish(self):
        self._gate.execute("select pg_advisory_unlock(1)")
        self.call.result()

    def kill(self):
        self.owner.execute("select pg_terminate_backend(%s)", self.worker.pid)
        locks = "select count(*) from pg_locks where pid = %s"
        wait_until(lambda: self.owner.value(locks, self.worker.pid) == 0)

    def gauges(self):
        """Return what the alerts are made of, having checked that all counts of it agree."""
        [gauges] = self.viewer.execute(EXPORTED["rdq_queue"]["query"]).fetchall()
        assert self.viewer.execute(EXPIRED).fetchall() == [{"expired": gauges["expired"]}] * 3
        return {name: gauges[name] for name in ("in_flight", "expired", "hung", "runners")}

    def findings(self):
        """Return the doctor's warnings about the queue and its runs, each with its advice."""
        query = """select finding, advice from rdq.doctor()
            where severity <> 'info' and (subject = 'q' or subject ~ '^(redrive|cancel) ')"""
        return {row["finding"]: row["advice"] for row in self.viewer.execute(query)}

    def age_waiting(self, minutes):
        query = "update rdq.due set due_at = now() - make_interval(mins => %s)"
        self.owner.execute(query, minutes)


@pytest.fixture
def shift(database, db, connect):
    db.execute(SETUP)
    with ExitStack() as stack:
        roles = Roles(database, stack)
        threads = stack.enter_context(ThreadPoolExecutor())

        def open_session():
            session = Session(connect(), db, threads)
            stack.callback(session.end_what_is_under_way)
            return session

        viewer = roles.connect(roles.grant(roles.create("viewer"), "viewer", "q"))
        yield Shift(db, open_session, viewer)
    assert_conserved(db)


def test_a_handler_that_outlasts_its_lease_raises_no_alarm(shift):
    task = shift.submit("slow")
    shift.hold()
    shift.submit("quick")
    shift.age_waiting(2)

    assert shift.gauges() == {"in_flight": 1, "expired": 0, "hung": 0, "runners": 1}
    assert shift.findings() == {}
    [health] = shift.viewer.execute("select * from rdq.queue_health()").fetchall()
    assert health["oldest_attempt_age"] >= timedelta(minutes=10)
    shift.finish()
    assert shift.owner.outcomes(task) == ["SUCCEEDED"]


def test_the_lease_of_a_session_that_is_gone_has_expired_whoever_locks_it(shift):
    shift.submit("slow")
    shift.hold()
    shift.kill()

    def assert_alarm():
        assert shift.gauges() == {"in_flight": 1, "expired": 1, "hung": 0, "runners": 0}
        [finding] = shift.findings()
        assert finding.startswith("1 lease has expired without being reclaimed")

    assert_alarm()
    forgetful = shift.open_session()
    with forgetful.transaction():
        assert len(forgetful.reclaim()) == 1
        assert_alarm()


def test_the_locked_lease_of_another_worker_has_expired_also_beside_a_long_handler(shift):
    shift.submit("slow")
    shift.hold()
    shift.submit("slow")
    other = shift.open_session()
    claim = other.claim_one()
    with other.transaction():
        other.heartbeat([claim])
        assert shift.gauges() == {"in_flight": 2, "expired": 1, "hung": 0, "runners": 1}
        [finding] = shift.findings()
        assert finding.startswith("1 lease has expired without being reclaimed")


def test_a_handler_that_hangs_is_found_and_the_advice_ends_it(shift):
    for _ in range(5):
        shift.submit("quick")
    shift.worker.execute(WORK)
    shift.owner.execute("update rdq.task set handler = 'slow'")
    task = shift.submit("slow")
    shift.hold()

    assert shift.gauges() == {"in_flight": 1, "expired": 0, "hung": 1, "runners": 1}
    [(finding, advice)] = shift.findings().items()
    assert finding.startswith(f"1 attempt of handler slow seems to hang: task {task} has run")
    assert advice.startswith(f"select pg_cancel_backend({shift.worker.pid});")
    shift.owner.execute(advice)
    with pytest.raises(psycopg.errors.QueryCanceled):
        shift.call.result()
    assert shift.owner.outcomes(task) == ["FAILED"]


def test_a_viewer_learns_of_a_busy_worker_only_if_it_serves_one_of_its_queues(shift):
    shift.submit("slow")
    shift.hold()
    shift.owner.execute("select rdq.create_queue('r')")
    shift.owner.execute("select rdq.grant_access(%s, 'viewer', '{r}')", shift.viewer.info.user)
    query = "select cardinality(rdq._busy_runners()) as busy"
    assert shift.viewer.execute(query).fetchall() == [{"busy": 0}]

    shift.owner.execute("update rdq.runner set queues = '{q,r}'")
    assert shift.viewer.execute("select alive from rdq.runners").fetchall() == [{"alive": True}]


def test_a_backlog_between_two_calls_is_no_sign_of_a_missing_worker_but_a_minute_later_is(shift):
    shift.submit("quick")
    shift.worker.execute(WORK)
    shift.submit("quick")
    shift.age_waiting(2)
    assert shift.findings() == {}

    let_pass(shift.db, timedelta(minutes=1))
    [finding] = shift.findings()
    assert "no runner of this queue was seen" in finding


def test_a_redrive_that_waits_for_a_lane_has_not_stopped_between_two_calls(shift):
    shift.submit("quick", """, lane => 'a', error => '{"class": "PERMANENT"}'""")
    shift.owner.execute("select rdq.pause_lane('q', 'a')")
    shift.owner.execute("""select rdq.start_run('redrive', '{"queue": "q"}')""")
    let_pass(shift.db, timedelta(minutes=6))
    assert any("it stopped" in finding for finding in shift.findings())

    shift.worker.execute(WORK)
    assert shift.owner.value("select state from rdq.runs") == "RUNNING"
    assert not any("it stopped" in finding for finding in shift.findings())


@pytest.mark.parametrize("act", ["rdq.cancel(%s)", "rdq.erase_many(array[%s]::uuid[])"])
def test_whoever_cannot_take_a_running_task_is_told_which_session_to_cancel(shift, act):
    shift.owner.execute("alter function rdq._lock_ticket set lock_timeout = '10ms'")
    task = shift.submit("slow")
    shift.hold()
    with pytest.raises(psycopg.Error) as refusal:
        shift.owner.execute(f"select {act}", task)

    assert refusal.value.sqlstate == "RD010"
    statement = refusal.value.diag.message_hint.rpartition(": ")[2]
    assert statement == f"select pg_cancel_backend({shift.worker.pid});"
    shift.owner.execute(statement)
    with pytest.raises(psycopg.errors.QueryCanceled):
        shift.call.result()
    shift.owner.execute(f"select {act}", task)
    assert shift.owner.status(task) in ("DEAD", None)


def test_no_session_is_named_for_the_lock_of_somebody_else(shift):
    shift.owner.execute("alter function rdq._lock_ticket set lock_timeout = '10ms'")
    task = shift.submit("slow")
    shift.hold()
    shift.kill()
    forgetful = shift.open_session()
    with forgetful.transaction():
        forgetful.reclaim()
        with pytest.raises(psycopg.Error, match="is locked by another transaction") as refusal:
            shift.owner.cancel(task)
    assert "pg_cancel_backend" not in refusal.value.diag.message_hint


def test_a_cancel_of_many_takes_the_others_and_leaves_a_task_that_succeeds_meanwhile(shift):
    running = shift.submit("slow")
    shift.hold()
    waiting = shift.submit("quick")
    assert shift.owner.start_run("cancel") == 1
    with refused("RD004"):
        shift.owner.execute("select rdq.drop_queue('q')")

    shift.finish()
    shift.owner.tick()
    assert [shift.owner.status(task) for task in (running, waiting)] == ["SUCCEEDED", "DEAD"]
    assert shift.owner.rows("select state, done, skipped from rdq.runs") == [("DONE", 1, 1)]


def test_a_cancel_of_many_takes_a_task_whose_handler_fails_meanwhile(shift):
    task = shift.submit("slow")
    shift.hold()
    assert shift.owner.start_run("cancel") == 0
    shift.owner.execute("select pg_cancel_backend(%s)", shift.worker.pid)
    with pytest.raises(psycopg.errors.QueryCanceled):
        shift.call.result()

    shift.owner.tick()
    assert shift.owner.rows("select task_id, reason from rdq.dead") == [(task, "CANCELLED")]


@pytest.mark.parametrize(
    "limit", [{"max_running": 1}, {"lane_max_running": 1}, {"lane_order": "strict"}], ids=str
)
def test_a_handler_beyond_its_lease_keeps_its_place(shift, limit):
    shift.owner.alter(**limit)
    shift.submit("slow", ", lane => 'a'")
    shift.hold()
    behind = shift.submit("quick", ", lane => 'a'")

    assert shift.owner.tick() == (0, 0, 0, 0)
    assert shift.owner.claim() == []
    shift.finish()
    assert shift.owner.outcomes(behind) == ["SUCCEEDED"]


def test_a_handler_beyond_its_lease_and_its_deadline_keeps_its_key(shift):
    shift.owner.execute("""
        create function public.pass_deadline() returns trigger language plpgsql
        as 'begin new.give_up_at := new.expires_at; return new; end';
        create trigger deadline before insert on rdq.lease
        for each row execute function public.pass_deadline()""")
    shift.owner.alter(dedupe_while="live")
    task = shift.submit("slow", ", dedupe_key => 'k'")
    shift.hold()
    assert shift.submit("slow", ", dedupe_key => 'k'") == task

    shift.kill()
    assert shift.submit("slow", ", dedupe_key => 'k'") != task


def test_the_successor_of_a_key_waits_for_a_handler_beyond_its_lease(shift):
    shift.owner.alter(dedupe_while="waiting")
    task = shift.submit("slow", ", dedupe_key => 'k'")
    shift.hold()
    assert shift.submit("quick", ", dedupe_key => 'k'") != task
    assert shift.owner.claim() == []


def test_other_workers_drain_the_queue_and_end_and_the_marks_hide_no_lease(shift):
    task = shift.submit("slow")
    shift.hold()
    others = [shift.submit("quick") for _ in range(20)]
    for _ in range(2):
        shift.owner.execute("select rdq._raise_low_water('{q}', '0')")
    shift.open_session().execute(WORK)

    assert {shift.owner.status(other) for other in others} == {"SUCCEEDED"}
    assert shift.owner.value("select rdq.is_idle('{q}')")
    assert shift.gauges() == {"in_flight": 1, "expired": 0, "hung": 0, "runners": 1}
    shift.kill()
    for _ in range(2):
        shift.owner.execute("select rdq._raise_low_water('{q}', '0')")
    assert shift.gauges()["expired"] == 1
    assert wait_until(shift.owner.reclaim) == [(task, "PENDING")]


def test_slow_start_waits_for_a_handler_beyond_its_lease(shift):
    for _ in range(30):
        shift.submit("slow", """, error => '{"class": "PERMANENT"}'""")
    let_pass(shift.db, timedelta(hours=1))
    shift.owner.execute("""select rdq.start_run('redrive', '{"queue": "q"}')""")
    shift.hold()
    progress = "select state, done from rdq.runs"
    [(state, sent)] = shift.owner.rows(progress)
    assert (state, sent < 30) == ("RUNNING", True)

    shift.owner.tick()
    shift.owner.execute("update rdq.run set stepped_at = now() - interval '10 minutes'")
    shift.owner.execute("update rdq.run set next_due_at = stepped_at")
    assert shift.owner.rows(progress) == [("RUNNING", sent)]
    assert [finding for finding in shift.findings() if "have died" not in finding] == []
    shift.finish()
    assert shift.owner.rows(progress) == [("DONE", 30)]
