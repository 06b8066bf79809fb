"""The scenarios. Each tests a rule of docs/reference/workers.md, on a worker that has started."""

import asyncio
import itertools
import signal
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final
from uuid import UUID

from rdq_admin.certify.scratch import REFUSED_ONCE
from rdq_admin.certify.trial import Mistake, Trial

Steps = Callable[[Trial], Awaitable[None]]

_LEASE_SECONDS: Final = 2
SHORT_LEASE: Final = f"{_LEASE_SECONDS} seconds"
HOUR: Final = 3600


@dataclass(frozen=True)
class Scenario:
    """What a correct worker does (`rule`), the test of it, and what to do if that fails."""

    name: str
    rule: str
    advice: str
    steps: Steps
    poll_seconds: int
    settings: Mapping[str, object]


SCENARIOS: Final[dict[str, Scenario]] = {}
"""They start in this order, so the slow ones come first."""


def registrar(scenarios: dict[str, Scenario]) -> Callable[..., Callable[[Steps], Steps]]:
    """Return a decorator that adds a function to `scenarios`, with the settings of its queue."""

    def scenario(
        rule: str, advice: str, poll_seconds: int = 1, **settings: object
    ) -> Callable[[Steps], Steps]:
        def register(steps: Steps) -> Steps:
            name = steps.__name__.replace("_", "-")
            scenarios[name] = Scenario(name, rule, advice, steps, poll_seconds, settings)
            return steps

        return register

    return scenario


_scenario = registrar(SCENARIOS)


@_scenario(
    "renews the lease while a handler runs",
    "Call rdq.heartbeat after each third of the lease (lease_expires_at - claimed_at), from a"
    " thread or process that the handler does not block.",
    lease=SHORT_LEASE,
)
async def slow_handler(trial: Trial) -> None:
    task, run = await trial.begin()
    await renews(trial, f"keep renewing a lease of {SHORT_LEASE} in time", task)
    run.end()
    await trial.recorded(task, "SUCCEEDED", duty="report the success of a slow handler")


@_scenario(
    "finishes its work on SIGTERM, and takes no more",
    "Catch SIGTERM. Stop claiming, keep up the heartbeats until the handlers have ended, report,"
    " and exit with status 0. If a script starts the worker, it must use exec.",
    lease=SHORT_LEASE,
)
async def shutdown(trial: Trial) -> None:
    task, run = await trial.begin()
    trial.worker.process.terminate()
    await renews(trial, "keep the lease of its running task after SIGTERM", task)
    bait = await trial.submit()
    run.end()
    await trial.recorded(task, "SUCCEEDED", duty="report its last task after SIGTERM")
    await trial.until(lambda: trial.worker.ending() or trial.site.runs[bait], "exit after SIGTERM")
    if trial.site.runs[bait] or await trial.queue.leased():
        raise Mistake("claimed a new task after SIGTERM.")
    if trial.worker.process.returncode not in (0, 128 + signal.SIGTERM, -signal.SIGTERM):
        raise Mistake(f"finished its work, but then {trial.worker.ending()}.")


@_scenario(
    "wakes up at a notice, and when a task becomes due",
    "Run LISTEN rdq_due, and sleep no longer than until rdq.next_due_at. Remember a notice that"
    " arrives during a call: clear your flag before the claim, not after it.",
    poll_seconds=HOUR,
)
async def wake_ups(trial: Trial) -> None:
    await _listens(trial, "listen on the channel rdq_due")
    await trial.settle()
    await trial.works("wake up at a notice")
    await trial.works("wake up when a task became due", await trial.submit(delay_seconds=0.7))
    task = await _submit_as_it_falls_asleep(trial)
    await trial.works("act on a notice that arrived just before it went to sleep", task)


@_scenario(
    "polls, and does the periodic work",
    "Claim in each poll interval even if no notice comes, and call rdq.upkeep as it asks.",
    notify=False,
)
async def polling(trial: Trial) -> None:
    await trial.queue.miss_deadline(await trial.submit(delay_seconds=HOUR))
    await trial.settle()
    await trial.works("find a task that no notice announced")
    await trial.until(trial.queue.dead, "call rdq.upkeep, so a task still waits after its deadline")


