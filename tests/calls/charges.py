"""The function of the contract's application, for the ways in that are written in Python."""

import json
from urllib.request import ProxyHandler, Request, build_opener

_opener = build_opener(ProxyHandler({}))


def post(url, timeout, key, **order):
    body = json.dumps(order).encode()
    order["items"].clear()
    _opener.open(Request(url, body, {"Idempotency-Key": str(key)}), timeout=timeout).close()
