"""Dead letters are selected by lane and message, and a preview shows both."""

from tests.support.servers import Api, Site

DIE = """
select count(rdq.submit(%s, 'h', 'x', lane => %s,
  error => jsonb_build_object('class', 'PERMANENT', 'message', %s::text)))
from generate_series(1, %s)
"""


def test_a_purge_takes_the_lane_and_message_that_its_preview_showed(site: Site, api: Api) -> None:
    queue, client = site.queue(), api.client("operator")
    for lane, message, tasks in ("a/b", "100% gone", 3), ("a/b", "busy", 2), ("c", "100% gone", 1):
        site.value(DIE, queue, lane, message, tasks)
    which = {"queue": queue, "lane": "a/b", "message": "0% g"}
    assert len(client.get("/v1/dead-letters", params=which).json()["items"]) == 3
    body = which | {"verb": "purge"}
    [group] = client.post("/v1/runs/preview", json=body).json()["groups"]
    assert group["messages"] == [{"message": "100% gone", "count": 3, "example": "100% gone"}]
    assert group["lanes"] == [{"lane": "a/b", "count": 3}]
    assert client.post("/v1/runs", json=body).json()["done"] == 3
    totals = client.get("/v1/dead-letters/totals", params={"queue": queue}).json()["items"]
    assert [(row["name"], row["count"]) for row in totals] == [("a/b", 2), ("c", 1)]
    assert client.get("/v1/dead-letters/trends", params=which).status_code == 400
