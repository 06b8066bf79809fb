"""The nine properties of recovery hold in a sample of generated outages, and can fail."""

from contextlib import closing, contextmanager
from itertools import pairwise

import pytest

from proof.outages import final, report
from proof.outages.databases import Databases
from proof.outages.judge import MOST_TRIES, PATIENCE, judge, judge_steady
from proof.outages.life import live
from proof.outages.world import draw, meddled, steady

SAMPLE = range(1, 25)
# Retention deletes the success that a bad task is judged by; deploys use up a letter's tries;
# bugs use up the probes of an open breaker.
CORNERS = (85, 5055, 9551)
# Handlers share an outage; an error returns beside a bad task; a database restarts; an error
# changes in a pause, and never ends.
ON_CALL = (25, 34, 46, 65, 67, 74, 9095, 11086)
MEDDLED = range(6)
BUSY = {"tasks": 1500, "hours": 5, "batch": 10}


@pytest.fixture(scope="module")
def databases(server_dsn):
    with closing(Databases(server_dsn)) as databases:
        yield databases


def assert_holds(world, databases, options=""):
    verdict = judge(live(world, databases))
    again = f"python -m proof.outages --seeds {world.seed} --trace {options}"
    assert not verdict.faults, f"{report.finding(world, verdict)}\nTo see each call: {again}"


@pytest.mark.parametrize("seed", [*SAMPLE, *CORNERS, *ON_CALL])
def test_an_outage_that_ends_needs_nobody(databases, seed):
    assert_holds(draw(seed), databases)


def test_the_end_of_one_error_counts_the_letters_of_the_error_before_it(databases):
    assert_holds(draw(75, is_plain=True), databases, "--plain")


def test_a_task_whose_refusal_changes_is_still_alone(databases):
    life = live(draw(8102), databases)

    [gone] = (job for job in life.world.jobs if job.fault)
    assert {call.error for call in life.calls[gone]} == {403, 404, 405}
    assert sum(call.is_extra for call in life.calls[gone]) <= MOST_TRIES


def test_the_delay_of_a_bad_task_does_not_hold_up_the_letters_with_its_error(databases):
    life = live(draw(8305), databases)

    good = [job for job in life.world.jobs if not job.fault]
    tries = sorted(c.second for job in good for c in life.calls[job] if c.error == 404)
    assert len(tries) > 20
    assert max(later - earlier for earlier, later in pairwise(tries)) < PATIENCE


@pytest.mark.thorough(reason="repeats: 300 worlds take twenty minutes")
@pytest.mark.parametrize("seed", range(SAMPLE.stop, 301))
def test_that_holds_in_many_more_worlds(databases, seed):
    assert_holds(draw(seed), databases)


def assert_final(world, databases):
    life = live(world, databases)

    assert life.deaths
    assert list(final.regrets(life)) == [], f"{world.story()}\n{report.trace(life)}"


@pytest.mark.parametrize("seed", MEDDLED)
def test_on_dead_is_final_whatever_people_do(databases, seed):
    assert_final(meddled(seed), databases)


@pytest.mark.thorough(reason="repeats: 100 worlds take minutes")
@pytest.mark.parametrize("seed", range(MEDDLED.stop, 100))
def test_on_dead_is_final_in_many_more_worlds(databases, seed):
    assert_final(meddled(seed), databases)


def test_the_sample_has_every_complication():
    worlds = [draw(seed) for seed in SAMPLE]
    for trait in ("is_guarded", "is_ragged", "is_strict", "upgrade_at", "redrive_at", "pause"):
        assert any(getattr(world, trait) for world in worlds), trait
    assert any(job.stumbles for world in worlds for job in world.jobs)


@pytest.mark.parametrize("lanes", [0, 1, 40, "each"])
def test_true_404s_in_a_busy_queue_cost_nothing(databases, lanes):
    life = live(steady(0, lanes, **BUSY), databases)

    assert sum(life.delivered_at(job) is None for job in life.world.jobs) == 15
    assert judge_steady(life) == []


@contextmanager
def with_fault(databases, function, right, wrong):
    with databases.empty() as db:
        [(sound,)] = db.execute("select pg_get_functiondef(%s::regproc)", [function])
        assert right in sound
        db.execute(sound.replace(right, wrong).encode(), prepare=False)
        try:
            yield
        finally:
            db.execute(sound.encode(), prepare=False)


@pytest.mark.parametrize(
    ("function", "right", "wrong", "world", "broken"),
    [
        pytest.param(
            "rdq._may_be_refusal",
            "rdq._failed_otherwise_first(attempt)",
            "false",
            draw(56),
            "delivered",
            id="a 400 ends any task",
        ),
        pytest.param(
            "rdq._send_probe",
            "not is_strict and (select min(d.due_at)",
            "(select min(d.due_at)",
            draw(108, is_plain=True),
            "delivered",
            id="a breaker keeps a strict head from its probe",
        ),
        pytest.param(
            "rdq._notify_state",
            "e.letters > 0",
            "false",
            draw(75),
            "true",
            id="an all-clear ignores other lanes",
        ),
    ],
)
def test_a_fault_that_is_put_back_is_found(databases, function, right, wrong, world, broken):
    with with_fault(databases, function, right, wrong):
        assert broken in judge(live(world, databases)).faults


def test_an_event_that_is_never_sent_is_missed(databases):
    with with_fault(databases, "rdq._send_held_events", "held <> '{}'", "false"):
        regrets = list(final.regrets(live(meddled(0), databases)))
    assert any("without an event" in regret for regret in regrets)
