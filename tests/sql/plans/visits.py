"""Every page of the console beside the million dead letters of `graves`, as an operator.

With RDQ_TEST_FULL=1, times are checked and printed too (``pytest -s``), and the export is larger.
"""

import re
import time

import httpx

from tests.support import pages, tours
from tests.support.browsers import ENVIRONMENT, visitor
from tests.support.servers import Api, Site
from tests.support.waiting import FULL, wait_until

FIRST_BYTE_SECONDS = 0.1
BUFFERS = {
    # Both count the dead letters in the index of causes, and fold their 500 fingerprints.
    "/": 12_000,
    "/causes": 8_500,
    "/causes?queue=q1&since=24h": 8_000,
    "/causes?redrive_id={run_id}": 2_000,
    # The index of causes has no times, so this reads the table once.
    "/causes?until=1h": 35_000,
    # Bounded samples: 42,000 for what the tasks have in common, 14,000 for how the cause stands.
    "/causes/{fingerprint}": 77_000,
    "/causes/{fingerprint}?until=1h": 79_500,
    "/dead-letters": 1_500,
    "/dead-letters?until=10d&handler=rare": 3_000,
    # From here to the previews, the cost is that of the 2,000 dead letters that are chosen.
    "/dead-letters/newest?fingerprint={fingerprint}": 30_000,
    "/dead-letters/by-runner?fingerprint={fingerprint}": 12_000,
    "/dead-letters/export.csv?fingerprint={fingerprint}": 30_000,
    "/dead-letters/export.ndjson?fingerprint={fingerprint}": 30_000,
    "/causes/{fingerprint}/export.csv": 30_000,
    "/causes/{fingerprint}/export.ndjson": 30_000,
    "/runs/redrive/new?states=dead&fingerprint={fingerprint}": 20_000,
    "/runs/purge/new?fingerprint={fingerprint}": 8_000,
    "/runs/archive/new?fingerprint={fingerprint}": 8_000,
    "/archive": 500,
    "/archive/export.jsonl": 1_000,
    "/dead-letters/export.jsonl?task_ids={task_id}": 1_000,
    "/runs": 500,
    "/runs/{run_id}": 500,
    # A third is for rdq.why, which also reads the handler's policy and the counts of the life.
    "/tasks/{task_id}": 650,
    "/tasks/{task_id}/compare": 500,
    "/tasks/{task_id}/payload": 500,
    "/tasks/{task_id}/edit": 500,
    # Without a status, a search that finds nothing is bounded by time, and not by pages.
    "/search?term=nothing&status=DEAD": 12_000,
    "/search?term=payload": 6_000,
    "/search?term={task_id}": 6_000,
    "/queues": 335,
    "/queues/{queue}?status=DEAD": 3_500,
    # The share of each lane needs a count of all, from the index of causes.
    "/lanes": 1_500,
    "/runners": 100,
    # It samples the retries and the recent deaths of each of the seven queues.
    "/doctor": 2_250,
    "/audit": 500,
}
BUFFERS_OF_AN_UPDATE = {"/": 300, "/causes?until=2999-01-01": 1_200, "/queues": 100}
"""For one more open tab, which shares the counts of the first."""


