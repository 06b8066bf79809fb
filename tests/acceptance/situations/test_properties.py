"""What holds in situations that dice make up. RDQ_TEST_SEEDS says how many each test plays."""

import os
from random import Random

import pytest

from tests.acceptance.situations.shop import BUG, DAY, HOUR, MINUTE, OK, SEEN, SETUPS, Shop

SEEDS = int(os.environ.get("RDQ_TEST_SEEDS", "4"))
pytestmark = [pytest.mark.parametrize("seed", range(4, 4 + SEEDS)), pytest.mark.timeout(3000)]

PARTNERS = ("acme", "globex")
WORST_FIRST = ("FIX_FAILED", "ONGOING", "UNKNOWN", "OVER")
STANDINGS = """
    select c.cause, s.lane, s.standing
    from rdq.causes c, rdq.cause_standing(jsonb_build_object('queue', c.queue, 'cause', c.cause)) s
    where c.queue = %(queue)s and s.finding <> 'gone'"""


def some_fail(order):
    return OK if order.number % 2 else 503


class Troubled(Shop):
    """Four seeds in a row are with and without lanes, and with and without `recover`."""

    def __init__(self, session, seed):
        super().__init__(*session, "lanes" if seed % 2 else "no lanes")
        self.set(recover=seed % 4 > 1, max_attempts=2)
        self.random = Random(seed)

    def have_trouble(self):
        choose = self.random.choice
        for _ in range(choose([1, 3])):
            partner = choose(PARTNERS)
            self.answers[partner] = choose([502, 503, 401, 422, BUG, OK, some_fail, some_fail])
            self.order(choose([1, 6, 12]), partner)
            if self.random.random() < 0.2:
                self.deploy(self.version + "1")
            self.wait(choose([30, 3 * MINUTE, 12 * MINUTE]))

    def have_successes(self, count=None):
        self.answers.clear()
        self.ask(
            "select rdq.redrive(task_id) from (select task_id from rdq.dead_letters"
            " where queue = %(queue)s order by dead_at desc offset 2 limit %(count)s) d",
            count=self.random.choice([0, 0, 2]),
        )
        self.order(count or self.random.choice([1, 5, 30]), self.random.choice(PARTNERS))
        self.wait(self.random.choice([0.5, 30, 12 * MINUTE]))

    def standings(self):
        self.ask(SEEN)
        return {(cause, lane): standing for cause, lane, standing in self.ask(STANDINGS)}


def test_successes_never_worsen_a_verdict(session, seed):
    shop, compared = Troubled(session, seed), 0
    for flood in None, None, None, 1100:
        shop.have_trouble()
        after = shop.standings()
        for count in None, None, flood:
            shop.have_successes(count)
            before, after = after, shop.standings()
            for key in before.keys() & after.keys():
                assert WORST_FIRST.index(after[key]) >= WORST_FIRST.index(before[key]), key
                compared += 1
    assert compared


def test_cause_over_agrees_with_cause_standing(session, seed):
    shop, kinds, last_told = Troubled(session, seed), set(), {}

    def compare():
        for event in shop.read_chat():
            kinds.add(event["kind"])
            for lane in event.get("lanes") or [event.get("lane")]:
                last_told[lane] = event
                if event["kind"] == "cause_over":
                    assert shop.standings().get((event["cause"], lane), "OVER") == "OVER", event

    shop.after_tick = compare
    for _ in range(6):
        shop.have_trouble()
        shop.have_successes()
        shop.wait(shop.random.choice([2 * MINUTE, 2 * HOUR]))
    # The end of a cause that has flapped is told up to four hours late.
    shop.wait(6 * HOUR)

    assert "cause_over" in kinds
    for lane, event in last_told.items():
        if event["kind"] in ("new_cause", "cause_failing") and "more_causes" not in kinds:
            assert shop.standings().get((event["fingerprint"], lane)) != "OVER", event


def test_an_unclassified_error_gets_at_most_twelve_extra_attempts(session, seed):
    """Deploys, successes and outages that end are all news in the lane of the tasks with a bug."""
    shop, choose = Shop(*session, [*SETUPS][seed % 3]), Random(seed).choice
    shop.set(max_attempts=1)
    shop.answers["ada"] = BUG
    hopeless, end = shop.order(choose([1, 3]), "ada", lane="globex"), shop.now + 3 * DAY + HOUR
    while shop.now < end:
        shop.answers["globex"] = choose([OK, BUG, 502, 503])
        shop.order(choose([1, 2]))
        shop.wait(choose([MINUTE, 10 * MINUTE, 40 * MINUTE]))
        del shop.answers["globex"]
        shop.deploy(shop.version + choose(["", "1"]))
        shop.order(choose([0, 1]))
        shop.wait(choose([6 * MINUTE, HOUR, DAY]))

    assert 1 + 5 <= max(order.calls for order in hopeless) <= 1 + 12
