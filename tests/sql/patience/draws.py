"""What a seed stands for: the settings of a task, and what its handler does in each attempt."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import StrEnum, auto
from itertools import count
from random import Random

from tests.sql.patience.model import End, Policy, Settings, policy_of

# Each has its default, 1, and the values on both sides of a rule. Low limits keep a life short.
VALUES = {
    "max_attempts": [1, 2, 3, 3, 4, 6, 8, 10],
    "ambiguous_attempts": [1, 2, 4, 5, 6, 9],
    "vanish_limit": [1, 2, 3, 4, 9],
    "backoff_base": [0, 10, 60, 7200],
    "backoff_factor": [1, 2, 3],
    "backoff_cap": [100, 3600, 20000],
    "ladder": [[20], [10, 300, 30], [*range(10, 70, 10)], [*range(10, 110, 10)]],
}
MAX_RELEASES = [0, 1, 2, 10, 11]
FAILURES = [End.TRANSIENT, End.AMBIGUOUS, End.BUSY]


class Save(StrEnum):
    """What an attempt does to its checkpoint."""

    NOTHING = auto()
    NEW = auto()
    SAME = auto()
    NEW_AND_BACK = auto()
    CLEAR = auto()
    CLEAR_AND_BACK = auto()
    CLEAR_TWICE_AND_BACK = auto()
    CLEAR_AND_NEW = auto()
    NEW_AND_CLEAR = auto()
    NEW_TWICE = auto()
    CONSTANT = auto()

    def values(self, began_with: object, new: object) -> list[object]:
        """Return what it saves, in order."""
        return {
            Save.NOTHING: [],
            Save.NEW: [new],
            Save.SAME: [began_with],
            Save.NEW_AND_BACK: [new, began_with],
            Save.CLEAR: [None],
            Save.CLEAR_AND_BACK: [None, began_with],
            Save.CLEAR_TWICE_AND_BACK: [None, new, None, new, began_with],
            Save.CLEAR_AND_NEW: [None, new],
            Save.NEW_AND_CLEAR: [new, None],
            Save.NEW_TWICE: [new, new],
            Save.CONSTANT: ["fetched", "charging"],
        }[self]


@dataclass(frozen=True)
class Step:
    """One attempt."""

    end: End
    save: Save = Save.NOTHING
    is_ahead: bool = False
    """Whether its worker tries rdq.claim_ahead first."""
    loses_cache: bool = False

    def __repr__(self) -> str:
        return f"{self.end}/{self.save}" + "/ahead" * self.is_ahead + "/uncached" * self.loses_cache


@dataclass(frozen=True)
class Draw:
    """The settings of a queue, of a handler in its code and in `handlers`, and of a task."""

    queue: Settings = field(default_factory=dict)
    code: Settings = field(default_factory=dict)
    setting: Settings = field(default_factory=dict)
    task: Settings = field(default_factory=dict)
    submitted: End | None = None
    declares_late: bool = False
    """Whether the first worker starts only after the submit."""

    @property
    def policy(self) -> Policy:
        return policy_of(self.queue, self.code, self.setting, self.task)

    @property
    def policy_at_submit(self) -> Policy:
        code = {} if self.declares_late else self.code
        return policy_of(self.queue, code, self.setting, self.task)


def draw(seed: int) -> Draw:
    random = Random(seed)

    def some_values() -> Settings:
        share = random.choice([0, 0.2, 0.4])
        return {key: random.choice(VALUES[key]) for key in VALUES if random.random() < share}

    return Draw(
        queue=some_values() | {"max_releases": random.choice(MAX_RELEASES)},
        code=some_values(),
        setting=some_values(),
        task=random.choice([{}, {}, {"max_attempts": random.choice(VALUES["max_attempts"])}]),
        submitted=random.choice([*[None] * 8, *FAILURES * 2, End.PERMANENT]),
        declares_late=random.random() < 0.3,
    )


def steps(seed: int, life: int = 0) -> Iterator[Step]:
    """Yield attempts for ever. Each life has its habits, so that some reach each limit."""
    random = Random(f"{seed} {life}")
    usual = random.sample([*FAILURES, End.CRASH, End.RELEASE], random.choice([1, 1, 2, 3, 5]))
    ends = [*usual * (60 // len(usual)), *[*FAILURES, End.CRASH, End.RELEASE, End.SNOOZE] * 2]
    ends += random.choice([[], [], [End.PERMANENT], [End.SNOOZE] * 20])
    advances = random.choice([0, 0, 0.2, 0.5, 1])
    stalls_at = random.choice([3, 6, 12, 40, 80])
    for number in count():
        is_advancing = number < stalls_at and random.random() < advances
        idle = Save.NOTHING if number >= stalls_at or random.random() < 0.5 else None
        yield Step(
            end=random.choice(ends),
            save=Save.NEW if is_advancing else idle or random.choice(list(Save)),
            is_ahead=random.random() < 0.4,
            loses_cache=random.random() < 0.02,
        )
