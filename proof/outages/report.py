"""What is printed of one world, and of many."""

import statistics
from collections import Counter
from collections.abc import Sequence

from bench.outage.story import MINUTE, duration
from proof.outages.judge import PROPERTIES, Verdict
from proof.outages.life import Life
from proof.outages.world import START, World


def finding(world: World, verdict: Verdict) -> str:
    """Return a world's seed and story, and what is wrong in it."""
    faults = (f"\n  not {name}: {complaint}" for name, complaint in verdict.faults.items())
    return f"seed {world.seed}: {world.story()}{''.join(faults)}"


def trace(life: Life) -> str:
    """Return every call, message and sampled recovery, with its minute since the outage began."""
    lines = [
        (
            call.second,
            f"{job.handler} {job.number} in {job.lane}: {call.error or 'delivered'}{note}",
        )
        for job, calls in life.calls.items()
        for call in calls
        for note in [" (extra)" * call.is_extra + " (guarded)" * call.is_guarded]
    ]
    lines += [(m.second, f"{m.event['kind']}: {m.event['text']!r}") for m in life.messages]
    lines += [
        (r.second, f"recovery of {r.handler} in {r.lane}: {r.summary}") for r in life.recoveries
    ]
    lines += [(death.second, f"on_dead of {death.job.number}") for death in life.deaths]
    lines += [(act.second, f"a person tries: {act.verb}") for act in life.world.acts]
    if not life.world.is_endless:
        lines += [(outage.until, "the service returns") for outage in life.world.outages]
    return "\n".join(f"{(second - START) / MINUTE:9.1f}  {line}" for second, line in sorted(lines))


def summary(verdicts: Sequence[Verdict]) -> str:
    """Return the figures of many worlds."""
    held = {name: sum(name not in v.faults for v in verdicts) for name in PROPERTIES}
    ended = [v for v in verdicts if not v.is_endless]
    healed = sum(not v.lost and not v.excused for v in ended)
    tasks = sum((Counter(v.excused) for v in verdicts), Counter[str]())
    waits = sorted(wait for v in verdicts for wait in v.waits.values()) or [0]
    calls, theirs = sum(v.failed_calls for v in ended), sum(v.ladder_calls for v in ended)
    return "\n".join(
        [
            f"All properties hold in {sum(not v.faults for v in verdicts)} of {len(verdicts)}"
            f" worlds: {', '.join(f'{name} {worlds}' for name, worlds in held.items())}.",
            f"Every good task arrives in {healed} of the {len(ended)} whose outage ends."
            f" Tasks that stay dead without an excuse: {sum(v.lost for v in verdicts)}.",
            *(
                f"Excused, {reason}: {count} tasks"
                f" in {sum(reason in v.excused for v in verdicts)} worlds."
                for reason, count in sorted(tasks.items())
            ),
            f"Wait after the return: median {duration(statistics.median(waits))},"
            f" 95 % {duration(waits[len(waits) * 95 // 100])}, longest {duration(waits[-1])}.",
            f"Failed calls: {calls}, and {theirs} on Sidekiq's ladder.",
        ]
    )
