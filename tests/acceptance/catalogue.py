"""The handlers of test_blame.py and test_keys.py."""

import os
import signal
import sys
import time

import psycopg

from rdq_runner import Handlers, Task

handlers = Handlers()


@handlers.handler("reindex", transactional=True)
def reindex(task: Task, connection: psycopg.Connection) -> None:
    """Copy a product's version into the index, and note when the handler ran."""
    product = task.json()
    read = "select version, clock_timestamp() from product where id = %s"
    [(version, began_at)] = connection.execute(read, [product])
    time.sleep(0.05)
    write = "insert into indexed values (%s, %s, tstzrange(%s, clock_timestamp()))"
    connection.execute(write, [product, version, began_at])


@handlers.handler("export")
def export(task: Task) -> None:
    """Take some seconds. A poison kills its runner halfway."""
    time.sleep(task.json()["seconds"] / 2)
    if task.json()["is_poison"]:
        os.kill(os.getpid(), signal.SIGKILL)
    time.sleep(task.json()["seconds"] / 2)


@handlers.handler("upload")
def upload(task: Task) -> None:
    """Fail at once in the runner whose name is sick."""
    if "sick" in sys.argv:
        raise FileNotFoundError("the certificate is not mounted")
    time.sleep(task.json())
