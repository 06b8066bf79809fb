"""The rate of submits over HTTP, against ``rdq.submit`` through psycopg with as many connections.

With RDQ_TEST_FULL=1 it runs at full size and checks the ratio. Do that on an idle machine.
"""

import math
import selectors
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

import psycopg
from psycopg.conninfo import make_conninfo

from rdq_server.core.database import SHARE_OF_A_CALLER
from tests.support.servers import Api, Site
from tests.support.waiting import FULL

ROUNDS, EACH = (7, 400) if FULL else (1, 10)
CONNECTIONS = 10
TASKS = CONNECTIONS * EACH
PAYLOAD = "x" * 200


def directly(sessions: list[psycopg.Connection[Any]], queue: str) -> float:
    def submit(session: psycopg.Connection[Any]) -> None:
        for _ in range(EACH):
            session.execute(
                "select rdq.submit(%s, %s, %s)", [queue, "h", PAYLOAD.encode()]
            ).fetchone()

    began = time.perf_counter()
    with ThreadPoolExecutor(CONNECTIONS) as threads:
        list(threads.map(submit, sessions))
    return TASKS / (time.perf_counter() - began)


def over_http(api: Api, token: str, queue: str) -> float:
    request = (
        f"POST /v1/queues/{queue}/handlers/h/tasks HTTP/1.1\r\nHost: a\r\n"
        f"Authorization: Bearer {token}\r\nContent-Length: {len(PAYLOAD)}\r\n\r\n{PAYLOAD}"
    ).encode()
    began, answered = time.perf_counter(), 0
    with selectors.DefaultSelector() as selector:
        for connection in (api.connect() for _ in range(CONNECTIONS)):
            selector.register(connection, selectors.EVENT_READ, connection)
            connection.sendall(request)
        while answered < TASKS:
            for key, _ in selector.select():
                if key.data.recv(4096).endswith(b"}"):
                    answered += 1
                    if answered <= TASKS - CONNECTIONS:
                        key.data.sendall(request)
    return TASKS / (time.perf_counter() - began)


def test_http_submits_at_least_half_as_fast_as_psycopg(site: Site) -> None:
    role, queue, ratios = site.role("producer"), site.queue(), []
    dsn, token = make_conninfo(site.login_dsn, user=role), site.token(role)
    print("\nfsync is", site.value("show fsync"))
    with ExitStack() as stack:
        pool_size = math.ceil(CONNECTIONS / SHARE_OF_A_CALLER)
        api = stack.enter_context(site.serve("--pool-size", str(pool_size)))
        sessions = [
            stack.enter_context(psycopg.connect(dsn, autocommit=True)) for _ in range(CONNECTIONS)
        ]
        for _ in range(ROUNDS):
            before = api.metric("process_cpu_seconds_total") if FULL else 0
            direct, http = directly(sessions, queue), over_http(api, token, queue)
            ratios.append(http / direct)
            if FULL:
                cpu = (api.metric("process_cpu_seconds_total") - before) / TASKS * 1e6
                memory = api.metric("process_resident_memory_bytes") / 2**20
                print(f"psycopg {direct:.0f}/s, HTTP {http:.0f}/s, {cpu:.0f} us, {memory:.1f} MiB")
    assert site.value("select count(*) from rdq.task") == 2 * ROUNDS * TASKS
    print(f"median ratio {statistics.median(ratios):.2f}")
    assert not FULL or statistics.median(ratios) >= 0.5
