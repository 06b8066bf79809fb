"""The methods of rdq.v1.WorkerService. Each translates its request for a function of the core."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final

import grpc
from msgspec import Raw

from rdq_server.core import checkpoints, exact_json, jsonb_guard, reports
from rdq_server.core.long_poll import Claim, LongPoll
from rdq_server.core.reports import Held, ReportList, unless_stale
from rdq_server.core.shapes import Input, Seconds, Text
from rdq_server.grpc import messages, statuses
from rdq_server.grpc.messages import Fields, checked, fields, flat, invalid
from rdq_server.grpc.methods import Call, Method

CLAIM: Final = messages.WORKER_SERVICE.methods_by_name["Claim"]
# By default, a client refuses a response of more than 4 MiB. The rest is left for headers.
_MOST_PAYLOAD_BYTES: Final = 2 * 2**20


class _Reports(Input):
    reports: ReportList


class _Release(Held):
    delay: Seconds | None = None
    reason: Text | None = None
    has_begun: bool = False


class _Snooze(Held):
    delay: reports.Delay
    reason: Text | None = None


async def claim(call: Call, request: Any, write: Callable[[bytes], Awaitable[None]]) -> None:
    """Claim tasks and `write` the response. If the worker has left, give them back."""
    poll = LongPoll(call, checked(Claim, await flat(request)), call.departure, _MOST_PAYLOAD_BYTES)
    tasks, _ = await poll.find()
    claimed = {"tasks": tasks, "refused_queues": poll.refused}
    response = messages.serialized(CLAIM.output_type, claimed)

    async def send() -> bool:
        if not call.departure.done():
            with suppress(grpc.aio.BaseError):
                await write(response)
                # A client has its response only with the status, which follows.
                return not call.departure.done()
        return False

    if not await poll.deliver(len(response), send):
        raise statuses.Cancelled("the call has ended")


async def _heartbeat(call: Call, request: Any) -> object:
    asked = checked(reports.Heartbeats, {"tasks": [], **await flat(request)})
    return {"tasks": await reports.heartbeat(call, asked)}


async def _report(call: Call, request: Any) -> object:
    # Too many values are refused before they are built.
    jsonb_guard.check_count(len(request.reports))
    jsonb_guard.check_count(sum(messages.values_in(each.failure) for each in request.reports))
    given = checked(_Reports, {"reports": [*map(_one_report, request.reports)]})
    return {"reports": await reports.report(call, given.reports)}


async def _release(call: Call, request: Any) -> object:
    given = checked(_Release, await flat(request))
    released = await reports.release(call, given, given.reason, given.delay, given.has_begun)
    return unless_stale(released)


async def _snooze(call: Call, request: Any) -> object:
    given = checked(_Snooze, await flat(request))
    return unless_stale(await reports.snooze(call, given, given.reason, given.delay))


async def _load_checkpoint(call: Call, request: Any) -> object:
    return {"checkpoint": await checkpoints.load(call, _held(request))}


async def _save_checkpoint(call: Call, request: Any) -> object:
    await checkpoints.save(call, _held(request), request.checkpoint)
    return {}


METHODS: Final[Mapping[str, Method]] = {
    "Heartbeat": _heartbeat,
    "Report": _report,
    "Release": _release,
    "Snooze": _snooze,
    "LoadCheckpoint": _load_checkpoint,
    "SaveCheckpoint": _save_checkpoint,
}


def _held(request: Any) -> Held:
    return checked(Held, {"task_id": request.task_id, "claim_token": request.claim_token})


def _one_report(message: Any) -> Fields:
    given = fields(message)
    flags = {name: given.pop(name) for name in ("hold_lane", "still_running") if name in given}
    if "failure" in given:
        failure = messages.failure(given["failure"])
        detail = Raw(exact_json.encode(failure.get("detail")))
        given["failure"] = failure | flags | {"detail": detail}
    elif flags:
        raise invalid("hold_lane and still_running need a failure")
    return given
