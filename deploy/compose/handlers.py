"""A handler that fails now and then, so that the dashboard has something to show."""

import random
import time

from rdq_runner import Handlers, Permanent, Task, Transient

handlers = Handlers()


@handlers.handler("charge")
def charge(task: Task) -> None:
    """Pretend to charge a card."""
    time.sleep(random.uniform(0.05, 0.3))
    if random.random() < 0.02:
        raise Permanent("the card was declined")
    if random.random() < 0.2:
        raise Transient("the bank does not answer")
