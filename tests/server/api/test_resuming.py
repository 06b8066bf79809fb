"""Checkpoints and snoozes over HTTP."""

import json

import httpx

from tests.server.api.test_reports import claim, held
from tests.support.resuming import EXACT, stuck
from tests.support.servers import Api, Site, problem


def send(worker: httpx.Client, task: dict[str, str], verb: str, **texts: str) -> httpx.Response:
    """Post for a claimed task, with members that are JSON already."""
    members = "".join(f', "{name}": {text}' for name, text in texts.items())
    return worker.post(
        f"/v1/tasks/{task['task_id']}/{verb}",
        content=f'{{"claim_token": "{task["claim_token"]}"{members}}}',
        headers={"content-type": "application/json"},
    )


def test_the_next_holder_gets_the_checkpoint_and_the_former_is_stale(site: Site, api: Api) -> None:
    worker, queue = api.client("worker"), site.queue(max_attempts=1)
    first = held(site, worker, queue)
    assert send(worker, first, "load-checkpoint").json() == {"checkpoint": None}
    assert send(worker, first, "save-checkpoint", checkpoint=EXACT).status_code == 204
    problem(send(worker, first, "snooze"), 400)
    problem(send(worker, first, "snooze", delay='"366 days"'), 400)
    assert send(worker, first, "snooze", delay="-1e300", reason='"a"').json()["status"] == "PENDING"
    marks = "select error_type || ' ' || message from rdq.history(%s)"
    assert site.value(marks, first["task_id"]) == "SNOOZED a"
    [second] = claim(worker, queue)["tasks"]
    for answer in (
        send(worker, first, "save-checkpoint", checkpoint="1"),
        send(worker, first, "load-checkpoint"),
        send(worker, first, "snooze", delay="1"),
    ):
        assert problem(answer, 409)["task_status"] == "IN_FLIGHT"
    assert EXACT in send(worker, second, "load-checkpoint").text
    send(worker, second, "save-checkpoint", checkpoint="null")
    assert send(worker, second, "load-checkpoint").json() == {"checkpoint": None}
    assert first["claim_token"] not in api.log


def test_a_refused_value_is_not_quoted_and_the_last_one_stays(site: Site, api: Api) -> None:
    worker = api.client("worker")
    task = held(site, worker, site.queue())
    # With its escapes, it is three times as long as what is stored.
    largest = "é" * 32767
    send(worker, task, "save-checkpoint", checkpoint=json.dumps(largest)).raise_for_status()
    problem(send(worker, task, "save-checkpoint"), 400)
    for text in "NaN", r'"secret\u0000"', r'"secret\ud800"', "[" * 70 + "]" * 70:
        refusal = problem(send(worker, task, "save-checkpoint", checkpoint=text), 400)
        assert refusal["code"] == "RD002"
        assert "secret" not in str(refusal)
    for text in json.dumps(largest + "x"), json.dumps("x" * 2**20), "1e9999999":
        refusal = problem(send(worker, task, "save-checkpoint", checkpoint=text), 413)
        assert "65536" in refusal["detail"]
    assert send(worker, task, "load-checkpoint").json() == {"checkpoint": largest}


def test_a_role_that_is_no_worker_cannot_load_a_checkpoint(site: Site, api: Api) -> None:
    task = held(site, api.client("worker"), site.queue())
    refusal = problem(send(api.client("producer"), task, "load-checkpoint"), 403)
    assert refusal["code"] == "42501"


def test_a_person_reads_replaces_and_clears_a_checkpoint(site: Site, api: Api) -> None:
    ada, admin = api.client("operator"), api.client("admin")
    path = f"/v1/tasks/{stuck(site.db, site.queue(redact=['$.pin']))}/checkpoint"
    hidden = ada.get(path).json()
    assert (hidden["checkpoint"], hidden["redacted"], hidden["attempt_no"]) == (None, True, 1)
    problem(ada.post(path, json={"reason": "why"}), 400)
    problem(ada.post(path, json={"checkpoint": 1, "if_life": 1}), 409)
    assert EXACT in admin.get(path).text
    for value in False, None:
        ada.post(path, json={"checkpoint": value, "if_life": 0}).raise_for_status()
        assert admin.get(path).json()["checkpoint"] is value
