"""The leases that this process holds.

A lease is in one of four sets: it was claimed ahead, and waits for a slot; its handler is running;
the lease is gone, and the runner has abandoned a handler that has yet to end; or the handler has
finished and the outcome is still to be reported. As in the database, the place of a lease is its
state, and no counter or list repeats it. Free slots, the backlog of reports, the leases to renew
and what a shutdown hands back are all read from here.

A timeout gives an attempt its outcome while the handler runs on. Until that handler ends, its lease
is also in a fifth set, and is renewed, because that keeps its dedupe key and its place in a lane.
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final
from uuid import UUID

from rdq_runner.database.rows import Claim
from rdq_runner.tasks.outcomes import Committed, Failure, Outcome, Release, Snoozed, Success
from rdq_runner.tasks.task import Task

# Even a long lease is renewed so often, because that is how a handler learns of a cancel.
LONGEST_RENEWAL_SECONDS = 5.0
# From so many failures in a row on, the database may slow a runner.
STREAK: Final = 20


@dataclass(eq=False, slots=True)
class Lease:
    """One claimed task and its attempt. Times are those of `time.monotonic`."""

    claim: Claim
    task: Task
    key: int
    """The task's id as a number. Hashing a UUID takes a call in Python."""
    asked_at: float
    """When its claim was sent."""
    began_at: float
    """When it got a slot. Until then, when its claim was answered."""
    renewed_at: float
    renew_at: float
    """When the next renewal is due."""
    confirmed_at: float = 0.0
    """When a heartbeat last answered that the runner holds the task."""
    outcome: Outcome | None = None
    ended_at: float | None = None
    lost: bool = False
    """Another runner has the task, or may have had it since the lease expired."""
    is_gone: bool = False
    """The database has said that the attempt is over: it was cancelled or reclaimed."""
    is_committing: bool = False
    """The handler's own transaction has taken the lease, and has not failed. So a renewal may find
    the lease gone before the commit has returned."""
    is_committed: bool = False
    """The handler's own transaction has completed the task. Its hooks may still run."""
    is_abandoned: bool = False
    """The lease is gone, and the handler has not ended within the grace period."""
    is_resent: bool = False
    """The request of a callback was sent a second time, because its connection was stale."""
    interrupt: Callable[[], object] | None = None
    """Stops the handler, as far as that can be done, and does not block. Set while it runs."""
    run: Callable[[Sequence["Lease"]], None] | None = None
    """Starts it, if it was claimed ahead."""
    _labels: dict[str, object] | None = None

    @property
    def expires_at(self) -> float:
        """When others may reclaim the task. It is never later than the database's own time."""
        return self.renewed_at + self.claim.lease_seconds

    @property
    def seconds(self) -> float:
        """How long the handler has run; 0 until it has ended."""
        return self.ended_at - self.began_at if self.ended_at else 0.0

    @property
    def labels(self) -> dict[str, object]:
        """The fields that identify the attempt in a log line."""
        if self._labels is None:
            claim = self.claim
            self._labels = {
                "task": str(claim.task_id),
                "queue": claim.queue,
                "handler": claim.handler,
                "attempt": claim.attempt_no,
            }
        return self._labels

    @property
    def has_begun(self) -> bool:
        """Whether the handler's own code has started, or a callback may have been sent."""
        return self.task.cancellation.has_begun

    def plan_renewal(self, now: float) -> None:
        """Renew after a third of the lease, which leaves time for a second and a third try."""
        self.renew_at = now + min(self.claim.lease_seconds / 3, LONGEST_RENEWAL_SECONDS)

    def cancel(self) -> None:
        """Ask the handler to stop."""
        self.task.cancellation.set()


def ids_and_tokens(leases: Iterable[Lease]) -> tuple[list[UUID], list[UUID]]:
    """Return the task ids and the claim tokens, the first two arguments of several functions."""
    claims = [lease.claim for lease in leases]
    return [claim.task_id for claim in claims], [claim.claim_token for claim in claims]


