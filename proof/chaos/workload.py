"""The queues, their producers and an operator, who record each call that changes a task."""

import json
import time
from collections.abc import Mapping
from random import Random
from threading import Event
from typing import Final
from uuid import UUID

import psycopg

from proof.chaos.client import UNKNOWN, Call, Client, now, record
from proof.chaos.system import Plan

LEASE_SECONDS: Final = 2
PRODUCERS: Final = 2
RECORDED: Final = "recorded"
"""Only the SQL worker serves this queue, so all calls about its tasks are in the history."""
QUICK: Final = "quick"
"""A runner of that name serves only this queue, whose tasks it may claim ahead."""
LEAST_BURST: Final = 40
"""Of its tasks. A runner claims ahead only in a backlog."""
CAPPED: Final = "capped"
"""Has a limit for the whole queue, and no lanes."""
RECOVERING: Final = ("recovering", "recovering-strict")
"""These get the setting ``recover`` after the upgrade."""
DEATHS: Final = "deaths"
"""Has the events of their deaths, which nobody works on."""
QUEUES: Final[dict[str, dict[str, object]]] = {
    "plain": {},
    QUICK: {"max_attempts": 5},
    "keyed": {"dedupe_while": "live"},  # the checker demands that concurrent submits join
    CAPPED: {"max_running": 2},
    "limited": {"lane_max_running": 2},
    "strict": {"lane_order": "strict", "lane_max_running": 1},
    "recovering": {"lane_max_running": 2},
    "recovering-strict": {"lane_order": "strict", "lane_max_running": 1},
    RECORDED: {},
}
BUDGET: Final = 3
SHARES: Final = {"plain": 0.6, QUICK: 0.2, "keyed": 0.06, "limited": 0.1, "strict": 0.04}
RECOVERY: Final = {
    "recover": {"every": "2 s", "within": "40 s"},
    "ladder": ["50 ms", "6 s"],  # longer than a rest, so that failing tasks are probed too
}
ANNOUNCED: Final = {"on_dead": {"queue": DEATHS, "handler": "nobody"}}
SCRIPTS: Final = {"": 93, "t": 4, "p": 2, "ttt": 0.7, "tptp": 0.3}
OUTAGES: Final = {"": 50, "t" * 4: 25, "t" * 6: 12, "p": 4, "t" * 5 + "p": 4, "t" * 99: 5}
"""The scripts of the queues that recover. The last is left out in strict lanes."""
_SOME_DEAD: Final = """
    (select task_id::text from rdq.dead where queue = 'strict' or queue = 'recovering-strict'
       and (reason <> 'EXHAUSTED' or dead_at < now() - interval '15 s') limit 50)
    union all (select task_id::text from rdq.dead where queue !~ 'strict' and %s limit 2)"""
_SOME_LIVE: Final = f"""
    (select task_id::text from rdq.lease order by claim_token limit 1)
    union all (select task_id::text from rdq.due where queue <> '{DEATHS}' limit 1)"""
_BACKLOG: Final = f"select queue, count(*) from rdq.due where queue <> '{DEATHS}' group by queue"
_START: Final = "select run_id, matched, done from rdq.start_run(%s, %s, %s)"
_START_LISTED: Final = "select run_id, matched, done from rdq.start_run(%s, %s, %s, %s::uuid[])"
_LETTERS: Final = "select task_id::text from rdq.dead where queue = %s limit %s"
_PAUSE: Final = "select rdq.pause_run(run_id) from rdq.runs where state = 'RUNNING' limit 1"
_RESUME: Final = "select rdq.resume_run(run_id) from rdq.runs where state in ('PAUSED', 'HALTED')"
_TO_PURGE: Final = "select task_id::text from rdq.dead where queue = 'plain' limit 1"


