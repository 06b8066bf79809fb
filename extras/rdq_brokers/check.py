"""``rdq-runner intake --check``: looks at both ends of a source, and takes no letter."""

from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from typing import Final
from uuid import UUID

import orjson
import psycopg

from rdq_brokers import credentials, decoding, originals, parcels, store
from rdq_brokers.adapter import (
    BATCH_LETTERS,
    Adapter,
    AwaitsGroups,
    Finding,
    RegistryDown,
    Source,
    Unsafe,
)
from rdq_brokers.letters import Letter
from rdq_brokers.parcels import Parcel
from rdq_brokers.sources import adapter_of
from rdq_runner.database import conninfo
from rdq_runner.database.functions import Functions
from rdq_runner.database.version import SchemaError

# What to do about the reasons of `rdq.left_out` that lie in the setup. The others are only noted.
_ADVICE: Final = {
    "ambiguous": "call their errors TRANSIENT in error_rules, or redrive them",
    "may_differ": "let the intake read their topic, or set allow_changed = true",
    "no_destination": "add their origin there, unless they belong to another consumer",
    "untraceable": "let the broker dead-letter them, or redrive them",
}
_ADVICE_FOR_KAFKA: Final = _ADVICE | {
    "untraceable": "each must name the topic, partition and offset of a record that the intake may"
    " read. If --peek shows no record, add these as headers, or name them in fields"
}


@dataclass
class _AtBroker:
    """What a look at the broker has shown."""

    findings: list[Finding]
    parcel: Parcel | None = None
    awaited_groups: list[str] = field(default_factory=list)
    # The group that each of the next letters names.
    next_groups: list[str] = field(default_factory=list)


def findings(dsn: conninfo.Dsn, source: Source) -> list[Finding]:
    """Return what is wrong or unsafe, and what recovery would leave out, without credentials."""
    of_registry = _of_registry(source)
    of_database, recovers = _of_database(dsn, source)
    # A look at NATS would create the intake's consumer.
    tries_letters = (bool(source.registry) or recovers) and source.broker != "nats"
    seen = _of_broker(source, tries_letters=tries_letters and not of_registry)
    parcel = seen.parcel
    found = [*seen.findings, *_undecoded(parcel), *of_registry, *of_database]
    if seen.awaited_groups and not any(finding.is_fatal for finding in found):
        found += _of_groups(dsn, source, seen)
    if recovers and parcel and parcel.payloads:
        found += _of_next_letters(dsn, source, parcel)
    return [replace(each, text=credentials.without(source, each.text)) for each in found]


def _of_broker(source: Source, *, tries_letters: bool) -> _AtBroker:
    try:
        with closing(adapter_of(source.broker)(source)) as adapter:
            seen = _AtBroker(adapter.check())
            if isinstance(adapter, AwaitsGroups):
                seen.awaited_groups = adapter.awaited_groups()
            if any(f.is_fatal for f in seen.findings) or not (tries_letters or seen.awaited_groups):
                return seen
            try:
                letters = adapter.peek(BATCH_LETTERS)
            except Unsafe:
                text = "a look at the next letters could lose them, so they were not checked"
                seen.findings.append(Finding(text, is_note=True))
                return seen
            if seen.awaited_groups:
                seen.next_groups = _groups_of(source, letters)
            if tries_letters:
                seen.parcel = _packed(source, adapter, letters)
            return seen
    except RegistryDown as error:
        return _AtBroker([Finding(str(error), is_fatal=True)])
    except Exception as error:
        where = " at ".join(filter(None, [source.broker, credentials.address(source)]))
        text = f"{where}: {type(error).__name__}: {credentials.described(source, error)}"
        return _AtBroker([Finding(text, is_fatal=True)])


def _groups_of(source: Source, letters: list[Letter]) -> list[str]:
    described = orjson.loads(parcels.packed(source, letters, None, None).letters)
    return [group for each in described if (group := each["summary"].get("group"))]


def _packed(source: Source, adapter: Adapter, letters: list[Letter]) -> Parcel:
    with ExitStack() as stack:
        if records := decoding.records_of(source):
            stack.enter_context(closing(records.registry))
        return parcels.packed(source, letters, records, originals.reader_of(adapter))


