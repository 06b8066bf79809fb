"""Asks the database which callbacks may be sent a second time within their attempt.

Only those may reuse a connection, so a claim asks ``rdq.may_resend`` in its own statement. If the
connection turns out to be stale, the heartbeat's thread asks once more: by then the task may be
cancelled, withdrawn or reclaimed, or its queue may forbid repeats.
"""

from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future

import psycopg

from rdq_runner.database.functions import Functions
from rdq_runner.database.rows import Endpoint
from rdq_runner.database.sessions import is_outage
from rdq_runner.tasks.leases import Lease, ids_and_tokens


class Resends:
    """The questions of one runner.

    :param is_on: whether the runner reuses connections at all.
    :param wake: wakes the thread that calls `answer`.
    """

    def __init__(self, is_on: bool, wake: Callable[[], None]) -> None:
        self._is_on = is_on
        self._wake = wake
        self._asked: deque[tuple[Lease, Future[bool]]] = deque()
        self.in_claims = False
        """Whether claims ask. If they do not, each callback gets a new connection."""

    def refresh(self, endpoints: Sequence[Endpoint]) -> None:
        """Let claims ask if an endpoint may be HTTPS."""
        may_be_https = any(one.url.startswith(("https:", "env:")) for one in endpoints)
        self.in_claims = self._is_on and may_be_https

    def ask(self, lease: Lease) -> Future[bool]:
        """Ask, from any thread, whether a task may be sent again now."""
        answer = Future[bool]()
        self._asked.append((lease, answer))
        self._wake()
        return answer

    def answer(self, rdq: Functions) -> None:
        """Answer all open questions in one call.

        After an outage they stay open, because the heartbeat's session is seldom used, and may have
        been ended long ago. After any other error, the answer is no.
        """
        asked = [self._asked.popleft() for _ in range(len(self._asked))]
        allowed = set()
        try:
            if asked:
                allowed = rdq.may_resend(*ids_and_tokens(lease for lease, _ in asked))
        except psycopg.Error as error:
            if is_outage(error):
                self._asked.extend(
                    (lease, answer) for lease, answer in asked if not answer.cancelled()
                )
                asked = []
            raise
        finally:
            for lease, answer in asked:
                if answer.set_running_or_notify_cancel():
                    answer.set_result(lease.claim.claim_token in allowed)
