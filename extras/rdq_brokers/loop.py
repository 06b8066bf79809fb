"""The work on one source, whatever its broker: take in, send back, settle.

A letter is acknowledged only after its commit, and a task's lease becomes a sent one only after the
broker's confirm. So wherever the process dies, a letter is delivered again and known, or a lease
expires and its message is sent again.
"""

import logging
import math
import random
import threading
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import Future, wait
from contextlib import suppress
from typing import Any, Final
from uuid import UUID

from rdq_brokers import copies, credentials, decoding, originals, parcels, review
from rdq_brokers.adapter import (
    Adapter,
    AwaitsGroups,
    DoesNotFit,
    Expires,
    FansOut,
    NotSent,
    Progress,
    RegistryDown,
    Rejected,
    Source,
    Unconfirmed,
    Unroutable,
    Unsafe,
)
from rdq_brokers.letters import Letter, Outgoing
from rdq_brokers.metrics import SourceMetrics
from rdq_brokers.silence import Readers, Silence
from rdq_brokers.store import UNREAD_TASKS, Abandoned, Cursor, Obstacle, Store
from rdq_runner.database.rows import Claim
from rdq_runner.text.logs import LogThrottle, log

# The longest that a due task waits in an idle source.
WAIT_SECONDS: Final = 0.25
# A backlog is read for this long at a time, so that sending and settling get their turns.
TURN_SECONDS: Final = 1.0
# How often the broker is asked about its source and consumers, and kept alive in an outage.
LOOK_SECONDS: Final = 1.0
# How long its answer is good for a claim.
FRESH_SECONDS: Final = 2.0
# The check is repeated so often, unless that would take more than this share of the time.
CHECK_SECONDS: Final = 15.0
CHECK_SHARE: Final = 0.02
# The letters that recovery leaves out are reviewed so often, within the same share of the time.
REVIEW_SECONDS: Final = 30.0
FIRST_PAUSE_SECONDS: Final = 0.2
LONGEST_PAUSE_SECONDS: Final = 5.0


class Unusable(Exception):
    """The adapter's check has found that the source must not be read."""


