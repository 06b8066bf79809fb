"""A shop that posts orders. One session submits, works and ticks, on a clock that skips.

The handler runs through the runner's own code, so a failure is reported as a runner reports it.
Only public functions are called. Times are seconds.
"""

import json
import math
import ssl
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import httpx
from psycopg.types.json import Jsonb

from proof.outages.clock import Clock
from rdq_runner import Handlers, Task, guard
from rdq_runner.tasks.attempts import attempt
from rdq_runner.tasks.outcomes import Failure
from tests.conftest import Connection
from tests.support.waiting import FULL

MINUTE, HOUR, DAY = 60, 3600, 86400
SETUPS: Mapping[str, Mapping[str, object]] = {
    "no lanes": {},
    "lanes": {},
    "breaker": {"lane_max_running": 4, "breaker": {"sample": 10}},
}
OK, BUG, TIMEOUT, REFUSED, LOCKED = 204, "bug", "timeout", "refused", "locked"
EXPIRED = "expired certificate"
HEADERS = {302: {"location": "/maintenance"}, 429: {"retry-after": "60"}}
Answer = int | str

CLAIM = """
    select task_id, claim_token, payload
    from rdq.claim(array[%(queue)s], %(queue)s, 8, '1 hour', %(version)s)"""
CHAT = """
    select c.payload
    from rdq.claim(array[%(queue)s || '-chat'], 'chat', 1000) c,
      rdq.report(array[c.task_id], array[c.claim_token], '{null}')"""
SEEN = "select rdq.runner_seen(%(queue)s, 'host', '1', %(version)s, array[%(queue)s], 8)"
TICK = "select problems, extract(epoch from again_in)::float8 from rdq.upkeep(array[%(queue)s])"
DUE_IN = "select extract(epoch from rdq.next_due_at(array[%(queue)s]) - clock_timestamp())::float8"
PROBE_IN = """
    select extract(epoch from min(
      case when state in ('PROBING', 'SENDING') then now() else next_probe_at end
    ) - now())::float8
    from rdq.recoveries(jsonb_build_object('queue', %(queue)s::text), 1000)"""


@dataclass
class Order:
    number: int
    partner: str
    calls: int = 0
    delivered_at: float | None = None


