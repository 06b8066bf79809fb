"""The handler that the suite needs, with all its options, for ``rdq-runner run``."""

import time
from urllib.request import urlopen

from rdq_runner import Handlers, Permanent, Task, Transient

handlers = Handlers()


class CardExpired(Exception):
    pass


def error_of(body: str) -> Exception:
    match body.split(" "):
        case [one, "and", other]:
            return ExceptionGroup(body, [error_of(one), error_of(other)])
        case [outer, "from", inner]:
            error = error_of(outer)
            error.__cause__ = error_of(inner)
            return error
    return {
        "transient": Transient(body),
        "permanent": Permanent(body),
        "retry-after": Transient(body, retry_after=3600),
        "later": Transient(body, retry_after=3600, hold_lane=False),
        "expired": CardExpired(body),
    }.get(body, RuntimeError(body))


@handlers.handler("fetch", http_errors=True)
def fetch(task: Task) -> None:
    with urlopen(task.payload.decode()) as response:
        body = response.read().decode(errors="replace")
    if body == "block":
        time.sleep(12)
    elif body != "ok":
        raise RuntimeError(task.lane) if body == "lane" else error_of(body)
