"""Reports to the database how attempts ended, in batches, and repeats this until it succeeds.

The outcomes to report are not kept in a list of their own: they are the leases that `Leases` holds
as finished. So an outcome survives any outage, and its lease is renewed until it is reported.

Another session may have locked a lease in a transaction that stays open, for example after somebody
has cancelled the task in psql and left for lunch. The database then refuses the whole batch: at
once if the call also claims, otherwise after some seconds. From then on, the leases of this batch
are reported one by one. The locked one is tried again after a pause, without waiting for the lock.
"""

import logging
import time
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from typing import Final

import psycopg

from rdq_runner.database.functions import Functions
from rdq_runner.database.rows import ReportResult
from rdq_runner.database.session_loop import Loop, Wakeup
from rdq_runner.database.sessions import Session, is_outage
from rdq_runner.monitoring.counters import Metrics
from rdq_runner.tasks.batches import stacks_once
from rdq_runner.tasks.deploys import fail_if_edited
from rdq_runner.tasks.leases import Lease, Leases, ids_and_tokens
from rdq_runner.tasks.outcomes import Committed, Failure, Release, Snoozed, Success
from rdq_runner.tasks.releases import report_releases
from rdq_runner.tasks.results import save_result, unsaved_result
from rdq_runner.tasks.snoozes import report_snoozes
from rdq_runner.text.logs import log, log_each
from rdq_runner.text.storable import Json
from rdq_runner.worker.after_hooks import AfterHooks
from rdq_runner.worker.claim_schedule import ClaimSchedule
from rdq_runner.worker.claims import Claims, Successes
from rdq_runner.worker.heartbeat import Heartbeat
from rdq_runner.worker.starts import NOT_STARTED

# So many outcomes are reported at once, without waiting for more. A backlog makes larger batches.
BATCH: Final = 100
LARGEST_BATCH: Final = 500
# How long a batch waits for more outcomes. Each one that joins saves a commit.
LINGER_SECONDS: Final = 0.003
# When a lease that another session has locked is tried again. The pause doubles each time.
LOCKED_SECONDS: Final = 5.0
LONGEST_LOCKED_SECONDS: Final = 60.0

_SUCCEEDED: Final = {"outcome": "SUCCEEDED", "status": "SUCCEEDED"}

# A lease whose outcome the database has, and what the log says about it.
_Settled = tuple[Lease, Mapping[str, object]]


@dataclass
class _Retry:
    """When a lease is reported by itself, by `time.monotonic`; the last pause, in seconds."""

    at: float = 0.0
    pause: float = 0.0

    def postpone(self) -> None:
        """Double the pause."""
        self.pause = min(max(2 * self.pause, LOCKED_SECONDS), LONGEST_LOCKED_SECONDS)
        self.at = time.monotonic() + self.pause


