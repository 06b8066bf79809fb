-- Tickets: reads the state of a task. No table has a column for it.
--
-- A ticket is a task's queue entry, a small row, and the table that holds it is the state: rdq.due is PENDING,
-- rdq.lease is IN_FLIGHT, and rdq.dead or rdq.archived is DEAD. A task that has succeeded has no ticket. Tickets move
-- within one transaction (transition.sql), so a snapshot sees at most one for a task. Nothing here writes or locks a
-- row.
--
--   life            how often the task has been redriven from the dead letters. Each life has max_attempts anew
--   lane            a message group: tasks that share limits, and perhaps a FIFO order
--   release         an attempt that a worker has given back without a result, like a nack
--   extra attempt   one that rdq adds by itself in or after an outage. It does not count towards max_attempts
--   sent lease      that of a broker's dead letter that has been published to the broker again, which is called a trip.
--                   No worker renews it, so it ends in the far future
--
-- The public view rdq.tasks comes last, because PostgreSQL needs its parts first.

create or replace view rdq._waiting as
select due.task_id, due.queue, due.due_at from rdq.due where due.lane_id is null
union all
select due.task_id, due.queue, due.due_at from rdq.due where due.lane_id is not null;

comment on view rdq._waiting is
'All tickets of rdq.due, for a search by queue. Those with and without a lane are in different indexes.';

create or replace view rdq._all_dead as
select dead.*, null::timestamptz as archived_at from rdq.dead
union all
select archived.* from rdq.archived;

comment on view rdq._all_dead is 'The tickets of all tasks that are DEAD, archived or not, for a search by id.';

-- Returns the newest dead letters of a queue that died after a time.
create or replace function rdq._latest_deaths(queue text, since timestamptz, most integer) returns setof rdq.dead
language sql stable
-- Inlined into its callers. Reads dead_by_queue backwards. With a plain "=" in place of "= any", the planner could take
-- the order from dead_by_time, and would then pass the dead letters of all other queues to find those of a quiet one.
as $$
  select dead.*
  from rdq.dead
  where dead.queue = any (array[_latest_deaths.queue collate "C"]) and dead.dead_at > since
  order by dead.queue desc, dead.dead_at desc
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
  task.id as task_id,
  task.queue,
  task.handler,
  task.handler_version,
  case
    when due.task_id is not null then 'PENDING'
    when lease.task_id is not null then 'IN_FLIGHT'
    when dead.task_id is not null then 'DEAD'
    when last_attempt.outcome = 'SUCCEEDED' then 'SUCCEEDED'
  end as status,
  (
    -- Counts as _spending() does. That function cannot be called here, because the caller would need the right to call it
    -- for any task.
    select rdq._spent(
      -- A failure that came with the submit has no started_at, and does not count.
      runs => count(*) filter (where attempt.outcome <> 'RELEASED' and attempt.started_at is not null),
      releases => count(*) filter (
        where attempt.outcome = 'RELEASED' and attempt.error_type is distinct from 'SNOOZED'
      ),
      max_releases => settings.max_releases
    ) + (lease.task_id is not null)::integer
    from (
      select
        attempt.attempt_no, attempt.outcome, attempt.started_at, attempt.error_type,
        max(attempt.attempt_no) filter (where attempt.detail -> 'rdq_progress' = 'true') over () as restart_no
      from rdq.attempt
      where attempt.task_id = task.id and attempt.life = latest.life and attempt.extra is null
    ) attempt
    where attempt.attempt_no >= coalesce(attempt.restart_no, 0)
  ) as attempt_count,
  -- As _policy() decides, which a reader with grants made by hand may not call.
  coalesce(task.max_attempts, (
    select coalesce((p.given -> 'max_attempts')::integer, (
      select greatest(
        settings.max_attempts, jsonb_array_length(p.given -> 'ladder') + 1,
        (p.given -> 'ambiguous_attempts')::integer, (p.given -> 'vanish_limit')::integer
      )
      from rdq._setting_defaults d
      where (d.settings -> 'max_attempts')::integer = settings.max_attempts
    ))
    from (
      select
        coalesce((
          select s.value from rdq.queue_setting s where s.queue = task.queue and s.setting = 'handlers.' || task.handler
        ), (
          select d.policy
          from rdq.queue_setting s
          cross join jsonb_object_keys(s.value) l (id)
          cross join lateral (
            select d.policy from rdq.declared_policy d
            where d.declaration_id = l.id::uuid and d.handler = task.handler
            limit 1
          ) d
          where s.queue = task.queue and s.setting = 'handlers.'
          limit 1
        ), '{}') as declared,
        coalesce((
          select s.value -> task.handler from rdq.queue_setting s where s.queue = task.queue and s.setting = 'handlers'
        ), '{}') as overruled
      -- One look spares an installation without policies two for each task.
      where exists (select from rdq.queue_setting s where starts_with(s.setting, 'handlers'))
      offset 0
    ) s
    cross join lateral (
      select s.declared - array[
        case when settings.ambiguous_attempts = 1 then 'ambiguous_attempts' end,
        case when settings.vanish_limit = 1 then 'vanish_limit' end,
        case when s.overruled ? 'backoff_base' then 'ladder' end
      ] || s.overruled as given
    ) p
    where s.declared <> '{}' or s.overruled <> '{}'
  ), settings.max_attempts) as max_attempts,
  latest.life as redrive_count,
  due.due_at as next_attempt_at,
  lease.expires_at as lease_expires_at,
  lease.runner,
  -- A redrive sets a new deadline, which only the ticket has.
  case
    when due.task_id is not null then due.give_up_at
    when lease.task_id is not null then lease.give_up_at
    else task.give_up_at
  end as give_up_at,
  coalesce(
    dead.dead_at, case when due.task_id is null and lease.task_id is null then last_attempt.finished_at end
  ) as finished_at,
  dead.reason as dead_reason,
  last_failure.error_class as last_error_class,
  last_failure.error_type as last_error_type,
  rdq._shown_message(left(last_failure.message, 200), task.queue, (select rdq._whole_in())) collate "default"
    as last_message,
  task.dedupe_key,
  task.created_at,
  task.lane,
  rdq._sent_at(lease.expires_at) as sent_at,
  coalesce(last_attempt.outcome = 'SUCCEEDED' and last_attempt.detail ? 'presumed', false) as presumed,
  (
    -- Only a queue that is fed by a broker has a row in rdq.source.
    select coalesce(
      (select trip.destination from rdq.trip where trip.task_id = task.id and trip.attempt_no = lease.attempt_no),
      case
        when source.listening ? (task.headers ->> 'destination') is not false then task.headers ->> 'destination'
      end
    )
    from rdq.source
    where source.queue = task.queue and source.returns
  ) as destination
