"""A worker's calls over HTTP, one at a time."""

from base64 import b64decode
from typing import Any
from uuid import uuid4

import httpx
import pytest

from tests.support.servers import Api, Site, problem


def claim(worker: httpx.Client, queue: str, **more: object) -> Any:
    body = {"queues": [queue], "runner": queue, **more}
    return worker.post("/v1/claims", json=body).raise_for_status().json()


def held(site: Site, worker: httpx.Client, queue: str) -> dict[str, str]:
    site.value("select rdq.submit(%s, 'h', 'x')", queue)
    [task] = claim(worker, queue)["tasks"]
    return {key: task[key] for key in ("task_id", "claim_token")}


@pytest.mark.parametrize(
    ("verb", "more", "status"),
    [
        ("complete", {}, "SUCCEEDED"),
        ("fail", {"error_type": "E", "retry_after": 60}, "PENDING"),
        ("fail", {"error_type": "E", "error_class": "PERMANENT", "detail": {"n": 1}}, "DEAD"),
        ("release", {"reason": "later", "delay": 60}, "PENDING"),
    ],
)
def test_a_report_counts_once_and_a_hidden_task_is_like_none(
    site: Site, api: Api, verb: str, more: dict[str, object], status: str
) -> None:
    worker, stranger = api.client("worker"), api.client("worker", queues=["other"])
    task = held(site, worker, site.queue())
    path, body = f"/v1/tasks/{task.pop('task_id')}/{verb}", task | more
    guess = body | {"claim_token": str(uuid4())}
    assert problem(worker.post(path, json=guess), 409)["task_status"] == "IN_FLIGHT"
    absent = problem(stranger.post(f"/v1/tasks/{uuid4()}/{verb}", json=guess), 404)
    assert problem(stranger.post(path, json=guess), 404) == absent
    problem(api.client("producer").post(path, json=body), 403)
    assert worker.post(path, json=body).json()["status"] == status
    assert problem(worker.post(path, json=body), 409)["task_status"] == status


@pytest.mark.parametrize(("has_begun", "status"), [(False, "PENDING"), (True, "DEAD")])
def test_a_release_after_the_start_ends_a_task_that_runs_once(site, api, has_begun, status):
    worker, queue = api.client("worker"), site.queue()
    site.value("""select rdq.alter_queue(%s, '{"ambiguous_attempts": 1}')""", queue)
    task = held(site, worker, queue)
    path = f"/v1/tasks/{task.pop('task_id')}/release"
    assert worker.post(path, json=task | {"has_begun": has_begun}).json()["status"] == status


def test_batches_mark_what_is_stale(site: Site, api: Api) -> None:
    worker, queue = api.client("worker"), site.queue()
    good, bad, running = (held(site, worker, queue) for _ in range(3))
    reports = [good, bad | {"failure": {"type": "E", "class": "PERMANENT"}}, good]
    answers = worker.post("/v1/reports", json={"reports": reports}).json()["reports"]
    expected = [("SUCCEEDED", False), ("DEAD", False), ("SUCCEEDED", True)]
    assert [(each["status"], each["stale"]) for each in answers] == expected
    renewed = worker.post("/v1/heartbeats", json={"tasks": [good, running], "lease": 9000}).json()
    assert [each["stale"] for each in renewed["tasks"]] == [True, False]
    assert site.value("select expires_at > now() + '2h' from rdq.lease where queue = %s", queue)
    assert worker.post("/v1/reports", json={"reports": []}).json() == {"reports": []}


def test_a_turn_reports_and_claims_and_can_be_repeated(site: Site, api: Api) -> None:
    worker, queue = api.client("worker"), site.queue()
    done = held(site, worker, queue)
    site.value("select rdq.submit(%s, 'h', 'x') from generate_series(1, 2)", queue)
    queries = api.metric("rdq_server_claim_queries_total")
    first, again = (claim(worker, queue, reports=[done], request_id="r", wait=9) for _ in range(2))
    assert api.metric("rdq_server_claim_queries_total") == queries + 2
    assert len(first["tasks"]) == 1
    assert again.pop("reports")[0]["stale"]
    assert again == first


def test_a_refused_claim_keeps_its_reports(site: Site, api: Api) -> None:
    worker = api.client("worker", queues=[queue := site.queue()])
    body = {"queues": [site.queue()], "runner": "w", "reports": [held(site, worker, queue)]}
    assert "rdq_role" not in str(problem(worker.post("/v1/claims", json=body), 403))
    assert site.value("select status from rdq.tasks where queue = %s", queue) == "SUCCEEDED"
    assert worker.post("/v1/claims", json={"runner": "w"}).json() == {"tasks": []}


