"""Clients that work beside an upgrade, and rest while their work would show nothing."""

import math
import threading
import time

from tests.support.waiting import FULL, LONGEST_SECONDS


class Client(threading.Thread):
    """Repeats its work until a stop or an error; from `slows_at` on, ever more slowly."""

    def __init__(self, work, connection):
        super().__init__(name=getattr(work, "func", work).__name__)
        self.work, self.connection = work, connection
        self.turns, self.longest, self.error, self.stopping = 0, 0.0, None, False
        self.slows_at = self._rests_at = math.inf
        self._changed = threading.Condition()

    def run(self):
        while self._may_go_on():
            began = time.monotonic()
            try:
                self.work(self.connection, self.turns)
            except Exception as error:
                self.error, self.stopping = error, True
            self.longest = max(self.longest, time.monotonic() - began)
            self.turns += 1
            if (late := began - self.slows_at) > 0:
                time.sleep(late / 10)

    def allow(self, turns):
        """Let it finish so many more turns, and then rest. With FULL, it never rests."""
        with self._changed:
            self._rests_at = self.turns + turns
            self._changed.notify_all()

    def wait(self):
        """Wait until it has finished the turns that were allowed, or has failed."""
        with self._changed:
            assert self._changed.wait_for(
                lambda: self.stopping or self.turns >= self._rests_at, LONGEST_SECONDS
            ), f"{self.name} is stuck"

    def stop(self):
        with self._changed:
            self.stopping = True
            self._changed.notify_all()
        self.join()

    def _may_go_on(self):
        with self._changed:
            self._changed.notify_all()
            self._changed.wait_for(lambda: FULL or self.stopping or self.turns < self._rests_at)
            return not self.stopping


def allow(clients, turns):
    for client in clients:
        client.allow(turns)


def do_a_round(clients):
    """Let all clients do one turn, at the same time. None may have failed."""
    allow(clients, 1)
    for client in clients:
        client.wait()
    errors = {client.name: client.error for client in clients if client.error}
    assert not errors, errors
