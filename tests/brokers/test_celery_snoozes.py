"""Celery knows no snooze. A task that raises one is kept, and waits once rdq's runner has it."""

import os
import subprocess
import sys
from contextlib import closing

from tests.brokers.intakes import PATIENCE
from tests.brokers.test_rabbitmq_frameworks import BASE, ROOT, SHOP, Shop
from tests.support.waiting import wait_until
from tools.brokers.redis import Redis

RUNNER = f"""
import os, rdq_brokers.celery, {SHOP} as shop
from rdq_runner.testing import Sandbox

handlers = rdq_brokers.celery.handlers(shop.app)
with Sandbox(os.environ["RDQ_DSN"]) as rdq:
    rdq.connection.execute("select rdq.redrive(task_id) from rdq.dead_letters")
    attempt = rdq.run_one(handlers)
    shop.note(f"{{attempt.error_type}} {{attempt.delay:g}}")
    (shop.FOLDER / "paid").touch()
    rdq.advance(attempt.delay)
    rdq.run_one(handlers)
"""


def test_a_snooze_loses_neither_its_task_nor_the_rest_of_its_chain(letters, database, tmp_path):
    (tmp_path / "fixed").touch()
    with Redis() as redis, closing(Shop(tmp_path, database, redis.url, "s", BASE=BASE)) as shop:
        shop.app.send_task("shop.snooze", [7], chain=[shop.app.signature("shop.receipt")])
        [letter] = letters.wait_for_dead(1)
        assert letter.error_type == "rdq_runner.Snooze"
        variables = os.environ | shop._variables
        subprocess.run([sys.executable, "-c", RUNNER], cwd=ROOT, env=variables, check=True)
        wait_until(lambda: shop.journal == ["SNOOZED 3600", "receipt 7"], PATIENCE)
