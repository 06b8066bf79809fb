"""Two sessions in one lane: no limit is exceeded, no lane is forgotten, and nobody waits."""

from uuid import UUID

import pytest
from psycopg import Rollback
from psycopg.errors import SerializationFailure

from tests.sql.races.conftest import OpenSession
from tests.sql.races.sessions import Claim, Session, refused
from tests.sql.races.test_idle import at_once
from tests.support.waiting import wait_until

pytestmark = pytest.mark.keeps_sessions

LIMITS = pytest.mark.parametrize(
    "limit",
    [
        {"lane_max_running": 1},
        {"max_running": 1},
        {"lane_per_second": 0.001},
        {"lane_order": "strict"},
    ],
    ids=str,
)
OPENINGS = "select count(*) from rdq.audit where action = 'open_breaker'"


def submit(session: Session, count: int = 1) -> list[UUID]:
    """Submit tasks to the lane one by one. From the fifth on, a submit borrows a turn."""
    return [session.submit(lane="a") for _ in range(count)]


def claim_all(session: Session) -> list[Claim]:
    """Claim until no lane has a turn within the next second."""
    claims: list[Claim] = []

    def is_quiet() -> bool:
        claims.extend(session.claim(100))
        return not session.value("select rdq.next_due_at('{q}') < clock_timestamp() + '1 s'")

    wait_until(is_quiet)
    return claims


def ids(claims: list[Claim]) -> list[UUID]:
    return [claim.task_id for claim in claims]


def take_snapshot(session: Session, level: str = "repeatable read") -> None:
    session.execute(f"set transaction isolation level {level}")
    session.execute("select")


@LIMITS
@pytest.mark.parametrize("has_gate", [False, True])
def test_an_open_claim_counts_against_a_limit_and_gives_all_back_when_it_is_killed(
    first: Session, second: Session, limit: dict[str, object], has_gate: bool
) -> None:
    first.alter(**limit)
    if has_gate:
        first.execute("select rdq._create_gates('q', array[rdq._lane_id('q', 'a')])")
        first.execute("select rdq._create_gates('q', array[rdq._lane_id('q', '')])")
    tasks = submit(first, 2)
    first.execute("begin")
    assert ids(first.claim(10)) == tasks[:1]
    submit(second)
    with at_once():
        assert second.claim(10) == []
    second.execute("select pg_terminate_backend(%s)", first.pid)
    first.connection.close()
    assert ids(wait_until(lambda: second.claim(10))) == tasks[:1]


@pytest.mark.parametrize("limit", ["lane_max_running", "max_running"])
@pytest.mark.parametrize("running", [0, 1])
def test_a_claim_whose_snapshot_misses_a_lease_fails(
    first: Session, second: Session, open_session: OpenSession, limit: str, running: int
) -> None:
    first.alter(**{limit: running + 1})
    submit(first, running)
    claim_all(first)
    submit(first)
    with pytest.raises(SerializationFailure), first.transaction():  # noqa: PT012
        take_snapshot(first)
        # The other claim leaves the turn and the ticket alone, so only the gate can tell.
        with (holder := open_session()).transaction():
            holder.execute("select from rdq.turn, rdq.due for update")
            submit(second)
            second.claim_one()
        first.claim()


@pytest.mark.parametrize("has_gate", [False, True])
def test_a_claim_whose_snapshot_misses_an_earlier_head_fails(
    first: Session, second: Session, open_session: OpenSession, has_gate: bool
) -> None:
    first.alter(lane_order="strict")
    claim_all(first)
    if has_gate:
        first.execute("select rdq._create_gates('q', array[rdq._lane_id('q', 'a')])")
    second.execute("begin")
    [earlier] = submit(second)
    submit(first)
    with pytest.raises(SerializationFailure), first.transaction():  # noqa: PT012
        take_snapshot(first)
        with (holder := open_session()).transaction():
            holder.execute("select from rdq.turn for update")
            second.execute("commit")
            assert second.claim_one().task_id == earlier
        first.claim()


