"""The routes that say how a cause stands, and show, stop and resume its recovery."""

from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.lists import Top
from rdq_server.core import recovery
from rdq_server.core.recovery import CauseStanding, Recovery, RecoveryAction
from rdq_server.core.shapes import Name


@route("GET", "/causes/standing", {200: Top[CauseStanding]}, errors=[404])
async def get_standing(call: Call, query: recovery.StandingQuery) -> Top[CauseStanding]:
    """Say for each lane whether a cause goes on or is over; the worst lanes come first.

    Give a `queue` and a `cause`, or a `fingerprint`.
    """
    return Top(*await recovery.standing(call, query))


@route("GET", "/recoveries", {200: Top[Recovery]}, errors=[404])
async def list_recoveries(call: Call, query: recovery.RecoveryQuery) -> Top[Recovery]:
    """List what the queue setting `recover` is recovering, by cause and lane."""
    return Top(*await recovery.listed(call, query))


@route("POST", "/queues/{queue}/recoveries/stop", {204: None}, errors=[409])
async def stop_recovery(call: Call, queue: Name, body: RecoveryAction) -> None:
    """Stop the recovery of a cause in all its lanes, until it is resumed."""
    await recovery.stop(call, queue, body)


@route("POST", "/queues/{queue}/recoveries/resume", {204: None}, errors=[409])
async def resume_recovery(call: Call, queue: Name, body: RecoveryAction) -> None:
    """Resume the recovery of a cause that was stopped, or whose run was cancelled or reverted."""
    await recovery.resume(call, queue, body)