class SourceLoop:
    """Works on a source until `stopping` is set, and connects again after every error."""

    def __init__(
        self,
        source: Source,
        connect: type[Adapter],
        store: Store,
        metrics: SourceMetrics,
        stopping: threading.Event,
    ) -> None:
        self.source = source
        self._connect, self._store, self._metrics = connect, store, metrics
        self._stopping = stopping
        self._records = decoding.records_of(source)
        self._log_throttle = LogThrottle()
        self._warned: set[str] = set()
        self._is_connected = False
        self._pause = FIRST_PAUSE_SECONDS
        self._held: list[Letter] = []
        self._skipped: dict[str, int] = {}
        self._broken: Exception | None = None
        self._told: Future[object] | None = None
        self._review_at, self._review_seconds = 0.0, 0.0
        self._reviewed_until: Cursor | None = None
        metrics.up.labels(source.name).set_function(lambda: self.is_up)
        metrics.lag.labels(source.name).set(math.nan)
        metrics.errors.labels(source.name)
        metrics.presumed.labels(source.name)

    @property
    def is_up(self) -> bool:
        return self._is_connected and not self._store.is_refused

    def run(self) -> None:
        """The body of the source's thread."""
        while not self._stopping.is_set():
            try:
                if self._records:  # before it joins a group, whose other members would be disturbed
                    self._records.registry.repeat()
                self._adapter = self._connect(self.source)
                self._read = originals.reader_of(self._adapter)
                try:
                    self._work()
                finally:
                    with suppress(Exception):
                        self._adapter.close()
            except Abandoned:
                break
            except Unsafe as error:
                self._failed(error, "source has stopped")
                self._stopping.wait()
            except Exception as error:
                self._failed(error, "source is down")
                if isinstance(error, RegistryDown):
                    self._tell(credentials.described(self.source, error))
                self._stopping.wait(self._pause * random.uniform(0.5, 1))
                self._pause = min(2 * self._pause, LONGEST_PAUSE_SECONDS)
        if self._records:
            self._records.registry.close()
        self._store.close()

    def _tell(self, problem: str) -> None:
        """Tell the doctor. Calls must not pile up while the database is down too."""
        if self._told is None or self._told.done():
            self._told = self._store.waits(problem)

    def _work(self) -> None:
        source = self.source
        self._held, self._broken = [], None
        self._check()
        # A broker may limit the deliveries of a letter, so take none until one can be stored.
        self._result(self._store.take_in(parcels.packed(source, [])))
        readers = Readers()
        silences = {destination: Silence(source.window) for destination in source.destinations}
        look_at, has_sent = 0.0, False
        while not self._stopping.is_set():
            has_more = self._take_in(0 if has_sent else WAIT_SECONDS)
            if time.monotonic() >= look_at:
                self._look(readers, silences)
                look_at = time.monotonic() + min(LOOK_SECONDS, source.window / 4)
            if time.monotonic() >= self._check_at:
                self._check()
            may_send = bool(source.return_to) and not self._stopping.is_set()
            if may_send and time.monotonic() >= self._review_at:
                self._review()
            has_sent = (may_send and self._send_back()) or has_more

    def _check(self) -> None:
        began = time.monotonic()
        findings = self._adapter.check()
        self._check_at = began + max(CHECK_SECONDS, (time.monotonic() - began) / CHECK_SHARE)
        if fatal := [finding.text for finding in findings if finding.is_fatal]:
            raise Unusable("; ".join(fatal))
        texts = {credentials.without(self.source, finding.text) for finding in findings}
        for text in sorted(texts - self._warned):
            log(logging.WARNING, "source is unsafe", queue=self.source.name, reason=text)
        self._warned = texts
        self._result(self._store.warns(sorted(texts)))
        if isinstance(self._adapter, AwaitsGroups):
            self._result(self._store.awaits(self._adapter.awaited_groups()))

    def _review(self) -> None:
        """Describe a page of the letters that recovery leaves out, as they are now."""
        began = time.monotonic()
        letters, self._reviewed_until = self._result(self._store.to_review(self._reviewed_until))
        if described := review.described(self.source, letters, self._records, self._read):
            self._result(self._store.review(described))
        self._review_seconds += time.monotonic() - began
        if self._reviewed_until is None:
            self._review_at = began + max(REVIEW_SECONDS, self._review_seconds / CHECK_SHARE)
            self._review_seconds = 0.0

    def _take_in(self, seconds: float) -> bool:
        """Store letters for a turn; return whether there were any.

        While a batch is committed, the one before it is acknowledged and the next one is read.
        """
        adapter, source = self._adapter, self.source
        batch = adapter.receive(seconds)
        if not batch:
            return False
        until = time.monotonic() + TURN_SECONDS
        parcel = parcels.packed(source, batch, self._records, self._read)
        committed: list[Letter] = []
        while batch:
            commit = self._store.take_in(parcel)
            following: list[Letter] = []
            try:
                if committed:
                    adapter.acknowledge(committed)
                if time.monotonic() < until and not self._stopping.is_set():
                    following = adapter.receive(0)
                    parcel = parcels.packed(source, following, self._records, self._read)
            except Exception as error:
                self._broken = error
            self._held = batch + following
            for outcome, count in self._result(commit).items():
                self._metrics.letters.labels(source.name, outcome).inc(count)
            committed, batch = batch, following
        self._held = []
        adapter.acknowledge(committed)
        return True

    def _look(self, readers: Readers, silences: dict[str, Silence]) -> None:
        """Ask how far the readers have come, and settle what they have been silent about."""
        name = self.source.name
        # As of the last look: some brokers do not count what another intake is committing.
        read_until = readers.read_until
        readers.see(time.monotonic(), self._backlog())
        self._result(self._store.seen())
        for destination, silence in silences.items():
            self._follow(destination)
            asked_at, progress = time.monotonic(), self._adapter.consumer(destination)
            silence.see(asked_at, time.monotonic(), progress)
            self._metrics.listening.labels(name, destination).set(silence.is_listening)
            if not self._store.is_recovering:
                self._settle(destination, silence, read_until)
        self._result(self._store.hears({to: each.is_listening for to, each in silences.items()}))
        if not self._is_connected:
            self._result(self._store.waits(None))
            self._is_connected, self._pause = True, FIRST_PAUSE_SECONDS
            log(logging.INFO, "source is up", queue=name, broker=self.source.broker)

    def _follow(self, destination: str) -> None:
        """Ask about the oldest messages, and at each look about another page of the rest."""
        unread = self._result(self._store.unread(destination))
        skip = self._skipped.pop(destination, 0) + UNREAD_TASKS
        if len(unread) == UNREAD_TASKS:
            page = self._result(self._store.unread(destination, skip))
            if len(page) == UNREAD_TASKS:
                self._skipped[destination] = skip
            unread |= page
        if unread:
            found = zip(unread, self._adapter.locate(destination, [*unread.values()]), strict=True)
            if news := {trip: seen for trip, seen in found if seen.is_passed or not seen.is_kept}:
                self._result(self._store.sighted(news))

    def _settle(self, destination: str, silence: Silence, read_until: float) -> None:
        presumed = self._metrics.presumed.labels(self.source.name)
        before = silence.settled(read_until)
        if before and silence.is_listening:  # for what an earlier release sent, without a locator
            presumed.inc(self._result(self._store.settle(destination, before, is_read=False)))
        if self._adapter.IS_LOG and read_until > -math.inf:
            before = read_until - self.source.window
        if before:
            presumed.inc(self._result(self._store.settle(destination, before, is_read=True)))

    def _backlog(self) -> Progress:
        progress = self._adapter.backlog()
        self._metrics.lag.labels(self.source.name).set(progress.lag)
        return progress

    def _fans_out(
        self, claims: Sequence[Claim], trips: Sequence[tuple[Claim, Outgoing]]
    ) -> list[bool]:
        if isinstance(self._adapter, FansOut) and not self._broken:
            try:
                with self._store.renewing(claims):
                    return self._adapter.fans_out([message for _, message in trips])
            except Exception as error:
                self._broken = error  # so none is sent
        return [False] * len(trips)

    def _send_back(self) -> bool:
        """Send due tasks, if the broker has just answered; return whether there were any."""
        store = self._store
        if not self._result(store.has_due()) or self._backlog().is_blocked:
            return False
        # Until `_record`, an error of the broker must wait, or these leases would expire.
        claims = self._answer(store.claim(time.monotonic() + FRESH_SECONDS))
        origins = self._answer(store.origins(claims)) if claims else {}
        try:
            trips, failures = self._prepare(claims, origins)
        except RegistryDown:
            self._answer(store.release(claims, "the schema registry is down"))
            raise
        trips = self._without_expired(trips)
        if trips:
            held = self._answer(store.expect(trips, self._fans_out(claims, trips)))
            trips = [(claim, message) for claim, message in trips if claim.task_id in held]
        if trips and self._broken:
            store.release([claim for claim, _ in trips], "the broker is down")
            trips = []
        results = list(zip(trips, self._publish(claims, trips) if trips else [], strict=True))
        confirmed = [trip for trip, error in results if error is None]
        refused = [(claim, error, Obstacle.UNSENDABLE) for claim, error in failures]
        refused += [(claim, error, Obstacle.DESTINATION) for (claim, _), error in results if error]
        self._record(confirmed, refused)
        return bool(claims)

    def _without_expired(self, trips: list[tuple[Claim, Outgoing]]) -> list[tuple[Claim, Outgoing]]:
        """Withhold the messages that are past their expiry, and tell the others of theirs."""
        if not isinstance(self._adapter, Expires):
            return trips
        expired = []
        for claim, outgoing in trips:
            if (expiry := self._adapter.expiry(outgoing.message)) is None:
                continue
            # After a redrive, only recovery gives a task the expiry as its deadline.
            deadline = claim.give_up_at.timestamp() if claim.give_up_at else math.inf
            if not claim.redrive_count or deadline <= expiry:
                outgoing.expires_at = expiry
            if expiry <= time.time():
                expired.append((claim, Obstacle.EXPIRED, "the message is past its expiry"))
        withheld = self._answer(self._store.withhold(expired)) if expired else set()
        return [(claim, outgoing) for claim, outgoing in trips if claim.task_id not in withheld]

    def _prepare(
        self, claims: Sequence[Claim], origins: Mapping[UUID, tuple[bytes | None, bool]]
    ) -> tuple[list[tuple[Claim, Outgoing]], list[tuple[Claim, NotSent]]]:
        """Return the messages of claims, and why the others have none."""
        source, records = self.source, self._records
        trips: list[tuple[Claim, Outgoing]] = []
        failures: list[tuple[Claim, NotSent]] = []
        for claim in claims:
            try:
                if origin := origins.get(claim.task_id):
                    trips.append((claim, parcels.outgoing(source, claim, *origin, records)))
            except Unroutable as error:
                failures.append((claim, error))
        if not (trips and self._read) or self._broken:
            return trips, failures
        with self._store.renewing(claims):
            verdicts = copies.verdicts(source, trips, self._read)
        judged, trips = zip(trips, verdicts, strict=True), []
        for (claim, message), verdict in judged:
            if isinstance(verdict, NotSent):
                failures.append((claim, verdict))
            elif verdict is None or verdict == message.message:
                trips.append((claim, message))
            else:
                record = parcels.outgoing(source, claim, *origins[claim.task_id], records, verdict)
                trips.append((claim, record))
        return trips, failures

    def _publish(
        self, claims: Sequence[Claim], trips: Sequence[tuple[Claim, Outgoing]]
    ) -> Sequence[NotSent | None]:
        try:
            with self._store.renewing(claims):
                return self._adapter.send([message for _, message in trips])
        except Rejected as error:
            self._broken = error
            return [error] * len(trips)
        except Exception as error:
            self._broken = error
            return [Unconfirmed(str(error) or repr(error))] * len(trips)

    def _record(
        self,
        confirmed: list[tuple[Claim, Outgoing]],
        failures: list[tuple[Claim, NotSent, Obstacle]],
    ) -> None:
        source, store = self.source, self._store
        last: Future[Any] = store.sent(confirmed) if confirmed else store.seen()
        worded = [(claim, e, credentials.described(source, e)) for claim, e, _ in failures]
        # An edit that does not fit must fail, since that undoes it.
        refusals = [
            (claim, obstacle, text)
            for (claim, error, obstacle), (*_, text) in zip(failures, worded, strict=True)
            if isinstance(error, Unroutable) and not isinstance(error, DoesNotFit)
        ]
        withheld = self._answer(store.withhold(refusals)) if refusals else set()
        if failed := [failure for failure in worded if failure[0].task_id not in withheld]:
            last = store.fail(failed)
        for _, error, text in worded:
            kind = type(error).__name__
            self._metrics.sends.labels(source.name, kind.lower()).inc()
            if self._log_throttle.allows(kind):
                log(logging.WARNING, "not sent", queue=source.name, error_type=kind, reason=text)
        self._result(last)  # calls are made in their order
        self._metrics.sends.labels(source.name, "confirmed").inc(len(confirmed))

    def _result[T](self, call: Future[T]) -> T:
        """Wait for the database, and only then raise what the broker has raised meanwhile."""
        result = self._answer(call)
        if self._broken:
            raise self._broken
        return result

    def _answer[T](self, call: Future[T]) -> T:
        """Wait for the database, however long it takes, and keep the broker's connection."""
        while wait([call], LOOK_SECONDS).not_done:
            try:
                if not self._broken:
                    self._adapter.keep_alive(self._held)
                    self._backlog()
            except Exception as error:
                self._broken = error
            self._is_connected &= not self._broken
        return call.result()

    def _failed(self, error: Exception, event: str) -> None:
        source, kind = self.source, type(error).__name__
        was_up, self._is_connected = self._is_connected, False
        self._metrics.errors.labels(source.name).inc()
        self._metrics.lag.labels(source.name).set(math.nan)
        if self._log_throttle.allows((event, kind), always=was_up):
            log(
                logging.ERROR,
                event,
                queue=source.name,
                address=None
                if isinstance(error, RegistryDown)
                else credentials.address(source) or None,
                error_type=kind,
                reason=credentials.described(source, error),
            )
