"""Takes rdq through an outage: one session submits, claims, reports and ticks, each when it is due.

The handler runs through the runner's own code, so a failure is reported as a runner reports it. The
runner's threads are left out, because their timers cannot follow a clock that skips.
"""

import math
from collections import Counter
from collections.abc import Mapping
from typing import Final

import httpx
from psycopg.types.json import Jsonb

from bench.case import Miscounted
from bench.contender import Connection
from bench.outage.clock import Clock
from bench.outage.story import HOUR, MINUTE, Fate, Outage
from rdq_runner import Handlers, Task
from rdq_runner.tasks.attempts import attempt
from rdq_runner.tasks.outcomes import Failure

QUEUE: Final = "outage"
HANDLER: Final = "post"
PATIENCE: Final = 24 * HOUR
"""So long after the service's return, each task must be delivered or dead for good."""
LEAST_PAUSE: Final = 0.1
"""A runner waits as long for a task that is due, if a claim has not returned it."""

_CLAIM: Final = "select task_id, claim_token, payload from rdq.claim(array[%s], 'bench', 8)"
_REPORT: Final = "select count(*) from rdq.report(%s::uuid[], %s::uuid[], %s::jsonb[])"
_TICK: Final = "select problems, extract(epoch from again_in)::float8 from rdq.upkeep()"
_DUE_IN: Final = """
    select extract(epoch from rdq.next_due_at(array[%s]) - clock_timestamp())::float8"""
_PROBE_IN: Final = """
    select case
      when exists (select from rdq.incident_record where state <> 'RESTING') then 0
      else extract(epoch from (select min(probe_at) from rdq.probe_stream) - clock_timestamp())
    end::float8"""
_IS_OVER: Final = """
    select not exists (select from rdq.due) and not exists (select from rdq.recovery_task)
      and not exists (select from rdq.outcome)"""
_TOTALS: Final = """
    select (select count(*) from rdq.dead), count(*) from rdq.attempt where outcome <> 'SUCCEEDED'
    """


class Service:
    """Answers with a status until the outage ends, and notes what it sees of each order."""

    def __init__(self, outage: Outage, status: int | None, clock: Clock) -> None:
        self._outage, self._status, self._clock = outage, status, clock
        self._failures: Counter[int] = Counter()
        self._waits: dict[int, float] = {}

    def post(self, task: Task) -> None:
        """Deliver an order, or raise what httpx raises. The order is in the message."""
        order = int(task.payload)
        if (wait := self._clock.now - self._outage.end) >= 0:
            self._waits.setdefault(order, wait)
            return
        self._failures[order] += 1
        if self._status is None:
            raise RuntimeError(f"order {order} was not accepted")
        request = httpx.Request("POST", f"https://partner.example/orders/{order}")
        httpx.Response(self._status, request=request).raise_for_status()

    def fates(self) -> list[Fate]:
        """Return what has become of the orders that arrived during the outage."""
        return [Fate(self._failures[n], self._waits.get(n)) for n in range(self._outage.tasks)]


def live_through(
    connection: Connection, outage: Outage, status: int | None, settings: Mapping[str, object]
) -> list[Fate]:
    """Run an outage in a new queue, until each of its tasks is delivered or dead for good.

    :param connection: in autocommit, to a database that `clock.install` has prepared.
    :param status: what the service answers while it is down; None for an unclassified error.
    :raises Miscounted: it does not end, a tick has a problem, or rdq and the service disagree.
    """
    # Nothing here is a rate, so no commit needs to wait for the disk.
    connection.execute("set synchronous_commit = off")
    connection.execute("select rdq.create_queue(%s, %s)", [QUEUE, Jsonb(settings)])
    clock, handlers = Clock(connection), Handlers()
    service = Service(outage, status, clock)
    handlers.handler(HANDLER, http_errors=True)(service.post)
    submitted, tick_at, due_at = 0, 0.0, math.inf
    while clock.now < outage.end or not connection.execute(_IS_OVER).fetchall()[0][0]:
        if clock.now > outage.end + PATIENCE:
            raise Miscounted("tasks still wait a day after the outage")
        clock.skip_to(min(outage.arrival(submitted), tick_at, due_at))
        if clock.now >= outage.arrival(submitted):
            connection.execute("select rdq.submit(%s, %s, %s::text)", [QUEUE, HANDLER, submitted])
            submitted += 1
        if clock.now >= tick_at:
            tick_at = _tick(connection, clock, outage)
        due_at = clock.now + _work(connection, handlers)
    fates = service.fates()
    seen = (sum(fate.wait is None for fate in fates), sum(fate.failed_calls for fate in fates))
    if (recorded := connection.execute(_TOTALS).fetchone()) != seen:
        raise Miscounted(f"rdq has {recorded} dead tasks and failures, and the service {seen}")
    return fates


def _work(connection: Connection, handlers: Handlers) -> float:
    """Run the tasks that are due, and return the seconds until the next one is."""
    while True:
        [(due_in,)] = connection.execute(_DUE_IN, [QUEUE])
        if due_in is None or due_in > 0:
            return math.inf if due_in is None else float(due_in)
        if not (claims := connection.execute(_CLAIM, [QUEUE]).fetchall()):
            return LEAST_PAUSE
        ids, tokens, payloads = map(list, zip(*claims, strict=True))
        tasks = (
            Task(id=task_id, queue=QUEUE, handler=HANDLER, payload=payload, content_type="")
            for task_id, payload in zip(ids, payloads, strict=True)
        )
        outcomes = [attempt(handlers.registration(HANDLER), task) for task in tasks]
        failures = [Jsonb(o.document()) if isinstance(o, Failure) else None for o in outcomes]
        connection.execute(_REPORT, [ids, tokens, failures])


def _tick(connection: Connection, clock: Clock, outage: Outage) -> float:
    """Tick, and return the second of the next tick.

    A runner would tick 35,000 times in two days, so those between two probes are thinned out. They
    stay dense at first, when they have to find the failing tasks. A recovery that outlasts the
    outage gets every tick that `rdq.upkeep` asks for.
    """
    [(problems, again_in)] = connection.execute(_TICK)
    if problems:
        raise Miscounted(f"a tick has problems: {problems}")
    [(probe_in,)] = connection.execute(_PROBE_IN)
    pause = min(clock.now / 10, 5 * MINUTE)
    if probe_in is not None:
        pause = min(pause, probe_in, outage.end - clock.now)
    return clock.now + max(float(again_in), pause)
