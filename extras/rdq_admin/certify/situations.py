"""What the runner and the SDKs do alike, above all the table of the fates of failures."""

import re
import socket
from typing import Final, NamedTuple
from uuid import uuid4

from rdq_admin.certify.network import LOOPBACK
from rdq_admin.certify.scenarios import Scenario, registrar
from rdq_admin.certify.trial import Mistake, Trial
from rdq_runner.tasks.outcomes import TIMED_OUT

SITUATIONS: Final[dict[str, Scenario]] = {}
_scenario = registrar(SITUATIONS)

_BACKLOG: Final = 2500
"""Three steps of rdq.upkeep."""
_LONGEST_UPKEEP_PAUSE_SECONDS: Final = 0.7
_REDRIVEN: Final = 40
"""Slow start sends ten, then twenty, and then the rest."""


class Row(NamedTuple):
    """What `fetch` meets: a fault of the network, an HTTP answer, or a body that names errors."""

    meets: str
    error_class: str
    task_waits: bool = False
    lane_waits: bool = False


TABLE: Final = (
    Row("refused", "TRANSIENT"),
    Row("broken", "AMBIGUOUS"),
    Row("404", "PERMANENT"),
    Row("502", "AMBIGUOUS"),
    Row("403", "PERMANENT"),
    Row("403 with X-RateLimit-Remaining: 9 and X-RateLimit-Reset: 3600", "PERMANENT"),
    Row("423 with Retry-After: 3600", "TRANSIENT", task_waits=True),
    Row("409 with Retry-After: 0", "TRANSIENT"),
    Row("500 with x-ms-retry-after-ms: 3600000", "AMBIGUOUS", task_waits=True),
    *(
        Row(throttle, "TRANSIENT", task_waits=True, lane_waits=True)
        for throttle in (
            "429 with Retry-After: 3600.0",
            "503 with Retry-After: 1 and Retry-After: 3600 and Retry-After: 2",
            "403 with Retry-After: 3600",
            "403 with X-RateLimit-Remaining: 0 and X-RateLimit-Reset: 1700003600"
            " and Date: Tue, 14 Nov 2023 22:13:20 GMT",
            '429 with RateLimit: "hour";r=0;t=3600',
        )
    ),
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
            elif row.meets[0].isdigit():
                (await trial.running(task)).refuse(*re.split(" with | and ", row.meets))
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


@_scenario(
    "keeps up with a backlog of periodic work",
    "Call rdq.upkeep, and again after the again_in that it returns, which is zero while there is"
    " a backlog. Claim and report between the calls.",
    poll_seconds=2,
)
async def upkeep(trial: Trial) -> None:
    # The pause is judged, and not the pace, which depends on the machine. The workers of other
    # scenarios take steps too, so one backlog may not be enough.
    async def has_hurried() -> bool:
        if await trial.queue.shortest_pause_in_upkeep() < _LONGEST_UPKEEP_PAUSE_SECONDS:
            return True
        if not await trial.queue.has_waiting_tasks():
            await trial.queue.pile_up_deadlines(_BACKLOG)
        return False

    await trial.until(has_hurried, "go on at once with periodic work that had a backlog")
    await trial.works("run a task after a backlog of periodic work")


@_scenario(
    "carries a redrive through if it runs until idle",
    "A claim that finds nothing is no reason to stop, because a redrive sends more tasks only"
    " after the first have succeeded. Call rdq.is_idle, and go on claiming if it returns false.",
)
async def until_idle(trial: Trial) -> None:
    trial.worker.kill()
    await trial.proxy.cut()
    tasks = [await trial.submit() for _ in range(_REDRIVEN)]
    await trial.queue.kill_and_redrive(tasks)
    trial.proxy.restore()
    # A worker without this mode runs on, and passes.
    trial.worker.start(RDQ_UNTIL_IDLE="1")

    def let_one_succeed() -> bool:
        started = next((task for task in tasks if trial.site.runs[task]), None)
        if started:
            trial.site.runs[started][0].end()
            tasks.remove(started)
        return started is not None

    while tasks:
        await trial.starting().until(let_one_succeed, "run all tasks of a redrive with slow start")


@_scenario(
    "wakes the other workers for its lanes when it stops",
    "Once you have stopped claiming, call rdq.wake_workers after each report. Otherwise the next"
    " task of a lane waits for another worker's poll.",
    lane_order="strict",
)
async def hand_over(trial: Trial) -> None:
    async with trial.queue.connection.transaction():
        head, following, other = [await trial.submit(lane=lane) for lane in "aab"]
    run = await trial.running(head)
    await trial.running(other, "run tasks of two lanes at once")
    trial.worker.process.terminate()
    await trial.settle()
    await trial.queue.listen()
    run.end()

    async def goes_on() -> bool:
        # A worker that has not yet seen the signal runs the next task itself.
        return bool(trial.site.runs[following]) or await trial.queue.was_announced()

    await trial.until(goes_on, "wake the other workers after a report in its shutdown")
