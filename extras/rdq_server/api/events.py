"""The progress of a run, as server-sent events."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Literal

from msgspec import Struct
from starlette.responses import Response

from rdq_server.api.calls import Call
from rdq_server.core import exact_json
from rdq_server.core.runs import Run
from rdq_server.http.problems import Problem
from rdq_server.http.streams import EVENTS, Chunks, changes, event


class Event(Struct):
    """A server-sent event. Its `data` is JSON."""

    event: Literal["progress", "end", "problem"]
    data: str


async def progress(call: Call, looks: AsyncGenerator[Run]) -> Response:
    """Answer with an event for each look that differs from the last, until the end."""

    async def events() -> Chunks:
        async with aclosing(looks):
            async for seen in looks:
                yield event("end" if seen.is_over else "progress", exact_json.encode(seen))
                if seen.is_over:
                    return

    return await call.service.streams.answer(call.token, changes(events()), EVENTS, _explain)


def _explain(problem: Problem) -> bytes:
    return event("problem", exact_json.encode(problem.details()))
