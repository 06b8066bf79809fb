"""The property `final`: a handler of `on_dead` can refund an order, and never regret it.

Only a redrive runs a task after its event, so no delivered order has one. A letter that stays dead
has exactly one, unless it was withdrawn, or a newer task of its key was delivered.
"""

from collections import Counter
from collections.abc import Iterator

from proof.outages.life import Life
from proof.outages.world import Job


def regrets(life: Life) -> Iterator[str]:
    """Yield what is wrong with the events of `on_dead`."""
    upgrade_at = life.world.upgrade_at or 0
    # The last release announces each death at once, and recovery goes on.
    earlier = {(death.job, death.life) for death in life.deaths if death.second < upgrade_at}
    deaths = [death for death in life.deaths if death.second >= upgrade_at]
    for death in deaths:
        job, calls = death.job, life.calls[death.job]
        if any(call.life == death.life and call.second > death.second for call in calls):
            yield f"task {job.number} is sent after its event"
        elif (delivered_at := life.delivered_at(job)) and delivered_at < death.second:
            yield f"task {job.number} gets an event after its delivery"
    events = Counter(earlier) + Counter((death.job, death.life) for death in deaths)
    for (job, _), number in events.items():
        if number > 1:
            yield f"task {job.number} gets {number} events"
    for job, its_life in life.letters:
        if not events[job, its_life] and not _is_replaced(life, job):
            yield f"task {job.number} stays dead without an event"


def _is_replaced(life: Life, job: Job) -> bool:
    return job.key is not None and (
        job.key in life.withdrawn
        or any(
            other.key == job.key and other.at > job.at and life.delivered_at(other)
            for other in life.tasks.values()
        )
    )
