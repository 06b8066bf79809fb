"""The five properties that specify recovery. on_call.py and final.py have four more.

delivered  Every good task arrives, but for the three cases of `excuse`.
soon       It arrives within `patience` of the service's return.
spared     A bad task gets no extra attempt, or few.
true       No message counts wrongly, or gives an all-clear while good letters are dead.
cheap      Failed calls stay near those of a ladder, and true 404s in a busy queue cost nothing.

They know what the service and the chat have seen, and nothing of rdq's rules.
"""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby
from random import Random
from typing import Final

from bench.outage.ladders import SIDEKIQ
from bench.outage.story import HOUR, MINUTE, duration
from proof.outages import final, on_call
from proof.outages.life import Life, Message
from proof.outages.service import Call, names
from proof.outages.world import HANDLER_FAULTS, REFUSALS, START, Job, World

PROPERTIES: Final = (
    *("delivered", "soon", "spared", "true", "cheap"),
    *("current", "told", "quiet", "final"),
)
EVERY: Final = 5 * MINUTE
"""The default of the setting."""
PATIENCE: Final = 90 * MINUTE
"""A letter's delay stops at an hour, and then it may have to wait its turn."""
FEW_REFUSALS: Final = 5
FINAL_FAULTS: Final = (402, 409, 422, "own")
"""A 409 may mean that the work was done already."""
MOST_TRIES: Final = 12
MOST_TRIES_OF_A_500: Final = 20
MOST_HOURLY_TRIES: Final = 100
SPARE_CALLS: Final = 10
"""How many more failed calls a task may make than on a ladder, beside one an hour."""
PROBES_AN_HOUR: Final = 13
"""Those of a breaker, or for the head of a strict lane."""
MESSAGE_SLACK: Final = 15 * MINUTE

REDIRECT: Final = "a redirect where nothing has ever succeeded"
LONE_404: Final = "a lone 404 while other lanes work"
GUARDED: Final = "a 404 or redirect that a guard submits"


@dataclass(frozen=True)
class Verdict:
    """What the properties say of a life, and its figures.

    :param faults: a complaint for each property that does not hold.
    :param excused: how many good tasks stay dead for each reason of `excuse`.
    :param waits: for each task that met the outage and arrived, the seconds since the return.
    :param failed_calls: of the good tasks that met the outage; `ladder_calls` are Sidekiq's.
    """

    faults: dict[str, str]
    excused: dict[str, int]
    lost: int
    waits: dict[int, float]
    failed_calls: int
    ladder_calls: int
    is_endless: bool


def judge(life: Life) -> Verdict:
    """Judge a world that has an outage."""
    world, random = life.world, Random(0)
    good = _owed(life)
    undelivered = [job for job in good if life.delivered_at(job) is None]
    excuses = {job: excuse(life, job) for job in undelivered if not world.is_endless}
    lost = [job for job, reason in excuses.items() if not reason]
    hit = [job for job in good if world.is_down(job.lane, job.at)]
    waits = {job: at - _return(world, job) for job in good if (at := life.delivered_at(job))}
    waits = {job: wait for job, wait in waits.items() if job.at < world.end and wait > 0}
    # A strict lane is as late as its head.
    late = [
        f"task {job.number} came {duration(wait)} after the return"
        for job, wait in waits.items()
        if wait > max(patience(life, other) for other in _line_of(world, job, good))
    ]
    # The attempts that a redrive gives are the person's.
    calls = sum(bool(c.error) and (c.is_extra or not c.life) for j in hit for c in life.calls[j])
    ladder = sum(SIDEKIQ.fate(j.at, world.return_after(j.at), random).failed_calls for j in hit)
    complaints = {
        "delivered": [f"task {job.number} stays dead ({_answers(life, job)})" for job in lost],
        "soon": late,
        "spared": list(_overtried(life)),
        "true": list(dict.fromkeys(_untrue(life, good, undelivered))),
        "cheap": [f"{calls} failed calls, Sidekiq {ladder}"]
        * (calls > ladder + _allowance(world, hit)),
        "current": list(on_call.outdated(life)),
        "told": list(dict.fromkeys(on_call.untold(life))),
        "quiet": list(on_call.noisy(life)),
        "final": list(final.regrets(life)),
    }
    return Verdict(
        faults={name: _first_of(found) for name, found in complaints.items() if found},
        excused=dict(Counter(filter(None, excuses.values()))),
        lost=len(lost),
        waits={job.number: wait for job, wait in waits.items()},
        failed_calls=calls,
        ladder_calls=ladder,
        is_endless=world.is_endless,
    )


