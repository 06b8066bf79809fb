"""The counters of a runner agree with the history."""

import json
from datetime import timedelta

import pytest
from prometheus_client import CollectorRegistry

from rdq_runner import Handlers, Runner, Task, submit, withdraw
from rdq_runner.database.rows import Tick
from rdq_runner.monitoring.counters import MOST_PAIRS, OTHER, UNKNOWN, Metrics
from rdq_runner.monitoring.upkeep import Upkeep
from rdq_runner.text.logs import MOST_WARNINGS
from rdq_runner.worker import claims, reports
from tests.runner.conftest import only_notices
from tests.runner.monitoring.conftest import Watch
from tests.runner.ordeals import registered
from tests.support.logs import events
from tests.support.passing import let_pass
from tests.support.queues import Queue
from tests.support.runners import Hold, Start
from tests.support.waiting import wait_until

HOUR = {"ladder": ["1 hour"], "jitter": 0}


def wait_until_listening(queue: Queue, runners: int) -> None:
    """Wait until this many runners listen for deaths, because they do not count earlier ones."""
    listening = (
        "select count(*) from pg_stat_activity"
        " where query = 'listen rdq_due' and datname = current_database()"
    )
    wait_until(lambda: queue.db.execute(listening).fetchone() == (runners,))


def test_attempts_are_counted_by_outcome_and_error_class(queue: Queue, watch: Watch) -> None:
    queue.alter(**HOUR)
    site = watch().site
    for _ in range(2):
        queue.submit("ok")
    for kind in ("TRANSIENT", "PERMANENT", "AMBIGUOUS", "none of these"):
        queue.submit("fail", **{"class": kind})
    failed = {"queue": "q", "handler": "fail", "outcome": "FAILED"}
    site.wait_for(2, "rdq_attempts_total", queue="q", handler="ok", outcome="SUCCEEDED")
    site.wait_for(4, "rdq_attempts_total", **failed)
    # The following deaths are counted one by one.
    site.wait_for(3, "rdq_retries_total", handler="fail")
    scrape = site.wait_for(1, "rdq_dead_letters_total", handler="fail")
    # An unclassified error is AMBIGUOUS.
    for kind, count in {"TRANSIENT": 1, "PERMANENT": 1, "AMBIGUOUS": 2}.items():
        assert scrape.value("rdq_attempts_total", **failed, error_class=kind) == count
    assert scrape.value("rdq_dead_letters_total", handler="fail", reason="PERMANENT") == 1
    assert scrape.value("rdq_attempt_duration_seconds_count", handler="fail") == 4
    assert scrape.value("rdq_claim_latency_seconds_count", queue="q") == 6


def test_a_withdrawn_task_that_fails_is_neither_a_death_nor_a_retry(
    queue: Queue, database: str
) -> None:
    handlers, registry = Handlers(), CollectorRegistry()

    @handlers.handler("h")
    def withdraw_and_fail(task: Task) -> None:
        withdraw(database, "q", "key")
        raise ConnectionError

    def counted() -> set[str]:
        return {each.name for metric in registry.collect() for each in metric.samples if each.value}

    submit(queue.db, "q", "h", {}, dedupe_key="key")
    with Runner(database, queues=["q"], handlers=handlers, registry=registry):
        wait_until(lambda: "rdq_attempts_total" in counted())
        assert counted().isdisjoint({"rdq_dead_letters_total", "rdq_retries_total"})


def test_a_probe_that_fails_is_neither_a_death_nor_a_failure_to_alert_on(
    queue: Queue, watch: Watch
) -> None:
    queue.alter(max_attempts=1, recover={"every": "1 second"})
    site = watch().site
    queue.submit("fail", **{"class": "TRANSIENT"})
    scrape = site.wait_for(1, "rdq_attempts_total", handler="fail", outcome="STILL_DEAD")
    assert scrape.value("rdq_attempts_total", handler="fail", outcome="FAILED") == 1
    assert scrape.value("rdq_dead_letters_total", handler="fail") == 1
    assert scrape.value("rdq_retries_total", handler="fail") == 0


def test_a_success_after_a_failure_counts_as_one_after_a_retry(queue: Queue, watch: Watch) -> None:
    queue.alter(**HOUR)
    site = watch().site
    queue.wait_for_outcomes("FAILED", queue.submit("flaky"))
    let_pass(queue.db, timedelta(hours=1))
    queue.submit("ok")
    scrape = site.wait_for(1, "rdq_successes_after_retry_total", queue="q", handler="flaky")
    assert scrape.value("rdq_retries_total", handler="flaky") == 1
    # The latency of a retry counts from when it was due, not from the submit.
    assert scrape.value("rdq_claim_latency_seconds_count", handler="flaky") == 2
    assert scrape.value("rdq_claim_latency_seconds_sum", handler="flaky") < 3600
    site.wait_for(1, "rdq_attempts_total", handler="ok", outcome="SUCCEEDED")
    assert site.scrape().value("rdq_successes_after_retry_total", handler="ok") == 0


