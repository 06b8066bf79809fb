"""Whatever happens in whichever order, recovery runs nothing that it must never take.

The test keeps its own account of each task. RDQ_TEST_SEEDS says how many seeds it plays.
"""

import os
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from random import Random
from uuid import UUID

import psycopg
import pytest
from psycopg.types.json import Jsonb

from tests.support.invariants import assert_conserved
from tests.support.passing import let_pass

pytestmark = pytest.mark.usefixtures("past_restart_grace")

WITHIN = 6 * 3600
LEAST_STEPS, MOST_STEPS = 250, 1000
QUEUES = {
    "plain": {},
    "payments": {"ambiguous_attempts": 1},
    "block": {"lane_order": "strict"},
    "park": {"lane_order": "strict", "lane_on_dead": "park"},
    "skip": {"lane_order": "strict", "lane_on_dead": "skip"},
    "off": {"recover": False},
}
STRICT = ("block", "park", "skip")
FAILURES = {
    **{
        str(status): {
            "type": "HTTPError",
            "message": f"HTTP {status}",
            "chains": [[{"status": status}]],
        }
        for status in (302, 303, 402, 405)
    },
    "bug": {"type": "KeyError"},
    "503": {"type": "http.503", "class": "TRANSIENT"},
    "wait": {"type": "http.429", "class": "TRANSIENT", "retry_after": 1800},
    "502": {"type": "http.502", "class": "AMBIGUOUS"},
    "401": {"type": "http.401", "class": "PERMANENT"},
    "400": {"type": "http.400", "class": "PERMANENT"},
    "own": {"type": "Permanent", "class": "PERMANENT"},
}
ENDS = [*FAILURES, "success", "crash", "release"]
WEATHERS = ["success"] * 4 + ["503", "502", "502", "401", "302", "405", "bug"]
TAKEN = ("503", "502", "wait", "bug")


@dataclass
class Task:
    queue: str
    lane: str
    deadline: float
    life: int = 0
    ends: list[str] = field(default_factory=list)
    failed_at: float = 0
    is_refused: bool = False
    """Its last answer may be the fault of its lane."""
    newer: set[UUID] = field(default_factory=set)
    """The tasks of its dedupe key that were submitted while it was dead."""
    is_ruled_out: bool = False
    due_at: float | None = None
    dead_at: float | None = None


