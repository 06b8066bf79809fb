"""What operators do."""

from dataclasses import replace
from datetime import timedelta
from typing import Any
from uuid import UUID

from hypothesis import strategies as st
from hypothesis.stateful import rule

from tests.sql.model.model import DAY, Task, Window
from tests.sql.model.world import MINUTE, PICK, QUEUES, World

QUEUE = st.sampled_from(list(QUEUES))
REASON = st.sampled_from([None, None, "PERMANENT", "EXHAUSTED", "CANCELLED"])
CHANGES = st.fixed_dictionaries(
    {},
    optional={
        "max_attempts": st.sampled_from([1, 2, 6]),
        "ambiguous_attempts": st.integers(1, 3),
        "vanish_limit": st.integers(1, 3),
        "max_releases": st.integers(0, 2),
        "keep_dead": st.sampled_from([None, 2 * DAY]),
        "paused": st.sampled_from([False, False, True]),
    },
)
REDRIVE = """
select * from rdq.redrive(%s, give_up_at => %s, to_queue => %s, to_handler => %s,
  out_of_order => %s)
"""
REDRIVE_WHERE = """
select matched, sent, skipped
from rdq.redrive_where(%s, dead_reason => %s, canary => %s, dry_run => %s, to_queue => %s,
  out_of_order => %s)
"""
CANCEL_WHERE = "select * from rdq.cancel_where(%s, status => %s, max_tasks => %s, dry_run => %s)"
PURGE_WHERE = "select * from rdq.purge_where(%s, dead_reason => %s, max_tasks => %s, dry_run => %s)"


