"""Declares the policies of a runner's handlers in each queue, before its first claim there.

It does so only once. If a runner declared again after a reconnect, an old one would undo a deploy.
"""

import logging
from collections.abc import Sequence

import psycopg

from rdq_runner.database.functions import Functions
from rdq_runner.handlers import Handlers
from rdq_runner.tasks.handler_policies import policy_document
from rdq_runner.text.logs import log


class Declarations:
    """The policies of some handlers, and the queues that have them.

    :raises ValueError: JSON cannot carry a value of a policy.
    """

    def __init__(self, handlers: Handlers) -> None:
        self._policies = {
            each.name: policy_document(each.name, each.policy) for each in handlers.registrations()
        }
        self._has_policy = any(self._policies.values())
        self._has_declared = False
        self._queues: set[str] = set()

    def declare(self, rdq: Functions, queues: Sequence[str] | None) -> Sequence[str] | None:
        """Declare in those of the queues that are new; return the queues to claim from.

        :param queues: None means all that the role may work on. With a policy, their names are
            returned, or a claim could take a task from a queue that was created just now.
        :raises psycopg.Error: also for a wrong value of a policy (RD002).
        """
        if queues is None and self._has_policy:
            queues = [*rdq.policies(None)]
        new = [queue for queue in queues or () if queue not in self._queues]
        # The first call is made even without a queue, so that a wrong value ends the start.
        if self._policies and (new or not self._has_declared):
            self._send(rdq, new or None)
        self._has_declared = True
        # A queue that is left out may have been dropped, together with its policies.
        self._queues = {*(queues or ())}
        return queues

    def _send(self, rdq: Functions, queues: Sequence[str] | None) -> None:
        for each in rdq.declare_policies(queues, self._policies, _log_notice):
            log(
                logging.WARNING,
                "the database has a policy that the code lacks",
                queue=each.queue,
                handler=each.handler,
                policy=each.policy,
                hint=f"It still holds. To remove it: {each.remedy}",
            )


def _log_notice(notice: psycopg.errors.Diagnostic) -> None:
    fields = {"notice": notice.message_primary, "hint": notice.message_hint}
    log(logging.WARNING, "notice about a policy", **fields)
