"""Says how a cause stands, and shows, stops and resumes its recovery."""

from functools import partial
from uuid import UUID

from msgspec import Struct

from rdq_admin.operations import recovery
from rdq_server.core.client import Client
from rdq_server.core.dead_letters import Filter
from rdq_server.core.parameters import Fingerprint, FingerprintPrefix, members, taking
from rdq_server.core.shapes import Input, MaxRows, Reason, Time


class CauseStanding(Struct):
    """A row of `rdq.cause_standing`. `standing` is `ONGOING`, `UNKNOWN`, `OVER` or `FIX_FAILED`."""

    queue: str
    lane: str | None
    standing: str
    evidence: str | None
    finding: str
    summary: str
    dead_letters: int
    retrying: int
    at_least: bool
    code_version: str | None
    at: Time | None
    failed_versions: list[str] | None
    old_runners: int | None
    lanes: int


class Recovery(Struct):
    """A row of `rdq.recoveries`. `state` is `RESTING`, `PROBING`, `SENDING`, `PAUSED` or `STOPPED`.
    `tasks` are those that it still has to deliver; with `at_least`, there may be more.
    Behind a broker, `delivered` counts those that were sent back and have not returned.
    """

    queue: str
    fingerprint: str
    handler: str | None
    error_type: str | None
    lane: str | None
    state: str
    summary: str
    tasks: int
    at_least: bool
    delivered: int
    given_up: int
    probes: int
    began_at: Time | None
    next_probe_at: Time | None
    run_id: UUID | None
    stopped_at: Time | None
    stopped_by: str | None
    stop_reason: str | None


class StandingQuery(Filter, kw_only=True):
    """The parameters of `rdq.cause_standing`. It must name a cause or a fingerprint."""

    max_rows: MaxRows = 100


@taking(*recovery.FILTERS, fingerprint=FingerprintPrefix)
class RecoveryQuery(Input):
    """The parameters of `rdq.recoveries`."""

    max_rows: MaxRows = 100


class RecoveryAction(Reason, kw_only=True):
    """A cause as `rdq.causes` names it, or one of its fingerprints."""

    cause: Fingerprint


async def standing(client: Client, query: StandingQuery) -> tuple[list[CauseStanding], bool]:
    """Return how a cause stands in its worst lanes, and whether there are more."""
    read = partial(recovery.standing, members(query))
    return await client.top(CauseStanding, query.max_rows, read)


async def listed(client: Client, query: RecoveryQuery) -> tuple[list[Recovery], bool]:
    """Return the first recoveries that match, and whether there are more."""
    return await client.top(Recovery, query.max_rows, partial(recovery.listed, members(query)))


async def stop(client: Client, queue: str, given: RecoveryAction) -> None:
    """Stop the recovery of a cause."""
    await client.run(recovery.stop(queue, given.cause, given.reason))


async def resume(client: Client, queue: str, given: RecoveryAction) -> None:
    """Resume the recovery of a cause."""
    await client.run(recovery.resume(queue, given.cause, given.reason))
