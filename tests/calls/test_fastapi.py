"""The payments recipe's application, whose runner shares its engine, lives through an outage."""

import asyncio
import time
from urllib.parse import urlencode
from uuid import uuid4

import httpx
import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from tests.calls.partner import Partner
from tests.runner.conftest import own_server  # noqa: F401
from tests.support.documents import blocks, paste
from tests.support.waiting import wait_until

RECIPE = "docs/recipes/payments.md"


def test_forty_failed_calls_are_stored_and_arrive_under_one_key_each(database, db, monkeypatch):
    def states():
        query = "select status from rdq.tasks union all select state from orders"
        return sorted(state for (state,) in db.execute(query))

    async def holding_a_connection(order):
        async with shop["engine"].connect():
            return await charge(order)

    async def story(app):
        client = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://shop.test")
        orders = [{"id": str(uuid4()), "card": "tok", "cents": n} for n in range(41)]
        async with app.router.lifespan_context(app), client:
            partner.answer(503)
            answers = await asyncio.gather(*(client.post("/orders", json=o) for o in orders[1:]))
            assert [answer.json() for answer in answers] == ["open"] * 40
            assert states() == ["PENDING"] * 40 + ["open"] * 40

            partner.answer(200)
            db.execute("select rdq.resume_queue('payments')")
            await asyncio.to_thread(wait_until, lambda: {*states()} == {"SUCCEEDED", "paid"})
            for answer in ("paid", "already placed"):
                assert (await client.post("/orders", json=orders[0])).json() == answer

    paste(database, blocks(RECIPE, "sql")[0])
    db.execute("""select rdq.alter_queue('payments', '{"ladder": ["10ms"]}')""")
    db.execute("select rdq.pause_queue('payments')")
    with Partner() as partner:
        monkeypatch.setenv("RDQ_DSN", f"postgresql:///?{urlencode(conninfo_to_dict(database))}")
        monkeypatch.setenv("BANK_URL", partner.url)
        exec(blocks(RECIPE, "python")[2], shop := {"__name__": __name__})
        # As a session for each request would, and unlike the recipe, callers drain the pool.
        charge, shop["charge"] = shop["charge"], holding_a_connection
        asyncio.run(story(shop["app"]))
    pairs = {(request.order["id"], request.key) for request in partner.requests}
    assert (len(partner.requests), len(pairs), len({key for _, key in pairs})) == (81, 41, 41)


def restart(server, partner):
    server.stop()
    partner.may_answer.set()
    time.sleep(3)
    server.start()


def failover(server, partner):
    server.stop()
    (server.data / "standby.signal").touch()
    server.start()
    partner.may_answer.set()
    time.sleep(5)
    with psycopg.connect(server.dsn(), autocommit=True) as db:
        db.execute("select pg_promote()")


@pytest.mark.parametrize("outage", [restart, failover])
def test_every_charge_is_recorded_or_stored_once_through_an_outage(outage, request, monkeypatch):
    def column(query):
        with psycopg.connect(dsn) as db:
            return sorted(value for (value,) in db.execute(query))

    async def story(app):
        def place():
            order = {"id": str(uuid4()), "card": "tok", "cents": 1}
            requests[order["id"]] = asyncio.create_task(client.post("/orders", json=order))

        transport = httpx.ASGITransport(app, raise_app_exceptions=False)
        client, requests = httpx.AsyncClient(transport=transport, base_url="http://shop.test"), {}
        async with app.router.lifespan_context(app), client:
            for _ in range(10):
                place()
            await asyncio.to_thread(wait_until, lambda: len(partner.requests) == 10)
            away = asyncio.create_task(asyncio.to_thread(outage, server, partner))
            while not away.done():
                await asyncio.wait([away], timeout=0.2)
                place()
            await asyncio.gather(away, *requests.values())

            # A request that could not insert its order has failed before the charge.
            charged = sorted(charge.order["id"] for charge in partner.requests)
            stored = column(
                "select convert_from(payload, 'UTF8')::json #>> '{order,id}' from rdq.task"
            )
            assert all(requests[order].result().is_success for order in charged)
            assert sorted(stored + column(paid)) == charged
            assert len(stored) >= 10
            column("select rdq.resume_queue('payments')")
            await asyncio.to_thread(wait_until, lambda: column(paid) == charged, 90)
            assert len({charge.key for charge in partner.requests}) == len(charged)

    server = request.getfixturevalue("own_server")
    dsn, paid = server.dsn(), "select id::text from orders where state = 'paid'"
    paste(dsn, blocks(RECIPE, "sql")[0])
    column("""select rdq.alter_queue('payments', '{"ladder": ["10ms"]}')""")
    column("select rdq.pause_queue('payments')")
    with Partner() as partner:
        partner.may_answer.clear()
        partner.answer(200)
        monkeypatch.setenv("RDQ_DSN", f"postgresql:///?{urlencode(conninfo_to_dict(dsn))}")
        monkeypatch.setenv("BANK_URL", partner.url)
        exec(blocks(RECIPE, "python")[2], shop := {"__name__": __name__})
        asyncio.run(story(shop["app"]))
