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
from contextlib import ExitStack, suppress
from typing import Any, ClassVar

from nats.aio.msg import Msg
from nats.errors import BadSubjectError, NoRespondersError

from rdq_brokers.adapter import (
    BATCH_BYTES,
    BATCH_LETTERS,
    TIMEOUT,
    Finding,
    Misrouted,
    NotSent,
    Option,
    Progress,
    Rejected,
    Sighting,
    Source,
    Unconfirmed,
    Unread,
    Unroutable,
    before_sending,
)
from rdq_brokers.adapters.nats.acks import Acks, Delivery
from rdq_brokers.adapters.nats.connection import Connection
from rdq_brokers.adapters.nats.messages import (
    ADVISORIES,
    DIRECTIVE,
    Copies,
    Json,
    awaited,
    block_of,
    copies,
    failure_of,
    headers_of,
    outgoing_headers,
    route,
    seconds,
    takes,
)
from rdq_brokers.letters import Failure, Letter, Message, Outgoing

PULL_SECONDS = 1.0


class Broker:
    IS_LOG: ClassVar[bool] = True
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
        self._looking = asyncio.Lock()
        self._kept: list[str] = []
        self._asked, self._pull_ends, self._extended_at = 0, -math.inf, -math.inf
        self._nats = Connection(source)
        self._inbox = self._nats.client.new_inbox()
        self._acks = {name: Acks(self._nats, name) for name in source.destinations}

    async def _on_message(self, message: Msg) -> None:
        # Only a status has no subject to acknowledge to. It ends the pull.
        self._asked = self._asked - 1 if message.reply else 0
        if message.reply:
            self._advisories.append(message)
            self._arrived.set()

    def check(self) -> list[Finding]:
        name = self._source.from_
        if (stream := self._nats.stream(name)) is None:
            subjects = " and ".join(f"{prefix}.>" for prefix in ADVISORIES.values())
            text = f"there is no stream {name}: create it, with the subjects {subjects}"
            return [Finding(text, is_fatal=True)]
        # A stream without subjects is fed by others, which may have any.
        self._kept = stream["config"].get("subjects") or [">"]
        findings = [Finding(text) for to in self._source.destinations for text in self._doubts(to)]
        if reader := self._nats.api(f"CONSUMER.INFO.{name}.{self._durable}"):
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
        if (stream := self._nats.stream(name)) is None:
            yield f"there is no stream {name} to return messages to"
            return
        if (retention := stream["config"]["retention"]) != "limits":
            yield (
                f"the stream {name} has {retention} retention, so a message that a consumer"
                " terminates is deleted before rdq can fetch it"
            )
        if (copied := self._copies(name)) is None:
            yield f"the user may not list streams, so rdq cannot see whether others copy {name}"
        elif copied and not self._source.options["allow_fan_out"]:
            names = " or ".join(copied)
            yield f"what the stream {names} copies from {name} is not sent without allow_fan_out"
        if stream["config"].get("republish") and not self._source.options["allow_fan_out"]:
            yield f"what the stream {name} republishes is not sent without allow_fan_out"
        if stream["config"].get("subject_transform"):
            yield f"a message is not sent if the stream {name} would transform its subject again"
        for consumer in self._nats.consumers(name):
            if missing := self._unheard(consumer):
                yield f"the stream {self._source.from_} does not keep {' or '.join(missing)}"

    def _copies(self, name: str) -> Copies | None:
        with suppress(PermissionError):
            return copies(name, self._nats.streams())
        return None

    def _unheard(self, consumer: Json) -> list[str]:
        """List the subjects of a consumer's advisories that do not reach the source."""
        tail = f".{consumer['stream_name']}.{consumer['name']}"
        return [head + tail for head in ADVISORIES.values() if not takes(self._kept, head + tail)]

    def peek(self, count: int) -> list[Letter]:
        letters = self.receive(PULL_SECONDS)
        self._nats.run(asyncio.sleep(PULL_SECONDS))  # or the open pull would get them again
        letters += [self._letter(advisory) for advisory in self._advisories]
        self._nats.run(self._answer([letter.receipt for letter in letters], Msg.Ack.Nak))
        return letters

    def receive(self, wait: float) -> list[Letter]:
        self._reader = self._reader or self._open_reader()
        self._nats.run(self._pull(wait))
        letters: list[Letter] = []
        size = 0
        while self._advisories and len(letters) < BATCH_LETTERS and size < BATCH_BYTES:
            letters.append(letter := self._letter(self._advisories.popleft()))
            size += len(letter.message.body or b"") + len(block_of(letter.message.headers))
        return letters

    def _open_reader(self) -> Json:
        """Find our durable consumer, whose settings are the user's to change, or create it."""
        stream = self._source.from_
        config = {"durable_name": self._durable, "ack_policy": "explicit"}
        reader = self._nats.api(f"CONSUMER.INFO.{stream}.{self._durable}") or self._nats.api(
            f"CONSUMER.DURABLE.CREATE.{stream}.{self._durable}", stream_name=stream, config=config
        )
        if reader is None:
            raise LookupError(f"there is no stream {stream}")
        return reader

    async def _pull(self, wait: float) -> None:
        if self._pull_ends == -math.inf:
            await self._nats.client.subscribe(self._inbox, cb=self._on_message)
        if not self._advisories and (self._asked <= 0 or time.monotonic() > self._pull_ends):
            self._asked, self._pull_ends = BATCH_LETTERS, time.monotonic() + PULL_SECONDS
            request = {"batch": BATCH_LETTERS, "expires": int(PULL_SECONDS * 1e9)}
            subject = f"$JS.API.CONSUMER.MSG.NEXT.{self._source.from_}.{self._durable}"
            await self._nats.client.publish(subject, json.dumps(request).encode(), self._inbox)
        await self._nats.flush()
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
            failure=Failure("not_an_advisory"),
            is_gone=True,
            keeps_marker=True,
        )
        if (failure := failure_of(advisory)) is None:
            return letter
        if (stored := self._stored(failure)) is None:
            letter.failure, letter.locator = failure, {"sequence": failure.offset}
            return letter
        failure.message = failure.message or stored["subject"]
        headers = headers_of(b64decode(stored.get("hdrs", "")))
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
            is_recorded=True,
            summary={"subject": stored["subject"]},
            keeps_marker=True,
        )

    def _stored(self, failure: Failure) -> Json | None:
        answer = self._nats.api(f"STREAM.MSG.GET.{failure.origin}", seq=failure.offset)
        if answer is None:
            return None
        # Sequences start again in a new stream of the same name. Clocks differ within a cluster,
        # so the message's own time is only a reason to ask.
        if seconds(answer["message"]["time"]) > (failed_at := failure.time or 0):
            stream = self._nats.stream(str(failure.origin))
            if stream is None or seconds(stream["created"]) > failed_at:
                return None
        return dict(answer["message"])

    def acknowledge(self, letters: Sequence[Letter]) -> None:
        self._nats.run(self._answer([letter.receipt for letter in letters], Msg.Ack.Ack))

    def keep_alive(self, held: Sequence[Letter]) -> None:
        advisories = []
        ack_wait = self._reader["config"]["ack_wait"] / 1e9 if self._reader else math.inf
        if time.monotonic() - self._extended_at >= ack_wait / 3:
            self._extended_at = time.monotonic()
            advisories = [*(letter.receipt for letter in held), *self._advisories]
        self._nats.run(self._answer(advisories, Msg.Ack.Progress))

    async def _answer(self, advisories: list[Msg], answer: bytes) -> None:
        for advisory in advisories:
            await self._nats.client.publish(advisory.reply, answer)
        await self._nats.flush()

    def send(self, messages: Sequence[Outgoing]) -> list[NotSent | None]:
        names = {outgoing.destination for outgoing in messages}
        with before_sending():
            streams = {
                name: (
                    self._nats.stream(name),
                    self._nats.consumers(name),
                    self._copies(name) or {},
                )
                for name in names
            }

        async def send_one(outgoing: Outgoing) -> NotSent | None:
            try:
                await self._publish(outgoing, *streams[outgoing.destination])
            except NotSent as error:
                return error
            return None

        async def send_all() -> list[NotSent | None]:
            return await asyncio.gather(*map(send_one, messages))

        with ExitStack() as stack:
            for name in names:
                if streams[name][0]:
                    stack.enter_context(self._acks[name].sending())
            results = self._nats.run(send_all())
            for outgoing in messages:
                if outgoing.locator:
                    self._acks[outgoing.destination].expect(_deliveries(outgoing.locator))
        return results

    async def _publish(
        self,
        outgoing: Outgoing,
        stream: Json | None,
        consumers: list[Json],
        copied: Copies,
    ) -> None:
        if stream is None:
            raise Unroutable(f"there is no stream {outgoing.destination}")
        config, body = stream["config"], outgoing.message.body or b""
        subject = route(outgoing, config, consumers, copied, self._source.options)
        limits = self._nats.client.max_payload, config.get("max_msg_size", 0)
        headers = outgoing_headers(outgoing, min(limit for limit in limits if limit > 0))
        try:
            call = self._nats.client.request(subject, body, TIMEOUT, headers=headers or None)
            answer = json.loads((await self._nats.answer(call, subject)).data)
        except (BadSubjectError, PermissionError) as error:
            raise Unroutable(str(error)) from None
        except NoRespondersError:
            raise Rejected(f"the stream {outgoing.destination} is not available") from None
        except Exception as error:
            raise Unconfirmed(f"{outgoing.destination} did not confirm: {error!r}") from None
        if refusal := answer.get("error"):
            kind = Unroutable if refusal["code"] == 400 else Rejected
            raise kind(f"the stream {outgoing.destination} refuses: {refusal['description']}")
        # No client can see the mappings of an account, so look where the message has landed.
        if answer["stream"] != outgoing.destination:
            raise Misrouted(f"NATS has put {subject} into the stream {answer['stream']}")
        landed = await self._subject_at(outgoing.destination, answer["seq"]) or subject
        if not (readers := awaited(outgoing, consumers, landed)):
            raise Misrouted(f"NATS has turned {subject} into {landed}, which its consumer ignores")
        counts = {reader["name"]: reader["delivered"]["consumer_seq"] for reader in readers}
        outgoing.locator = {
            "sequence": answer["seq"],
            "deliveries": counts,
            "has_ttl": "Nats-TTL" in headers,
            "awaits": f"{', '.join(counts)} to acknowledge the sequence {answer['seq']}",
        }

    async def _subject_at(self, stream: str, sequence: int) -> str | None:
        # One at a time: each answer has the body, and NATS drops a client that falls behind.
        async with self._looking:
            with suppress(PermissionError):
                if answer := await self._nats.ask(f"STREAM.MSG.GET.{stream}", seq=sequence):
                    return str(answer["message"]["subject"])
        return None

    def backlog(self) -> Progress:
        self._reader = self._open_reader()
        return self._progress(self._source.from_, [self._reader])

    def consumer(self, destination: str) -> Progress | None:
        self._acks[destination].rest()
        heard = [c for c in self._nats.consumers(destination) if not self._unheard(c)]
        return self._progress(destination, heard) if heard else None

    def locate(self, destination: str, messages: Sequence[Unread]) -> list[Sighting]:
        if (stream := self._nats.stream(destination)) is None:
            return [Sighting(is_passed=True, is_kept=False)] * len(messages)
        config, state, acks = stream["config"], stream["state"], self._acks[destination]
        acks.expect(delivery for m in messages for delivery in _deliveries(m.locator))
        heard = [c for c in self._nats.consumers(destination) if not self._unheard(c)]
        progress = self._progress(destination, heard)
        deliveries = {c["name"]: c["delivered"]["consumer_seq"] for c in heard}
        if config["retention"] == "limits":
            # A removal since the first look has moved the floors too, and would pass for a read.
            if (stream := self._nats.stream(destination)) is None:
                return [Sighting(is_passed=True, is_kept=False)] * len(messages)
            state = stream["state"]

        def sighting(locator: Mapping[str, Any], age: float) -> Sighting:
            sequence = locator["sequence"]
            if all(delivery in acks for delivery in _deliveries(locator)):
                return Sighting(is_passed=True, is_kept=True)
            # The floor also moves past what the stream removes, but then nothing is delivered.
            is_passed = all(
                progress.acknowledged.get(name, 0) >= sequence
                and deliveries[name] not in (0, before)
                for name, before in locator["deliveries"].items()
            )
            is_within = state["first_seq"] <= sequence <= state["last_seq"]
            if config["retention"] != "limits":  # such a stream removes what is acknowledged
                may_expire = locator["has_ttl"] or 0 < config["max_age"] / 1e9 <= age + PULL_SECONDS
                return Sighting(is_passed, not may_expire if is_passed else is_within)
            # Nats-TTL and the limit for a subject remove messages from the middle.
            if is_within and state.get("num_deleted") and (is_passed or not progress.lag):
                is_within = bool(self._nats.api(f"STREAM.MSG.GET.{destination}", seq=sequence))
            return Sighting(is_passed, is_within)

        return [sighting(*message) for message in messages]

    def _progress(self, name: str, consumers: list[Json]) -> Progress:
        """Compare the ack floors of consumers with the last messages that they have to read."""
        stream = self._nats.stream(name)
        last = stream["state"]["last_seq"] if stream else 0
        lag, ends, floors = 0, {}, {}
        for consumer in consumers:
            waiting, held = consumer["num_pending"], consumer["num_ack_pending"]
            lag += waiting + held
            delivered = consumer["delivered"]["stream_seq"]
            ends[consumer["name"]] = last if waiting else delivered
            # The floor may stay below a message that ran out of deliveries, or that a filter has
            # left out. If the consumer holds none, it is done with all that it was given.
            floors[consumer["name"]] = consumer["ack_floor"]["stream_seq"] if held else delivered
        return Progress(lag, ends, floors)

    def close(self) -> None:
        self._nats.close()


def _deliveries(locator: Mapping[str, Any]) -> list[Delivery]:
    return [(consumer, locator["sequence"]) for consumer in locator["deliveries"]]
