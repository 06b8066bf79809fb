"""A worker in plain SQL, which records each call about a task, and often lets a lease expire."""

import os
import threading
import time
from typing import Final

from proof.chaos.client import UNKNOWN, Client, record_own

CLAIM: Final = "select task_id::text, claim_token, attempt_no, payload from rdq.claim(%s, %s)"
RENEW: Final = "select from rdq.heartbeat(array[%s::uuid], array[%s::uuid])"
REPORT: Final = """
    select case when stale then 'no' else status end
    from rdq.report(array[%s::uuid], array[%s::uuid], array[%s::jsonb])"""
FAILURES: Final = {
    "t": '{"type": "Planned", "class": "TRANSIENT"}',
    "p": '{"type": "Planned", "class": "PERMANENT"}',
}


def work(client: Client) -> None:
    claim = client.call(CLAIM, os.environ["RDQ_QUEUES"].split(), os.environ["RDQ_NAME"])
    if not claim.rows:
        time.sleep(0.5)
        return
    [(task, token, attempt, payload)] = claim.rows
    which = {"task": task, "attempt": attempt}
    record_own("claim", **which, **claim.times)

    milliseconds, script = payload.decode().split(",")
    time.sleep(int(milliseconds) / 1000)
    if int(milliseconds) % 2:  # half of the reports come without a renewal
        renewal = client.call(RENEW, task, token)
        answer = UNKNOWN if renewal.rows is None else "yes" if renewal.rows else "no"
        record_own("renew", **which, **renewal.times, answer=answer)
    failure = FAILURES.get(script[attempt - 1 : attempt])
    which["outcome"] = "FAILED" if failure else "SUCCEEDED"
    record_own("end", **which)

    answer = UNKNOWN
    while answer == UNKNOWN:  # it reports even if it knows that it has lost the lease
        report = client.call(REPORT, task, token, failure)
        answer = report.rows[0][0] if report.rows else UNKNOWN
        record_own("report", **which, **report.times, answer=answer)


def keep_working() -> None:
    client = Client(os.environ["RDQ_DSN"])
    while True:
        work(client)


if __name__ == "__main__":
    for _ in range(3):
        threading.Thread(target=keep_working).start()
