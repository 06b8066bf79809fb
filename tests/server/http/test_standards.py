"""HEAD, headers in several lines, and Idempotency-Key, as their specifications have them."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from rdq_server.core.submit import idempotent_id
from tests.support.servers import Api, Site, problem
from tests.support.waiting import wait_until

PARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
NDJSON = "application/x-ndjson"
TASK = {"handler": "h", "payload": "x"}


def test_head_is_get_without_the_body_on_every_route(site: Site, api: Api) -> None:
    client, queue = api.client("admin"), site.queue()
    task = site.value("select rdq.submit(%s, 'h', 'x')", queue)
    names = dict.fromkeys(("task_id", "run_id"), task) | {"fingerprint": "0" * 16}
    routes = client.get("/openapi.json").json()["paths"]
    paths = [path.format(queue=queue, **names) for path in routes if "get" in routes[path]]
    for path in (*paths, "/healthz", "/readyz", "/metrics", "/sign-in"):
        head, get = client.head(path), client.get(path)
        assert (head.status_code, head.content) == (get.status_code, b""), path
        assert head.headers["content-type"] == get.headers["content-type"]
    assert client.head("/healthz").headers["content-length"] == str(len('{"status":"ok"}'))
    assert api.client().head("/v1/me").status_code == 401
    assert client.head("/v1/claims").status_code == 405


def test_head_of_an_event_stream_ends_at_once(site: Site, api: Api) -> None:
    client, queue = api.client("admin"), site.queue()
    bury = """select rdq.submit(%s, 'h', 'x', error => '{"type": "E", "class": "PERMANENT"}')"""
    site.value(f"{bury} from generate_series(1, 3)", queue)
    start = "select run_id from rdq.start_run('redrive', jsonb_build_object('queue', %s::text), %s)"
    run = site.value(start, queue, '{"per_second": 0.01, "slow_start": false}')
    head = client.head(f"/v1/runs/{run}/events")
    assert head.headers["content-type"].startswith("text/event-stream")
    wait_until(lambda: api.metric("rdq_server_streams") == 0)


@pytest.mark.parametrize(
    ("lines", "stored"),
    [
        (
            [("tracestate", "a=1,b=2"), ("tracestate", ""), ("tracestate", "c=3")],
            {"traceparent": PARENT, "tracestate": "a=1,b=2,c=3"},
        ),
        ([("traceparent", PARENT), ("tracestate", "a=1")], {}),
    ],
    ids=["tracestate is combined", "a second traceparent begins a new trace"],
)
def test_no_repeated_header_of_a_trace_costs_a_task(
    site: Site, api: Api, lines: list[tuple[str, str]], stored: dict[str, str]
) -> None:
    client, headers = api.client("admin"), [("traceparent", PARENT), *lines]
    answer = client.post(f"/v1/queues/{site.queue()}/tasks", json=TASK, headers=headers)
    assert answer.status_code == 201
    assert (client.get(answer.headers["location"]).json()["headers"] or {}) == stored


def test_every_line_of_a_list_counts(site: Site, api: Api) -> None:
    client = api.client("admin")
    listed = client.get("/v1/dead-letters", headers=[("accept", "text/csv"), ("accept", NDJSON)])
    assert listed.headers["content-type"] == NDJSON
    packed = [("content-encoding", "gzip"), ("content-encoding", "identity")]
    path = f"/v1/queues/{site.queue()}/handlers/h/tasks"
    problem(client.post(path, content=b"x", headers=packed), 415)


@pytest.mark.parametrize(
    ("key", "written"),
    [("abc", '"abc"'), ('a"b\\c', r'"a\"b\\c"'), ("abc", '"abc";v=1'), ('"abc', '"abc')],
)
def test_a_structured_string_is_the_same_key_as_its_content(
    site: Site, api: Api, key: str, written: str
) -> None:
    role, queue = site.role("producer"), site.queue()
    client = api.client(token=site.token(role))

    def submit(sent: str) -> dict[str, str]:
        path = f"/v1/queues/{queue}/tasks"
        return client.post(path, json=TASK, headers={"Idempotency-Key": sent}).json()

    with ThreadPoolExecutor() as pool:
        answers = list(pool.map(submit, [written, key] * 3))
    assert {each["task_id"] for each in answers} == {str(idempotent_id(role, queue, key, None))}
    assert [each["outcome"] for each in answers].count("new") == 1


@pytest.mark.parametrize(("sent", "stored"), [('"abc"', "abc"), (r'"\"abc\""', r'"\"abc\""')])
def test_a_repeated_request_finds_the_tasks_that_are_stored_under_its_key(
    site: Site, api: Api, sent: str, stored: str
) -> None:
    role, queue = site.role("producer"), site.queue()
    client, path = api.client(token=site.token(role)), f"/v1/queues/{queue}/tasks"
    single, first = (str(idempotent_id(role, queue, stored, line)) for line in (None, 0))
    for task_id in (single, first):
        site.value("select rdq.submit(%s, 'h', 'x', task_id => %s)", queue, task_id)
    key = {"Idempotency-Key": sent}
    again = client.post(path, json=TASK, headers=key).json()
    assert again == {"task_id": single, "outcome": "known"}
    batch = f"{json.dumps(TASK)}\n" * 2
    lines = client.post(path, content=batch, headers={**key, "content-type": NDJSON}).iter_lines()
    assert [tuple(json.loads(line).values()) for line in lines] == [
        (first, "known"),
        (str(idempotent_id(role, queue, stored, 1)), "new"),
    ]


def test_a_run_is_found_by_a_structured_key(site: Site, api: Api) -> None:
    client, chosen = api.client("admin"), {"verb": "redrive", "queue": site.queue()}
    first = client.post("/v1/runs", json={**chosen, "request_id": "abc"})
    again = client.post("/v1/runs", json=chosen, headers={"Idempotency-Key": '"abc"'})
    assert again.json()["run_id"] == first.json()["run_id"]