from rdq.task
left join rdq.queue settings on settings.queue = task.queue
left join rdq.due on due.task_id = task.id
left join rdq.lease on lease.task_id = task.id
left join rdq._all_dead dead on dead.task_id = task.id
left join lateral (
  select attempt.* from rdq.attempt where attempt.task_id = task.id order by attempt.attempt_no desc limit 1
) last_attempt on true
left join lateral (
  select attempt.*
  from rdq.attempt
  where attempt.task_id = task.id
    -- A task that has died of snoozing shows that, as its dead letter does.
    and (attempt.outcome = 'FAILED' or attempt.error_type = 'SNOOZED' and dead.error_type = 'SNOOZED')
  order by attempt.attempt_no desc
  limit 1
) last_failure on true
cross join lateral (select coalesce(due.life, lease.life, dead.life, last_attempt.life) as life) latest
-- Only the queues that the caller may see; null permits all. As a subquery, the call is not repeated for each row.
where (task.queue like any ((select rdq._queue_patterns('viewer'))::text[])) is not false;

comment on view rdq.tasks is
'One row for each task: what was submitted, its status, and its last failure. `attempt_count` says how much of the
budget is used up since the last redrive or progress, including an attempt that is running. `status` is null only if somebody
has deleted rows by hand; `rdq.doctor(deep => true)` reports such tasks. An archived task is `DEAD`.

`sent_at` is set while a task is back at its broker and waits for its window; its lease then ends a thousand years
later. `presumed` is true if it has succeeded only in that it did not come back. `destination` is where it was sent, or
else where a redrive would send it; null if it cannot go back to a broker.';