class Shop:
    """Has a queue of its own, with `recover` and one of `SETUPS`."""

    def __init__(self, db: Connection, clock: Clock, setup: str) -> None:
        self.db, self._clock = db, clock
        self.queue, self.has_lanes = "shop", setup != "no lanes"
        self.version: str | None = "v1"
        self.answers: dict[str, Answer | Callable[[Order], Answer]] = {}
        """What each partner answers, if not `OK`."""
        self.orders: list[Order] = []
        self.took = 0.0
        """From the call of `expect` to the last delivery that it waited for."""
        self.after_tick: Callable[[], object] = bool
        self._tick_at = self._active_at = clock.now
        self._handlers = Handlers()
        self._set_up(setup)

    def _set_up(self, setup: str) -> None:
        self._handlers.handler("post", http_errors=True)(self._post)
        chat = {"queue": f"{self.queue}-chat", "handler": "chat"}
        self.ask(
            "select rdq.create_queue(%(name)s), rdq.create_queue(%(queue)s)", name=chat["queue"]
        )
        self.set(recover=True, on_event=chat, **SETUPS[setup])

    @property
    def now(self) -> float:
        return self._clock.now

    def ask(self, query: str, **values: object) -> list[Any]:
        """Run a query, which may also name the `queue` and the `version`."""
        values |= {"queue": self.queue, "version": self.version}
        return self.db.execute(query, values).fetchall()

    def set(self, **settings: object) -> None:
        self.ask("select rdq.alter_queue(%(queue)s, %(settings)s)", settings=Jsonb(settings))

    def deploy(self, version: str) -> None:
        self.version = version
        self._stir()

    def start_run(self, verb: str, partner: str) -> None:
        chosen = {"queue": self.queue} | ({"lane": partner} if self.has_lanes else {})
        self.ask("select rdq.start_run(%(verb)s, %(chosen)s)", verb=verb, chosen=Jsonb(chosen))
        self._stir()

    def order(
        self,
        count: int = 1,
        partner: str = "globex",
        *,
        lane: str | None = None,
        key: str | None = None,
        patience: float | None = None,
    ) -> list[Order]:
        """Submit orders, by default in their partner's lane. `patience` sets their deadline."""
        orders = [Order(len(self.orders) + n, partner) for n in range(count)]
        self.orders += orders
        self.ask(
            "select rdq.submit(%(queue)s, 'post', n::text, lane => %(lane)s,"
            " dedupe_key => %(key)s, give_up_at => now() + make_interval(secs => %(patience)s))"
            " from unnest(%(numbers)s::int[]) n",
            patience=patience,
            lane=(lane or partner) if self.has_lanes else None,
            key=key,
            numbers=[order.number for order in orders],
        )
        return orders

    def order_behind_a_guard(self) -> None:
        """Call the partner at once, so that rdq sees the order only if that fails."""
        self.orders.append(order := Order(len(self.orders), "globex"))
        lane = order.partner if self.has_lanes else None
        with guard(self.db, self.queue, "post", str(order.number), http_errors=True, lane=lane):
            self._call(order)

    def wait(self, span: float) -> None:
        """Let time pass. A retry or a probe may come 15 seconds late, which saves most steps."""
        self._run(span, 15, until=bool)

    def expect(self, orders: list[Order] | None = None, patience: float = 6 * HOUR) -> None:
        """Wait for some orders or all, and note how long they took."""
        began, orders = self.now, orders or self.orders
        self._run(patience, 1, until=lambda: all(order.delivered_at for order in orders))
        self.took = max(began, *(order.delivered_at or math.inf for order in orders)) - began

    def read_chat(self) -> list[dict[str, Any]]:
        """Return the events since the last call."""
        events = self.ask(CHAT)
        return sorted((json.loads(event) for (event,) in events), key=lambda event: event["at"])

    def _run(self, span: float, least_step: float, until: Callable[[], bool]) -> None:
        end = self.now + span
        while self.now < end:
            due_at = self._work()
            if self.now >= self._tick_at:
                self._tick()
                due_at = self._work()
            if until():
                return
            soonest = self.now + (0.1 if FULL else least_step)
            self._clock.skip_to(min(max(min(due_at, self._tick_at), soonest), end))

    def _stir(self) -> None:
        self._active_at = self.now
        self._tick_at = min(self._tick_at, self.now + 1)

    def _tick(self) -> None:
        """A runner ticks every five seconds. Here, ticks thin out while nothing happens."""
        self._show_life()
        [(problems, again_in)] = self.ask(TICK)
        assert not problems
        self.after_tick()
        [(probe_in,)] = self.ask(PROBE_IN)
        idle = self.now - self._active_at
        pause = min(max(8 * idle, 70), HOUR)
        if probe_in is not None:
            # A probe that is due and does not come waits for a breaker, or for its turn.
            pause = min(pause, probe_in if probe_in > 1 else min(idle, MINUTE))
        self._tick_at = self.now + (again_in if FULL or not again_in else max(again_in, pause))

    def _show_life(self) -> None:
        self.ask(SEEN)

    def _work(self) -> float:
        """Run the tasks that are due, and return when the next one is."""
        while True:
            [(due_in,)] = self.ask(DUE_IN)
            if due_in is None or due_in > 0 or not (claims := self.ask(CLAIM)):
                return math.inf if due_in is None else self.now + due_in
            self._handle(claims)
            self._stir()

    def _handle(self, claims: list[Any]) -> None:
        ids, tokens, payloads = map(list, zip(*claims, strict=True))
        failures = [*map(self._attempt, ids, payloads, strict=True)]
        self.db.execute("select rdq.report(%s, %s, %s::jsonb[])", [ids, tokens, failures])

    def _attempt(self, task_id: Any, payload: bytes) -> Jsonb | None:
        task = Task(id=task_id, queue=self.queue, handler="post", payload=payload, content_type="")
        outcome = attempt(self._handlers.registration("post"), task)
        return Jsonb(outcome.document()) if isinstance(outcome, Failure) else None

    def _post(self, task: Task) -> None:
        self._call(self.orders[int(task.payload)])

    def _call(self, order: Order) -> None:
        order.calls += 1
        answer = self.answers.get(order.partner, OK)
        answer = answer(order) if callable(answer) else answer
        if answer == OK:
            order.delivered_at = self.now
        elif answer == BUG:
            raise KeyError("total")
        elif answer == TIMEOUT:
            raise httpx.ReadTimeout("timed out")
        elif answer == REFUSED:
            raise ConnectionRefusedError(111, "Connection refused")
        elif answer == EXPIRED:
            raise ssl.SSLCertVerificationError(1, "certificate verify failed: it has expired")
        elif answer == LOCKED:
            tenant = "".join("ghklmnprst"[int(digit)] + "o" for digit in f"{order.number:03}")
            raise RuntimeError(f"the ledger of tenant {tenant} is locked for maintenance")
        else:
            request = httpx.Request("POST", f"https://partner.example/orders/{order.number}")
            httpx.Response(answer, headers=HEADERS.get(answer), request=request).raise_for_status()
