"""Waiting polls, concurrent submits and misbehaving clients, all at once, and then a shutdown.

With RDQ_TEST_FULL=1 it has 1,000 polls, 200 producers and 100,000 submits, and checks the memory.
Add ``-s`` to see the figures.
"""

import asyncio
import resource
import time
from collections import Counter
from contextlib import closing, suppress

import pytest

from tests.support.invariants import assert_conserved
from tests.support.servers import Api, Site
from tests.support.traffic import Line, request, until
from tests.support.waiting import FULL

POLLS, PRODUCERS, SUBMITS, LIARS = (1000, 200, 100_000, 10) if FULL else (200, 40, 2000, 2)


class Crowd:
    """The clients. Each goes on until the server has gone."""

    def __init__(self, api: Api) -> None:
        self.api, site = api, api.site
        self.token = site.token(site.role("producer", "worker"))
        self.polled, self.other, self.large = (site.queue(lease="1 hour") for _ in range(3))
        large = "select rdq.submit(%s, 'h', repeat('x', 200000)) from generate_series(1, 15)"
        site.value(large, self.large)
        site.value("""select rdq.alter_queue(%s, '{"max_releases": 1000}')""", self.large)
        self.latencies: list[float] = []
        self.runs: Counter[str] = Counter()
        self.refusals: Counter[int] = Counter()
        self.stopping, self.sent_home = False, 0

    async def poll(self, number: int) -> None:
        turn = {"runner": f"w{number}", "queues": [self.polled], "wait": 25}
        with closing(Line(self.api)) as line:
            while not self.stopping:
                status, answer = await line.ask(request(self.token, "/claims", turn))
                assert status == 200 or (self.stopping and not status), answer
                tasks = answer["tasks"] if status else []
                self.runs.update(task["task_id"] for task in tasks)
                turn["reports"] = [{k: t[k] for k in ("task_id", "claim_token")} for t in tasks]
            self.sent_home += status == 200

    async def produce(self, number: int) -> None:
        queue = self.other if number % 100 else self.polled  # so that most polls keep waiting
        submit = request(self.token, f"/queues/{queue}/handlers/h/tasks", "x" * 200)
        with closing(Line(self.api)) as line:
            while True:
                began = time.monotonic()
                status, answer = await line.ask(submit)
                if self.stopping and not status:
                    return
                assert status == 201, answer
                self.latencies.append(time.monotonic() - began)

    async def lie(self, message: bytes) -> None:
        while not self.stopping:
            with closing(Line(self.api)) as line:
                status, _ = await line.ask(message)
            self.refusals[status] += 1
            await asyncio.sleep(0.5)

    async def never_read(self, first: bytes) -> None:
        """Send something, and then one byte after the other, until the server hangs up."""
        while not self.stopping:
            with suppress(OSError), await asyncio.to_thread(self.api.connect) as client:
                client.sendall(first)
                while True:
                    await asyncio.sleep(0.2)
                    client.sendall(b"\n")

    async def metric(self, name: str) -> float:
        return await asyncio.to_thread(self.api.metric, name)

    def misbehave(self, group: asyncio.TaskGroup) -> None:
        whole = request(self.token, f"/queues/{self.other}/tasks", "x" * 998)
        lengths = [whole.replace(b": 1000\r", b": %d\r" % size) for size in (5, 10**6, 10**12)]
        for _ in range(LIARS):
            group.create_task(self.never_read(whole[:-990]))
            for message in (whole[:40], *lengths):
                group.create_task(self.lie(message))
        greedy = {"runner": "stuck", "queues": [self.large], "max_tasks": 100, "wait": 25}
        group.create_task(self.never_read(request(self.token, "/claims", greedy)))

    async def rest(self) -> None:
        await until(lambda: self.api.metric("rdq_server_waiting_claims") == POLLS)
        before = await self.metric("rdq_server_claim_queries_total")
        await asyncio.sleep(seconds := 10 if FULL else 1.2)
        queries = await self.metric("rdq_server_claim_queries_total") - before
        print(f"\n{POLLS} waiting polls sent {queries:.0f} queries in {seconds} s")
        assert queries < POLLS / 10
        gauges = ("rdq_server_pool_idle", "rdq_server_pool_connections")
        await until(lambda: len({self.api.metric(name) for name in gauges}) == 1)

    async def memory_after(self, submits: int) -> int:
        await until(lambda: len(self.latencies) >= submits)
        return round(await self.metric("process_resident_memory_bytes") / 2**20)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            polls = [group.create_task(self.poll(number)) for number in range(POLLS)]
            await self.rest()
            self.misbehave(group)
            began = time.monotonic()
            for number in range(PRODUCERS):
                group.create_task(self.produce(number))
            memory = [await self.memory_after(SUBMITS * n // 10) for n in range(1, 11)]
            print(f"{SUBMITS / (time.monotonic() - began):.0f} submits/s; MiB by tenths: {memory}")
            await until(lambda: self.refusals.keys() >= {400, 408, 413})
            self.stopping, began = True, time.monotonic()
            status = group.create_task(asyncio.to_thread(self.api.stop))
            await asyncio.wait(polls)
            drained = time.monotonic() - began
            assert await status == 0
        print(f"SIGTERM: {self.sent_home} polls were answered within {drained:.2f} s")
        assert drained < (10 if FULL else 20)  # a poll would wait for 25 seconds
        assert self.sent_home > POLLS * 0.9  # the others were between two requests
        # The stuck client's answer comes and goes, so the lowest readings are compared.
        assert not FULL or min(memory[7:]) < min(memory[3:6]) + 10


@pytest.mark.timeout(900)
def test_no_crowd_exhausts_the_server_and_a_shutdown_loses_nothing(site: Site) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 4 * POLLS), hard))
    with site.serve("--upkeep", "--client-timeout", "3", "--log-level", "warning") as api:
        asyncio.run((crowd := Crowd(api)).run())
    times = sorted(crowd.latencies)
    print(f"submits: median {times[len(times) // 2]:.3f} s, slowest {times[-1]:.3f} s")
    print(f"{len(crowd.runs)} tasks claimed; liars got {dict(crowd.refusals)}")
    assert crowd.refusals.keys() - {0} == {400, 408, 413}
    assert set(crowd.runs.values()) == {1}
    assert site.value("select count(*) from rdq.task where queue <> %s", crowd.large) == len(times)
    claimed = "select count(*) from rdq.tasks where queue = %s and status <> 'PENDING'"
    assert site.value(claimed, crowd.polled) == len(crowd.runs)
    assert not site.value("select count(*) from rdq.lease where runner = 'stuck'")
    assert "error" not in api.log.lower()
    assert_conserved(site.db)
