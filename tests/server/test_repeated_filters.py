"""A filter that is given twice is refused, because a bulk action would ignore one of them."""

import pytest

from rdq_admin.operations.runs import VERBS
from tests.support.browsers import visitor, words
from tests.support.letters import letter, stored
from tests.support.servers import Api, Site


def test_a_form_or_an_address_cannot_name_two_queues(console: Api, site: Site) -> None:
    ada, first, last = visitor(console, "operator"), site.queue(), site.queue()
    task, form = letter(site, last), {"until": "now", "seen_at": "now"}
    for refused in (
        ada.post("/runs/archive/new", data=form | {"queue": [first, last]}),
        ada.post(f"/runs/archive/new?queue={first}", data=form | {"queue": last}),
        ada.get(f"/audit?queue={first}&queue={last}"),
    ):
        assert refused.status_code == 400
        assert "is repeated with another value" in words(refused)
    assert site.value("select rdq.envelope(%s) #>> '{dead,archived_at}'", task) is None
    assert ada.get(f"/audit?queue={last}&queue={last}").status_code == 200


@pytest.mark.parametrize("verb", VERBS)
def test_a_body_cannot_name_two_queues(console: Api, site: Site, verb: str) -> None:
    task = letter(site, last := site.queue())
    body = f'{{"queue": "other", "queue": "{last}", "verb": "{verb}"}}'
    answer = console.client("operator").post(
        "/v1/runs", content=body, headers={"content-type": "application/json"}
    )
    assert (answer.status_code, answer.json()["detail"]) == (400, "'queue' is given twice")
    assert stored(site, task)[0] == "DEAD"
