"""When a runner claims ahead, how much, and that its slots are neither exceeded nor left idle."""

import time
from itertools import accumulate
from random import Random
from uuid import uuid4

import pytest

from tests.runner.callbacks.receivers import Receiver, answer
from tests.runner.journals import KINDS
from tests.runner.worker.backlogs import MEBIBYTE, PATIENT, SLOTS
from tests.support.waiting import wait_until
from tests.support.watching import Watched

MAY_NOT_WAIT = "max_attempts => 1"
# Only an event wakes such a runner.
SLEEPY = {**PATIENT, "tick_seconds": 3600}


def most_at_once(spans):
    steps = sorted(step for began, ended in spans for step in ((began, 1), (ended, -1)))
    return max(accumulate(change for _, change in steps))


def test_each_task_runs_once_and_no_more_at_once_than_there_are_slots(backlog):
    requests = []

    def receive(request, connection):
        began = time.monotonic()
        time.sleep(0.001)
        requests.append((request.fields["webhook-id"], began, time.monotonic()))
        answer(200)(request, connection)

    backlog.queue.db.execute("create table public.trace (task_id uuid)")
    kinds = Random(80).choices([*KINDS, "hook"], k=600)
    tasks = backlog.add(len(kinds), kinds, seconds=0.001)
    with Receiver(receive).running() as receiver:
        backlog.rows("select rdq.set_endpoint('q', 'hook', %s)", receiver.url)
        backlog.drain("--allow-destination", "127.0.0.0/8")

    assert backlog.largest_claim() > 10 * SLOTS
    assert backlog.having("SUCCEEDED") == tasks, "--until-idle leaves nothing behind"
    assert backlog.value("select count(*) from rdq.attempt") == len(tasks)
    assert backlog.value("select count(*) from public.trace") == kinds.count("transactional")
    assert len({name for name, *_ in requests}) == len(requests) == kinds.count("hook")
    spans = [(once.began, once.ended) for [once] in backlog.executions().values()]
    spans += [span for _, *span in requests]
    assert len(spans) == len(tasks)
    assert 1 < most_at_once(spans) <= SLOTS


def test_a_runner_with_the_usual_figures_claims_ahead_for_handlers_that_do_nothing(backlog):
    tasks = backlog.add(2000)
    backlog.drain(slots=8, tuning={})
    assert backlog.largest_claim() > 8
    assert backlog.having("SUCCEEDED") == tasks
    assert all(len(runs) == 1 for runs in backlog.executions().values())


def test_two_runners_share_slow_tasks_that_follow_quick_ones(backlog):
    backlog.add(100)
    slow = backlog.add_gates(5 * SLOTS)
    hasty = {**PATIENT, "longest_wait_seconds": 1, "misjudged_seconds": 0}
    backlog.run("--name", "first", tuning=hasty)
    wait_until(lambda: len(slow & backlog.begun()) == SLOTS and slow & backlog.ended_as("RELEASED"))

    backlog.run("--name", "second", tuning=hasty)
    wait_until(lambda: len(slow & backlog.begun()) == 2 * SLOTS)
    wait_until(lambda: backlog.leased() == slow & backlog.begun())
    shares = backlog.rows("select runner, count(*) from rdq.lease group by 1 order by 1")
    assert shares == [("first", SLOTS), ("second", SLOTS)]

    backlog.open()
    backlog.wait_until_empty()
    assert all(len(backlog.executions()[task]) == 1 for task in slow)
    assert backlog.value("select max(attempt_no) from rdq.attempt") == 2, "given back only once"


def test_a_runner_that_has_misjudged_its_tasks_stops_claiming_ahead(backlog):
    backlog.add(100)
    backlog.add_gates(2 * SLOTS)
    runner = backlog.run(tuning={**PATIENT, "longest_wait_seconds": 1, "misjudged_seconds": 600})
    wait_until(lambda: backlog.ended_as("RELEASED"))
    backlog.open()
    backlog.wait_until_empty()

    backlog.rows("delete from rdq.attempt returning 1")
    backlog.add(100)
    backlog.wait_until_empty()
    assert runner.stop() == 0
    assert backlog.largest_claim() <= SLOTS


def test_only_a_few_mebibytes_wait(backlog):
    backlog.add(100)
    gates, large = backlog.add_gates(), backlog.add(20, size=MEBIBYTE)
    runner = backlog.run("--grace", "0")
    backlog.wait_until_waiting(gates)
    # Its history shows all that the runner has claimed by then.
    assert runner.stop() == 0
    assert 1 <= len(large & backlog.ended_as("RELEASED")) <= 4


def test_tasks_that_are_too_large_to_wait_still_run(backlog):
    backlog.queue.alter(max_payload_bytes=8 * MEBIBYTE)
    tasks = backlog.add(100) | backlog.add(2, size=5 * MEBIBYTE) | backlog.add(20)
    backlog.drain()
    assert backlog.largest_claim() > SLOTS
    assert backlog.having("SUCCEEDED") == tasks


def test_in_flight_includes_what_waits(backlog):
    runner, gates, waiting = backlog.stall("--metrics-port", "0")
    scrape = Watched(runner).site.scrape()
    assert scrape.value("rdq_in_flight", queue="q", handler="gate") == len(gates)
    assert scrape.value("rdq_in_flight", queue="q", handler="thread") == len(waiting)
    listed = [(SLOTS, len(gates | waiting))]
    wait_until(lambda: backlog.rows("select concurrency, in_flight from rdq.runners") == listed)


