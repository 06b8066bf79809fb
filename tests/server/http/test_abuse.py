"""What one client sends cannot cost the others their memory, their connections or their ids."""

import json
import socket

import psycopg
import pytest

from rdq_server.core.submit import idempotent_id
from tests.support.servers import Api, Site, problem
from tests.support.waiting import PATIENT_FUNCTIONS, wait_until

BURY = """select rdq.submit(%s, 'h', '{}', error => '{"type": "E", "class": "PERMANENT"}')"""
BLOCKED = "select count(*) from pg_stat_activity where usename = %s and wait_event = 'relation'"
JSON = {"Content-Type": "application/json"}


def ask(api: Api, token: str, route: str, **fields: object) -> socket.socket:
    """Send a request, and leave its answer unread."""
    body, connection = json.dumps(fields), api.connect()
    connection.sendall(
        f"{route} HTTP/1.1\r\nAuthorization: Bearer {token}\r\nContent-Type: application/json\r\n"
        f"Content-Length: {len(body)}\r\n\r\n{body}".encode()
    )
    return connection


@pytest.mark.parametrize(
    ("item", "times"), [("1e131071", 9), ("1E-0016383", 70), ("[]", 60_000), (r'"\\\u0000"', 1)]
)
def test_json_that_would_swell_or_be_logged_never_reaches_the_database(
    site: Site, api: Api, item: str, times: int
) -> None:
    client, task = api.client("admin"), site.value(BURY, queue := site.queue())
    value = r'{"\"\\": [' + ",".join([item] * times) + "]}"
    for path, body in {
        f"queues/{queue}/tasks": '{"handler":"h", "payload":1, "error":{"type":"E", "detail":%s}}',
        f"tasks/{task}/fail": f'{{"claim_token": "{task}", "error_type": "E", "detail": %s}}',
        f"tasks/{task}/redrive": '{"patch": %s}',
    }.items():
        refused = client.post(f"/v1/{path}", content=body % value, headers=JSON)
        assert problem(refused, 400)["code"] == "RD002"
    assert client.post(f"/v1/tasks/{task}/redrive", json={"patch": {"text": value}}).is_success


def test_thousands_of_tiny_headers_are_refused(api: Api) -> None:
    (connection := api.connect()).sendall(b"GET / HTTP/1.1\r\n" + b"a:\r\n" * 2000 + b"\r\n")
    assert connection.recv(12) == b"HTTP/1.1 431"


def test_a_poll_notices_that_its_client_has_left_behind_a_pipelined_request(
    site: Site, api: Api
) -> None:
    token, queue = site.token(site.role("worker")), site.queue()
    connection = ask(api, token, "POST /v1/claims", runner="w", queues=[queue], wait=25)
    wait_until(lambda: api.metric("rdq_server_waiting_claims") == 1)
    connection.sendall(b"GET /healthz HTTP/1.1\r\n\r\nnonsense\r\n")
    connection.makefile("rb").read()
    wait_until(lambda: api.metric("rdq_server_waiting_claims") == 0, 15)  # before its wait is over
    assert "RuntimeError" not in api.log


def test_one_token_cannot_take_the_whole_pool(site: Site, api: Api) -> None:
    token, other = site.token(site.role("viewer")), api.client("worker")
    with psycopg.connect(site.dsn) as blocker:
        blocker.execute("lock rdq.run")
        greedy = [ask(api, token, "GET /v1/runs") for _ in range(20)]
        wait_until(lambda: site.value(BLOCKED, site.login) >= 8)
        assert other.post("/v1/heartbeats", json={"tasks": []}).is_success
    assert {connection.recv(12) for connection in greedy} == {b"HTTP/1.1 200"}


def test_the_oldest_unread_answer_is_dropped_when_there_are_too_many(site: Site, api: Api) -> None:
    token, task = site.token(site.role("inspector")), site.value(BURY, site.queue())
    site.db.execute(  # JSON needs six bytes for each of these characters
        "update rdq.attempt set stack = repeat(chr(1), 8000000) where task_id = %s", [task]
    )
    readers = []
    for _ in range(7):
        readers.append(ask(api, token, f"GET /v1/tasks/{task}/history"))
        assert readers[-1].recv(12) == b"HTTP/1.1 200"
    first, last = (len(readers[place].makefile("rb").read(48_000_000)) for place in (0, -1))
    assert first < last == 48_000_000


def test_nobody_can_take_the_id_of_anothers_idempotency_key(site: Site, api: Api) -> None:
    own, foreign = site.queue(), site.queue()
    taken = idempotent_id(role := site.role("producer"), foreign, "order-7", None)
    task, thief = {"handler": "h", "payload": 1}, api.client("producer", queues=[own])
    problem(thief.post(f"/v1/queues/{own}/tasks", json=task | {"task_id": str(taken)}), 409)
    answer = api.client(token=site.token(role)).post(
        f"/v1/queues/{foreign}/tasks", json=task, headers={"Idempotency-Key": "order-7"}
    )
    assert answer.json() == {"task_id": str(taken), "outcome": "new"}


def test_a_bulk_action_has_more_time_than_other_statements(site: Site) -> None:
    token = site.token(site.role("operator"))
    verbs, queue = ("redrive", "purge"), site.queue()
    site.db.execute(PATIENT_FUNCTIONS)
    with site.serve("--statement-timeout", "3") as api, psycopg.connect(site.dsn) as blocker:
        blocker.execute("lock rdq.dead")
        bulk = [ask(api, token, "POST /v1/runs", verb=verb, queue=queue) for verb in verbs]
        wait_until(lambda: site.value(BLOCKED, site.login) == 2)
        assert ask(api, token, "GET /v1/dead-letters").recv(12) == b"HTTP/1.1 503"
        blocker.rollback()
        assert {connection.recv(12) for connection in bulk} == {b"HTTP/1.1 202"}
