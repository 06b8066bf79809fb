"""Says whether a release has ended a cause, and claims no more than the counts show.

SQL supplies the evidence. Only the console words it, and no action depends on the verdict.
"""

from typing import NamedTuple

from rdq_server.console.text import clip, plural
from rdq_server.core.database import Row


class Verdict(NamedTuple):
    """A finding, and what it means for a redrive."""

    tone: str
    finding: str
    advice: str


def latest(ran: list[Row]) -> Row | None:
    """Return the row of ``rdq.code_versions`` for the version that ran last."""
    return next((row for row in ran if row["code_version"] and row["attempts"]), None)


def verdict(
    deaths: list[Row],
    ran: list[Row],
    alive: list[Row],
    partial: bool,
    lanes: list[Row] | None = None,
) -> Verdict | None:
    """Compare the versions under which a cause occurred with the one that ran its handler last.

    :param deaths: the cause's trends by code version.
    :param ran: the rows of ``rdq.code_versions``.
    :param alive: the runners of its queues.
    :param lanes: the rows of ``rdq.fix_evidence`` for the `latest` version. None if no dead letter
        is left that could say which lanes have failed.
    :param partial: `ran` covers only one of these queues.
    """
    guilty = [row["name"] for row in sorted(deaths, key=lambda row: row["last_dead_at"])]
    if not (named := list(filter(None, guilty))):
        return None
    died = f"Died under {', '.join(named[-3:])}{' and others' if named[3:] else ''}"
    deployed = [runner["code_version"] for runner in alive if runner["code_version"]]
    last = latest(ran)
    if last is None or last["code_version"] in guilty:
        if untried := sorted(set(deployed) - set(guilty)):
            advice = f"Runners have {untried[-1]} now, but nothing shows yet that it is the fix."
            return Verdict("warn", f"{died}.", advice)
        newest = f"{last['code_version']} is still the version that ran last. " if last else ""
        advice = "Unless the cause lay outside the code and is over, redriven tasks will die again."
        return Verdict("warn", f"{died}.", newest + advice)
    is_over = max(row["last_dead_at"] for row in deaths) <= last["first_at"]
    least = "at least " if partial or last["at_least"] else ""
    finding = (
        f"{died}, none {'since' if is_over else 'under'} {last['code_version']},"
        f" which ran {least}{plural(last['attempts'], 'time')} in the last 24 hours."
    )
    if old := sum(version in guilty for version in deployed):
        return Verdict("warn", finding, f"But the old code is still on {plural(old, 'runner')}.")
    if not last["successes"]:
        return Verdict("warn", finding, "But none of these attempts has succeeded.")
    many = "All" if last["successes"] == last["attempts"] > 1 else f"{last['successes']:,}"
    if lanes is None:
        return Verdict("", finding, f"{many} of these succeeded.")
    if unproven := [row["lane"] for row in lanes if not row["succeeded_at"]]:
        names = ", ".join(clip(lane, 40) for lane in unproven[:3])
        where = f"the lane that failed: {names}"
        if lanes[1:]:
            more = " and others" if unproven[3:] else ""
            where = f"{len(unproven):,} of the {len(lanes):,} lanes that failed: {names}{more}"
        return Verdict("warn", finding, f"But it has no recent success in {where}.")
    also = ", some in each lane that failed" if lanes else ""
    advice = f"{many} of these succeeded{also}. A slow start will show whether it is fixed."
    return Verdict("good", finding, advice)
