"""A save of a checkpoint, against the least that any durable save costs: one committed update."""

import sys
import time
from collections.abc import Callable, Sequence
from typing import Final
from uuid import UUID

from psycopg.types.json import Json, Jsonb

from bench.case import READY_SECONDS, Case, Miscounted, Options
from bench.contender import Connection
from bench.contenders.rdq import QUEUE, Rdq
from bench.figures import Figures
from bench.processes import running
from bench.stage import Stage, wait_for
from rdq_runner import Handlers, Task

SAVES: Final = 2_000
TURN: Final = 50
"""Saves and updates take turns of this many, so that both meet the same machine."""
RATIO: Final = "a save ÷ an update"
TABLES: Final = """
    create table progress (id integer primary key, position jsonb);
    insert into progress values (1, '0');
    create table timing (figures json)
    """

handlers = Handlers()


@handlers.handler("save")
def save_in_handler(task: Task) -> None:
    """Take the times within the runner's process."""
    order = task.json()
    with Connection.connect(order["dsn"], autocommit=True) as connection:
        _compare(task.save_checkpoint, connection, order["saves"])


def cases(options: Options) -> Sequence[Case]:
    """One task saves a number again and again: by the SQL function, and in a runner's thread."""
    saves = options.tasks or SAVES
    return [
        Case("checkpoint", "in SQL", (Rdq,), lambda _, stage: _in_sql(stage, saves)),
        Case("checkpoint", "in the runner", (Rdq,), lambda _, stage: _in_runner(stage, saves)),
    ]


def _in_sql(stage: Stage, saves: int) -> Figures:
    with stage.session() as connection:
        task_id = _begin(stage, connection, saves)
        [(token,)] = connection.execute("select claim_token from rdq.claim(%s, 'bench')", [[QUEUE]])

        def save(position: int) -> None:
            query = "select rdq.save_checkpoint(%s, %s, %s)"
            connection.execute(query, [task_id, token, Jsonb(position)])

        _compare(save, connection, saves)
        return _end(stage, connection, task_id, saves)


def _in_runner(stage: Stage, saves: int) -> Figures:
    command = [sys.executable, "-m", "rdq_runner", "run", "--dsn", stage.dsn, "--queue", QUEUE]
    command += ["--handlers", __name__, "--log-level", "warning"]
    with running(command, stage.log("rdq-runner")), stage.session() as connection:
        wait_for(stage, Rdq().ready(1), READY_SECONDS)
        task_id = _begin(stage, connection, saves)
        wait_for(stage, Rdq.drained)
        return _end(stage, connection, task_id, saves)


def _begin(stage: Stage, connection: Connection, saves: int) -> UUID:
    connection.execute(TABLES)
    stage.meter.begin(stage.name)
    order = Jsonb({"dsn": stage.dsn, "saves": saves})
    [(task_id,)] = connection.execute("select rdq.submit(%s, 'save', %s)", [QUEUE, order])
    return UUID(str(task_id))


def _compare(save: Callable[[int], object], connection: Connection, saves: int) -> None:
    """Time saves and as many updates, and leave the figures in the table ``timing``."""

    def update(position: int) -> None:
        connection.execute("update progress set position = %s where id = %s", [Jsonb(position), 1])

    def seconds(write: Callable[[int], object], positions: range) -> float:
        began = time.monotonic()
        for position in positions:
            write(position)
        return time.monotonic() - began

    # A first turn connects and plans, and is not counted.
    for write in (save, update):
        seconds(write, range(-TURN, 0))
    saving = updating = 0.0
    for first in range(0, saves, TURN):
        turn = range(1, saves + 1)[first : first + TURN]
        saving += seconds(save, turn)
        updating += seconds(update, turn)
    figures = {
        "a save, µs": saving / saves * 1e6,
        "an update, µs": updating / saves * 1e6,
        RATIO: saving / updating,
    }
    connection.execute("insert into timing values (%s)", [Json(figures)])


def _end(stage: Stage, connection: Connection, task_id: UUID, saves: int) -> Figures:
    """Return the figures, in which a task stands for a save and an update together."""
    found = connection.execute("select checkpoint from rdq.checkpoint(%s)", [task_id]).fetchall()
    if found != [(saves,)]:
        raise Miscounted(f"the checkpoint is {found} instead of {saves}")
    [(figures,)] = connection.execute("select figures from timing")
    return stage.meter.end(saves, **figures)
