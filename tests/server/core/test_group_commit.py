"""Submits that arrive together share a transaction, and each gets the answer that is its own."""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.client import HTTPResponse
from typing import Any
from uuid import uuid4

import pytest

from tests.support.servers import Api, Site
from tests.support.traffic import request
from tests.support.waiting import wait_until


def at_once(api: Api, requests: list[bytes]) -> list[tuple[int, Any]]:
    """Send requests while the server is stopped, so that it finds all in one turn."""
    with ExitStack() as stack:
        clients = [stack.enter_context(api.connect()) for _ in requests]

        def answers() -> list[tuple[int, Any]]:
            responses = [HTTPResponse(client) for client in clients]
            for response in responses:
                response.begin()
            return [(response.status, json.load(response)) for response in responses]

        for client in clients:
            client.sendall(b"GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n")
        answers()
        api.process.send_signal(signal.SIGSTOP)
        os.waitpid(api.process.pid, os.WUNTRACED)
        for client, message in zip(clients, requests, strict=True):
            client.sendall(message)
        api.process.send_signal(signal.SIGCONT)
        return answers()


def submit(token: str, queue: str, payload: str, **options: object) -> bytes:
    return request(token, f"/queues/{queue}/tasks", {"handler": "h", "payload": payload, **options})


def test_they_share_commits_and_each_gets_the_id_of_its_own_task(site: Site, api: Api) -> None:
    token, queue = site.token(site.role("producer")), site.queue()
    answers = at_once(api, [submit(token, queue, str(n)) for n in range(120)])
    stored = [site.value("select rdq.payload_text(%s)", body["task_id"]) for _, body in answers]
    assert stored == [str(n) for n in range(120)]
    commits = "select count(distinct xmin::text) from rdq.task where queue = %s"
    assert 2 <= site.value(commits, queue) < 10


def test_a_task_is_the_same_whether_it_came_alone_or_not(site: Site, api: Api) -> None:
    token, queue = site.token(site.role("producer")), site.queue()
    options = {
        "headers": {"a": "b"},
        "run_at": "2999-01-01T00:00:00.5+02:00",
        "give_up_at": "2999-02-01T00:00:00Z",
        "max_attempts": 3,
        "lane": "acme",
        "error": {"type": "Timeout", "detail": {"n": 2**70, "none": None}},
    }
    for count in (1, 3):
        at_once(api, [submit(token, queue, "x", **options)] * count)
    kinds = """
        select array_agg(tasks) from (
          select count(*) as tasks from rdq.task t, rdq.history(t.id) h where t.queue = %s
          group by to_jsonb(t) - '{id,created_at,seq}'::text[], to_jsonb(h) - 'finished_at'
        ) k
        """
    assert site.value(kinds, queue) == [4]


def test_nobody_shares_the_mistake_of_another(site: Site, api: Api) -> None:
    token, queue = site.token(site.role("producer")), site.queue(max_payload_bytes=100)
    answers = at_once(api, [submit(token, queue, payload) for payload in ["a", "x" * 101] * 2])
    assert [status for status, _ in answers] == [201, 413] * 2
    assert not any("index" in body for _, body in answers)
    assert site.value("select count(*) from rdq.task where queue = %s", queue) == 2


def test_nobody_shares_the_rights_or_the_queue_of_another(site: Site, api: Api) -> None:
    token, queue = site.token(site.role("producer")), site.queue()
    viewer, forged = site.token(site.role("viewer")), token + "x"
    sent = [(token, queue), (forged, queue), (viewer, queue), (token, "unknown")] * 2
    answers = at_once(api, [submit(who, where, "x") for who, where in sent])
    assert [status for status, _ in answers] == [201, 401, 403, 404] * 2
    assert site.value("select count(*) from rdq.task where queue = %s", queue) == 2


@pytest.mark.parametrize("option", ["task_id", "dedupe_key"])
def test_nobody_waits_for_the_lock_that_another_needs(site: Site, api: Api, option: str) -> None:
    token, held = site.token(site.role("producer")), str(uuid4())
    queue = site.queue(dedupe_while="live")
    requests = [submit(token, queue, "x", **{option: held}), submit(token, queue, "y")]
    with ThreadPoolExecutor() as threads, site.db.transaction():
        site.value(f"select rdq.submit(%s, 'h', 'x', {option} => %s)", queue, held)
        answers = threads.submit(at_once, api, requests)
        tasks = "select count(*) from rdq.task where queue = %s"
        wait_until(lambda: answers.done() or site.value(tasks, queue) == 2)
    assert [status for status, _ in answers.result()] == [200, 201]
