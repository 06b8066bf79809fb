"""The route that erases a person's data. Its terms come in the body, which no log has."""

from typing import Annotated, Literal
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType, field

from rdq_admin.operations import statements
from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.core.shapes import Reason, Text, arguments, shaped

Term = Annotated[Text, Meta(min_length=3, max_length=240)]


class NewErasure(Reason, kw_only=True):
    """The parameters of `rdq.erase_many`. To mask `terms` alone, give no id in `task_ids`."""

    task_ids: Annotated[list[UUID], Meta(max_length=10000)]
    terms: Annotated[list[Term], Meta(max_length=10)] = field(default_factory=list)
    dry_run: bool = False


class Kept(Struct):
    """Something that still has a term, or may have it.

    A `doubtful` task has it joined to more, as in `order-4711`. `unread` are the `queues` of which
    you are no admin, or `tasks` tasks of a queue, such as `id`, whose `payload` is no text.
    """

    kind: Literal["task", "redrive", "lane", "queue", "endpoint", "audit", "doubtful", "unread"]
    id: str
    queue: str | None
    found_in: str
    tasks: int | UnsetType = UNSET


class Erasure(Struct):
    """The row of `rdq.erase_many`. `masked` counts the other rows that have changed, by table."""

    erased: int
    events: int
    unknown: int
    masked: dict[str, int]
    kept: list[Kept]


@route("POST", "/erase", {200: Erasure}, errors=[409])
async def erase(call: Call, body: NewErasure) -> Erasure:
    """Delete tasks of any status with every copy that rdq has made, and mask terms elsewhere.

    It needs the capability `admin`, and an id in another queue counts as `unknown`. It does not
    search: `POST /v1/search` with the status `ALL` finds the ids. It is safe to repeat, and
    complete only if `kept` is empty.
    """
    return shaped(Erasure, await call.row(statements.query("erase_many", **arguments(body))))