def _undecoded(parcel: Parcel | None) -> list[Finding]:
    """Name the letters that no schema decodes, since what is once stored as bytes stays so."""
    letters = orjson.loads(parcel.letters) if parcel else []
    reasons = Counter(each["summary"].get("undecoded") for each in letters)
    del reasons[None]
    return [
        Finding(f"{count} of the next letters would be stored as bytes: {why}")
        for why, count in reasons.most_common(3)
    ]


def _of_registry(source: Source) -> list[Finding]:
    if records := decoding.records_of(source):
        try:
            with closing(records.registry) as registry:
                registry.probe()
                return [
                    Finding(f"a record of {topic} would be stored as bytes: {why}")
                    for topic in source.return_to
                    if (why := records.why_raw(topic))
                ]
        except RegistryDown as error:
            return [Finding(str(error), is_fatal=True)]
    return []


def _of_database(dsn: conninfo.Dsn, source: Source) -> tuple[list[Finding], bool]:
    """Also say whether the queue recovers."""
    try:
        with _trial(dsn, source) as rdq:
            if warning := store.unapplied(rdq, source):
                return [Finding(warning)], False
            found = _left_out(rdq, source, None)
            return found or [], found is not None
    except (psycopg.Error, SchemaError) as error:
        return [Finding(f"PostgreSQL: {store.reason(error)}", is_fatal=True)], False


def _of_next_letters(dsn: conninfo.Dsn, source: Source, parcel: Parcel) -> list[Finding]:
    """Take the letters in on trial, so that the rules which judge them are the real ones."""
    query = "select task_id from rdq.take_in(%s, %b::text::jsonb, %b::bytea[], %b::bytea[])"
    try:
        with _trial(dsn, source) as rdq:
            rows = rdq.connection.execute(query, [source.name, *parcel])
            return _left_out(rdq, source, [task_id for (task_id,) in rows]) or []
    except (psycopg.Error, SchemaError) as error:
        return [Finding(f"PostgreSQL: {store.reason(error)}", is_fatal=True)]


def _of_groups(dsn: conninfo.Dsn, source: Source, seen: _AtBroker) -> list[Finding]:
    """Name the groups that no trip waits for. These are notes, as a retry group looks the same."""
    query = "select unnest(rdq.group_warnings(%s, %s::text[]))"
    try:
        with _trial(dsn, source) as rdq:
            store.announce_groups(rdq, source, seen.awaited_groups)
            rows = rdq.connection.execute(query, [source.name, seen.next_groups])
            return [Finding(text, is_note=True) for (text,) in rows]
    except (psycopg.Error, SchemaError) as error:
        return [Finding(f"PostgreSQL: {store.reason(error)}", is_fatal=True)]


@contextmanager
def _trial(dsn: conninfo.Dsn, source: Source) -> Iterator[Functions]:
    """Announce the source in a transaction that is rolled back."""
    with conninfo.connect(dsn) as connection, connection.transaction(force_rollback=True):
        store.begin(rdq := Functions(connection), source)
        yield rdq


def _left_out(rdq: Functions, source: Source, task_ids: list[UUID] | None) -> list[Finding] | None:
    """Say why recovery leaves out these letters, or else the newest; None without recovery."""
    query = "select reason, words, letters from rdq.left_out(%s, %s::uuid[])"
    rows = rdq.connection.execute(query, [source.name, task_ids]).fetchall()
    if not rows:
        return None
    advice = _ADVICE_FOR_KAFKA if source.broker == "kafka" else _ADVICE
    if task_ids is None:
        verb, among = "leaves", f"the newest {sum(count for *_, count in rows)} dead letters"
    else:
        verb, among = "would leave", f"the next {len(task_ids)} letters"
    return [
        Finding(
            f"recovery {verb} out letters {words} ({count} of {among})"
            + (f": {advice[reason]}" if reason in advice else ""),
            is_note=reason not in advice,
        )
        for reason, words, count in rows
        if reason
    ]
