"""NATS JetStream, which has no dead-letter queue: it announces each message that a consumer gives
up. `from` is a stream that keeps these advisories, `return_to` names streams, and `client` has the
arguments of `nats.connect`.

The key is the subject, and the properties are the name of the consumer that failed. The JetStream
API is called directly, since nats-py reads headers into a dict, which loses repeats and bytes.
"""

import asyncio
import json
import math
import re
import time
from base64 import b64decode
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any, ClassVar, Self

from multidict import MultiDict
from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.errors import BadSubjectError, NoRespondersError, NoServersError

from rdq_brokers.adapter import (
    BATCH_BYTES,
    BATCH_LETTERS,
    TIMEOUT,
    Finding,
    NotSent,
    Option,
    Progress,
    Rejected,
    Source,
    Unconfirmed,
    Unroutable,
)
from rdq_brokers.letters import MARKER, Failure, Header, Letter, Message, Outgoing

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
PULL_SECONDS = 1.0

Json = dict[str, Any]


class Broker:
    OPTIONS: ClassVar[Mapping[str, Option]] = {
        "allow_fan_out": Option(bool, False),
        "allow_compacted": Option(bool, False),
    }

    def __init__(self, source: Source) -> None:
        self._source = source
        self._durable = "rdq-" + re.sub(r"[^\w-]", "_", source.name)
        self._reader: Json | None = None
        self._advisories: deque[Msg] = deque()
        self._arrived = asyncio.Event()
        self._calls: dict[asyncio.Future[Any], str] = {}
        self._kept: list[str] = []
        self._asked, self._pull_ends, self._extended_at = 0, -math.inf, -math.inf
        self._nats = Client()
        self._runner = asyncio.Runner()
        try:
            self._runner.run(self._connect())
        except BaseException:
            self.close()
            raise

    async def _connect(self) -> None:
        errors: list[Exception] = []

        async def on_error(error: Exception) -> None:
            for task, subject in self._calls.items():
                if f'publish to "{subject}"'.lower() in str(error).lower():
                    task.cancel()
            if not self._nats.is_connected:
                errors.append(error)

        async def on_close() -> None:
            for task in self._calls:
                task.cancel()

        async def on_message(message: Msg) -> None:
            # Only a status has no subject to acknowledge to. It ends the pull.
            self._asked = self._asked - 1 if message.reply else 0
            if message.reply:
                self._advisories.append(message)
                self._arrived.set()

        once = {"allow_reconnect": False, "max_reconnect_attempts": 1, "reconnect_time_wait": 0}
        options = {"name": self._durable, "connect_timeout": TIMEOUT, **self._source.client, **once}
        try:
            servers = self._source.url.split(",")
            await self._nats.connect(servers, error_cb=on_error, closed_cb=on_close, **options)
        except NoServersError:
            raise ConnectionError(f"no NATS server answers: {errors[-1]!r}") from None
        self._inbox = self._nats.new_inbox()
        await self._nats.subscribe(self._inbox, cb=on_message)

    def check(self) -> list[Finding]:
        name = self._source.from_
        if (stream := self._stream(name)) is None:
            subjects = " and ".join(f"{prefix}.>" for prefix in ADVISORIES.values())
            text = f"there is no stream {name}: create it, with the subjects {subjects}"
            return [Finding(text, is_fatal=True)]
        # A stream without subjects is fed by others, which may have any.
        self._kept = stream["config"].get("subjects") or [">"]
        findings = [Finding(text) for to in self._source.destinations for text in self._doubts(to)]
        if reader := self._api(f"CONSUMER.INFO.{name}.{self._durable}"):
            config = reader["config"]
            is_pull = config["ack_policy"] == "explicit" and "deliver_subject" not in config
            if not is_pull or config.get("max_deliver", -1) > 0:
                text = (
                    f"the consumer {self._durable} of {name} could lose letters: it must pull,"
                    " with explicit acknowledgements and without max_deliver"
                )
                findings.append(Finding(text, is_fatal=True))
        return findings

    def _doubts(self, name: str) -> Iterator[str]:
        if (stream := self._stream(name)) is None:
            yield f"there is no stream {name} to return messages to"
            return
        if (retention := stream["config"]["retention"]) != "limits":
            yield (
                f"the stream {name} has {retention} retention, so a message that a consumer"
                " terminates is deleted before rdq can fetch it"
            )
        for consumer in self._consumers(name):
            if missing := self._unheard(consumer):
                yield f"the stream {self._source.from_} does not keep {' or '.join(missing)}"

    def _unheard(self, consumer: Json) -> list[str]:
        """List the subjects of a consumer's advisories that do not reach the source."""
        tail = f".{consumer['stream_name']}.{consumer['name']}"
        return [head + tail for head in ADVISORIES.values() if not _takes(self._kept, head + tail)]

    def receive(self, wait: float) -> list[Letter]:
        self._reader = self._reader or self._open_reader()
        self._runner.run(self._pull(wait))
        letters: list[Letter] = []
        size = 0
        while self._advisories and len(letters) < BATCH_LETTERS and size < BATCH_BYTES:
            letters.append(letter := self._letter(self._advisories.popleft()))
            size += len(letter.message.body or b"") + len(_block(letter.message.headers))
        return letters

    def _open_reader(self) -> Json:
        """Find our durable consumer, whose settings are the user's to change, or create it."""
        stream = self._source.from_
        config = {"durable_name": self._durable, "ack_policy": "explicit"}
        reader = self._api(f"CONSUMER.INFO.{stream}.{self._durable}") or self._api(
            f"CONSUMER.DURABLE.CREATE.{stream}.{self._durable}", stream_name=stream, config=config
        )
        if reader is None:
            raise LookupError(f"there is no stream {stream}")
        return reader

    async def _pull(self, wait: float) -> None:
        if not self._advisories and (self._asked <= 0 or time.monotonic() > self._pull_ends):
            self._asked, self._pull_ends = BATCH_LETTERS, time.monotonic() + PULL_SECONDS
            request = {"batch": BATCH_LETTERS, "expires": int(PULL_SECONDS * 1e9)}
            subject = f"$JS.API.CONSUMER.MSG.NEXT.{self._source.from_}.{self._durable}"
            await self._nats.publish(subject, json.dumps(request).encode(), self._inbox)
        await self._await(self._nats.flush(int(TIMEOUT)))
        if not self._advisories:
            self._arrived.clear()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._arrived.wait(), wait)

    def _letter(self, advisory: Msg) -> Letter:
        # What is not an advisory is kept as it is, and so is one whose message is gone.
        meta = advisory.metadata
        letter = Letter(
            Message(advisory.data),
            position=str(meta.sequence.stream),
            time=meta.timestamp.timestamp(),
            receipt=advisory,
            failure=Failure("not_an_advisory", f"{advisory.subject} is not a failure of a message"),
            is_gone=True,
        )
        if (failure := _failure(advisory)) is None:
            return letter
        if (stored := self._stored(failure)) is None:
            failure.message = f"the message is no longer in the stream {failure.origin}"
            letter.failure = failure
            return letter
        failure.message = failure.message or stored["subject"]
        headers = _headers(b64decode(stored.get("hdrs", "")))
        return Letter(
            Message(
                body=b64decode(stored.get("data", "")),
                key=stored["subject"].encode(),
                headers=[header for header in headers if not DIRECTIVE.match(header[0])],
                properties=str(failure.group).encode(),
            ),
            # The message's place, not the advisory's: a server can announce one death twice.
            position=f"{failure.origin}.{failure.group}.{failure.offset}.{stored['time']}",
            receipt=advisory,
            readable=dict(headers),
            failure=failure,
        )

    def _stored(self, failure: Failure) -> Json | None:
        if (answer := self._api(f"STREAM.MSG.GET.{failure.origin}", seq=failure.offset)) is None:
            return None
        # Sequences start again in a new stream of the same name. Clocks differ within a cluster,
        # so the message's own time is only a reason to ask.
        if _seconds(answer["message"]["time"]) > (failed_at := failure.time or 0):
            stream = self._stream(str(failure.origin))
            if stream is None or _seconds(stream["created"]) > failed_at:
                return None
        return dict(answer["message"])

    def acknowledge(self, letters: Sequence[Letter]) -> None:
        self._runner.run(self._answer([letter.receipt for letter in letters], Msg.Ack.Ack))

    def keep_alive(self, held: Sequence[Letter]) -> None:
        advisories = []
        ack_wait = self._reader["config"]["ack_wait"] / 1e9 if self._reader else math.inf
        if time.monotonic() - self._extended_at >= ack_wait / 3:
            self._extended_at = time.monotonic()
            advisories = [*(letter.receipt for letter in held), *self._advisories]
        self._runner.run(self._answer(advisories, Msg.Ack.Progress))

    async def _answer(self, advisories: list[Msg], answer: bytes) -> None:
        for advisory in advisories:
            await self._nats.publish(advisory.reply, answer)
        await self._await(self._nats.flush(int(TIMEOUT)))

    def send(self, messages: Sequence[Outgoing]) -> list[NotSent | None]:
        names = {outgoing.destination for outgoing in messages}
        streams = {name: (self._stream(name), self._consumers(name)) for name in names}

        async def send_one(outgoing: Outgoing) -> NotSent | None:
            try:
                await self._publish(outgoing, *streams[outgoing.destination])
            except NotSent as error:
                return error
            return None

        async def send_all() -> list[NotSent | None]:
            return await asyncio.gather(*map(send_one, messages))

        return self._runner.run(send_all())

    async def _publish(
        self, outgoing: Outgoing, stream: Json | None, consumers: list[Json]
    ) -> None:
        if stream is None:
            raise Unroutable(f"there is no stream {outgoing.destination}")
        config, body = stream["config"], outgoing.message.body or b""
        subject = _route(outgoing.message, config, consumers, self._source.options)
        limit = min(n for n in (self._nats.max_payload, config.get("max_msg_size", 0)) if n > 0)
        headers = _outgoing_headers(outgoing, limit)
        try:
            call = self._nats.request(subject, body, TIMEOUT, headers=headers or None)
            refusal = json.loads((await self._await(call, subject)).data).get("error")
        except (BadSubjectError, PermissionError) as error:
            raise Unroutable(str(error)) from None
        except NoRespondersError:
            raise Rejected(f"the stream {outgoing.destination} is not available") from None
        except Exception as error:
            raise Unconfirmed(f"{outgoing.destination} did not confirm: {error!r}") from None
        if refusal:
            kind = Unroutable if refusal["code"] == 400 else Rejected
            raise kind(f"the stream {outgoing.destination} refuses: {refusal['description']}")

    def backlog(self) -> Progress:
        self._reader = self._open_reader()
        return self._progress(self._source.from_, [self._reader])

    def consumer(self, destination: str) -> Progress | None:
        heard = [c for c in self._consumers(destination) if not self._unheard(c)]
        return self._progress(destination, heard) if heard else None

    def _progress(self, name: str, consumers: list[Json]) -> Progress:
        """Compare the ack floors of consumers with the last messages that they have to read."""
        stream = self._stream(name)
        last = stream["state"]["last_seq"] if stream else 0
        lag, ends, floors = 0, {}, {}
        for consumer in consumers:
            lag += consumer["num_pending"] + consumer["num_ack_pending"]
            delivered = consumer["delivered"]["stream_seq"]
            ends[consumer["name"]] = last if consumer["num_pending"] else delivered
            # The floor stays below a message that ran out of deliveries, until a later one is
            # acknowledged. It also stays below those that a filter has left out.
            floor = (
                consumer["ack_floor"]["stream_seq"] if consumer["num_ack_pending"] else delivered
            )
            floors[consumer["name"]] = floor
        return Progress(lag, ends, floors)

    def close(self) -> None:
        with self._runner, suppress(Exception):
            self._runner.run(asyncio.wait_for(self._nats.close(), TIMEOUT))

    def _stream(self, name: str) -> Json | None:
        return self._api(f"STREAM.INFO.{name}") if NAME.fullmatch(name) else None

    def _consumers(self, stream: str) -> list[Json]:
        found: list[Json] = []
        while NAME.fullmatch(stream):
            page = self._api(f"CONSUMER.LIST.{stream}", offset=len(found)) or {}
            found += (consumers := page.get("consumers") or [])
            if page.get("missing"):
                raise ConnectionError(f"some consumers of {stream} do not answer")
            if not consumers or len(found) >= page["total"]:
                break
        return found

    def _api(self, subject: str, **request: Any) -> Json | None:
        """Call the JetStream API. None if there is no such stream, consumer or message."""
        data = json.dumps(request).encode() if request else b""
        subject = f"$JS.API.{subject}"
        call = self._await(self._nats.request(subject, data, TIMEOUT), subject)
        try:
            answer: Json = json.loads(self._runner.run(call).data)
        except (NoRespondersError, TimeoutError) as error:
            raise ConnectionError(f"JetStream does not answer {subject}: {error}") from None
        if (refusal := answer.get("error")) and refusal["code"] != 404:
            raise RuntimeError(f"JetStream refuses {subject}: {refusal['description']}")
        return None if refusal else answer

    async def _await(self, call: Any, subject: str = "") -> Any:
        """nats-py lets a call wait for its timeout after the server has denied it, or has gone."""
        task = asyncio.ensure_future(call)
        self._calls[task] = subject
        await asyncio.wait([task])
        del self._calls[task]
        if not task.cancelled():
            return task.result()
        if self._nats.is_closed:
            raise ConnectionError(f"the connection to NATS has closed: {self._nats.last_error}")
        raise PermissionError(f"the user may not publish to {subject}")


