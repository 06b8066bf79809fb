"""A consumer of RabbitMQ with a bug, its 500 dead letters, their way back, and an outage."""

from typing import Final

import pika

from tools.brokers.rabbitmq import RabbitMQ
from tools.demo import screen
from tools.demo.consumers import Shop
from tools.demo.stage import Stage, check

PAID, REFUNDED, CANCELLED = 1500, 380, 120
DEAD: Final = REFUNDED + CANCELLED
OUTAGE: Final = 100
FIRST: Final = 10
"""How many tasks a slow start sends first."""
CONFIGURATION: Final = """\
[sources.billing]
broker = "rabbitmq"
url = "env:BILLING_AMQP"
from = "billing.dlq"
return_to = ["billing"]
window = "3 seconds"     # 5 minutes by default
"""


def play(stage: Stage) -> None:
    """Tell the story.

    :raises NotAsTold: something did not come true.
    """
    screen.say("A private RabbitMQ 4 starts too ...")
    with RabbitMQ() as node, pika.Connection(pika.URLParameters(node.url)) as connection:
        width = screen.WIDTH - len(screen.INDENT)
        stage.variables |= {"BILLING_AMQP": node.url, "COLUMNS": str(width), "LINES": "25"}
        shop = Shop(connection)
        _fail(stage, shop)
        _take_in(stage, shop)
        redrive = _halt(stage, shop)
        _repair(stage, shop, redrive)
        _look_back(stage, shop)
        _heal(stage, shop)


def _fail(stage: Stage, shop: Shop) -> None:
    screen.heading(f"1. A consumer with a bug dead-letters {DEAD} messages")
    screen.say(
        "Two consumers read the exchange `orders`, and neither knows of rdq. `billing` rejects"
        " every event that has no amount, and RabbitMQ moves those to its dead-letter queue."
    )
    screen.show(
        "orders --+--> billing --(rejected)--> billing.dlq\n         |\n         +--> analytics"
    )
    shop.publish("order.paid", PAID, amount=12)
    shop.publish("order.refunded", REFUNDED, refund=12)
    shop.publish("order.cancelled", CANCELLED)
    stage.wait_until(
        f"both have read {PAID + DEAD:,} events",
        lambda: (len(shop.counted), shop.waiting("billing.dlq")) == (PAID + DEAD, DEAD),
    )
    _tally(shop, billed=PAID)


def _take_in(stage: Stage, shop: Shop) -> None:
    screen.heading("2. rdq takes them in, and groups them")
    screen.say("It needs one table in rdq.toml, and one process:")
    screen.show(CONFIGURATION)
    configuration = stage.log.with_name("rdq.toml")
    configuration.write_text(CONFIGURATION)
    screen.show("$ rdq-runner intake --config rdq.toml &")
    with stage.log.open("a") as log:
        stage.runners["intake"] = stage.start(
            f"intake --config {configuration}", log.fileno(), log.fileno()
        )
    stage.wait_until("it has them all", lambda: stage.ask("select count(*) from rdq.dead") == DEAD)
    screen.say(
        "They are dead: nothing goes back unasked. RabbitMQ records no exception, so a cause is"
        " its reason and the routing key."
    )
    stage.command("dlq groups")
    groups = stage.session.execute("select sample_message, count from rdq.dlq_groups()")
    check("the causes", dict(groups), {"order.refunded": REFUNDED, "order.cancelled": CANCELLED})
    check("what is left in billing.dlq", shop.waiting("billing.dlq"), 0)


def _halt(stage: Stage, shop: Shop) -> str:
    """Return the id of the redrive that has halted."""
    screen.heading("3. Ten go back first, fail again, and halt the redrive")
    screen.say(f"Somebody believes that the bug is fixed, and redrives all {DEAD}. It is not.")
    stage.command("dlq redrive --all --watch --yes", 6)
    redrive = stage.ask("select state || ' ' || done from rdq.runs")
    check("the redrive", redrive, f"HALTED {FIRST}")
    check("the tasks", stage.ask("select count(*) from rdq.tasks"), DEAD)
    screen.say(
        f"The broker confirmed all {FIRST}, but a confirm is no success. They came back through"
        f" billing.dlq and joined their tasks. The other {DEAD - FIRST} were never sent."
    )
    return str(stage.ask("select run_id from rdq.runs"))