@_scenario(
    "keeps a result until the database is back",
    "When a call fails, wait a moment and connect again, for as long as it takes. Keep each result"
    " until a call that reported it has been answered.",
)
async def outage(trial: Trial) -> None:
    task, run = await trial.begin()
    await trial.proxy.cut()
    run.end()
    await trial.until(lambda: trial.proxy.refused, "try to connect again in an outage")
    await trial.settle()
    trial.proxy.restore()
    await trial.recorded(task, "SUCCEEDED", duty="report a task that had ended in an outage")
    await trial.works("run a new task after an outage")


@_scenario(
    "listens and claims again on a new connection",
    "When the listening connection breaks, connect again, run LISTEN rdq_due, and then claim: the"
    " notices of the time between are lost.",
    poll_seconds=HOUR,
)
async def reconnect(trial: Trial) -> None:
    await trial.settle()
    await trial.proxy.cut()
    task = await trial.submit()
    trial.proxy.restore()
    await trial.works("find a task that was submitted while it was cut off", task)
    await _listens(trial, "listen on the channel rdq_due after its connection broke")


@_scenario(
    "goes on when the answer to a report is lost",
    "Connect again and repeat the report, not the handler. The answer is then stale, which is no"
    " error: forget the result, and go on.",
)
async def lost_answer(trial: Trial) -> None:
    task, run = await trial.begin()

    async def is_unreported() -> bool:
        return not await trial.queue.outcomes(task)

    trial.proxy.gate = is_unreported
    run.end()
    await trial.recorded(task, "SUCCEEDED", duty="report a success")
    await trial.proxy.cut()
    trial.proxy.gate = None
    trial.proxy.restore()
    await trial.works("run a new task after the answer to a report was lost")
    if len(trial.site.runs[task]) > 1:
        raise Mistake("ran a handler again after the answer to its report was lost.")


@_scenario(
    "keeps a lost claim apart from a new one",
    "Identify an attempt by its claim_token, not by its task_id. A stale report is no error, and"
    " neither is a task that rdq.heartbeat does not return.",
    lease=SHORT_LEASE,
)
async def stale_token(trial: Trial) -> None:
    task, old = await trial.begin()
    await trial.until(lambda: trial.queue.take_back(task), "hold a committed lease of its task")
    # Time for a heartbeat with the old token, and for a second claim if the worker has room.
    await asyncio.sleep(_LEASE_SECONDS / 2)
    old.end(b"this attempt has lost its lease")
    new = await trial.running(task, "run a task again whose lease it had lost", number=2)
    await trial.settle()
    new.end()
    duty = "report each attempt with its own token"
    await trial.recorded(task, "LEASE_EXPIRED", "SUCCEEDED", duty=duty)
    await trial.works("run a new task after a stale report")


@_scenario(
    "loses no task when it is killed",
    "Commit the claim before the handler starts, and report only after the handler has ended.",
)
async def crash(trial: Trial) -> None:
    task, _ = await trial.begin()
    await trial.settle()
    trial.worker.kill()
    await trial.proxy.cut()
    if await trial.queue.outcomes(task):
        raise Mistake("reported a task while its handler was running, so a crash loses the work.")
    if not await trial.queue.leased():
        raise Mistake("had not committed its claim, so the history does not show the crash.")
    await trial.queue.take_back(task)
    trial.proxy.restore()
    trial.worker.start()
    (await trial.starting().running(task, "run its task again after a crash", number=2)).end()
    await trial.recorded(task, "LEASE_EXPIRED", "SUCCEEDED", duty="report a success")


@_scenario(
    "repeats a report that the database has refused",
    "After the error 55P03, nothing was recorded. Keep the result, and report it again.",
    max_attempts=1,
)
async def locked_task(trial: Trial) -> None:
    task, run = await trial.begin()
    run.end(REFUSED_ONCE.encode())
    await trial.recorded(task, "FAILED", duty="repeat a report that was refused with 55P03")


