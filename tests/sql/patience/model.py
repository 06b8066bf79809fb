"""When rdq gives up on a task, in plain Python. It follows the manual, and knows none of the SQL.

A life is a handful of counters here, where the database counts rows of the history.
"""

from collections import Counter
from copy import deepcopy
from dataclasses import dataclass, replace
from enum import StrEnum, auto
from typing import Any

Settings = dict[str, Any]

MAX_SNOOZES = 1000
RESTARTS_WITHIN = 9
"""Progress counts while a life has had no more than so many times each limit."""
ALWAYS_ALLOWED = 1000
"""Or no more than so many runs and releases, if that is more."""


class End(StrEnum):
    """How an attempt ends."""

    TRANSIENT = auto()
    AMBIGUOUS = auto()
    BUSY = auto()
    PERMANENT = auto()
    CRASH = auto()
    RELEASE = auto()
    SNOOZE = auto()


DOUBTFUL = (End.AMBIGUOUS, End.BUSY, End.CRASH)
"""After these, the work may have been done."""


@dataclass(frozen=True)
class Policy:
    """The values in effect for a task, with durations in seconds."""

    max_attempts: int = 8
    ambiguous_attempts: int = 5
    vanish_limit: int = 3
    max_releases: int = 10
    backoff_base: float = 60
    backoff_factor: float = 2
    backoff_cap: float = 3600
    ladder: list[float] | None = None
    has_one_attempt: bool = False
    """Whether the task or its handler has a max_attempts of 1, and not only its queue."""

    def delay(self, step: int) -> float:
        if self.ladder:
            return self.ladder[min(step, len(self.ladder)) - 1]
        return min(self.backoff_cap, self.backoff_base * self.backoff_factor ** (step - 1))

    @property
    def is_wary(self) -> bool:
        """Whether somebody has asked for fewer repeats of doubtful calls than usual."""
        return self.ambiguous_attempts < DEFAULT.ambiguous_attempts

    @property
    def runs_once(self) -> bool:
        return self.ambiguous_attempts == 1 or self.has_one_attempt

    @property
    def lets_wait(self) -> bool:
        """Whether a task may be claimed ahead."""
        return self.vanish_limit >= 3 and self.ambiguous_attempts >= 2 and self.max_releases >= 2

    @property
    def most_attempts(self) -> int:
        """No life has more attempts than this, beside its snoozes."""
        bounds = self.bounds_of_progress
        return bounds["runs"] + bounds["releases"] + self.max_attempts + self.max_releases

    @property
    def bounds_of_progress(self) -> dict[str, int]:
        return {
            "runs": max(RESTARTS_WITHIN * self.max_attempts, ALWAYS_ALLOWED),
            "ambiguous": max(RESTARTS_WITHIN * self.ambiguous_attempts, ALWAYS_ALLOWED),
            "releases": max(RESTARTS_WITHIN * self.max_releases, ALWAYS_ALLOWED),
            "crashes": RESTARTS_WITHIN * self.vanish_limit,
            "snoozes": RESTARTS_WITHIN * MAX_SNOOZES,
        }


DEFAULT = Policy()


def policy_of(queue: Settings, code: Settings, setting: Settings, task: Settings) -> Policy:
    """Take the nearest value for each key, and raise the defaults that would cut a given one."""
    shared = Policy(**queue)
    kept_at_one = [key for key in ("ambiguous_attempts", "vanish_limit") if queue.get(key) == 1]
    given: Settings = {}
    for nearer in ({key: code[key] for key in code if key not in kept_at_one}, setting, task):
        given |= ({"ladder": None} if "backoff_base" in nearer else {}) | nearer

    whole_ladder = len(given.get("ladder") or []) + 1
    needed = {
        "max_attempts": max(
            whole_ladder, given.get("ambiguous_attempts", 0), given.get("vanish_limit", 0)
        ),
        "ambiguous_attempts": given.get("max_attempts", whole_ladder),
        "backoff_cap": given.get("backoff_base", 0),
    }
    raised = {
        key: max(value, getattr(DEFAULT, key))
        for key, value in needed.items()
        if getattr(shared, key) == getattr(DEFAULT, key)
    }
    return replace(shared, **(raised | given), has_one_attempt=given.get("max_attempts") == 1)