@pytest.mark.parametrize("has_gate", [False, True])
def test_an_earlier_head_that_appears_during_a_claim_waits_for_the_task_of_that_claim(
    first: Session, second: Session, has_gate: bool
) -> None:
    first.alter(lane_order="strict")
    claim_all(first)
    if has_gate:
        first.execute("select rdq._create_gates('q', array[rdq._lane_id('q', 'a')])")
    second.execute("begin")
    earlier = submit(second)
    submit(first)
    with first.transaction():
        running = first.claim_one()
        second.execute("commit")
        with at_once():
            assert second.claim() == []
    assert claim_all(second) == []
    first.complete(running)
    assert ids(claim_all(second)) == earlier


@pytest.mark.parametrize("level", ["repeatable read", "serializable"])
def test_a_claim_with_an_old_snapshot_does_not_use_up_a_borrowed_turn(
    first: Session, second: Session, level: str
) -> None:
    submit(second, 5)
    with first.transaction():
        take_snapshot(first, level)
        unseen = submit(second)
        assert len(first.claim(10)) == 5
        wait_until(lambda: not first.rows("select from rdq.turn where at > clock_timestamp()"))
        assert first.claim(10) == []
    first.execute(f"set default_transaction_isolation = '{level}'")
    assert ids(claim_all(first)) == unseen


@pytest.mark.parametrize("level", ["repeatable read", "serializable"])
@pytest.mark.parametrize("limit", [{"lane_max_running": 1}, {"lane_order": "strict"}], ids=str)
def test_a_claim_with_an_old_snapshot_does_not_use_up_the_turn_of_its_own_report(
    first: Session, second: Session, limit: dict[str, object], level: str
) -> None:
    first.alter(**limit)
    submit(first)
    running = claim_all(first)
    with first.transaction():
        take_snapshot(first, level)
        unseen = submit(second)
        assert claim_all(second) == []
        first.report(running)
        assert first.claim(10) == []
    assert ids(claim_all(second)) == unseen


@pytest.mark.parametrize(("before", "own"), [(0, 1), (0, 3), (0, 9), (9, 1)])
def test_an_idle_producer_delays_nobody_in_its_lane(
    first: Session, second: Session, before: int, own: int
) -> None:
    first.alter(lane_max_running=1)
    claim_all(first)
    tasks = submit(second, before)
    with first.transaction():
        late = submit(first, own)
        tasks += submit(second)
        for task in tasks:
            with first.transaction():
                late += submit(first)
            with at_once():
                claim = second.claim_one()
                assert claim.task_id == task
                assert second.complete(claim)
        assert second.claim() == []
    assert ids(claim_all(second)) == late[:1]


def test_a_long_claim_does_not_come_back_for_a_second_burst(first: Session) -> None:
    first.alter(lane_per_second=100, lane_burst=1)
    claim_all(first)
    first.submit_many([{"lane": str(number)} for number in range(300)] * 2)
    # A lane does get a second one if the server stalls for a whole period while it serves it.
    assert 300 <= len(first.claim(600)) < 450


def test_turns_stay_few_while_nobody_claims(first: Session, second: Session) -> None:
    with first.transaction():
        for number in range(50):
            submit(second)
            with first.transaction():
                submit(first)
                if number % 2:
                    raise Rollback
    assert first.value("select count(*) from rdq.turn") < 10
    assert len(claim_all(first)) == 75


@pytest.mark.parametrize(
    "change",
    [
        """alter_queue('q', '{"lane_max_running": 3}')""",
        """set_lane('q', 'a', '{"max_running": 3}')""",
    ],
)
def test_a_change_that_is_left_open_delays_nobody_and_wakes_lanes_that_it_never_saw(
    first: Session, second: Session, change: str
) -> None:
    first.alter(lane_max_running=1)
    with first.transaction():
        first.execute(f"select rdq.{change}")
        with at_once():
            submit(second, 4)
            assert len(second.claim(10)) == 1
    assert len(claim_all(second)) == 2


