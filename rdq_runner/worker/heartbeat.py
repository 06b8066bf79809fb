"""Renews the leases of all tasks that this runner holds.

It has a thread and a connection of its own, so no handler can delay it. The exception is native
code that keeps the interpreter's lock for a long time.
"""

import logging
import time
from collections.abc import Callable, Iterable, Sequence
from datetime import timedelta
from typing import Final

import psycopg

from rdq_runner.database.functions import Functions
from rdq_runner.database.session_loop import Loop
from rdq_runner.database.sessions import Session
from rdq_runner.tasks.leases import Lease, Leases, ids_and_tokens
from rdq_runner.text.logs import log
from rdq_runner.worker.resends import Resends

# With a shorter time limit, a busy server would be taken for a silent one.
LEAST_PATIENCE_SECONDS: Final = 1.0


class Heartbeat(Loop):
    """Renews all leases when a third of the shortest one has passed, or five seconds.

    A server that does not answer is given up after a sixth of the shortest lease. For leases of two
    seconds or more, this leaves time for a second and a third try.

    When a lease is lost, its handler is told to stop. The runner goes on renewing such a lease: the
    claim token decides whether it still holds the task, and a handler that outlives its cancel or
    timeout keeps its dedupe key and its place in a lane that way.

    :param lease: the length of a renewed lease; None means each queue's own.
    :param lost: called with each lease that was lost while its handler ran.
    :param gone: called once with each of these of which the database says so. One that has only
        expired in an outage may still be ours.
    :param answered: called after each renewal.
    :param resends: has questions that must not wait behind a tick or a locked report.
    """

    def __init__(
        self,
        session: Session,
        leases: Leases,
        lease: timedelta | None,
        lost: Callable[[Lease], None],
        gone: Callable[[Lease], object],
        answered: Callable[[], None],
        resends: Resends,
    ) -> None:
        super().__init__(session)
        self._longest_patience = session.patience
        self._lost = lost
        self._gone = gone
        self._answered = answered
        self._resends = resends
        self._leases = leases
        self._lease = lease
        self._planned_at = float("inf")
        self._shortest = float("inf")

    def claimed(self, leases: Iterable[Lease]) -> None:
        """Take note of new leases. The thread is woken only if its next step would be too late."""
        if any(
            lease.renew_at < self._planned_at or lease.claim.lease_seconds < self._shortest
            for lease in leases
        ):
            self.wake()

    def renew_now(self, leases: Iterable[Lease]) -> None:
        """Renew leases at once: a report had locked them, or they wait for a confirmation."""
        for lease in leases:
            lease.renew_at = 0.0
        self.wake()

    def step(self, rdq: Functions) -> float | None:
        """Renew all leases if one is due; return the seconds until the next renewal."""
        self._planned_at = float("inf")  # a lease that is claimed meanwhile wakes the thread
        leases = self._leases.to_renew()
        self._limit_patience(leases)
        now = time.monotonic()
        if any(lease.renew_at <= now for lease in leases):
            kept = rdq.heartbeat(*ids_and_tokens(leases), lease=self._lease)
            answered_at = time.monotonic()
            for lease in leases:
                lease.plan_renewal(now)
                if lease.claim.task_id in kept and self._leases.is_latest(lease):
                    lease.renewed_at, lease.confirmed_at = now, answered_at
                    lease.is_gone = False
                elif not (lease.is_gone or lease.is_committing):
                    lease.is_gone = True
                    self._cancel(lease, "lease lost")
                    if lease.outcome is None:
                        self._gone(lease)
            self._answered()
        self._resends.answer(rdq)
        self._planned_at = min((lease.renew_at for lease in leases), default=float("inf"))
        return self._planned_at - now if leases else None

    def failed(self, error: psycopg.Error) -> float:
        """Cancel the handlers whose lease has expired; return the pause before the next try."""
        leases = self._leases.to_renew()
        self._limit_patience(leases)
        now = time.monotonic()
        for lease in leases:
            if lease.expires_at <= now:
                self._cancel(lease, "lease ended unrenewed")
        # A short lease cannot wait for the end of a long pause.
        return min([self.session.pause, *(lease.claim.lease_seconds / 3 for lease in leases)])

    def _limit_patience(self, leases: Sequence[Lease]) -> None:
        """Limit the time of the next call, or of connecting for it, to what the leases allow."""
        seconds = (lease.claim.lease_seconds for lease in leases)
        self._shortest = min(seconds, default=float("inf"))
        patience = max(LEAST_PATIENCE_SECONDS, self._shortest / 6)
        self.session.patience = min(patience, self._longest_patience)

    def _cancel(self, lease: Lease, event: str) -> None:
        lease.lost = True
        # An attempt with an outcome needs no cancellation: it is about to be reported, or it was
        # reported while we asked.
        if lease.outcome is None and not lease.task.cancellation.is_requested:
            lease.cancel()
            self._lost(lease)
            log(logging.WARNING, event, **lease.labels)