@_scenario(
    "reports a failure, and leaves the retry to rdq",
    "Catch every error of a handler, and report it at once, with the keys type and message. In"
    " the answer of rdq.exchange, only a row with a claim_token is a task.",
)
async def failure(trial: Trial) -> None:
    message = 'Zoë\'s card {"4242", \\n} is declined 💳'
    task, run = await trial.begin()
    run.end(message.encode())
    await trial.recorded(task, "FAILED", duty="report a failure")
    if message not in (stored := (await trial.queue.messages(task))[0]):
        raise Mistake(f"reported the message <{stored}> instead of <{message}>.")
    (await trial.running(task, "run a failed task again", number=2)).end()
    await trial.recorded(task, "FAILED", "SUCCEEDED", duty="report the success of a retry")


@_scenario(
    "reports errors whose text PostgreSQL refuses",
    "In every text of a failure, replace NUL characters, bytes that are not UTF-8, and unpaired"
    " surrogates. Do that before you encode it as JSON.",
    max_attempts=1,
)
async def unstorable_text(trial: Trial) -> None:
    for kind, text in {
        "a NUL character": b"before \0 after",
        "a backslash before u0000": rb"\u0000",
        "bytes that are not UTF-8": b"before \xff \xed\xa0\x80 after",
        "200 kB of text": "💳 ".encode() * 40_000,
    }.items():
        task, run = await trial.begin()
        run.end(text)
        await trial.recorded(task, "FAILED", duty=f"report a failure with {kind} in its message")


@_scenario(
    "hands back a task whose handler it does not have",
    "Call rdq.release with a delay of about a minute, because another worker may have the handler.",
)
async def unknown_handler(trial: Trial) -> None:
    task = await trial.submit("no-such-handler")
    await trial.recorded(task, "RELEASED", duty="release a task with an unknown handler")
    if not await trial.queue.is_put_off(task):
        raise Mistake("released a task without a delay, so it gets the task again at once.")
    await trial.works("run a new task after one with an unknown handler")


@_scenario(
    "claims only as many tasks as it can start",
    "Give the number of your free slots as max_tasks. No other worker can take a task that waits"
    " in yours.",
)
async def backlog(trial: Trial) -> None:
    async def runs_all_it_holds() -> bool:
        leased = await trial.queue.leased()
        return bool(leased) and all(trial.site.runs[task] for task in leased)

    async with trial.queue.connection.transaction():
        for _ in range(20):
            await trial.submit()
    await trial.settle()
    await trial.until(runs_all_it_holds, "start all the tasks that it had claimed")


async def renews(trial: Trial, duty: str, *tasks: UUID) -> None:
    """Wait for heartbeats that would keep leases alive for longer than they last.

    A late heartbeat only starts the count again, because the machine may have stalled.
    """
    earlier = {task: len(await trial.queue.heartbeats(task)) for task in tasks}

    async def is_kept_alive(task: UUID) -> bool:
        kept = 0.0
        for last, this in itertools.pairwise((await trial.queue.heartbeats(task))[earlier[task] :]):
            kept = kept + this - last if this - last < _LEASE_SECONDS else 0.0
        return kept > _LEASE_SECONDS

    for task in tasks:
        await trial.until(partial(is_kept_alive, task), duty)


async def _listens(trial: Trial, duty: str) -> None:
    notices = trial.proxy.notices

    async def hears() -> bool:
        await trial.queue.notify()
        return trial.proxy.notices > notices

    await trial.until(hears, duty)


async def _submit_as_it_falls_asleep(trial: Trial) -> UUID:
    """Submit a task while the last answer that says "nothing is due" is on its way to the worker.

    A first false alarm shows how many answers the worker needs until it sleeps again.
    """
    await trial.settle()
    before = trial.proxy.answers
    await trial.queue.notify()
    await trial.settle()
    last = trial.proxy.answers + (trial.proxy.answers - before)
    submitted = asyncio.Event()

    async def hold_the_last() -> bool:
        if trial.proxy.answers >= last:
            trial.proxy.gate = None
            await submitted.wait()
        return True

    trial.proxy.gate = hold_the_last
    try:
        await trial.queue.notify()
        await trial.settle()
        task = await trial.submit()
        await trial.settle()
    finally:
        submitted.set()
    return task