def judge_steady(life: Life) -> list[str]:
    """Return what the true 404s of a busy queue have cost, beyond one message for each lane."""
    extras = sum(call.is_extra for calls in life.calls.values() for call in calls)
    said = [m.event for m in life.messages]
    costs = {
        f"{extras} extra attempts": extras,
        f"recovering for {duration(life.recovering)}": life.recovering,
        "a further message": any(event["kind"] != "new_cause" for event in said),
        "a promise to keep trying": any("keeps trying" in event["text"] for event in said),
    }
    return [cost for cost, applies in costs.items() if applies]


def excuse(life: Life, job: Job) -> str | None:
    """Say why nobody can tell an undelivered good task from a bad one, if that is so.

    Each of the three has a twin that the worker reports alike, and that must not be repeated: a
    receiver that redirects after it has acted, and one task in a hundred that is a true 404.
    """
    # A strict lane waits for its head, and a key's last change is with its last task.
    for other in _line_of(life.world, job, list(life.tasks.values())):
        calls = life.calls[other]
        errors = {call.error for call in calls}
        if other.at > job.at or errors not in ({302}, {404}):
            continue
        if calls[0].is_guarded:
            return GUARDED
        successes = [
            (its.lane, call.second)
            for its, call in _calls(life)
            if call.error is None and not call.is_guarded
        ]
        if errors == {302} and not any(
            x == job.lane and s < calls[-1].second for x, s in successes
        ):
            return REDIRECT
        is_lone = not any(
            its is not other and its.lane == job.lane and not call.is_up
            for its, call in _calls(life)
            if its.fault not in HANDLER_FAULTS
        )
        others_work = any(abs(second - calls[-1].second) <= EVERY for _, second in successes)
        if errors == {404} and is_lone and others_work:
            return LONE_404
    return None


def patience(life: Life, job: Job) -> float:
    """Return how long after the service's return a task may arrive.

    After an unclassified error, or refusals of few tasks, the fault may be the task's own. Its
    delay may then keep doubling, which adds the outage's length.
    """
    world, errors = life.world, {call.error for call in life.calls[job]}
    neighbours = sum(o.lane == job.lane and START <= o.at < world.end for o in world.jobs)
    may_double = "unclassified" in errors or (neighbours < FEW_REFUSALS and errors & REFUSALS)
    return PATIENCE + (world.length if may_double else 0)


def _return(world: World, job: Job) -> float:
    """Return when a job can succeed again: its service is back, and its lane is not paused."""
    pause, end = world.pause, world.return_after(job.at)
    return max(end, pause.until) if pause and pause.lane in (None, job.lane) else end


def _owed(life: Life) -> list[Job]:
    """Return the good tasks that have arrived, or must.

    Those behind a bad one in a strict lane need not. Of the tasks of a key, one must succeed after
    its last change; if none has, the last task stands for that change.
    """
    jobs = list(life.tasks.values())
    if life.world.is_strict:
        bad = [job for job in jobs if job.fault]
        return [j for j in jobs if not any(b.lane == j.lane and b.at <= j.at for b in bad)]
    stale = {
        key
        for key, changed_at in life.changed_at.items()
        if not any(
            j.key == key and c.error is None and c.second >= changed_at for j, c in _calls(life)
        )
    }
    last = {job.key: job for job in jobs if job.key in stale and life.delivered_at(job) is None}
    return [
        job
        for job in jobs
        if not job.fault and (job.key is None or life.delivered_at(job) or job is last.get(job.key))
    ]


def _line_of(world: World, job: Job, jobs: Sequence[Job]) -> list[Job]:
    return [o for o in jobs if o is job or (world.is_strict and o.lane == job.lane)]


def _allowance(world: World, jobs: Sequence[Job]) -> float:
    hours = world.length / HOUR
    is_probed = world.is_strict or "breaker" in world.settings
    lanes = len({job.lane for job in jobs}) if is_probed else 0
    return len(jobs) * (SPARE_CALLS + hours) + lanes * PROBES_AN_HOUR * hours


