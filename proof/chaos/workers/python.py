"""The handler for the Python runner, both of the checkout and as released."""

import time

from proof.chaos.client import record_own
from rdq_runner import Handlers, Permanent, Task, Transient

handlers = Handlers()


@handlers.handler("work")
def work(task: Task) -> None:
    which = {"task": str(task.id), "attempt": task.attempt_no}
    record_own("begin", **which)
    milliseconds, script = task.payload.decode().split(",")
    time.sleep(int(milliseconds) / 1000)
    letter = script[task.attempt_no - 1 : task.attempt_no]
    record_own("end", **which, outcome="FAILED" if letter else "SUCCEEDED")
    if letter:
        raise (Permanent if letter == "p" else Transient)("as planned")