def test_waiting_tasks_of_unknown_handlers_and_other_versions_end_as_usual(backlog):
    backlog.queue.alter(on_version_mismatch="dead")
    good, gates = backlog.add(200), backlog.add_gates()
    unknown, outdated = backlog.add(15, "unknown"), set()
    for _ in range(15):
        outdated |= backlog.add(1, "versioned", "handler_version => '1'")
        good |= backlog.add(1, "versioned", "handler_version => '2'")
    runner = backlog.run("--until-idle")
    assert backlog.wait_until_waiting(gates, 45) > unknown | outdated

    backlog.open()
    assert runner.ended() == 0
    assert backlog.having("SUCCEEDED") == backlog.begun() == good | gates
    mismatches = "select task_id from rdq.dead where error_type = 'rdq_runner.VersionMismatch'"
    assert backlog.ids(mismatches) == outdated
    assert backlog.ended_as("RELEASED") == unknown
    assert backlog.ids("select task_id from rdq.due where due_at > now()") == unknown


@pytest.mark.parametrize(
    ("options", "variable", "served", "claims_ahead"),
    [
        pytest.param([], None, "q", True, id="by default"),
        pytest.param(["--no-claim-ahead"], None, "q", False, id="option"),
        pytest.param([], "false", "q", False, id="variable"),
        pytest.param(["--claim-ahead"], "false", "q", True, id="option over variable"),
        pytest.param([], None, f"q={SLOTS}", False, id="bound of a queue"),
        pytest.param(
            ["--handlers", "tests.runner.worker.quick:limited"], None, "q", False, id="limit"
        ),
    ],
)
def test_a_switch_or_a_limit_turns_it_off(
    backlog, monkeypatch, options, variable, served, claims_ahead
):
    if variable:
        monkeypatch.setenv("RDQ_CLAIM_AHEAD", variable)
    tasks = backlog.add(100)
    calls = backlog.drain(*options, queue=served)
    assert backlog.having("SUCCEEDED") == tasks
    assert (calls["claim_ahead"] > 0, backlog.largest_claim() > SLOTS) == (claims_ahead,) * 2


def test_the_configuration_file_turns_it_off(backlog, tmp_path):
    (file := tmp_path / "rdq.toml").write_text("[runner]\nclaim_ahead = false\n")
    tasks = backlog.add(100)
    assert backlog.drain("--config", str(file))["claim_ahead"] == 0
    assert backlog.having("SUCCEEDED") == tasks


def test_the_capability_worker_is_enough_to_claim_ahead(backlog):
    role, db = f"rdq_test_{uuid4().hex}", backlog.queue.db
    db.execute(f"create role {role}")
    try:
        db.execute("select rdq.grant_access(%s, 'worker')", [role])
        tasks = backlog.add(100)
        runner = backlog.run("--until-idle", role=role)
        assert runner.ended() == 0
    finally:
        db.execute(f"drop owned by {role}; drop role {role}")
    assert backlog.having("SUCCEEDED") == tasks
    complaints = [event["event"] for event in runner.events if event["level"].lower() != "info"]
    assert complaints == []


def test_slow_handlers_never_claim_ahead(backlog):
    # So many slots end more tasks in a moment than quick handlers have to.
    tasks = backlog.add(400, "async", seconds=0.1)
    calls = backlog.drain(slots=50, tuning={"quick_window_seconds": 600})
    assert backlog.having("SUCCEEDED") == tasks
    assert calls["claim"] > 0
    assert calls["claim_ahead"] == 0


def test_tasks_that_may_not_wait_cause_few_claims_in_vain(backlog):
    tasks = backlog.add(1000, options=MAY_NOT_WAIT)
    began = time.monotonic()
    calls = backlog.drain()
    seconds = time.monotonic() - began
    assert backlog.having("SUCCEEDED") == tasks
    assert backlog.largest_claim() <= SLOTS
    assert 0 < calls["claim_ahead"] <= 15 + 2 * seconds
    assert calls["claim"] <= len(tasks)


def test_the_one_slot_that_slow_tasks_leave_is_used_after_the_last_waiting_task(backlog):
    backlog.add(100)
    gates = backlog.add_gates(SLOTS - 1) | backlog.add_gates(1, name="one")
    waiting, behind = backlog.add(10, seconds=0.01), backlog.add(5, options=MAY_NOT_WAIT)
    backlog.run(tuning=SLEEPY)
    backlog.wait_until_waiting(gates, len(waiting))
    backlog.open("one")
    wait_until(lambda: behind <= backlog.having("SUCCEEDED"))


def test_slots_that_become_free_together_are_used_beside_a_slow_task_that_has_waited(backlog):
    backlog.add(100)
    gates = backlog.add_gates(handler="async-gate")
    backlog.add_gates(1, name="slow")
    behind = backlog.add(5, options=MAY_NOT_WAIT)
    backlog.run(tuning=SLEEPY)
    backlog.wait_until_waiting(gates)
    backlog.open()
    wait_until(lambda: behind <= backlog.having("SUCCEEDED"))
