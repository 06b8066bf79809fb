"""Checkpoints and snoozes, also by workers that have lost their claims."""

from datetime import timedelta

from hypothesis import strategies as st
from hypothesis.stateful import rule
from psycopg.types.json import Jsonb

from tests.sql.model.database import Claim
from tests.sql.model.model import DAY, Attempt
from tests.sql.model.workers import Workers, arrays
from tests.sql.model.world import MINUTE, PICK

CHECKPOINT = st.sampled_from([60, 0, {"after": "b"}, None])
DELAY = st.sampled_from([timedelta(seconds=100), timedelta(), -MINUTE, 2 * DAY])
SAVE = "select rdq.save_checkpoint(%s, %s, %s)"
LOAD = "select rdq.load_checkpoint(%s, %s)"
SET = "select rdq.set_checkpoint(%s, %s)"
SNOOZE = "select %s, * from rdq.snooze(%s, %s, %s)"
SNOOZE_MANY = "select * from rdq.snooze_many(%s, %s, %s)"


class Resuming(Workers):
    @rule(saves=st.lists(st.tuples(PICK, CHECKPOINT), min_size=1, max_size=4))
    def load_and_save(self, saves: list[tuple[int, object]]) -> None:
        claims = self.some_claims([pick for pick, _ in saves])
        for claim, (_, checkpoint) in zip(claims, saves, strict=False):
            if task := self.model.held(*claim):
                assert self.database.rows(LOAD, *claim) == [(task.checkpoint,)]
                self.database.rows(SAVE, *claim, Jsonb(checkpoint))
                task.checkpoint = checkpoint
            else:
                assert self.database.refusal(LOAD, *claim) == "RD004"
                assert self.database.refusal(SAVE, *claim, Jsonb(checkpoint)) == "RD004"

    @rule(pick=PICK, checkpoint=CHECKPOINT)
    def set_checkpoint(self, pick: int, checkpoint: object) -> None:
        task_id = self.a_task(pick, "DEAD")
        task = self.model.tasks.get(task_id)
        refusal = self.database.refusal(SET, task_id, Jsonb(checkpoint))
        if task and task.status == "DEAD":
            assert refusal is None
            task.checkpoint = checkpoint
        else:
            assert refusal == ("RD004" if task else "RD003")

    @rule(batch=st.lists(st.tuples(PICK, DELAY), min_size=1, max_size=4))
    def snooze_any(self, batch: list[tuple[int, timedelta]]) -> None:
        if claims := self.some_claims([pick for pick, _ in batch]):
            self.snooze(claims, [delay for _, delay in batch])

    def snooze(self, claims: list[Claim], delays: list[timedelta]) -> None:
        if len(claims) == 1:
            answers, now = self.database.timed(SNOOZE, claims[0].task_id, *claims[0], *delays)
        else:
            answers, now = self.database.timed(SNOOZE_MANY, *arrays(claims), delays)
        for claim, delay, (task_id, *_, stale) in zip(claims, delays, answers, strict=True):
            task = self.model.held(*claim)
            assert (task_id, stale) == (claim.task_id, task is None)
            self.model.places.pop(claim.token, None)
            if task:
                snoozed = Attempt(task.life, "RELEASED", snoozed=True)
                self.model.conclude(task, snoozed, now, not_before=now + delay)
            elif lost := self.model.tasks.get(claim.task_id):
                lost.note_late(claim.token, "RELEASED")
        for answer in answers:
            self.check_answer(*answer)
