"""A task ends where the model says, rdq has foretold that, and 0.7.0 was never more patient."""

from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import asdict, replace
from itertools import islice, repeat

import pytest

from proof.outages.databases import Databases
from tests.conftest import Connection
from tests.sql.patience.draws import VALUES, Draw, Save, Step, draw, steps
from tests.sql.patience.model import ALWAYS_ALLOWED, MAX_SNOOZES, End, Life, Policy
from tests.sql.patience.seeds import seeds, telling
from tests.sql.patience.stage import FAILURES, Stage

pytestmark = pytest.mark.slow

RELEASE_0_7_0 = "75b5c95c"
"""The last release in which neither progress nor a busy service earns an attempt."""
HANDLERS = 7
SETTINGS = {*VALUES, "max_releases"}
RECOVERED_CALLS = 10
"""Recovery goes on for days, so its stories are cut off."""


@pytest.fixture(scope="module")
def old_db(server_dsn: str) -> Iterator[Connection]:
    with closing(Databases(server_dsn, RELEASE_0_7_0)) as databases, databases.empty() as session:
        yield session


def check(stage: Stage, life: Life) -> None:
    """Compare what the database shows of a task that does not run with the model."""
    task, why = stage.task(), stage.why()
    assert (task.status, task.dead_reason, task.attempt_count, task.max_attempts) == (
        "DEAD" if life.dead_reason else "PENDING",
        life.dead_reason,
        life.attempt_count,
        life.policy.max_attempts,
    )
    [reason] = [row for row in why if row.code in ("backoff", "ready", "dead")]
    budget = reason.detail["budget"]
    assert budget["attempt_count"] == life.attempt_count
    assert budget["life_attempts"] == life.attempts
    has_stopped = stage.checkpoints.get(stage.id) is not None and not life.progress_counts
    assert ("progress has stopped counting" in reason.summary) == has_stopped
    if life.dead_reason:
        assert reason.detail["dead_reason"] == life.dead_reason
        return
    assert task.wait == life.wait
    assert (task.attempt_limit, task.limit_reason) == life.foretell()
    assert (budget["attempt_limit"], budget["limit_reason"]) == life.foretell()
    if "attempts_left" in budget:
        assert budget["attempts_left"] == task.attempt_limit - task.attempt_count
    if life.last_end == End.SNOOZE:
        snooze = reason.detail["snooze"]
        assert (snooze["count"], snooze["left"]) == (life.total["snoozes"], life.snoozes_left)


def check_with_and_without_cache(stage: Stage, life: Life) -> None:
    check(stage, life)
    if stage.rows("select from rdq.tally"):
        with stage.db.transaction(force_rollback=True):
            stage.db.execute("delete from rdq.tally")
            check(stage, life)


def live(stage: Stage, drawn: Draw, life: Life, script: Iterable[Step], is_first: bool) -> None:
    """Run a task beside the model, until it is dead or the script ends."""
    for step in script:
        check_with_and_without_cache(stage, life)
        if life.dead_reason:
            return
        assert life.total["runs"] + life.total["releases"] < life.policy.most_attempts
        if step.loses_cache:
            stage.db.execute("delete from rdq.tally")
        stage.skip(life.wait + 1)
        is_ahead = step.is_ahead and stage.claim("claim_ahead")
        # Where a queue's own values forbid it, no handler is asked.
        if is_ahead or (step.is_ahead and Policy(**drawn.queue).lets_wait):
            assert is_ahead == (is_first and life.may_wait)
        assert is_ahead or stage.claim()
        assert stage.claimed.attempt_count == life.attempt_count + 1

        has_progress = stage.save(step)
        assert stage.may_resend() == life.may_resend()
        stage.end(step.end)
        life.end(step.end, has_progress)
        if is_ahead and step.end == End.CRASH:
            life.wait = 0
    check_with_and_without_cache(stage, life)


