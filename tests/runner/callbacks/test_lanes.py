"""With ``lane_by: handler``, an endpoint in trouble gets no requests, and the others go on."""

import json
import logging
from datetime import datetime

import pytest

from tests.conftest import Connect
from tests.runner.callbacks.conftest import Callbacks, Receive, Start
from tests.runner.callbacks.receivers import answer, in_turn
from tests.support.logs import events
from tests.support.waiting import wait_until


def switches(queue: Callbacks) -> list[tuple[str, str]]:
    """Return the openings and closings in the audit, each with its lane."""
    return queue.db.execute(
        "select action, filter ->> 'lane' from rdq.audit where action ~ 'breaker' order by at"
    ).fetchall()


def test_each_endpoint_has_its_own_breaker(
    queue: Callbacks, start: Start, receive: Receive
) -> None:
    queue.alter(lane_by="handler", lane_max_running=1, breaker={"sample": 3, "cooldown": "1 hour"})
    down = receive(answer(500))
    queue.set_endpoint(down.url)
    queue.set_endpoint(receive(answer(200)).url, "other")
    held = [queue.send() for _ in range(10)]
    start()
    wait_until(lambda: switches(queue))
    queue.wait_for("SUCCEEDED", *[queue.send(handler="other") for _ in range(10)])
    assert (len(down.requests), switches(queue)) == (3, [("open_breaker", "hook")])
    down.behave = answer(200)
    queue.db.execute("select rdq.resume_lane('q', 'hook')")
    queue.wait_for("SUCCEEDED", *held)


@pytest.mark.parametrize("status", [429, 503])
def test_retry_after_stops_only_its_lane_and_is_announced(
    queue: Callbacks, start: Start, receive: Receive, connect: Connect, status: int
) -> None:
    queue.alter(lane_by="handler")
    busy = receive(answer(status, "Retry-After: 3600"))
    queue.set_endpoint(busy.url)
    queue.set_endpoint(receive(answer(200)).url, "other")
    listener = connect()
    listener.execute("listen rdq_lane")
    queue.send()
    start()
    [notice] = [json.loads(n.payload) for n in listener.notifies(timeout=30, stop_after=1)]
    until = datetime.fromisoformat(notice.pop("open_until"))
    assert notice == {"queue": "q", "lane": "[rdq:redacted]", "state": "OPEN", "retry_after": True}
    assert 3600 <= until.timestamp() - busy.requests[0].at < 3630
    held = queue.send()
    queue.wait_for("SUCCEEDED", queue.send(handler="other"))
    assert (queue.status(held), len(busy.requests)) == ("PENDING", 1)
    assert switches(queue) == []


def test_a_lane_goes_on_after_retry_after_and_the_log_says_so(
    queue: Callbacks, start: Start, receive: Receive, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "rdq_runner")
    queue.alter(lane_by="handler", lane_max_running=1)
    busy = receive(in_turn(answer(429, "Retry-After: 1"), answer(200)))
    queue.set_endpoint(busy.url)
    start(poll_interval=3600)
    wait_until(queue.listener)
    queue.wait_for("SUCCEEDED", queue.send(), queue.send())
    assert busy.requests[1].at - busy.requests[0].at >= 1
    wait_until(lambda: "lane waits, as asked" in events(caplog))
    assert not [record for record in caplog.records if "breaker" in record.msg]
