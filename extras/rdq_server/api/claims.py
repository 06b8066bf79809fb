"""The route that claims tasks. Its answer is sent so that we know when it has not arrived."""

import asyncio
from contextlib import suppress
from typing import Any, Final
from uuid import UUID

from msgspec import UNSET, Raw, Struct
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.encoding import JSON
from rdq_server.core import exact_json, large_json
from rdq_server.core.database import Row
from rdq_server.core.long_poll import Claim, LongPoll
from rdq_server.core.reports import Reported
from rdq_server.core.shapes import Time, shaped

# Some parsers refuse more than 64 levels. One payload must not make a whole answer unreadable.
MOST_LEVELS: Final = 50
# A failed write needs a few turns of the event loop until it shows as a departure.
_TURNS: Final = 4


class ClaimedTask(Struct):
    """A task that is yours until `lease_expires_at`, with the columns of `rdq.claim`.

    `payload_base64` always has the exact bytes. `payload` repeats them if the content type says
    text or JSON, and they are valid UTF-8, or valid JSON of at most 50 levels.
    """

    task_id: UUID
    claim_token: UUID
    queue: str
    handler: str
    handler_version: str | None
    lane: str | None
    headers: dict[str, str]
    attempt_no: int
    attempt_count: int
    redrive_count: int
    claimed_at: Time
    lease_expires_at: Time
    give_up_at: Time | None
    created_at: Time
    due_at: Time
    content_type: str
    payload_base64: bytes
    payload: Any = UNSET


class RefusedQueue(Struct):
    """A queue that your claim has left out, with the SQLSTATE and the reason. Log it."""

    queue: str
    code: str
    message: str
    hint: str


class Claimed(Struct, omit_defaults=True):
    """Your tasks, if any. `reports` answers those of your reports that were no plain success."""

    tasks: list[ClaimedTask]
    reports: list[Reported] = []
    refused_queues: list[RefusedQueue] = []


@route("POST", "/claims", {200: Claimed}, errors=[404])
async def claim(call: Call, body: Claim) -> Response:
    """Claim due tasks, and wait for some if there are none.

    The status is 200 even without tasks. Their payloads have at most 8 MiB together, unless there
    is only one. Send a random `request_id`, and keep it until you have received tasks: if an answer
    is lost, the next one then has the same tasks.

    `reports` are recorded at once, before any wait. After an error, send them again.
    """
    poll = LongPoll(call, body, call.departure)
    rows, reported = await poll.find()
    refused = [shaped(RefusedQueue, row) for row in poll.refused]
    claimed = Claimed([await _task(row) for row in rows], reported, refused)
    return _Delivery(claimed, poll, call.departure)


class _Delivery(Response):
    """Keeps the last byte until the rest has left. Once that is sent, the tasks may be running.

    ASGI does not say what has arrived, and a client that hangs up may have read everything.
    """

    def __init__(self, found: Claimed, poll: LongPoll, departure: asyncio.Future[None]) -> None:
        super().__init__(exact_json.encode(found), media_type=JSON)
        self._poll, self._departure = poll, departure

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        part = {"type": "http.response.body", "more_body": True}

        async def all_but_the_last_byte() -> bool:
            with suppress(OSError):
                await send(
                    {"type": "http.response.start", "status": 200, "headers": self.raw_headers}
                )
                await send({**part, "body": self.body[:-1]})
                await send({**part, "body": b""})  # waits while the buffer is full
                for _ in range(_TURNS):
                    await asyncio.sleep(0)
                return not self._departure.done()
            return False

        if await self._poll.deliver(len(self.body), all_but_the_last_byte):
            await send({**part, "body": self.body[-1:], "more_body": False})


async def _task(row: Row) -> ClaimedTask:
    await large_json.give_way(len(row["payload"]))
    readable = await _readable(row["payload"], row["content_type"])
    return shaped(ClaimedTask, row, payload_base64=row["payload"], payload=readable)


async def _readable(payload: bytes, content_type: str) -> object:
    media, _, parameters = content_type.lower().replace(" ", "").partition(";")
    if media.startswith("text/") and ("charset" not in parameters or "utf-8" in parameters):
        with suppress(UnicodeError):
            return payload.decode()
    elif media == JSON or media.endswith("+json"):
        return Raw(payload) if await large_json.is_readable(payload, MOST_LEVELS) else UNSET
    return UNSET