def _overtried(life: Life) -> Iterator[str]:
    """Yield a complaint for each bad task that had too many extra attempts between two redrives.

    None may follow a final answer, or a 400 that was the first answer. A bug gets twelve. So do a
    404 and a 400 that follows an outage, once something has succeeded in their lane. Until then
    they look like an outage, and may be tried hourly. So may the head of a strict lane.
    """
    for job in (job for job in life.world.jobs if job.fault):
        for _, in_life in groupby(life.calls[job], lambda call: call.life):
            calls = list(in_life)
            own = [
                c for c in calls if c.error == job.fault and (c.is_up or c.error in HANDLER_FAULTS)
            ]
            if not own:
                continue
            extras = [call.second for call in own if call.is_extra]
            worked_at = min(
                (
                    call.second
                    for its, call in _calls(life)
                    if its.lane == job.lane and call.error is None and not call.is_guarded
                    if call.second > own[0].second
                ),
                default=math.inf,
            )
            if job.fault in FINAL_FAULTS or (job.fault == 400 and life.calls[job][0].error == 400):
                is_wrong = any(call.is_extra and call.second > own[0].second for call in calls)
            elif life.world.is_strict:
                is_wrong = job.fault != 500 and len(extras) > MOST_HOURLY_TRIES
            elif job.fault == "bug":
                is_wrong = len(extras) > MOST_TRIES
            else:
                most = MOST_TRIES_OF_A_500 if job.fault == 500 else MOST_TRIES
                since_success = sum(second > worked_at for second in extras)
                is_wrong = len(extras) > MOST_HOURLY_TRIES or since_success > most
            if is_wrong:
                yield f"task {job.number} ({job.fault}) had {len(extras)} extra attempts"


def _untrue(life: Life, good: Sequence[Job], undelivered: Sequence[Job]) -> Iterator[str]:
    messages, told = life.messages, 0
    for message in (m for m in messages if "dead_letters" in m.event):
        event, second = message.event, message.second
        here = [job for job in life.tasks.values() if message.is_about(job)]
        if event["kind"] == "cause_over" and not event["dead_letters"]:
            # "`post` works again" speaks for all that have met its error, in whichever lane.
            dead = [
                job
                for job in good
                if job in message.dead
                and (job in here or (not event["lane"] and _has_met(life, job, message)))
            ]
            beside = [other for other in messages if other.second > second - MESSAGE_SLACK]
            if any(j in undelivered and not any(_counts(life, o, j) for o in beside) for j in dead):
                yield "an all-clear hides dead letters"
            if any(
                j in here and (life.delivered_at(j) or 0) > second + MESSAGE_SLACK for j in dead
            ):
                yield "an all-clear comes before its letters are delivered"
        arrived = [j for j in life.tasks.values() if (life.delivered_at(j) or math.inf) <= second]
        recovered = [job for job in arrived if len(life.calls[job]) > 1]
        delivered = event.get("delivered", 0)
        told += delivered if event["kind"] == "cause_over" else 0
        if delivered > sum(job in here for job in recovered) or told > len(recovered):
            yield f"a message counts {delivered} as delivered"
        began = max((o.since for o in life.world.outages[1:] if o.since < second), default=0)
        if began and delivered > sum(life.calls[job][-1].second > began for job in recovered):
            yield f"a message counts {delivered} as delivered, with those of an earlier outage"
        left = sum(job.at <= second and job not in arrived for job in here)
        if (counted := max(event["dead_letters"], event.get("given_up", 0))) > left:
            yield f"a message counts {counted} as dead"
    if life.world.is_endless and life.waiting[-1]:
        return  # rdq does keep trying
    for place, message in enumerate(messages):
        job = next(
            (j for i, j in life.tasks.items() if str(i) == message.event.get("task_id")), None
        )
        if not job or job not in undelivered or "keeps trying until" not in message.event["text"]:
            continue
        if not any(_corrects(life, later, job) for later in messages[place + 1 :]):
            yield f'"rdq keeps trying" is the last word on task {job.number}'


def _counts(life: Life, message: Message, job: Job) -> bool:
    """Tell whether a message counts a job's task among the dead."""
    return job in message.dead and bool(
        (message.event.get("dead_letters") and message.is_about(job))
        or (message.event.get("dead_elsewhere") and _has_met(life, job, message))
    )


def _corrects(life: Life, message: Message, job: Job) -> bool:
    kind = message.event["kind"]
    is_new_death = kind == "new_cause" and job in message.dead
    return kind == "more_causes" or is_new_death or _counts(life, message, job)


def _has_met(life: Life, job: Job, message: Message) -> bool:
    """Tell whether a job has failed of the error that a message names."""
    if job.handler not in message.handlers:
        return False
    kind, words = message.event["error_type"], message.event["message"]
    return any(
        call.failure and call.failure["type"] == kind and names(f"{kind}: {words}", call.error)
        for call in life.calls[job]
    )


def _calls(life: Life) -> Iterator[tuple[Job, Call]]:
    return ((job, call) for job, calls in list(life.calls.items()) for call in calls)


def _answers(life: Life, job: Job) -> str:
    return (
        ", ".join(str(error) for error, _ in groupby(c.error for c in life.calls[job])) or "unsent"
    )


def _first_of(complaints: Sequence[str]) -> str:
    return complaints[0] + (f", and {len(complaints) - 1} more" if len(complaints) > 1 else "")
