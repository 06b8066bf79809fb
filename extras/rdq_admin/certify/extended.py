"""The scenarios that run only if asked for, because a correct worker need not have the features."""

from typing import Final
from uuid import UUID

from rdq_admin.certify.scenarios import (
    HOUR,
    SHORT_LEASE,
    Scenario,
    registrar,
    renews,
)
from rdq_admin.certify.trial import Mistake, Trial

EXTENDED: Final[dict[str, Scenario]] = {}
_scenario = registrar(EXTENDED)

_LANE: Final = "Zoë & Co"


@_scenario(
    "runs several tasks at once, each by itself",
    "Run at least three handlers at once. Renew all leases, report each result as soon as its"
    " handler has ended, and claim for the slot that is free then.",
    lease=SHORT_LEASE,
    max_attempts=1,
)
async def concurrency(trial: Trial) -> None:
    async with trial.queue.connection.transaction():
        tasks = [await trial.submit() for _ in range(3)]
    runs = [await trial.running(task, "run three tasks at once") for task in tasks]
    await renews(trial, "renew the leases of all its tasks", *tasks)
    runs[2].end()
    await trial.recorded(tasks[2], "SUCCEEDED", duty="report a task while others were running")
    await trial.works("start a task while two others were running")
    runs[1].end(b"only this task fails")
    runs[0].end()
    await trial.recorded(tasks[1], "FAILED", duty="report each result for its own task")
    await trial.recorded(tasks[0], "SUCCEEDED", duty="report each result for its own task")


@_scenario(
    "lets a handler classify its error, and ask for a wait",
    "Report the key class only if the handler has chosen one, and a wait as retry_after, in"
    " seconds, with hold_lane. The manual lists the bodies that fetch must know.",
    max_attempts=2,
    backoff_base="10 minutes",
)
async def error_classes(trial: Trial) -> None:
    await _fails_as(trial, "transient", "TRANSIENT")
    await _fails_as(trial, "permanent", "PERMANENT")
    task = await _fails_as(trial, "retry-after", "TRANSIENT", _LANE)
    if not await trial.queue.waits_an_hour(task):
        raise Mistake("did not report a retry_after of one hour for the body retry-after.")
    if not await trial.queue.waits_an_hour(await trial.submit(lane=_LANE)):
        raise Mistake("did not report hold_lane for the body retry-after.")
    await trial.queue.alter(error_rules=[{"match": "*", "class": "PERMANENT"}])
    await _fails_as(trial, "an error that the queue classifies", "PERMANENT")


@_scenario(
    "tells a handler its lane, and keeps a strict lane going",
    "Pass the column lane to the handler. Claim again after each report, because no notice"
    " announces that the next task of a lane may start.",
    poll_seconds=HOUR,
    lane_order="strict",
    lane_on_dead="skip",
    max_attempts=1,
)
async def lanes(trial: Trial) -> None:
    async with trial.queue.connection.transaction():
        first, *others = [await trial.submit(lane=_LANE) for _ in range(3)]
    run = await trial.running(first, "run a task of a lane")
    await trial.settle()
    run.end(b"lane")
    await trial.recorded(first, "FAILED", duty="report a failure")
    if _LANE not in (message := (await trial.queue.messages(first))[0]):
        raise Mistake(f"answered the body lane with <{message}> instead of <{_LANE}>.")
    for task in others:
        await trial.works("run the next task of a strict lane", task)


async def _fails_as(trial: Trial, body: str, expected: str, lane: str | None = None) -> UUID:
    task = await trial.submit(lane=lane)
    (await trial.running(task)).end(body.encode())
    await trial.recorded(task, "FAILED", duty="report a failure")
    if (found := await trial.queue.error_class(task)) != expected:
        raise Mistake(f"made the body <{body}> an error of the class {found}, not {expected}.")
    return task
