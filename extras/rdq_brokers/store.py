"""A source's calls of the database. A thread of their own makes them.

So the source's thread can keep its broker's connection alive while PostgreSQL is down or silent,
and can read the next batch during a commit.
"""

import logging
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta
from enum import StrEnum
from typing import Final
from uuid import UUID

import psycopg
from psycopg.types.json import Jsonb

from rdq_brokers.adapter import BATCH_BYTES, BATCH_LETTERS, NotSent, Sighting, Source, Unread
from rdq_brokers.letters import LeftOut, Outgoing
from rdq_brokers.parcels import Parcel
from rdq_runner.database.configuration_errors import needs, remedy
from rdq_runner.database.functions import Functions
from rdq_runner.database.rows import Claim
from rdq_runner.database.sessions import Database, Session, is_outage
from rdq_runner.database.version import SchemaError, check_schema
from rdq_runner.text import storable
from rdq_runner.text.logs import LogThrottle, log
from rdq_runner.text.storable import Json

Trip = tuple[UUID, int]  # a task and the number of its attempt
Cursor = tuple[datetime, UUID]  # when a dead letter died, and its task

SEEN_SECONDS: Final = 5.0
REFUSED_SECONDS: Final = 1.0
RENEW_SECONDS: Final = 1.0
SETTLE_TASKS: Final = 1000
UNREAD_TASKS: Final = 5000
_NO_QUEUE: Final = "RD001"


class Obstacle(StrEnum):
    """Why a message cannot be sent. sql/brokers/withhold.sql says what follows."""

    DESTINATION = "destination"
    UNSENDABLE = "unsendable"
    EXPIRED = "expired"


class Abandoned(Exception):
    """The process ends, and the database has not answered."""


def announce(rdq: Functions, source: Source, listening: dict[str, bool] | None = None) -> None:
    """Tell the database that the source lives, and with which settings."""
    rdq.connection.execute(
        "select rdq.source_seen(%s, %s, %s, %s, %s, %s::jsonb)",
        [
            *(source.name, source.broker, bool(source.return_to)),
            *(timedelta(seconds=source.window), timedelta(seconds=source.retry_within)),
            None if listening is None else Jsonb(listening),
        ],
    )


def begin(rdq: Functions, source: Source) -> None:
    """Announce a source for the first time, and make its queue if the role may.

    :raises SchemaError, psycopg.Error: with what a person has to do.
    """
    check_schema(rdq)
    try:
        with needs(rdq, "worker", [source.name]), rdq.connection.transaction():
            announce(rdq, source)
    except psycopg.Error as missing:
        if missing.sqlstate != _NO_QUEUE:
            raise
        try:
            with rdq.connection.transaction():
                rdq.connection.execute("select rdq.create_queue(%s)", [source.name])
        except psycopg.errors.InsufficientPrivilege:
            raise missing from None
        announce(rdq, source)


def announce_groups(rdq: Functions, source: Source, groups: list[str]) -> None:
    """Tell the database for which groups the source's trips wait."""
    rdq.connection.execute("select rdq.source_groups(%s, %s::text[])", [source.name, groups])


def unapplied(rdq: Functions, source: Source) -> str | None:
    """Say so if the file sets `recover` and the queue lacks it. Only a viewer can see that."""
    query = "select from rdq.queue_settings where queue = %s and settings ->> 'recover' is null"
    if source.expects_recovery:
        with suppress(psycopg.errors.InsufficientPrivilege), rdq.connection.transaction():
            if rdq.connection.execute(query, [source.name]).rowcount:
                return "recover is off until you run 'rdq-runner apply' with this file"
    return None


def is_refusal(error: psycopg.Error | SchemaError) -> bool:
    """Whether a person has to act. That is no outage: other sources go on."""
    return isinstance(error, SchemaError | psycopg.ProgrammingError) or not is_outage(error)