def _failure(advisory: Msg) -> Failure | None:
    with suppress(ValueError, LookupError, TypeError, AttributeError, RecursionError):
        event = json.loads(advisory.data)
        kind = event["type"].removeprefix("io.nats.jetstream.advisory.v1.")
        stream, consumer, sequence = event["stream"], event["consumer"], event["stream_seq"]
        is_named = NAME.fullmatch(stream) and NAME.fullmatch(consumer)
        is_ours = advisory.subject.endswith(f".{stream}.{consumer}") and kind in ADVISORIES
        if is_named and is_ours and type(sequence) is int and 0 < sequence < 2**63:
            reason, at = str(event.get("reason", "")) or None, _seconds(event["timestamp"])
            return Failure(kind, reason, origin=stream, group=consumer, offset=sequence, time=at)
    return None


def _route(
    message: Message, stream: Json, consumers: list[Json], options: Mapping[str, Any]
) -> str:
    """Return the subject, if publishing to it reaches the consumer that failed and harms nobody."""
    name, subject = stream["name"], (message.key or b"").decode(errors="replace")
    if not _takes(stream.get("subjects") or [], subject):
        raise Unroutable(f"the stream {name} does not take the subject {subject}")
    if stream.get("max_msgs_per_subject") == 1 and not options["allow_compacted"]:
        raise Unroutable(
            f"the stream {name} keeps one message for each subject, so this one could replace"
            " a newer one: set allow_compacted = true to send it anyway"
        )
    readers = {c["name"] for c in consumers if _takes(_filters(c["config"]), subject)}
    if not readers:
        raise Unroutable(f"no consumer of the stream {name} reads {subject}")
    others = readers - {message.properties.decode(errors="replace")}
    if others and not options["allow_fan_out"]:
        raise Unroutable(
            f"other consumers of {name} would get the message again ({', '.join(sorted(others))}):"
            " set allow_fan_out = true if they tolerate that"
        )
    return subject


