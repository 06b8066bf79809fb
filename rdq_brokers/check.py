"""``rdq-runner intake --check``: looks at both ends of a source, and takes no letter."""

from collections import Counter
from contextlib import closing

import orjson
import psycopg

from rdq_brokers import credentials, decoding, originals, parcels, store
from rdq_brokers.adapter import BATCH_LETTERS, Adapter, Finding, RegistryDown, Source
from rdq_brokers.sources import adapter_of
from rdq_runner.database import conninfo
from rdq_runner.database.functions import Functions
from rdq_runner.database.version import SchemaError


def findings(dsn: conninfo.Dsn, source: Source) -> list[Finding]:
    """Return what is wrong or unsafe, without credentials."""
    of_registry = _of_registry(source)
    of_broker = _of_broker(source, tries_letters=bool(source.registry) and not of_registry)
    found = [*of_broker, *of_registry, *_of_database(dsn, source)]
    return [Finding(credentials.without(source, f.text), f.is_fatal) for f in found]


def _of_broker(source: Source, *, tries_letters: bool) -> list[Finding]:
    try:
        with closing(adapter_of(source.broker)(source)) as adapter:
            found = adapter.check()
            if tries_letters and not any(finding.is_fatal for finding in found):
                found += _of_letters(source, adapter)
            return found
    except RegistryDown as error:
        return [Finding(str(error), is_fatal=True)]
    except Exception as error:
        where = " at ".join(filter(None, [source.broker, credentials.address(source)]))
        text = f"{where}: {type(error).__name__}: {credentials.described(source, error)}"
        return [Finding(text, is_fatal=True)]


def _of_letters(source: Source, adapter: Adapter) -> list[Finding]:
    """Decode the next letters, since what is once stored as bytes stays so."""
    records, read = decoding.records_of(source), originals.reader_of(adapter)
    assert records is not None
    with closing(records.registry):
        parcel = parcels.packed(source, adapter.peek(BATCH_LETTERS), records, read)
    reasons = Counter(each["summary"].get("undecoded") for each in orjson.loads(parcel.letters))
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


def _of_database(dsn: conninfo.Dsn, source: Source) -> list[Finding]:
    try:
        with conninfo.connect(dsn) as connection, connection.transaction(force_rollback=True):
            store.begin(rdq := Functions(connection), source)
            if warning := store.unapplied(rdq, source):
                return [Finding(warning)]
    except (psycopg.Error, SchemaError) as error:
        return [Finding(f"PostgreSQL: {store.reason(error)}", is_fatal=True)]
    return []
