"""The handler that tells a shop's partners of orders, in two releases; the second has the fixes."""

import json
import os
from typing import Any

import httpx

from rdq_runner import Handlers, Task

release_1 = Handlers()
release_2 = Handlers()

# A proxy that the machine may be set up for knows nothing of our loopback.
_client = httpx.Client(trust_env=False)


@release_1.handler("notify", http_errors=True)
def notify(task: Task) -> None:
    """Post an order to the partner that is its lane. Pick-up orders have no address."""
    order = task.json()
    _post(task, {"order": order["id"], "city": order["address"]["city"]})


@release_2.handler("notify", http_errors=True)
def notify_with_fixes(task: Task) -> None:
    """Post any order, with the currency that one partner now demands."""
    order = task.json()
    city = order.get("address", {}).get("city")
    _post(task, {"order": order["id"], "city": city, "currency": "EUR"})


def _post(task: Task, notice: dict[str, Any]) -> None:
    url = json.loads(os.environ["PARTNER_URLS"])[task.lane]
    _client.post(f"{url}/orders/{notice['order']}", json=notice).raise_for_status()