class Life:
    """A task from its submit or a redrive to its death."""

    def __init__(self, policy: Policy) -> None:
        self.policy = policy
        self.total: Counter[str] = Counter()
        self.counted: Counter[str] = Counter()
        """What progress has left of the total. Its crashes are only those in a row."""
        self.submitted: End | None = None
        self.last_failure: End | None = None
        self.last_end: End | None = None
        self.wait = 0.0
        self.dead_reason: str | None = None

    @property
    def attempt_count(self) -> int:
        return self.counted["runs"] + self._surplus

    @property
    def attempts(self) -> int:
        """How many rows it has in the history."""
        ended = self.total["runs"] + self.total["releases"] + self.total["snoozes"]
        return ended + bool(self.submitted)

    @property
    def snoozes_left(self) -> int:
        return MAX_SNOOZES - self.counted["snoozes"]

    @property
    def may_wait(self) -> bool:
        """Whether it may be claimed ahead, if it was never redriven."""
        is_fresh = not self.total["releases"] and self.last_end != End.CRASH
        attempts_left = self.policy.max_attempts - self.attempt_count
        return self.policy.lets_wait and is_fresh and attempts_left >= 3

    def begin_with(self, failure: End) -> None:
        """Take a failure that comes with the submit. It counts only against one attempt."""
        self.submitted = self.last_failure = failure
        self.wait = self.policy.delay(1)
        if failure == End.PERMANENT:
            self.dead_reason = "PERMANENT"
        elif self.policy.has_one_attempt and failure not in DOUBTFUL:
            self.dead_reason = "EXHAUSTED"
        else:
            self.meet_a_claim()

    def meet_a_claim(self) -> None:
        """The policy may be newer than the failure that came with the submit."""
        if self.submitted in DOUBTFUL and self.policy.runs_once:
            self.dead_reason = "AMBIGUOUS"

    def end(self, end: End, has_progress: bool = False) -> None:
        """End an attempt."""
        is_ambiguous = end == End.AMBIGUOUS or (end == End.BUSY and self.policy.is_wary)
        is_run = end not in (End.RELEASE, End.SNOOZE)
        this = Counter(
            runs=int(is_run),
            ambiguous=int(is_ambiguous),
            crashes=int(end == End.CRASH),
            releases=int(end == End.RELEASE),
            snoozes=int(end == End.SNOOZE),
        )
        self.total += this
        if has_progress and self.progress_counts:
            self._restart()
        if end != End.CRASH:
            self.counted["crashes"] = 0
        self.counted += this
        self.last_end, self.last_failure = end, end if is_run else self.last_failure
        self.wait = self._backoff(end)
        self.dead_reason = self._verdict(end, is_ambiguous)

    @property
    def progress_counts(self) -> bool:
        return all(
            self.total[name] <= most for name, most in self.policy.bounds_of_progress.items()
        )

    def may_resend(self) -> bool:
        """Whether an ambiguous failure without progress would be retried."""
        future = deepcopy(self)
        future.end(End.AMBIGUOUS)
        return future.dead_reason is None and self.policy.vanish_limit > 1

    def foretell(self) -> tuple[int, str]:
        """Return the attempt_count and the reason of its death, if it goes on failing alike."""
        future = deepcopy(self)
        while future.dead_reason is None:
            future.end(self.last_failure or End.TRANSIENT)
        return future.attempt_count, future.dead_reason

    @property
    def _surplus(self) -> int:
        return max(self.counted["releases"] - self.policy.max_releases, 0)

    def _restart(self) -> None:
        if self.policy.ambiguous_attempts == 1:
            self.counted["snoozes"] = 0
        elif self.policy.is_wary:
            kept = self.counted["ambiguous"]
            self.counted = Counter(ambiguous=kept, kept_steps=kept)
        else:
            self.counted = Counter()

    def _backoff(self, end: End) -> float:
        steps = {End.CRASH: self.counted["crashes"], End.RELEASE: self._surplus, End.SNOOZE: 0}
        step = steps.get(
            end, self.counted["runs"] + self.counted["kept_steps"] + bool(self.submitted)
        )
        return self.policy.delay(step) if step else 0

    def _verdict(self, end: End, is_ambiguous: bool) -> str | None:
        policy = self.policy
        if end == End.SNOOZE:
            return "EXHAUSTED" if self.snoozes_left < 0 else None
        if end == End.PERMANENT:
            return "PERMANENT"
        if self.counted["crashes"] >= min(policy.vanish_limit, policy.max_attempts):
            return "VANISHED"
        if is_ambiguous and self.counted["ambiguous"] >= policy.ambiguous_attempts:
            return "AMBIGUOUS"
        if self.attempt_count >= policy.max_attempts:
            return "UNROUTABLE" if end == End.RELEASE else "EXHAUSTED"
        return "VANISHED" if end == End.CRASH and policy.runs_once else None
