"""The handler that the suite needs, also with ``--extended``, for ``rdq-runner run``."""

from urllib.request import urlopen

from rdq_runner import Handlers, Permanent, Task, Transient

handlers = Handlers()


@handlers.handler("fetch")
def fetch(task: Task) -> None:
    with urlopen(task.payload.decode()) as response:
        body = response.read().decode(errors="replace")
    match body:
        case "transient":
            raise Transient(body)
        case "permanent":
            raise Permanent(body)
        case "retry-after":
            raise Transient(body, retry_after=3600)
        case "lane":
            raise RuntimeError(task.lane)
    if body != "ok":
        raise RuntimeError(body)
