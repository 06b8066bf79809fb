"""The route that gives old dead letters the fingerprints of today's rule."""

from msgspec import Struct

from rdq_admin.operations import statements
from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.core.shapes import Input, MaxRows, Name, arguments, shaped


class Regroup(Input):
    """The parameters of `rdq.regroup`."""

    queue: Name
    after: str | None = None
    max_rows: MaxRows = 1000
    reason: str | None = None


class Regrouped(Struct):
    """The row of `rdq.regroup`."""

    examined: int
    regrouped: int
    skipped: int
    page: str | None = None


@route("POST", "/regroups", {200: Regrouped}, errors=[404, 409])
async def regroup_dead_letters(call: Call, body: Regroup) -> Regrouped:
    """Give one batch of a queue's dead letters the fingerprints that they would get today.

    Repeat it with `page` as `after`, until the answer has no `page`.
    """
    return shaped(Regrouped, await call.row(statements.query("regroup", **arguments(body))))
