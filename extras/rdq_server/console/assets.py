"""Templates and static files. A file's name has the hash of its content, so browsers keep it."""

import gzip
import hashlib
from datetime import timedelta
from pathlib import Path
from typing import Final

from jinja2 import Environment, FileSystemLoader, StrictUndefined
from starlette.requests import Request
from starlette.responses import Response

from rdq_admin.operations import filter_keys, limits, recovery, runs, statements
from rdq_admin.operations.show_sql import pasteable
from rdq_admin.operations.wording import brokers, redaction, stacks
from rdq_admin.operations.wording import runs as run_wording
from rdq_admin.operations.wording.answers import answer, blame, error_title, extra_attempt
from rdq_admin.operations.wording.excerpts import excerpts, with_ellipsis
from rdq_admin.operations.wording.groups import MESSAGE_HINT, without_lane
from rdq_admin.operations.wording.waiting import OBSTACLES
from rdq_server.console import text, verdicts
from rdq_server.console.commands import command

_HERE: Final = Path(__file__).parent


class Asset:
    """A static file, in memory."""

    def __init__(self, name: str, media_type: str) -> None:
        self._plain, self._type = (_HERE / "static" / name).read_bytes(), media_type
        self._packed = gzip.compress(self._plain, mtime=0)
        self.path = f"/static/{hashlib.sha256(self._plain).hexdigest()[:12]}/{name}"

    async def serve(self, request: Request) -> Response:
        """Answer anybody, signed in or not."""
        request.scope["rdq.route"] = "static"
        headers = {"cache-control": "max-age=31536000, immutable", "vary": "accept-encoding"}
        if "gzip" in request.headers.get("accept-encoding", ""):
            return Response(self._packed, 200, {**headers, "content-encoding": "gzip"}, self._type)
        return Response(self._plain, 200, headers, self._type)


ASSETS: Final = {
    "style": Asset("console.css", "text/css"),
    "script": Asset("console.js", "text/javascript"),
    "icon": Asset("icon.svg", "image/svg+xml"),
}

TEMPLATES: Final = Environment(
    loader=FileSystemLoader(_HERE / "templates"),
    autoescape=True,
    finalize=text.safe,
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
    auto_reload=False,
)
TEMPLATES.filters.update(
    {each.__name__: each for each in (*text.FILTERS, pasteable, command, with_ellipsis)}
)
TEMPLATES.globals.update(
    assets=ASSETS,
    statements=statements,
    filter_keys=filter_keys,
    runs=runs,
    recovery_calls=recovery,
    verdicts=verdicts,
    wording=run_wording,
    limits=limits,
    obstacles=OBSTACLES,
    stacks=stacks,
    redaction=redaction,
    answer=answer,
    blame=blame,
    extra_attempt=extra_attempt,
    error_title=error_title,
    excerpts=excerpts,
    brokers=brokers,
    message_hint=MESSAGE_HINT,
    without_lane=without_lane,
    hour=timedelta(hours=1),
)
