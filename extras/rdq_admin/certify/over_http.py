"""The scenarios for a worker that speaks HTTP. The server listens, polls and ticks for it."""

from dataclasses import replace
from typing import Final

from rdq_admin.certify.scenarios import SCENARIOS, Scenario
from rdq_admin.certify.trial import Trial

_LEFT_TO_THE_SERVER: Final = ("wake-ups", "polling", "reconnect")

_ADVICE: Final = {
    "slow-handler": "POST /v1/heartbeats after each third of the lease (lease_expires_at -"
    " claimed_at), from a thread or process that neither the handler nor a long poll blocks.",
    "stale-token": "Identify an attempt by its claim_token, not by its task_id. Neither a 409 nor"
    " an answer with stale is an error.",
    "crash": "Report only after the handler has ended.",
    "locked-task": "After a 503, keep the result, and report it again.",
    "failure": "Catch every error of a handler, and report it at once, with its type and message.",
    "unknown-handler": "POST /v1/tasks/{id}/release with a delay of about a minute, because another"
    " worker may have the handler.",
}


async def _lost_claim(trial: Trial) -> None:
    async def is_unclaimed() -> bool:
        return not await trial.queue.leased()

    trial.proxy.gate = is_unclaimed
    task = await trial.submit()
    await trial.until(trial.queue.leased, "claim a due task")
    await trial.settle()
    await trial.proxy.cut()
    trial.proxy.gate = None
    trial.proxy.restore()
    await trial.works("get the task of a claim whose answer was lost", task)


HTTP_SCENARIOS: Final = {
    name: replace(scenario, advice=_ADVICE.get(name, scenario.advice))
    for name, scenario in SCENARIOS.items()
    if name not in _LEFT_TO_THE_SERVER
} | {
    "lost-claim": Scenario(
        "lost-claim",
        "repeats a claim whose answer is lost",
        "Give each claim a random request_id, and keep it until you have received tasks.",
        _lost_claim,
        poll_seconds=1,
        settings={},
    )
}
