-- Running: how long the attempts in flight have taken so far, and which of them seem to hang.
--
-- A worker renews the lease of a handler that hangs, so only its age gives such an attempt away. No one limit suits
-- both a thumbnail and a backup, so an attempt is compared with the latest successes of its own handler. An attempt
-- that changes its checkpoint is making progress, so what counts is how long it has been "quiet": the time since its
-- claim or its last change.

create or replace view rdq.running_tasks with (security_barrier) as
select l.task_id, l.queue, t.handler, t.lane, l.runner, l.claimed_at, statement_timestamp() - l.claimed_at as attempt_age
from rdq.lease l
left join rdq.task t on t.id = l.task_id
where l.expires_at < rdq._sent_from() and (
  (select rdq._queue_patterns('viewer')) is null or l.queue like any ((select rdq._queue_patterns('viewer'))::text[])
);

comment on view rdq.running_tasks is
'The tasks that workers hold: who holds each, since when, and for how long that is (`attempt_age`). A message that is back at
its broker is `IN_FLIGHT` too, but is not here.';

-- Returns the leases of a queue's running attempts: those that have neither expired nor been sent to a broker, and
-- expired ones whose handler is still running in rdq.work, which sends no heartbeats.
create or replace function rdq._renewed_leases(queue text) returns setof rdq.lease
language sql stable
-- The planner inlines this function into the calling query. Reads the index lease_by_expiry.
as $$
  select l.*
  from rdq._low_water_marks(array[_renewed_leases.queue]) w
  cross join lateral (
    select l.*
    from rdq.lease l
    where l.queue = w.queue and l.expires_at >= w.expires_from and l.expires_at < rdq._sent_from()
      and (l.expires_at > statement_timestamp() or starts_with(l.runner, 'rdq.work-') and rdq._sql_session(l.task_id) is not null)
    offset 0
  ) l
$$;

-- Returns an attempt's last sign of progress: when its checkpoint last changed, or else claimed_at.
create or replace function rdq._quiet_since(task_id uuid, claimed_at timestamptz) returns timestamptz
language plpgsql stable
-- Runs with the planner settings of its callers. Reads the index saved_value_pkey.
as $$
begin
  return greatest(claimed_at, (
    select s.changed_at from rdq.saved_value s where s.task_id = _quiet_since.task_id and s.kind = 'checkpoint'
  ));
end
$$;

-- Returns those of the 1,001 oldest attempts of a queue that have been quiet for five minutes, and ten times as long as
-- any known success of their handler. usual is the longest of these successes, if there are five. Without it, an
-- attempt counts as hung only after a day, or after the handler_timeout if that is longer. age counts from the claim.
--
-- A handler may do its work, snooze, and then succeed at once. So the attempts that have snoozed raise the limit too.
create or replace function rdq._long_attempts(settings rdq.queue)
returns table (task_id uuid, handler text, runner text, age interval, usual interval, is_hung boolean)
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  long_ago constant timestamptz := statement_timestamp() - interval '5 minutes';
  times_usual constant integer := 10;
  compared constant integer := 500;
  -- So many successes of a handler tell how long it usually takes.
  enough constant integer := 5;
  -- Snoozes are looked for only among the first so many attempts of a task, which may have a thousand.
  first_attempts constant integer := 10;
