"""The columns of the table, and how a story gets into a cell."""

from collections.abc import Callable
from enum import StrEnum, auto

Story = Callable[..., None]


class Feature(StrEnum):
    """What a checkpoint or a snooze may meet. A new member needs a story in each row."""

    LANES = auto()
    KEYS = auto()
    DEADLINES = auto()
    CLAIMING_AHEAD = auto()
    CANCEL = auto()
    WITHDRAWAL = auto()
    RECOVERY = auto()
    SLOW_START = auto()
    EDITS = auto()
    ERASURE = auto()
    EXPORT = auto()


class Row:
    """The stories of one call. The parameters of a story name fixtures of test_table.py."""

    def __init__(self) -> None:
        self.cells: dict[Feature, list[Story]] = {feature: [] for feature in Feature}

    def meets(self, feature: Feature) -> Callable[[Story], None]:
        """Return a decorator that puts a story into a cell."""
        return self.cells[feature].append
