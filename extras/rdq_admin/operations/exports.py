"""The file of an export, for the command line and the console alike: an envelope on each line.

The last brace of each page is held back until the next one has been read. So an export that is
interrupted ends within a line, and an import does not take it for complete.
"""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from rdq_admin.operations.statements import Arguments, Statement, json_object, select

ENDING: Final = b"}\n"
"""What `text` holds back. Write it before the next page, and after the last."""

NOT_WHOLE: Final = "your role may not see all of these tasks, so they could not be imported again"


def page(filters: Arguments, archived: bool, after: str | None) -> Statement:
    """Return a page of envelopes, as text, because Python would round their numbers."""
    given = {"filter": json_object(filters), "archived": archived or None, "after": after}
    too_large = "case when not envelope ? 'attempts' then envelope ->> 'id' end as too_large"
    columns = f"envelope::text, is_whole, page, matched, {too_large} from "
    return select(columns, "dlq_export", given)


def too_large(task_ids: Sequence[str]) -> str:
    """Say that no envelope can hold these tasks."""
    return f"too large to be exported, with a history of over 250 MB: task {', '.join(task_ids)}"


def text(rows: Sequence[Mapping[str, Any]]) -> bytes:
    """Return the lines of a page, without the `ENDING`."""
    return "\n".join(row["envelope"] for row in rows).encode()[:-1]