def reason(error: psycopg.Error | SchemaError) -> str:
    """Return an error's message and hint, without the context that may quote a letter."""
    if isinstance(error, psycopg.Error) and (message := error.diag.message_primary):
        return " ".join(filter(None, [f"{message}.", error.diag.message_hint or remedy(error)]))
    return " ".join(str(error).split())


class Store:
    """Each method starts a call, and repeats it until it works or `abandoned` is set."""

    def __init__(
        self, database: Database, source: Source, runner: str, abandoned: threading.Event
    ) -> None:
        self._database, self._source, self._runner = database, source, runner
        self._abandoned = abandoned
        self._session = Session(database, f"source {source.name}")
        self._thread = ThreadPoolExecutor(1, f"rdq-store-{source.name}")
        self._log_throttle = LogThrottle()
        self._seen_at: float | None = None
        self._listening: dict[str, bool] | None = None
        self.is_refused = False

    @property
    def is_recovering(self) -> bool:
        """Whether other intakes may still hold letters from an outage of the database."""
        return self._database.outage_grace.deliver_until is not None

    def seen(self) -> Future[None]:
        """Announce the source, if that is due. Every other call does so too."""
        return self._start(lambda rdq: None)

    def hears(self, listening: dict[str, bool]) -> Future[None]:
        """Say which destinations have a consumer, so that people see why a letter waits."""

        def call(rdq: Functions) -> None:
            if listening != self._listening:
                announce(rdq, self._source, listening)
                self._listening = listening

        return self._start(call)

    def warns(self, findings: list[str]) -> Future[object]:
        """Say what is unsafe at the broker, so that a dry run shows it."""
        query, arguments = "select rdq.source_findings(%s, %s)", [self._source.name, findings]
        return self._start(lambda rdq: rdq.connection.execute(query, arguments))

    def awaits(self, groups: list[str]) -> Future[None]:
        """Say for which groups the trips wait, so that a dry run names the others."""
        return self._start(lambda rdq: announce_groups(rdq, self._source, groups))

    def waits(self, problem: str | None) -> Future[object]:
        """Say why the source is not read, or that it is."""
        query, arguments = "select rdq.source_problem(%s, %s)", [self._source.name, problem]
        return self._start(lambda rdq: rdq.connection.execute(query, arguments))

    def take_in(self, parcel: Parcel) -> Future[Counter[str]]:
        """Commit a batch; count its outcomes."""
        first = iter([parcel])

        def call(rdq: Functions) -> Counter[str]:
            rows = rdq.connection.execute(
                """
                select outcome, count(*)
                from rdq.take_in(%s, %b::text::jsonb, %b::bytea[], %b::bytea[])
                group by outcome
                """,
                [self._source.name, *(next(first, None) or parcel.repeated())],
            )
            return Counter(dict(rows.fetchall()))

        return self._start(call)

    def has_due(self) -> Future[bool]:
        """Say whether a claim is worth its price, which is a question to the broker."""
        return self._start(lambda rdq: rdq.seconds_until_due([self._source.name]) <= 0)

    def claim(self, not_after: float) -> Future[list[Claim]]:
        """Claim tasks, unless it is too late by `time.monotonic` to trust that the broker is up."""

        def call(rdq: Functions) -> list[Claim]:
            if time.monotonic() > not_after:
                return []
            rdq.connection.execute("select rdq.hold_back(%s)", [self._source.name])
            ahead = clock_ahead(rdq)
            spare = self._database.outage_grace.spare(ahead)
            late = ahead + time.monotonic() + self._session.patience
            queues, runner = [self._source.name], self._runner
            claims = rdq.claim(
                queues, runner, BATCH_LETTERS, None, None, late, spare, (), BATCH_BYTES
            )
            return sorted(claims, key=lambda claim: (claim.created_at, -claim.waited_seconds))

        return self._start(call)

    def origins(self, claims: Sequence[Claim]) -> Future[dict[UUID, tuple[bytes | None, bool]]]:
        """Open the trips of claims; return each origin, and whether the payload was edited."""

        def call(rdq: Functions) -> dict[UUID, tuple[bytes | None, bool]]:
            query = "select task_id, origin, edited from rdq.origins(%b::uuid[], %b::uuid[])"
            rows = rdq.connection.execute(query, _keys(claims), binary=True)
            return {task_id: (origin, edited) for task_id, origin, edited in rows}

        return self._start(call)

    def expect(
        self, pairs: Sequence[tuple[Claim, Outgoing]], fans_out: Sequence[bool]
    ) -> Future[set[UUID]]:
        """Say how these messages will look if they come back; return those that may be sent."""
        letters = [
            Jsonb({**(message.likeness or {}), "fans_out": is_shared})
            for (_, message), is_shared in zip(pairs, fans_out, strict=True)
        ]
        arguments = [*_keys([claim for claim, _ in pairs]), letters]
        query = "select task_id from rdq.origins(%b::uuid[], %b::uuid[], %b::jsonb[])"
        return self._start(lambda rdq: {row[0] for row in rdq.connection.execute(query, arguments)})

    @contextmanager
    def renewing(self, claims: Sequence[Claim]) -> Iterator[None]:
        """Keep the leases during the block, which must not wait for another call."""
        ended = threading.Event()

        def call(rdq: Functions) -> None:
            while not ended.wait(min(claims[0].lease_seconds / 3, RENEW_SECONDS)):
                rdq.heartbeat(*_keys(claims), None)

        self._start(call)
        try:
            yield
        finally:
            ended.set()

    def release(self, claims: Sequence[Claim], why: str) -> Future[object]:
        """Hand back tasks that were not sent."""
        return self._start(lambda rdq: rdq.release(*_keys(claims), why, timedelta()))

    def withhold(self, refusals: Sequence[tuple[Claim, Obstacle, str]]) -> Future[set[UUID]]:
        """Put back those of these tasks that nobody has asked for, and return their ids."""
        query = "select * from rdq.withhold(%b::uuid[], %b::uuid[], %s::text[], %s::text[])"
        claims, obstacles, messages = zip(*refusals, strict=True)
        arguments = [*_keys(claims), [*map(str, obstacles)], [*map(storable.text, messages)]]
        return self._start(lambda rdq: {row[0] for row in rdq.connection.execute(query, arguments)})

    def to_review(self, after: Cursor | None) -> Future[tuple[list[LeftOut], Cursor | None]]:
        """Return a page of the letters to review, and where the next begins if there is one."""

        def call(rdq: Functions) -> tuple[list[LeftOut], Cursor | None]:
            query = "select * from rdq.letters_to_review(%s, %s, %s)"
            arguments = [self._source.name, *(after or (None, None))]
            rows = [LeftOut(*row) for row in rdq.connection.execute(query, arguments)]
            letters = [row for row in rows if row.origin is not None]
            return letters, (rows[-1].dead_at, rows[-1].task_id) if rows else None

        return self._start(call)

    def review(self, descriptions: Mapping[UUID, Mapping[str, object]]) -> Future[object]:
        """Have letters judged anew."""
        query = "select rdq.review_letters(%s, %b::uuid[], %b::jsonb[])"
        arguments = [self._source.name, [*descriptions], [*map(Jsonb, descriptions.values())]]
        return self._start(lambda rdq: rdq.connection.execute(query, arguments))

    def sent(self, pairs: Sequence[tuple[Claim, Outgoing]]) -> Future[object]:
        """Record the broker's confirms."""
        claims, locators = [claim for claim, _ in pairs], [Jsonb(o.locator) for _, o in pairs]
        arguments = [*_keys(claims), [o.destination for _, o in pairs], locators]
        query = "select count(*) from rdq.sent_to(%b::uuid[], %b::uuid[], %b::text[], %b::jsonb[])"
        return self._start(lambda rdq: rdq.connection.execute(query, arguments))

    def fail(self, failures: Sequence[tuple[Claim, NotSent, str]]) -> Future[object]:
        """End the attempts that were not sent, each with its message."""
        documents: list[Json] = [
            {"type": type(error).__name__, "message": message, "class": error.error_class}
            for _, error, message in failures
        ]
        ids, tokens = _keys([claim for claim, *_ in failures])
        return self._start(lambda rdq: rdq.report(ids, tokens, documents))

    def unread(self, destination: str, skip: int = 0) -> Future[dict[Trip, Unread]]:
        """List the oldest messages that the consumer is not known to have read, after `skip`."""

        def call(rdq: Functions) -> dict[Trip, Unread]:
            rows = rdq.connection.execute(
                "select task_id, attempt_no, locator, extract(epoch from age)::float8"
                " from rdq.unread_behind(%s, %s, %s, %s)",
                [self._source.name, destination, skip, UNREAD_TASKS],
            )
            return {(task_id, number): Unread(*rest) for task_id, number, *rest in rows}

        return self._start(call)

    def sighted(self, news: dict[Trip, Sighting]) -> Future[object]:
        """Record what the broker knows of these messages."""
        columns = zip(*(trip + sighting for trip, sighting in news.items()), strict=True)
        arguments = [self._source.name, *map(list, columns)]
        query = "select rdq.sighted(%s, %s::uuid[], %s::integer[], %s, %s)"
        return self._start(lambda rdq: rdq.connection.execute(query, arguments))

    def settle(self, destination: str, before: float, *, is_read: bool) -> Future[int]:
        """Presume the success of what was read, or else sent, before a time of `time.monotonic`."""
        function = "settle_read" if is_read else "settle"

        def call(rdq: Functions) -> int:
            until, total = before + clock_ahead(rdq), 0
            while True:
                query = f"select rdq.{function}(%s, %s, to_timestamp(%s), %s)"
                arguments = [self._source.name, destination, until, SETTLE_TASKS]
                [(count,)] = rdq.connection.execute(query, arguments)
                total += int(count)
                if count < SETTLE_TASKS:
                    return total

        return self._start(call)

    def close(self) -> None:
        self._thread.submit(self._session.close)
        self._thread.shutdown(wait=False)

    def _start[T](self, call: Callable[[Functions], T]) -> Future[T]:
        return self._thread.submit(self._insist, call)

    def _insist[T](self, call: Callable[[Functions], T]) -> T:
        while True:
            pause = REFUSED_SECONDS
            try:
                with self._session.functions() as rdq:
                    try:
                        self._announce(rdq)
                        result = call(rdq)
                    except (psycopg.Error, SchemaError) as error:
                        if not is_refusal(error):
                            raise
                        self._refused(error)
                    else:
                        self.is_refused = False
                        return result
            except psycopg.Error:
                pause = self._session.pause  # the session has logged it
            if self._abandoned.wait(pause):
                raise Abandoned

    def _announce(self, rdq: Functions) -> None:
        now = time.monotonic()
        if self._seen_at is None or self.is_refused or now - self._seen_at > SEEN_SECONDS:
            if self._seen_at is None:
                begin(rdq, self._source)
                if warning := unapplied(rdq, self._source):
                    log(logging.WARNING, warning, source=self._source.name)
            else:
                announce(rdq, self._source, self._listening)
            self._seen_at = now

    def _refused(self, error: psycopg.Error | SchemaError) -> None:
        self.is_refused = True
        if self._log_throttle.allows(text := reason(error)):
            log(logging.ERROR, "database refuses a source", queue=self._source.name, reason=text)


def clock_ahead(rdq: Functions) -> float:
    """Return by how much the database's clock is at least ahead of `time.monotonic`."""
    return rdq.clock() - time.monotonic()


def _keys(claims: Sequence[Claim]) -> tuple[list[UUID], list[UUID]]:
    return [claim.task_id for claim in claims], [claim.claim_token for claim in claims]
