"""The retry is the call that failed: each row of that contract, at each way in.

The manual states it in docs/concepts.md, and way.py describes the application.
"""

import random
import select
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from pathlib import Path

import psycopg
import pytest
from psycopg.types.json import Jsonb

from tests.calls.partner import Partner
from tests.calls.way import DONE, STORED
from tests.support import absences
from tests.support.queues import SETTINGS
from tests.support.waiting import wait_until

WAYS = [
    way
    for file in sorted(Path(__file__).with_name("ways").glob("*.py"))
    for way in import_module(f"tests.calls.ways.{file.stem}").WAYS
]
ROWS = {}
TEXTS = ["tea", "", " ", "Ünï 茶 🍵", 'a "b" \\ c', "line\nbreak", "null", "007", "%s $1 :x"]
SHORT_TIMEOUT_SECONDS = 2
# The database is down for this long, and then read-only for as long again.
AWAY_SECONDS = 2.5
# A way's first call may have to compile its program.
BUILD_SECONDS = 1500

pytestmark = pytest.mark.timeout(1800)


def row(check):
    ROWS[check.__name__] = check
    return check


def generated(count):
    draw = random.Random(count)
    return [
        {"order": number, "items": draw.choices(TEXTS, k=draw.randint(1, 4))}
        for number in range(1, count + 1)
    ]


class Tasks:
    """The queue of a way in."""

    def __init__(self, db, way):
        self.db, self.way = db, way
        self.set(**SETTINGS)

    def set(self, **settings):
        self.db.execute("select rdq.create_queue(%s, %s)", [self.way.queue, Jsonb(settings)])

    def column(self, query):
        rows = self.db.execute(f"{query} where t.queue = %s", [self.way.queue])
        return [value for (value,) in rows]

    def statuses(self):
        return self.column("select status from rdq.tasks t")

    def outcomes(self):
        return self.column("select h.outcome from rdq.tasks t, rdq.history(t.task_id) h")

    def fail(self, orders):
        """Make first calls that fail, and leave a task for each that waits for a worker."""
        assert self.way.call(orders) == [STORED] * len(orders)
        if self.way.gives_up:
            assert self.statuses() == ["DEAD"] * len(orders)
            self.db.execute("select rdq.redrive(task_id) from rdq.tasks")
        assert self.statuses() == ["PENDING"] * len(orders)

    def finish(self):
        """Work until every task has ended, and return how."""
        with self.way.work():
            wait_until(lambda: {*self.statuses()} <= {"DEAD", "SUCCEEDED"}, 90)
        return self.statuses()


@row
def the_retry_gets_what_the_first_call_got(way, partner, tasks):
    orders = generated(8)
    partner.answer(503)
    tasks.fail(orders)
    partner.answer(200)
    assert tasks.finish() == ["SUCCEEDED"] * 8
    assert partner.orders(503) == partner.orders(200) == orders


@row
def a_call_that_timed_out_is_kept_and_not_repeated_unasked(way, partner, tasks):
    tasks.set(ambiguous_attempts=1, recover=True)
    partner.answer(None)
    way.timeout = SHORT_TIMEOUT_SECONDS
    assert way.call(generated(1)) == [STORED]
    assert tasks.statuses() == ["DEAD"]
    tasks.db.execute("select rdq.tick()")
    assert tasks.column("select task_id from rdq.recovering_tasks t") == []


@row
def a_call_that_never_arrived_is_repeated(way, partner, tasks):
    tasks.fail(generated(1))
    partner.answer(200)
    assert tasks.finish() == ["SUCCEEDED"]
    assert partner.orders(200) == generated(1)


@row
def failed_calls_are_stored_while_requests_hold_the_whole_pool(way, partner, tasks):
    way.holds_connections = True
    partner.answer(503)
    tasks.fail(generated(40))


@row
def a_failed_call_is_stored_although_the_database_is_away(way, partner, tasks):
    def outage():
        try:
            wait_until(lambda: partner.requests, BUILD_SECONDS)
            with absences.read_only(server, tasks.db):
                with absences.down(server, tasks.db):
                    partner.may_answer.set()
                    time.sleep(AWAY_SECONDS)
                time.sleep(AWAY_SECONDS)
        finally:
            partner.may_answer.set()

    server = way.request.getfixturevalue("server")
    partner.may_answer.clear()
    partner.answer(503)
    with ThreadPoolExecutor(1) as thread:
        away = thread.submit(outage)
        assert way.call(generated(3)) == [STORED] * 3
        away.result()
    assert tasks.statuses() == ["DEAD" if way.gives_up else "PENDING"] * 3
    assert tasks.outcomes() == ["FAILED"] * 3


@row
def a_deploy_kills_nothing(way, partner, tasks):
    way.is_next_release = True
    tasks.fail(generated(1))
    partner.answer(200)

    way.is_next_release = False
    with way.work():
        wait_until(lambda: len([*filter(None, tasks.outcomes())]) > 1, 90)
    assert tasks.outcomes().count("FAILED") == 1
    assert tasks.statuses() != ["DEAD"]

    if tasks.statuses() != ["SUCCEEDED"]:
        way.is_next_release = True
        tasks.db.execute("update rdq.due set due_at = now()")
        assert tasks.finish() == ["SUCCEEDED"]
    [arrived] = partner.orders(200)
    assert {"currency": "EUR"} | arrived == {"currency": "EUR"} | generated(1)[0]


@row
def each_call_has_one_id_of_its_own(way, partner, tasks):
    partner.answer(503)
    tasks.fail(generated(3))
    partner.answer(200)
    assert tasks.finish() == ["SUCCEEDED"] * 3
    pairs = {(request.order["order"], request.key) for request in partner.requests}
    assert len(partner.requests) == 6
    assert len(pairs) == len({key for _, key in pairs if key}) == 3


@row
def a_successful_call_opens_no_connection(way, partner, tasks):
    partner.answer(200)
    with socket.create_server(("127.0.0.1", 0)) as door:
        way.dsn = f"postgresql://nobody@127.0.0.1:{door.getsockname()[1]}/nothing"
        assert way.call(generated(2)) == [DONE] * 2
        assert select.select([door], [], [], 0)[0] == []
    assert partner.orders(200) == generated(2)


@row
def a_call_that_always_fails_ends_as_one_dead_letter(way, partner, tasks):
    tasks.set(max_attempts=2)
    partner.answer(500)
    tasks.fail(generated(1))
    assert tasks.finish() == ["DEAD"]
    assert tasks.outcomes() == ["FAILED"] * len(partner.requests)
    assert len(partner.requests) > 1


@pytest.mark.parametrize(
    ("kind", "check"),
    [
        pytest.param(way, check, id=f"{way.name}-{name}")
        for way in WAYS
        for name, check in ROWS.items()
        if name not in way.cannot
    ],
)
def test_the_contract_holds(kind, check, request, database):
    with Partner() as partner:
        way = kind(request, database, partner.url)
        with psycopg.connect(way.dsn, autocommit=True) as db:
            check(way, partner, Tasks(db, way))


@pytest.mark.parametrize("way", WAYS, ids=lambda way: way.name)
def test_a_row_that_does_not_apply_says_why(way):
    assert way.cannot.keys() < ROWS.keys()
    assert all(reason.endswith(".") for reason in way.cannot.values())