def check_console(site: Site) -> None:
    """Check the cost of each page, of updates, and of an export."""
    paths = {re.sub(r"\w+/new$", "{verb}/new", path.partition("?")[0]) for path in BUFFERS}
    # An address alone gives the pages of an erasure nothing to read.
    assert paths == tours.routes("GET") - {"/erase", "/erase/done"}
    names = {
        "queue": "q1",
        "fingerprint": "cafecafecafec1f1",
        "task_id": "01890000-0000-7000-8000-000000000001",
        "run_id": site.value("select run_id from rdq.runs where verb = 'redrive'"),
    }
    site.value(
        "select rdq.cancel_run(run_id) from rdq.runs where verb = 'purge' and state = 'RUNNING'"
    )
    site.value("select rdq.archive(task_id) from rdq.dlq_list(max_rows => 1)")
    # Until a vacuum, a count reads every row of the pages from which the purge has deleted.
    site.db.execute("vacuum (index_cleanup on) rdq.dead")
    # Which queues are so quick to count that each page counts them depends on the machine.
    site.db.execute(
        "create or replace function rdq._slow_count() returns interval return interval '0'"
    )
    with site.serve("--upkeep"):
        wait_until(lambda: site.value("select count(*) from rdq.queue_count"))
    site.db.execute("update rdq.queue_count set took = '1 minute'")  # good for the whole test
    with site.serve(*pages.ONE_SESSION, "--statement-timeout", "60", env=ENVIRONMENT) as api:
        addresses = {path: path.format(**names) for path in BUFFERS}
        # Each visitor has a new role, for which nothing is cached.
        times = {p: visit(visitor(api, "operator"), addresses[p]) for p in BUFFERS if FULL}
        touched = {p: buffers(api, visitor(api, "operator"), addresses[p]) for p in BUFFERS}
        for path, (first, last) in times.items():
            print(f"{first:6.3f} s first, {last:6.3f} s last, {touched[path]:6} buffers  {path}")
        excess = {path: count for path, count in touched.items() if count > BUFFERS[path]}
        assert not excess, excess
        _check_updates(api)
        _check_export(api, 100_000 if FULL else 20_000)
    late = {path: first for path, (first, _) in times.items() if first > FIRST_BYTE_SECONDS}
    # That one is not a page: it reads its dead letters, and then redirects.
    assert all("/newest" in path for path in late), late


def visit(client: httpx.Client, address: str) -> tuple[float, float]:
    """Return the seconds until the first and the last byte of a page, which must have worked."""
    began = time.perf_counter()
    with client.stream("GET", address) as answer:
        first = time.perf_counter() - began
        _, problem, rest = answer.raise_for_status().read().partition(b'class="problem"')
        assert not problem, f"{address}: {rest[:1000]}"
    return first, time.perf_counter() - began


def buffers(api: Api, client: httpx.Client, address: str) -> int:
    """Count the buffers that the server's own sessions touch for a page."""
    before = so_far(api)
    visit(client, address)
    return so_far(api) - before


def so_far(api: Api) -> int:
    """End the server's sessions, which makes them report their buffers, and count all."""
    end = "select count(pg_terminate_backend(pid)) from pg_stat_activity where usename = %s"
    wait_until(lambda: not api.site.value(end, api.site.login))
    with api.client() as client:
        wait_until(lambda: client.get("/readyz").is_success)
    return pages.of_all_sessions(api.site.db)


def _check_updates(api: Api) -> None:
    client = visitor(api, "operator")

    def touched(path: str) -> int:
        visit(client, path)
        before = so_far(api)
        with client.stream("GET", path, headers={"accept": "text/event-stream"}) as answer:
            assert next(answer.iter_lines()) == "event: page"
        return so_far(api) - before

    for path, most in BUFFERS_OF_AN_UPDATE.items():
        # On a machine that stalls, the shared counts can expire between the two requests.
        assert any(touched(path) <= most for _ in range(3)), path


def _check_export(api: Api, rows: int) -> None:
    sizes, began = [], time.perf_counter()
    with visitor(api, "operator").stream("GET", "/dead-letters/export.ndjson") as answer:
        for number, _ in zip(range(rows + 1), answer.iter_lines(), strict=False):
            if number % (rows // 10) == 0:
                sizes.append(api.metric("process_resident_memory_bytes") / 1e6)
    seconds = time.perf_counter() - began
    print(f"exported {rows} rows in {seconds:.1f} s, in {sizes[0]:.1f} to {max(sizes):.1f} MB")
    assert len(sizes) == 11
    assert max(sizes) - sizes[0] < 6, sizes