@pytest.mark.parametrize(
    ("rate", "go"),
    [(None, "resume_lane('q', 'a')"), (0.001, """alter_queue('q', '{"lane_per_second": null}')""")],
    ids=["pause", "rate"],
)
def test_a_block_that_ends_during_an_exchange_does_not_strand_its_retry(
    first: Session, second: Session, open_session: OpenSession, rate: float | None, go: str
) -> None:
    first.alter(lane_per_second=rate)
    tasks = submit(first)
    [claim] = claim_all(first)
    if rate is None:
        first.execute("select rdq.pause_lane('q', 'a')")
    with first.transaction():
        first.fail(claim)
        assert first.claim() == []
        going = second.start(second.execute, f"select rdq.{go}")
        going.wait_until_blocked_or_done()
        assert open_session().claim() == []
    going.result()
    assert ids(claim_all(first)) == tasks


def test_a_place_that_is_freed_while_a_claim_finds_the_lane_full_is_used(
    first: Session, second: Session
) -> None:
    first.alter(lane_max_running=1)
    submit(first)
    claim = first.claim_one()
    waiting = submit(first)
    with first.transaction():
        assert first.claim() == []
        with at_once():
            assert second.complete(claim)
            assert second.claim() == []
    assert ids(claim_all(second)) == waiting


def test_lanes_take_no_locks_that_a_stranger_could_hold_or_that_could_run_out(
    first: Session,
) -> None:
    first.alter(lane_max_running=1)
    locks = "select count(*) from pg_locks where pid = pg_backend_pid() and locktype = %s"
    with first.transaction():
        first.submit_many([{"lane": str(number)} for number in range(500)])
        assert len(first.report(first.claim(500))) == 500
        # That of the queue, for which nobody waits.
        assert first.value(locks, "advisory") == 1


@pytest.mark.parametrize("sample", [1, 2], ids=["each would open it", "neither sees enough"])
def test_two_reports_at_once_open_a_breaker_once(
    first: Session, second: Session, sample: int
) -> None:
    first.alter(breaker={"sample": sample, "cooldown": "1 hour"})
    submit(first, 3)
    one, other = first.claim(2)
    with first.transaction():
        first.fail(one)
        with at_once():
            second.fail(other)
    assert claim_all(second) == []
    assert first.value(OPENINGS) == 1


def test_a_retry_after_is_kept_while_a_claim_has_the_gate(first: Session, second: Session) -> None:
    first.alter(lane_max_running=9)
    submit(first, 3)
    claim = second.claim_one()
    with first.transaction():
        first.claim_one()
        with at_once():
            second.report([claim], [{"type": "http.429", "retry_after": 3600}])
            assert second.claim() == []
    assert claim_all(second) == []
    assert first.value("select open_until > now() + '59 min' from rdq.lanes")
    assert first.value(OPENINGS) == 0


@pytest.mark.parametrize("on_dead", ["block", "park"])
@pytest.mark.parametrize("act", ["redrive", "skip", "purge"])
def test_a_strict_lane_goes_on_only_when_the_act_on_its_dead_head_is_committed(
    first: Session, second: Session, on_dead: str, act: str
) -> None:
    first.alter(lane_order="strict", lane_on_dead=on_dead)
    head, follower = submit(first, 2)
    first.fail(first.claim_one(), "PERMANENT")
    with first.transaction():
        first.execute(f"select rdq.{act}(%s)", head)
        with at_once():
            assert second.claim() == []
    assert ids(claim_all(second)) == [head if act == "redrive" else follower]


def test_nothing_overtakes_a_head_whose_cancel_is_rolled_back(
    first: Session, second: Session
) -> None:
    first.alter(lane_order="strict", lane_on_dead="skip")
    head, _ = submit(first, 2)
    with first.transaction():
        first.cancel(head)
        with at_once():
            assert second.claim() == []
        raise Rollback
    assert ids(claim_all(second)) == [head]


