"""The SQL that only a sandbox sends. It reads and changes rdq's tables, as only their owner can."""

from dataclasses import dataclass, field
from typing import Any, Final, Literal
from uuid import UUID

from rdq_runner.tasks.outcomes import ErrorClass


@dataclass(frozen=True, kw_only=True)
class Attempt:
    """What the database has recorded about an attempt, and what it has decided about the task."""

    outcome: Literal["SUCCEEDED", "FAILED", "RELEASED"]
    error_class: ErrorClass | None
    error_type: str | None
    message: str | None
    status: Literal["SUCCEEDED", "PENDING", "DEAD"]
    """The status of the task after this attempt."""
    delay: float | None
    """The seconds from the end of this attempt until the next is due; None if there is no next one.
    They include the queue's jitter, and the milliseconds that the report took."""
    dead_reason: str | None
    handler: str
    task_id: UUID
    attempt_no: int
    detail: Any = field(repr=False)
    stack: str | None = field(repr=False)


DATABASE_NAME: Final = "select current_database()"
CREATE_QUEUE: Final = "select rdq.create_queue(%s, %s)"
STATUS: Final = "select rdq.envelope(%s, brief => true) ->> 'status'"
CHECKPOINT: Final = "select (select checkpoint from rdq.checkpoint(%s))"

ATTEMPT: Final = """
    select h.outcome, h.error_class, h.error_type, h.message, t.status,
      extract(epoch from t.next_attempt_at - h.finished_at)::float8 as delay,
      t.dead_reason, t.handler, t.task_id, h.attempt_no, h.detail, h.stack
    from rdq.tasks t
    cross join rdq.history(t.task_id) h
    where t.task_id = %s and h.attempt_no = %s
    """

SUBMITTED: Final = """
    select t.id, t.queue, t.handler, t.payload, rdq._content_type(t.content_type) as content_type,
      coalesce(t.headers, '{}') as headers, t.lane, t.handler_version, t.created_at, t.give_up_at
    from rdq.task t
    where t.queue = any (%s::text[])
    order by t.created_at, t.id
    """

ADVANCE: Final = """
    do $$
    declare
      -- In seconds, because the length of a day depends on the time zone.
      span constant interval := make_interval(secs => {seconds});
      statement text;
    begin
      -- The test itself may have left a transaction open.
      set local lock_timeout = '5s';
      -- These counts are only a cache.
      delete from rdq.queue_count;
      alter table rdq.audit disable trigger audit_is_append_only;
      for statement in
        select format('update %s set %s',
          c.oid::regclass, string_agg(format('%1$I = %1$I - $1', a.attname), ', '))
        from pg_class c
        join pg_attribute a on a.attrelid = c.oid and a.atttypid = 'timestamptz'::regtype
        where c.relnamespace = 'rdq'::regnamespace and c.relkind = 'r'
        group by c.oid
      loop
        execute statement using span;
      end loop;
      alter table rdq.audit enable trigger audit_is_append_only;
      update rdq.redriven o set letter.dead_at = (o.letter).dead_at - span
      where (o.letter).task_id is not null;
    end
    $$
    """
"""Moves every stored time back. The columns come from the catalogue, so none can be forgotten."""
