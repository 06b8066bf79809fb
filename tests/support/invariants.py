"""What holds in the tables after every committed step, whatever the steps were."""

from typing import Any

import psycopg

SEARCH_AS_RDQ = "set search_path = pg_catalog, pg_temp"
"""For a session that checks after each call. The checks use private functions, which are planned
anew whenever they run with another search_path than the last time."""

HIDDEN_BY_FLOORS = """
select 'a floor hides a ticket', d.task_id
from rdq.due d
cross join lateral rdq._floor(d.lane_id) f
where d.due_at < f.due_from or d.seq < f.seq_from
union all
select 'a floor hides a lease', l.task_id
from rdq.lease l
cross join lateral (values (l.lane_id), (rdq._lane_id(l.queue, ''))) limited (lane_id)
cross join lateral rdq._floor(limited.lane_id) f
where l.expires_at < f.expires_from or limited.lane_id = l.lane_id and l.claimed_at < f.claimed_from
"""
"""Unlike a low-water mark, a floor hides nothing even after the clock was set back."""

BROKEN = """
with ticket as (
  select d.task_id, d.life, d.lane_id, d.seq, 'PENDING' as status from rdq.due d
  union all
  select l.task_id, l.life, l.lane_id, case when l.lane_id is not null then l.seq end, 'IN_FLIGHT'
  from rdq.lease l
  union all
  select x.task_id, x.life, x.lane_id, x.seq, 'DEAD' from rdq.dead x
  union all
  select z.task_id, z.life, z.lane_id, z.seq, 'DEAD' from rdq.archived z
),
holding as (
  select task_id, count(*) as tickets, min(life) as life, min(status) as status
  from ticket
  group by task_id
),
told as (
  select
    a.task_id, count(*) as attempts, max(a.attempt_no) as last_no, max(a.life) as life,
    count(*) filter (where a.outcome = 'SUCCEEDED') as successes,
    (array_agg(a.outcome order by a.attempt_no desc))[1] as last_outcome
  from rdq.attempt a
  group by a.task_id
)
select 'a task has several tickets', h.task_id from holding h where h.tickets > 1
union all
select 'a lane waits for an archived task', z.task_id from rdq.archived z where z.blocks
union all
select 'a mark hides a ticket', d.task_id
from rdq.due d
cross join lateral rdq._low_water_marks(array[d.queue]) w
where d.due_at < case when d.lane_id is null then w.due_from else w.laned_from end
union all
select 'a mark hides a turn', t.lane_id
from rdq.turn t
cross join lateral rdq._low_water_marks(array[t.queue]) w
where t.at < w.turns_from
union all
select 'a ticket has another lane or place than its task', k.task_id
from ticket k
join rdq.task t on t.id = k.task_id
where (k.lane_id, k.seq) is distinct from (rdq._lane_id(t.queue, t.lane), t.seq)
  or (t.lane is null) <> (t.seq is null)
union all
select 'a lane is stranded', d.lane_id
from (
  select queue, lane_id, min(due_at) as due_at from rdq.due where lane_id is not null group by 1, 2
) d
join rdq.queue q on q.queue = d.queue
cross join lateral rdq._lane_block(q, d.lane_id) b
where (
  (select min(t.at) from rdq.turn t where t.lane_id = d.lane_id)
    <= greatest(d.due_at, b.until, clock_timestamp() + rdq._locked_delay())
  or exists (
    select from rdq.turn t where t.lane_id = rdq._lane_id(d.queue, '') and t.sweep_after < d.lane_id
  )
  -- An operator, or the end of an attempt, will give it a turn.
  or b.until is null and b.blocked_by in ('paused', 'dead_head')
  or b.until is null and b.blocked_by is not null
    and exists (select from rdq.lease l where l.lane_id = d.lane_id)
) is not true
union all
select 'a mark hides a lease', l.task_id
from rdq.lease l
cross join lateral rdq._low_water_marks(array[l.queue]) w
where l.expires_at < w.expires_from
union all
select 'a history is not looked at', d.task_id
from rdq.due d
join told on told.task_id = d.task_id
where not d.has_history
union all
select 'a ticket has no task', h.task_id
from holding h
where not exists (select from rdq.task t where t.id = h.task_id)
union all
select 'a task that did not succeed has no ticket', t.id
from rdq.task t
left join holding h on h.task_id = t.id
left join told a on a.task_id = t.id
where h.task_id is null and a.last_outcome is distinct from 'SUCCEEDED'
union all
select 'a task that succeeded has a ticket', h.task_id
from holding h
join told a on a.task_id = h.task_id
where a.successes > 0
union all
select 'a task succeeded and went on', a.task_id
from told a
where a.successes > 1 or (a.successes = 1 and a.last_outcome <> 'SUCCEEDED')
union all
select 'attempt numbers have holes', a.task_id from told a where a.last_no <> a.attempts
union all
select 'an attempt has no task', a.task_id
from told a
where not exists (select from rdq.task t where t.id = a.task_id)
union all
select 'an attempt is of a life that has not begun', a.task_id
from told a
join holding h on h.task_id = a.task_id
where a.life > h.life
union all
select 'an attempt began before the one before it had ended', a.task_id
from rdq.attempt a
join rdq.attempt b on b.task_id = a.task_id and b.attempt_no = a.attempt_no + 1
where b.started_at < a.finished_at
union all
select 'a dead letter keeps its dedupe key', k.task_id
from rdq.dedupe k
where not exists (
  select from holding h where h.task_id = k.task_id and h.status in ('PENDING', 'IN_FLIGHT')
)
union all
select 'a live task has lost its dedupe key', t.id
from rdq.task t
join holding h on h.task_id = t.id
where t.dedupe_key is not null and h.status in ('PENDING', 'IN_FLIGHT')
  and not exists (
    select
    from rdq.dedupe k
    where k.task_id = t.id and k.queue = t.queue
      and substring(k.key_hash for 32) = sha256(convert_to(t.dedupe_key, 'UTF8'))
  )
union all
select 'a withdrawn task is live or blocks, and no tick will cancel it', w.task_id
from rdq.withdrawal w
join holding h on h.task_id = w.task_id and h.life = w.life
where h.status <> 'DEAD' or exists (select from rdq.dead x where x.task_id = w.task_id and x.blocks)
union all
select 'the mark of a withdrawal has outlived its task', w.task_id
from rdq.withdrawal w
where w.life is not null and not exists (select from rdq.task t where t.id = w.task_id)
union all
select 'a saved value has outlived its task', s.task_id
from rdq.saved_value s
where not exists (select from rdq.task t where t.id = s.task_id)
union all
select 'a redrive has lost count of what it sent', r.run_id
from rdq.run r
where r.verb = 'redrive' and r.done <> r.succeeded + r.died + r.cancelled
  + (select count(*) from rdq.redriven o where o.redrive_id = r.run_id)
union all
select 'a run has lost tasks', r.run_id
from rdq.run r
where r.finished_at is null and r.matched <> r.done + rdq._sum(r.skipped_why) + (
  select coalesce(sum(b.size), 0)
  from rdq.batch b
  where b.run_id = r.run_id and b.fate is null and b.state <> 'again'
)
union all
select 'a redrive waits for a life that has ended', o.task_id
from rdq.redriven o
where o.outcome is null
  and not exists (
    select
    from holding h
    where h.task_id = o.task_id and h.life = o.life and h.status in ('PENDING', 'IN_FLIGHT')
  )
"""


def assert_conserved(db: psycopg.Connection[Any]) -> None:
    """Check that each task has the one ticket, or the success, that its history calls for.

    The tickets are conserved, attempts are numbered without holes and never overlap, and the
    dedupe keys that are taken are exactly those of the live tasks that have one. What a redrive has
    sent is what succeeded, what died again and what is still live. A lane in which tasks wait
    has a turn in time, or will get one from a sweep or from the event that ends its block.

    :raises AssertionError: names what is broken, and the tasks or lanes.
    """
    broken = db.execute(BROKEN).fetchall() + db.execute(HIDDEN_BY_FLOORS).fetchall()
    assert not broken, broken[:10]
