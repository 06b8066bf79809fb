"""After an outage, for each key, some call that started after the key's last submit has succeeded.

Each seed draws the settings of some queues, and a history of changes, calls, redrives and reverts.
RDQ_TEST_SEEDS says how many seeds the test plays.
"""

import os
from contextlib import suppress
from datetime import timedelta
from itertools import count
from random import Random
from typing import Any
from uuid import UUID

import psycopg
import pytest
from psycopg.types.json import Jsonb

from tests.support.invariants import assert_conserved
from tests.support.passing import let_pass

pytestmark = pytest.mark.usefixtures("past_restart_grace")

KEYS = "abcd"
MOVES_BEFORE, MOVES_DURING = 25, 15
OUTAGE = {"type": "http.503", "class": "TRANSIENT"}
# Longer than the longest pause between two probes.
LONG_WAIT = timedelta(minutes=61)
MOST_LONG_WAITS = 12

Key = tuple[str, str]
"""A queue and a dedupe key."""


class World:
    def __init__(self, db: psycopg.Connection[Any], seed: int) -> None:
        self.db, self.random, self.clock = db, Random(seed), count(1)
        self.submitted_at: dict[Key, int] = {}
        self.delivered_as_of: dict[Key, int] = {}
        self.running: dict[Key, tuple[UUID, UUID, int]] = {}
        self.runs: list[UUID] = []
        self.success_rate = 0.4
        self.queues = ["live", "waiting"]
        for queue in self.queues:
            settings = {
                "dedupe_while": queue,
                "recover": True,
                "max_attempts": self.random.choice([1, 2, 3, 3]),
                "ladder": ["1 minute"],
                "jitter": 0,
                "keep_succeeded": self.random.choice([0, 86400]),
                "lane_order": self.random.choice(["free", "free", "strict"]),
            }
            self.rows("select rdq.create_queue(%s, %s)", queue, Jsonb(settings))

    def rows(self, query: str, *arguments: object) -> list[Any]:
        return self.db.execute(query.encode(), arguments).fetchall()

    def change(self) -> None:
        for _ in KEYS:
            queue, name = key = self.random.choice(self.queues), self.random.choice(KEYS)
            # Under "live", a running handler may miss a change, with or without an outage.
            if queue == "live" and key in self.running:
                continue
            self.rows(
                "select rdq.submit(%s, 'h', %s::text, dedupe_key => %s, lane => %s)",
                *(queue, name, name, name),
            )
            self.submitted_at[key] = next(self.clock)

    def start(self) -> None:
        for queue, payload, task_id, token in self.rows(
            "select queue, payload, task_id, claim_token from rdq.claim(null, 'w', 20, '1 day')"
        ):
            key = queue, bytes(payload).decode()
            assert key not in self.running
            self.running[key] = task_id, token, next(self.clock)

    def finish(self) -> None:
        for key in sorted(self.running):
            task_id, token, started_at = self.running.pop(key)
            succeeds = self.random.random() < self.success_rate
            failure = None if succeeds else Jsonb(OUTAGE)
            self.rows("select rdq.report(%s, %s, %s::jsonb[])", [task_id], [token], [failure])
            if succeeds:
                self.delivered_as_of[key] = started_at

    def overtake(self) -> None:
        """Under "waiting", this can leave an older task to retry after a newer one has ended."""
        for move in (self.change, self.start, self.change, self.change, self.work, self.change):
            move()

    def wait(self, span: timedelta = timedelta(seconds=70)) -> None:
        let_pass(self.db, span)
        self.tick()

    def tick(self) -> None:
        assert self.rows("select problems from rdq.tick()") == [(None,)]

    def redrive_one(self) -> None:
        letters = self.rows("select task_id from rdq.dead order by task_id")
        if letters:
            # A live task may have its key.
            with suppress(psycopg.DatabaseError):
                self.rows("select rdq.redrive(%s)", self.random.choice(letters)[0])

    def start_run(self) -> None:
        chosen = Jsonb({"queue": self.random.choice(self.queues)})
        started = self.rows("select run_id from rdq.start_run('redrive', %s)", chosen)
        self.runs += [run_id for (run_id,) in started if run_id]

    def end_run(self) -> None:
        if self.runs:
            verb = self.random.choice(["revert_run", "revert_run", "cancel_run"])
            # A run that is done cannot be cancelled.
            with suppress(psycopg.DatabaseError):
                self.rows(f"select rdq.{verb}(%s)", self.runs.pop())

    def lost(self) -> list[Key]:
        return [k for k, at in self.submitted_at.items() if self.delivered_as_of.get(k, 0) < at]

    def work(self) -> None:
        self.finish()
        self.start()
        while self.running:
            self.finish()
            self.tick()
            self.start()

    def live_through_an_outage(self) -> None:
        moves = [self.change, self.start, self.finish] * 4 + [self.wait] * 2
        moves += [self.redrive_one, self.start_run, self.end_run]
        for _ in range(MOVES_BEFORE):
            self.random.choice(moves)()
        self.overtake()
        self.success_rate = 0
        for _ in range(MOVES_DURING):
            self.random.choice(moves)()
        while self.runs:
            self.end_run()
        # Whatever still has a budget uses it up.
        for _ in range(3):
            self.wait()
            self.work()
        self.success_rate = 1
        for _ in range(MOST_LONG_WAITS):
            if self.lost():
                self.wait(LONG_WAIT)
                self.work()
        self.success_rate = 0.4


@pytest.mark.parametrize("seed", range(int(os.environ.get("RDQ_TEST_SEEDS", "3"))))
def test_the_last_change_of_each_key_arrives_after_an_outage(db, seed):
    world = World(db, seed)
    for _ in range(3):
        world.live_through_an_outage()
        assert world.lost() == []

    assert world.delivered_as_of
    assert_conserved(db)
