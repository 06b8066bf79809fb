"""Redis Streams. A letter is an entry that a consumer of the group has held for too long.

Nothing is claimed: XCLAIM would take the entry from a consumer that is only slow, and reset its
idle time. So several intakes may read one entry, and the database knows it.

An entry has fields and no body. One field's value becomes the body, and None keeps its place.
"""

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from typing import Any, ClassVar, Final

import redis
from redis.backoff import NoBackoff
from redis.exceptions import OutOfMemoryError, ReadOnlyError, ResponseError
from redis.retry import Retry

from rdq_brokers.adapter import (
    BATCH_BYTES,
    BATCH_LETTERS,
    TIMEOUT,
    Finding,
    NotSent,
    Option,
    Progress,
    Rejected,
    Sighting,
    Source,
    Unread,
    Unroutable,
    before_sending,
)
from rdq_brokers.letters import MARKER, Failure, Header, Letter, Message, Outgoing

# Entries are fetched a few at a time, since their sizes are not known before.
_FETCH: Final = 10
# Redis cannot count idle entries, only list them.
_MOST_LAG: Final = 10_000
# The count of deliveries by which XNACK FATAL says that an entry will never succeed.
_FATAL: Final = 2**63 - 1


class Broker:
    IS_LOG: ClassVar[bool] = True
    OPTIONS: ClassVar[Mapping[str, Option]] = {
        "group": Option(str, is_required=True),
        # No default is safe: it must exceed the longest time that a consumer works on an entry.
        "idle": Option(timedelta, is_required=True),
        "body_field": Option(str),
        "allow_fan_out": Option(bool, False),
    }

    def __init__(self, source: Source) -> None:
        self._source = source
        self._stream, self._group = source.from_, source.options["group"]
        self._idle_ms = source.options["idle"] // timedelta(milliseconds=1)
        self._last_held: bytes | None = None
        self._released: dict[tuple[bytes, int], float] = {}
        settings = {"socket_timeout": TIMEOUT, "socket_connect_timeout": TIMEOUT, **source.client}
        # A repeated pipeline would send its messages twice.
        settings |= {"retry": Retry(NoBackoff(), 0), "protocol": 2, "decode_responses": False}
        self._redis: Any = redis.Redis.from_url(source.url, **settings)
        # Replies stay lists. As a dict, an entry would lose its repeated fields.
        self._redis.response_callbacks.clear()
        self._call("PING")

    def check(self) -> list[Finding]:
        stream, group = self._stream, self._group
        if self._idle_ms <= 0:
            return [Finding("with an idle time of 0, running work would be taken", is_fatal=True)]
        if (groups := self._groups(stream)) is None:
            return [Finding(f"there is no stream {stream}", is_fatal=True)]
        if group not in groups:
            return [Finding(f"the stream {stream} has no group {group}", is_fatal=True)]
        texts = [self._refusal(name) for name in self._source.destinations]
        if self._source.return_to and stream not in self._source.return_to:
            texts.append(f"return_to does not name {stream}, so no letter can be sent back")
        with suppress(ResponseError):  # INFO may be forbidden or renamed
            if self._source.return_to and b"aof_enabled:0" in self._call("INFO", "persistence"):
                texts.append("appendonly is off, so a crash of Redis can lose a returned message")
        return [Finding(text) for text in texts if text]

    def peek(self, count: int) -> list[Letter]:
        return self.receive(0)

    def receive(self, wait: float) -> list[Letter]:
        pending = self._idle(BATCH_LETTERS, after=self._last_held)
        if not pending:
            time.sleep(wait)
        letters: list[Letter] = []
        size = 0
        while len(letters) < len(pending) and size < BATCH_BYTES:
            some = pending[len(letters) : len(letters) + _FETCH]
            pipeline = self._redis.pipeline(transaction=False)
            for entry_id, *_ in some:
                pipeline.execute_command("XRANGE", self._stream, entry_id, entry_id)
            for (entry_id, _, idle_ms, _), found in zip(some, pipeline.execute(), strict=True):
                if size < BATCH_BYTES:
                    fields = found[0][1] if found else None
                    letters.append(self._letter(entry_id, idle_ms, fields))
                    size += sum(map(len, fields or ()))
                    self._last_held = entry_id
        return letters

    def acknowledge(self, letters: Sequence[Letter]) -> None:
        self._call("XACK", self._stream, self._group, *(letter.receipt for letter in letters))
        if letters[-1].receipt == self._last_held:
            self._last_held = None

    def keep_alive(self, held: Sequence[Letter]) -> None:
        self._call("PING")

    def send(self, messages: Sequence[Outgoing]) -> list[NotSent | None]:
        with before_sending():
            refusals = {name: self._refusal(name) for name in {m.destination for m in messages}}
        pipeline = self._redis.pipeline(transaction=False)
        for outgoing in messages:
            if not refusals[outgoing.destination]:
                fields = [*_fields(outgoing.message), MARKER, outgoing.marker]
                pipeline.execute_command("XADD", outgoing.destination, "NOMKSTREAM", "*", *fields)
        replies = iter(pipeline.execute(raise_on_error=False))
        return [
            Unroutable(refusal)
            if (refusal := refusals[m.destination])
            else _result(m, next(replies))
            for m in messages
        ]

    def backlog(self) -> Progress:
        return Progress(len(self._idle(_MOST_LAG)))

    def consumer(self, destination: str) -> Progress | None:
        """An entry that fails stays pending until it is taken in, so no idle time is too long."""
        newest = self._call("XREVRANGE", destination, "+", "-", "COUNT", 1)
        group = (self._groups(destination) or {}).get(self._group)
        if not (group and group[b"consumers"]):
            return None
        end = _number(newest[0][0]) if newest else 0
        done = _number(group[b"last-delivered-id"])
        if oldest := self._call("XPENDING", destination, self._group)[1]:
            done = min(done, _number(oldest) - 1)
        return Progress(int(done < end), {destination: end}, {destination: done})

    def locate(self, destination: str, messages: Sequence[Unread]) -> list[Sighting]:
        if self._group not in (groups := self._groups(destination) or {}):
            return [Sighting(is_passed=False, is_kept=False)] * len(messages)
        delivered = _number(groups[self._group][b"last-delivered-id"])
        oldest = self._call("XRANGE", destination, "-", "+", "COUNT", 1)

        def sighting(entry: bytes) -> Sighting:
            if oldest and _number(entry) >= max(delivered + 1, _number(oldest[0][0])):
                return Sighting(is_passed=False, is_kept=True)
            # In this order, whatever the consumer does meanwhile makes no entry look dropped.
            is_there = bool(self._call("XRANGE", destination, entry, entry))
            group = {} if is_there else (self._groups(destination) or {})[self._group]
            was_given = is_there or _number(entry) <= _number(group[b"last-delivered-id"])
            is_passed = was_given and not self._call(
                "XPENDING", destination, self._group, entry, entry, 1
            )
            return Sighting(is_passed, is_there or (was_given and self._is_deleted(entry)))

        return [sighting(message.locator["entry"].encode()) for message in messages]

    def _is_deleted(self, entry: bytes) -> bool:
        """Tell XDEL, with which consumers tidy up, from trimming. Redis 7 notes only the first."""
        reply = self._call("XINFO", "STREAM", self._stream)
        stream = dict(zip(reply[::2], reply[1::2], strict=True))
        return _number(entry) <= _number(stream.get(b"max-deleted-entry-id", b"0-0"))

    def close(self) -> None:
        self._redis.close()

    def _call(self, *words: object) -> Any:
        return self._redis.execute_command(*words)

    def _idle(self, count: int, after: bytes | None = None) -> list[Any]:
        found: list[Any] = []
        now, released, is_from_start = time.monotonic(), {}, after is None
        while len(found) < count:
            span = (b"(" + after if after else "-", "+", count)
            page = self._call("XPENDING", self._stream, self._group, "IDLE", self._idle_ms, *span)
            for entry, consumer, idle_ms, deliveries in page:
                # What XNACK has handed back counts as idle for ever, so it is timed here.
                if not consumer and deliveries != _FATAL:
                    since = released[entry, deliveries] = self._released.get(
                        (entry, deliveries), now
                    )
                    if (now - since) * 1000 < self._idle_ms:
                        continue
                found.append((entry, consumer, idle_ms if consumer else 0, deliveries))
            if len(page) < count:
                if is_from_start:
                    self._released.clear()
                break
            after = page[-1][0]
        self._released |= released
        return found[:count]

    def _groups(self, stream: str) -> dict[str, dict[bytes, Any]] | None:
        if self._call("TYPE", stream) != b"stream":
            return None
        replies = self._call("XINFO", "GROUPS", stream)
        groups = [dict(zip(reply[::2], reply[1::2], strict=True)) for reply in replies]
        return {group[b"name"].decode(errors="replace"): group for group in groups}

    def _refusal(self, destination: str) -> str | None:
        if (groups := self._groups(destination)) is None:
            return f"there is no stream {destination}"
        if destination != self._stream:
            return f"rdq would see no failure in {destination}: return_to must be {self._stream}"
        others = sorted(groups.keys() - {self._group})
        if others and not self._source.options["allow_fan_out"]:
            return (
                f"other groups of {destination} would get a returned message again"
                f" ({', '.join(others)}); set allow_fan_out = true if that does no harm"
            )
        return None

    def _letter(self, entry_id: bytes, idle_ms: int, fields: list[bytes] | None) -> Letter:
        failure = Failure(
            type="unacknowledged",
            message=f"the group {self._group} has not acknowledged the entry",
            origin=self._stream,
            group=self._group,
            offset=entry_id.decode(),
            time=time.time() - idle_ms / 1000,
        )
        message = _message(fields or [], self._source.options["body_field"])
        position = f"{self._group} {entry_id.decode()}"
        return Letter(
            message,
            position,
            receipt=entry_id,
            failure=failure,
            is_recorded=True,
            is_gone=fields is None,
            locator={"entry": entry_id.decode()},
            keeps_marker=True,
        )


