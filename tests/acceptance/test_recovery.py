"""Outages end with no person: a real runner, a real HTTP server, and no setting but `recover`.

tools/clock.py skips the waits. With -s, each test prints its figures.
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

SECOND, MINUTE, HOUR = timedelta(seconds=1), timedelta(minutes=1), timedelta(hours=1)
SETTINGS = {"recover": True, "on_event": {"queue": "alerts", "handler": "chat"}}
PARTNERS = ("acme", "globex", "hooli", "initech", "umbrella")
REFUSED, HANGS = "refused", "timeout"
# The attempts that a task has by default, for each way in which a partner can be down.
LADDERS = {503: 8, 502: 5, HANGS: 5, REFUSED: 8, 401: 1}


class Shop:
    """Posts orders to partners, which answer as `down` says and else with 204."""

    def __init__(self, dsn: str, db: Connection, client: httpx.Client, closed: Receiver) -> None:
        self.db, self.clock = db, Clock(db)
        self.down: dict[str, int | str] = {}
        self.flaps = False
        """Whether those that are down answer in every other minute."""
        self.calls: list[tuple[timedelta, str]] = []
        """When the handler was called for which partner."""
        self.delivered: Counter[str] = Counter()
        self.chat: list[str] = []
        self.server = Receiver(self._answer)
        self.runner: Runner | None = None
        self._dsn, self._client, self._closed = dsn, client, closed
        db.execute("select rdq.create_queue('alerts')")
        db.execute("select rdq.create_queue('hooks', %s)", [json.dumps(SETTINGS)])

    def deploy(self, version: str, needs: str = "partner") -> None:
        """Replace the runner. Its handler has a bug if orders lack the key that it needs."""
        handlers = Handlers()

        @handlers.handler("post", http_errors=True)
        def post(task: Task) -> None:
            order = task.json()
            self.calls.append((self.clock.elapsed, order["partner"]))
            how = self.down.get(order[needs])
            if self.flaps and self.clock.elapsed // MINUTE % 2:
                how = None
            url = (self._closed if how == REFUSED else self.server).url
            timeout = httpx.Timeout(60, read=0.02 if how == HANGS else 60)
            self._client.post(url, json=order | {"how": how}, timeout=timeout).raise_for_status()

        @handlers.on_event
        def chat(event: Event) -> None:
            self.chat.append(event.text)

        self.close()
        queues = ["hooks", "alerts"]
        self.runner = Runner(self._dsn, queues=queues, handlers=handlers, code_version=version)
        self.runner.start()

    def close(self) -> None:
        if self.runner:
            self.runner.stop()

    def order(self, count: int, partner: str = "globex", lane: str | None = None) -> None:
        self.db.execute(
            "select rdq.submit('hooks', 'post', json_build_object('partner', %s::text),"
            " lane => %s) from generate_series(1, %s)",
            [partner, lane, count],
        )

    def ask(self, query: str, *values: object) -> Any:
        return self.db.execute(query, values).fetchone()[0]

    def left(self) -> int:
        """Count the orders that have not succeeded."""
        return self.ask("select count(*) from rdq.task where queue = 'hooks'") - self.ask(
            "select count(*) from rdq.attempt where queue = 'hooks' and outcome = 'SUCCEEDED'"
        )

    def calls_since(self, moment: timedelta, *partners: str) -> int:
        return sum(at >= moment and name in (partners or [name]) for at, name in self.calls)

    def let_all_die(self) -> None:
        dying = """
            select count(*) from rdq.task t
            where queue = 'hooks' and not exists (select from rdq.dead where task_id = t.id)"""
        self.clock.run(2 * HOUR, until=lambda: not self.ask(dying))
        assert self.clock.elapsed < 2 * HOUR

    def heal(self, within: timedelta, but: int = 0) -> timedelta:
        """Wait until all orders but some are delivered, and return how long that took."""
        took = self.clock.run(within, until=lambda: self.left() == but)
        assert self.left() == but, self.db.execute("select * from rdq.recoveries()").fetchall()
        return took

    def assert_nobody_died_twice(self, orders: int) -> None:
        assert self.ask("select sum(deaths) from rdq.death_count") == orders
        assert self.ask("select max(redrive_count) from rdq.tasks") == 0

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
    shop.deploy("v1")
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


@pytest.mark.parametrize("has_lanes", [True, False], ids=["lanes", "no lanes"])
@pytest.mark.thorough(reason="waits: ticks through a long outage")
def test_of_five_partners_the_two_that_return_get_their_letters(shop, has_lanes):
    shop.down |= dict.fromkeys(PARTNERS, 502)
    shop.deploy("v1")
    for partner in PARTNERS:
        shop.order(200, partner, lane=partner if has_lanes else None)
    shop.let_all_die()
    shop.clock.run(HOUR)
    assert shop.ask("select count(distinct fingerprint) from rdq.dead") == 1

    returned = shop.clock.elapsed
    del shop.down["acme"], shop.down["globex"]
    took = shop.heal(within=30 * MINUTE if has_lanes else 12 * HOUR, but=600)
    others = shop.calls_since(returned, *PARTNERS[2:])
    print(f"\ntwo partners had theirs in {took}; the other three got {others} calls")
    print(*shop.chat, sep="\n")
    assert +shop.delivered == {"acme": 200, "globex": 200}
    shop.assert_nobody_died_twice(1000)
    if has_lanes:
        kinds = "select array_agg(distinct extra) from rdq.attempt where attempt_no > 5"
        assert {*shop.ask(kinds)} == {"probe", None}
        assert others <= 3 * (2 + took / (5 * MINUTE))


def test_a_partner_that_flaps_every_minute_gets_everything(shop):
    shop.down["globex"] = 502
    shop.deploy("v1")
    shop.order(300, lane="globex")
    shop.let_all_die()
    began = shop.clock.elapsed
    shop.flaps = True
    # A last letter is probed once an hour, and has an even chance each time.
    took = shop.heal(within=24 * HOUR)
    print(f"\nall delivered in {took}, in {shop.calls_since(began)} calls")
    print(*shop.chat, sep="\n")
    assert shop.delivered == {"globex": 300}
    shop.assert_nobody_died_twice(300)


@pytest.mark.thorough(reason="waits: ticks through three days")
def test_ten_hopeless_letters_hold_up_nothing_and_are_left_alone_after_three_days(shop):
    shop.down |= {"globex": 502, "hopeless": 502}
    shop.deploy("v1")
    shop.order(10, "hopeless", lane="globex")
    shop.order(990, lane="globex")
    shop.let_all_die()
    del shop.down["globex"]
    began = shop.clock.elapsed
    took = shop.heal(within=15 * MINUTE, but=10)

    shop.clock.run(72 * HOUR)
    ended = shop.clock.elapsed
    shop.clock.run(2 * HOUR)
    print(f"\n990 delivered in {took}; the ten got {shop.calls_since(began, 'hopeless')} calls")
    print(*shop.chat, sep="\n")
    assert shop.calls_since(began, "hopeless") <= 10 * (72 + 3)
    assert shop.calls_since(ended) == 0
    assert shop.ask("select count(*) from rdq.dead") == 10
    assert shop.ask("select count(*) from rdq.recoveries()") == 0
    given_up = """
        select count(*) from rdq.task
        where queue = 'alerts' and convert_from(payload, 'UTF8')::jsonb ->> 'kind' = %s"""
    assert shop.ask(given_up, "recovery_gave_up") == 1
    # The others have succeeded more than a day ago, so retention has deleted their attempts.
    shop.calls = [call for call in shop.calls if call[1] == "hopeless"]


def test_a_wrong_fix_meets_only_probes_and_the_right_one_gets_all_tasks(shop):
    shop.deploy("v1", needs="customer")
    shop.order(500)
    shop.let_all_die()
    shop.clock.run(20 * MINUTE)

    began = shop.clock.elapsed
    shop.deploy("v2", needs="customer")
    shop.clock.run(30 * MINUTE)
    wrong = "select count(*), array_agg(distinct extra) from rdq.attempt where code_version = 'v2'"
    probes, kinds = shop.db.execute(f"{wrong} and queue = 'hooks'").fetchone()
    assert kinds == ["probe"]
    assert probes == shop.calls_since(began) <= 12

    shop.deploy("v3")
    took = shop.heal(within=6 * MINUTE)
    print(f"\nthe wrong fix met {probes} probes; the right one had all 500 in {took}")
    print(*shop.chat, sep="\n")
    assert shop.delivered == {"globex": 500}
    assert shop.ask("select array_agg(distinct actor) from rdq.runs") == ["recovery"]
    shop.assert_nobody_died_twice(500)
