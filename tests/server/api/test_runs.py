"""Runs over HTTP, and the causes that they are started from."""

import json
from typing import Any
from uuid import uuid4

import httpx
import pytest

from tests.support.scenes import Scene
from tests.support.servers import Api, Site, problem
from tests.support.waiting import wait_until

JSON = {"content-type": "application/json"}
SUBMIT = """
select array_agg(rdq.submit(%s, 'h', %s::json, error => %s::jsonb)::text)
from generate_series(1, %s)
"""


@pytest.fixture(scope="module")
def client(api: Api) -> httpx.Client:
    return api.client("operator")


def fail(
    site: Site, queue: str, count: int = 1, payload: str = "{}", kind: str = "PERMANENT"
) -> list[str]:
    error = json.dumps({"type": "E", "class": kind})
    return list(site.value(SUBMIT, queue, payload, error, count))


def payload(site: Site, task_id: str) -> str:
    return str(site.value("select convert_from(payload, 'UTF8') from rdq.payload(%s)", task_id))


def start(client: httpx.Client, verb: str, **given: Any) -> str:
    """Return the address of a new run."""
    return (
        client.post("/v1/runs", json={"verb": verb, **given}).raise_for_status().headers["location"]
    )


def test_each_verb_does_what_its_preview_showed(site: Site, client: httpx.Client) -> None:
    queue = site.queue()
    [other], chosen = fail(site, queue), fail(site, queue, 3, '{"n": 1}')
    for verb, before, after in (
        ("archive", "dead", "archived"),
        ("restore", "archived", "dead"),
        ("redrive", "dead", "waiting"),
        ("cancel", "waiting", "dead"),
        ("purge", "dead", None),
    ):
        which = {"queue": queue, "where": "n=1", "reason": verb}
        seen = client.post("/v1/runs/preview", json={"verb": verb, **which}).json()
        assert (seen["matched"], seen["states"]) == (3, {before: 3}), verb
        place = start(client, verb, **which, seen_at=seen["seen_at"], seen_count=3)
        tasks = client.get(f"{place}/tasks").json()["items"]
        assert {(each["task_id"], each["fate"], each["state"]) for each in tasks} == {
            (task_id, "done", after) for task_id in chosen
        }
        [listed] = client.get("/v1/runs", params={"verb": verb, "max_rows": 1}).json()["items"]
        assert listed == client.get(place).json()
        audit = client.get("/v1/audit", params={"queue": queue}).json()["items"]
        assert {row["verb"] for row in audit if row["reason"] == verb} - {None} == {verb}
    assert client.get(f"/v1/tasks/{other}").json()["redrive_count"] == 0


def test_what_could_select_more_than_was_meant_is_refused(site: Site, client: httpx.Client) -> None:
    fail(site, queue := site.queue(), 2)
    purge = {"verb": "purge", "queue": queue}
    wrongs: list[dict[str, object]] = [
        *({name: None} for name in ("cause", "task_ids", "where", "seen_count")),
        *({name: []} for name in ("task_ids", "fingerprints", "states")),
        *({"where": ""}, {"hander": "h"}, {"dry_run": True}, {"verb": "delete"}),
        *({"states": ["running"]}, {"per_second": 1}),
    ]
    for wrong in wrongs:
        for path in "/v1/runs", "/v1/runs/preview":
            problem(client.post(path, json=purge | wrong), 400)
    problem(client.post("/v1/runs", json={"verb": "purge"}), 400)
    problem(client.post("/v1/runs", json=purge | {"seen_count": 1}), 409)
    assert client.post("/v1/runs/preview", json=purge).json()["matched"] == 2


def test_a_list_of_ids_may_be_longer_than_a_filter(site: Site, client: httpx.Client) -> None:
    ids = [*fail(site, site.queue(), 2), *(str(uuid4()) for _ in range(1500))]
    started = client.post("/v1/runs", json={"verb": "archive", "task_ids": ids}).json()
    assert (started["done"], started["left_out"]) == (2, {"unknown": 1500})
    too_many = client.post("/v1/runs", json={"verb": "archive", "task_ids": ids[:1] * 100_001})
    assert "100000" in problem(too_many, 400)["detail"]


def test_a_patch_keeps_its_numbers_and_stays_out_of_the_log(
    api: Api, site: Site, client: httpx.Client
) -> None:
    def send(patch: str) -> httpx.Response:
        body = f'{{"verb": "redrive", "queue": "{queue}", "where": "kind=hush", "patch": {patch}}}'
        return client.post("/v1/runs", content=body, headers=JSON)

    queue = site.queue()
    [task] = fail(site, queue, payload='{"a": 1999, "b": 1999.0, "kind": "hush"}')
    deep = '{"a":' * 5000 + "1" + "}" * 5000
    for wrong in (
        '[{"op": "remove"}]',
        '{"a": 1, "a": 2}',
        '{"a": 1e9999999}',
        r'{"a": "\u0000"}',
        deep,
    ):
        problem(send(wrong), 400)
        body = f'{{"patch": {wrong}}}'
        problem(client.post(f"/v1/tasks/{task}/redrive", content=body, headers=JSON), 400)
    place = send('{"a": 1999.0, "b": 1999, "c": 12345678901234567890.10}').headers["location"]
    assert json.loads(payload(site, task), parse_float=str) == {
        "a": "1999.0",
        "b": 1999,
        "c": "12345678901234567890.10",
        "kind": "hush",
    }
    assert "1999.0" in client.get(place).json()["patch"]
    assert api.client("viewer").get(place).json()["patch"] is None
    client.get("/v1/dead-letters", params={"queue": queue, "where": "kind=hush"})
    wait_until(lambda: '"GET /dead-letters"' in api.log)
    assert "hush" not in api.log
    assert "1999.0" not in api.log


