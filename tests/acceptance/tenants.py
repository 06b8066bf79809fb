"""The handlers of the tests of lanes."""

import random
import time

from rdq_runner import Handlers, Permanent, Task, Transient

handlers = Handlers()


@handlers.handler("work")
def work(task: Task) -> None:
    """Succeed after a moment."""
    time.sleep(random.uniform(0.01, 0.03))


@handlers.handler("flaky")
def flaky(task: Task) -> None:
    """Fail one time in five."""
    work(task)
    if random.random() < 0.2:
        raise Transient("bad luck")


@handlers.handler("broken")
def broken(task: Task) -> None:
    """Die, and succeed after a redrive."""
    if not task.redrive_count:
        raise Permanent("not fixed yet")
