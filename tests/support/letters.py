"""Dead letters for the tests of the console's pages."""

from psycopg.types.json import Jsonb

from tests.support.servers import Site

ERROR = {"type": "KeyError", "message": "no rate", "class": "PERMANENT", "stack": "a:1\nb:2"}


def letter(
    site: Site,
    queue: str,
    payload: bytes = b'{"order": 42}',
    content_type: str = "application/json",
    count: int = 1,
    **error: str,
) -> str:
    """Let tasks die at once, and return the id of the first."""
    query = (
        "select rdq.submit(%s, 'charge', %s, content_type => %s, error => %s)"
        " from generate_series(1, %s::integer)"
    )
    return str(site.value(query, queue, payload, content_type, Jsonb(ERROR | error), count))


def fail_next(site: Site, queue: str, **error: str) -> None:
    """Claim a task, and let it die."""
    query = (
        "select rdq.report(array[task_id], array[claim_token], array[%s])"
        " from rdq.claim(array[%s], 'worker', 1)"
    )
    site.value(query, Jsonb(ERROR | error), queue)


def stored(site: Site, task: str) -> tuple[str, bytes]:
    """Return the status and the payload of a task."""
    status = site.value("select status from rdq.tasks where task_id = %s", task)
    return status, site.value("select payload from rdq.payload(%s)", task)
