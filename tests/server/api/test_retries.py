"""Retrying tasks over HTTP: their causes, their list, and retry now."""

from tests.support.incidents import Incident
from tests.support.scenes import LATER
from tests.support.servers import Api, Site, problem


def test_retrying_tasks_are_shown_by_cause_and_retried_now(api: Api, site: Site) -> None:
    client, queue = api.client("operator"), site.queue()
    site.value("""select rdq.alter_queue(%s, '{"ladder": ["1 hour"]}')""", queue)
    submit = """
        select array_agg(rdq.submit(%s, 'h', 'x', lane => lane, error => '{"type": "E"}')::text)
        from unnest('{acme,acme,acme,globex}'::text[]) lane"""
    task, *_ = site.value(submit, queue)

    [group] = client.get("/v1/retries/groups", params={"queue": queue}).json()["items"]
    assert group["lanes"] == [{"lane": "acme", "count": 3}, {"lane": "globex", "count": 1}]
    acme = {"queue": queue, "fingerprint": group["fingerprint"], "lane": "acme"}
    page = client.get("/v1/retries", params={**acme, "max_rows": 2})
    assert len(page.json()["items"] + client.get(page.links["next"]["url"]).json()["items"]) == 3
    assert client.get(f"/v1/queues/{queue}").json()["retrying"] == 4
    shown = client.get(f"/v1/tasks/{task}").json()
    assert (shown["attempt_limit"], shown["limit_reason"]) == (5, "AMBIGUOUS")

    assert client.post(f"/v1/tasks/{task}/retry-now").json()["held_by"] is None
    run = client.post("/v1/runs", json={**acme, "verb": "redrive"}).json()
    assert (run["done"], run["remaining"]) == (3, 0)
    assert client.get(f"/v1/queues/{queue}").json()["in_backoff"] == 1
    client.post(f"/v1/tasks/{task}/cancel")
    problem(client.post(f"/v1/tasks/{task}/retry-now"), 409)


def test_a_listed_cause_selects_its_failing_and_its_dead_tasks(api: Api, site: Site) -> None:
    client, incident = api.client("operator"), Incident(site)
    incident.hit_tenants(6, "PERMANENT")
    incident.hit_tenants(2, "TRANSIENT")
    page = client.get("/v1/causes", params={"queue": incident.queue, "max_rows": 1})
    [outage], [bug] = page.json()["items"], client.get(page.links["next"]["url"]).json()["items"]
    assert [(row["failing"], row["dead"]) for row in (outage, bug)] == [(2, 6), (0, 3)]
    chosen = {"queue": incident.queue, "cause": outage["cause"], "until": LATER}
    assert len(client.get("/v1/dead-letters", params=chosen).json()["items"]) == 6
    chosen["fingerprints"] = outage["fingerprints"]
    for state, count in ("retrying", 2), ("dead", 6):
        body = chosen | {"verb": "redrive", "states": [state]}
        assert client.post("/v1/runs", json=body).json()["done"] == count
