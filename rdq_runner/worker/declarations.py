"""Declares the policies of a runner's handlers in each queue, before its first claim there.

It does so only once. If a runner declared again after a reconnect, an old one would undo a deploy.
The database keeps the policies of a dropped queue, so one that is created again needs no call.
"""

import logging
import time
from collections.abc import Sequence
from typing import Final

import psycopg

from rdq_runner.database.configuration_errors import Misconfigured, Mistake
from rdq_runner.database.functions import Functions
from rdq_runner.handlers import Handlers
from rdq_runner.tasks.handler_policies import policy_document
from rdq_runner.text.logs import log

# A queue that was gone for this long counts as new. The database keeps its policies for longer.
_FORGET_SECONDS: Final = 24 * 3600

_CANCELLED: Final = Mistake(
    "policies are not declared",
    "The database has cancelled the call that stores the policies of the handlers, and no task is"
    " claimed without them. If that repeats, raise statement_timeout for the runner's role.",
)


class _Cancelled(Misconfigured, psycopg.errors.QueryCanceled):
    """The call was cancelled, so it is worth another try."""

    _defined_in = __name__


class Declarations:
    """The policies of some handlers, and the queues that have them.

    :raises ValueError: JSON cannot carry a value of a policy.
    """

    def __init__(self, handlers: Handlers) -> None:
        self._policies = {
            each.name: policy_document(each.name, each.policy)
            | ({"queue": each.queue} if each.queue else {})
            for each in handlers.registrations()
        }
        self._has_policy = any(each.policy for each in handlers.registrations())
        self._has_declared = False
        self._seen_at: dict[str, float] = {}

    def declare(self, rdq: Functions, queues: Sequence[str] | None) -> Sequence[str] | None:
        """Declare in those of the queues that are new; return the queues to claim from.

        :param queues: None means all that the role may work on. With a policy, their names are
            returned, or a claim could take a task from a queue that was created just now.
        :raises psycopg.Error: also for a wrong value of a policy (RD002).
        """
        if queues is None and self._has_policy:
            queues = [*rdq.policies(None)]
        new = [queue for queue in queues or () if queue not in self._seen_at]
        # The first call is made even without a queue, so that a wrong value ends the start.
        if self._policies and (new or not self._has_declared):
            self._send(rdq, new or None)
        self._has_declared = True
        now = time.monotonic()
        recent = {queue: at for queue, at in self._seen_at.items() if now - at < _FORGET_SECONDS}
        self._seen_at = recent | dict.fromkeys(queues or (), now)
        return queues

    def _send(self, rdq: Functions, queues: Sequence[str] | None) -> None:
        try:
            bans = rdq.declare_policies(queues, self._policies, _log_notice)
        except psycopg.errors.QueryCanceled as error:
            raise _Cancelled.by(_CANCELLED, error) from error
        for each in bans:
            log(
                logging.WARNING,
                "the database keeps a ban on repeats that the code lacks",
                queue=each.queue,
                handler=each.handler,
                policy=each.policy,
                hint=f"To remove it, run this and restart a worker: {each.remedy}",
            )


def _log_notice(notice: psycopg.errors.Diagnostic) -> None:
    fields = {"notice": notice.message_primary, "hint": notice.message_hint}
    log(logging.WARNING, "notice about a policy", **fields)
