"""During a deploy, a runner meets tasks of newer code. It leaves them to a runner that has that."""

import random
from typing import Final

from rdq_runner.database.functions import Functions
from rdq_runner.tasks.leases import Lease
from rdq_runner.tasks.outcomes import Failure, MalformedPayload, Release

UNROUTABLE_DELAY_SECONDS: Final = 60.0
"""About when a task that this runner cannot run is due again."""

_JITTER: Final = 0.2
# A mark and no subclass, because error rules and causes know the failure by the name of its type.
_MARK: Final = "_rdq_may_be_newer"


def for_another_runner(reason: str, if_edited: Failure | None = None) -> Release:
    """Return the outcome of a task whose handler or arguments this runner does not know."""
    delay = UNROUTABLE_DELAY_SECONDS * random.uniform(1 - _JITTER, 1 + _JITTER)
    return Release(reason, delay, warning=if_edited is not None, if_edited=if_edited)


def unknown_to_this_code(message: str) -> MalformedPayload:
    """Return the error for a payload whose only fault is to have more than this code knows."""
    error = MalformedPayload(message)
    vars(error)[_MARK] = True
    return error


def may_be_newer(error: BaseException) -> bool:
    """Whether an error comes from `unknown_to_this_code`."""
    return type(error) is MalformedPayload and _MARK in vars(error)


def fail_if_edited(rdq: Functions, lease: Lease) -> None:
    """Turn such a release into its failure, if no producer has written the payload."""
    if not (isinstance(release := lease.outcome, Release) and release.if_edited):
        return
    if rdq.is_edited(lease.claim.task_id, lease.claim.claim_token):
        lease.outcome = release.if_edited
