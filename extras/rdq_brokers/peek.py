"""``rdq-runner intake --peek``: shows how the next letters would be read, and takes none."""

from collections.abc import Iterator
from contextlib import closing
from typing import Final

import orjson

from rdq_admin.operations.parsing.payloads import unframed
from rdq_admin.operations.wording import origins
from rdq_brokers import decoding, originals, parcels
from rdq_brokers.adapter import Source, Unsafe
from rdq_brokers.sources import adapter_of

_CHARACTERS: Final = 300


def lines(source: Source, count: int) -> Iterator[str]:
    """Yield a paragraph for each letter. Raises whatever the broker's client does."""
    with closing(adapter_of(source.broker)(source)) as adapter:
        if fatal := [finding.text for finding in adapter.check() if finding.is_fatal]:
            raise Unsafe("; ".join(fatal))
        found = adapter.peek(count)[:count]
        records, read = decoding.records_of(source), originals.reader_of(adapter)
        letters, payloads, stored = parcels.packed(source, found, records, read)
    for letter, payload, origin in zip(orjson.loads(letters), payloads, stored, strict=True):
        error, summary = letter["error"], letter["summary"]
        facts = [
            ("error type", error["type"]),
            ("message", error.get("message", "none found; name it in `fields`")),
            ("stack", "stack" in error and f"{len(error['stack'].splitlines())} lines"),
            ("goes back to", letter["destination"] or f"nowhere; it is from {letter['consumer']}"),
            *(
                (name, summary.get(name))
                for name in ("partition", "record", "guessed", "schema_id", "schema", "undecoded")
            ),
            *origins.described(origin),
            ("payload", unframed(payload)[: 4 * _CHARACTERS].decode(errors="backslashreplace")),
        ]
        yield f"{source.name}: {summary.get('position', 'a letter')}"
        yield from (f"  {name:<14} {value[:_CHARACTERS]}" for name, value in facts if value)
    removes = source.broker in ("rabbitmq", "sqs")
    warning = f" The intake will empty {source.from_}: rdq then has the only copy." * removes
    yield f"{source.name}: {len(payloads)} shown, none taken.{warning}"
