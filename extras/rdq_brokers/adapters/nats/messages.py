"""Reads advisories and headers, and decides whether and how a message may be published."""

import json
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, Self

from multidict import MultiDict
from nats.aio.msg import Msg

from rdq_brokers.adapter import (
    Unroutable,
)
from rdq_brokers.letters import MARKER, Failure, Header, Message, Outgoing

ADVISORIES = {
    "max_deliver": "$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES",
    "terminated": "$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED",
}
NAME = re.compile(r"[^\s.*>/\\]{1,255}")  # of a stream or a consumer
HEADER_NAME = re.compile(r"[!#$%&'*+\-.^_`|~0-9A-Za-z]+")
# Orders to the server, for the first publication. Repeated, they would drop or refuse the message,
# or, like Nats-Rollup, delete others.
DIRECTIVE = re.compile(r"Nats-(?!TTL$)")
MAX_HEADER_BYTES = 65_535

Json = dict[str, Any]


def failure_of(advisory: Msg) -> Failure | None:
    with suppress(ValueError, LookupError, TypeError, AttributeError, RecursionError):
        event = json.loads(advisory.data)
        kind = event["type"].removeprefix("io.nats.jetstream.advisory.v1.")
        stream, consumer, sequence = event["stream"], event["consumer"], event["stream_seq"]
        is_named = NAME.fullmatch(stream) and NAME.fullmatch(consumer)
        is_ours = advisory.subject.endswith(f".{stream}.{consumer}") and kind in ADVISORIES
        if is_named and is_ours and type(sequence) is int and 0 < sequence < 2**63:
            reason, at = str(event.get("reason", "")) or None, seconds(event["timestamp"])
            return Failure(kind, reason, origin=stream, group=consumer, offset=sequence, time=at)
    return None


def copies(name: str, streams: list[Json]) -> dict[str, list[str]]:
    """Return the streams that mirror or source this one, each with the subjects that it takes."""
    found: dict[str, list[str]] = {}
    for config in (stream["config"] for stream in streams):
        for link in filter(None, [config.get("mirror"), *(config.get("sources") or [])]):
            if link["name"] == name:
                found.setdefault(f"the stream {config['name']}", []).extend(_filters(link))
    return found


def route(
    message: Message,
    stream: Json,
    consumers: list[Json],
    copied: Mapping[str, list[str]],
    options: Mapping[str, Any],
) -> str:
    """Return the subject, if publishing to it reaches the consumer that failed and harms nobody."""
    name, subject = stream["name"], (message.key or b"").decode(errors="replace")
    if not takes(stream.get("subjects") or [], subject):
        raise Unroutable(f"the stream {name} does not take the subject {subject}")
    if stream.get("max_msgs_per_subject") == 1 and not options["allow_compacted"]:
        raise Unroutable(
            f"the stream {name} keeps one message for each subject, so this one could replace"
            " a newer one: set allow_compacted = true to send it anyway"
        )
    readers = {c["name"] for c in consumers if reads(c, subject)}
    if not readers:
        raise Unroutable(f"no consumer of the stream {name} reads {subject}")
    others = readers - {message.properties.decode(errors="replace")}
    others |= {copy for copy, subjects in copied.items() if takes(subjects, subject)}
    if others and not options["allow_fan_out"]:
        raise Unroutable(
            f"other consumers of {name} would get the message again ({', '.join(sorted(others))}):"
            " set allow_fan_out = true if they tolerate that"
        )
    return subject


def reads(consumer: Json, subject: str) -> bool:
    return takes(_filters(consumer["config"]), subject)


def _filters(config: Json) -> list[str]:
    return config.get("filter_subjects") or [config.get("filter_subject") or ">"]


def takes(patterns: list[str], subject: str) -> bool:
    wildcards = {"*": r"[^.]+", ">": ".+"}
    parts = ([wildcards.get(t) or re.escape(t) for t in pattern.split(".")] for pattern in patterns)
    return any(re.fullmatch(r"\.".join(tokens), subject) for tokens in parts)


def headers_of(block: bytes) -> list[Header]:
    lines = (line.partition(b":") for line in block.split(b"\r\n")[1:] if line)
    return [
        (name.decode(errors="surrogateescape"), value.removeprefix(b" ") if colon else None)
        for name, colon, value in lines
    ]


def block_of(headers: Sequence[Header]) -> bytes:
    lines = [b"%s: %s" % (n.encode(errors="surrogateescape"), v or b"") for n, v in headers]
    return b"\r\n".join([b"NATS/1.0", *lines, b"", b""]) if lines else b""


def outgoing_headers(outgoing: Outgoing, limit: int) -> Any:
    """Add the marker if there is room. Too large a message would close the connection."""
    headers = [h for h in outgoing.message.headers if not DIRECTIVE.match(h[0])]
    for name, value in headers:
        if not HEADER_NAME.fullmatch(name) or value is None or b"\r\n" in value:
            raise Unroutable(f"NATS cannot carry the header {name[:100]!r}")
    marker, body = outgoing.marker.encode(), len(outgoing.message.body or b"")
    # The id is first, since older servers find a header by the first mention of its name.
    for chosen in ([("Nats-Msg-Id", marker), *headers, (MARKER, marker)], headers):
        if (size := len(block_of(chosen))) <= min(MAX_HEADER_BYTES, limit - body):
            texts = ((n, (v or b"").decode(errors="surrogateescape")) for n, v in chosen)
            return MultiDict((name, _Verbatim(text)) for name, text in texts)
    raise Unroutable(
        f"the message has {size + body} bytes, and {outgoing.destination} takes {limit}"
    )


class _Verbatim(str):
    """A header's value, which nats-py would otherwise trim, and refuse unless it is UTF-8."""

    def strip(self, *_: object) -> Self:
        return self

    def translate(self, *_: object) -> Self:
        return self

    def encode(self, *_: object, **__: object) -> bytes:
        return super().encode(errors="surrogateescape")


def seconds(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()
