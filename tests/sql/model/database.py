"""The database beside the model: its calls, what it shows, and time that passes."""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, NamedTuple
from uuid import UUID

import psycopg
from psycopg.types.json import Jsonb

from proof.outages.clock import Clock
from tests.sql.emptying import empty_tables
from tests.sql.model.model import Window
from tests.support.invariants import SEARCH_AS_RDQ

PUT_BACK = timedelta(minutes=1)
"""For so long claims put a task back here. Half a second would end between any two calls."""

SEEN = """
select
  t.task_id, t.status, t.attempt_count::int, t.redrive_count, t.next_attempt_at,
  t.lease_expires_at, t.give_up_at, t.finished_at,
  (select coalesce(k.run_at, k.created_at) from rdq.task k where k.id = t.task_id), t.dead_reason,
  t.lane,
  coalesce(
    array(
      select array[a.life::text, a.outcome, a.error_class, a.late_outcome]
      from rdq.attempt a
      where a.task_id = t.task_id
      order by a.attempt_no
    ), '{}'
  ) as attempts,
  (select s.value from rdq.saved_value s where s.task_id = t.task_id and s.kind = 'checkpoint')
from rdq.tasks t
"""


class Seen(NamedTuple):
    """A task as the database shows it."""

    task_id: UUID
    status: str
    attempt_count: int
    redrive_count: int
    due_at: datetime | None
    expires_at: datetime | None
    give_up_at: datetime | None
    ended_at: datetime | None
    first_start: datetime
    dead_reason: str | None
    lane: str | None
    attempts: Sequence[Sequence[str | None]]
    checkpoint: object


class Claim(NamedTuple):
    """A task that was handed out, perhaps long ago."""

    task_id: UUID
    token: UUID


class Database:
    """A session that owns everything in a database with a simulated clock."""

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self.connection = connection

    def rows(self, query: str, *parameters: object) -> list[tuple[Any, ...]]:
        return self.connection.execute(query.encode(), parameters).fetchall()

    def timed(self, query: str, *parameters: object) -> tuple[list[tuple[Any, ...]], Window]:
        """Return the rows of a call, and when it was made."""
        before = self.now()
        rows = self.rows(query, *parameters)
        return rows, Window(before, self.now())

    def refusal(self, query: str, *parameters: object) -> str | None:
        """Make a call that is to be refused; return its SQLSTATE."""
        try:
            self.rows(query, *parameters)
        except psycopg.Error as error:
            return error.sqlstate
        return None

    def now(self) -> datetime:
        [(now,)] = self.rows("select clock_timestamp()")
        assert isinstance(now, datetime)
        return now

    def seen(self) -> dict[UUID, Seen]:
        return {row[0]: Seen(*row) for row in self.rows(SEEN)}

    def configure(self, queue: str, settings: Mapping[str, object]) -> None:
        self.rows("select rdq.create_queue(%s, %s)", queue, Jsonb(dict(settings)))

    def put_back_for_longer(self) -> None:
        [(source,)] = self.rows("select pg_get_functiondef('rdq._enforce_exclusion'::regproc)")
        assert source.count("'500 ms'") == 1
        self.connection.execute(source.replace("'500 ms'", f"'{PUT_BACK}'"))

    def begin(self) -> None:
        """Forget everything, and set the clock back, from which ids and jitter follow."""
        self.connection.execute(SEARCH_AS_RDQ)
        self.connection.execute("set timezone = 'UTC'")
        empty_tables(self.connection)
        self._clock = Clock(self.connection)

    def skip(self, by: timedelta) -> None:
        """Let time pass."""
        self._clock.skip_to(self._clock.now + by.total_seconds())
