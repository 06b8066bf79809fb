"""With default settings, rdq gives up on work that is stuck, and on no other."""

import random
import shlex
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from itertools import count

import psycopg
import pytest
import requests
from psycopg.conninfo import make_conninfo

from proof.outages.clock import Clock
from tests.acceptance.situations.shop import DAY, HOUR, MINUTE, OK, Order, Shop
from tests.conftest import Connection
from tests.support.documents import blocks
from tests.support.in_process import in_process
from tests.support.waiting import LONGEST_SECONDS

Session = tuple[Connection, Clock]

ITEMS = 10_000
MISHAPS = {"deploy": 30, "crash": 5, "error": 20}
# How a worker reports each of them. After a crash it says nothing, and its lease expires.
REPORTS = {
    None: "select rdq.complete(%s, %s)",
    "deploy": "select rdq.release(array[%s], array[%s], 'shutdown')",
    "error": "select rdq.fail(%s, %s, 'RuntimeError', 'the row is odd')",
}
# Longer than any delay or lease.
PAUSE = 2 * HOUR
MOST_ATTEMPTS = 1100


def work(session: Session, handler: Callable[[int, Callable[[int], object]], str | None]) -> str:
    """Run one task to its end, and return its status.

    :param handler: takes the checkpoint and a function that saves one, and returns its mishap.
    """
    db, clock = session
    db.execute("select rdq.create_queue('batch'), rdq.submit('batch', 'backfill', '')")
    saves = psycopg.Cursor(db)  # the clock need not tick for each item
    for _ in range(MOST_ATTEMPTS):
        db.execute("select rdq.upkeep()")
        claim = "select task_id, claim_token from rdq.claim('{batch}', 'worker')"
        for held in db.execute(claim).fetchall():
            [(start,)] = db.execute("select rdq.load_checkpoint(%s, %s)", held)

            def save(value: int, held: tuple[object, ...] = held) -> None:
                saves.execute("select rdq.save_checkpoint(%s, %s, %s::jsonb)", [*held, str(value)])

            if (mishap := handler(start or 0, save)) != "crash":
                db.execute(REPORTS[mishap], held)
        [(status,)] = db.execute("select status from rdq.tasks")
        if status in ("SUCCEEDED", "DEAD"):
            return str(status)
        clock.skip_to(clock.now + PAUSE)
    raise AssertionError("the task does not end")


def test_a_backfill_ends_through_deploys_crashes_and_errors_and_repeats_one_item_for_each(
    session: Session,
) -> None:
    kinds = [*Counter(MISHAPS).elements()]
    mishaps = dict(zip(random.Random(1).sample(range(ITEMS), len(kinds)), kinds, strict=True))
    to_come, done = dict(mishaps), Counter[int]()

    def backfill(start: int, save: Callable[[int], object]) -> str | None:
        for item in range(start, ITEMS):
            done[item] += 1
            if item in to_come:  # at the worst moment: the item is done, and not yet saved
                return to_come.pop(item)
            save(item + 1)
        return None

    assert work(session, backfill) == "SUCCEEDED"
    assert done == Counter([*range(ITEMS), *mishaps])


@pytest.mark.parametrize("mishap", MISHAPS)
def test_a_task_that_saves_a_new_value_each_time_and_gets_nowhere_dies(
    session: Session, mishap: str
) -> None:
    values = count(1)

    def spin(_: int, save: Callable[[int], object]) -> str:
        save(next(values))
        return mishap

    assert work(session, spin) == "DEAD"


class Partner(HTTPServer):
    """Answers each request with the status that `status` returns."""

    status: Callable[[], int]

    class Answer(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.send_response(self.server.status())
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass


class Newcomer(Shop):
    """Has the queue that the README creates, and a handler without any option."""

    def __init__(self, session: Session, dsn: str, partner: Partner) -> None:
        self._dsn, self.partner = dsn, partner
        super().__init__(*session, "no lanes")

    def _set_up(self, setup: str) -> None:
        _, create, _ = blocks("README.md", "sh", "Use it in your project")[1].splitlines()
        done = in_process(*shlex.split(create)[1:], RDQ_DSN=self._dsn)
        assert done.returncode == 0, done.stderr
        self.queue = "orders"
        self._handlers.handler("post")(self._post)

    def _call(self, order: Order) -> None:
        url = f"http://127.0.0.1:{self.partner.server_port}/orders/{order.number}"
        with requests.Session() as client:
            client.trust_env = False
            client.post(url, timeout=LONGEST_SECONDS).raise_for_status()
        order.delivered_at = self.now

    def statuses(self) -> set[str]:
        return {status for (status,) in self.ask("select status from rdq.tasks")}


@pytest.fixture
def shop(session: Session, server_dsn: str) -> Iterator[Newcomer]:
    with Partner(("127.0.0.1", 0), Partner.Answer) as partner:
        threading.Thread(target=partner.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield Newcomer(
                session, make_conninfo(server_dsn, dbname=session[0].info.dbname), partner
            )
        finally:
            partner.shutdown()


def test_the_set_up_of_the_readme_loses_no_task_to_an_outage_of_two_days(shop: Newcomer) -> None:
    shop.partner.status = lambda: 502 if shop.now < DAY else 503
    while shop.now < 2 * DAY:
        shop.order()
        shop.wait(6 * HOUR)
    assert shop.statuses() <= {"DEAD", "PENDING"}
    shop.partner.status = lambda: OK
    shop.expect()
    assert shop.took < 2 * HOUR
    assert shop.statuses() == {"SUCCEEDED"}


def test_the_set_up_of_the_readme_loses_no_task_of_200_to_a_limit_of_five_calls_a_minute(
    shop: Newcomer,
) -> None:
    calls = Counter[float]()

    def limited() -> int:
        calls[minute := shop.now // MINUTE] += 1
        return OK if calls[minute] <= 5 else 429

    shop.partner.status = limited
    shop.order(200)
    shop.expect(patience=DAY)
    assert shop.statuses() == {"SUCCEEDED"}
