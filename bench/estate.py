"""A large installation on a bad day, made through rdq's own functions from a seed.

Queues, lanes and causes are drawn unevenly: the one of rank n gets 1 / n ** skew of the first one's
share. So a few are large, and most are small.
"""

import random
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import batched, product
from typing import Final

import orjson
from psycopg.types.json import Jsonb

from bench.contender import Connection

TASKS_A_QUEUE: Final = 1_000
LANES_A_QUEUE: Final = 30
QUEUES_A_RUNNER: Final = 5
QUEUES_A_RUN: Final = 5
HANDLERS: Final = ("charge", "refund", "notify", "index", "export")
BATCH: Final = 1_000
SESSIONS: Final = 2
TICKS: Final = 10
"""These record the first incidents and send probes. Later ticks still have failures to read."""
_WORDS: Final = ("order", "invoice", "account", "address", "coupon", "parcel", "refund", "basket")
_FAULTS: Final = ("is missing", "is locked", "has expired", "is malformed", "was refused")
_BUGS: Final = [f"the {a} of the {b} {fault}" for a, b, fault in product(_WORDS, _WORDS, _FAULTS)]
_OUTAGE: Final = {"type": "ConnectionRefusedError", "class": "TRANSIENT"}
_WORK: Final = """
    select count(*) from (
      select array_agg(task_id) as ids, array_agg(claim_token) as tokens,
        array_agg(case when lane = any (%(down)s::text[]) then %(error)s::jsonb end) as errors
      from rdq.claim(array[%(queue)s], %(runner)s, %(batch)s)
      having count(*) > 0
    ) held, rdq.report(held.ids, held.tokens, held.errors)
    """


@dataclass(frozen=True)
class Shape:
    """How an installation's tasks are spread.

    :param states: the shares of succeeded, dead, exhausted, retrying, waiting and scheduled tasks.
    :param laned: the share of queues with lanes, which all have a breaker.
    :param strict: the share of those whose lanes keep their order.
    :param recovering: the share of queues with ``recover``.
    :param down: the share of lanes whose service fails every call.
    """

    name: str
    seed: int
    skew: float
    states: Mapping[str, float]
    laned: float
    strict: float
    recovering: float
    down: float


SHAPES: Final = (
    Shape(
        "backlog",
        seed=1,
        skew=1.0,
        states={
            "succeeded": 20,
            "dead": 15,
            "exhausted": 5,
            "retrying": 10,
            "waiting": 40,
            "scheduled": 10,
        },
        laned=0.5,
        strict=0.1,
        recovering=0.3,
        down=0.02,
    ),
    Shape(
        "outage",
        seed=2,
        skew=0.6,
        states={
            "succeeded": 15,
            "dead": 25,
            "exhausted": 25,
            "retrying": 25,
            "waiting": 8,
            "scheduled": 2,
        },
        laned=0.1,
        strict=0.3,
        recovering=0.8,
        down=0.2,
    ),
    Shape(
        "healthy",
        seed=3,
        skew=0.3,
        states={
            "succeeded": 70,
            "dead": 1,
            "exhausted": 1,
            "retrying": 2,
            "waiting": 6,
            "scheduled": 20,
        },
        laned=0.9,
        strict=0.5,
        recovering=0.5,
        down=0.002,
    ),
)


def queue_name(rank: int) -> str:
    """Return the name of a queue. That of rank 0 is the largest, and has lanes and recovery."""
    return f"queue-{rank}"