def test_a_redrive_that_has_waited_for_a_skip_is_refused(first: Session, second: Session) -> None:
    first.alter(lane_order="strict")
    [head] = submit(first)
    first.cancel(head)
    with first.transaction():
        first.execute("select rdq.skip(%s)", head)
        acting = second.start(second.redrive, head)
        acting.wait_until_blocked_by(first)
    with refused("RD004"):
        acting.result()
    assert first.status(head) == "DEAD"


@pytest.mark.parametrize("selection", ['{"queue": "q"}', '{"queue": "q", "lane": "a"}'])
@pytest.mark.parametrize("claim_is_first", [True, False])
def test_tasks_follow_a_head_that_a_run_and_a_parking_claim_race_for(
    first: Session, second: Session, claim_is_first: bool, selection: str
) -> None:
    first.alter(lane_order="strict", lane_on_dead="park")
    tasks = submit(first, 3)
    first.fail(first.claim_one(), "PERMANENT")
    calls = [
        "select rdq.claim('{q}', 'w')",
        f"select rdq.start_run('redrive', '{selection}')",
    ]
    with first.transaction():
        first.execute(calls[not claim_is_first])
        second.execute(calls[claim_is_first])
    for task in tasks:
        first.tick()
        claims = claim_all(first)
        assert ids(claims) == [task]
        first.complete(*claims)


def test_a_task_that_an_exchange_has_missed_waits_and_comes_next(first, second):
    first.alter(lane_order="strict")
    claim_all(first)
    submit(first, 2)
    held = first.exchange(claim_all(first))
    second.execute("begin")
    earlier = submit(second)
    later = submit(first, 2)
    assert claim_all(first) == []
    with first.transaction():
        with at_once():
            held = first.exchange(held)
        assert ids(held) == later[:1]
        second.execute("commit")
        assert second.claim() == []
    assert claim_all(second) == []
    assert ids(first.exchange(held)) == earlier


@pytest.mark.parametrize("reports", ["together", "first one first", "last one first"])
def test_a_claim_from_before_the_strict_order_lets_no_exchange_skip_a_task(
    first: Session, second: Session, reports: str
) -> None:
    tasks = submit(first, 3)
    claimed = first.claim(3)
    with second.transaction():
        submit(second)
        late = second.claim()
        first.alter(lane_order="strict")
        first.release(claimed)
        submit(first)
        held = first.exchange(claim_all(first))
        assert ids(held) == tasks[1:2]
    batches = {
        "together": [held + late],
        "first one first": [held, late],
        "last one first": [late, held],
    }
    assert [task for batch in batches[reports] for task in ids(first.exchange(batch))] == tasks[2:]


@pytest.mark.parametrize("holds_gate", ["exchange", "claim"])
def test_a_task_that_arrives_while_its_lane_is_found_empty_is_not_forgotten(
    first: Session, second: Session, holds_gate: str
) -> None:
    first.alter(lane_order="strict")
    submit(first)
    [running] = claim_all(first)
    (holder := first if holds_gate == "exchange" else second).execute("begin")
    if holder is first:
        assert first.exchange([running]) == []
    tasks = submit(second)
    assert second.claim(10) == []
    if holder is second:
        with at_once():
            assert first.exchange([running]) == []
    holder.execute("commit")
    assert ids(claim_all(second)) == tasks


def test_claims_that_have_collided_divide_the_lanes_between_them(first, second):
    first.alter(lane_max_running=100)
    claim_all(first)
    fill = (
        "select rdq.submit('q', 'h', '', lane => mod(n, 20)::text) from generate_series(1, 200) n"
    )
    claim = "select distinct lane from rdq.claim('{q}', 'w', 40)"
    first.execute(fill)
    first.connection.execute(claim)
    with first.transaction():
        assert len([*first.connection.execute(claim)]) == 20
        second.execute(fill)
        assert second.claim(1000) == []
    half = {*first.connection.execute(claim)}
    others = {*second.connection.execute(claim.replace("40", "10"))}
    assert len(half) == len(others) == 10
    assert not half & others
