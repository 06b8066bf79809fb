"""The gauges of the queues are the same in every runner, and cost one short query."""

from collections.abc import Iterator
from contextlib import closing, contextmanager

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from rdq_runner import submit
from rdq_runner.database.sessions import Database
from rdq_runner.monitoring import gauges
from rdq_runner.monitoring.gauges import QueueGauges
from rdq_runner.monitoring.lane_gauges import CAUSES
from tests.runner.monitoring.conftest import Watch
from tests.support.queues import Queue
from tests.support.runners import Hold
from tests.support.waiting import wait_until
from tests.support.watching import Scrape


def depths(scrape: Scrape) -> dict[str, float]:
    """Return the gauges of the queue q, except the ages."""
    return {
        name: scrape.value(name, queue="q")
        for name in scrape.names
        if name.startswith("rdq_queue_") and "age" not in name
    }


def test_two_runners_report_the_same_gauges(queue: Queue, watch: Watch, hold: Hold) -> None:
    queue.alter(max_attempts=1)
    queue.db.execute("select rdq.create_queue('empty')")
    one, two = watch("--concurrency", "1").site, watch().site
    queue.wait_for("DEAD", queue.submit("fail", **{"class": "PERMANENT"}))
    queue.submit("hold", **hold.payload)
    hold.wait_until_begun()
    queue.db.execute("select rdq.submit('q', 'ok', '', run_at => now() + interval '1 hour')")
    queue.db.execute("select rdq.pause_queue('q', 'test')")
    with queue.db.transaction():  # counts may be cached at any moment
        for _ in range(3):
            queue.submit("ok")
        for _ in range(2):
            queue.db.execute("select rdq.cancel(%s)", [queue.submit("ok")])
        queue.db.execute(
            "update rdq.due set due_at = due_at - interval '1 hour'"
            " where due_at <= clock_timestamp()"
        )
        queue.db.execute("delete from rdq.low_water")  # no ticket is looked for below it
    expected = {
        "rdq_queue_due": 3,
        "rdq_queue_scheduled": 1,
        "rdq_queue_retrying": 0,
        "rdq_queue_in_backoff": 0,
        "rdq_queue_succeeded_per_minute": 0,
        "rdq_queue_in_flight": 1,
        "rdq_queue_expired": 0,
        "rdq_queue_hung": 0,
        "rdq_queue_dead": 3,
        "rdq_queue_failed": 1,
        "rdq_queue_cancelled": 2,
        "rdq_queue_demand": 1,
        "rdq_queue_paused": 1,
        "rdq_queue_runners": 2,
    }
    for site in (one, two):
        site.wait_for(2, "rdq_queue_runners", queue="q")
        scrape = site.wait_for(3, "rdq_queue_due", queue="q")
        assert depths(scrape) == expected
        assert scrape.value("rdq_queue_oldest_due_age_seconds", queue="q") > 3600
        assert 0 < scrape.value("rdq_queue_oldest_dead_age_seconds", queue="q") < 60
        assert 0 < scrape.value("rdq_queue_oldest_failed_age_seconds", queue="q") < 60
        assert 0 < scrape.value("rdq_queue_oldest_attempt_age_seconds", queue="q") < 60
        for age in ("due", "failed", "attempt", "snooze"):
            assert scrape.values_of(f"rdq_queue_oldest_{age}_age_seconds", queue="empty") == [0]
        assert scrape.value("rdq_queue_runners", queue="empty") == 0
        # Zero, unless the machine was so busy that the count was worth keeping.
        ages = scrape.values_of("rdq_queue_stats_age_seconds")
        assert [0 <= age < 60 for age in ages] == [True, True]
        assert scrape.value("rdq_database_scrape_success") == 1


def test_a_scrape_is_fast_with_as_many_runners_as_a_role_can_have(
    queue: Queue, watch: Watch
) -> None:
    queue.db.execute("select rdq.create_queue('q' || n) from generate_series(1, 200) n")
    queue.db.execute(
        """
        insert into rdq.runner (
          runner, host, version, queues, concurrency, in_flight, unreported, started_at, seen_at
        )
        select
          'r' || n, 'host', '', array['q1', 'q' || 2 + n % 199], 1, 0, 0, now(),
          now() + interval '1 hour'
        from generate_series(1, 1000) n
        """
    )
    scrape = watch().site.wait_for(1, "rdq_database_scrape_success")
    assert scrape.value("rdq_queue_runners", queue="q2") == 5
    assert scrape.value("rdq_queue_runners", queue="q1") == 1000


def test_a_lease_that_nobody_reclaims_counts_as_expired(queue: Queue, watch: Watch) -> None:
    queue.db.execute("select rdq.create_queue('other')")
    queue.db.execute("select rdq.submit('other', 'ok', '')")
    queue.db.execute("select rdq.claim('{other}', 'psql', lease => '1 second')")
    # A runner without rights on the queue does not reclaim it.
    with role(queue, "worker", "{q}") as user:
        queue.db.execute("select rdq.grant_access(%s, 'viewer', '{*}')", [user])
        site = watch(dsn=make_conninfo(queue.db.info.dsn, user=user)).site
        scrape = site.wait_for(1, "rdq_queue_expired", queue="other")
        assert scrape.value("rdq_queue_in_flight", queue="other") == 1


