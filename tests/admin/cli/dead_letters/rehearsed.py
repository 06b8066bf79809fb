"""The handlers that `test_rehearse` runs. Their payload is a statement, or says what to raise."""

from contextlib import contextmanager
from dataclasses import dataclass

from sqlalchemy import text
from sqlalchemy.orm import Session

from rdq_runner import Handlers, guard

handlers = Handlers()


@dataclass
class Order:
    total: int


@handlers.around
@contextmanager
def announce(task):
    print("hook")
    yield


@handlers.handler(
    "share", payload=Order, isolation="process", errors={ArithmeticError: "PERMANENT"}
)
def share(task, order):
    part = order.total * 2
    print(task.id, task.lane, task.headers, task.attempt_no, task.redrive_count, 100 // part)


@handlers.handler("wait")
async def wait(task):
    raise SystemExit(0)


@handlers.handler("book", transactional=True)
def book(task, connection):
    connection.execute(task.text)


@handlers.handler("book-async", transactional=True)
async def book_async(task, connection):
    await connection.execute(task.text)


@handlers.handler("enter", transactional=True, session=Session)
def enter(task, session):
    session.execute(text(task.text))
    session.commit()


@handlers.handler("guarded", transactional=True)
def guarded(task, connection):
    with guard(connection, "q", "guarded", task.text, task_id=task.id):
        raise ConnectionRefusedError
