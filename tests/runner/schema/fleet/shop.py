"""The handlers of the Python runner in test_fleet.py."""

from urllib.error import HTTPError
from urllib.request import urlopen

from rdq_runner import Handlers, Snooze, Task

handlers = Handlers()


@handlers.handler("call", http_errors=True)
def call(task: Task) -> None:
    checkpoint = task.checkpoint() or 0
    task.save_checkpoint(checkpoint + 1)
    urlopen(f"{task.payload.decode()}?{checkpoint}").close()


@handlers.handler("wait")
def wait(task: Task) -> None:
    try:
        urlopen(task.payload.decode()).close()
    except HTTPError:
        raise Snooze(1, "not ready") from None