def _repair(stage: Stage, shop: Shop, redrive: str) -> None:
    screen.heading("4. After the fix, all go through")
    screen.say(
        "Now the fix is deployed. A message counts as a success when it has not come back within"
        " the window, while its consumer was listening. Each success lets ten more go."
    )
    # A comeback that is still on its way would halt the redrive again.
    in_flight = "select count(*) from rdq.tasks where status = 'IN_FLIGHT'"
    shop.is_fixed = True
    stage.wait_until("none of the ten is out", lambda: not stage.ask(in_flight))
    stage.command(f"runs resume {redrive} --yes")
    left = "select count(*) from rdq.tasks where status <> 'SUCCEEDED'"
    stage.wait_until(f"all {DEAD} have succeeded", lambda: not stage.ask(left))
    stage.run("select state, done, succeeded, died from rdq.runs")


def _look_back(stage: Stage, shop: Shop) -> None:
    screen.heading("5. The other consumer saw none twice")
    screen.say(
        "The letters went back to the queue `billing` alone, with their routing keys. The exchange"
        " `orders` would have given them to `analytics` again."
    )
    _tally(shop, billed=PAID + DEAD)
    check("what waits for analytics", shop.waiting("analytics"), 0)
    screen.say("And one of the first ten is one task, with all its attempts:")
    task_id = stage.ask("select task_id from rdq.attempt order by attempt_no desc limit 1")
    attempts = stage.run(
        f"""\
select attempt_no, outcome, error_type, message,
  detail ? 'presumed' as presumed
from rdq.history('{task_id}')"""
    )
    outcomes = [row[1] for row in attempts]
    check("its attempts", (outcomes[:2], outcomes[-1]), (["FAILED"] * 2, "SUCCEEDED"))
    check("its success is presumed", attempts[-1][4], True)


def _heal(stage: Stage, shop: Shop) -> None:
    screen.heading("6. An outage heals by itself")
    screen.say("One setting lets rdq probe, by default every five minutes:")
    stage.run("""select rdq.alter_queue('billing', '{"recover": {"every": "2 seconds"}}')""")
    # RabbitMQ dates a letter in whole seconds, and recovery takes none from before its start.
    is_on = "select since < date_trunc('second', clock_timestamp()) from rdq.recovery_queue"
    stage.wait_until("it is on", lambda: stage.ask(is_on))
    screen.say(f"The database of `billing` goes down, and {OUTAGE} good events are rejected.")
    shop.is_down, shop.rejected = True, 0
    shop.publish("order.paid", OUTAGE, amount=12)
    stage.wait_until("three probes have failed", lambda: shop.rejected >= OUTAGE + 3)
    stage.run("select handler, state, tasks, probes from rdq.recoveries()")
    screen.say("The database is back. The next probe does not return, and the others follow.")
    shop.is_down = False
    left = "select count(*) from rdq.tasks where status <> 'SUCCEEDED'"
    stage.wait_until("no letter is left", lambda: not stage.ask(left))
    _tally(shop, billed=PAID + DEAD + OUTAGE, counted=PAID + DEAD + OUTAGE)
    screen.say(
        f"All {OUTAGE} were sent back, and none returned. It took {shop.rejected - OUTAGE} probes"
        " that failed, and no person."
    )


def _tally(shop: Shop, billed: int, counted: int = PAID + DEAD) -> None:
    rows = [
        (name, len(seen), seen.total() - len(seen))
        for name, seen in (("billing", shop.billed), ("analytics", shop.counted))
    ]
    screen.show(screen.table(("consumer", "processed", "twice"), rows))
    check("the consumers", rows, [("billing", billed, 0), ("analytics", counted, 0)])
