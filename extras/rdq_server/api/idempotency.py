"""The header Idempotency-Key.

The IETF draft makes it a structured string, ``"abc"``, and most clients send ``abc``. Both are the
same key. Older servers took the quotes for a part of it, and what they have stored keeps its id.
"""

import re
from typing import Final

from msgspec import Struct, field, structs

from rdq_admin.operations import statements
from rdq_server.api.calls import Call
from rdq_server.api.encoding import invalid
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
    return sent if _STRING.fullmatch(content) else content  # or it would pass for an older key


async def keyed[S: Struct](call: Call, body: S, headers: RequestKey) -> S:
    """Return the body that starts a run, with the header as its `request_id`."""
    sent, own = headers.key, structs.asdict(body)["request_id"]
    if sent and not own:
        return structs.replace(body, request_id=await _request_id(call, sent))
    if sent and own not in (sent, key(sent)):
        raise invalid("Idempotency-Key and request_id differ; give only one of them")
    return body


async def _request_id(call: Call, sent: str) -> str:
    if key(sent) != sent:
        known = statements.call("known_redrive", role=await call.role(), request_id=sent)
        [row] = await call.database.rows(None, known)
        if row["known_redrive"]:
            return sent
    return key(sent)
