"""Describes the letters that recovery leaves out by today's settings and rights.

sql/actions/review.sql judges them. Nothing is sent.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final
from uuid import UUID

from rdq_brokers import copies, formats, originals, parcels
from rdq_brokers.adapter import NotSent, Rejected, Source, Unroutable
from rdq_brokers.letters import Absent, LeftOut, Letter, Message, Outgoing

if TYPE_CHECKING:
    from rdq_brokers.schemas.records import Records

# These never rewrite a message that has failed.
_KEEP_MESSAGES: Final = ("nats", "redis")

Description = dict[str, object]


def described(
    source: Source,
    letters: Sequence[LeftOut],
    records: "Records | None",
    read: originals.Read | None,
) -> dict[UUID, Description]:
    """Return the arguments of ``rdq.review_letters``, without those that Kafka cannot tell now.

    :raises RegistryDown:
    """
    found: dict[UUID, Description] = {}
    trips: list[tuple[LeftOut, Outgoing]] = []
    for letter in letters:
        try:
            outgoing = parcels.outgoing(source, letter, letter.origin, letter.is_edited, records)
        except Unroutable as error:
            if type(error) is Unroutable:  # and no edit that does not fit
                found[letter.task_id] = {"destination": None}
        else:
            trips.append((letter, outgoing))
    if read and trips:
        return found | _of_kafka(source, trips, read)
    for letter, outgoing in trips:
        # Earlier releases have not stored whether a letter keeps the marker.
        is_kept = source.broker in _KEEP_MESSAGES or "dead_letter_exchange_of" in letter.headers
        found[letter.task_id] = {"destination": outgoing.destination, "keeps_marker": is_kept}
    return found


def _of_kafka(
    source: Source, trips: Sequence[tuple[LeftOut, Outgoing]], read: originals.Read
) -> dict[UUID, Description]:
    """Read the records again, and the letters too: only they show who has written them."""
    positions = [copies.position_of(outgoing) for _, outgoing in trips]
    in_source = read([*filter(None, positions)])
    verdicts = copies.verdicts(source, trips, read)
    found = {}
    for (task, outgoing), position, verdict in zip(trips, positions, verdicts, strict=True):
        letter = in_source[position] if position else None
        if letter is Absent.UNAVAILABLE or isinstance(verdict, Rejected):
            continue
        opened = parcels.opened(source, letter) if isinstance(letter, Letter) else None
        opened = opened if opened and opened.id == task.task_id else None
        found[task.task_id] = _description(source, outgoing, verdict, opened)
    return found


def _description(
    source: Source,
    outgoing: Outgoing,
    verdict: Message | NotSent | None,
    opened: parcels.Opened | None,
) -> Description:
    state = outgoing.summary.get(originals.HEADER)
    record = verdict if isinstance(verdict, Message) else None
    if state == originals.READ:
        record = outgoing.message
    is_copied = opened and formats.keeps_marker(source.broker, opened.letter, opened.headers)
    # Its comeback would name a record that has the marker, as in parcels.py.
    names_record = (
        record is not None
        and "destination" not in outgoing.summary.get("guessed", "")
        and (
            outgoing.origin == outgoing.destination
            or record.key
            or (opened and record.body == opened.copy.message.body)
        )
    )
    is_lossy = (
        state and not record and originals.may_lack_fields(outgoing.message, outgoing.summary)
    )
    return {
        "destination": outgoing.destination,
        "marker": opened and opened.copy.marker,
        "keeps_marker": bool(is_copied or names_record),
        "may_differ": bool(is_lossy) and not source.options["allow_changed"],
        "unsendable": isinstance(verdict, NotSent),
    }
