"""One search finds a person's tasks, and one request erases them."""

from uuid import uuid4

from tests.support.letters import letter
from tests.support.servers import Api, Site, problem
from tests.support.waiting import wait_until

TERM = "kim@shop.example"
_FAIL = """
create function public.fail() returns trigger language plpgsql as $$ begin raise '{term}'; end $$;
create trigger fail before delete on rdq.task for each row when (old.id = '{task}')
execute function public.fail()
"""


def test_a_search_of_all_finds_what_an_erasure_takes(api: Api, site: Site) -> None:
    queue, admin = site.queue(), api.client("admin")
    waiting = str(site.value("select rdq.submit(%s, 'mail', %s::text)", queue, TERM))
    other = letter(site, queue, message=f"no mail to {TERM}")
    everywhere = {"term": TERM, "queue": queue, "status": "ALL"}
    dead = admin.get("/v1/search", params={"term": TERM}).json()
    assert [hit["id"] for hit in dead["items"]] == [other]
    found = admin.post("/v1/search", json=everywhere).json()
    assert found == admin.get("/v1/search", params=everywhere).json()
    assert [(hit["id"], hit["carries"], hit["summary"]) for hit in found["items"]] == [
        (waiting, True, "next attempt is due"),
        (other, False, f"dead of KeyError: no mail to {TERM}"),
    ]
    assert found["retention"] is None

    unknown = [str(uuid4()) for _ in range(9999)]
    erasure = {"task_ids": [waiting, *unknown], "terms": [TERM], "reason": f"{TERM} asked"}
    dry = admin.post("/v1/erase", json={**erasure, "dry_run": True}).json()
    assert (dry["erased"], dry["unknown"], dry["masked"]["attempt"]) == (1, 9999, 1)
    assert admin.post("/v1/erase", json=erasure).json() == dry
    nothing = admin.post("/v1/search", json=everywhere).json()
    assert nothing["items"] == []
    assert nothing["retention"] == site.value("select rdq.retention_summary(%s)", queue)
    [row] = admin.get("/v1/audit", params={"action": "erase"}).json()["items"]
    assert (row["verb"], row["reason"]) == ("erase", "[erased] asked")


def test_the_pages_of_a_search_have_the_whole_value_first_and_each_task_once(
    api: Api, site: Site
) -> None:
    queue, client = site.queue(), api.client("inspector")
    order = letter(site, queue, b'{"order": 4711}')
    letter(site, queue, b'{"customer": 94711}', count=1100)
    asked = {"term": "4711", "queue": queue, "max_rows": 400}
    pages = [client.get("/v1/search", params=asked).json()]
    while after := pages[-1]["next"]:
        pages.append(client.get("/v1/search", params=asked | {"after": after}).json())
    ids = [hit["id"] for page in pages for hit in page["items"]]
    assert (ids[0], len(ids), len(set(ids))) == (order, 1101, 1101)
    assert sum(page["tasks_read"] for page in pages) == 1101


def test_it_answers_with_matches_doubts_and_gaps(api: Api, site: Site) -> None:
    queue, admin = site.queue(), api.client("admin")
    place, packed = (letter(site, queue, each) for each in (b'{"lat": 52.4711}', b"\x1f\x8b"))
    asked = {"term": "4711", "queue": queue}
    match = {"found_in": "payload", "field": "lat", "excerpt": '{"lat": 52.[term]}'}
    for client in (admin, api.client("inspector")):
        assert client.post("/v1/search", json=asked).json()["items"][0]["matches"] == [match]
    kept = admin.post("/v1/erase", json={"task_ids": [], "terms": ["4711"]}).json()["kept"]
    own = [(each["kind"], each["id"], each.get("tasks")) for each in kept if each["queue"] == queue]
    assert own == [("unread", packed, 1), ("doubtful", place, None)]


def test_no_error_log_or_metric_repeats_a_term(api: Api, site: Site) -> None:
    admin, task = api.client("admin"), letter(site, site.queue())
    for terms in (TERM, [f" {TERM}"], [TERM * 20], [TERM] * 11, [f"{TERM}\0"], [{TERM: 1}]):
        answer = admin.post("/v1/erase", json={"task_ids": [], "terms": terms})
        assert TERM not in str(problem(answer, 400))
    site.db.execute(_FAIL.format(task=task, term=TERM))
    answer = admin.post("/v1/erase", json={"task_ids": [task], "terms": [TERM]})
    assert TERM not in str(problem(answer, 500))
    wait_until(lambda: "a statement failed" in api.log)
    assert TERM not in api.log + admin.get("/metrics").text
