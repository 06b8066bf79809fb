"""A type checker finds the mistakes of a submit, and accepts what is right."""

import re
import subprocess
import sys

from tests.support.commands import ROOT

# A line that mypy must refuse ends with the code of the error.
PROGRAM = """
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import assert_type
from uuid import UUID

from rdq_runner import Handed, Handlers, Task, submit

handlers = Handlers()

@dataclass
class Order:
    id: int

@handlers.handler("charge", queue="payments", payload=Order, http_errors=True, timeout=30)
def charge(task: Task, order: Order) -> None: ...

@handlers.handler("book", queue="payments", payload=Order, transactional=True)
async def book(task: Task, order: Order, connection: object) -> int:
    return 1

@handlers.handler("ping", queue="pings")
def ping(task: Task) -> None: ...

@handlers.handler("plain", concurrency=2)
def plain(task: Task) -> None: ...

@handlers.handler("other", payload=Order)  # arg-type
def other(task: Task, order: str) -> None: ...

@handlers.function("pay", queue="payments", connection=print, timeout=30)
def pay(order: int, *, note: str = "") -> str:
    return note

@handlers.function("mail", queue="mails", connection=print)
async def mail(to: str) -> int:
    return 1

async def call(db: object) -> None:
    assert_type(pay(1, note="x"), str | Handed)
    assert_type(await mail.using(lane=7)("ada"), int | Handed)
    assert_type(pay.using(delay=5).submit(db, order=1), UUID)
    pay("1")  # arg-type
    pay(1).upper()  # union-attr
    pay.submit(db)  # call-arg
    pay.using(lnae=1)  # call-arg
    await mail.submit_async(db, 1)  # arg-type

async def produce(db: object, task: Task) -> None:
    assert_type(charge.submit(db, Order(1), delay=timedelta(minutes=5)), UUID)
    assert_type(await book.submit_async(db, Order(1), lane=7), UUID)
    assert_type(await book(task, Order(1), connection=db), int)
    ping.submit(db, {"any": "json"})
    submit(db, "payments", "charge", Order(1))
    callbacks: list[Callable[[Task], None]] = [ping, plain]
    plain(task=task)
    chrage.submit(db, Order(1))  # name-defined
    charge.submit(db, {"id": 1})  # arg-type
    charge.submit(db, Order(1), dealy=5)  # call-arg
    charge.submit(db, Order(1), delay="5m")  # arg-type
    book.submit_async(db, Order(1))  # unused-coroutine
    plain.submit(db, b"")  # attr-defined
    charge(task)  # call-arg
"""

# What the program does not use is left unread, which saves most of the time.
CONFIGURATION = f"""
[mypy]
strict = True
mypy_path = {ROOT}
follow_imports = silent
[mypy-psycopg.*,pydantic.*,rdq_runner.runner,rdq_runner.database.*,rdq_runner.execution.*]
follow_imports = skip
[mypy-sqlalchemy.*,rdq_runner.tasks.orm_sessions]
follow_imports = skip
"""


def test_mypy_refuses_a_misspelt_name_a_wrong_payload_and_a_wrong_option(tmp_path):
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "mypy.ini").write_text(CONFIGURATION)
    command = [sys.executable, "-m", "mypy", "program.py"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    found = re.findall(r"program\.py:(\d+): error: .*\[(.+)\]", done.stdout)
    lines = enumerate(PROGRAM.splitlines(), 1)
    expected = [(str(number), line.partition("  # ")[2]) for number, line in lines if "#" in line]
    assert found == expected, done.stdout + done.stderr
