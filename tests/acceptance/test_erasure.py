"""After one command, a dump has a customer's address nowhere, and the others' work goes on."""

import base64
import json
import subprocess
from collections import Counter
from uuid import uuid4, uuid5

from click.testing import CliRunner
from psycopg.types.json import Jsonb

from rdq_admin.cli.program import main
from tests.support.invariants import assert_conserved
from tests.support.waiting import wait_until
from tools.postgres import embedded_binaries

# Not the address of the examples, which a dump has in the comments of functions.
KIM, LEE = "kim@mail.example", "lee@mail.example"
EVENTS = {
    "on_dead": {"queue": "alerts", "handler": "dead"},
    "on_event": {"queue": "alerts", "handler": "chat"},
}
QUEUES = {
    "alerts": {},
    "payments": EVENTS,
    "mails": EVENTS | {"ladder": ["1 hour"]},
    "orders": {"lane_order": "strict"},
}
FRAMES = '  File "mail.py", line 1, in send\n' * 200


class Shop:
    """Submits the tasks of customers, and works on them."""

    def __init__(self, db):
        self.db = db
        for queue, settings in QUEUES.items():
            db.execute("select rdq.create_queue(%s, %s)", [queue, Jsonb(settings)])

    def values(self, query, *arguments):
        return [value for (value,) in self.db.execute(query, arguments)]

    def submit(self, queue, email, count=1, lane=None):
        # So long that PostgreSQL compresses it.
        payload = json.dumps({"email": email, "currency": "NOR", "text": "Dear customer, " * 300})
        query = "select rdq.submit(%s, 'h', %s::json, lane => %s) from generate_series(1, %s)"
        return self.values(query, queue, payload, lane, count)

    def claim(self, queue):
        query = "select task_id, claim_token, payload from rdq.claim(%s, 'worker', 100)"
        return self.db.execute(query, [[queue]]).fetchall()

    def work(self, queue, error_class=None):
        """Finish what is due, or fail it with errors that quote the address; return the ids."""
        tasks = self.claim(queue)
        for task_id, token, payload in tasks:
            if error_class is None:
                self.db.execute("select rdq.complete(%s, %s)", [task_id, token])
                continue
            text = f"no mailbox {json.loads(payload)['email']}"
            self.db.execute(
                "select rdq.fail(%s, %s, 'Refused', %s, %s, %s, %s)",
                [task_id, token, text, FRAMES + text, Jsonb({"said": text}), error_class],
            )
        return [task_id for task_id, *_ in tasks]


def spellings(dsn):
    """Return the ways in which a dump has the address. A dump undoes PostgreSQL's compression."""
    done = subprocess.run([embedded_binaries() / "pg_dump", dsn], check=True, capture_output=True)
    dump = done.stdout.decode()
    address = KIM.encode()
    # In base64, it depends on where in a group of three bytes a text begins.
    coded = [base64.b64encode(address[skip:][:12]).decode() for skip in range(3)]
    # encode() breaks its lines, and JSON and COPY escape that.
    unbroken = dump.replace(r"\\n", "").replace(r"\n", "")
    ways = {
        "text": KIM in dump,
        "hex": address.hex() in dump,
        "base64": any(code in unbroken for code in coded),
        "chat": address.hex() in dump.replace(address.hex(), "").replace("e2808b", "")
        or KIM in dump.replace(KIM, "").replace("\u200b", ""),
    }
    return {way for way, is_there in ways.items() if is_there}


def test_one_command_erases_a_customer_and_nobody_else(database, db):
    shop = Shop(db)
    kim = shop.submit("payments", KIM, 10)
    shop.work("payments")
    kim += (dead := shop.submit("payments", KIM, 12))
    redriven = shop.submit("payments", LEE, 15)
    shop.work("payments", "PERMANENT")
    for patch in ({"currency": "NKR"}, {"cc": KIM}):
        db.execute("select rdq.redrive(%s, patch => %s)", [dead[0], Jsonb(patch)])
        shop.work("payments", "PERMANENT")
    for task_id in dead[1:4]:
        db.execute("select rdq.archive(%s, %s)", [task_id, f"{KIM} has called"])
    [cause] = shop.values("select fingerprint from rdq.dead where task_id = %s", dead[0])
    db.execute("select rdq.note_cause('payments', %s, note => %s)", [cause, f"ask {KIM}"])

    [letter] = shop.submit("mails", LEE)
    shop.work("mails", "PERMANENT")
    kim += shop.submit("mails", KIM, 12)
    shop.work("mails", "TRANSIENT")
    kim += shop.submit("mails", KIM, 3)
    running = shop.claim("mails")

    kim += shop.submit("orders", KIM, lane="shelf")
    in_lane = shop.submit("orders", LEE, 2, lane="shelf")
    kim += shop.submit("orders", KIM, lane="shelf")
    shop.work("orders", "PERMANENT")
    db.execute("select rdq.source_seen('orders', 'kafka', false, '1 hour', '1 hour')")
    kim += shop.values(
        "select task_id from rdq.take_in('orders', %s, '{body}', %s)",
        Jsonb([{"id": str(uuid5(uuid4(), "")), "consumer": "shipping"}]),
        [json.dumps({"key": KIM}).encode()],
    )
    db.execute("select rdq.tick()")
    [run] = shop.values(
        """select run_id from rdq.start_run('redrive', '{"queue": "payments"}', max_tasks => 1)"""
    )
    db.execute("select rdq.pause_run(%s, %s)", [run, f"{KIM} wants to be forgotten"])

    statuses = Counter(shop.values("select status from rdq.tasks where task_id = any (%s)", kim))
    assert (statuses.total(), len(statuses)) == (40, 4)
    assert spellings(database) == {"text", "hex", "base64"}
    whole = "select rdq.envelope(%s)"
    before = shop.values(whole, letter)

    words = ["erase", KIM, "--reason", f"{KIM} has asked", "--yes", "--dsn", database]
    done = CliRunner().invoke(main, words)
    assert done.exit_code == 0, done.output
    assert "kim" not in done.output
    for task_id, token, _ in running:
        db.execute("select rdq.fail(%s, %s, 'Late', %s, %s)", [task_id, token, KIM, FRAMES + KIM])
    db.execute("select rdq.tick()")
    assert spellings(database) == set()
    assert shop.values("select id from rdq.task where id = any (%s)", kim) == []

    assert shop.values(whole, letter) == before
    assert shop.values("select stack from rdq.history(%s)", letter) == [f"{FRAMES}no mailbox {LEE}"]
    assert shop.work("orders") + shop.work("orders") == in_lane
    db.execute("select rdq.resume_run(%s)", [run])
    delivered = []

    def is_done():
        delivered.extend(shop.work("payments"))
        db.execute("select rdq.tick()")
        return shop.values("select state from rdq.run_status(%s)", run) == ["DONE"]

    wait_until(is_done)
    delivered.extend(shop.work("payments"))  # what the last tick has sent
    assert sorted(delivered) == sorted(redriven)
    assert_conserved(db)