def follow(db: Connection, drawn: Draw, *scripts: Iterable[Step]) -> Life:
    """Run a task through a life for each script, and return the last."""
    with telling(drawn):
        stage = Stage(db, drawn)
    life = Life(drawn.policy_at_submit)
    if drawn.submitted:
        life.begin_with(drawn.submitted)
    life.policy = drawn.policy
    with telling(drawn, drawn.policy, stage.played):
        if not life.dead_reason:
            life.meet_a_claim()
            if life.dead_reason:
                stage.skip(life.wait + 1)
                assert not stage.claim("claim_ahead")
                assert not stage.claim()
        for number, script in enumerate(scripts):
            if number:
                stage.redrive()
                life = Life(drawn.policy)
            live(stage, drawn, life, script, is_first=not number)
    return life


@seeds(quick=40, thorough=600)
def test_a_task_ends_where_the_model_says_and_as_foretold(db: Connection, seeds: range) -> None:
    for seed in seeds:
        with telling(f"seed {seed}"):
            follow(db, draw(seed), *(steps(seed, life) for life in range(1 + (seed % 3 == 0))))


@pytest.mark.parametrize(
    "drawn",
    [
        Draw({"ambiguous_attempts": 1}),
        Draw({"ambiguous_attempts": 1, "vanish_limit": 1}, code={"ambiguous_attempts": 9}),
        Draw({"vanish_limit": 1}, code={"vanish_limit": 9}),
        Draw({"ambiguous_attempts": 4}, submitted=End.BUSY),
        Draw(code={"ambiguous_attempts": 1}, submitted=End.AMBIGUOUS, declares_late=True),
        Draw(code={"ambiguous_attempts": 1}, submitted=End.BUSY, declares_late=True),
        Draw(code={"ladder": [*range(10, 110, 10)]}),
        Draw(code={"ladder": [*range(10, 110, 10)]}, setting={"backoff_base": 7200}),
    ],
)
def test_the_model_holds_for_settings_that_few_seeds_draw(db: Connection, drawn: Draw) -> None:
    ends = [End.TRANSIENT, End.CRASH, End.CRASH, End.BUSY, End.AMBIGUOUS, End.RELEASE]
    follow(db, drawn, [Step(end, Save.NEW) for end in ends])


def test_only_a_checkpoint_that_ends_otherwise_than_it_began_is_progress(db: Connection) -> None:
    saves = [save for other in Save for save in (Save.NEW, other, other)]
    follow(db, Draw(), [Step(End.TRANSIENT, save) for save in saves])


@pytest.mark.parametrize(
    ("queue", "end", "attempts", "reason"),
    [
        ({"max_attempts": 4}, End.BUSY, 1000 + 3, "EXHAUSTED"),
        ({}, End.AMBIGUOUS, 1000 + 4, "AMBIGUOUS"),
        ({"max_attempts": 200, "ambiguous_attempts": 5}, End.AMBIGUOUS, 1000 + 4, "AMBIGUOUS"),
        ({"vanish_limit": 4}, End.CRASH, 9 * 4 + 3, "VANISHED"),
        ({"max_attempts": 2, "max_releases": 1}, End.RELEASE, 1000 + 2, "UNROUTABLE"),
    ],
)
def test_a_task_that_always_saves_something_new_ends_soon_after_the_bound_of_progress(
    db: Connection, queue: dict[str, int], end: End, attempts: int, reason: str
) -> None:
    drawn, step = Draw(queue), Step(end, Save.NEW)
    stage, life = Stage(db, drawn), Life(drawn.policy)
    live(stage, drawn, life, [step], is_first=True)
    copies = 0 if end == End.CRASH else ALWAYS_ALLOWED - 3
    stage.copy_first_attempt(copies)
    for _ in range(copies):
        life.end(end, has_progress=True)
    live(stage, drawn, life, repeat(step), is_first=True)
    assert (life.total["runs"] + life.total["releases"], life.dead_reason) == (attempts, reason)


