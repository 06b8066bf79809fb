"""A Celery app for the tests. Its tasks fail until the file `fixed` is in the folder SHOP."""

import os
import signal
import time
from pathlib import Path

from celery import Celery, Task, chord, group, shared_task, signals

import rdq_brokers.celery
import rdq_runner

FOLDER = Path(os.environ["SHOP"])
app = Celery("shop", task_cls=os.environ.get("SHOP_BASE"), broker=os.environ["SHOP_BROKER"])
app.conf.update(
    rdq_queue="q",
    result_backend=os.environ.get("SHOP_BACKEND"),
    task_acks_late="SHOP_ACKS_EARLY" not in os.environ,
    task_acks_on_failure_or_timeout=False,
    task_default_queue=os.environ["SHOP_QUEUE"],
    task_protocol=int(os.environ.get("SHOP_PROTOCOL", "2")),
    worker_enable_remote_control=False,
)
if patience := os.environ.get("SHOP_PATIENCE"):
    rdq_brokers.celery.PATIENCE_SECONDS = float(patience)
if dlx := os.environ.get("SHOP_DLX"):
    route = {"exchange": os.environ["SHOP_EXCHANGE"], "exchange_type": "topic"}
    arguments = {"routing_key": "order.paid", "queue_arguments": {"x-dead-letter-exchange": dlx}}
    app.conf.task_queues = {os.environ["SHOP_QUEUE"]: route | arguments}


def note(line):
    with (FOLDER / "journal").open("a") as journal:
        print(line, file=journal)


@app.task(name="shop.Charge", autoretry_for=[KeyError], max_retries=1, default_retry_delay=0)
def charge(order, currency):
    note(f"try {order}")
    rates = {"NOK": 2} if (FOLDER / "fixed").exists() else {}
    return order * rates[currency]


@app.task(name="shop.receipt")
def receipt(amount):
    note(f"receipt {amount}")


@app.task(name="shop.flaky", bind=True)
def flaky(task):
    """Dies, and asks for one retry when it is back."""
    if not (FOLDER / "fixed").exists():
        raise ValueError("not yet")
    if not task.request.retries:
        raise task.retry(countdown=0, exc=TimeoutError("once more"))
    raise ValueError("still not")


@app.task(name="shop.refund")
def refund(request, error, traceback):
    note("refund")


@app.task(name="shop.crash")
def crash():
    os.kill(os.getpid(), signal.SIGKILL)


@app.task(name="shop.done", on_success=lambda *_: os.kill(os.getpid(), signal.SIGKILL))
def done():
    """Loses its process after its result is stored."""


@app.task(name="shop.hang", time_limit=0.1)
def hang():
    time.sleep(3600)


@app.task(name="shop.wait")
def wait():
    note("waits")
    while not (FOLDER / "go").exists():
        time.sleep(0.05)


@app.task(name="shop.snooze")
def snooze(order):
    if not (FOLDER / "paid").exists():
        raise rdq_runner.Snooze(3600, "not paid")
    return order


class PartnerError(Exception):
    """Like the errors of HTTP clients, it shows a failed connect only by its cause."""


def call_partner():
    if not (FOLDER / "fixed").exists():
        raise PartnerError("no answer") from ConnectionRefusedError()


ready = set()


@signals.worker_init.connect
def configure(sender, **_):
    ready.add(sender.app.main)


@signals.worker_process_init.connect
def connect(**_):
    call_partner()
    ready.add("client")


@shared_task(name="shop.shipped")
def shipped(order):
    note(f"shipped {order}")


@app.task(name="shop.ship")
def ship(order):
    call_partner()
    assert (ready, shipped.app) == ({"shop", "client"}, app)
    shipped.delay(order)


@app.task(name="shop.notify", bind=True, autoretry_for=[KeyError], default_retry_delay=0)
def notify(task, ending, users, lists):
    """Takes a user from each of its arguments, and then fails in the given way."""
    note(f"{ending} {users.pop()} {lists['cc'].pop()}")
    if ending == "autoretry":
        raise KeyError
    if ending == "retry" or (ending == "new call" and not task.request.retries):
        raise task.retry(headers={"own": "header"})
    if ending == "new call":
        raise task.retry(["anew", [9]], {"lists": {"cc": [9]}})
    raise ValueError


@app.task(name="shop.step")
def step(before, name):
    note(f"{name} after {before}")
    return 1


@app.task(name="shop.split", bind=True)
def split(task, shape):
    call_partner()
    if shape == "retry":
        task.retry(throw=False)
        return None
    a, b, c = (step.si(0, f"{shape} {name}") for name in "abc")
    shapes = {"task": a, "chain": a | b, "group": group(a, b), "chord": chord([a, b], c)}
    return task.replace(shapes[shape])


@app.task(name="shop.other", base=Task)
def other():
    pass


handlers = rdq_brokers.celery.handlers(app)
