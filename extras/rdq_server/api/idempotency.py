"""The header Idempotency-Key.

The IETF draft makes it a structured string, ``"abc"``, and most clients send ``abc``. Both are the
same key.
"""

import re
from typing import Final

from msgspec import field, structs

from rdq_server.api.encoding import invalid
from rdq_server.core.runs import NewRun
from rdq_server.core.shapes import Input, ShortText

# A string of RFC 9651, 3.3.3. Parameters may follow, and none is defined.
_STRING: Final = re.compile(r'"((?:[ !#-\[\]-~]|\\["\\])+)"(?:; *[a-z*].*)?')


class RequestKey(Input):
    """Another way to give `request_id`."""

    key: ShortText | None = field(default=None, name="Idempotency-Key")


def key(sent: str) -> str:
    """Return the content of a structured string, and any other value as it is."""
    if not (string := _STRING.fullmatch(sent)):
        return sent
    content = re.sub(r"\\(.)", r"\1", string[1])
    # A string within a string stays as it was sent, because the ids of stored tasks come from that.
    return sent if _STRING.fullmatch(content) else content


def keyed(run: NewRun, headers: RequestKey) -> NewRun:
    """Return the body that starts a run, with the header as its `request_id`."""
    sent, own = headers.key, structs.asdict(run)["request_id"]
    if sent and not own:
        return structs.replace(run, request_id=key(sent))
    if sent and own not in (sent, key(sent)):
        raise invalid("Idempotency-Key and request_id differ; give only one of them")
    return run
