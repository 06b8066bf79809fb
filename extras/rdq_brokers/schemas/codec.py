"""What the codecs have in common. Their errors name fields, and never quote a value."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, Protocol

MOST_BYTES: Final = 2**20
"""A record is kept raw if it is larger, or its JSON would be. `redact` reads no more either."""
MOST_PARTS: Final = 20_000
MOST_LEVELS: Final = 64
TOO_LARGE: Final = "it is larger than 1 MiB, or its JSON would be"


@dataclass(frozen=True)
class Schema:
    """A schema as the registry has it.

    :param references: all that it needs, also indirectly, by name. Each comes after its own.
    """

    type: str
    text: str
    references: Mapping[str, str]
    is_encrypted: bool = False


class Undecodable(Exception):
    """Why a record is kept raw."""


class Misfit(Exception):
    """Why an edit does not fit its schema."""

    def __init__(self, path: str, problem: str) -> None:
        super().__init__(f"{path[:200]} {problem}")


@dataclass(slots=True)
class Budget:
    """What is left of the limits while a record is read. A few bytes can stand for a lot."""

    bytes: int = MOST_BYTES
    parts: int = MOST_PARTS
    levels: int = MOST_LEVELS

    def spend(self, least: int, parts: int = 1, levels: int = 1) -> None:
        """Count a nested record or message, whose JSON has at least so many bytes."""
        self.bytes -= least
        self.parts -= parts
        self.levels -= levels
        if self.bytes < 0:
            raise Undecodable(TOO_LARGE)
        if self.parts < 0:
            raise Undecodable(f"it has more than {MOST_PARTS:,} nested records")
        if self.levels < 0:
            raise Undecodable(f"it is nested more than {MOST_LEVELS} levels deep")


class Codec(Protocol):
    """Reads and writes the content of records, which is what follows their frame."""

    name: str

    def decode(self, content: bytes) -> bytes | None:
        """Return JSON, or None if the content is JSON itself. Any error means that it is raw."""

    def encode(self, edited: bytes, content: bytes) -> bytes:
        """Return the content for an edit of its JSON. What the edit has not changed stays.

        :raises Misfit:
        """
