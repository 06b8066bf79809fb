"""Outages end with no person: a real runner, a real HTTP server, and no setting but `recover`.

tools/clock.py skips the waits. With -s, each test prints its figures. situations/ has many more
outages, without the runner's threads and the network.
"""

import json
import time
from collections import Counter
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import httpx
import pytest

from rdq_runner import Event, Handlers, Runner, Task
from tests.conftest import Connection
from tests.support.invariants import assert_conserved
from tests.support.marks import thorough
from tools.clock import Clock
from tools.demo.service import Receiver

pytestmark = pytest.mark.timeout(3000)

MINUTE, HOUR = timedelta(minutes=1), timedelta(hours=1)
SETTINGS = {"recover": True, "on_event": {"queue": "alerts", "handler": "chat"}}
REFUSED, HANGS = "refused", "timeout"
# The attempts that a task has by default, for each way in which a partner can be down.
LADDERS = {503: 8, 502: 5, HANGS: 5, REFUSED: 8, 401: 1}


class Shop:
    """Posts orders to partners, which answer as `down` says and else with 204."""

    def __init__(self, dsn: str, db: Connection, client: httpx.Client, closed: Receiver) -> None:
        self.db, self.clock = db, Clock(db)
        self.down: dict[str, int | str] = {}
        self.calls: list[Task] = []
        self.delivered: Counter[str] = Counter()
        self.chat: list[str] = []
        self.server = Receiver(self._answer)
        self.runner: Runner | None = None
        self._dsn, self._client, self._closed = dsn, client, closed
        db.execute("select rdq.create_queue('alerts')")
        db.execute("select rdq.create_queue('hooks', %s)", [json.dumps(SETTINGS)])

    def start(self) -> None:
        handlers = Handlers()

        @handlers.handler("post", http_errors=True)
        def post(task: Task) -> None:
            order = task.json()
            self.calls.append(task)
            how = self.down.get(order["partner"])
            url = (self._closed if how == REFUSED else self.server).url
            timeout = httpx.Timeout(60, read=0.02 if how == HANGS else 60)
            self._client.post(url, json=order | {"how": how}, timeout=timeout).raise_for_status()

        @handlers.on_event
        def chat(event: Event) -> None:
            self.chat.append(event.text)

        queues = ["hooks", "alerts"]
        self.runner = Runner(self._dsn, queues=queues, handlers=handlers)
        self.runner.start()

    def close(self) -> None:
        if self.runner:
            self.runner.stop()

    def order(self, count: int) -> None:
        self.db.execute(
            "select rdq.submit('hooks', 'post', %s::json) from generate_series(1, %s)",
            [json.dumps({"partner": "globex"}), count],
        )

    def ask(self, query: str, *values: object) -> Any:
        return self.db.execute(query, values).fetchone()[0]

    def left(self) -> int:
        """Count the orders that have not succeeded."""
        return self.ask("select count(*) from rdq.task where queue = 'hooks'") - self.ask(
            "select count(*) from rdq.attempt where queue = 'hooks' and outcome = 'SUCCEEDED'"
        )

    def heal(self, within: timedelta) -> timedelta:
        """Wait until all orders are delivered, and return how long that took."""
        took = self.clock.run(within, until=lambda: not self.left())
        assert not self.left(), self.db.execute("select * from rdq.recoveries()").fetchall()
        return took

    def _answer(self, body: bytes) -> int:
        order = json.loads(body)
        if order["how"] == HANGS:
            time.sleep(2)
            return 504
        self.delivered[order["partner"]] += not order["how"]
        return order["how"] or 204


@pytest.fixture
def shop(database: str, db: Connection) -> Iterator[Shop]:
    with httpx.Client(trust_env=False) as client, Receiver() as closed:
        shop = Shop(database, db, client, closed)
        with shop.server:
            shop.server.start()
            try:
                yield shop
            finally:
                shop.close()
    assert_conserved(db)
    recorded = "select count(*) from rdq.attempt where queue = 'hooks'"
    assert shop.ask(recorded) == len(shop.calls)


@pytest.mark.parametrize(
    ("how", "hours"),
    [(502, 4), *thorough([(how, 48) for how in LADDERS], reason="waits: ticks through two days")],
)
def test_an_outage_costs_a_call_in_five_minutes_and_leaves_no_dead_letter(shop, how, hours):
    shop.down["globex"] = how
    shop.start()
    shop.order(24)
    for _ in range(hours):
        shop.clock.run(HOUR)
        shop.order(1)
    shop.clock.run(MINUTE)
    orders, outage = 24 + hours, shop.clock.elapsed
    most_own, extra = shop.db.execute(
        """
        select max(own), sum(extra)
        from (
          select count(*) filter (where extra is null) as own,
            count(*) filter (where extra is not null and started_at > now() - %s) as extra
          from rdq.attempt where queue = 'hooks' group by task_id
        ) task""",
        [outage - HOUR],
    ).fetchone()
    dead = shop.ask("select count(*) from rdq.dead")

    shop.down.clear()
    took = shop.heal(within=6 * MINUTE)
    shop.clock.run(HOUR)
    apart = (outage - HOUR) / int(extra)
    print(f"\n{how}: {dead} of {orders} dead, probes {apart} apart, all delivered in {took}")
    print(*shop.chat, sep="\n")
    assert most_own == LADDERS[how]
    assert 4.5 * MINUTE < apart < 6 * MINUTE
    assert shop.delivered == {"globex": orders}
    assert len(shop.chat) <= 5
    # The newest order may still have been retrying, and have come through by itself.
    told = [f"`post` works again: {n} of {n} delivered." for n in range(dead, orders + 1)]
    assert shop.chat[-1].splitlines()[0] in told
