"""Citus: a routed submit against a direct one, and which servers the work touches.

It starts a coordinator and two workers of its own, and runs only if RDQ_TEST_CITUS is set. They
share this machine, so it cannot show that throughput grows with nodes.
"""

import time
from collections.abc import Sequence
from itertools import count
from typing import Any, Final

import psycopg

from bench.case import Case, Miscounted, Options
from bench.contender import Grows
from bench.figures import Figures
from bench.payloads import batches, payloads
from bench.stage import Stage
from rdq_admin.cluster.install import install
from tools import citus

TASKS: Final = 2_000
TURN: Final = 50
"""Direct and routed submits alternate, this many each, so that both meet the same conditions."""

_CALLS: Final = """
select coalesce(sum(calls), 0)::bigint from pg_stat_statements
where toplevel and query ~ 'rdq' and query !~ 'pg_stat_statements'"""

Connection = psycopg.Connection[Any]


def cases(options: Options) -> Sequence[Case]:
    """One case, which compares within itself."""
    folder = citus.binaries()
    if folder is None:
        return []
    tasks = options.tasks or TASKS

    def run(contender: Grows, stage: Stage) -> Figures:
        settings = {"shared_preload_libraries": "citus,pg_stat_statements"}
        with citus.servers(folder, settings) as (coordinator, *workers):
            cluster = citus.Cluster(coordinator, workers, "bench")
            cluster.create()
            cluster.join()
            install(cluster.dsn)
            front, *nodes = (
                psycopg.connect(dsn, autocommit=True) for dsn in (cluster.dsn, *cluster.node_dsns)
            )
            front.execute("create extension pg_stat_statements")
            queues = [_queue(front, nodes, worker.port) for worker in workers]
            stage.meter.begin(stage.name)
            measured = _submits(front, nodes, queues, tasks) | _work(front, nodes, 2 * tasks)
            return stage.meter.end(tasks, **measured)

    return [Case("citus", "a coordinator and two workers", (Grows,), run, peers=())]


def _queue(front: Connection, nodes: Sequence[Connection], port: int | None) -> str:
    """Create a queue that the worker on this port owns. As routed ones, its submits are silent."""
    owned = "select rdq.node_of(%s) like '%%:' || %s"
    queue = next(f"q{n}" for n in count() if _value(front, owned, f"q{n}", port))
    for node in nodes:
        node.execute("""select rdq.create_queue(%s, '{"notify": false}')""", [queue])
    return queue


def _submits(
    front: Connection, nodes: Sequence[Connection], queues: Sequence[str], tasks: int
) -> dict[str, float]:
    """Submit the tasks twice, each in its own transaction: on its node, and through the front."""
    seconds = {"direct": 0.0, "routed": 0.0}
    for turn, texts in enumerate(batches(payloads(tasks), TURN)):
        owner = turn % len(nodes)
        for way, connection in (("direct", nodes[owner]), ("routed", front)):
            began = time.perf_counter()
            for text in texts:
                connection.execute("select rdq.submit(%s, 'h', %s::text)", [queues[owner], text])
            seconds[way] += time.perf_counter() - began
    return {
        **{f"{way} submit, ms": 1000 * spent / tasks for way, spent in seconds.items()},
        "routed ÷ direct": seconds["routed"] / seconds["direct"],
    }


def _work(front: Connection, nodes: Sequence[Connection], tasks: int) -> dict[str, float]:
    """Claim and complete all tasks, and count the calls of rdq that each server has run for it."""
    servers = {"coordinator": front, **{f"worker {n}": node for n, node in enumerate(nodes, 1)}}
    for server in servers.values():
        server.execute("select pg_stat_statements_reset()")
    turn = "select rdq.complete(task_id, claim_token) from rdq.claim(null, 'bench', 10)"
    done = 0
    for node in nodes:
        while rows := node.execute(turn).fetchall():
            done += sum(completed for (completed,) in rows)
    if done != tasks:
        raise Miscounted(f"{done} tasks were completed instead of {tasks}")
    calls = {name: _value(server, _CALLS) for name, server in servers.items()}
    return {f"claims on {name}, %": 100 * n / sum(calls.values()) for name, n in calls.items()}


def _value(connection: Connection, query: str, *arguments: object) -> Any:
    return connection.execute(query.encode(), arguments or None).fetchall()[0][0]
