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
from rdq_brokers.letters import MARKER, Failure, Header, Outgoing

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
# In the destination of a subject transform: the token that the n-th `*` of its source has matched.
_WILDCARD = re.compile(r"\$(\d+)|\{\{ *[Ww]ildcard *\( *(\d+) *\) *\}\}")

Json = dict[str, Any]
# By the name of each stream that copies another: its transforms, each with a "src" and a "dest".
Copies = Mapping[str, list[Json]]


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


def copies(name: str, streams: list[Json]) -> Copies:
    """Return the streams that mirror or source this one. A filter is a transform without "dest"."""
    found: dict[str, list[Json]] = {}
    for config in (stream["config"] for stream in streams):
        for link in filter(None, [config.get("mirror"), *(config.get("sources") or [])]):
            if link["name"] == name:
                transforms = link.get("subject_transforms") or [{"src": link.get("filter_subject")}]
                found.setdefault(config["name"], []).extend(transforms)
    return found


def route(
    outgoing: Outgoing,
    stream: Json,
    consumers: list[Json],
    copied: Copies,
    options: Mapping[str, Any],
) -> str:
    """Return the subject, if publishing to it reaches the consumer that failed and harms nobody."""
    name, subject = stream["name"], (outgoing.message.key or b"").decode(errors="replace")
    if not takes(stream.get("subjects") or [], subject):
        raise Unroutable(f"the stream {name} does not take the subject {subject}")
    # A letter has the subject under which its message was stored, and so is transformed already.
    if _transformed(stream.get("subject_transform") or {}, subject) not in (None, subject):
        raise Unroutable(f"the stream {name} would transform the subject {subject} again")
    links = copied.get(outgoing.origin or "")
    if links and subject not in (_transformed(link, subject) for link in links):
        raise Unroutable(f"the stream {outgoing.origin} would not copy {subject} as it is")
    if stream.get("max_msgs_per_subject") == 1 and not options["allow_compacted"]:
        raise Unroutable(
            f"the stream {name} keeps one message for each subject, so this one could replace"
            " a newer one: set allow_compacted = true to send it anyway"
        )
    readers, failed = {c["name"] for c in consumers if reads(c, subject)}, _failed(outgoing)
    if not readers:
        raise Unroutable(f"no consumer of the stream {name} reads {subject}")
    if not awaited(outgoing, consumers, subject):
        raise Unroutable(f"the consumer {failed} of the stream {name} does not read {subject}")
    others = readers - {failed}
    for copy, transforms in copied.items():
        if any(_transformed(transform, subject) for transform in transforms):
            others.add(f"the stream {copy}")
    if (republish := stream.get("republish")) and _transformed(republish, subject):
        others.add(f"the subscribers of {republish['dest']}")
    if others and not options["allow_fan_out"]:
        raise Unroutable(
            f"other consumers of {name} would get the message again ({', '.join(sorted(others))}):"
            " set allow_fan_out = true if they tolerate that"
        )
    return subject


def awaited(outgoing: Outgoing, consumers: list[Json], subject: str) -> list[Json]:
    """Return the consumers whose acknowledgement counts for a message with this subject.

    That is the one that failed. Others stand in for it only if the stream has none of its name.
    """
    same = [consumer for consumer in consumers if consumer["name"] == _failed(outgoing)]
    return [consumer for consumer in same or consumers if reads(consumer, subject)]


def _failed(outgoing: Outgoing) -> str:
    return outgoing.message.properties.decode(errors="replace")


def _transformed(transform: Json, subject: str) -> str | None:
    """Return what a transform makes of a subject, or None if it does not apply.

    Functions other than `wildcard` stay as they are written, so their result equals no subject.
    """
    source, tokens = transform.get("src") or ">", subject.split(".")
    if not takes([source], subject):
        return None
    pattern = source.split(".")
    stars = (token for token, wanted in zip(tokens, pattern, strict=False) if wanted == "*")
    values = {str(number): token for number, token in enumerate(stars, 1)}

    def filled(token: str) -> str:
        if found := _WILDCARD.fullmatch(token):
            return values.get(found[1] or found[2], token)
        return ".".join(tokens[len(pattern) - 1 :]) if token == ">" else token

    destination = transform.get("dest")
    return ".".join(map(filled, destination.split("."))) if destination else subject


def reads(consumer: Json, subject: str) -> bool:
    config = consumer["config"]
    return takes(config.get("filter_subjects") or [config.get("filter_subject") or ">"], subject)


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
