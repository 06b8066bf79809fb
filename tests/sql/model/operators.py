"""What operators do."""

from dataclasses import replace
from datetime import timedelta
from typing import Any
from uuid import UUID

from hypothesis import strategies as st
from hypothesis.stateful import rule
from psycopg.types.json import Jsonb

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
  out_of_order => %s, keep_checkpoint => true)
"""
PREVIEW = "select matched, left_out from rdq.preview_run(%s, %s, %s)"
START = (
    "select run_id, state, matched, done, left_out from rdq.start_run(%s, %s, %s, max_tasks => %s)"
)
# How far its ticks have got is not promised, so the model asks. A slow start keeps what died again.
HELD_BY_REDRIVES = """
select t.task_id
from rdq.run r
cross join lateral (
  select p.task_id from rdq._pending(r.run_id) p
  union all
  select d.task_id from rdq.dead d
  where d.redrive_id = r.run_id and d.reason <> 'CANCELLED' and r.window_growth is not null
) t
where r.verb = 'redrive' and r.finished_at is null
"""
STATES = {None: None, "PENDING": ["waiting", "retrying"], "IN_FLIGHT": ["running"]}
SLOW_START = 10
"""How many tasks a redrive sends at first."""
ALL = 1000


def selection(**conditions: object) -> Jsonb:
    return Jsonb({key: value for key, value in conditions.items() if value is not None})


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
    def cancel_by_filter(self, queue: str, status: str | None, limit: int, dry_run: bool) -> None:
        matching = [
            task
            for task in self.model.tasks.values()
            if task.live and task.queue == queue and status in (None, task.status)
        ]
        request = ("cancel", selection(queue=queue, states=STATES[status]), Jsonb({}))
        if dry_run:
            assert self.database.rows(PREVIEW, *request) == [(len(matching), {})]
            return
        counts, now = self.first_step(*request, limit)
        seen = self.database.seen()
        # Which of them go first is not promised.
        cancelled = [task for task in matching if seen[task.id].status == "DEAD"]
        assert len(cancelled) == min(limit, len(matching))
        assert counts == [len(matching), len(cancelled), {}]
        for task in cancelled:
            self.model.cancel(task, now)

    def first_step(self, *request: object) -> tuple[list[Any], Window]:
        """Start a run, and cancel what it has left for ticks; return matched, done and left_out."""
        [(run_id, state, *counts)], now = self.database.timed(START, *request)
        assert (state == "DONE") == (counts[0] == counts[1])
        if state != "DONE":
            self.database.rows("select rdq.cancel_run(%s)", run_id)
        return counts, now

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
        is_too_early = give_up and task.first_start and give_up.low < task.first_start.low
        if is_too_early or (task.without_span and not give_up):
            assert self.database.refusal(REDRIVE, *parameters) == "RD002"
            return
        target = to_queue or task.queue
        if self.model.out_of_order(task, target):
            assert self.database.refusal(REDRIVE, *parameters) == "RD004"
            parameters = (*parameters[:-1], True)
        if self.model.is_duplicate(task, target, Window(start, start), to_handler):
            assert self.database.refusal(REDRIVE, *parameters) == "RD008"
        else:
            [(status, due_at, life)], now = self.database.timed(REDRIVE, *parameters)
            self.live_again(task, now, give_up, to_queue)
            task.handler = to_handler or task.handler
            assert (status, life) == ("PENDING", task.life)
            now.or_later(task.first_start).found(due_at)
            if give_up:
                task.first_start, task.span = Window(due_at, due_at), give_up.low - due_at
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
        slow_start=st.sampled_from([False, False, True]),
        limit=st.sampled_from([ALL, ALL, 1, 2]),
        purge=st.sampled_from([0, 0, 0, 1, 2]),
        to_queue=st.sampled_from([None, None, *QUEUES]),
    )
    def act_on_many(
        self,
        queue: str,
        reason: str | None,
        dry_run: bool,
        slow_start: bool,
        limit: int,
        purge: int,
        to_queue: str | None,
    ) -> None:
        def matching() -> list[Task]:
            dead = self.model.with_status("DEAD", [queue])
            return [task for task in dead if reason in (None, task.dead_reason)]

        # Some purges come right after a redrive that has left letters to the ticks.
        if not purge or limit < ALL:
            letters = [task for task in matching() if reason or task.dead_reason != "CANCELLED"]
            self.redrive_by_filter(letters, queue, reason, slow_start, limit, dry_run, to_queue)
        if purge:
            self.purge_by_filter(matching(), queue, reason, purge, dry_run)

    def redrive_by_filter(
        self,
        matching: list[Task],
        queue: str,
        reason: str | None,
        slow_start: bool,
        limit: int,
        dry_run: bool,
        to_queue: str | None,
    ) -> None:
        start = Window(*[self.database.now()] * 2)
        expired = sum(task.has_expired(start) for task in matching)
        matching = [task for task in matching if not task.has_expired(start)]
        # Ticks send what the first step leaves, and the model expects it where it came from.
        paused = self.model.queues[queue].paused
        later = slow_start or limit < ALL or paused
        to_queue = None if later or self.model.queues[to_queue or queue].paused else to_queue
        target = to_queue or queue
        request = ("redrive", selection(queue=queue, dead_reason=reason, states="dead"))
        options = {"slow_start": slow_start, "to_queue": to_queue}
        call, rest = (PREVIEW, ()) if dry_run else (START, (limit,))
        if any(self.model.out_of_order(task, target) for task in matching):
            assert self.database.refusal(call, *request, Jsonb(options), *rest) == "RD004"
            options["out_of_order"] = True
        [row], now = self.database.timed(call, *request, Jsonb(options), *rest)
        if dry_run:
            assert row == (len(matching), {"expired": expired} if expired else {})
        else:
            most = (SLOW_START if slow_start else limit) if later else None
            self.check_redrive(row, matching, target, now, 0 if paused else most)

    def check_redrive(
        self, row: tuple[Any, ...], letters: list[Task], target: str, now: Window, most: int | None
    ) -> None:
        """Check the first step of a redrive, which sends all that it can unless there is `most`."""
        run_id, _, matched, done, _ = row
        [(skipped,)] = self.database.rows("select skipped from rdq.runs where run_id = %s", run_id)
        if most is None:
            sent = self.send_back(letters, target, now)
            assert skipped == len(letters) - len(sent)
        else:
            sent = self.send_back(self.pending(letters), target, now)
            rest = [task for task in letters if task not in sent]
            self.model.redrives.append({task.id: task.life for task in rest})
            assert sum(bool(task.due and task.due.low <= now.high) for task in sent) <= most
            assert skipped <= sum(self.is_refused(task, now) for task in rest)
        assert done == len(sent)
        assert 0 <= matched - len(letters) <= self.take_along(sent)

    def is_refused(self, letter: Task, now: Window) -> bool:
        """Whether a redrive into its own queue skips a letter."""
        return letter.without_span or self.model.is_duplicate(letter, letter.queue, now)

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

    def purge_by_filter(
        self, matching: list[Task], queue: str, reason: str | None, limit: int, dry_run: bool
    ) -> None:
        request = ("purge", selection(queue=queue, dead_reason=reason), Jsonb({}))
        spared = self.yet_to_be_sent(matching)
        left_out = {"redriving": len(spared)} if spared else {}
        free = [task for task in matching if task not in spared]
        if dry_run:
            assert self.database.rows(PREVIEW, *request) == [(len(free), left_out)]
            return
        purged = sorted(free, key=lambda task: (task.ended and task.ended.low, task.id))[:limit]
        counts, _ = self.first_step(*request, limit)
        for task in purged:
            del self.model.tasks[task.id]
        assert counts == [len(free), len(purged), left_out]

    def yet_to_be_sent(self, letters: list[Task]) -> list[Task]:
        """Return those that an unfinished redrive holds, or that are parked behind such a one."""
        held = {task_id for (task_id,) in self.database.rows(HELD_BY_REDRIVES)}

        def follows_a_held_one(letter: Task) -> bool:
            lane = [
                t for t in self.model.in_lane(letter.queue, letter.lane) if self.model.blocks(t)
            ]
            is_parked = letter.dead_reason == "BEHIND" and letter in lane
            return is_parked and any(task.id in held for task in lane[: lane.index(letter)])

        return [task for task in letters if task.id in held or follows_a_held_one(task)]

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