class Workload:
    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._file = plan.folder / "history/workload.jsonl"
        self._backlog: dict[str, int] = {}
        self._in_doubt: set[str] = set()
        """Tasks whose submit may still arrive, and would bring them back after a purge."""
        self.submitted = [0] * PRODUCERS
        self.draining = Event()
        """Ends the producers. The operator then only unblocks the strict lanes."""
        self.ended = Event()

    def create_queues(self, db: psycopg.Connection) -> None:
        for queue, own in QUEUES.items():
            settings = {"lease": LEASE_SECONDS, "max_attempts": BUDGET, "backoff_base": 0.05}
            db.execute("select rdq.create_queue(%s, %s)", [queue, json.dumps(settings | own)])
            rules = {"limit": own.get("lane_max_running"), "strict": "lane_order" in own}
            rules |= {"capacity": own.get("max_running")}
            rules |= {"lease": LEASE_SECONDS * 1_000_000, "budget": own.get("max_attempts", BUDGET)}
            record(self._file, {"op": "queue", "queue": queue, **rules})

    def turn_on_recovery(self, db: psycopg.Connection) -> None:
        db.execute("select rdq.create_queue(%s)", [DEATHS])
        for queue in RECOVERING:
            # First, so that a letter which dies before `recover` has an event that forbids it.
            db.execute("select rdq.alter_queue(%s, %s)", [queue, json.dumps(ANNOUNCED)])
            record(self._file, {"op": "recover", "queue": queue, "start": now()})
            db.execute("select rdq.alter_queue(%s, %s)", [queue, json.dumps(RECOVERY)])

    def produce(self, client: Client, number: int) -> None:
        random, rate = Random(f"{self._plan.seed} producer {number}"), self._plan.rate
        period, due = min(1, 500 / rate), time.monotonic()
        sizes = {q: max(3, round(rate * period * s / PRODUCERS)) for q, s in SHARES.items()}
        burst = max(sizes.pop(QUICK), LEAST_BURST)
        while not self.draining.wait(due - time.monotonic()):
            due = max(due + period, time.monotonic() - period)
            # If the workers fall behind, a trickle goes on, so that every fault meets submits.
            backlog = sum(count for queue, count in self._backlog.items() if queue != QUICK)
            wanted = sizes if backlog < 10 * rate else {"plain": 1}
            if self._backlog.get(QUICK, 0) < 10 * burst:  # its runner starts after the upgrade
                wanted = wanted | {QUICK: burst}
            if self._backlog.get(RECORDED, 0) < 20:  # its worker does a few tasks a second
                wanted = wanted | {RECORDED: 2}
            if self._backlog.get(CAPPED, 0) < 20:
                wanted = wanted | {CAPPED: 3}
            # A queue sends one failing probe a second, whatever the rate.
            wanted = wanted | {q: 1 for q in RECOVERING if self._backlog.get(q, 0) < 30}
            for queue, size in wanted.items():
                tasks = [self._task(random, queue) for _ in range(size)]
                self.submitted[number] += self._submit(client, queue, tasks)

    def operate(self, client: Client) -> None:
        random = Random(f"{self._plan.seed} operator")
        while not self.ended.wait(0.5):
            meddles = not self.draining.is_set() and random.random() < 0.4
            backlog = client.call(_BACKLOG).rows
            if backlog is not None:
                self._backlog = dict(backlog)
            for (task,) in client.call(_SOME_DEAD, meddles).rows or []:
                self._change(client, "redrive", task)
            if meddles:
                for (task,) in client.call(_SOME_LIVE).rows or []:
                    for op in random.choices(["cancel", "redrive"], k=2):
                        self._change(client, op, task)
            if meddles:
                self._act_on_many(client, random)

    def _act_on_many(self, client: Client, random: Random) -> None:
        # Seldom those that recover, or no letter would be left to them.
        queue = random.choice([*SHARES] * 3 + [*RECOVERING])
        client.call(random.choice([_PAUSE, _RESUME]))
        # An archived task stays DEAD, so the history needs to know only what recovery must leave.
        if queue not in RECOVERING:
            _start(client, "restore", {"queue": queue})
        if tasks := _ids(client.call(_LETTERS, queue, 2)):
            call = _start(client, "archive", tasks=tasks)
            if queue in RECOVERING and call.rows and call.rows[0][2] == len(tasks):
                record(self._file, *({"op": "archive", "task": t, **call.times} for t in tasks))
        for verb, some in (("cancel", _SOME_LIVE), ("purge", _TO_PURGE)):
            for task in {*_ids(client.call(some))} - self._in_doubt:
                call = _start(client, verb, tasks=[task])
                [(_, matched, done)] = call.rows or [(None, 1, 0)]
                if matched:  # if the task was locked, a tick gets to it at any later time
                    answer = "yes" if done else UNKNOWN
                    record(self._file, {"op": verb, "task": task, "answer": answer, **call.times})
        if random.random() < 0.3:
            options = {"slow_start": random.random() < 0.5}
            self._sent(queue, _start(client, "redrive", {"queue": queue}, options))
        elif tasks := _ids(client.call(_LETTERS, queue, 30)):
            self._redrive_and_revert(client, random, queue, tasks)

    def _redrive_and_revert(
        self, client: Client, random: Random, queue: str, tasks: list[str]
    ) -> None:
        # So slowly that the revert meets tasks that have not run, besides those that have.
        call = _start(client, "redrive", options={"per_second": 2}, tasks=tasks)
        self._sent(queue, call)
        if call.rows and not self.draining.wait(random.uniform(0, 0.5)):
            call = client.call("select reverted from rdq.revert_run(%s)", call.rows[0][0])
            if call.rows != [(0,)]:
                answer = "yes" if call.rows else UNKNOWN
                line: dict[str, object] = {"op": "revert", "answer": answer, **call.times}
                record(self._file, *(line | {"task": task} for task in tasks))

    def _sent(self, queue: str, call: Call) -> None:
        answer = UNKNOWN if call.rows is None else "yes"
        record(self._file, {"op": "bulk", "queue": queue, "answer": answer, **call.times})

    def _task(self, random: Random, queue: str) -> dict[str, str]:
        outlasts_lease = random.random() < (0.08 if queue == RECORDED else 0.002)
        milliseconds = int(random.expovariate(1 if queue == QUICK else 1 / 20))
        milliseconds += outlasts_lease * LEASE_SECONDS * 1500
        scripts = [*(OUTAGES if queue in RECOVERING else SCRIPTS).items()]
        if queue == "recovering-strict":
            scripts.pop()
        [(script, _)] = random.choices(scripts, [weight for _, weight in scripts])
        task = {
            "task_id": str(UUID(int=random.getrandbits(128), version=4)),
            "handler": "work",
            "payload": f"{milliseconds},{script}",
        }
        name = str(random.randrange(max(3, int(self._plan.rate) // 30)))
        if queue in ("limited", "strict"):
            task["lane"] = name
        elif queue in RECOVERING:
            task["lane"] = str(random.randrange(5))
        elif queue == "keyed":
            task["dedupe_key"] = name
        return task

    def _submit(self, client: Client, queue: str, tasks: list[dict[str, str]]) -> int:
        """Repeat a submit until it is acknowledged, and return how many tasks it has made."""
        statement = "select id::text from rdq.submit_many(%s, %s::jsonb) id"
        ids = {task["task_id"] for task in tasks}
        self._in_doubt.update(ids)
        while not self.ended.is_set():
            call = client.call(statement, queue, json.dumps(tasks))
            self._in_doubt.difference_update(ids if call.rows else ())
            ids.clear()
            answers = [row[0] for row in call.rows] if call.rows else [UNKNOWN] * len(tasks)
            lines: list[dict[str, object]] = [
                {"op": "submit", "task": task["task_id"], "queue": queue, "answer": answer}
                | {"lane": task.get("lane"), "key": task.get("dedupe_key"), **call.times}
                for task, answer in zip(tasks, answers, strict=True)
            ]
            record(self._file, *lines)
            if call.rows:
                return sum(line["task"] == line["answer"] for line in lines)
        return 0

    def _change(self, client: Client, op: str, task: str) -> None:
        life = "redrive_count" if op == "redrive" else "0"
        call = client.call(f"select {life} from rdq.{op}(%s::uuid)", task)
        line: dict[str, object] = {"op": op, "task": task, "answer": UNKNOWN, **call.times}
        if call.rows:
            line |= {"answer": "yes", "life": call.rows[0][0]}
        elif call.sqlstate == "RD004":
            line["answer"] = "no"
        elif call.sqlstate == "RD008":  # a live task has its key, so nothing has changed
            return
        record(self._file, line)


def _start(
    client: Client,
    verb: str,
    filters: Mapping[str, object] | None = None,
    options: Mapping[str, object] | None = None,
    tasks: list[str] | None = None,
) -> Call:
    given = verb, json.dumps(filters or {}), json.dumps(options or {})
    if tasks is None:
        return client.call(_START, *given)
    return client.call(_START_LISTED, *given, tasks)


def _ids(call: Call) -> list[str]:
    return [task for (task,) in call.rows or []]
