"""Metrics and health checks, as a runner and a server really answer them."""

import asyncio
import socket
import threading

import httpx
import psycopg
from prometheus_client import CollectorRegistry
from prometheus_client.parser import text_string_to_metric_families

import rdq_server
from rdq_brokers.metrics import SourceMetrics
from rdq_runner import Handlers, Runner
from tests.support.waiting import wait_until
from tests.surface.outputs import keys

PATHS = ("/healthz", "/readyz", "/metrics")


def facts(dsn):
    yield from _describe("server", asyncio.run(_ask_a_server(dsn)))
    yield from _describe("runner", _ask_a_runner(dsn))
    # No broker is at hand, so these are asked of the metrics themselves.
    for metric in vars(SourceMetrics(CollectorRegistry())).values():
        [family] = metric.describe()
        yield f"intake {family.name}: is a {family.type}"
        yield from (f"intake {family.name}: label {label}" for label in metric._labelnames)


async def _ask_a_server(dsn):
    app = rdq_server.app(dsn, upkeep=False, console=False)
    async with app.lifespan(), httpx.AsyncClient(transport=httpx.ASGITransport(app)) as client:
        return [await client.get(f"http://localhost{path}") for path in PATHS]


def _ask_a_runner(dsn):
    # Some series exist only while a task runs.
    handlers, running, done = Handlers(), threading.Event(), threading.Event()

    @handlers.handler("hold")
    def hold(task):
        running.set()
        done.wait(60)

    with psycopg.connect(dsn) as db:
        db.execute("select rdq.create_queue('q'), rdq.submit('q', 'hold', '{}'::json)")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with (
        Runner(dsn, queues=["q"], handlers=handlers, metrics_port=port),
        httpx.Client(base_url=f"http://127.0.0.1:{port}", trust_env=False, timeout=30) as client,
    ):
        try:
            wait_until(running.is_set)
            wait_until(lambda: "rdq_database_scrape_success 1" in client.get("/metrics").text)
            wait_until(lambda: client.get("/readyz").is_success)
            return [client.get(path) for path in PATHS]
        finally:
            done.set()


def _describe(process, responses):
    *checks, scrape = responses
    for response in checks:
        yield f"{process} {response.url.path}: answers {response.status_code}"
        yield from keys(f"{process} {response.url.path} ", response.json())
    for family in text_string_to_metric_families(scrape.text):
        if family.name.startswith("rdq_") and not family.name.endswith("_created"):
            subject = f"{process} {family.name}"
            yield f"{subject}: is a {family.type}"
            for sample in family.samples:
                yield from (f"{subject}: label {label}" for label in sample.labels)
                if "le" in sample.labels:
                    yield f"{subject}: bucket {sample.labels['le']}"
