"""The shop behind the console's demo. Its newer release fixes one of its three causes of death."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from rdq_runner import Handlers, Task
from tools.demo.handlers import RATES_1, RATES_2, total

OLD, NEW = "v41", "v42"
QUEUES: Final = {
    "charge": "payments",
    "print_label": "shipping",
    "send_receipt": "mails",
    "notify_partner": "webhooks",
}

Order = Mapping[str, Any]


def work(handler: str, order: Order, release: str) -> None:
    """Do what a handler does with an order."""
    match handler:
        case "charge":
            total(order, RATES_1 if release == OLD else RATES_2)
        case "print_label":
            depot_for(order["address"])
        case "notify_partner":
            post_event(order["partner"])


def depot_for(address: Mapping[str, str]) -> int:
    """Choose a depot by the postcode. Nobody has thought of Britain."""
    if not address["postcode"].isdecimal():
        raise ValueError(f"no depot serves the postcode {address['postcode']!r}")
    return int(address["postcode"]) // 10_000


def post_event(partner: str) -> None:
    """Tell a partner about an order. One of them is down."""
    if partner == "initech":
        raise TimeoutError(f"hooks.{partner}.example did not answer within 10 seconds")


def _handler(name: str) -> Callable[[Task], None]:
    return lambda task: work(name, task.json(), NEW)


handlers = Handlers()
for _name in QUEUES:
    handlers.handler(_name)(_handler(_name))
