"""How routes answer with many rows: a page, an export of all pages, or the first ones."""

from collections.abc import Callable
from functools import partial
from typing import Any
from urllib.parse import urlencode

from msgspec import Struct
from starlette.responses import Response

from rdq_admin.operations.statements import Statement
from rdq_server.api.calls import Call
from rdq_server.api.encoding import JSON, NDJSON, answer, lines
from rdq_server.core.database import Row
from rdq_server.core.shapes import Listing, shaped


class Page[S: Struct](Struct):
    """For the next page, repeat the request with `next` as `after`, or follow the header `Link`.

    Where a route offers NDJSON, `Accept: application/x-ndjson` gets all pages, an item on each
    line. If that fails midway, the last line is a problem, and the transfer ends with an error.
    """

    items: list[S]
    next: str | None


class Top[S: Struct](Struct):
    """The first items of a list that has no pages. If it is `cut`, narrow the filter."""

    items: list[S]
    cut: bool
    next: None = None


def paged(page: Any) -> dict[int, Any]:
    """Return the answers of a route that uses `listing`."""
    return {200: {JSON: page, NDJSON: bytes}}


async def listing[S: Struct](call: Call, listed: Listing[S], query: Any) -> Response:
    """Answer with the page that the query's `max_rows` and `after` name, or with all pages."""
    if _wants_lines(call):
        streams = call.service.streams
        page = partial(listed.read, max_rows=query.max_rows)
        pages = streams.pages(lambda at: call.look(page(after=at)), listed.key, query.after)
        chunks = (lines(shaped(listed.shape, row) for row in rows) async for rows in pages)
        return await streams.answer(call.token, chunks, NDJSON, lambda p: lines([p.details()]))
    return linked(call, Page(*await call.page(listed, query.max_rows, query.after)))


def whole[S: Struct](shape: type[S], rows: list[Row]) -> Page[S]:
    """Return a list that is short enough for one page."""
    return Page([shaped(shape, row) for row in rows], None)


async def top[S: Struct](
    call: Call, shape: type[S], most: int, read: Callable[..., Statement]
) -> Top[S]:
    """Return the first rows of `read(max_rows)`."""
    return Top(*await call.top(shape, most, read))


def linked[S: Struct](call: Call, page: Page[S]) -> Response:
    """Answer with a page, and a link to the next (RFC 8288)."""
    if page.next is None:
        return answer(page)
    path = call.scope["rdq.route"].split()[1].format(**call.scope["path_params"])
    kept = [pair for pair in call.request.query_params.multi_items() if pair[0] != "after"]
    query = urlencode([*kept, ("after", page.next)])
    return answer(page, link=f'<{call.url(path)}?{query}>; rel="next"')


def _wants_lines(call: Call) -> bool:
    """Generated clients accept all that a route offers, so JSON wins if both are named."""
    accepted = call.request.headers.get("accept", "").lower()
    return NDJSON in accepted and JSON not in accepted
