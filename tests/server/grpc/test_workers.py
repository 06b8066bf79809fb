"""A worker over gRPC."""

from datetime import timedelta

from rdq_server.grpc.messages import WORKER_SERVICE
from tests.support.resuming import EXACT
from tests.support.stubs import Stub
from tests.support.waiting import wait_until

HOUR = timedelta(hours=1)


def claim(worker, queue):
    [task] = worker("Claim", runner=queue, queues=[queue], lease=HOUR).tasks
    return {"task_id": task.task_id, "claim_token": task.claim_token}


def test_a_task_goes_on_after_a_snooze_a_death_and_a_moved_checkpoint(stub, site, api):
    worker, ada, queue = stub("worker"), stub("operator"), site.queue(max_attempts=1)
    task_id = str(site.value("select rdq.submit(%s, 'h', 'x')", queue))
    first = claim(worker, queue)
    assert not worker("LoadCheckpoint", **first).HasField("checkpoint")
    worker("SaveCheckpoint", **first, checkpoint=EXACT)
    for text, code in ("", 2), ("{", 2), (r'"\u0000"', 2), (f'"{"x" * 65536}"', 6):
        refusal = worker.refusal("SaveCheckpoint", **first, checkpoint=text)
        assert refusal == f"INVALID_ARGUMENT RD00{code}"
    assert worker.refusal("Snooze", **first) == "INVALID_ARGUMENT RD002"
    assert worker("Snooze", **first, delay=timedelta(), reason="a").HasField("next_attempt_at")
    assert worker("Heartbeat", tasks=[first]).tasks[0].stale

    second = claim(worker, queue)
    assert not worker("Heartbeat", tasks=[second], lease=HOUR).tasks[0].stale
    assert worker.refusal("SaveCheckpoint", **first, checkpoint="1") == "FAILED_PRECONDITION STALE"
    assert worker("LoadCheckpoint", **second).checkpoint == EXACT
    unclear = second | {"still_running": True}
    assert worker.refusal("Report", reports=[unclear]) == "INVALID_ARGUMENT RD002"
    failure = {"type": "E", "error_class": "PERMANENT", "detail": {"a": "b"}, "retry_after": HOUR}
    [dead] = worker("Report", reports=[second | {"failure": failure}]).reports
    assert dead.dead_reason == "PERMANENT"
    assert site.value("select detail from rdq.history(%s, 1)", task_id) == {"a": "b"}

    assert ada.refusal("SetCheckpoint", task_id=task_id) == "INVALID_ARGUMENT RD002"
    assert ada("GetCheckpoint", task_id=task_id).checkpoint == EXACT
    ada("SetCheckpoint", task_id=task_id, checkpoint="61", reason="why", if_life=0)
    ada("Redrive", task_id=task_id)
    worker("Release", **claim(worker, queue))
    last = claim(worker, queue)
    assert worker("LoadCheckpoint", **last).checkpoint == "61"
    assert [each.stale for each in worker("Report", reports=[last, first]).reports] == [False, True]
    history = "select array_agg(coalesce(error_type, outcome)) from rdq.history(%s)"
    assert site.value(history, task_id) == ["SNOOZED", "E", "RELEASED", "SUCCEEDED"]
    assert first["claim_token"] not in api.log


def test_a_release_after_the_start_ends_a_task_that_runs_once(stub, site):
    worker, queue = stub("worker"), site.queue()
    site.value("select rdq.submit(%s, 'h', 'x', max_attempts => 1)", queue)
    worker("Release", **claim(worker, queue))
    worker("Release", **claim(worker, queue), has_begun=True)
    assert site.value("select reason from rdq.dead where queue = %s", queue) == "AMBIGUOUS"


def test_a_claim_fits_the_default_limit_of_a_client_and_can_be_repeated(stub, site):
    worker, queue, payload = stub("worker"), site.queue(), b"\0\xff" * 500_000
    for _ in range(5):
        site.value("select rdq.submit(%s, 'h', %s::bytea)", queue, payload)
    asked = {"runner": queue, "queues": [queue], "max_tasks": 5, "request_id": "r", "lease": HOUR}
    tasks, again = (worker("Claim", **asked).tasks for _ in range(2))
    assert [task.payload == payload for task in tasks] == [True, True]
    assert {task.claim_token for task in tasks} == {task.claim_token for task in again}
    held = {"task_id": tasks[0].task_id, "claim_token": tasks[0].claim_token}
    [reported] = worker("Report", reports=[held | {"failure": {}}]).reports
    assert reported.error_class, "an empty failure is no success"


def test_a_worker_that_has_left_keeps_no_task(stub, site, api):
    worker, queue = stub("worker"), site.queue()
    asked = {"runner": queue, "queues": [queue], "wait": timedelta(seconds=25), "lease": HOUR}
    waiting = worker.begin("Claim", **asked)
    wait_until(lambda: waiting.done() or api.metric("rdq_server_waiting_claims"))
    if waiting.cancel():
        wait_until(lambda: 'WorkerService.Claim", "status": "CANCELLED"' in api.log)
    site.value("select rdq.submit(%s, 'h', 'x')", queue)
    assert worker("Claim", **asked).tasks[0].attempt_no == 1


def test_every_method_needs_the_token_of_a_worker(stub, site, api):
    site.value("select rdq.submit(%s, 'h', 'x')", queue := site.queue())
    held, operator = claim(stub("worker"), queue), stub("operator")
    requests = {
        "Claim": {"runner": "r"},
        "Heartbeat": {},
        "Report": {},
        "Release": held,
        "Snooze": held | {"delay": HOUR},
        "LoadCheckpoint": held,
        "SaveCheckpoint": held | {"checkpoint": "1"},
    }
    assert {*requests} == {*WORKER_SERVICE.methods_by_name}
    for name, request in requests.items():
        assert operator.refusal(name, **request).startswith("PERMISSION_DENIED"), name
        assert Stub(api.channel, "").refusal(name, **request).startswith("UNAUTHENTICATED"), name


def test_a_reported_or_submitted_failure_is_busy_if_each_of_its_errors_is(stub, site):
    call, queue = stub("producer", "worker"), site.queue()
    busy = {"links": [{"reply": 451}]}
    for other in {"links": [{"codes": ["40001"]}]}, {}, {"links": [{"status": 429, "busy": False}]}:
        failure = {"type": "E", "raised": [busy, other]}
        call("Submit", queue=queue, task={"handler": "h"})
        call("Report", reports=[claim(call, queue) | {"failure": failure}])
        call("Submit", queue=queue, task={"handler": "h", "error": failure})
    marks = """
        select array_agg(detail ? 'rdq_busy' is true order by finished_at)
        from rdq.attempt where queue = %s"""
    assert site.value(marks, queue) == [True] * 2 + [False] * 4
