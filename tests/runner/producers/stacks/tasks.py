"""Submits a task in each way, with values that a library could spoil, and checks what arrived."""

from datetime import UTC, datetime
from typing import Any, Final
from uuid import UUID, uuid4

from rdq_runner import (
    Withdrawal,
    guard,
    guard_async,
    submit,
    submit_async,
    submit_many,
    submit_many_async,
    withdraw,
    withdraw_async,
)
from tests.conftest import Connection

TEXT: Final = "it's 100%s %(queue)s :lane $1 \\ é"
TASK: Final[Any] = {"handler": "h", "payload": b"\0\xff" + TEXT.encode()}
KEY: Final = UUID("5d2f8a0e-7c1b-4e39-9a64-0b8c3f1d2e47")
KEYS: Final = (TEXT, 7)
IDS: Final[Any] = {"lane": 7, "dedupe_key": KEY, "handler_version": 2, "headers": {"order": 42}}
OPTIONS: Final[Any] = {
    "headers": {"text": TEXT},
    "give_up_at": datetime(2100, 1, 2, tzinfo=UTC),
    "max_attempts": 3,
    "lane": TEXT,
}


def produce(connection: object) -> list[UUID]:
    """Submit six tasks to the queue ``q``, after two that are withdrawn."""
    for key in KEYS:
        submit(connection, "q", **TASK, dedupe_key=key)
        assert withdraw(connection, "q", key) == Withdrawal(withdrawn=1, running=0)
    with guard(connection, "q", **TASK) as state:
        raise ValueError(TEXT)
    assert state.handed
    return [
        state.handed.task_id,
        submit(connection, "q", **TASK, **OPTIONS, task_id=uuid4()),
        *submit_many(connection, "q", []),
        *submit_many(connection, "q", [TASK]),
        *submit_many(connection, "q", [TASK | OPTIONS]),
        submit(connection, "q", **TASK, **IDS),
        *submit_many(connection, "q", [TASK | IDS | {"lane": KEY, "dedupe_key": 7}]),
    ]


async def produce_async(connection: object) -> list[UUID]:
    """Submit the same tasks asynchronously."""
    for key in KEYS:
        await submit_async(connection, "q", **TASK, dedupe_key=key)
        assert await withdraw_async(connection, "q", key) == Withdrawal(withdrawn=1, running=0)
    async with guard_async(connection, "q", **TASK) as state:
        raise ValueError(TEXT)
    assert state.handed
    return [
        state.handed.task_id,
        await submit_async(connection, "q", **TASK, **OPTIONS, task_id=uuid4()),
        *await submit_many_async(connection, "q", []),
        *await submit_many_async(connection, "q", [TASK]),
        *await submit_many_async(connection, "q", [TASK | OPTIONS]),
        await submit_async(connection, "q", **TASK, **IDS),
        *await submit_many_async(connection, "q", [TASK | IDS | {"lane": KEY, "dedupe_key": 7}]),
    ]


def take(db: Connection, ids: list[UUID]) -> None:
    """Check that the tasks of one `produce` are committed and no others, and remove them."""
    query = "select id, payload, headers, give_up_at, max_attempts, lane from rdq.task"
    tasks = {task_id: rest for task_id, *rest in db.execute(query)}
    assert sorted(tasks) == sorted(ids)
    assert [task[0] for task in tasks.values()] == [TASK["payload"]] * 6
    query = "select lane, dedupe_key, handler_version, headers from rdq.task where id = %s"
    assert [db.execute(query, [task_id]).fetchone() for task_id in ids[4:]] == [
        ("7", str(KEY), "2", {"order": "42"}),
        (str(KEY), "7", "2", {"order": "42"}),
    ]
    assert tasks[ids[1]][1:] == tasks[ids[3]][1:] == list(OPTIONS.values())
    assert db.execute("select message from rdq.history(%s)", ids[:1]).fetchall() == [(TEXT,)]
    db.execute("select rdq.cancel(task_id) from rdq.tasks")
    db.execute("select rdq.purge(task_id) from rdq.tasks")
