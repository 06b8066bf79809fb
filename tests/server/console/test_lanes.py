"""The pages of lanes claim no health that they do not know, and a task shows its answer."""

from psycopg.types.json import Jsonb

from tests.support.browsers import visitor, words
from tests.support.incidents import link
from tests.support.servers import Api

FAILURES = {
    "down": {
        "type": "httpx.HTTPStatusError",
        "message": "Server error '502 Bad Gateway'",
        "detail": {"status": 502, "body": "<b>no upstream</b>"},
    },
    "busy": {"type": "http.429", "retry_after": 600},
    "fine": None,
}


def test_each_lane_is_shown_as_it_is(console: Api) -> None:
    site, queue = console.site, console.site.queue()
    for lane, failure in FAILURES.items():
        site.value("select rdq.submit(%s, 'h', 'x', lane => %s)", queue, lane)
        site.value(
            "select rdq.report(array[task_id], array[claim_token], array[%s::jsonb])"
            " from rdq.claim(array[%s], 'test')",
            *(Jsonb(failure and {**failure, "retry_after": 600}), queue),
        )
    site.value("select rdq.submit(%s, 'h', 'x', lane => unnest('{fine,new}'::text[]))", queue)
    ada = visitor(console, "inspector", queues=[queue])

    shown = words(ada.get("/lanes"))
    for row in ("down Failing 1 of 1", "busy Waiting, as asked", "fine Flowing", "new Ready"):
        assert row in shown
    assert "most often with httpx.HTTPStatusError" in words(
        ada.get(f"/lanes?queue={queue}&lane=down")
    )
    assert "breaker" not in words(ada.get(f"/lanes?queue={queue}&lane=busy")).lower()
    task = site.value("select task_id from rdq.tasks where queue = %s and lane = 'down'", queue)
    assert "Answer 502: <b>no upstream</b>" in words(ada.get(f"/tasks/{task}"))
    overview = ada.get("/")
    assert f"down in {queue} Failing" in words(overview)
    cause = words(ada.get(link(overview, "<strong>httpx.HTTPStatusError 502")))
    assert "httpx.HTTPStatusError 502 in h" in cause
    assert "502: <b>no upstream</b>" in cause
