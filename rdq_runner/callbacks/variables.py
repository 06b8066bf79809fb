"""URLs and headers of endpoints that are secrets: ``env:NAME`` stands for one.

The name ends in WEBHOOK_URL or WEBHOOK_TOKEN, so that whoever sets an endpoint cannot reach the
rest of a runner's environment.
"""

import re
from collections.abc import Mapping
from functools import lru_cache
from itertools import product
from typing import Final
from urllib.parse import quote, unquote

from rdq_runner.callbacks.signatures import SecretError
from rdq_runner.callbacks.verdicts import Exchange
from rdq_runner.database.rows import Endpoint

_URL: Final = re.compile(r"https?://[^/?#@\s]+(?:[/?][^#\s]*)?")
# Checked here too, because up to 0.4.0 the database took any text as a header.
_HEADER: Final = re.compile(r"env:(\w*WEBHOOK_TOKEN)", re.ASCII)
_WORD: Final = re.compile(r"[\w-]{12,}", re.ASCII)
_SHORTEST: Final = 4
_MASK: Final = "[hidden]"
# A body is decoded later, and may be in any encoding of the web.
_SPELLINGS_OF_ASCII: Final = ("utf-8", "utf-16-le", "utf-16-be")
_PATH_AND_QUERY: Final = re.compile(r"https?://[^/?]+([^?]*)(.*)")
_PLAIN_WORD: Final = re.compile("[a-z_-]+")


def url(given: str, environment: Mapping[str, str]) -> str:
    """Return the URL in the variable that ``env:NAME`` names; any other URL as it is.

    :raises SecretError: if the variable does not exist, or contains no URL.
    """
    name = given.removeprefix("env:")
    if name == given:
        return given
    if found := _URL.fullmatch(environment.get(name, "").strip()):
        return found[0]
    raise SecretError(f"the variable {name} does not contain an http or https URL")


def header(given: str, environment: Mapping[str, str]) -> str:
    """Return the value in the variable that ``env:NAME`` names; any other value as it is.

    :raises SecretError: if the variable does not exist, or a header cannot have its value.
    """
    if not (named := _HEADER.fullmatch(given)):
        return given
    if found := re.fullmatch("[ -~]+", environment.get(named[1], "").strip()):
        return found[0]
    raise SecretError(f"the variable {named[1]} is not set, or is not one line of ASCII")


def secrets(endpoint: Endpoint, environment: Mapping[str, str]) -> list[str]:
    """Return what must not be stored if a response repeats it, the longest first.

    :raises SecretError: as `url` and `header` do.
    """
    whole = url(endpoint.url, environment)
    found = _WORD.findall(whole) if endpoint.url.startswith("env:") else []
    found += _after_host(whole)
    for name, given in endpoint.headers.items():
        # A 401 may quote the token that it refuses, and viewers may not read an endpoint's headers.
        if not (_HEADER.fullmatch(given) or (name.lower() == "authorization" and given.strip())):
            continue
        value = header(given, environment)
        found += _WORD.findall(value)
        # The token after "Bearer" may be short. But to hide a digit would spoil Retry-After.
        if len(token := value.split()[-1]) >= _SHORTEST:
            found += _spellings(token)
    return sorted(found, key=len, reverse=True)


@lru_cache(maxsize=1024)
def _after_host(whole: str) -> tuple[str, ...]:
    """Return the path of an HTTP URL, and the words of its path and query that may be tokens.

    Only admins and workers may see these, but inspectors read responses too.
    """
    if not (parts := _PATH_AND_QUERY.match(whole)):
        return ()
    path, query = parts[1].rstrip("/"), parts[2]
    tokens = [word for word in _WORD.findall(path + query) if not _PLAIN_WORD.fullmatch(word)]
    return (*tokens, *({unquote(path), *_spellings(path)} if len(path) >= _SHORTEST else ()))


def _spellings(secret: str) -> list[str]:
    """Return a text as it is, and as JSON or a URL may escape it."""
    return [secret, secret.replace("/", r"\/"), quote(secret), quote(secret, safe="")]


def hidden(secrets: list[str], text: str) -> str:
    """Return the text without the secrets."""
    for secret in secrets:
        text = text.replace(secret, _MASK)
    return text


def hide(secrets: list[str], exchange: Exchange) -> None:
    """Remove the secrets from a response."""
    for secret, encoding in product(secrets, _SPELLINGS_OF_ASCII):
        exchange.body = exchange.body.replace(secret.encode(encoding), _MASK.encode(encoding))
    exchange.reason = hidden(secrets, exchange.reason)
    for values in exchange.fields.values():
        values[:] = [hidden(secrets, value) for value in values]
