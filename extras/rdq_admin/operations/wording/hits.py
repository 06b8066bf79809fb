"""Says in a few characters what a search has matched, and what it has left."""

import re
from collections.abc import Mapping
from typing import Any, Final

# The rest of the value or the words on each side of the term.
_BEFORE: Final = re.compile(r'[^"{}\[,=]{0,16}$')
_AFTER: Final = re.compile(r'[^"{}\],&]{0,12}')


def matched(match: Mapping[str, Any], term: str) -> str:
    """Return one of the ``matches`` of ``rdq.search`` as ``customer: C-94711``."""
    before, _, after = match["excerpt"].partition("[term]")
    head, tail = _BEFORE.findall(before)[0].lstrip(": "), _AFTER.findall(after)[0]
    return f"{match['field'] or match['found_in']}: {head}{term}{tail}".rstrip()


def leaves_only_look_alikes(page: str | None) -> bool:
    """Tell whether a search has read every task, by the ``page`` with which it goes on."""
    return page is not None and page.endswith(";back;")  # see rdq._search_cursor
