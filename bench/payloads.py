"""What tasks carry: payloads, and the failures that name them."""

from collections.abc import Iterable, Sequence
from typing import Final

PAYLOAD_BYTES: Final = 200
FRAMES: Final = "\n".join(f"  line {number} of a stack" for number in range(20))


def payloads(count: int, size: int = PAYLOAD_BYTES) -> list[str]:
    """Return texts of this many bytes, each beginning with its number in twelve digits."""
    return [f"{number:012} ".ljust(size, "x") for number in range(count)]


def number_of(payload: str | bytes) -> int:
    """Return the number with which a payload begins."""
    return int(payload[:12])


def message(order: int) -> str:
    """Return what a failure says. Like a real one, it names what has failed."""
    return f"the service does not answer for order {order}: 503"


def failure_for(order: int, frames: str = FRAMES) -> dict[str, str]:
    """Return a failure as ``rdq.report`` takes it. Its stack repeats its message."""
    text = message(order)
    return {"type": "Unavailable", "message": text, "stack": f"Unavailable: {text}\n{frames}"}


def batches(texts: Sequence[str], size: int) -> Iterable[Sequence[str]]:
    """Cut into batches."""
    return (texts[begin : begin + size] for begin in range(0, len(texts), size))


def sizes(count: int, size: int) -> Iterable[int]:
    """Cut a number into sizes of batches."""
    return (min(size, count - begin) for begin in range(0, count, size))
