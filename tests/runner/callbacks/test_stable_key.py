"""The idempotency key of a task is the same for all attempts."""

from contextlib import ExitStack
from pathlib import Path

from tests.runner.callbacks.conftest import Callbacks, Receive
from tests.runner.callbacks.receivers import answer, in_turn
from tests.support.runners import RunnerProcess
from tests.support.waiting import RECLAIM_SECONDS, wait_until


def test_the_idempotency_key_survives_a_killed_runner_a_retry_and_a_redrive(
    queue: Callbacks, receive: Receive, database: str, tmp_path: Path
) -> None:
    queue.alter(lease="6 seconds")
    receiver = receive(
        in_turn(
            lambda request, connection: receiver.hang(request, connection),
            answer(503),
            answer(410),
            answer(200),
        )
    )
    queue.set_endpoint(receiver.url)

    def run() -> RunnerProcess:
        options = ("--allow-destination", "127.0.0.0/8", "--poll-interval", "0.2")
        handlers = ("--handlers", "tests.support.behaviours:old")
        return stack.enter_context(RunnerProcess(database, tmp_path, *handlers, *options))

    with ExitStack() as stack:
        first = run()
        task = queue.send()
        wait_until(lambda: receiver.requests)
        first.kill()
        queue.alter(lease="1 minute")
        run()
        queue.wait_for("DEAD", task, seconds=RECLAIM_SECONDS)
        queue.redrive_as_it_is(task)
        queue.wait_for("SUCCEEDED", task)
    assert queue.outcomes(task) == ["LEASE_EXPIRED", "FAILED", "FAILED", "SUCCEEDED"]
    sent = [request.fields for request in receiver.requests]
    assert [fields["rdq-attempt"] for fields in sent] == ["1", "2", "3", "4"]
    assert {fields["idempotency-key"] for fields in sent} == {str(task)}
    assert {fields["webhook-id"] for fields in sent} == {str(task)}
