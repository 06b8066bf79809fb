"""Believes the headers of a proxy that has signed a person in, if they really come from it."""

import hmac
from pathlib import Path
from typing import Final

from starlette.requests import Request

from rdq_server.core.database import Person
from rdq_server.http.problems import Problem
from rdq_server.settings import Settings
from rdq_server.signin.groups import role_for

SECRET_HEADER: Final = "rdq-proxy-secret"


def named_by_proxy(request: Request, settings: Settings) -> Person | None:
    """Return the person whom the proxy names. Raise a 403 if they have no role."""
    if not (settings.proxy_user_header and _is_from_proxy(request, settings.proxy_secret)):
        return None
    if not (user := _header(request, settings.proxy_user_header)):
        return None
    groups = [user]
    if settings.proxy_groups_header:
        listed = _header(request, settings.proxy_groups_header)
        groups = [group.strip(" \t") for group in listed.split(settings.proxy_groups_separator)]
    return Person(role_for(groups, settings.group_roles, user), user)


def _is_from_proxy(request: Request, secret: str | None) -> bool:
    if secret:
        return hmac.compare_digest(_header(request, SECRET_HEADER).encode(), secret.encode())
    # This looks at the server's own end, because headers can replace the address of the client.
    path, port = request.scope.get("server") or ("", 0)
    return port is None and Path(path).is_socket()


def _header(request: Request, name: str) -> str:
    first, *others = request.headers.getlist(name) or [""]
    if others:
        hint = "The proxy must replace the header that a browser sends, and not add to it."
        raise Problem(403, f"the request has the header {name} more than once", hint)
    return first.encode("latin-1").decode(errors="replace")
