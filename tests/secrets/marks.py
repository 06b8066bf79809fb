"""The planted values, who may see each, and how to find them in a text."""

import base64
import re
from html import unescape
from typing import NamedTuple
from urllib.parse import unquote

HIDDEN, OPEN = "q", "open"
"""The queue with `redact`, and the one without. The SDKs' programs work on the first."""

PAYLOADS = {
    HIDDEN: {
        "card": "4916338506082832",
        "email": "wokonkwo@shop.example",
        "token": "tok_9fK2xQ7mZp4Lw8Rb3Vn6",
        "name": "Wilhelmina Brandtner",
    },
    OPEN: {
        "card": "5425233430109903",
        "email": "bquackenbush@shop.example",
        "token": "tok_3hT8yD5cJs1Ge6Ua9Xk4",
        "name": "Bartholomew Szczepanski",
    },
}
PLAIN = {"order": "tea-4711"}
"""What each payload has besides."""
PASSWORD, KEY = "pw7Hq2Lm9Xc4Tz", "key5Rn8Bv3Kd6Wy1"
"""Of the URLs in the application's code."""
LINK = "sig2Mf7Cj4Yp9Ds5"
"""In the query of a URL that a payload has."""
ENDPOINTS = {
    HIDDEN: {"path": "T04Zg8Nw3Qe6Hb1", "code": "c6Vx1Pk8Ja3Fu5"},
    OPEN: {"path": "B71Ls5Ry2Uo9Ct4", "code": "d3Wn7Ez4Gi1Mq8"},
}
LANE = "ilindqvist@shop.example"

CAPABILITIES = ("producer", "worker", "server", "viewer", "inspector", "operator", "admin")
NEIGHBOUR = "neighbour"
"""The admin of the open queue, who is a viewer of the other."""
OUTSIDE = "outside"
"""Whoever reads events, logs, metrics, spans or Sentry."""
STRANGER = "stranger"
"""A role that can only connect."""

_WHOLE = {"admin", "worker"}
_READERS = {HIDDEN: _WHOLE, OPEN: _WHOLE | {"inspector", "operator", NEIGHBOUR}}
# Shorter runs of digits would occur by chance.
_PIECE = 10
_ZERO_WIDTH = re.compile("[\u00ad\u200b-\u200d\u2060\ufeff]")


class Mark(NamedTuple):
    """A value, and those who may see it."""

    value: str
    readers: set[str]

    @property
    def pieces(self):
        """The parts that give it away, because libraries and pages cut what they quote."""
        words = self.value.lower().partition("@")[0].split()
        return [w[at : at + _PIECE] for w in words for at in range(max(len(w) - _PIECE, 0) + 1)]


MARKS = {
    **{
        f"{queue}.{field}": Mark(value, _READERS[queue])
        for queue, payload in PAYLOADS.items()
        for field, value in payload.items()
    },
    "password": Mark(PASSWORD, set()),
    "key": Mark(KEY, set()),
    "link": Mark(LINK, _WHOLE),
    **{
        f"{queue}.endpoint.{part}": Mark(value, _READERS[queue] - {"inspector", "operator"})
        for queue, endpoint in ENDPOINTS.items()
        for part, value in endpoint.items()
    },
    "lane": Mark(LANE, {*CAPABILITIES, NEIGHBOUR, OUTSIDE}),
}


def of_payload(queue):
    """Return the names of the marks in the payloads of a queue."""
    return {f"{queue}.{field}" for field in PAYLOADS[queue]}


def found(text):
    """Return the names of the marks in a text, each with the words around it."""
    plain, places = _decoded(text).lower(), {}
    for name, mark in MARKS.items():
        if (at := max(map(plain.find, mark.pieces))) >= 0:
            places[name] = plain[max(at - 120, 0) : at + 40]
    return places


def leaks(reader, places):
    """Return a line for each mark that `found` has returned, and that a reader may not see."""
    return [
        f"{reader} sees {name}: {around!r}"
        for name, around in places.items()
        if reader not in MARKS[name].readers
    ]


def _decoded(text):
    """Return a text together with what it has in markup, escapes, hex and base64."""
    text = _ZERO_WIDTH.sub("", unquote(unescape(text)))
    forms = [text, re.sub(r"</?\w+[^<>]*>", "", text)]
    # PostgreSQL breaks base64 into lines.
    for run in set(re.findall(r"[A-Za-z0-9+/]{20,}", re.sub(r"\\+n|\n", "", text))):
        wholes = (run[start : len(run) - (len(run) - start) % 4] for start in range(4))
        forms += (base64.b64decode(whole).decode("latin-1") for whole in wholes)
    runs = set(re.findall(r"(?:[0-9a-f]{2} ?){10,}", text))
    forms += (bytes.fromhex(run).decode("latin-1") for run in runs)
    return "\n".join(forms)