def test_the_lease_of_a_cancelled_task_counts_as_revoked(
    queue: Queue, watch: Watch, hold: Hold
) -> None:
    site = watch().site
    task = queue.submit("hold", **hold.payload)
    hold.wait_until_begun()
    queue.db.execute("select rdq.cancel(%s)", [task])
    site.wait_for(1, "rdq_heartbeats_lost_total", queue="q", handler="hold")
    assert site.scrape().value("rdq_leases_revoked_total", queue="q", handler="hold") == 1


def test_a_lost_lease_is_counted_when_it_is_lost_and_its_report_as_stale(
    queue: Queue, watch: Watch, hold: Hold
) -> None:
    queue.alter(lease="9 seconds", **HOUR)
    site = watch().site
    task = queue.submit("hold", **hold.payload)
    hold.wait_until_begun()
    scrape = site.wait_for(1, "rdq_in_flight", queue="q", handler="hold")
    assert scrape.value("rdq_heartbeats_lost_total") == 0
    queue.take_back(task)
    site.wait_for(1, "rdq_heartbeats_lost_total", queue="q", handler="hold")
    hold.end()
    scrape = site.wait_for(1, "rdq_attempts_total", handler="hold", outcome="STALE")
    assert scrape.value("rdq_attempts_total") == 1
    assert scrape.value("rdq_successes_after_retry_total") == 0


def test_a_death_during_a_claim_is_counted_only_by_that_runner(
    queue: Queue, watch: Watch, hold: Hold
) -> None:
    queue.alter(lease="9 seconds", max_attempts=1)
    victim = watch()
    task = queue.submit("hold", **hold.payload)
    hold.wait_until_begun()
    sites = [watch().site for _ in range(2)]
    wait_until_listening(queue, 3)
    victim.process.kill()
    queue.wait_for("DEAD", task)
    deaths = {"queue": "q", "handler": "hold", "reason": "VANISHED"}

    def counted() -> float:
        return sum(site.scrape().value("rdq_dead_letters_total", **deaths) for site in sites)

    wait_until(counted)
    # Both runners have received the notification, because they have received a later one.
    after = queue.submit("fail", **{"class": "PERMANENT"})
    queue.wait_for("DEAD", after)
    wait_until(lambda: counted() == 1)


