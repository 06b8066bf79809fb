"""One task in a database with a simulated clock, and the worker that runs it.

It decides nothing, and without a handler's policy it works with 0.7.0 too.
"""

from collections.abc import Iterable
from typing import Any
from uuid import UUID

from psycopg.rows import namedtuple_row
from psycopg.types.json import Jsonb

from proof.outages.clock import Clock
from tests.conftest import Connection
from tests.sql.emptying import empty_tables
from tests.sql.patience.draws import Draw, Step
from tests.sql.patience.model import End, Settings

LEASE = 60
WAIT = "greatest(round(extract(epoch from next_attempt_at - now())), 0)::integer as wait"
FAILURES = {
    End.TRANSIENT: {"type": "Refused", "class": "TRANSIENT"},
    End.AMBIGUOUS: {"type": "Timeout", "hints": [{"status": 504}], "raised": [[{"status": 504}]]},
    End.BUSY: {"type": "RateLimit", "hints": [{"status": 429}], "raised": [[{"status": 429}]]},
    End.PERMANENT: {"type": "Invalid", "class": "PERMANENT"},
}
# No other handler's policy may reach the task.
NEIGHBOUR = {"other": {"max_attempts": 77, "ambiguous_attempts": 1, "ladder": [7]}}
PAUSES = (0, 400, 400, 4000, 4000, 30000)
"""The seconds between the looks of an idle worker. Then it takes the task for abandoned."""
SNOOZE_OFTEN = """
do $$
declare
  held record;
begin
  for _ in 1 .. {times} loop
    select * into strict held from rdq.claim('{{q}}', 'w');
    perform rdq.save_checkpoint(held.task_id, held.claim_token, to_jsonb(held.attempt_no))
    where {advances};
    perform rdq.snooze(held.task_id, held.claim_token, '0');
    commit;
  end loop;
end
$$"""
COPY_FIRST = """
insert into rdq.attempt
select copied.* from rdq.attempt a, generate_series(2, %s + 1) n, jsonb_populate_record(
  a, jsonb_build_object('attempt_no', n, 'detail', a.detail || jsonb_build_object('snoozes', n))
) copied"""


class Stage:
    def __init__(self, db: Connection, draw: Draw, **more_settings: object) -> None:
        empty_tables(db)
        self.db, self.clock = db, Clock(db)
        self.checkpoints: dict[UUID, object] = {}
        self.claimed: Any = None
        self.played: list[Step] = []
        settings = draw.queue | {"jitter": 0, "lease": LEASE} | more_settings
        self.rows("select rdq.create_queue('q', %s)", Jsonb(settings))
        self.id = self.add("h", draw)

    def add(self, handler: str, draw: Draw) -> UUID:
        """Give a handler its policy, and submit a task for it."""
        if draw.setting:
            handlers = {handler: draw.setting} | NEIGHBOUR
            self.rows("select rdq.alter_queue('q', %s)", Jsonb({"handlers": handlers}))
        if not draw.declares_late:
            self._declare(handler, draw.code)
        [(task_id,)] = self.rows(
            "select rdq.submit('q', %s, 'x'::text, max_attempts => %s::integer, error => %s)",
            handler,
            draw.task.get("max_attempts"),
            Jsonb(FAILURES[draw.submitted]) if draw.submitted else None,
        )
        if draw.declares_late:
            self._declare(handler, draw.code)
        return task_id

    def _declare(self, handler: str, policy: Settings) -> None:
        if policy:
            policies = Jsonb({handler: policy} | NEIGHBOUR)
            self.rows("select from rdq.declare_policies('{q}', %s)", policies)

    def rows(self, query: str, *parameters: object) -> list[Any]:
        cursor = self.db.cursor(row_factory=namedtuple_row)
        return cursor.execute(query.encode(), parameters).fetchall()

    def task(self) -> Any:
        """Return its row of rdq.tasks and of rdq.attempt_limit, and the seconds until it is due."""
        [row] = self.rows(f"""
            select t.status, t.dead_reason, t.attempt_count, t.max_attempts, l.*, {WAIT}
            from rdq.tasks t, rdq.attempt_limit(t.task_id) l""")
        return row

    def why(self) -> list[Any]:
        return self.rows("select * from rdq.why(%s)", self.id)

    def skip(self, seconds: float) -> None:
        self.clock.skip_to(self.clock.now + seconds)

    def claim(self, function: str = "claim") -> bool:
        [self.claimed] = self.rows(f"select * from rdq.{function}('{{q}}', 'w', 1)") or [None]
        return self.claimed is not None

    def save(self, step: Step, claim: Any = None) -> bool:
        """Save the checkpoints of a step, and tell whether that is progress."""
        self.played.append(step)
        task_id, token, *_ = claim or self.claimed
        began_with = self.checkpoints.get(task_id)
        for value in step.save.values(began_with, new={"at": len(self.played)}):
            self.rows("select rdq.save_checkpoint(%s, %s, %s)", task_id, token, Jsonb(value))
            self.checkpoints[task_id] = value
        return self.checkpoints.get(task_id) not in (None, began_with)

    def may_resend(self) -> bool:
        return self.rows("select rdq.may_resend(%s, %s)", *self._held) == [(True,)]

    def end(self, end: End) -> None:
        if end == End.CRASH:
            self.skip(LEASE + 1)
            assert self.rows("select from rdq.reclaim()")
        elif end == End.RELEASE:
            self.rows("select rdq.release(array[%s], array[%s])", *self._held)
        elif end == End.SNOOZE:
            self.rows("select rdq.snooze(%s, %s, '0')", *self._held)
        else:
            self.fail([self.claimed], [end])

    def fail(self, claims: list[Any], ends: list[End]) -> list[Any]:
        """Report in one call. Return each task's id, dead reason and wait."""
        return self.rows(
            f"select task_id, dead_reason, {WAIT} from rdq.report(%s, %s, %s)",
            [claim.task_id for claim in claims],
            [claim.claim_token for claim in claims],
            [Jsonb(FAILURES[end]) for end in ends],
        )

    def snooze_often(self, times: int, advances: bool) -> None:
        """Claim and snooze without a round trip for each."""
        script = SNOOZE_OFTEN.format(times=times, advances=advances)
        self.db.execute(script.encode(), prepare=False)
        [(self.checkpoints[self.id],)] = self.rows(
            "select value from rdq.saved_value where kind = 'checkpoint'"
        )

    def copy_first_attempt(self, times: int) -> None:
        """Write the history of a task that has ended alike many times, faster than it could."""
        self.db.execute(COPY_FIRST, [times])

    def redrive(self) -> None:
        self.rows("select rdq.redrive(%s)", self.id)

    def play(self, steps: Iterable[Step]) -> list[Step]:
        """Run the task until it is dead, or the steps end. Return all that it has had."""
        for step in steps:
            if (task := self.task()).status == "DEAD":
                break
            self.skip(task.wait + 1)
            assert (step.is_ahead and self.claim("claim_ahead")) or self.claim()
            self.save(step)
            self.end(step.end)
        return self.played

    def play_with_recovery(self, steps: Iterable[Step]) -> list[Step]:
        """Run the task until nobody sends it, or the steps end. Return all that it has had."""
        for step in steps:
            if not any(self._tick_and_claim(after=pause) for pause in PAUSES):
                break
            self.save(step)
            self.end(step.end)
        return self.played

    def _tick_and_claim(self, after: float) -> bool:
        self.skip(after)
        assert self.rows("select problems from rdq.tick()") == [(None,)]
        return self.claim()

    @property
    def _held(self) -> tuple[object, object]:
        return self.id, self.claimed.claim_token
