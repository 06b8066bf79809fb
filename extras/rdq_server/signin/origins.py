"""Keeps other sites from acting through a person's browser, and from being redirected to."""

import re
from typing import Final
from urllib.parse import quote, unquote

from starlette.requests import Request

from rdq_server.http.problems import Problem

_LOOPBACK: Final = re.compile(r"(.+\.)?localhost|127(\.\d+){3}|::1")
# Browsers read a backslash as a slash, and skip tabs and line ends.
_PATH: Final = re.compile(r"/(?!/)[!-\[\]-~]{0,2000}")


def check_origin(request: Request) -> None:
    """Raise a 403 unless the request only reads, or comes from a page of this origin."""
    if request.method in ("GET", "HEAD"):
        return
    if "sec-fetch-site" in request.headers:
        is_own = request.headers["sec-fetch-site"] == "same-origin"
    else:
        is_own = request.headers.get("origin") == own_origin(request)
    if not is_own:
        raise Problem(
            403,
            "the request did not come from a page of this console",
            "Nothing was changed. Open the console and try again. If it is behind a proxy, the"
            " proxy must pass on the Host header and set X-Forwarded-Proto.",
        )


def own_origin(request: Request) -> str:
    """Return the origin at which the browser sees the console."""
    return f"{request.scope['scheme']}://{request.headers.get('host', '')}"


def prefix(request: Request) -> str:
    """Return the path under which the console is mounted, without a slash at its end."""
    return quote(request.scope.get("root_path", "").rstrip("/"))


def inside(request: Request, address: str) -> str:
    """Return `address` if it is a path of the console, and otherwise the first page."""
    home = f"{prefix(request)}/"
    climbs = {".", ".."} & set(unquote(re.split("[?#]", address)[0]).split("/"))
    return address if _PATH.fullmatch(address) and address.startswith(home) and not climbs else home


def can_keep_cookies(request: Request) -> bool:
    """Tell whether a browser can keep a Secure cookie at the address of this request."""
    return is_secure(request.url.scheme, request.url.hostname)


def is_secure(scheme: str, host: str | None) -> bool:
    """Tell whether an address has TLS, or stays on the machine."""
    return scheme == "https" or (scheme == "http" and bool(_LOOPBACK.fullmatch(host or "")))
