"""Carries a form from its POST to the page that shows it again, so that this page is a GET.

The forms travel in a cookie, and the address has only a random id. So any server can show the page,
also during an outage or on a standby, and no server, log or history holds what was typed.

Of a form that is too large for the cookie, only a stub travels there, and console.js keeps its page
in the tab for as long as the cookie has the stub. So forms of all sizes end by the same rules.
"""

import base64
import secrets
import time
import zlib
from typing import Final, Self

import msgspec
from starlette.datastructures import QueryParams
from starlette.responses import Response

from rdq_server.http.problems import Problem

COOKIE: Final = "rdq-forms"
PARAMETER: Final = "sent"
KEEP_SECONDS: Final = 30 * 60
# By default, nginx allows 4 kB for all headers of an answer. This leaves room for those that every
# page gets later, among them the session's cookie.
_MOST_HEADER_BYTES: Final = 2600
_MOST_UNPACKED_BYTES: Final = 2**18
_SECRETS: Final = ("password",)


class Mistake(msgspec.Struct, frozen=True, array_like=True):
    """Why a form was refused, and the field that is to blame, if one is."""

    status: int
    detail: str
    hint: str | None
    field: str | None

    @classmethod
    def of(cls, problem: Problem) -> Self:
        """Return what a form shows of a problem."""
        hint = problem.hint
        if problem.code in ("RD007", "42501"):  # its own hint is for clients of the API
            hint = "An admin can give your role more rights with rdq.grant_access."
        return cls(problem.status, problem.detail, hint, problem.field)


class Sent(msgspec.Struct, array_like=True):
    """A form as the browser has sent it, after `without_secrets`.

    :param action: its address. The query is left out if the form belongs to the page at that path.
    :param owner: the only person who gets it back. Before a sign-in, there is none.
    :param is_stub: whether it only stands for a form whose page the browser keeps.
    """

    method: str
    action: str
    fields: list[tuple[str, str]]
    mistake: Mistake | None = None
    owner: tuple[str, str] | None = None
    id: str = msgspec.field(default_factory=lambda: secrets.token_hex(4))
    at: int = msgspec.field(default_factory=lambda: int(time.time()))
    is_stub: bool = False

    def stub(self) -> Self:
        """Return what the cookie must know of this form if it cannot hold all."""
        path = self.action.partition("?")[0]
        return msgspec.structs.replace(self, action=path, fields=[], mistake=None, is_stub=True)

    @property
    def form(self) -> QueryParams:
        """The fields, by name."""
        return QueryParams(self.fields)


def without_secrets(fields: list[tuple[str, str]]) -> list[tuple[str, str]]:
    """Return the fields that may come back to a browser."""
    return [(name, value) for name, value in fields if name not in _SECRETS]


def kept(cookie: str) -> list[Sent]:
    """Return the recent forms in a cookie, newest first. Each new form prolongs the cookie."""
    try:
        packed = base64.urlsafe_b64decode(cookie)
        text = zlib.decompressobj().decompress(packed, _MOST_UNPACKED_BYTES)
        forms = msgspec.json.decode(text, type=list[Sent])
    except ValueError, zlib.error, msgspec.DecodeError:
        return []
    return [form for form in forms if form.at > time.time() - KEEP_SECONDS]


def cookie(forms: list[Sent], response: Response) -> str:
    """Return a cookie with as many of the forms as fit beside the headers of an answer.

    It is empty if not even the first does.
    """
    room = _MOST_HEADER_BYTES - sum(len(name + value) for name, value in response.raw_headers)
    value = ""
    for count in range(1, len(forms) + 1):
        if len(text := msgspec.json.encode(forms[:count])) > _MOST_UNPACKED_BYTES:
            break
        if len(packed := base64.urlsafe_b64encode(zlib.compress(text))) > room:
            break
        value = packed.decode()
    return value