@seeds(quick=3, thorough=100)
def test_tasks_that_are_claimed_and_reported_together_each_keep_their_own_policy(
    db: Connection, seeds: range
) -> None:
    for seed in seeds:
        stage = Stage(db, Draw(draw(seed).queue, submitted=End.PERMANENT))
        lives, scripts = {}, {}
        for number in range(HANDLERS * seed, HANDLERS * (seed + 1)):
            drawn = replace(draw(number), queue=draw(seed).queue, submitted=None)
            task_id = stage.add(f"h{number}", drawn)
            lives[task_id] = Life(drawn.policy)
            scripts[task_id] = (step for step in steps(number) if step.end in FAILURES)
        with telling(f"seed {seed}"):
            while alive := {task_id for task_id in lives if not lives[task_id].dead_reason}:
                stage.skip(max(life.wait for life in lives.values()) + 1)
                claims = stage.rows("select * from rdq.claim('{q}', 'w', %s)", HANDLERS)
                counts = {task_id: lives[task_id].attempt_count + 1 for task_id in alive}
                assert {claim.task_id: claim.attempt_count for claim in claims} == counts
                ends = []
                for claim in claims:
                    step = next(scripts[claim.task_id])
                    lives[claim.task_id].end(step.end, stage.save(step, claim))
                    ends.append(step.end)
                for task_id, dead_reason, wait in stage.fail(claims, ends):
                    life = lives[task_id]
                    assert dead_reason == life.dead_reason
                    assert dead_reason or wait == life.wait


def snooze(stage: Stage, life: Life, times: int, advances: bool) -> None:
    stage.snooze_often(times, advances)
    for _ in range(times):
        life.end(End.SNOOZE, advances)
    check_with_and_without_cache(stage, life)


def test_progress_restarts_the_snoozes_even_where_ambiguous_attempts_is_1(db: Connection) -> None:
    drawn = Draw({"ambiguous_attempts": 1})
    stage, life = Stage(db, drawn), Life(drawn.policy)
    script = [Step(End.SNOOZE)] * 3 + [Step(End.TRANSIENT, Save.NEW), Step(End.SNOOZE, Save.SAME)]
    live(stage, drawn, life, script, is_first=True)
    snooze(stage, life, MAX_SNOOZES - 1, advances=False)
    assert life.dead_reason is None
    snooze(stage, life, 1, advances=False)
    assert life.dead_reason == "EXHAUSTED"


def test_progress_stops_counting_after_nine_thousand_snoozes(db: Connection) -> None:
    stage, life = Stage(db, Draw()), Life(Policy())
    snooze(stage, life, 1, advances=True)
    copies = 9 * MAX_SNOOZES - 2
    stage.copy_first_attempt(copies)
    for _ in range(copies):
        life.end(End.SNOOZE, has_progress=True)
    for left in (MAX_SNOOZES - 1, MAX_SNOOZES - 2):
        snooze(stage, life, 1, advances=True)
        assert life.snoozes_left == left


@pytest.mark.thorough(reason="large: ten thousand snoozes")
def test_a_task_that_snoozes_with_a_new_checkpoint_each_time_ends(db: Connection) -> None:
    stage, life = Stage(db, Draw()), Life(Policy())
    for times in (9 * MAX_SNOOZES, 1, MAX_SNOOZES - 2, 1):
        snooze(stage, life, times, advances=True)
    assert life.dead_reason == "EXHAUSTED"


@seeds(quick=15, thorough=300)
def test_no_task_dies_after_fewer_attempts_than_in_0_7_0(
    db: Connection, old_db: Connection, seeds: range
) -> None:
    for seed in seeds:
        drawn = replace(draw(seed), code={}, setting={})
        if drawn.policy.runs_once:  # test_once.py has these
            continue
        before = Stage(old_db, drawn).play(steps(seed))
        with telling(f"seed {seed}", drawn, before):
            assert Stage(db, drawn).play(before) == before