class World:
    def __init__(self, db, seed):
        self.db, self.random, self.now = db, Random(seed), 0.0
        self.tasks, self.seen = {}, Counter()
        self.weather, self.first_ends = {}, {}
        self.paused, self.finished, self.expired = set(), defaultdict(list), set()
        # heard has the lanes in which a call has ended otherwise than in a redirect.
        self.heard, self.cancelled, self.keys = set(), set(), defaultdict(list)
        for queue, more in QUEUES.items():
            settings = {"max_attempts": 2, "ladder": ["40 minutes"], "vanish_limit": 1}
            settings |= {"recover": {"within": WITHIN}, "jitter": 0} | more
            self.rows("select rdq.create_queue(%s, %s)", queue, Jsonb(settings))

    def rows(self, query, *arguments):
        return self.db.execute(query, arguments).fetchall()

    def lane(self):
        return self.random.choice(list(QUEUES)), self.random.choice("ab")

    def submit(self):
        queue, lane = self.lane()
        for _ in range(self.random.choice([1, 3, 6])):
            span = self.random.choice([None, None, None, 3000, 9000])
            key = self.random.choice([None, None, None, "k", "l"])
            [(task_id,)] = self.rows(
                "select rdq.submit(%s, 'h', 'x', lane => %s, dedupe_key => %s,"
                " give_up_at => now() + %s::int * interval '1 second')",
                *(queue, lane, key, span),
            )
            if task_id in self.tasks:
                continue
            if key and queue not in STRICT:
                for older in self.keys[queue, key]:
                    if self.tasks[older].dead_at is not None:
                        self.tasks[older].newer.add(task_id)
                self.keys[queue, key].append(task_id)
            self.tasks[task_id] = Task(queue, lane, self.now + (span or 1e9))

    def change_the_weather(self):
        self.weather[self.lane()] = self.random.choice(WEATHERS)

    def wait(self):
        seconds = self.random.choice([31, 331, 331, 2531, 7331])
        let_pass(self.db, timedelta(seconds=seconds))
        self.now += seconds

    def tick(self):
        assert self.rows("select problems from rdq.tick()") == [(None,)]
        self.note_deadlines()

    def note_deadlines(self):
        late = self.rows("select task_id from rdq.dead where reason = 'DEADLINE'")
        self.expired.update(task_id for (task_id,) in late)

    def pause_or_resume(self):
        lane = self.paused.pop() if self.paused else None
        if lane:
            self.rows("select rdq.resume_lane(%s, %s)", *lane)
        else:
            self.paused.add(lane := self.lane())
            self.rows("select rdq.pause_lane(%s, %s)", *lane)

    def interfere(self):
        if not self.tasks:
            return
        task_id = self.random.choice(list(self.tasks))
        verb = self.random.choice(["cancel", "archive", "skip", "redrive", "redrive"])
        if verb == "cancel":
            self.note_cancel(task_id)
        with suppress(psycopg.DatabaseError):
            self.rows(f"select rdq.{verb}(%s)", task_id)
            self.tasks[task_id].is_ruled_out = verb != "redrive"

    def cancel_a_lane(self):
        queue, lane = self.lane()
        self.rows("select rdq.start_run('cancel', %s)", Jsonb({"queue": queue, "lane": lane}))
        for task_id, task in self.tasks.items():
            if (task.queue, task.lane) == (queue, lane):
                self.note_cancel(task_id)

    def note_cancel(self, task_id):
        """A cancel may pass over a dead letter only if that would not have run anyway."""
        task = self.tasks[task_id]
        task.is_ruled_out = True
        if "success" not in task.ends:
            self.cancelled.add(task_id)

    def redrive_a_queue(self):
        chosen = {"queue": self.lane()[0], "states": ["dead"]}
        with suppress(psycopg.DatabaseError):
            self.rows("select rdq.start_run('redrive', %s)", Jsonb(chosen))

    def work(self):
        claim = """
            select task_id, claim_token, redrive_count, extract(epoch from give_up_at - now())
            from rdq.claim(null, 'w', 1, '1 hour')"""
        while claimed := self.rows(claim):
            [(task_id, token, life, left)] = claimed
            task = self.tasks[task_id]
            if life > task.life:
                deadline = self.now + float(left or 1e9)
                task = self.tasks[task_id] = Task(task.queue, task.lane, deadline, life)
            is_extra = task.dead_at is not None or (task.due_at or 0) > self.now + 15
            self.note_deadlines()
            self.check(task, is_extra)
            self.end(task_id, token, task, is_extra)

    def check(self, task, is_extra):
        assert (task.queue, task.lane) not in self.paused
        assert not task.is_ruled_out
        assert self.now <= task.deadline
        last = task.ends[-1] if task.ends else None
        assert last != "wait" or self.now >= task.failed_at + 1785
        if not is_extra:
            return
        self.seen[task.queue] += 1
        self.seen[last] += 1
        assert task.queue != "off"
        assert task.queue != "skip" or task.dead_at is None
        assert task.newer <= self.cancelled | self.expired
        assert last in TAKEN or task.is_refused
        assert last != "302" or (task.queue, task.lane) in self.heard
        assert task.queue != "payments" or not {"502", "302", "bug", "crash"} & set(task.ends)
        # A probe that was sent in time may wait for its worker.
        assert task.dead_at is None or self.now <= task.dead_at + WITHIN + self.unworked

    def end(self, task_id, token, task, is_extra):
        lane = task.queue, task.lane
        is_odd = self.random.random() < 0.12
        end = self.random.choice(ENDS) if is_odd else self.weather.get(lane, "502")
        if end == "release":
            self.rows("select rdq.release(%s, %s)", [task_id], [token])
            return
        if end == "crash":
            self.db.execute("update rdq.lease set expires_at = clock_timestamp()")
            self.rows("select rdq.reclaim()")
        else:
            failure = FAILURES.get(end) and Jsonb(FAILURES[end])
            self.rows("select rdq.report(%s, %s, %s::jsonb[])", [task_id], [token], [failure])
        task.ends.append(end)
        task.failed_at = self.now
        self.note(task_id, task, lane, end, is_extra)

    def note(self, task_id, task, lane, end, is_extra):
        [(status, finished, due)] = self.rows(
            "select status, extract(epoch from finished_at - now()),"
            " extract(epoch from next_attempt_at - now()) from rdq.tasks where task_id = %s",
            task_id,
        )
        if is_extra and status == "PENDING" and end != "wait":
            assert abs(self.now + float(due) - task.due_at) < 15
        first = self.first_ends.setdefault(task_id, end) if end != "crash" else None
        task.is_refused = end in ("302", "401", "405") or (
            end == "400" and first in (*TAKEN, "401", "302", "405")
        )
        task.due_at = self.now + float(due) if status == "PENDING" else None
        task.dead_at = self.now + float(finished) if status == "DEAD" else None
        if end == "success":
            self.finished[lane].append(task_id)
        if end != "302":
            self.heard.add(lane)

    def has_met_enough(self):
        return self.seen["plain"] > 0 and self.seen.total() >= 30

    def play(self):
        """The seed does not fix the ids and times of the database, so some runs need more steps."""
        moves = [self.submit, self.change_the_weather, self.interfere] * 2
        moves += [self.wait] * 4 + [self.pause_or_resume, self.redrive_a_queue, self.cancel_a_lane]
        worked_at = 0.0
        for step in range(MOST_STEPS):
            if step >= LEAST_STEPS and self.has_met_enough():
                break
            self.random.choice(moves)()
            self.tick()
            if self.random.random() < 0.7:
                self.unworked, worked_at = self.now - worked_at, self.now
                self.work()
        assert_conserved(self.db)


@pytest.mark.parametrize("seed", range(int(os.environ.get("RDQ_TEST_SEEDS", "2"))))
def test_recovery_runs_nothing_that_it_must_never_take(db, seed):
    world = World(db, seed)
    world.play()

    assert world.has_met_enough(), world.seen
    for (queue, _), finished in world.finished.items():
        if queue in ("block", "park"):
            assert finished == [task_id for task_id in world.tasks if task_id in finished]
