"""The payments recipe's application, whose runner shares its engine, lives through an outage."""

import asyncio
from urllib.parse import urlencode
from uuid import uuid4

import httpx
from psycopg.conninfo import conninfo_to_dict

from tests.calls.partner import Partner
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
