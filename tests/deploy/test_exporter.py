"""The exporter reports the queues while there is no runner."""

from tests.deploy.conftest import NO_SERVER, Export, Role
from tests.support.queues import Queue
from tests.support.waiting import wait_until


def test_a_viewer_exports_its_queues_without_a_runner(
    queue: Queue, role: Role, export: Export
) -> None:
    queue.db.execute("select rdq.create_queue('secret'), rdq.pause_lane('q', 'acme')")
    task = queue.submit("ok")
    exporter = export(role("viewer"))
    wait_until(lambda: exporter.site.status("/readyz") == 200)
    scrape = exporter.site.wait_for(1, "rdq_database_scrape_success")
    for name in ("rdq_queue_due", "rdq_queue_demand", "rdq_lanes_paused"):
        assert scrape.values_of(name) == [1]
    assert scrape.values_of("rdq_queue_runners") == [0]
    assert scrape.values_of("rdq_redrives") == [0, 0, 0]
    assert "rdq_runner_info" not in scrape.names

    queue.end_other_sessions()
    queue.submit("ok")
    exporter.site.wait_for(2, "rdq_queue_due")
    assert exporter.process.stop() == 0
    assert queue.history(task) == []


def test_the_missing_grant_can_be_pasted_from_the_log(
    queue: Queue, role: Role, export: Export
) -> None:
    exporter = export(role())
    wait_until(lambda: "role is not a viewer" in exporter.site.get("/readyz")[1])
    hint = exporter.process.line("no gauges of the queues")["hint"]
    queue.db.execute(hint.partition(": ")[2])
    exporter.site.wait_for(1, "rdq_database_scrape_success")
    assert exporter.site.status("/readyz") == 200


def test_without_its_database_it_is_alive_and_reports_no_queues(export: Export) -> None:
    site = export(NO_SERVER).site
    scrape = site.scrape()
    assert scrape.values_of("rdq_database_scrape_success") == [0]
    assert "rdq_queue_due" not in scrape.names
    assert (site.status("/healthz"), site.status("/readyz")) == (200, 503)


def test_a_database_without_rdq_is_no_outage(server_dsn: str, export: Export) -> None:
    site = export(server_dsn).site
    wait_until(lambda: "run rdq-runner migrate" in site.get("/readyz")[1])
