"""A Celery worker whose database is away or set up wrongly, on a real Redis."""

import shlex
import time
from contextlib import ExitStack, closing
from functools import partial
from uuid import uuid4

import celery
import pytest
from kombu.utils.json import loads
from psycopg.conninfo import make_conninfo

from rdq_brokers.celery_store import check
from rdq_runner.producers.own_connection import IDLE_SECONDS
from tests.brokers.intakes import PATIENCE
from tests.brokers.test_rabbitmq_frameworks import BASE, Shop
from tests.support import absences
from tests.support.documents import blocks
from tests.support.in_process import in_process
from tests.support.waiting import wait_until as wait_briefly
from tools.brokers.redis import Redis

pytestmark = pytest.mark.timeout(600)
wait_until = partial(wait_briefly, seconds=PATIENCE)
WAITS = "failed calls wait for the database"
TIME_LIMIT = 8


@pytest.fixture
def start(database, tmp_path):
    """Starts a worker. By default it waits long enough for a machine that stalls."""

    def start(**variables):
        variables = {"BASE": BASE, "PATIENCE": str(PATIENCE)} | variables
        return stack.enter_context(closing(Shop(tmp_path, database, redis.url, "s", **variables)))

    with Redis() as redis, ExitStack() as stack:
        yield start


@pytest.fixture
def advice(caplog):
    """Checks a setup, and returns the advice of each error in the log."""

    def advice(dsn):
        caplog.clear()
        with celery.Celery(set_as_current=False) as app:
            app.conf.update(rdq_dsn=dsn, rdq_queue="q")
            assert check(app) is None
        assert "secret" not in caplog.text
        return [r.rdq_fields["advice"] for r in caplog.records if r.levelname == "ERROR"]

    return advice


def type_command(line, dsn):
    done = in_process(*shlex.split(line)[1:], "--dsn", dsn)
    assert done.returncode == 0, done.stderr


def finish(shop):
    shop.app.send_task("shop.receipt", [0])
    wait_until(lambda: "receipt 0" in shop.journal)


def test_a_worker_starts_in_an_outage_and_each_thread_stores_once(start, letters, server, db):
    with absences.down(server, db):
        shop = start(POOL="threads", CONCURRENCY="3", ACKS_EARLY="")
        ids = {shop.app.send_task("shop.flaky").id for _ in range(5)}
        wait_until(lambda: WAITS in shop.log and "cannot check its setup yet" in shop.log)
    letters.wait_for_dead(5)
    assert {loads(payload)["id"] for payload in letters.payloads()} == ids
    # A kept connection would last for a minute, and other workers may need its place.
    kept = """select from pg_stat_activity
        where datname = current_database() and application_name = 'rdq-producer'"""
    wait_briefly(lambda: not db.execute(kept).rowcount, seconds=IDLE_SECONDS * 0.75)


def test_under_gevent_the_time_limit_does_not_end_the_wait(start, letters, server, db):
    with absences.down(server, db):
        shop = start(POOL="gevent", ACKS_EARLY="")
        shop.app.send_task("shop.flaky", time_limit=2, link_error=shop.app.signature("shop.refund"))
        wait_until(lambda: WAITS in shop.log)
        time.sleep(2)
    [letter] = letters.wait_for_dead(1)
    finish(shop)
    assert (letter.error_type, shop.journal) == ("ValueError", ["refund", "receipt 0"])


def test_under_prefork_the_wait_times_out_only_a_task_that_hangs(start, letters, server, db):
    with absences.read_only(server, db):
        shop = start(CONCURRENCY="3", ACKS_EARLY="")
        for name in ("shop.hang", "shop.wait"):
            shop.app.send_task(name, time_limit=TIME_LIMIT)
        wait_until(lambda: shop.journal)
        shop.app.send_task("shop.flaky")
        wait_until(lambda: WAITS in shop.log)
        (shop.folder / "go").touch()
        time.sleep(TIME_LIMIT)
    letters.wait_for_dead(2)
    finish(shop)
    assert sorted(letter.handler for letter in letters.dead()) == ["shop.flaky", "shop.hang"]


def test_with_late_acks_a_task_outlasts_a_read_only_server(start, letters, server, db):
    with absences.read_only(server, db):
        shop = start(POOL="solo", PATIENCE="0.5")
        shop.app.send_task("shop.flaky")
        wait_until(lambda: shop.log.count("failure not stored") >= 2)
    letters.wait_for_dead(1)
    finish(shop)
    assert letters.count() == 1


def test_a_worker_asks_for_the_guides_queue_which_holds_a_pdf_of_900_kb(start, database, db):
    create = blocks("docs/guides/celery.md", "sh")[0].splitlines()[1].replace(" celery", " q")
    shop, pdf = start(), b"%PDF\xff" * 180_000
    wait_until(lambda: "rdq cannot store failures" in shop.log and create in shop.log)
    type_command(create, database)
    shop.app.send_task("shop.ship", [pdf])
    [(payload,)] = wait_until(lambda: db.execute("select payload from rdq.task").fetchall())
    assert loads(payload)["args"] == [pdf]


def test_the_check_says_how_to_mend_a_connection_string(advice, database, monkeypatch):
    monkeypatch.delenv("RDQ_DSN", raising=False)
    assert advice(None) == advice("secret") == ["export RDQ_DSN=postgresql://user@host/database"]
    assert "database in rdq_dsn or" in advice(make_conninfo(database, dbname="absent"))[0]
    assert advice(make_conninfo(database, dbname="postgres")) == ["rdq-runner migrate"]


def test_the_check_names_the_missing_grant_and_leaves_no_task(advice, letters, database, db):
    role = f"shop_{uuid4().hex}"
    dsn = make_conninfo(database, options=f"-c role={role}")
    db.execute(f"create role {role}")
    try:
        [grant] = advice(dsn)
        db.execute("select rdq.grant_access(%s, 'producer', '{other}')", [role])
        assert "rdq.grant_access" in advice(dsn)[0]
        db.execute(grant.partition(": ")[2])
        assert (advice(dsn), letters.count()) == ([], 0)
    finally:
        db.execute(f"drop owned by {role}; drop role {role}")
