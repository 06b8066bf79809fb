-- Tickets: the state of a task, as it is read from the tables that hold its ticket.

create or replace view rdq._waiting as
select d.task_id, d.queue, d.due_at from rdq.due d where d.lane_id is null
union all
select d.task_id, d.queue, d.due_at from rdq.due d where d.lane_id is not null;

comment on view rdq._waiting is
'All tickets of rdq.due, for a search by queue. Those with and without a lane are in different indexes.';

create or replace view rdq._all_dead as
select d.*, null::timestamptz as archived_at from rdq.dead d
union all
select a.* from rdq.archived a;

comment on view rdq._all_dead is 'The tickets of all tasks that are DEAD, archived or not, for a search by id.';

-- Returns the newest dead letters of a queue that died after a time.
create or replace function rdq._latest_deaths(queue text, since timestamptz, most integer) returns setof rdq.dead
language sql stable
-- Inlined into its callers. Reads dead_by_queue backwards. With "=", dead_by_time would have the order too, and through that a quiet
-- queue would read all the others.
as $$
  select d.*
  from rdq.dead d
  where d.queue = any (array[_latest_deaths.queue collate "C"]) and d.dead_at > since
  order by d.queue desc, d.dead_at desc
  limit most
$$;

-- Returns how long a sent lease lasts: a thousand years.
create or replace function rdq._sent_span() returns interval
language sql immutable parallel safe
-- Not infinity, which many drivers cannot read. In hours, because the length of a day depends on the time zone.
return interval '8766000 hours';

-- Returns a time after which all sent leases end, and no others.
create or replace function rdq._sent_from() returns timestamptz
language sql immutable parallel safe
return timestamptz '2900-01-01 00:00:00+00';

-- Returns when the message of a lease with this end was sent back to its broker; null for any other lease.
create or replace function rdq._sent_at(expires_at timestamptz) returns timestamptz
language sql stable parallel safe
return case when expires_at >= rdq._sent_from() then expires_at - rdq._sent_span() end;

create or replace view rdq.tasks with (security_barrier) as
select
  t.id as task_id,
  t.queue,
  t.handler,
  t.handler_version,
  case
    when d.task_id is not null then 'PENDING'
    when l.task_id is not null then 'IN_FLIGHT'
    when x.task_id is not null then 'DEAD'
    when a.outcome = 'SUCCEEDED' then 'SUCCEEDED'
  end as status,
  (
    -- Counts as _tally() does. That function cannot be called here, because the caller would need the right to call it
    -- for any task.
    select rdq._spent(
      count(*) filter (where h.outcome <> 'RELEASED' and h.started_at is not null),
      count(*) filter (where h.outcome = 'RELEASED'),
      q.max_releases
    ) + (l.task_id is not null)::integer
    from rdq.attempt h
    where h.task_id = t.id and h.life = s.life and h.extra is null
  ) as attempt_count,
  coalesce(t.max_attempts, q.max_attempts) as max_attempts,
  s.life as redrive_count,
  d.due_at as next_attempt_at,
  l.expires_at as lease_expires_at,
  l.runner,
  case when d.task_id is not null then d.give_up_at when l.task_id is not null then l.give_up_at else t.give_up_at end as give_up_at,
  coalesce(x.dead_at, case when d.task_id is null and l.task_id is null then a.finished_at end) as finished_at,
  x.reason as dead_reason,
  f.error_class as last_error_class,
  f.error_type as last_error_type,
  left(f.message, 200) as last_message,
  t.dedupe_key,
  t.created_at,
  t.lane,
  rdq._sent_at(l.expires_at) as sent_at,
  coalesce(a.outcome = 'SUCCEEDED' and a.detail ? 'presumed', false) as presumed,
  (
    select coalesce(
      (select p.destination from rdq.trip p where p.task_id = t.id and p.attempt_no = l.attempt_no),
      case when o.listening ? (t.headers ->> 'destination') is not false then t.headers ->> 'destination' end
    )
    from rdq.source o
    where o.queue = t.queue and o.returns
  ) as destination
from rdq.task t
left join rdq.queue q on q.queue = t.queue
left join rdq.due d on d.task_id = t.id
left join rdq.lease l on l.task_id = t.id
left join rdq._all_dead x on x.task_id = t.id
left join lateral (
  select a.* from rdq.attempt a where a.task_id = t.id order by a.attempt_no desc limit 1
) a on true
left join lateral (
  select f.* from rdq.attempt f where f.task_id = t.id and f.outcome = 'FAILED' order by f.attempt_no desc limit 1
) f on true
cross join lateral (select coalesce(d.life, l.life, x.life, a.life) as life) s
where (select rdq._queue_patterns('viewer')) is null
  or t.queue like any ((select rdq._queue_patterns('viewer'))::text[]);

comment on view rdq.tasks is
'One row for each task: what was submitted, its status, and its last failure. `attempt_count` says how much of the
budget is used up since the last redrive, including an attempt that is running. `status` is null only if somebody
has deleted rows by hand; `rdq.doctor(deep => true)` reports such tasks. An archived task is `DEAD`.

`sent_at` is set while a task is back at its broker and waits for its window; its lease then ends a thousand years later.
`presumed` is true if it has succeeded only in that it did not come back. `destination` is where it was sent, or else
where a redrive would send it; null if it cannot go back to a broker.';
