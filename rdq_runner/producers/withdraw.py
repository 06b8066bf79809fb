"""Takes tasks back by their dedupe key, in the application's own transaction."""

from dataclasses import dataclass

from rdq_runner.database.functions import WITHDRAW
from rdq_runner.producers.connections import send, send_async
from rdq_runner.producers.statements import Rows, Statement
from rdq_runner.producers.submit import Name, as_text


@dataclass(frozen=True)
class Withdrawal:
    """What `withdraw` has found. Both numbers are 0 if no task has the key, as after a success."""

    withdrawn: int
    """How many tasks were waiting, or held up a strict lane. Other dead letters are not counted."""
    running: int
    """For how many it came too late. Such a task is cancelled unless its attempt succeeds."""


def withdraw(connection: object, queue: str, dedupe_key: Name) -> Withdrawal:
    """Take back the tasks of a dedupe key, in the connection's transaction.

    No attempt of them is claimed after the commit. A waiting task that has never run is deleted.
    Any other that has not succeeded is cancelled, also a dead letter, so recovery and a redrive
    by filter leave it out. To move or replace a task, withdraw it and `submit` another in the
    same transaction.

    Like an ``update``, it waits for other transactions that have locked these tasks.

    :param connection: anything that `submit` takes. With a connection string, a pool or an engine,
        the withdrawal commits at once.
    :raises TypeError: if the connection or the key is of another kind.
    :raises Exception: an error of the connection's library, as in `submit`.
    """
    return _withdrawal(send(connection, _statement(queue, dedupe_key)))


async def withdraw_async(connection: object, queue: str, dedupe_key: Name) -> Withdrawal:
    """Take tasks back like `withdraw`, on anything that `submit_async` takes."""
    return _withdrawal(await send_async(connection, _statement(queue, dedupe_key)))


def _statement(queue: str, dedupe_key: Name) -> Statement:
    return Statement(
        WITHDRAW,
        {"queue": as_text("queue", queue), "dedupe_key": as_text("dedupe_key", dedupe_key)},
    )


def _withdrawal(rows: Rows) -> Withdrawal:
    [(withdrawn, running)] = rows
    return Withdrawal(int(withdrawn), int(running))
