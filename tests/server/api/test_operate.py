"""Operating over HTTP: pages, exports, downloads, edits, bulk actions and their events."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import httpx
import psycopg
import pytest

from rdq_server.http import streams
from tests.support.crowds import submit_crowd
from tests.support.letters import ERROR
from tests.support.scenes import LATER, Scene
from tests.support.servers import Api, Site, problem
from tests.support.waiting import wait_until

LINES = {"accept": "application/x-ndjson"}


@pytest.fixture(scope="module")
def client(api: Api) -> httpx.Client:
    return api.client("operator")


def die(site: Site, queue: str, count: int = 1, payload: bytes = b"") -> list[str]:
    query = """
        select array_agg(rdq.submit(%s, 'h' || n %% 3, %s, content_type => 'text/html',
          error => '{"type": "E", "class": "PERMANENT", "message": "a\\nb"}')::text)
        from generate_series(1, %s) n"""
    return list(site.value(query, queue, payload, count))


def events(response: httpx.Response) -> Iterator[tuple[str, Any]]:
    lines = response.iter_lines()
    for line in lines:
        if line.startswith("event: "):
            yield line.removeprefix("event: "), json.loads(next(lines).removeprefix("data: "))


def test_links_and_exports_give_every_item_once(site: Site, client: httpx.Client) -> None:
    task = die(site, queue := site.queue(), 6)[0]
    for _ in range(3):
        for verb in "redrive", "purge":
            client.post("/v1/runs", json={"verb": verb, "handler": "none"})
        client.post(f"/v1/tasks/{task}/redrive")
        fail = "rdq.fail(task_id, claim_token, 'E', error_class => 'PERMANENT')"
        site.value(f"select {fail} from rdq.claim(array[%s], 'r')", queue)
    for path in (
        *(f"{name}?queue={queue}&" for name in ("dead-letters", "dead-letters/groups", "audit")),
        *(f"queues/{queue}/tasks?status=DEAD&", f"tasks/{task}/history?"),
        *("runs?", "runs?verb=redrive&", "runs?verb=purge&"),
    ):
        pages = [client.get(first := f"/v1/{path}max_rows=2")]
        while pages[-1].json()["next"]:
            pages.append(client.get(pages[-1].links["next"]["url"]))
        expected = client.get(f"/v1/{path}").json()["items"]
        assert len(pages) == (len(expected) + 1) // 2 > 1, path
        assert [item for page in pages for item in page.json()["items"]] == expected
        assert list(map(json.loads, client.get(first, headers=LINES).iter_lines())) == expected


def test_a_wrong_filter_is_refused_even_before_an_export(client: httpx.Client) -> None:
    for query in "redrive_id=null", "since=2026", "since=2026-01-01T00:00:00", "after=x", "a=1":
        problem(client.get(f"/v1/dead-letters?{query}", headers=LINES), 400)


def test_a_list_without_pages_says_when_it_is_cut(site: Site, client: httpx.Client) -> None:
    die(site, queue := site.queue(), 3)
    for name in "timeline", "trends":
        for most in 2, 3:
            found = client.get(f"/v1/dead-letters/{name}?queue={queue}&max_rows={most}").json()
            assert (len(found["items"]), found["cut"]) == (most, most == 2)


@pytest.mark.parametrize("status", [401, 503], ids=["revoked", "shutdown"])
def test_an_export_that_cannot_finish_says_why_and_fails(site: Site, status: int) -> None:
    submit_crowd(site.db, queue := site.queue(), 1000, error=ERROR)
    token, path = site.token(site.role("viewer")), f"/v1/dead-letters?queue={queue}&max_rows=1"
    with site.serve("--pool-size=1") as api, psycopg.connect(site.dsn) as other:
        client = api.client(token=token)
        with client.stream("GET", path, headers=LINES) as export:
            assert client.get("/v1/me").is_success  # gets the only connection between two pages
            other.execute("lock rdq.dead")
            if status == 401:
                site.value("select rdq.revoke_token(%s)", token.split("_")[1])
            else:
                api.process.terminate()
            other.rollback()
            lines: list[str] = []
            with pytest.raises(httpx.RemoteProtocolError):
                lines.extend(export.iter_lines())
        assert json.loads(lines[-1])["status"] == status


def test_a_payload_is_a_download_that_no_browser_runs(site: Site, client: httpx.Client) -> None:
    [task] = die(site, site.queue(), payload=b"<script>\0\xff")
    got = client.get(f"/v1/tasks/{task}/payload")
    assert got.content == b"<script>\0\xff"
    assert got.headers["content-type"] == "application/octet-stream"
    assert got.headers["rdq-content-type"] == "text/html"
    assert got.headers["content-disposition"].startswith("attachment")
    assert got.headers["content-security-policy"].endswith("sandbox")
    assert got.headers["x-content-type-options"] == "nosniff"


def test_an_edit_is_exact_and_a_stale_one_is_refused(site: Site, client: httpx.Client) -> None:
    [task] = die(site, site.queue())
    path, number = f"/v1/tasks/{task}", "12345678901234567890.10"
    edits = {
        '"payload_base64": "/wA="': b"\xff\0",
        '"payload": ""': b"",
        f'"payload": {{"a":  {number}}}': f'{{"a":  {number}}}'.encode(),
        f'"patch": {{"a": null, "b": {number}}}': f'{{"b": {number}}}'.encode(),
    }
    for life, (edit, stored) in enumerate(edits.items()):
        body, headers = f'{{{edit}, "if_life": {life}}}', {"content-type": "application/json"}
        request = client.build_request("POST", f"{path}/redrive", content=body, headers=headers)
        assert client.send(request).json()["status"] == "PENDING"
        assert client.get(f"{path}/payload").content == stored
        problem(client.delete(path), 409)
        assert client.post(f"{path}/cancel").json()["dead_reason"] == "CANCELLED"
        problem(client.send(request), 409)
    assert '"payload"' not in client.get(f"/v1/audit?task_id={task}").raise_for_status().text
    assert client.delete(path).status_code == 204
    problem(client.get(path), 404)


def test_a_redrive_takes_what_one_saw_and_starts_once(site: Site, client: httpx.Client) -> None:
    die(site, queue := site.queue(), 13)
    seen = {"verb": "redrive", "queue": queue, "until": site.value("select now()").isoformat()}
    die(site, queue)
    plan = client.post("/v1/runs/preview", json=seen)
    assert (plan.status_code, plan.json()["matched"]) == (200, 13)
    key = {"Idempotency-Key": "k"}
    place = client.post("/v1/runs", json=seen, headers=key).headers["location"]
    assert client.post("/v1/runs", json=seen | {"request_id": "k"}).headers["location"] == place
    problem(client.post("/v1/runs", json=seen | {"handler": "h1"}, headers=key), 422)
    for pace in 2.5, None:
        now = client.post(f"{place}/pace", json={"per_second": pace}).json()
        assert (now["options"].get("per_second"), now["matched"], now["done"]) == (pace, 13, 10)


def test_a_purge_deletes_no_more_than_one_saw(site: Site, client: httpx.Client) -> None:
    die(site, queue := site.queue(), 3)
    seen = {"verb": "purge", "queue": queue, "until": LATER}
    for wrong in {"until": None}, {"task_ids": ()}, {"handler": ""}, {"hander": "h1"}:
        problem(client.post("/v1/runs", json={**seen, **wrong}), 400)
    problem(client.post("/v1/runs", json=seen | {"seen_count": 0}), 409)
    assert client.post("/v1/runs/preview", json=seen).json()["matched"] == 3
    place = client.post("/v1/runs", json=seen | {"seen_count": 3}).headers["location"]
    assert client.get(place).json()["done"] == 3


def test_events_follow_a_redrive_to_its_end(site: Site, client: httpx.Client) -> None:
    scene = Scene(site.db)
    with client.stream("GET", f"/v1/runs/{scene['run']}/events") as response:
        seen = ((name, data["state"]) for name, data in events(response))
        assert next(seen) == ("progress", "RUNNING")
        scene.ask(client, "pace_run", per_second=0.002)
        assert next(seen) == ("progress", "RUNNING")
        scene.ask(client, "cancel_run")
        assert list(seen) == [("end", "CANCELLED")]


def test_streams_share_one_connection_and_end_with_their_client_token_or_server(site: Site) -> None:
    path, most = f"/v1/runs/{Scene(site.db)['run']}/events", streams.MOST_STREAMS_OF_A_CALLER
    token = site.token(site.role("viewer"))
    with site.serve("--pool-size=1") as api, ExitStack() as stack:
        client = api.client(token=token)
        mine = [stack.enter_context(client.stream("GET", path)) for _ in range(most)]
        problem(client.get(path), 429)
        other = stack.enter_context(api.client("viewer").stream("GET", path))
        mine.pop().close()
        wait_until(lambda: api.metric("rdq_server_streams") == most)
        site.value("select rdq.revoke_token(%s)", token.split("_")[1])
        for response in mine:
            _, (name, data) = events(response)
            assert (name, data["status"]) == ("problem", 401)
        assert api.stop() == 0
        assert [name for name, _ in events(other)] == ["progress"]


def test_data_cannot_forge_an_event() -> None:
    assert streams.event("a", b"1\r\revent: b") == b"event: a\ndata: 1\ndata: \ndata: event: b\n\n"
