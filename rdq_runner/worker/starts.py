"""Hands claimed tasks to their executors. Those that were claimed ahead wait for a slot here.

The thread that frees a slot starts the next task, which saves waking another. One thread at a time
does so, and it also serves those that come meanwhile. So no executor is called twice at once, even
if it ends an attempt right away.

A waiting task is given back instead if it has waited for a second, if its lease has ended, if its
claim was revoked (see `Revocations`), or if the runner stops. The database returns it to its place.

A notification can be lost without a sign, as on a connection that has gone silent. So tasks that
have waited for unusually long start only after a heartbeat has confirmed their leases.
"""

import asyncio
import logging
import math
import threading
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from contextvars import Context
from itertools import groupby
from operator import attrgetter
from typing import Final
from uuid import UUID

from rdq_runner.database.timers import Timers
from rdq_runner.tasks.executors import Executor, Finish, Routes
from rdq_runner.tasks.leases import Lease, Leases, by_handler
from rdq_runner.tasks.outcomes import Release
from rdq_runner.text.logs import log, log_each, on_node
from rdq_runner.worker.limits import Limits
from rdq_runner.worker.revocations import Revocations

NOT_STARTED: Final = Release("it was claimed ahead, and has not started")
_RUN: Final = attrgetter("run")
_LABELS: Final = attrgetter("labels")