begin
  -- Nothing to do without an old attempt. Nor in a queue that sends back to a broker, where no handler runs.
  if not exists (select from rdq._renewed_leases(settings.queue) l where l.claimed_at < long_ago)
    or rdq._sends_back(settings.queue)
  then
    return;
  end if;
  return query
  with old as materialized (
    select l.task_id, (select t.handler from rdq.task t where t.id = l.task_id) as handler, l.runner, l.claimed_at,
      statement_timestamp() - quiet.since as quiet_for
    from (select l.* from rdq._renewed_leases(settings.queue) l where l.claimed_at < long_ago order by l.claimed_at limit 1001) l
    cross join lateral rdq._quiet_since(l.task_id, l.claimed_at) quiet (since)
    where quiet.since < long_ago
  ),
  latest as materialized (
    select s.* from rdq._nearest_successes(settings.queue, 'infinity', compared, 0) s where exists (select from old)
  ),
  -- While a handler hangs, the latest successes may all be of other handlers. So unless they are all that the queue
  -- has, those before the oldest attempt began count too.
  success as materialized (
    select s.task_id, max(s.attempt_no) as attempt_no, max(s.finished_at - s.started_at) as took
    from (
      select l.* from latest l
      union all
      select s.* from rdq._nearest_successes(settings.queue, (select min(o.claimed_at) from old o), compared, 0) s
      where (select count(*) from latest) = compared
    ) s
    group by s.task_id
  ),
  -- Looking up a handler is what takes time. PostgreSQL computes this only as far as "history" reads it.
  longest_first as materialized (
    select (select t.handler from rdq.task t where t.id = s.task_id) as handler, s.took
    from (select s.* from success s order by s.took desc nulls last offset 0) s
  ),
  history as materialized (
    select o.*, h.*
    from (
      select o.handler, array_agg(o.task_id) as task_ids, max(o.quiet_for) as quiet_for
      from old o group by o.handler
    ) o
    cross join lateral (
      select count(*) = enough as is_known, max(s.took) as longest
      from (select s.took from longest_first s where s.handler = o.handler limit enough) s
    ) h
  ),
  -- A task that has succeeded at its first attempt has never snoozed.
  repeated as materialized (
    select s.task_id, (select t.handler from rdq.task t where t.id = s.task_id) as handler
    from success s
    where s.attempt_no > 1
  ),
  -- The longest attempt of each handler that ended in a snooze. It is looked up, in attempt_pkey, only for handlers
  -- whose attempts would otherwise count as too long.
  snoozed as materialized (
    select h.handler, max(a.finished_at - a.started_at) as longest
    from history h
    cross join unnest(case when (h.quiet_for <= times_usual * h.longest) is not true
      then h.task_ids || array(select r.task_id from repeated r where r.handler = h.handler)
    end) t (id)
    cross join lateral (
      select a.* from rdq.attempt a where a.task_id = t.id and a.attempt_no <= first_attempts offset 0
    ) a
    where rdq._is_snooze(a.outcome, a.error_type)
    group by h.handler
  )
  select
    o.task_id, o.handler, o.runner, statement_timestamp() - o.claimed_at, case when h.is_known then h.longest end,
    h.is_known or o.quiet_for > greatest(interval '1 day', settings.handler_timeout)
  from old o
  join history h on h.handler = o.handler
  left join snoozed s on s.handler = o.handler
  where (o.quiet_for <= times_usual * greatest(h.longest, s.longest)) is not true;
end
$$;

-- Returns the rows of _nearest_successes(), with their handlers.
create or replace function rdq._successes_around(queue text, moment timestamptz, earlier integer, later integer)
returns table (task_id uuid, handler text, runner text, started_at timestamptz, finished_at timestamptz)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return query
  select s.task_id, (select t.handler from rdq.task t where t.id = s.task_id), s.runner, s.started_at, s.finished_at
  from rdq._nearest_successes(queue, moment, earlier, later) s;
end
$$;

-- Returns the successes of a queue that are nearest to a moment: the last "earlier" ones up to it, and the first
-- "later" ones after it.
create or replace function rdq._nearest_successes(queue text, moment timestamptz, earlier integer, later integer)
returns table (task_id uuid, attempt_no integer, runner text, started_at timestamptz, finished_at timestamptz)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- Reads the index attempt_by_success in both directions.
  return query
  with success as not materialized (
    select a.* from rdq.attempt a where a.queue = _nearest_successes.queue collate "C" and a.outcome = 'SUCCEEDED'
  )
  select a.task_id, a.attempt_no, a.runner, a.started_at, a.finished_at
  from (
    (select s.* from success s where s.finished_at <= moment order by s.finished_at desc limit earlier)
    union all
    (select s.* from success s where s.finished_at > moment order by s.finished_at limit later)
  ) a;
end
$$;

-- Returns the handlers of a queue that still run although their attempts have ended, by a timeout or cancel, and when
-- that was.
create or replace function rdq._stopping_handlers(queue text)
returns table (task_id uuid, lane_id uuid, handler text, has_key boolean, runner text, ended_at timestamptz)
language sql stable
-- The planner inlines this function into the calling query. Reads the index stopping_by_lane. The joins are outer joins
-- because the task may have been purged.
as $$
  select s.task_id, s.lane_id, coalesce(t.handler, '(unknown)'), t.dedupe_key is not null, coalesce(a.runner, '(unknown)'), a.finished_at
  from rdq.stopping s
  left join lateral (select t.handler, t.dedupe_key from rdq.task t where t.id = s.task_id limit 1) t on true
  left join lateral (
    select a.runner, a.finished_at
    from rdq.attempt a
    where a.task_id = s.task_id and a.started_at <= s.claimed_at
    order by a.attempt_no desc
    limit 1
  ) a on true
  where s.queue = _stopping_handlers.queue collate "C" and s.expires_at > clock_timestamp()
$$;
