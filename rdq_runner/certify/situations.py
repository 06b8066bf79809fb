"""The table that gives a task the same fate in every language."""

import socket
from typing import Final, NamedTuple
from uuid import uuid4

from rdq_runner.certify.network import LOOPBACK
from rdq_runner.certify.scenarios import Scenario, registrar
from rdq_runner.certify.trial import Mistake, Trial
from rdq_runner.tasks.outcomes import TIMED_OUT

SITUATIONS: Final[dict[str, Scenario]] = {}
_scenario = registrar(SITUATIONS)


class Row(NamedTuple):
    """What `fetch` meets: a fault of the network, an HTTP status, or a body that names errors."""

    meets: str
    error_class: str
    task_waits: bool = False
    lane_waits: bool = False


TABLE: Final = (
    Row("refused", "TRANSIENT"),
    Row("broken", "AMBIGUOUS"),
    Row("404", "PERMANENT"),
    Row("429", "TRANSIENT", task_waits=True, lane_waits=True),
    Row("502", "AMBIGUOUS"),
    Row("plain", "AMBIGUOUS"),
    Row("expired from plain", "PERMANENT"),
    Row("plain from expired", "PERMANENT"),
    Row("transient from permanent", "TRANSIENT"),
    Row("transient from expired", "TRANSIENT"),
    Row("transient and permanent", "PERMANENT"),
    Row("permanent and transient", "PERMANENT"),
    Row("plain and transient", "AMBIGUOUS"),
    Row("later", "TRANSIENT", task_waits=True),
    Row("transient and retry-after", "TRANSIENT", task_waits=True, lane_waits=True),
)


@_scenario(
    "gives each failure the fate that the table says",
    "Report the facts under the key chains, and no class unless the handler has chosen one. The"
    " manual has the table, and the bodies that fetch must know.",
    backoff_base="10 minutes",
    error_rules=[{"match": "*CardExpired", "class": "PERMANENT"}],
)
async def fates(trial: Trial) -> None:
    for row in TABLE:
        task = uuid4()
        with socket.socket() as deaf:
            deaf.bind((LOOPBACK, 0))
            closed = f"http://{LOOPBACK}:{deaf.getsockname()[1]}/"
            url = closed if row.meets == "refused" else trial.site.url(task)
            await trial.queue.submit(task, "fetch", url, 0, row.meets)
            if row.meets == "broken":
                (await trial.running(task)).break_off()
            elif row.meets.isdigit():
                (await trial.running(task)).refuse(int(row.meets), 3600 * row.task_waits)
            elif row.meets != "refused":
                (await trial.running(task)).end(row.meets.encode())
            await trial.recorded(task, "FAILED", duty=f"report <{row.meets}> as a failure")
        if (found := await trial.queue.error_class(task)) != row.error_class:
            raise Mistake(f"made <{row.meets}> {found}, not {row.error_class}.")
        waits = await trial.queue.waits_an_hour(task), await trial.queue.is_held(row.meets)
        if waits != (row.task_waits, row.lane_waits):
            who = "its lane" if row.lane_waits else "only the task" if row.task_waits else "nothing"
            raise Mistake(f"did not let {who} wait for an hour after <{row.meets}>.")


@_scenario(
    "fails a handler that returns after its timeout",
    f"Apply the queue's handler_timeout, and report the type {TIMED_OUT} as AMBIGUOUS. Look at"
    " the clock when a handler returns, because it may have kept your timer from firing.",
    handler_timeout="10 seconds",
    max_attempts=1,
)
async def late_return(trial: Trial) -> None:
    task, run = await trial.begin()
    run.end(b"block")
    await trial.starting().recorded(task, "FAILED", duty="fail a handler that blocked too long")
    if (await trial.queue.error_type(task), await trial.queue.error_class(task)) != (
        TIMED_OUT,
        "AMBIGUOUS",
    ):
        raise Mistake(f"did not report the timeout as {TIMED_OUT}, with the class AMBIGUOUS.")


@_scenario(
    "learns of a cancel within seconds",
    "Call rdq.heartbeat every five seconds, however long the lease is.",
    lease="1 day",
)
async def long_lease(trial: Trial) -> None:
    task, _ = await trial.begin()
    await trial.until(lambda: trial.queue.heartbeats(task), "ask whether it still held its task")