def test_a_key_starts_one_run(site: Site, client: httpx.Client) -> None:
    fail(site, queue := site.queue())
    body, key = {"verb": "archive", "queue": queue}, {"Idempotency-Key": f'"{queue}"'}
    place = client.post("/v1/runs", json=body, headers=key).headers["location"]
    fail(site, queue)
    assert start(client, "archive", queue=queue, request_id=queue) == place
    problem(client.post("/v1/runs", json=body | {"verb": "purge"}, headers=key), 422)
    problem(client.post("/v1/runs", json=body | {"request_id": "other"}, headers=key), 400)
    assert client.get(place).json()["done"] == 1


def test_a_redrive_starts_slowly_is_steered_and_taken_back(
    site: Site, client: httpx.Client
) -> None:
    fail(site, queue := site.queue(), 30)
    place = start(client, "redrive", queue=queue)
    run = client.get(place).json()
    assert (run["state"], run["done"], run["max_out"]) == ("RUNNING", 10, 10)
    for pace in 2.5, None:
        run = client.post(f"{place}/pace", json={"per_second": pace}).json()
        assert run["options"].get("per_second") == pace
    with client.stream("GET", f"{place}/events") as response:
        lines = (line for line in response.iter_lines() if line.startswith("event: "))
        assert next(lines) == "event: progress"
        assert client.post(f"{place}/pause").json()["state"] == "PAUSED"
        assert [*lines][-1] == "event: end"
    problem(client.post(f"{place}/resume", json={"seen_at": run["began_at"]}), 409)
    assert client.post(f"{place}/resume").json()["state"] == "RUNNING"
    assert client.post(f"{place}/cancel").json()["state"] == "CANCELLED"
    assert client.post(f"{place}/revert").json()["reverted"] == 10
    assert client.get(f"/v1/causes?queue={queue}").json()["items"][0]["dead"] == 30
    pages = [client.get(f"{place}/tasks?max_rows=20")]
    pages.append(client.get(pages[0].links["next"]["url"]))
    assert len({each["task_id"] for page in pages for each in page.json()["items"]}) == 30


def test_a_field_that_no_task_has_stops_only_what_destroys(
    site: Site, client: httpx.Client
) -> None:
    fail(site, queue := site.queue(), 2, '{"n": 1}', "PERMANENT")
    which = {"queue": queue, "where": "country=(absent)"}
    assert len(client.get("/v1/dead-letters", params=which).json()["items"]) == 2
    refused = client.post("/v1/runs", json={"verb": "purge", **which}).json()
    assert "no task has the field country" in refused["detail"]
    repair = {"verb": "redrive", "patch": {"country": "NO"}, **which}
    assert refused["detail"] in client.post("/v1/runs/preview", json=repair).json()["warnings"]
    assert client.post("/v1/runs", json=repair).json()["matched"] == 2


def test_where_narrows_the_lists_and_the_runs(api: Api, site: Site, client: httpx.Client) -> None:
    queue = site.queue(ladder=["1 hour"])
    for kind in "PERMANENT", "TRANSIENT":
        fail(site, queue, 2, '{"n": 1}', kind)
        fail(site, queue, 1, '{"n": 2}', kind)
    which = {"queue": queue, "where": "n=1"}
    for path in "dead-letters", "retries":
        assert len(client.get(f"/v1/{path}", params=which).json()["items"]) == 2
    for path in "groups", "totals", "timeline":
        rows = client.get(f"/v1/dead-letters/{path}", params=which).json()["items"]
        assert sum(row["count"] for row in rows) == 2
    for verb, state in (
        ("redrive", "retrying"),
        ("archive", "dead"),
        ("restore", "archived"),
        ("purge", "dead"),
    ):
        body = which | {"verb": verb, "states": [state]}
        assert client.post("/v1/runs", json=body).json()["done"] == 2, verb
    refusal = problem(api.client("viewer").get("/v1/dead-letters", params=which), 403)
    assert "inspector" in refusal["detail"]


def test_what_tasks_have_in_common_selects_them(site: Site, client: httpx.Client) -> None:
    fail(site, queue := site.queue(), 20, '{"currency": "NOR"}')
    [found] = client.get("/v1/causes/in-common", params={"queue": queue}).json()["items"]
    assert found == {"field": "$.currency", "value": '"NOR"', "share": 1, "usual_share": None}
    fail(site, queue, 1, '{"currency": "NOK"}')
    body = {"verb": "redrive", "queue": queue, "where": "{field}={value}".format(**found)}
    assert client.post("/v1/runs/preview", json=body).json()["matched"] == 20


def test_a_note_keeps_what_is_left_out_and_loses_what_is_empty(
    site: Site, client: httpx.Client
) -> None:
    scene = Scene(site.db)
    scene.ask(client, "note_cause", ticket_url="https://example.com/1").raise_for_status()
    scene.ask(client, "note_cause", note="", resolved_in="2").raise_for_status()
    [note] = client.get("/v1/causes/notes", params={"queue": scene["queue"]}).json()["items"]
    assert (note["state"], note["note"]) == ("RESOLVED", None)
    assert (note["ticket_url"], note["noted_by"]) == ("https://example.com/1", "tester")