def test_payloads_arrive_exactly_and_none_can_spoil_the_answer(site: Site, api: Api) -> None:
    worker, queue = api.client("worker"), site.queue()
    spoilers = [b'1,"handler":"x"', b"", b'"\xff"', b"9" * 5000, b"[" * 51 + b"]" * 51, b"[" * 9999]
    cases: dict[bytes, tuple[str, object]] = {
        b' {"n": 123456789012345678901234}\n': ("a/b+json", {"n": 123456789012345678901234}),
        "Zoë\0".encode(): ("text/plain", "Zoë\0"),
        bytes(range(256)): ("text/plain", None),
        b"plain": ("application/octet-stream", None),
        **dict.fromkeys(spoilers, ("application/json", None)),
    }
    for payload, (kind, _) in cases.items():
        site.value("select rdq.submit(%s, 'h', %s, content_type => %s)", queue, payload, kind)
    assert cases == {
        b64decode(task["payload_base64"]): (task["content_type"], task.get("payload"))
        for task in claim(worker, queue, max_tasks=100)["tasks"]
    }


def test_workers_are_listed_as_runners(site: Site, api: Api) -> None:
    worker, queue = api.client("worker"), site.queue()
    claim(worker, queue, code_version="v7")
    claim(api.client("worker"), queue, code_version="the name is taken, but it may claim")
    busy = {"runner": "busy", "queues": [queue], "code_version": "v8", "tasks": []}
    worker.post("/v1/heartbeats", json=busy).raise_for_status()
    versions = "select array_agg(code_version) from rdq.runners where alive and queues = array[%s]"
    assert sorted(site.value(versions, queue)) == ["v7", "v8"]
    assert not site.value("select count(*) from rdq.doctor() d where d::text ~ 'the older one'")


def test_a_failure_names_its_cause(site: Site, api: Api) -> None:
    worker, queue = api.client("worker"), site.queue()
    one, other = held(site, worker, queue), held(site, worker, queue)
    failure = {"type": "E", "message": "declined", "class": "PERMANENT", "cause": "card"}
    worker.post("/v1/reports", json={"reports": [one | {"failure": failure}]}).raise_for_status()
    fields = {"error_type": "E", "error_class": "PERMANENT", "cause": "card"}
    worker.post(f"/v1/tasks/{other.pop('task_id')}/fail", json=other | fields).raise_for_status()
    largest = "select max(count) from rdq.dlq_groups(jsonb_build_object('queue', %s::text))"
    assert site.value(largest, queue) == 2
    answer = api.client("operator").post("/v1/regroups", json={"queue": queue}).json()
    assert (answer["examined"], answer["regrouped"]) == (2, 0)


@pytest.mark.parametrize("names", [("type", "class"), ("error_type", "error_class")])
def test_fail_takes_the_failure_of_a_report(site: Site, api: Api, names: tuple[str, str]) -> None:
    worker, queue = api.client("worker"), site.queue()
    site.value("""select rdq.alter_queue(%s, '{"lane_by": "handler", "max_running": 1}')""", queue)
    task = held(site, worker, queue)
    path = f"/v1/tasks/{task.pop('task_id')}/fail"
    for twice in (
        {"type": "A", "error_type": "B"},
        {"class": "TRANSIENT", "error_class": "PERMANENT"},
    ):
        assert "not both" in problem(worker.post(path, json=task | twice), 400)["detail"]
    failure = dict(zip(names, ("Busy", "transient"), strict=True))
    waits = {"retry_after": 3600, "hold_lane": True, "still_running": True}
    assert worker.post(path, json=task | failure | waits).json()["error_class"] == "TRANSIENT"
    assert site.value("select error_type from rdq.attempt where queue = %s", queue) == "Busy"
    assert site.value("select count(*) from rdq.stopping where queue = %s", queue) == 1
    problem(worker.post(path, json=task | failure), 409)  # the handler has ended
    site.value("select rdq.submit(%s, 'h', 'x', lane => l) from unnest('{h,b}'::text[]) l", queue)
    assert [task["lane"] for task in claim(worker, queue)["tasks"]] == ["b"]
    assert site.value("select blocked_until > now() from rdq.lane_status(%s, 'h')", queue)


def test_a_reported_or_submitted_failure_can_be_busy(site: Site, api: Api) -> None:
    worker, queue = api.client("worker"), site.queue()
    one, other = held(site, worker, queue), held(site, worker, queue)
    failure = {"type": "E", "raised": [[{"codes": ["x"]}, {"status": 429}], [{"busy": True}]]}
    path = f"/v1/tasks/{other.pop('task_id')}/fail"
    problem(worker.post(path, json=other | {"raised": [[{"staus": 429}]]}), 400)
    worker.post(path, json=other | failure).raise_for_status()
    worker.post("/v1/reports", json={"reports": [one | {"failure": failure}]}).raise_for_status()
    task = {"handler": "h", "payload": "x", "error": failure}
    api.client("producer").post(f"/v1/queues/{queue}/tasks", json=task).raise_for_status()
    busy = "select count(*) from rdq.attempt where queue = %s and detail ? 'rdq_busy'"
    assert site.value(busy, queue) == 3
