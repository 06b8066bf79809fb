"""Once means once: rdq repeats no call that may have had its effect, and retries all others."""

from dataclasses import dataclass
from random import Random

import pytest
from psycopg.types.json import Jsonb

from tests.conftest import Connection
from tests.sql.patience.draws import Draw, Save, Step
from tests.sql.patience.model import End
from tests.sql.patience.seeds import seeds, telling
from tests.sql.patience.stage import FAILURES, PAUSES, Stage

pytestmark = pytest.mark.slow

REFUSED = [[{"type": "ConnectionRefusedError"}, {"unsent": True}]]
UNAVAILABLE = {"type": "http.503", "chains": [[{"status": 503, "headers": {}}]]}
DOUBTFUL_FAILURES = {
    "timeout": FAILURES[End.AMBIGUOUS],
    "busy": FAILURES[End.BUSY],
    "no connection": {"type": "ConnectionRefusedError", "chains": REFUSED},
    "no connection beside a transient error": {"chains": [*REFUSED, [{"class": "TRANSIENT"}]]},
    "a gateway's 503": UNAVAILABLE | {"detail": {"sent": True}},
}
HARMLESS_FAILURES = {
    "called transient": {"class": "TRANSIENT", "chains": REFUSED},
    "transient by its status": {"chains": [[{"type": "Error", "status": 429}]]},
    "a 503 with a response rule": UNAVAILABLE | {"detail": {"sent": True}, "class": "TRANSIENT"},
    "a 503 that a handler passes on": UNAVAILABLE,
    "transient by a rule": {"chains": [[{"type": "Ruled"}, {"unsent": True}]]},
}
REPORTS = DOUBTFUL_FAILURES | HARMLESS_FAILURES
DOUBTFUL = [*DOUBTFUL_FAILURES, "crash", "shutdown"]
FREE = ["not begun", "snooze"]
RULES = [{"match": "Ruled", "class": "TRANSIENT"}]

BANS = [
    ("queue", "ambiguous_attempts"),
    ("code", "ambiguous_attempts"),
    ("setting", "ambiguous_attempts"),
    ("code", "max_attempts"),
    ("setting", "max_attempts"),
    ("task", "max_attempts"),
]
CALLS = 5
"""Fewer than any default limit but that of crashes, so that only the ban ends a task."""


@dataclass(frozen=True)
class Story:
    place: str
    limit: str
    ends: list[str]
    """How the calls end."""
    is_guarded: bool
    """Whether a guard has made the first call."""
    ban_after: int | None
    """After how many calls the 1 is set; None for before the submit."""
    recover: bool


def story(seed: int) -> Story:
    random = Random(seed)
    place, limit = BANS[seed % len(BANS)]
    harmless = [*HARMLESS_FAILURES, *FREE]
    ends = [random.choice(random.choice([DOUBTFUL, harmless, harmless])) for _ in range(CALLS)]
    is_guarded = ends[0] in REPORTS and random.random() < 0.5
    ban_after = None if place == "task" else random.choice([None, None, int(is_guarded), 1, 2, 3])
    return Story(place, limit, ends, is_guarded, ban_after, recover=random.random() < 0.5)


class OnceStage(Stage):
    def __init__(self, db: Connection, story: Story) -> None:
        self.story = story
        # With one attempt for the queue, every retry is recovery's.
        attempts = {"recover": True, "max_attempts": 1} if story.recover else {}
        super().__init__(db, Draw(attempts | {"error_rules": RULES}))

    def add(self, handler: str, draw: Draw) -> object:
        if self.story.ban_after is None:
            self.ban()
        [(task_id,)] = self.rows(
            "select rdq.submit('q', 'h', 'x'::text, max_attempts => %s::integer, error => %s)",
            1 if self.story.place == "task" else None,
            Jsonb(REPORTS[self.story.ends[0]]) if self.story.is_guarded else None,
        )
        return task_id

    def ban(self) -> None:
        policy = {self.story.limit: 1}
        if self.story.place == "code":
            self.rows("select from rdq.declare_policies('{q}', %s)", Jsonb({"h": policy}))
        elif self.story.place != "task":
            settings = policy if self.story.place == "queue" else {"handlers": {"h": policy}}
            self.rows("select rdq.alter_queue('q', %s)", Jsonb(settings))

    def is_called(self, ahead: bool) -> bool:
        """Let hours pass with a worker that claims, until the task starts."""
        for pause in PAUSES:
            self.skip(pause)
            assert self.rows("select problems from rdq.tick()") == [(None,)]
            if (ahead and self.claim("claim_ahead")) or self.claim():
                return True
        return False

    def end_with(self, end: str) -> None:
        if end in REPORTS:
            report = "select from rdq.report(array[%s], array[%s], array[%s])"
            self.rows(report, *self._held, Jsonb(REPORTS[end]))
        elif end == "shutdown":
            self.rows("select rdq.release(array[%s], array[%s], has_begun => true)", *self._held)
        else:
            self.end({"crash": End.CRASH, "not begun": End.RELEASE, "snooze": End.SNOOZE}[end])


def play(db: Connection, told: Story, random: Random) -> str:
    """Play a story to its end, and return which end that was."""
    stage, is_banned = OnceStage(db, told), told.ban_after is None
    for calls in range(told.is_guarded, CALLS):
        if calls == told.ban_after:
            stage.ban()
            is_banned = True
        before = told.ends[:calls]
        is_in_doubt = any(end in DOUBTFUL for end in before)
        is_called = stage.is_called(ahead=random.random() < 0.5)
        if is_banned and is_in_doubt:
            assert not is_called
            assert stage.task().status == "DEAD"
            stage.redrive()
            assert stage.is_called(ahead=False)
            return "kept for a person"
        if not is_called:
            # One attempt is one attempt, and recovery takes no letter that crashes its workers.
            has_failed = any(end not in FREE for end in before)
            is_spent = is_banned and told.limit == "max_attempts" and has_failed
            assert is_in_doubt if told.recover else is_spent or before.count("crash") > 2
            return "spent"
        stage.save(Step(End.TRANSIENT, random.choice([Save.NOTHING, Save.NEW])))
        stage.end_with(told.ends[calls])
    return "retried"


@seeds(quick=72, thorough=3000)
def test_only_a_person_repeats_a_call_that_may_have_had_its_effect(
    db: Connection, seeds: range
) -> None:
    endings = set()
    for seed in seeds:
        with telling(f"seed {seed}", story(seed)):
            endings.add(play(db, story(seed), Random(seed)))
    assert endings == {"kept for a person", "spent", "retried"}