def test_a_call_that_reports_and_claims_counts_its_successes_and_its_deaths(
    queue: Queue, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(claims, "EXCHANGE_SECONDS", 60.0)
    monkeypatch.setattr(reports, "LINGER_SECONDS", 60.0)
    queue.alter(lane_order="strict", lane_on_dead="skip")
    cancelled, _, late = [submit(queue.db, "q", "act", "", lane=lane) for lane in "abb"]

    def act(task: Task) -> None:
        if task.id == cancelled:
            queue.db.execute("select rdq.cancel(%s)", [cancelled])
        else:
            wait_until_listening(queue, 1)
            queue.db.execute("update rdq.due set give_up_at = now() where task_id = %s", [late])

    registry = CollectorRegistry()
    start(handlers=registered(act), registry=registry, **only_notices())

    def counted(name: str, **labels: str) -> float | None:
        return registry.get_sample_value(name, {"queue": "q", "handler": "act", **labels})

    wait_until(lambda: counted("rdq_attempts_total", outcome="STALE", error_class=""))
    wait_until(lambda: counted("rdq_attempts_total", outcome="SUCCEEDED", error_class="") == 1)
    wait_until(lambda: counted("rdq_dead_letters_total", reason="DEADLINE") == 1)


def test_a_task_that_nobody_can_run_is_counted_when_it_dies(queue: Queue, watch: Watch) -> None:
    queue.alter(max_attempts=1, max_releases=0)
    site, other = watch().site, watch().site
    wait_until_listening(queue, 2)
    queue.wait_for("DEAD", queue.submit("nowhere"))
    deaths = {"queue": "q", "handler": UNKNOWN, "reason": "UNROUTABLE"}

    def counted() -> float:
        return sum(
            each.scrape().value("rdq_dead_letters_total", **deaths) for each in (site, other)
        )

    wait_until(lambda: counted() == 1)
    assert counted() == 1


def test_every_counter_starts_at_zero(queue: Queue, watch: Watch) -> None:
    site = watch().site
    queue.submit("ok")
    scrape = site.wait_for(1, "rdq_attempts_total", handler="ok", outcome="SUCCEEDED")
    for reason in ("EXHAUSTED", "VANISHED"):
        assert scrape.values_of("rdq_dead_letters_total", handler="ok", reason=reason) == [0]
    # A runner never cancels a task. A zero would look as if nobody had.
    assert scrape.values_of("rdq_dead_letters_total", handler="ok", reason="CANCELLED") == []
    assert scrape.values_of("rdq_heartbeats_lost_total", handler="ok") == [0]


def test_an_application_shows_the_metrics_in_its_own_registry(queue: Queue, start: Start) -> None:
    registry = CollectorRegistry(auto_describe=True)
    runner = start(registry=registry)
    labels = {"queue": "q", "handler": "ok", "outcome": "SUCCEEDED", "error_class": ""}
    queue.wait_for("SUCCEEDED", queue.submit("ok"))
    wait_until(lambda: registry.get_sample_value("rdq_attempts_total", labels) == 1)
    assert registry.get_sample_value("rdq_queue_dead", {"queue": "q"}) == 0
    with pytest.raises(ValueError, match="Duplicated"):
        start(registry=registry)
    assert registry.get_sample_value("rdq_attempts_total", labels) == 1
    runner.stop()
    assert list(registry.collect()) == []
    start(registry=registry)


def announce(metrics: Metrics, handler: str) -> None:
    """Announce a dead letter of a handler."""
    notice = {"queue": "q", "handler": handler, "reason": "VANISHED", "count": 2}
    metrics.announced(json.dumps(notice), "claims")


def vanished(registry: CollectorRegistry, handler: str) -> float | None:
    """Return how many dead letters of a handler were counted."""
    labels = {"queue": "q", "handler": handler, "reason": "VANISHED"}
    return registry.get_sample_value("rdq_dead_letters_total", labels)


def test_many_handler_names_do_not_fill_the_memory() -> None:
    registry = CollectorRegistry()
    metrics = Metrics(registry)
    for number in range(MOST_PAIRS + 10):
        announce(metrics, f"h{number}")
    assert vanished(registry, OTHER) == 20


def test_unknown_handlers_do_not_use_up_the_labels_of_known_ones() -> None:
    registry = CollectorRegistry()
    here = {"h"}
    metrics = Metrics(registry, lambda queue, handler: handler in here)
    for number in range(2 * MOST_PAIRS):
        announce(metrics, f"unknown{number}")
    announce(metrics, "h")
    assert (vanished(registry, UNKNOWN), vanished(registry, "h")) == (4 * MOST_PAIRS, 2)
    # Like an endpoint that is registered while the runner works.
    here.add("unknown1")
    announce(metrics, "unknown1")
    assert vanished(registry, "unknown1") == 2
    assert len(next(iter(registry.collect())).samples) < 50


def test_tasks_of_unknown_handlers_cause_few_log_lines_and_one_label(
    queue: Queue, watch: Watch
) -> None:
    watched = watch()
    with queue.db.transaction():
        for number in range(300):
            queue.submit(f"unknown{number}")
    watched.site.wait_for(300, "rdq_attempts_total", handler=UNKNOWN, outcome="RELEASED")
    queue.submit("ok")
    scrape = watched.site.wait_for(1, "rdq_attempts_total", handler="ok", outcome="SUCCEEDED")
    handlers = {dict(labels).get("handler") for _, labels in scrape}
    assert handlers == {None, UNKNOWN, "ok"}
    watched.process.stop()
    said = [e for e in watched.process.events if e["event"] == "no such handler in this runner"]
    assert 1 <= len(said) <= 2 * MOST_WARNINGS


def test_a_failure_in_a_tick_is_counted_and_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    registry = CollectorRegistry()
    upkeep = Upkeep(Metrics(registry))
    caplog.set_level("INFO", "rdq_runner")
    well, ill = Tick(1, 0, 0, 2), Tick(0, 0, 0, 0, ["retention: no, no: never", "redrives: busy"])
    for tick in (well, ill, ill, well, ill):
        upkeep.ticked(tick)
    assert registry.get_sample_value("rdq_upkeep_failures_total") == 6
    assert registry.get_sample_value("rdq_upkeep_total", {"action": "purged"}) == 4
    assert events(caplog) == ["upkeep fails", "upkeep fails", "upkeep works again"]
    fields = [vars(record).get("rdq_fields") for record in caplog.records]
    assert fields[1] == {"part": "retention", "reason": "no, no: never"}


def test_a_failing_part_of_a_tick_is_reported_while_the_others_work(
    queue: Queue, watch: Watch
) -> None:
    watched = watch()
    watched.site.wait_for(0, "rdq_upkeep_failures_total")
    queue.db.execute("alter function rdq._past_retention rename to retain_away")
    wait_until(lambda: watched.site.scrape().value("rdq_upkeep_failures_total") >= 2)
    queue.wait_for("SUCCEEDED", queue.submit("ok"))
    watched.process.stop()
    [line] = [e for e in watched.process.events if e["event"] == "upkeep fails"]
    assert (line["level"], line["part"]) == ("warning", "retention")
    assert "_past_retention" in line["reason"]


def test_an_unknown_dead_reason_is_counted() -> None:
    registry = CollectorRegistry()
    notice = {"queue": "q", "handler": "h", "reason": "NEW", "count": 2}
    Metrics(registry).announced(json.dumps(notice), "claims")
    labels = {"queue": "q", "handler": "h", "reason": "NEW"}
    assert registry.get_sample_value("rdq_dead_letters_total", labels) == 2