class Operators(World):
    @rule(
        pick=PICK,
        status=st.sampled_from(["PENDING", "IN_FLIGHT", "DEAD", "SUCCEEDED"]),
        purge=st.sampled_from([False, False, True]),
    )
    def act_on_one(self, pick: int, status: str, purge: bool) -> None:
        act = self.purge if purge else self.cancel
        act(self.a_task(pick, status))

    def cancel(self, task_id: UUID) -> None:
        task = self.model.tasks.get(task_id)
        query = "select rdq.cancel(%s, 'test')"
        if task is None or not task.live:
            assert self.database.refusal(query, task_id) == ("RD004" if task else "RD003")
            return
        _, now = self.database.timed(query, task_id)
        self.model.cancel(task, now)

    @rule(
        queue=QUEUE,
        status=st.sampled_from([None, "PENDING", "IN_FLIGHT"]),
        limit=st.sampled_from([1, 2, 100]),
        dry_run=st.sampled_from([False, False, True]),
    )
    def cancel_where(self, queue: str, status: str | None, limit: int, dry_run: bool) -> None:
        matching = [
            task
            for task in self.model.tasks.values()
            if task.live and task.queue == queue and status in (None, task.status)
        ]
        [counts], now = self.database.timed(CANCEL_WHERE, queue, status, limit, dry_run)
        seen = self.database.seen()
        # Which of them go first is not promised.
        cancelled = [task for task in matching if seen[task.id].status == "DEAD"]
        assert len(cancelled) == (0 if dry_run else min(limit, len(matching)))
        assert counts == (len(cancelled), len(matching) - len(cancelled))
        for task in cancelled:
            self.model.cancel(task, now)

    @rule(
        pick=PICK,
        give_up_in=st.sampled_from([None, None, 5 * MINUTE]),
        to_queue=st.sampled_from([None, None, *QUEUES]),
    )
    def redrive(self, pick: int, give_up_in: timedelta | None, to_queue: str | None) -> None:
        task_id = self.a_task(pick, "DEAD")
        task = self.model.tasks.get(task_id)
        start = self.database.now()
        give_up = Window(start, start) + give_up_in if give_up_in else None
        to_handler = to_queue and "sent"
        parameters = (task_id, give_up and give_up.low, to_queue, to_handler, False)
        if task is None or task.status != "DEAD":
            refusal = self.database.refusal(REDRIVE, *parameters)
            assert refusal == ("RD004" if task else "RD003")
            return
        if task.without_span and not give_up:
            assert self.database.refusal(REDRIVE, *parameters) == "RD002"
            return
        target = to_queue or task.queue
        if self.model.out_of_order(task, target):
            assert self.database.refusal(REDRIVE, *parameters) == "RD004"
            parameters = (*parameters[:-1], True)
        if self.model.is_duplicate(task, target, Window(start, start)):
            assert self.database.refusal(REDRIVE, *parameters) == "RD008"
        else:
            [(status, due_at, life)], now = self.database.timed(REDRIVE, *parameters)
            self.live_again(task, now, give_up, to_queue)
            assert (status, life) == ("PENDING", task.life)
            assert now.low <= due_at <= now.high
            self.take_along([task])

    def take_along(self, sent: list[Task]) -> int:
        """Note the parked letters that may follow redriven tasks, and count them."""
        if parked := self.model.parked_behind(sent):
            self.model.redrives.append(parked)
        return len(parked)

    def purge(self, task_id: UUID) -> None:
        task = self.model.tasks.get(task_id)
        query = "select rdq.purge(%s)"
        if task is None or task.live:
            assert self.database.refusal(query, task_id) == ("RD004" if task else "RD003")
            return
        self.database.rows(query, task_id)
        del self.model.tasks[task_id]

    @rule(
        queue=QUEUE,
        reason=REASON,
        dry_run=st.booleans(),
        canary=st.sampled_from([0, 0, 1, 2]),
        purge=st.sampled_from([0, 0, 0, 1, 2]),
        to_queue=st.sampled_from([None, None, *QUEUES]),
    )
    def act_on_many(
        self,
        queue: str,
        reason: str | None,
        dry_run: bool,
        canary: int,
        purge: int,
        to_queue: str | None,
    ) -> None:
        dead = self.model.with_status("DEAD", [queue])
        matching = [task for task in dead if reason in (None, task.dead_reason)]
        if purge:
            self.purge_where(matching, queue, reason, purge, dry_run)
        else:
            matching = [task for task in matching if reason or task.dead_reason != "CANCELLED"]
            self.redrive_where(matching, queue, reason, canary, dry_run, to_queue)

    def redrive_where(
        self,
        matching: list[Task],
        queue: str,
        reason: str | None,
        canary: int,
        dry_run: bool,
        to_queue: str | None,
    ) -> None:
        # After a canary, and for a paused queue, ticks send the rest, to where it came from.
        later = bool(canary) or self.model.queues[queue].paused
        to_queue = None if later or self.model.queues[to_queue or queue].paused else to_queue
        target = to_queue or queue
        parameters = (queue, reason, canary, dry_run, to_queue)
        if out_of_order := any(self.model.out_of_order(task, target) for task in matching):
            assert self.database.refusal(REDRIVE_WHERE, *parameters, False) == "RD004"
        [counts], now = self.database.timed(REDRIVE_WHERE, *parameters, out_of_order)
        if dry_run:
            assert counts == (len(matching), 0, 0)
            return
        if later:
            sent = self.send_back(self.pending(matching), queue, now)
            assert len(sent) <= canary
            self.model.redrives.append({t.id: t.life for t in matching if t not in sent})
            # If no task can get a deadline there is no canary, and all are skipped at once.
            hopeless = all(task.without_span for task in matching)
            skipped = len(matching) if hopeless and not self.model.queues[queue].paused else 0
            # The search for a canary also skips each letter that it meets whose key is held.
            rest = [task for task in matching if canary and task not in sent]
            duplicates = sum(self.model.is_duplicate(task, queue, now) for task in rest)
        else:
            sent = self.send_back(matching, target, now)
            skipped, duplicates = len(matching) - len(sent), 0
        assert counts[1] == len(sent)
        assert skipped <= counts[2] <= skipped + duplicates
        assert 0 <= counts[0] - len(matching) <= self.take_along(sent)

    def pending(self, tasks: list[Task]) -> list[Task]:
        seen = self.database.seen()
        return [task for task in tasks if seen[task.id].status == "PENDING"]

    def send_back(self, letters: list[Task], target: str, now: Window) -> list[Task]:
        """Check that a redrive sent all of these that it could, and return those."""
        possible = [task for task in letters if not task.without_span]
        # A filter takes a withdrawn letter only as CANCELLED, and so none that is in doubt.
        possible = [t for t in possible if not t.withdrawn or t.dead_reason == "CANCELLED"]
        sent = self.pending(possible)
        for task in sent:
            assert not self.model.is_duplicate(task, target, now)
            self.live_again(task, now, to_queue=target)
        # A live task has the key of each of the others, perhaps one that was sent just now.
        assert all(task in sent or self.model.is_duplicate(task, target, now) for task in possible)
        return sent

    def purge_where(
        self, matching: list[Task], queue: str, reason: str | None, limit: int, dry_run: bool
    ) -> None:
        oldest = sorted(matching, key=lambda task: (task.ended and task.ended.low, task.id))
        purged = [] if dry_run else oldest[:limit]
        counts = self.database.rows(PURGE_WHERE, queue, reason, limit, dry_run)
        for task in purged:
            del self.model.tasks[task.id]
        assert counts == [(len(purged), len(matching) - len(purged))]

    @rule(queue=QUEUE, changes=CHANGES)
    def alter_queue(self, queue: str, changes: dict[str, Any]) -> None:
        stored = {key: value for key, value in changes.items() if key != "paused"}
        if keep := stored.get("keep_dead"):
            stored["keep_dead"] = keep.total_seconds()
        self.database.configure(queue, stored)
        if "paused" in changes:
            call = "pause" if changes["paused"] else "resume"
            self.database.rows(f"select rdq.{call}_queue(%s)", queue)
        for task in self.model.with_status("DEAD", [queue]):
            task.passed = not self.model.blocks(task)
        self.model.queues[queue] = replace(self.model.queues[queue], **changes)