class Reports(Loop):
    """Reports the outcomes of attempts, and hands released tasks back.

    :param wake: wakes this thread when an attempt has ended.
    :param schedule: learns when tasks are due again and when a lane has room, since no notification
        tells it, and that the backlog of outcomes has become shorter.
    :param heartbeat: renews leases that a failed report had locked.
    :param claims: claims in the same call that reports successes in lanes.
    :param after: gets each attempt that the database has recorded.
    """

    def __init__(
        self,
        session: Session,
        wake: Wakeup,
        leases: Leases,
        metrics: Metrics,
        schedule: ClaimSchedule,
        heartbeat: Heartbeat,
        claims: Claims,
        after: AfterHooks,
    ) -> None:
        super().__init__(session, wake)
        self._leases = leases
        self._metrics = metrics
        self._schedule = schedule
        self._heartbeat = heartbeat
        self._claims = claims
        self._after = after
        self._alone: dict[Lease, _Retry] = {}
        """The leases that are reported one by one."""
        self._stopped: deque[Lease] = deque()

    def stopped(self, lease: Lease) -> None:
        """Take note, from any thread, that a handler has ended after its timeout."""
        self._stopped.append(lease)
        self.wake()

    def step(self, rdq: Functions) -> float | None:
        """Report one batch, and then the leases that are reported by themselves."""
        if self._stopped:
            self._free_places(rdq)
        if not self._leases.finished_count:
            return None
        if self._leases.finished_count < BATCH:
            self._linger()
        leases = self._leases.finished(limit=LARGEST_BATCH + len(self._alone))
        refused = self._deliver(rdq, [lease for lease in leases if lease not in self._alone])
        now = time.monotonic()
        for lease in [lease for lease, retry in self._alone.items() if retry.at <= now]:
            with self._separating([lease]):
                rdq.check_unlocked(*ids_and_tokens([lease]))
                refused = self._deliver(rdq, [lease]) or refused
            if lease in self._alone:
                break  # it may have taken its time, so the next batch comes first
        if self._claims.stopping.is_set():
            rdq.wake_workers(list({lease.claim.queue for lease in leases}))
        if refused:
            raise refused
        if self._leases.finished_count > len(self._alone):
            return 0
        times = [retry.at for retry in self._alone.values()]
        return max(min(times) - time.monotonic(), 0.0) if times else None

    def _free_places(self, rdq: Functions) -> None:
        """Release claims once more, so that their handlers no longer count for any limit."""
        stopped = self._stopped.copy()
        # The timeout comes first, or the release would take its place in the history.
        unreported = set(self._leases.finished())
        if leases := [lease for lease in stopped if lease not in unreported]:
            rdq.release(*ids_and_tokens(leases), reason="the handler has ended", delay=timedelta())
            for lease in leases:
                self._stopped.remove(lease)
            self._schedule.reported(in_lanes=any(lease.claim.lane for lease in leases))

    def _linger(self) -> None:
        """Wait for more outcomes; if a lane may be waiting for these, only while some can come."""
        leases = self._leases
        if any(lease.claim.lane for lease in leases.finished()):
            leases.wait_for(lambda: not leases.running_count, LINGER_SECONDS)
        else:
            time.sleep(LINGER_SECONDS)

    def _deliver(self, rdq: Functions, leases: Sequence[Lease]) -> psycopg.Error | None:
        """Report leases; return the error if the database will never accept one of the reports."""
        releases: dict[tuple[Release, bool], list[Lease]] = {}
        attempts: list[Lease] = []
        committed: list[Lease] = []
        snoozed: list[Lease] = []
        for lease in leases:
            if isinstance(lease.outcome, Success):
                if result := unsaved_result(lease):
                    with self._separating([lease]):
                        # Or each locked task would hold up the batch for a whole lock timeout.
                        rdq.check_unlocked(*ids_and_tokens([lease]))
                        save_result(rdq, lease, result)
                        attempts.append(lease)
                elif lease.is_resent:
                    with self._separating([lease]):
                        if not self._complete_resent(rdq, lease):
                            attempts.append(lease)
                else:
                    attempts.append(lease)
                continue
            fail_if_edited(rdq, lease)
            if isinstance(lease.outcome, Committed):
                committed.append(lease)
            elif isinstance(lease.outcome, Release):
                releases.setdefault((lease.outcome, lease.has_begun), []).append(lease)
            elif isinstance(lease.outcome, Snoozed):
                snoozed.append(lease)
            else:
                attempts.append(lease)
        if committed:
            self._settle(self._succeeded(committed))
        refused = None
        if attempts:
            with self._separating(attempts):
                # A task that this runner has claimed again may have two. The other comes next time.
                once = list({lease.key: lease for lease in attempts}.values())
                if rest := self._exchange(once):
                    refused = self._report(rdq, rest)
        for (release, has_begun), released in releases.items():
            with self._separating(released):
                self._release(rdq, release, released, has_begun=has_begun)
        if snoozed:
            with self._separating(snoozed):
                self._snooze(rdq, snoozed)
        return refused

    @contextmanager
    def _separating(self, leases: Sequence[Lease]) -> Iterator[None]:
        """If another session has locked one of the leases, report them one by one from now on."""
        try:
            yield
        except psycopg.errors.LockNotAvailable:
            if len(leases) > 1:
                unsettled = set(self._leases.finished())
                self._alone |= {lease: _Retry() for lease in leases if lease in unsettled}
            else:
                [lease] = leases
                retry = self._alone.setdefault(lease, _Retry())
                retry.postpone()
                if retry.pause == LOCKED_SECONDS:
                    log(logging.WARNING, "another session holds the task", **lease.labels)
            self._heartbeat.renew_now(leases)

    def failed(self, error: psycopg.Error) -> float:
        """Return the pause before the next try."""
        self._heartbeat.renew_now(self._leases.finished())
        return super().failed(error)

    def _release(
        self, rdq: Functions, release: Release, leases: list[Lease], *, has_begun: bool
    ) -> None:
        results = report_releases(rdq, release, leases, has_begun=has_begun)
        self._settle_released(leases, results, release.reason)
        self._schedule.due_in(release.delay)
        if release is NOT_STARTED:  # this runner has no slot for them
            rdq.wake_workers(list({lease.claim.queue for lease in leases}))

    def _snooze(self, rdq: Functions, leases: list[Lease]) -> None:
        results = report_snoozes(rdq, leases)
        # Without the handler's reason, which may quote the payload.
        self._settle_released(leases, results, "snoozed")
        self._plan_retries(results)

    def _settle_released(
        self, leases: list[Lease], results: list[ReportResult], reason: str
    ) -> None:
        settled: list[_Settled] = []
        for lease, result in zip(leases, results, strict=True):
            self._metrics.ended([lease], "RELEASED", result.stale, dead_reason=result.dead_reason)
            if result.dead_reason:
                self._after.add([lease], {lease.key: result})
            settled.append((lease, {"outcome": "RELEASED", "reason": reason, **_fate(result)}))
        self._settle(settled)

    def _plan_retries(self, results: Iterable[ReportResult]) -> None:
        if retries := [result.retry_in for result in results if result.retry_in is not None]:
            self._schedule.due_in(min(retries))

    def _complete_resent(self, rdq: Functions, lease: Lease) -> bool:
        """Report a success that took two requests; return False to leave it to a usual report."""
        try:
            rdq.check_unlocked(*ids_and_tokens([lease]))
            is_recorded = rdq.complete_resent(lease.claim.task_id, lease.claim.claim_token)
        except psycopg.Error as error:
            if is_outage(error):
                raise
            return False
        if is_recorded:
            self._settle(self._succeeded([lease]))
        return is_recorded

    def _exchange(self, leases: list[Lease]) -> list[Lease]:
        """Report successes in lanes together with a claim; return what is left to report."""
        # Whoever has locked one lease may have locked more, and each would fail a claim.
        if not leases[0].claim.lane or self._alone:
            return leases
        if any(isinstance(lease.outcome, Failure) for lease in leases):
            return leases
        successes = Successes(
            leases, lambda recorded: self._settle(self._succeeded(recorded), has_claimed=True)
        )
        self._claims.exchange(successes)
        return successes.unsettled

    def _report(self, rdq: Functions, leases: list[Lease]) -> psycopg.Error | None:
        """Report attempts; return the error if the database will never accept one of them."""
        try:
            answer = rdq.report(*ids_and_tokens(leases), [*stacks_once(_failures(leases))])
        except psycopg.Error as error:
            if is_outage(error):  # includes a locked lease, which `_separating` handles
                raise
            return self._find_refused(rdq, leases, error)
        results = {result.task_id.int: result for result in answer}
        ended = [lease for lease in leases if lease.key in results] if results else []
        plain = [lease for lease in leases if lease.key not in results] if results else leases
        self._settle(self._succeeded(plain) + self._ended(ended, results))
        self._plan_retries(answer)
        return None

    def _succeeded(self, leases: Sequence[Lease]) -> list[_Settled]:
        self._metrics.succeeded(leases)
        self._after.add(leases, {})
        return [(lease, _SUCCEEDED) for lease in leases]

    def _ended(self, leases: list[Lease], results: Mapping[int, ReportResult]) -> list[_Settled]:
        """Count attempts that did not just succeed; return what the log says about them."""
        settled: list[_Settled] = []
        alike: dict[tuple[str, bool, str | None, str | None], list[Lease]] = {}
        for lease in leases:
            result = results[lease.key]
            failure = lease.outcome if isinstance(lease.outcome, Failure) else None
            outcome = "FAILED" if failure else "SUCCEEDED"
            is_still_dead = result.status == "DEAD" and not result.dead_reason
            counted = "STILL_DEAD" if is_still_dead else outcome
            kind = counted, result.stale, result.error_class, result.dead_reason
            alike.setdefault(kind, []).append(lease)
            fields = {
                "outcome": outcome,
                "error_type": failure and failure.type,
                "error_class": result.error_class,
                **_fate(result),
            }
            settled.append((lease, fields))
        for kind, group in alike.items():
            self._metrics.ended(group, *kind)
        self._after.add(leases, results)
        return settled

    def _find_refused(
        self, rdq: Functions, leases: list[Lease], error: psycopg.Error
    ) -> psycopg.Error | None:
        """Find the refused report by halving the batch, and send it again without its details."""
        if len(leases) > 1:
            middle = len(leases) // 2
            first = self._report(rdq, leases[:middle])
            return self._report(rdq, leases[middle:]) or first
        [lease] = leases
        log(logging.ERROR, "report refused", **lease.labels, sqlstate=error.sqlstate)
        if isinstance(lease.outcome, Failure) and lease.outcome != lease.outcome.minimal():
            lease.outcome = lease.outcome.minimal()
            return self._report(rdq, leases)
        self._leases.postpone(lease)
        return error

    def _settle(self, settled: Sequence[_Settled], *, has_claimed: bool = False) -> None:
        """Forget leases whose outcome the database has, and log how they ended."""
        self._leases.settle([lease for lease, _ in settled])
        for lease, _ in settled if self._alone else ():
            self._alone.pop(lease, None)
        if self._stopped:
            self.wake()
        if not has_claimed:
            self._schedule.reported(in_lanes=any(lease.claim.lane for lease, _ in settled))
        for level, is_stale in ((logging.INFO, False), (logging.WARNING, True)):
            log_each(
                level,
                "attempt ended",
                (
                    {**lease.labels, "seconds": round(lease.seconds, 3), **fields}
                    for lease, fields in settled
                    if bool(fields.get("stale")) is is_stale
                ),
            )


def _fate(result: ReportResult) -> dict[str, object]:
    """Return what the log says about a task after a report."""
    return {
        "status": result.status,
        "next_attempt_at": result.next_attempt_at,
        "dead_reason": result.dead_reason,
        "stale": result.stale or None,
    }


def _failures(leases: Iterable[Lease]) -> Iterator[Json]:
    """Yield the failures of a report. One that repeats is sent as the position of the first."""
    firsts: dict[str | None, tuple[Failure, int]] = {}
    for place, lease in enumerate(leases, 1):
        failure = lease.outcome
        if not isinstance(failure, Failure):
            yield None
            continue
        first = firsts.get(failure.stack)
        # In Python, details can be equal that differ in JSON, such as 1 and True.
        if first and first[0] == failure and repr(first[0].detail) == repr(failure.detail):
            yield first[1]
        else:
            firsts[failure.stack] = failure, place
            yield failure.document()