def _message(fields: list[bytes], body_field: str | None) -> Message:
    names, values = [name.decode(errors="surrogateescape") for name in fields[::2]], fields[1::2]
    headers: list[Header] = list(zip(names, values, strict=True))
    places = [place for place, name in enumerate(names) if name != MARKER]
    if not places:
        return Message(None, headers=headers)
    place = max(places, key=lambda place: (names[place] == body_field, len(values[place])))
    headers[place] = (names[place], None)
    return Message(values[place], headers=headers)


def _fields(message: Message) -> list[bytes]:
    return [
        part
        for name, value in message.headers
        for part in (
            name.encode(errors="surrogateescape"),
            message.body if value is None else value,
        )
        if part is not None
    ]


def _result(outgoing: Outgoing, reply: object) -> NotSent | None:
    if isinstance(reply, OutOfMemoryError | ReadOnlyError):
        return Rejected(str(reply))
    if isinstance(reply, ResponseError):
        is_lasting = isinstance(reply, redis.exceptions.NoPermissionError)
        return (Unroutable if is_lasting else Rejected)(type(reply).__name__)
    if not isinstance(reply, bytes):
        return Unroutable("the stream has been deleted")
    entry = reply.decode()
    outgoing.locator = {"entry": entry, "awaits": f"its group to acknowledge the entry {entry}"}
    return None


def _number(entry_id: bytes) -> int:
    milliseconds, _, sequence = entry_id.partition(b"-")
    return int(milliseconds) << 64 | int(sequence)
