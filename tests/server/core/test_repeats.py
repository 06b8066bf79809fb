"""A failure that repeats within a batch goes to the database once, and is recorded for each."""

import asyncio
import json
from uuid import uuid4

import httpx
import pytest
from msgspec import Raw

import rdq_server
from rdq_admin.operations.parsing.exponents import MOST_DIGITS
from rdq_admin.operations.statements import Statement
from rdq_server.core import errors, repeats
from rdq_server.core.pipeline import Bound, Pipeline
from tests.support.servers import Site

# Python takes these details for equal.
DETAILS = [None, 1, True, 1, 1.0, None, True]
FAILURES = [n and {"type": "E", "message": "declined", "detail": {"n": n}} for n in DETAILS]


async def post(site: Site, path: str, kind: str, *lines: object) -> None:
    server = rdq_server.app(site.login_dsn, console=False, upkeep=False, statement_timeout=60)
    headers = {"authorization": f"Bearer {site.token(site.role('admin'))}", "content-type": kind}
    client = httpx.AsyncClient(transport=httpx.ASGITransport(server), headers=headers)
    async with server.lifespan(), client:
        answer = await client.post(
            f"http://rdq/v1{path}", content="\n".join(map(json.dumps, lines))
        )
        answer.raise_for_status()


@pytest.mark.parametrize("way", ["submitted", "reported"])
def test_each_distinct_failure_is_sent_once(
    site: Site, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    queue, sent, bind = site.queue(), bytearray(), Pipeline.bind

    def watched(self: Pipeline, statement: Statement) -> Bound:
        bound = bind(self, statement)
        sent.extend(b"".join(filter(None, bound.values or ())))
        return bound

    monkeypatch.setattr(Pipeline, "bind", watched)
    if way == "submitted":
        tasks = [{"handler": "h", "payload": n, "error": f} for n, f in enumerate(FAILURES)]
        asyncio.run(post(site, f"/queues/{queue}/tasks", "application/x-ndjson", *tasks))
    else:
        reports = []
        claim = "select to_json(c) from (select task_id, claim_token from rdq.claim(%s, 'r')) c"
        for n, failure in enumerate(FAILURES):
            site.value("select rdq.submit(%s, 'h', %s::text)", queue, n)
            reports.append(site.value(claim, [queue]) | {"failure": failure})
        asyncio.run(post(site, "/reports", "application/json", {"reports": reports}))

    assert sent.count(b"declined") == 3
    recorded = site.value(
        "select array_agg(a.detail ->> 'n' order by t.payload) from rdq.task t"
        " left join rdq.attempt a on a.task_id = t.id where t.queue = %s",
        queue,
    )
    assert recorded == [n and json.dumps(n) for n in DETAILS]


def test_each_copy_counts_for_the_limit_on_digits() -> None:
    failure = {"detail": Raw(b"1e%d" % (MOST_DIGITS // 100))}
    assert repeats.once([failure] * 2) == [failure, 1]
    with pytest.raises(errors.Invalid):
        repeats.once([failure] * 200)


@pytest.mark.parametrize("way", ["submitted", "reported"])
def test_a_request_cannot_name_a_stack_because_its_batch_may_be_joined_or_split(
    site: Site, way: str
) -> None:
    queue, failures = site.queue(), [{"stack": "s"}, [1, {}]]
    claim = {"task_id": str(uuid4()), "claim_token": str(uuid4())}
    path, body = {
        "submitted": (
            f"/queues/{queue}/tasks",
            [{"handler": "h", "payload": "", "error": f} for f in failures],
        ),
        "reported": ("/reports", [{"reports": [claim | {"failure": f} for f in failures]}]),
    }[way]
    kind = "application/x-ndjson" if way == "submitted" else "application/json"
    with pytest.raises(httpx.HTTPStatusError) as raised:
        asyncio.run(post(site, path, kind, *body))
    assert raised.value.response.status_code == 400
    assert "got `array`" in raised.value.response.text
    assert site.value("select count(*) from rdq.task where queue = %s", queue) == 0
