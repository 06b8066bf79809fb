"""Dead letters with their payloads and histories, as a file that ``dlq import`` reads."""

from typing import Final

from starlette.responses import Response

from rdq_admin.operations import exports
from rdq_server.console.page import Page, Routes
from rdq_server.console.selections import ticked
from rdq_server.core import exact_json
from rdq_server.core.database import Row
from rdq_server.http.problems import Problem
from rdq_server.http.streams import Chunks


async def export(page: Page) -> Response:
    """Send all that match. If that fails, the last line says so, and the download fails."""
    filters, streams = page.seen(others=["task_ids"]) | ticked(page), page.service.streams
    archived = page.path.startswith("/archive")

    async def read(after: str | None) -> list[Row]:
        page.ran.clear()
        rows = await page.rows(exports.page(filters, archived, after))
        if not (rows or after):
            raise Problem(404, "no dead letter matches, so there is nothing to export")
        if too_large := [row["too_large"] for row in rows if row["too_large"]]:
            hint = "Export the others with 'rdq-runner dlq export', or archive this one first."
            raise Problem(409, exports.too_large(too_large), hint, code="RD004")
        if not all(row["is_whole"] for row in rows):
            hint = "An admin of their queues can export them. Do not purge them before that."
            raise Problem(403, exports.NOT_WHOLE, hint, code="RD007")
        return rows

    async def chunks() -> Chunks:
        ending = b""
        async for rows in streams.pages(read):
            yield ending + exports.text(rows)
            ending = exports.ENDING
        yield ending

    def last_words(problem: Problem) -> bytes:
        said = {"error": f"This export is incomplete: {problem.detail}."}
        return exports.ENDING + exact_json.encode(said) + b"\n"

    name = f"{'archive' if archived else 'dead-letters'}-{page.now:%Y%m%dT%H%M%SZ}.jsonl"
    headers = {"content-disposition": f'attachment; filename="{name}"'}
    return await streams.answer(page.person, chunks(), "application/x-ndjson", last_words, headers)


ROUTES: Final[Routes] = {
    "GET /dead-letters/export.jsonl": export,
    "GET /archive/export.jsonl": export,
}