def by_handler(leases: Iterable[Lease]) -> list[tuple[tuple[str, str], list[Lease]]]:
    """Group neighbours by queue and handler, so that what they share is looked up once."""
    groups = []
    queue = handler = None
    for lease in leases:  # itertools.groupby takes three times as long
        claim = lease.claim
        if claim.handler != handler or claim.queue != queue:
            queue, handler = claim.queue, claim.handler
            group: list[Lease] = []
            groups.append(((queue, handler), group))
        group.append(lease)
    return groups


class Leases:
    """All leases of this process; safe for threads. No change takes longer with more leases."""

    def __init__(self) -> None:
        self._waiting: deque[Lease] = deque()
        # Dictionaries serve as ordered sets; their values mean nothing.
        self._running: dict[Lease, None] = {}
        self._abandoned: dict[Lease, None] = {}
        self._finished: dict[Lease, None] = {}
        self._timed_out: dict[Lease, None] = {}
        self._latest: dict[int, Lease] = {}
        """By `Lease.key`. A task can have two leases here: see `take`."""
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._watchers = 0
        self._failed_in_a_row = 0
        self._ended_at = 0.0

    def take(self, claims: Iterable[Claim], asked_at: float) -> list[Lease]:
        """Add claimed tasks that have a slot.

        :param asked_at: when the claim was sent; the leases count from there.
        """
        leases = leases_of(claims, asked_at)
        with self._lock:
            self._make_latest(leases)
            self._running.update(dict.fromkeys(leases))
        return leases

    def take_ahead(self, leases: Sequence[Lease]) -> None:
        """Add claimed tasks that wait for a slot."""
        with self._lock:
            self._make_latest(leases)
            self._waiting.extend(leases)

    def _make_latest(self, leases: Iterable[Lease]) -> None:
        for lease in leases:
            # This runner may claim a task whose earlier lease has expired without its notice.
            if earlier := self._latest.get(lease.key):
                earlier.cancel()
            self._latest[lease.key] = lease

    def fill(self, slots: int, may_start: Callable[[Lease, float], bool]) -> list[Lease]:
        """Give the free ones of so many slots to waiting tasks, and return these.

        :param may_start: is asked for each task, with the time. The first that may not ends this.
        """
        starting = []
        with self._lock:
            now, waiting, running = time.monotonic(), self._waiting, self._running
            while waiting and len(running) < slots and may_start(waiting[0], now):
                lease = waiting.popleft()
                lease.began_at = now
                running[lease] = None
                starting.append(lease)
            self._notify()
        return starting

    def give_back(self, may_start: Callable[[Lease, float], bool], release: Release) -> list[Lease]:
        """End the waiting tasks that may not start with a release, and return them."""
        with self._lock:
            now = time.monotonic()
            leases = [lease for lease in self._waiting if not may_start(lease, now)]
            for lease in leases:
                lease.outcome, lease.began_at, lease.ended_at = release, now, now
                self._finished[lease] = None
            if leases:
                self._waiting = deque(lease for lease in self._waiting if lease.outcome is None)
                self._notify()
        return leases

    def is_latest(self, lease: Lease) -> bool:
        """Whether this runner has not claimed the lease's task again."""
        return self._latest.get(lease.key) is lease

    def abandon(self, lease: Lease) -> bool:
        """Interrupt a handler whose lease is gone, and free its slot; return whether it still ran.

        The lease is renewed until the handler ends, because that keeps its place in a lane.
        """
        with self._lock:
            if lease not in self._running or lease.is_committed or not lease.is_gone:
                return False
            self._abandoned[lease] = self._running.pop(lease)
            lease.is_abandoned = True
            self._notify()
        if interrupt := lease.interrupt:
            interrupt()
        return True

    def finish(self, lease: Lease, outcome: Outcome) -> bool:
        """Record the outcome of an attempt; return False if it already has one.

        After a timeout, the second outcome says that the handler has ended.
        """
        now = time.monotonic()
        with self._lock:
            place = self._abandoned if lease.is_abandoned else self._running
            if lease not in place:
                self._timed_out.pop(lease, None)
                return False
            del place[lease]
            if isinstance(outcome, Release):
                lease.task.cancellation.note_released()
            lease.outcome = outcome
            lease.ended_at = self._ended_at = now
            if isinstance(outcome, (Success, Committed)):  # a union would be built at each call
                self._failed_in_a_row = 0
            elif not isinstance(outcome, Snoozed):
                self._failed_in_a_row += 1
                if isinstance(outcome, Failure) and outcome.still_running:
                    self._timed_out[lease] = None
            self._finished[lease] = None
            self._notify()
            return True

    def settle(self, leases: Iterable[Lease]) -> None:
        """Remove leases whose outcome the database has."""
        with self._lock:
            for lease in leases:
                del self._finished[lease]
                if self._latest.get(lease.key) is lease:
                    del self._latest[lease.key]
            self._notify()

    def postpone(self, lease: Lease) -> None:
        """Move a finished lease to the end of the order in which outcomes are reported."""
        with self._lock:
            self._finished[lease] = self._finished.pop(lease)

    @property
    def waiting_count(self) -> int:
        """The number of leases that wait for a slot."""
        return len(self._waiting)

    @property
    def running_count(self) -> int:
        """The number of leases whose handler is running."""
        return len(self._running)

    @property
    def in_flight_count(self) -> int:
        """The number of leases that run or wait. One that is just starting counts once."""
        with self._lock:
            return len(self._running) + len(self._waiting)

    @property
    def finished_count(self) -> int:
        """The number of leases whose outcome is still to be reported."""
        return len(self._finished)

    @property
    def outrun_reports(self) -> bool:
        """Whether the database has yet to hear of most of a streak of failures.

        It slows a runner that fails where others succeed, but only once it knows. In a long streak
        most failures are reported, so claims and reports overlap again.
        """
        unreported = min(self._failed_in_a_row, len(self._finished))
        return (
            unreported >= max(STREAK, self._failed_in_a_row / 2)
            # The report may be waiting for a lock.
            and time.monotonic() < self._ended_at + 1
        )

    def waiting(self) -> list[Lease]:
        """Return the leases that wait for a slot."""
        with self._lock:
            return list(self._waiting)

    def in_flight(self) -> list[Lease]:
        """Return the leases whose handler is running, or that wait for a slot."""
        with self._lock:
            return [*self._running, *self._waiting]

    def running(self) -> list[Lease]:
        """Return the leases whose handler is running."""
        with self._lock:
            return list(self._running)

    def unfinished(self) -> list[Lease]:
        """Return the leases whose handler is running or abandoned."""
        with self._lock:
            return [*self._running, *self._abandoned]

    def finished(self, limit: int | None = None) -> list[Lease]:
        """Return the leases whose outcome is still to be reported, the first ones first."""
        with self._lock:
            return list(islice(self._finished, limit))

    def held(self) -> list[Lease]:
        """Return the leases whose outcome the database does not have yet."""
        with self._lock:
            return [*self._waiting, *self.unfinished(), *self._finished]

    def to_renew(self) -> list[Lease]:
        """Return the held leases, and those whose handler runs on after a reported timeout."""
        with self._lock:
            return [*self._waiting, *self.unfinished(), *(self._finished | self._timed_out)]

    def wait_for(self, condition: Callable[[], bool], seconds: float) -> bool:
        """Wait until the condition holds, at most for `seconds`; return whether it does.

        It is checked whenever a lease has changed, and after `look_again`.
        """
        with self._changed:
            self._watchers += 1
            try:
                return self._changed.wait_for(condition, seconds)
            finally:
                self._watchers -= 1

    def look_again(self) -> None:
        """Make `wait_for` check its condition now."""
        with self._lock:
            self._notify()

    def _notify(self) -> None:
        if self._watchers:
            self._changed.notify_all()


def leases_of(claims: Iterable[Claim], asked_at: float) -> list[Lease]:
    """Return the leases of a claim that was sent at `asked_at`, and has just been answered."""
    now = time.monotonic()
    leases = [
        Lease(claim, Task.of(claim), claim.task_id.int, asked_at, now, asked_at, asked_at)
        for claim in claims
    ]
    for lease in leases:
        lease.plan_renewal(asked_at)
    return leases