def fill(dsn: str, shape: Shape, tasks: int) -> None:
    """Create the queues, with their tasks, runners and runs; then tick, vacuum and analyze."""
    chance = random.Random(shape.seed)
    count = max(tasks // TASKS_A_QUEUE, 1)
    sizes = Counter(chance.choices(range(count), _weights(count, shape.skew), k=tasks))
    laned = [rank for rank in range(count) if rank == 0 or chance.random() < shape.laned]
    in_lanes = sum(sizes[rank] for rank in laned)
    lanes = {rank: max(count * LANES_A_QUEUE * sizes[rank] // in_lanes, 1) for rank in laned}

    def fill_queues(first: int) -> None:
        with Connection.connect(dsn, autocommit=True) as session:
            session.execute("set synchronous_commit = off")
            for rank in range(first, count, SESSIONS):
                _Queue(session, shape, rank, lanes.get(rank, 0)).fill(sizes[rank])

    with ThreadPoolExecutor(SESSIONS) as pool:
        list(pool.map(fill_queues, range(SESSIONS)))
    with Connection.connect(dsn, autocommit=True) as session:
        for rank in range(1, count, QUEUES_A_RUN):
            letters = Jsonb({"queue": queue_name(rank), "handler": HANDLERS[-1]})
            session.execute("select rdq.start_run('archive', %s)", [letters])
        session.execute("vacuum analyze")
        for _ in range(TICKS):
            session.execute("select rdq.tick()")
        session.execute("vacuum analyze")


def announce_runners(session: Connection) -> None:
    """Let every queue have a runner that is alive, for the next half minute."""
    session.execute(
        "select rdq.runner_seen('runner-' || n, 'host-' || n, '1', 'v1', array_agg(queue), 8)"
        " from (select queue, row_number() over (order by queue) / %s as n from rdq.queue) q"
        " group by n",
        [QUEUES_A_RUNNER],
    )


def _weights(count: int, skew: float) -> list[float]:
    return [1 / rank**skew for rank in range(1, count + 1)]


class _Queue:
    """One queue, with chances of its own, so that the order of the sessions changes nothing."""

    def __init__(self, session: Connection, shape: Shape, rank: int, lanes: int) -> None:
        self._session = session
        self._shape = shape
        self._rank = rank
        self._name = queue_name(rank)
        self._chance = random.Random(f"{shape.seed} {rank}")
        self._lanes = [f"customer-{number}" for number in range(lanes)]
        self._down = [lane for lane in self._lanes if self._chance.random() < shape.down]

    def fill(self, tasks: int) -> None:
        states = self._shape.states
        counts = Counter(self._chance.choices([*states], [*states.values()], k=tasks))
        settings = self._settings()
        self._session.execute("select rdq.create_queue(%s, %s)", [self._name, Jsonb(settings)])
        self._submit("succeeded", counts.pop("succeeded", 0))
        self._work()
        for state, count in counts.items():
            self._submit(state, count)
        self._session.execute("select from rdq.claim(array[%s], 'runner-0', 4)", [self._name])
        if self._lanes and self._chance.random() < self._shape.down:
            self._session.execute("select rdq.pause_lane(%s, %s)", [self._name, self._lanes[-1]])

    def _settings(self) -> dict[str, object]:
        # Nothing comes due or expires while it is measured.
        settings: dict[str, object] = {"ladder": ["6 hours"], "lease": "6 hours"}
        if self._rank == 0 or self._chance.random() < self._shape.recovering:
            settings["recover"] = True
        if self._lanes:
            settings["breaker"] = {}
            if self._rank > 0 and self._chance.random() < self._shape.strict:
                settings["lane_order"] = "strict"
        return settings

    def _submit(self, state: str, count: int) -> None:
        for batch in batched(self._tasks(state, count), BATCH, strict=False):
            self._session.execute(
                "select count(*) from rdq.submit_many(%s, %s)",
                [self._name, Jsonb(batch, dumps=orjson.dumps)],
            )

    def _tasks(self, state: str, count: int) -> Iterator[dict[str, object]]:
        later = datetime.now(UTC) + timedelta(days=1)
        bugs = self._chance.sample(_BUGS, min(int(count**0.5) + 1, len(_BUGS)))
        for handler, lane, bug in zip(
            self._draw(HANDLERS, count),
            self._draw(self._lanes or [None], count),
            self._draw(bugs, count),
            strict=True,
        ):
            order = self._chance.randrange(10**9)
            payload = {"order": order, "email": f"user{order}@shop.example", "note": "x" * 120}
            task: dict[str, object] = {"handler": handler, "lane": lane, "payload": payload}
            if state == "dead":
                message = f"{bug}: {order}"
                task["error"] = {"type": "ValueError", "class": "PERMANENT", "message": message}
            elif state in ("exhausted", "retrying"):
                task["error"] = _OUTAGE | {"message": f"cannot reach the {handler} service"}
                if state == "exhausted":
                    task["max_attempts"] = 1
            elif state == "scheduled":
                task["run_at"] = later
            yield task

    def _draw[T](self, among: Sequence[T], count: int) -> list[T]:
        return self._chance.choices(among, _weights(len(among), self._shape.skew), k=count)

    def _work(self) -> None:
        """Run what can run. It fails in the lanes that are down, whose breakers then open."""
        error = Jsonb(_OUTAGE | {"message": "cannot reach the customer's server"})
        values = {"queue": self._name, "down": self._down, "error": error, "batch": BATCH}
        while self._session.execute(_WORK, values | {"runner": "runner-0"}).fetchall()[0][0]:
            pass
