"""What a fact is, and when a change breaks one.

A fact is a line ``subject: verb value``. A recorded fact must stay true, and new ones may come.
Two verbs are special:

- ``accepts X`` also holds if the subject now ``accepts anything``.
- ``requires X`` is a demand on the caller, so it is the other way round: it may go, and a bound
  (``at least 1``, ``at most 10``) may widen, but a recorded subject may not get a new one.

A subject that begins with ``private`` may go, but must not change while it is there.
"""

import re
from collections import defaultdict
from pathlib import Path

RELEASED = Path(__file__).parent / "released"
PRIVATE = "private "


def recorded(area):
    """Return the facts of all releases."""
    return set((RELEASED / f"{area}.txt").read_text(encoding="utf-8").splitlines())


def breaks(old, new):
    """Return a line for each way in which the new facts break a caller of the old ones."""
    before, after = _by_subject(old), _by_subject(new)
    found = []
    for subject, claims in sorted(before.items()):
        now = after.get(subject)
        if now is None:
            found += [] if subject.startswith(PRIVATE) else [f"{subject}: is gone"]
            continue
        for claim in sorted(claims - now):
            verb = claim.split()[0]
            if verb != "requires" and not (verb == "accepts" and "accepts anything" in now):
                instead = [f"'{each}'" for each in sorted(now - claims) if each.split()[0] == verb]
                found.append(f"{subject}: was '{claim}', now {', '.join(instead) or 'not'}")
        found += [
            f"{subject}: now {claim}"
            for claim in sorted(now - claims)
            if claim.startswith("requires ") and not any(_widens(claim, was) for was in claims)
        ]
    return found


def record(area, facts):
    """Add facts to the file of an area, and return how many are new. No line is removed."""
    path = RELEASED / f"{area}.txt"
    path.touch()
    old = recorded(area)
    new = unrecorded(old, facts)
    path.write_text("".join(f"{line}\n" for line in sorted(old | new)), encoding="utf-8")
    return len(new)


def unrecorded(old, facts):
    """Return the lines that `record` would add."""
    # Any other fact about a subject says that it exists.
    return {
        f"{subject}: {claim}"
        for subject, claims in _by_subject(facts).items()
        for claim in claims - {"exists"} or claims
    } - old


def _by_subject(facts):
    claims = defaultdict(lambda: {"exists"})
    for fact in facts:
        subject, claim = fact.split(": ", 1)
        claims[subject].add(claim)
    return dict(claims)


def _widens(demand, was):
    new, old = (re.fullmatch(r"(.* at (least|most)) (\S+)", each) for each in (demand, was))
    if not (new and old and new[1] == old[1]):
        return False
    return float(new[3]) <= float(old[3]) if new[2] == "least" else float(new[3]) >= float(old[3])