class Starts:
    """Starts attempts. Any thread may call it, but only the listener's says what it has heard.

    :param slots: how many handlers the runner runs at once.
    :param longest_wait: the seconds for which a task may wait.
    :param finish: takes the outcome of a task that is handed back without an attempt.
    :param gave_back: called after waiting tasks were given back, with whether they had waited for
        too long.
    :param give_up: called with the error if a waiting task cannot be handed to its executor.
    :param confirm_after: the seconds after which a waiting task's lease must be confirmed again.
    :param confirm: asks for a heartbeat, whose thread then calls `confirmed`.
    """

    def __init__(
        self,
        routes: Routes,
        limits: Limits,
        leases: Leases,
        timers: Timers,
        *,
        slots: int,
        longest_wait: float,
        finish: Finish,
        gave_back: Callable[[bool], None],
        give_up: Callable[[BaseException], None],
        confirm_after: float = math.inf,
        confirm: Callable[[Sequence[Lease]], None] = lambda leases: None,
    ) -> None:
        self._routes = routes
        self._limits = limits
        self._leases = leases
        self._timers = timers
        self._slots = slots
        self._longest_wait = longest_wait
        self._finish = finish
        self._gave_back = gave_back
        self._give_up = give_up
        self._confirm_after = confirm_after
        self._confirm = confirm
        self._starting = threading.Lock()
        self._planned: set[asyncio.AbstractEventLoop] = set()
        """The event loops that will start waiting tasks after their current round."""
        self._revocations = Revocations()
        self._is_closed = False
        self._run: Callable[..., None] = _run

    def start(self, leases: Iterable[Lease]) -> list[Lease]:
        """Start or hand back tasks that have a slot, and return those whose handler is unknown."""
        by_executor: dict[Executor, list[Lease]] = {}
        unknown = []
        for lease in leases:
            name = lease.claim.handler
            if not (executor := self._routes.find(lease.claim.queue, name)):
                unknown.append(lease)
            elif self._limits.admit(lease, self._leases.running):
                by_executor.setdefault(executor, []).append(lease)
            else:
                # This happens only when a limited handler is met in a queue for the first time.
                self._finish(lease, Release(f"no room for more of handler {name!r} in this runner"))
        with self._starting:
            for executor, its_leases in by_executor.items():
                _run(executor.run, its_leases)
        self._start_waiting()
        return unknown

    def route(self, leases: Iterable[Lease]) -> list[Lease]:
        """Choose the executors of tasks that will wait; return those whose handler is unknown."""
        unknown = []
        for names, group in by_handler(leases):
            if executor := self._routes.find(*names):
                run = executor.run
                for lease in group:
                    lease.run = run
            else:
                unknown += group
        return unknown

    def hold(self, leases: Sequence[Lease]) -> None:
        """Let tasks wait for a slot. Each has its `Lease.run`."""
        self._run = on_node(_run)  # whichever thread starts them, the log names this one's node
        self._leases.take_ahead(leases)
        self._timers.after(self._longest_wait, self._give_back)
        if self._is_closed or any(map(self._revocations.covers, leases)):
            self._give_back()
        self._start_waiting()

    def freed(self) -> None:
        """Start waiting tasks, because a slot has become free."""
        if not self._leases.waiting_count:
            return
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            self._start_waiting()
            return
        # Many attempts end in one round of an event loop. It is cheaper to replace them together.
        if loop not in self._planned:
            self._planned.add(loop)
            # Not with the variables of the handler that has just ended.
            loop.call_soon(self._after_round, loop, context=Context())

    def paused(self, queue: str) -> None:
        """Give back the waiting tasks of a queue, also those of a claim that is on its way."""
        self._revocations.paused(queue)
        self._give_back()

    def cancelled(self, task_ids: Collection[UUID]) -> None:
        """Drop these tasks if they wait, also if their claim is on its way.

        They are released like any other. That frees the slots which the database keeps for them,
        and loses no task if the notification was not rdq's.
        """
        waiting = self._leases.waiting()
        self._revocations.cancelled(task_ids)
        self._give_back()
        lost = (lease.labels for lease in waiting if lease.claim.task_id in task_ids)
        log_each(logging.WARNING, "lease lost", lost)

    def listening(self, is_listening: bool) -> None:
        """Give back what waits, because the runner has stopped or only just begun to listen."""
        self._revocations.listening(is_listening)
        self._give_back()

    @property
    def may_hold(self) -> bool:
        """Whether tasks may wait here, because the runner would hear of their cancel."""
        return self._revocations.are_heard

    def confirmed(self) -> None:
        """Drop or start waiting tasks, because a heartbeat has said which are still held."""
        self._give_back()
        self._start_waiting()

    def close(self) -> None:
        """Give back what waits. No waiting task starts after this has returned."""
        with self._starting:
            self._is_closed = True
        self._give_back()

    def _after_round(self, loop: asyncio.AbstractEventLoop) -> None:
        self._planned.discard(loop)
        self._start_waiting()

    def _start_waiting(self) -> None:
        leases = self._leases
        # It looks again after each release, for the threads that have found the lock held.
        while (
            leases.waiting_count
            and leases.running_count < self._slots
            and self._starting.acquire(blocking=False)
        ):
            try:
                starting = leases.fill(self._slots, self._may_start)
                for run, group in groupby(starting, _RUN):
                    self._run(run, [*group])
            except Exception as error:  # or their leases would be renewed for ever
                self._give_up(error)
                return
            finally:
                self._starting.release()
            if not starting:
                self._give_back()
                first = leases.waiting()[:1]
                if first and not self._is_confirmed(first[0], time.monotonic()):
                    self._confirm(first)  # a heartbeat renews all leases
                    return

    def _may_start(self, lease: Lease, now: float) -> bool:
        return self._may_wait(lease, now) and self._is_confirmed(lease, now)

    def _is_confirmed(self, lease: Lease, now: float) -> bool:
        since = now - self._confirm_after
        return lease.began_at > since or lease.confirmed_at > since

    def _may_wait(self, lease: Lease, now: float) -> bool:
        return (
            now < lease.began_at + self._longest_wait
            and now < lease.expires_at
            and not self._revocations.covers(lease)
            and not lease.task.cancellation.is_requested
            and not self._is_closed
        )

    def _give_back(self) -> None:
        """Give back the waiting tasks that may not start any more."""
        overdue_at = time.monotonic() - self._longest_wait
        is_overdue = any(lease.began_at <= overdue_at for lease in self._leases.waiting())

        def may_stay(lease: Lease, now: float) -> bool:
            # The tasks behind an overdue one go with it, or they would overtake it.
            return not is_overdue and self._may_wait(lease, now)

        if leases := self._leases.give_back(may_stay, NOT_STARTED):
            log(logging.INFO, "waiting tasks given back", count=len(leases))
            self._gave_back(is_overdue)


def _run(run: Callable[[Sequence[Lease]], None], leases: Sequence[Lease]) -> None:
    log_each(logging.INFO, "attempt begins", map(_LABELS, leases))
    run(leases)