def _filters(config: Json) -> list[str]:
    return config.get("filter_subjects") or [config.get("filter_subject") or ">"]


def _takes(patterns: list[str], subject: str) -> bool:
    wildcards = {"*": r"[^.]+", ">": ".+"}
    parts = ([wildcards.get(t) or re.escape(t) for t in pattern.split(".")] for pattern in patterns)
    return any(re.fullmatch(r"\.".join(tokens), subject) for tokens in parts)


def _headers(block: bytes) -> list[Header]:
    lines = (line.partition(b":") for line in block.split(b"\r\n")[1:] if line)
    return [
        (name.decode(errors="surrogateescape"), value.removeprefix(b" ") if colon else None)
        for name, colon, value in lines
    ]


def _block(headers: Sequence[Header]) -> bytes:
    lines = [b"%s: %s" % (n.encode(errors="surrogateescape"), v or b"") for n, v in headers]
    return b"\r\n".join([b"NATS/1.0", *lines, b"", b""]) if lines else b""


def _outgoing_headers(outgoing: Outgoing, limit: int) -> Any:
    """Add the marker if there is room. Too large a message would close the connection."""
    headers = [h for h in outgoing.message.headers if not DIRECTIVE.match(h[0])]
    for name, value in headers:
        if not HEADER_NAME.fullmatch(name) or value is None or b"\r\n" in value:
            raise Unroutable(f"NATS cannot carry the header {name[:100]!r}")
    marker, body = outgoing.marker.encode(), len(outgoing.message.body or b"")
    # The id is first, since older servers find a header by the first mention of its name.
    for chosen in ([("Nats-Msg-Id", marker), *headers, (MARKER, marker)], headers):
        if (size := len(_block(chosen))) <= min(MAX_HEADER_BYTES, limit - body):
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


def _seconds(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()
