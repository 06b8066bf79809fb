"""What producers do."""

from datetime import timedelta
from typing import Any
from uuid import UUID

from hypothesis import strategies as st
from hypothesis.stateful import initialize, rule
from psycopg.types.json import Jsonb

from tests.sql.model.model import DAY, Attempt, Task, Window
from tests.sql.model.world import MINUTE, PICK, QUEUES, World, asked_for

SUBMIT = """
select rdq.submit(%s, 'h', 'payload'::text, task_id => %s, dedupe_key => %s, error => %s,
  give_up_at => %s, run_at => %s, max_attempts => %s, lane => %s)
"""
KNOWN = "select rdq.submit(%s, 'h', %s::text, dedupe_key => 'a', task_id => %s)"


QUEUE = st.sampled_from(list(QUEUES))
ORDERS = st.fixed_dictionaries(
    {
        "queue": QUEUE,
        "key": st.sampled_from([None, None, "a", "b"]),
        "error": st.sampled_from(
            [None, None, None, None, {}, {"class": "TRANSIENT", "retry_after": 300}]
            + [{"class": name} for name in ("TRANSIENT", "PERMANENT", "AMBIGUOUS")]
        ),
        "give_up_in": st.sampled_from([None, None, None, 3 * MINUTE, DAY, -MINUTE]),
        "run_in": st.sampled_from([None, None, None, 2 * MINUTE]),
        "max_attempts": st.sampled_from([None, None, None, 1, 2]),
        "pick": PICK,
    }
)


class Producers(World):
    @initialize(orders=st.lists(ORDERS, min_size=2, max_size=5))
    def begin_with_tasks(self, orders: list[dict[str, Any]]) -> None:
        self.begin()
        for order in orders:
            self.submit(**order)

    @rule(order=ORDERS, again=st.one_of(st.none(), st.none(), PICK))
    def submit_another(self, order: dict[str, Any], again: int | None) -> None:
        if again is None:
            self.submit(**order)
        else:
            self.submit_a_known_id(self.a_task(again, "DEAD"))

    @rule(order=ORDERS, replaces=st.booleans())
    def withdraw(self, order: dict[str, Any], replaces: bool) -> None:
        queue, key = order["queue"], order["key"] or "a"
        [answer], now = self.database.timed("select * from rdq.withdraw(%s, %s)", queue, key)
        assert answer == self.model.withdraw(queue, key, now)
        if replaces:
            self.submit(**{**order, "key": key})

    def submit(
        self,
        queue: str,
        pick: int,
        key: str | None = None,
        error: dict[str, Any] | None = None,
        give_up_in: timedelta | None = None,
        run_in: timedelta | None = None,
        max_attempts: int | None = None,
    ) -> None:
        lane = self.lanes[pick % len(self.lanes)]
        new_id = UUID(int=len(self.ids) + 1)
        self.ids.append(new_id)
        start = Window(*[self.database.now()] * 2)
        too_late = give_up_in is not None and give_up_in < timedelta()
        run_at = start + run_in if run_in and not too_late else None
        give_up = start + give_up_in if give_up_in else None
        [(task_id,)], now = self.database.timed(
            SUBMIT,
            queue,
            new_id,
            key,
            None if error is None else Jsonb(error),
            give_up and give_up.low,
            run_at and run_at.low,
            max_attempts,
            lane,
        )
        settings = self.model.queues[queue]
        error_class = None if error is None else error.get("class", "AMBIGUOUS")
        task = Task(task_id, queue, key, max_attempts, give_up, lane=lane, first_start=run_at)
        may_join = error_class != "AMBIGUOUS" or not task.runs_once(settings)
        if may_join and (holders := self.model.holders(queue, task, now)):
            assert task_id in [holder.id for holder in holders]
            return
        assert task_id == new_id
        if give_up is None and settings.give_up_after:
            task.give_up = now.or_later(run_at) + settings.give_up_after
        first_start = self.database.seen()[task_id].first_start
        task.first_start = Window(first_start, first_start)
        self.model.tasks[task_id] = task
        if error is None:
            task.wait(now.or_later(run_at))
        else:
            failure = Attempt(0, "FAILED", error_class, submitted=True)
            asked = asked_for(error, now, settings)
            task.conclude(failure, settings, now, asked.or_later(run_at) if asked else run_at)

    def submit_a_known_id(self, task_id: UUID) -> None:
        if task := self.model.tasks.get(task_id):
            for queue in QUEUES:
                if queue == task.queue:
                    assert self.database.rows(KNOWN, queue, "payload", task_id) == [(task_id,)]
                    assert self.database.refusal(KNOWN, queue, "other", task_id) == "RD011"
                else:
                    assert self.database.refusal(KNOWN, queue, "payload", task_id) == "RD005"
