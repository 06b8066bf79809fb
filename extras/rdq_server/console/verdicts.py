"""Puts what SQL has judged of a cause into words: how it stands, and what is left to a person."""

from collections import Counter
from typing import Final, NamedTuple

from rdq_server.console.text import plural, sentence
from rdq_server.core.database import Row


class Words(NamedTuple):
    """For one standing: its colour, a clause, and what it means for a redrive."""

    tone: str
    clause: str
    advice: str


STANDINGS: Final = {
    "FIX_FAILED": Words("bad", "the fix has failed", "A redrive now would fail again."),
    "ONGOING": Words("bad", "tasks still fail", "A redrive now would probably fail again."),
    "UNKNOWN": Words("warn", "nothing is known", "A slow start will show whether it is over."),
    "OVER": Words("good", "it is probably over", "It should succeed now."),
}

# By the result of rdq.cause_kind.
KINDS: Final = {
    "OUTAGE": "The error looks like an outage.",
    "REFUSAL": "The destination refuses these calls.",
    "OTHER": "The error does not look like an outage.",
}
_REMEDIES: Final[dict[str | None, str]] = {
    "OUTAGE": "Redrive when the outage has ended.",
    "REFUSAL": "Check the address and the credentials, and then redrive.",
    "OTHER": "Fix the code or the payloads, and then redrive.",
    None: "Remove the cause, and then redrive.",
}


class Step(NamedTuple):
    """What a person has to do about a cause. `tone` is the colour of the whole verdict."""

    tone: str
    action: str
    reason: str = ""


def next_step(
    standing: list[Row], recoveries: list[Row], kind: str | None, blames_runner: bool
) -> Step:
    """Say whether a person must act.

    :param standing: the rows of ``rdq.cause_standing``, the worst first. There is at least one.
    :param recoveries: the rows of ``rdq.recoveries``.
    :param kind: what ``rdq.cause_kind`` says of one of the tasks, if one has failed.
    :param blames_runner: a runner fails with this cause where others succeed.
    """
    worst, best = standing[0], standing[-1]
    words = STANDINGS[worst["standing"]]
    dead = sum(row["dead_letters"] for row in standing)
    if not dead and not any(row["retrying"] for row in standing):
        return Step("" if worst["finding"] == "gone" else words.tone, "Nothing.")
    if blames_runner:
        return Step("bad", "Look at the runner that fails where others succeed.")
    if working := [row for row in recoveries if row["state"] not in ("STOPPED", "PAUSED")]:
        is_exact = not any(row["at_least"] for row in working)
        left_out = dead - sum(row["tasks"] for row in working) if is_exact else 0
        return _beside_recovery(worst, kind, left_out)
    if any(row["state"] == "STOPPED" for row in recoveries):
        return Step("warn", "Resume the recovery, or redrive.")
    if recoveries:
        return Step("warn", "Resume or end what recovery waits for.")
    if not dead and (kind == "OUTAGE" or worst["standing"] == "OVER"):
        tone = "good" if worst["standing"] == "OVER" else "warn"
        return Step(tone, "Nothing yet.", "A task that uses up its attempts needs a redrive.")
    if worst["standing"] == "OVER":
        return Step(words.tone, "Redrive.", words.advice)
    if best["standing"] == "OVER":
        return Step(words.tone, "Redrive the lanes in which it is over.")
    is_untried = worst["evidence"] == "new_version" and kind != "OUTAGE"
    action = "Redrive, if the new version has the fix." if is_untried else _REMEDIES[kind]
    advice = words.advice if worst["standing"] == best["standing"] else ""
    return Step(words.tone, action, advice)


def _beside_recovery(worst: Row, kind: str | None, left_out: int) -> Step:
    """Recovery sends tasks again, but repairs nothing. `left_out` counts letters that it lacks."""
    others = (
        f"Recovery has not taken {plural(left_out, 'dead letter')} so far."
        " What it leaves needs a redrive."
        if left_out > 0
        else ""
    )
    if (
        kind in ("OUTAGE", None)
        or worst["standing"] == "OVER"
        or worst["evidence"] == "new_version"
    ):
        return Step("accent", "Nothing for now.", others or "You need not redrive.")
    if kind == "REFUSAL":
        reason = others or "You need not redrive afterwards."
        return Step("warn", "Check the address and the credentials.", reason)
    return Step("bad", "Fix the cause.", others or "After a deploy, rdq tries again by itself.")


def headline(rows: list[Row]) -> str:
    """Return the sentence of the only lane, or in how many lanes the cause stands how."""
    if not rows[1:]:
        return sentence(rows[0]["summary"])
    counts = Counter(row["standing"] for row in rows)
    clauses = [f"{STANDINGS[key].clause} in {plural(n, 'lane')}" for key, n in counts.items()]
    cut = f"of {len(rows):,} of its {rows[0]['lanes']:,} lanes, " * (rows[0]["lanes"] > len(rows))
    return sentence(cut + "; ".join(clauses))


def versions(worst: Row, deaths: list[Row], ran: list[Row], partial: bool) -> str:
    """Say under which versions tasks have died, and which one ran their handler last.

    :param deaths: the cause's trends by code version.
    :param ran: the rows of ``rdq.code_versions``.
    :param partial: `ran` covers only one of the cause's queues.
    """
    named = [row["name"] for row in sorted(deaths, key=lambda r: r["last_dead_at"]) if row["name"]]
    if not named:
        return ""
    died = f"Died under {', '.join(named[-3:])}{' and others' if named[3:] else ''}"
    last = next((row for row in ran if row["code_version"] and row["attempts"]), None)
    if last and last["code_version"] in named:
        return f"{died}. {last['code_version']} is still the version that ran last."
    # Where tasks are failing, "none has died" would read as good news.
    if not last or STANDINGS[worst["standing"]].tone == "bad":
        return f"{died}."
    is_after = max(row["last_dead_at"] for row in deaths) <= last["first_at"]
    least = "at least " if partial or last["at_least"] else ""
    return (
        f"{died}, none {'since' if is_after else 'under'} {last['code_version']},"
        f" which ran {least}{plural(last['attempts'], 'time')} in the last 24 hours."
    )
