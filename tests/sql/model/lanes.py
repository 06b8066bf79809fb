"""What producers, workers and operators do where there are lanes."""

from datetime import timedelta
from typing import Any

from hypothesis import strategies as st
from hypothesis.stateful import initialize, invariant, rule
from psycopg.types.json import Jsonb

from tests.sql.model.model import BURST, DAY, Window
from tests.sql.model.operators import ALL, START, Operators, selection
from tests.sql.model.producers import QUEUE, Producers
from tests.sql.model.resuming import Resuming
from tests.sql.model.world import MINUTE, PICK, QUEUES

LANE = st.sampled_from(["a", "a", "slow"])
PERIOD = timedelta(seconds=200)
FOR_EVER = 10_000 * DAY
LIMIT = st.sampled_from([1, 2, None])
FLOW: dict[str, st.SearchStrategy[object]] = {
    "max_running": st.sampled_from([None, None, 2, 3]),
    "lane_max_running": LIMIT,
    "lane_quantum": st.integers(1, 2),
    "lane_order": st.sampled_from(["strict", "free"]),
    "lane_on_dead": st.sampled_from(["park", "block", "skip"]),
}
SET_LANE = "select rdq.set_lane(%s, %s, %s)"
READY = "select d.task_id from rdq.due d, rdq.why_waiting(d.task_id) w where w.cause = 'ready'"


class Lanes(Producers, Resuming, Operators):
    lanes = ("a", "slow", "a", None)

    @initialize(orders=st.lists(st.fixed_dictionaries(FLOW), min_size=2, max_size=2))
    def begin_with_tasks(self, orders: list[dict[str, Any]]) -> None:
        self.begin()
        rate = Jsonb({"per_second": 1 / PERIOD.total_seconds(), "burst": BURST})
        for queue, settings in zip(QUEUES, orders, strict=True):
            self.alter_queue(queue, settings)
            self.database.rows(SET_LANE, queue, "slow", rate)
            self.model.lanes[queue, "slow"].period = PERIOD
            self.submit_several(queue, list(range(6)))

    @invariant()
    def why_waiting_knows_what_may_start(self) -> None:
        rows, now = self.database.timed(READY)
        assert {row[0] for row in rows} == {
            task.id
            for queue in filter(self.model.room_in_queue, QUEUES)
            for task in self.model.ready(queue, now)
            if self.model.in_turn(task)
            and self.model.room_in_lane(queue, task.lane, now)
            and not self.model.key_is_in_use(task)
        }

    @rule(queue=QUEUE, picks=st.lists(PICK, min_size=2, max_size=4))
    def submit_several(self, queue: str, picks: list[int]) -> None:
        for pick in picks:
            self.submit(queue, pick, {0: "a", 1: "b"}.get(pick % 5))

    @rule(pick=PICK)
    def cancel_and_submit_again(self, pick: int) -> None:
        """Give the keys of running tasks other holders, which claims have to put back."""
        for claim in self.held() or self.hold(4):
            task = self.model.tasks[claim.task_id]
            if task.key:
                self.cancel(task.id)
                self.submit(task.queue, pick, task.key)

    @rule()
    def claim_everything(self) -> None:
        """Use up all turns, so that a call which then fails to leave one strands its lane."""
        while self.claim(list(QUEUES), 50):
            self.each_task_is_as_the_model_says()
        now = Window(*[self.database.now()] * 2)
        # Nothing is parked behind a head that a bulk redrive may still send.
        for queue in [] if self.model.redrives else filter(self.model.room_in_queue, QUEUES):
            assert not any(self.model.to_be_parked(t, now) for t in self.model.ready(queue, now))

    @rule(queue=QUEUE, changes=st.fixed_dictionaries({}, optional=FLOW))
    def alter_lanes(self, queue: str, changes: dict[str, Any]) -> None:
        self.alter_queue(queue, changes)

    @rule(queue=QUEUE, lane=LANE, limit=LIMIT, weight=LIMIT)
    def set_lane(self, queue: str, lane: str, limit: int | None, weight: int | None) -> None:
        self.database.rows(SET_LANE, queue, lane, Jsonb({"max_running": limit, "weight": weight}))
        self.model.lanes[queue, lane].max_running = limit

    @rule(queue=QUEUE, name=LANE, span=st.sampled_from([2 * MINUTE, FOR_EVER]))
    def pause_or_resume(self, queue: str, name: str, span: timedelta) -> None:
        lane = self.model.lanes[queue, name]
        now = Window(*[self.database.now()] * 2)
        if lane.paused(now):
            self.database.rows("select rdq.resume_lane(%s, %s)", queue, name)
            lane.paused_until = None
        else:
            until = None if span == FOR_EVER else now.low + span
            self.database.rows("select rdq.pause_lane(%s, %s, until => %s)", queue, name, until)
            lane.paused_until = now + span

    @rule(pick=PICK)
    def skip(self, pick: int) -> None:
        task_id = self.a_task(pick, "DEAD")
        task = self.model.tasks.get(task_id)
        refusal = self.database.refusal("select rdq.skip(%s)", task_id)
        if task and self.model.blocks(task):
            assert refusal is None
            task.passed = True
        else:
            assert refusal == ("RD004" if task else "RD003")

    @rule(queue=QUEUE, lane=LANE, out_of_order=st.booleans())
    def redrive_a_lane(self, queue: str, lane: str, out_of_order: bool) -> None:
        dead = [task for task in self.model.in_lane(queue, lane) if task.status == "DEAD"]
        dead = [task for task in dead if task.dead_reason != "CANCELLED"]
        start = Window(*[self.database.now()] * 2)
        expired = sum(task.has_expired(start) for task in dead)
        dead = [task for task in dead if not task.has_expired(start)]
        letters = [t for t in dead if out_of_order or not self.model.out_of_order(t, queue)]
        options = Jsonb({"slow_start": False, "out_of_order": out_of_order})
        request = ("redrive", selection(queue=queue, lane=lane, states="dead"), options, ALL)
        if dead and not letters:
            assert self.database.refusal(START, *request) == "RD004"
            return
        [row], now = self.database.timed(START, *request)
        passed = len(dead) - len(letters)
        left_out = {"out_of_order": passed, "expired": expired}
        assert row[-1] == {reason: count for reason, count in left_out.items() if count}
        self.check_redrive(row, letters, queue, now, 0 if self.model.queues[queue].paused else None)
