"""Work that never succeeds ends as a dead letter, also if its handler calls the guarded code."""

import json
import multiprocessing
import threading
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from typing import Any
from uuid import uuid4

import psycopg
import pytest

from rdq_runner import Handlers, Runner, Task, guard, guard_async, guarded, guarded_async, submit
from tests.runner.producers.conftest import Tasks
from tests.support.waiting import wait_until

Finish = Callable[..., list[str]]


@pytest.fixture
def finish(database: str, tasks: Tasks) -> Finish:
    """Run a function as the handlers a and b, and return the statuses of all tasks."""
    for queue in ("q", "other"):
        tasks.rows(
            "select rdq.create_queue(%s, %s)", queue, '{"backoff_base": 0, "max_attempts": 2}'
        )

    def statuses() -> list[str]:
        return [task.status for task in tasks.all()]

    def run(function: Any, **options: Any) -> list[str]:
        handlers = Handlers()
        for name in "ab":
            handlers.handler(name, **options)(function)
        with Runner(database, queues=["q", "other"], handlers=handlers):
            wait_until(lambda: set(statuses()) <= {"SUCCEEDED", "DEAD"} or len(statuses()) > 5)
        for task in tasks.all():
            assert {a.error_type for a in tasks.history(task.id)} <= {
                "ConnectionRefusedError",
                None,
            }
        return statuses()

    return run


def fail(dsn: str, payload: Any, handler: str = "a", **options: Any) -> None:
    with guard(lambda: psycopg.connect(dsn), "q", handler, payload, **options):
        raise ConnectionRefusedError


def again(dsn: str, task: Task, *_: object) -> None:
    fail(dsn, task.json())


def in_pool(dsn: str, task: Task) -> None:
    with ThreadPoolExecutor() as pool:
        pool.submit(again, dsn, task).result()


def in_process_pool(dsn: str, task: Task) -> None:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        pool.submit(fail, dsn, task.payload).result()


def decorated(dsn: str, task: Task) -> None:
    errors = [ValueError("the queue retries, not the guard"), ConnectionRefusedError()]

    @guarded(lambda: psycopg.connect(dsn), "q", "a", task=lambda: {"payload": task.json()})
    def call() -> None:
        raise errors.pop()

    call()


async def on_loop(dsn: str, task: Task) -> None:
    opener = partial(psycopg.AsyncConnection.connect, dsn)

    @guarded_async(opener, "q", "a", task=lambda: {"payload": task.json()})
    async def call() -> None:
        async with guard_async(opener, "q", "a", task.json()):
            raise ConnectionRefusedError

    await call()


WAYS: dict[str, tuple[Any, dict[str, Any]]] = {
    "thread": (again, {}),
    "process": (again, {"isolation": "process"}),
    "transaction": (again, {"transactional": True}),
    "pool": (in_pool, {}),
    "process pool": (in_process_pool, {}),
    "decorator": (decorated, {}),
    "loop": (on_loop, {}),
    "new id": (lambda dsn, task: fail(dsn, task.json(), task_id=uuid4()), {}),
    "only the id": (lambda dsn, task: fail(dsn, "changed", task_id=task.id), {}),
    "only the key": (lambda dsn, task: fail(dsn, "changed", dedupe_key="k"), {}),
}


@pytest.mark.parametrize("way", WAYS)
def test_a_guard_of_the_same_work_fails_the_attempt(
    database: str, finish: Finish, way: str
) -> None:
    function, options = WAYS[way]
    fail(database, json.dumps({"order": 1}, indent=2), dedupe_key="k")
    assert finish(partial(function, database), **options) == ["DEAD"]


def test_a_task_is_the_same_work_after_a_redrive_has_moved_it(
    database: str, finish: Finish, tasks: Tasks
) -> None:
    error = {"type": "ConnectionRefusedError", "class": "PERMANENT"}
    tasks.rows(
        "select rdq.redrive(%s, to_queue => 'other')", submit(tasks.db, "q", "a", 1, error=error)
    )
    assert finish(partial(again, database)) == ["DEAD"]


@pytest.mark.parametrize("after_a", ["a", "b"])
def test_work_that_changes_with_each_call_does_not_go_round(
    database: str, finish: Finish, after_a: str
) -> None:
    def handle(task: Task) -> None:
        fail(database, task.json() + 1, after_a if task.handler == "a" else "a")

    fail(database, 0)
    assert finish(handle) == ["SUCCEEDED", "DEAD"]


def test_a_handler_hands_other_work_over(database: str, finish: Finish) -> None:
    def handle(task: Task) -> None:
        if (task.handler, task.text, task.lane) == ("a", "all", None):
            fail(database, "part")
            fail(database, "all", "b")
            fail(database, "all", lane="acme")
        elif task.text == "part":
            fail(database, "receipt", "b")

    fail(database, "all")
    assert finish(handle) == ["SUCCEEDED"] * 5


def test_the_main_thread_works_for_no_handler(database: str, finish: Finish, tasks: Tasks) -> None:
    started, done, handlers = threading.Event(), threading.Event(), Handlers()

    @handlers.handler("a")
    def wait(task: Task) -> None:
        started.set()
        done.wait(120)

    fail(database, 1)
    with Runner(database, queues=["q"], handlers=handlers):
        wait_until(started.is_set)
        fail(database, 1)
        done.set()
    assert len(tasks.all()) == 2


def test_a_task_that_runs_in_another_process_matters_only_to_the_receiver_of_a_callback(
    database: str, finish: Finish, tasks: Tasks
) -> None:
    task_id = submit(tasks.db, "q", "a", 1)
    tasks.rows("select task_id from rdq.claim('{q}', 'elsewhere')")
    fail(database, 1, task_id=task_id)
    tasks.rows("select rdq.set_endpoint('q', 'a', 'https://shop.example/a')")
    with pytest.raises(ConnectionRefusedError):
        fail(database, 1, task_id=task_id)