def test_a_runner_without_the_capability_viewer_reports_it_and_works(
    queue: Queue, watch: Watch
) -> None:
    with role(queue, "worker", "{q}") as user:
        watched = watch(dsn=make_conninfo(queue.db.info.dsn, user=user))
        queue.wait_for("SUCCEEDED", queue.submit("ok"))
        for _ in range(3):
            scrape = watched.site.scrape()
        assert scrape.values_of("rdq_database_scrape_success") == [0]
        assert scrape.values_of("rdq_queue_due") == []
        assert scrape.value("rdq_database_outages_total") == 0
        # It is ready only after its first tick, which may end after the task.
        wait_until(lambda: watched.site.status("/readyz") == 200)
        watched.process.wait_for("no gauges of the queues")
        said = [e for e in watched.process.events if e["event"] == "no gauges of the queues"]
        assert [e["sqlstate"] for e in said] == ["42501"]
        assert said[0]["hint"].endswith(f"select rdq.grant_access('{user}', 'viewer', '{{q}}');")
        watched.process.stop()


def test_a_locked_table_delays_a_scrape_only_for_seconds(queue: Queue, watch: Watch) -> None:
    site = watch().site
    site.wait_for(1, "rdq_database_scrape_success")
    with psycopg.connect(queue.db.info.dsn) as locking:
        locking.execute("lock table rdq.dead in access exclusive mode")
        # The last answer is cached for a second, and `Site` waits only a little longer.
        scrape = site.wait_for(0, "rdq_database_scrape_success")
        assert scrape.values_of("rdq_database_scrape_success") == [0]
        assert scrape.values_of("rdq_slots") == [8]
    site.wait_for(1, "rdq_database_scrape_success")


def test_scrapes_within_a_second_share_one_query(
    queue: Queue, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert gauges.CACHE_SECONDS == 1.0
    queue.submit("ok")
    client = Database(queue.db.info.dsn, "test")
    collector = QueueGauges(client)
    try:
        monkeypatch.setattr(gauges, "CACHE_SECONDS", 3600.0)
        ages = {tuple(oldest(collector)) for _ in range(5)}
        assert len(ages) == 1
        monkeypatch.setattr(gauges, "CACHE_SECONDS", 0.1)
        queue.db.execute("update rdq.due set due_at = due_at - interval '1 hour'")
        wait_until(lambda: [*oldest(collector)] > [3600.0])
    finally:
        collector.close()
        client.close()


def oldest(collector: QueueGauges) -> Iterator[float]:
    """Yield the ages of the oldest due tasks."""
    for family in collector.collect():
        if family.name == "rdq_queue_oldest_due_age_seconds":
            yield from (sample.value for sample in family.samples)


@contextmanager
def role(queue: Queue, capability: str, queues: str) -> Iterator[str]:
    """Create a role with one capability."""
    name = f"rdq_test_{queue.db.info.dbname[-12:]}"
    queue.db.execute(f"create role {name} login")
    queue.db.execute("select rdq.grant_access(%s, %s, %s)", [name, capability, queues])
    try:
        yield name
    finally:
        queue.db.execute(
            "select pg_terminate_backend(pid, 5000) from pg_stat_activity where usename = %s",
            [name],
        )
        queue.db.execute(f"drop owned by {name}")
        queue.db.execute(f"drop role {name}")


def test_lanes_are_counted_by_what_blocks_them(queue: Queue, watch: Watch) -> None:
    queue.alter(lane_order="strict", breaker={"sample": 1, "cooldown": "1 hour"})
    queue.db.execute("select rdq.create_queue('empty')")
    queue.db.execute("select rdq.pause_lane('q', 'a'), rdq.pause_lane('q', 'b')")
    for lane in "abcd" * 2:
        error_class = "PERMANENT" if lane == "c" else "TRANSIENT"
        submit(queue.db, "q", "fail", {"class": error_class}, lane=lane)
    site = watch().site
    site.wait_for(1, "rdq_lanes_open_breakers", queue="q")
    scrape = site.wait_for(1, "rdq_lanes_dead_heads", queue="q")
    assert (scrape.value("rdq_lanes_paused"), scrape.value("rdq_lanes_waiting")) == (2, 4)
    shares = {"paused": 0.5, "dead_head": 0.25, "breaker": 0.25}
    for cause in CAUSES:
        found = scrape.values_of("rdq_lanes_blocked_ratio", queue="q", cause=cause)
        assert found == [shares.get(cause, 0)]
    assert scrape.values_of("rdq_lanes_blocked_ratio", queue="empty") == [0] * len(CAUSES)


def test_a_scrape_has_the_queues_even_if_the_lanes_take_too_long(
    queue: Queue, database: str
) -> None:
    with queue.db.transaction(), closing(QueueGauges(Database(database, "test"))) as collector:
        queue.db.execute("lock table rdq.gate")
        found = {s.name: s.value for family in collector.collect() for s in family.samples}
    assert (found["rdq_queue_due"], found["rdq_database_scrape_success"]) == (0, 0)
    assert "rdq_lanes_waiting" not in found
