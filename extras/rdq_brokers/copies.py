"""Decides what is sent for a Kafka task that holds the consumer's copy, and not the record.

An earlier release has stored it, or the record could not be read then. So it is looked for now.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from rdq_brokers import formats, originals, parcels
from rdq_brokers.adapter import NotSent, Rejected, Source, Unroutable
from rdq_brokers.letters import Absent, LeftOut, Letter, Message, Outgoing, Place
from rdq_brokers.originals import Copy, has_fields, may_lack_fields
from rdq_runner.database.rows import Claim

_POSITION: Final = re.compile(r"(.+)/([0-9]{1,9})/([0-9]{1,18})")
_JSON: Final = re.compile(rb"(\0....)?\s*[{\[]", re.DOTALL)
_ALLOW: Final = "to send it as it is, set allow_changed = true"


def verdicts(
    source: Source, trips: Sequence[tuple[Claim | LeftOut, Outgoing]], read: originals.Read
) -> list[Message | NotSent | None]:
    """Return for each what to send instead, or why to send nothing; None to send it as it is."""
    doubtful = [(c, o) for c, o in trips if o.summary.get(originals.HEADER) != originals.READ]
    # Only the letter in the source has its time, and the value from before an edit.
    positions = {c.task_id: position_of(o) for c, o in doubtful if _named(o)}
    letters = read([*filter(None, positions.values())])
    copies, unanswered = [], set()
    for claim, outgoing in doubtful:
        copy = Copy(outgoing.message, _named(outgoing))
        letter = letters[position] if (position := positions.get(claim.task_id)) else None
        if isinstance(letter, Letter):
            if (opened := parcels.opened(source, letter)).id == claim.task_id:
                copy = replace(opened.copy, place=copy.place)
        elif letter is Absent.UNAVAILABLE:
            unanswered.add(claim.task_id)
        copies.append(copy)
    found = {}
    records = originals.find(source, copies, read)
    for (claim, outgoing), copy, record in zip(doubtful, copies, records, strict=True):
        # Nothing else can be patched, so a person has given the whole of any other edit.
        if not outgoing.is_edited or (_JSON.match(claim.payload) and has_fields(copy.message)):
            is_open = record is Absent.DIFFERENT and claim.task_id in unanswered
            known = Absent.UNAVAILABLE if is_open else record
            found[claim.task_id] = verdict(outgoing, copy.message, known, source.options)
    return [found.get(claim.task_id) for claim, _ in trips]


def verdict(
    outgoing: Outgoing, letter: Message, record: Copy | Absent | None, options: Mapping[str, Any]
) -> Message | NotSent | None:
    """Decide for one task. `letter` is its message from before any edit, if that is known."""
    body, doubt = outgoing.message.body, None
    if isinstance(record, Copy):
        if not outgoing.is_edited:
            return record.message
        if originals.is_same_value(letter.body, record.message.body):
            return replace(outgoing.message, key=record.message.key)
        doubt = (
            "the edit is of the consumer's copy, which differs from the record and may lack"
            f" fields. Without the edit, rdq sends the record; {_ALLOW}"
        )
    elif record is Absent.UNAVAILABLE:
        return Rejected(f"cannot read the letter's record in {outgoing.origin} now")
    elif record is Absent.DIFFERENT:
        if body is None:
            return Unroutable(
                "the letter has lost the value of the record that it names, and would return as a"
                " tombstone: redrive it with a payload, or purge it"
            )
        doubt = f"the letter has another key or value than the record that it names: {_ALLOW}"
    elif body is None and not options["allow_tombstones"]:
        return Unroutable(
            "the letter has no value, and rdq cannot see whether its record had none either: if"
            " it may delete its key, set allow_tombstones = true"
        )
    elif formats.is_mangled(body) and not outgoing.is_edited:
        doubt = formats.MANGLED
    elif record is Absent.GONE and may_lack_fields(letter, outgoing.summary):
        doubt = f"the record is gone, and the consumer's copy may lack fields: {_ALLOW}"
    return Unroutable(doubt) if doubt and not options["allow_changed"] else None


def position_of(outgoing: Outgoing) -> Place | None:
    """Return where the letter of a message is, or was, in its source."""
    return _place(outgoing.summary.get("position"))


def _named(outgoing: Outgoing) -> Place | None:
    said = outgoing.summary
    return _place(f"{outgoing.origin or ''}/{said.get('partition')}/{said.get('offset')}")


def _place(position: str | None) -> Place | None:
    parts = _POSITION.fullmatch(position or "")
    return Place(parts[1], int(parts[2]), int(parts[3])) if parts else None
