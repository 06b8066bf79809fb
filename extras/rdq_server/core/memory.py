"""Limits the memory that large requests take, for each caller and for all together."""

from collections import Counter
from collections.abc import Hashable
from typing import Final

from rdq_server.core import errors

# A body up to this size costs no more than headers do, so it may be read from anybody.
SMALL_BYTES: Final = 16 * 1024
MOST_BYTES: Final = 8 * 2**20
MOST_BYTES_OF_A_CALLER: Final = 32 * 2**20
MOST_BYTES_IN_FLIGHT: Final = 64 * 2**20


class Memory:
    """The bytes of the requests that are larger than `SMALL_BYTES`, by caller."""

    def __init__(self) -> None:
        self.held: Counter[Hashable] = Counter()

    def hold(self, caller: Hashable, size: int) -> None:
        """Count a request until `release`, or raise `TooMany` or `Unavailable`."""
        if self.held[caller] + size > MOST_BYTES_OF_A_CALLER:
            raise errors.TooMany("you are sending too many large bodies at once", "Try again.")
        if self.held.total() + size > MOST_BYTES_IN_FLIGHT:
            raise errors.Unavailable("the server is receiving too many large bodies", "Try again.")
        self.held[caller] += size

    def release(self, caller: Hashable, size: int) -> None:
        """Stop counting a request."""
        self.held -= Counter({caller: size})
