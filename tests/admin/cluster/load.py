"""A producer and a runner on each node, which note what was submitted and what ran."""

import json
import subprocess
import sys
import threading
from collections import Counter
from contextlib import ExitStack

import psycopg

from rdq_runner import Handlers, Runner
from tests.admin.cluster.citus.shop import ask, value
from tests.support.commands import ROOT
from tests.support.invariants import assert_conserved
from tests.support.waiting import PATIENT_FUNCTIONS, wait_until

LANES = ("a", "b", "c", "d", "e", "f")
STRICT = '{"lane_order": "strict", "backoff_base": 0.05, "backoff_cap": 0.1}'
_SUBMIT = "select rdq.submit(%s, 'note', %s::json, lane => %s)"
_LIVE = "select count(*) from rdq.tasks where status <> 'SUCCEEDED'"


class Load(ExitStack):
    """Submits to `dsn`, which may be changed. Every eighth task fails once."""

    def __init__(self, dsn, node_dsns, strict_queues, other_queue):
        super().__init__()
        self.dsn, self.node_dsns = dsn, node_dsns
        self.keys = [(q, lane) for q in strict_queues for lane in LANES] + [(other_queue, None)]
        self.submitted, self.ran, self.errors = [], [], []
        self.turn, self._done = threading.Lock(), threading.Event()
        self._producer = threading.Thread(target=self._produce)

    def __enter__(self):
        handlers = Handlers()

        @handlers.handler("note")
        def note(task):
            if task.json() % 8 == 0 and task.attempt_no == 1:
                raise ConnectionError
            self.ran.append(task.json())

        for dsn in self.node_dsns:
            with psycopg.connect(dsn) as db:
                db.execute("set citus.enable_ddl_propagation = off")
                db.execute(PATIENT_FUNCTIONS)
        with psycopg.connect(self.dsn, autocommit=True) as db:
            self.submit(db, 150)
        for dsn in self.node_dsns:
            self.enter_context(Runner(dsn, queues=None, handlers=handlers, poll_interval=0.5))
        self._producer.start()
        self.callback(self._producer.join)
        self.callback(self._done.set)
        wait_until(lambda: len(self.ran) > 20, 200)
        return self

    def assert_each_ran_once_and_in_order(self):
        before = len(self.submitted)
        wait_until(lambda: self.errors or len(self.submitted) > before + len(self.keys))
        self._done.set()
        self._producer.join()
        assert not self.errors
        wait_until(lambda: not any(value(dsn, _LIVE) for dsn in self.node_dsns), 200)
        assert sorted(self.ran) == list(range(len(self.submitted)))
        for place in range(len(self.keys) - 1):
            lane = [number for number in self.ran if number % len(self.keys) == place]
            assert lane == sorted(lane)
        attempts = Counter()
        for dsn in self.node_dsns:
            attempts.update(id_ for (id_,) in ask(dsn, "select task_id from rdq.attempt"))
            with psycopg.connect(dsn) as db:
                assert_conserved(db)
        assert attempts == {id_: 1 + (n % 8 == 0) for n, id_ in enumerate(self.submitted)}

    def submit(self, db, count=1):
        for number in range(len(self.submitted), len(self.submitted) + count):
            queue, lane = self.keys[number % len(self.keys)]
            self.submitted.append(db.execute(_SUBMIT, [queue, str(number), lane]).fetchone()[0])

    def _produce(self):
        sessions = {}
        with ExitStack() as stack:
            while not self._done.wait(0.1):
                with self.turn:
                    if self.dsn not in sessions:
                        db = psycopg.connect(self.dsn, autocommit=True)
                        sessions[self.dsn] = stack.enter_context(db)
                    try:
                        self.submit(sessions[self.dsn])
                    except psycopg.Error as error:
                        self.errors.append(error)
                        return


def drain_with_kills(coordinator, servers):
    """Drain the first node, with a kill after every step; return the number of kills."""
    command = [
        sys.executable,
        "-m",
        "tests.admin.cluster.killed",
        json.dumps([coordinator, servers]),
    ]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return int(done.stdout)