@seeds(quick=8, thorough=200)
def test_recovery_treats_the_policy_of_a_handler_like_that_of_a_queue(
    db: Connection, seeds: range
) -> None:
    for seed in seeds:
        own = replace(draw(seed), declares_late=False)
        # An own value of 1 forbids repeats, and a low one does not cut the extra attempts' crashes.
        if own.policy.max_attempts < max(own.policy.vanish_limit, 2):
            continue
        settings = {key: value for key, value in asdict(own.policy).items() if key in SETTINGS}
        shared = Draw(settings, submitted=own.submitted)
        script = list(islice(steps(seed), RECOVERED_CALLS))
        stories = []
        for drawn in (own, shared):
            stage = Stage(db, drawn, recover=True)
            calls, task = stage.play_with_recovery(script), stage.task()
            stories.append((calls, task.status, task.dead_reason, task.attempt_count))
        with telling(f"seed {seed}", own, own.policy):
            assert stories[0] == stories[1]


ONE_ATTEMPT = {"max_attempts": 1}
TWO_ATTEMPTS = {"max_attempts": 2, "backoff_base": 0}


@pytest.mark.parametrize(
    ("drawn", "ends", "is_sent"),
    [
        (Draw(TWO_ATTEMPTS), [End.TRANSIENT, End.CRASH], True),
        (Draw(TWO_ATTEMPTS), [End.AMBIGUOUS, End.CRASH], True),
        (Draw(TWO_ATTEMPTS), [End.CRASH, End.CRASH], False),
        (Draw(TWO_ATTEMPTS, code={"vanish_limit": 1}), [End.TRANSIENT, End.CRASH], False),
        (Draw(TWO_ATTEMPTS, code={"ambiguous_attempts": 1}), [End.TRANSIENT, End.CRASH], False),
        (Draw(ONE_ATTEMPT), [End.AMBIGUOUS], True),
        (Draw(task=ONE_ATTEMPT), [End.TRANSIENT], True),
        (Draw(task=ONE_ATTEMPT), [End.AMBIGUOUS], False),
        (Draw(task=ONE_ATTEMPT), [End.TRANSIENT, End.AMBIGUOUS], False),
        (Draw(task=ONE_ATTEMPT), [End.TRANSIENT, End.BUSY], False),
        (Draw(task=ONE_ATTEMPT), [End.TRANSIENT, End.CRASH], False),
        (Draw(code=ONE_ATTEMPT), [End.BUSY], False),
        (Draw(setting=ONE_ATTEMPT), [End.AMBIGUOUS], False),
        (Draw(ONE_ATTEMPT, task=ONE_ATTEMPT), [End.AMBIGUOUS], False),
        (Draw(code=ONE_ATTEMPT, task={"max_attempts": 2}), [End.AMBIGUOUS] * 2, True),
    ],
    ids=lambda value: "-".join(value) if isinstance(value, list) else None,
)
def test_recovery_sends_a_letter_unless_it_kills_workers_or_its_policy_forbids_a_repeat(
    db: Connection, drawn: Draw, ends: list[End], is_sent: bool
) -> None:
    script = [Step(end) for end in [*ends, End.TRANSIENT]]
    calls = Stage(db, drawn, recover=True).play_with_recovery(script)
    assert calls == (script if is_sent else script[:-1])


@pytest.mark.parametrize(("save", "extra_attempts"), [(Save.SAME, 2), (Save.NEW, 5)])
def test_progress_in_extra_attempts_restarts_the_vanishes_within_the_bound_and_not_the_budget(
    db: Connection, save: Save, extra_attempts: int
) -> None:
    drawn = Draw({"max_attempts": 3, "vanish_limit": 2, "backoff_base": 0})
    stage = Stage(db, drawn, recover={"every": 10})
    # Four expired leases are left of nine times vanish_limit.
    own = [Step(End.CRASH, Save.NEW)] * (9 * 2 - 4) + [Step(End.TRANSIENT)] * 2
    calls = stage.play_with_recovery(own + [Step(End.CRASH, save)] * RECOVERED_CALLS)
    assert len(calls) == len(own) + extra_attempts
    assert (stage.task().dead_reason, stage.task().attempt_count) == ("VANISHED", 3)
