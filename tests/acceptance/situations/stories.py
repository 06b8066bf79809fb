"""What happens to the shop in each situation. test_situations.py says what must come of it."""

from collections import Counter
from random import Random

from tests.acceptance.situations.shop import BUG, DAY, HOUR, MINUTE, OK, Answer, Order, Shop


def outage(shop: Shop, orders: int, *answers: Answer, each: float = 40 * MINUTE) -> None:
    """The partner gives each answer for a while, and then works. No new order shows that."""
    shop.order(orders)
    for shop.answers["globex"] in answers:
        shop.wait(each)
    shop.answers.clear()
    shop.expect()


def steady_orders(shop: Shop, answer: Answer, span: int) -> None:
    shop.answers["globex"] = answer
    for _ in range(span // (5 * MINUTE)):
        shop.order()
        shop.wait(5 * MINUTE)
    shop.answers.clear()
    shop.expect()


def lone_bug(shop: Shop, apart: int, deploys: bool = False) -> None:
    """One order meets a bug until `within` has passed, while others of its lane succeed."""
    shop.answers["ada"] = BUG
    shop.order(1, "ada", lane="globex")
    for number in range((3 * DAY + 6 * HOUR) // apart):
        shop.wait(apart)
        if deploys:
            shop.deploy(f"v{number + 2}")
        shop.order()


def late_fix(shop: Shop) -> None:
    _backlog(shop, 1, BUG)
    shop.wait(20 * HOUR)
    shop.deploy("v2")
    shop.answers.clear()
    shop.expect()


def beside_dead_endpoints(shop: Shop) -> None:
    for number in range(60):
        shop.answers[f"gone{number}"] = 502
        shop.order(1, f"gone{number}")
    shop.wait(50 * MINUTE)
    orders = _backlog(shop, 12)
    del shop.answers["globex"]
    shop.expect(orders, patience=DAY)


def beside_hopeless(shop: Shop, each: int) -> None:
    """Five partners fail alike, and two of them return."""
    shop.answers |= dict.fromkeys(("acme", "globex", "hooli", "initech", "umbrella"), 502)
    for partner in shop.answers:
        shop.order(each, partner)
    shop.wait(HOUR)
    del shop.answers["acme"], shop.answers["globex"]
    shop.expect(shop.orders[: 2 * each], patience=2 * DAY)


def early_redrive(shop: Shop) -> None:
    _backlog(shop, 30)
    shop.start_run("redrive", "globex")
    shop.wait(35 * MINUTE)
    shop.answers.clear()
    shop.expect()


def cancel(shop: Shop) -> None:
    _backlog(shop, 15)
    shop.order(5)
    shop.wait(MINUTE)
    shop.start_run("cancel", "globex")
    shop.answers.clear()
    shop.wait(2 * HOUR)


def versions_of_a_price(shop: Shop) -> None:
    """Each version is dead before the next comes, which its dedupe key would otherwise drop."""
    shop.set(max_attempts=1)
    shop.answers["globex"] = 502
    for _ in range(9):
        shop.order(key="price of sku 7")
        shop.wait(21 * MINUTE)
    shop.answers.clear()
    shop.expect(shop.orders[-1:])
    shop.wait(2 * HOUR)


def successes_after_the_end(shop: Shop) -> None:
    """Every other order has died. A person redrives five, and 1,200 more succeed."""
    shop.set(recover=False, max_attempts=1)
    shop.answers["ada"] = 503
    for _ in range(20):
        shop.order(1, "ada", lane="globex")
        shop.wait(1)
        shop.order(2)
        shop.wait(1)
    shop.answers.clear()
    shop.ask(
        "select rdq.redrive(task_id) from (select task_id from rdq.dead_letters"
        " where queue = %(queue)s order by dead_at offset 5 limit 5) d"
    )
    standing = """
        select s.standing
        from rdq.causes c,
          rdq.cause_standing(jsonb_build_object('queue', c.queue, 'cause', c.cause)) s
        where c.queue = %(queue)s"""
    for count in 1, 1200:
        shop.expect(shop.order(count))
        assert shop.ask(standing) == [("OVER",)], f"after {count} more successes"


def rate_limit(shop: Shop) -> None:
    """The partner returns, but takes only 20 orders a minute."""
    calls: Counter[float] = Counter()

    def answer(_: Order) -> Answer:
        calls[minute := shop.now // MINUTE] += 1
        return OK if calls[minute] <= 20 else 429

    _backlog(shop, 100)
    shop.answers["globex"] = answer
    shop.expect()


def flapping(shop: Shop) -> None:
    """The partner is down for 20 minutes in each half hour, and orders keep coming."""
    for answer in (502, 502, OK) * 4:
        shop.answers["globex"] = answer
        shop.order(6)
        shop.wait(10 * MINUTE)
    shop.expect()


def flapping_fast(shop: Shop) -> None:
    """The partner returns, but only for every other minute."""
    _backlog(shop, 20)
    shop.answers["globex"] = lambda _: 502 if shop.now // MINUTE % 2 else OK
    shop.expect()


def few_hopeless(shop: Shop) -> None:
    """The partner returns, but fails three orders until `within` has passed."""
    shop.set(recover={"within": "3 hours"})
    shop.answers["ada"] = 502
    shop.order(3, "ada", lane="globex")
    orders = _backlog(shop, 27)
    del shop.answers["globex"]
    shop.expect(orders)
    shop.wait(4 * HOUR)
    shop.answers.clear()
    shop.wait(2 * HOUR)


def random_failures(shop: Shop) -> None:
    """After the return, 30 % of calls fail. Each order has its own dice, whenever it is sent."""
    dice = [Random(order.number) for order in _backlog(shop, 60)]
    shop.answers["globex"] = lambda order: 502 if dice[order.number].random() < 0.3 else OK
    shop.expect()


def gone(shop: Shop) -> None:
    shop.answers["globex"] = 410
    for _ in range(4):
        shop.order(5)
        shop.wait(HOUR)


def declined_cards(shop: Shop) -> None:
    shop.answers["ada"] = 402
    shop.order(5, "ada", lane="globex")
    shop.wait(10 * MINUTE)
    shop.answers.clear()
    shop.expect(shop.order(5))
    shop.wait(2 * HOUR)


def two_fixes(shop: Shop) -> None:
    orders = _backlog(shop, 50, BUG)
    calls = sum(order.calls for order in orders)
    shop.deploy("wrong")
    shop.wait(30 * MINUTE)
    assert sum(order.calls for order in orders) - calls <= 12
    shop.deploy("right")
    shop.answers.clear()
    shop.expect()


def behind_a_guard(shop: Shop) -> None:
    shop.answers["globex"] = 502
    for _ in range(4):
        for _ in range(5):
            shop.order_behind_a_guard()
        shop.wait(30 * MINUTE)
    shop.answers.clear()
    shop.order_behind_a_guard()
    shop.expect()


def lane_for_each(shop: Shop) -> None:
    for number in range(60):
        shop.order(lane=f"order{number}")
    outage(shop, 0, 502)


def longer_than_within(shop: Shop) -> None:
    """Ten orders are older than `within` when the partner returns, and ten are not."""
    shop.set(recover={"within": "2 hours"})
    _backlog(shop, 10)
    shop.wait(2 * HOUR)
    orders = _backlog(shop, 10)
    shop.answers.clear()
    shop.expect(orders)


def _backlog(shop: Shop, count: int, answer: Answer = 502) -> list[Order]:
    """Let orders fail until they are dead, unless a breaker holds them back."""
    shop.answers["globex"] = answer
    orders = shop.order(count)
    shop.wait(35 * MINUTE)
    return orders
