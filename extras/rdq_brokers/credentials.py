"""Finds credentials in settings, to refuse them in a file and to remove them from errors."""

import re
from collections.abc import Iterator, Mapping
from typing import Final
from urllib.parse import quote, unquote

from rdq_brokers.adapter import Source
from rdq_runner.text import storable

HIDDEN: Final = "[hidden]"

# By its end, since `sasl.oauthbearer.token.endpoint.url` and `ssl.key.location` are no secrets.
_SECRET_KEY: Final = re.compile(
    r"(pass(word|wd|phrase)?|secret|secret.access.key|token|jaas.config|key.pem|seed.str|user.info)$",
    re.I,
)
# Up to the last @, since people leave / and @ in a password unescaped.
_USER: Final = re.compile(r"(?:^|(?<=://))(?![^\s/@]*://)(.*)@")
_PARAMETER: Final = re.compile(r"[?&]([^=&\s]+)=([^&\s]+)")
_USER_IN_TEXT: Final = re.compile(r"(?<=://)[^\s/]*@")
_SHORT: Final = 8


def in_value(key: str, value: str) -> Iterator[str]:
    """Yield the secrets in the value of a setting: all of it, or parts of its URLs."""
    if value and _SECRET_KEY.search(key):
        yield value
    for url in re.split(r",\s*(?=\w+://)", value):
        for user in _USER.findall(url):
            _, has_password, password = user.partition(":")
            if password:
                yield password
            elif user and not has_password and url.startswith(("nats:", "tls:", "ws:", "wss:")):
                yield user  # a token
        yield from (given for name, given in _PARAMETER.findall(url) if _SECRET_KEY.search(name))


def _within(key: str, value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield from in_value(key, value)
    elif isinstance(value, Mapping):
        for name, item in value.items():
            yield from _within(name, item)
    elif isinstance(value, list):
        for item in value:
            yield from _within(key, item)


def without(source: Source, text: str) -> str:
    """Return a text that can be stored and logged, without the source's credentials."""
    settings = {"url": source.url, "client": source.client, "registry": source.registry}
    secrets = set(_within("", settings))
    urls = [source.url, source.registry.get("url")]
    # A parser of URLs that stumbles over a password quotes a piece of it.
    secrets |= {piece for s in _within("", urls) for piece in re.split(r"[/?#@:\[\]]", s)}
    forms = {f for s in secrets for f in (s, unquote(s), quote(s, safe=""), repr(s)[1:-1]) if f}
    for secret in sorted(forms, key=len, reverse=True):
        pattern = re.escape(secret)
        text = re.sub(rf"(?<!\w){pattern}(?!\w)" if len(secret) < _SHORT else pattern, HIDDEN, text)
    return storable.text(_USER_IN_TEXT.sub(f"{HIDDEN}@", text))


def address(source: Source) -> str:
    """Return the source's URL without its user and parameters, for an error that names it."""
    return without(source, _USER.sub("", source.url).partition("?")[0])


def described(source: Source, error: BaseException) -> str:
    """Return an error of a broker's client in words. Some of pika's have only a `repr`."""
    return without(source, str(error) or repr(error))
