-- Views: what people look at.
--
-- They show the queues that the caller may see, and no payloads, headers or stacks. The patterns of these queues are in
-- subselects that do not depend on the row, so they are read once for each query.

create or replace view rdq.queues with (security_barrier) as
select
  q.*, e.targets -> 'on_dead' as on_dead, e.targets -> 'on_event' as on_event,
  o.settings ->> 'dedupe_while' as dedupe_while,
  nullif(o.settings -> 'recover', 'null') as recover,
  nullif(o.settings -> 'handlers', 'null') as handlers
from rdq.queue q
left join lateral (
  select (select d.settings from rdq._setting_defaults d) || coalesce(jsonb_object_agg(s.setting, s.value), '{}')
  from rdq.queue_setting s
  where s.queue = q.queue and s.setting in ('dedupe_while', 'recover', 'handlers')
) o (settings) on true
left join lateral (
  select rdq._shown_targets(jsonb_object_agg(s.setting, s.target))
  from rdq.event_target s
  where s.queue = q.queue and s.target is not null
) e (targets) on true
where (q.queue like any ((select rdq._queue_patterns('viewer'))::text[])) is not false;

comment on view rdq.queues is
'The queues and their settings. A null `ladder`, `handler_timeout` or `give_up_after` means none; a null
`keep_succeeded` or `keep_dead` means for ever. A null `max_running`, `lane_max_running`, `lane_per_second` or
`breaker` means no such limit; a null `lane_burst` is a tenth of the rate, rounded up. A null `on_dead` or `on_event`
means no such events; its `queue` and `handler` are `[rdq:redacted]` if you may neither see that queue nor submit to it.
`rdq.queue_settings` has the same as one JSON object.';

create or replace view rdq.queue_settings with (security_barrier) as
select
  q.queue,
  (select d.settings from rdq._setting_defaults d)
    || (to_jsonb(q) - '{queue,paused_at,pause_reason,created_at}'::text[])
    || coalesce((
      select jsonb_object_agg(s.setting, s.value) from rdq.queue_setting s
      where s.queue = q.queue and not starts_with(s.setting, 'handlers.')  -- These are what workers have declared.
    ), '{}') as settings
from rdq.queues q;

comment on view rdq.queue_settings is
'All settings of each queue as one JSON object. Its keys are those of `rdq.alter_queue`. Nulls mean what they mean in
`rdq.queues`.';

create or replace view rdq._queue_counts as
select
  q.queue,
  -- statement_timestamp() instead of clock_timestamp(): reading the clock for each row would double the 60 ms that
  -- counting a million rows takes.
  (select count(*) from rdq._waiting d where d.queue = q.queue and d.due_at <= statement_timestamp()) as due,
  (select count(*) from rdq._waiting d where d.queue = q.queue and d.due_at > statement_timestamp()) as scheduled,
  (select count(*) from rdq.dead x where x.queue = q.queue) as dead,
  (
    -- The row comparison and the "order by" force dead_by_queue, of which this reads one entry.
    select f.dead_at
    from (
      select x.queue, x.dead_at
      from rdq.dead x
      where (x.queue, x.dead_at) >= (q.queue, '-infinity')
      order by x.queue, x.dead_at
      limit 1
    ) f
    where f.queue = q.queue
  ) as oldest_dead_at,
  statement_timestamp() as counted_at,
  (select count(*) from rdq.lease l where l.queue = q.queue and l.expires_at >= rdq._sent_from()) as sent
from rdq.queue q;

comment on view rdq._queue_counts is
'Counts what takes longer the more of it there is: the waiting tasks, dead letters and sent leases of every queue.
Each count reads the smallest index that has the queue.';

-- Counts the successes of the last minute in a queue.
create or replace function rdq._succeeded_per_minute(queue text) returns bigint
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := statement_timestamp();
begin
  -- Reads the index attempt_by_success backwards, at most a thousand entries. If there are that many, it extrapolates
  -- from the time that they span.
  return (
    select case when count(*) < 1000 then count(*) else round(60000 / greatest(extract(epoch from moment - min(s.finished_at)), 0.01)) end
    from (
      select a.finished_at
      from rdq.attempt a
      where a.queue = _succeeded_per_minute.queue and a.outcome = 'SUCCEEDED' and a.finished_at > moment - interval '1 minute'
      order by a.finished_at desc
      limit 1000
    ) s
  );
end
$$;

-- Counts the retrying tasks and the recent successes of a queue, for rdq.queue_stats.
create or replace function rdq._activity(
  queue text,
  out retrying bigint,
  out in_backoff bigint,
  out retrying_estimated boolean,
  out succeeded_per_minute bigint
)
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  select
    round(coalesce(sum(d.weight) filter (where a.task_id is not null), 0)),
    round(coalesce(sum(d.weight) filter (where a.task_id is not null and d.due_at > statement_timestamp()), 0)),
    coalesce(bool_or(d.weight <> 1), false), rdq._succeeded_per_minute(_activity.queue)
  into retrying, in_backoff, retrying_estimated, succeeded_per_minute
  from rdq._sample_tickets(array[_activity.queue], null, 2000) d
  left join lateral rdq._causing_attempt(d.task_id, d.life, counts_release => false) a on true;
end
$$;

-- Returns what _activity() does, or nulls if the caller may not see the queue.
create or replace function rdq._visible_activity(
  queue text,
  out retrying bigint,
  out in_backoff bigint,
  out retrying_estimated boolean,
  out succeeded_per_minute bigint
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  if rdq._permitted(queue collate "C", rdq._queue_patterns('viewer')) then
    select a.* into retrying, in_backoff, retrying_estimated, succeeded_per_minute from rdq._activity(queue collate "C") a;
  end if;
end
$$;

create or replace view rdq.queue_stats with (security_barrier) as
select
  q.queue,
  q.paused_at is not null as paused,
  c.due,
  c.scheduled,
  l.in_flight,
  l.expired - (
    select count(*) from rdq._sql_attempts s where l.expired > 0 and s.queue = q.queue and s.expires_at <= statement_timestamp()
  ) as expired,
  c.dead,
  statement_timestamp() - d.oldest_due_at as oldest_due_age,
  statement_timestamp() - c.oldest_dead_at as oldest_dead_age,
  least((a.counts).retrying, c.due + c.scheduled) as retrying,
  least((a.counts).in_backoff, c.scheduled) as in_backoff,
  (a.counts).retrying_estimated,
  (a.counts).succeeded_per_minute
from rdq.queue q
-- With "offset 0", each count is made once, and not for each column that uses it.
cross join lateral (select c.* from rdq._queue_counts c where c.queue = q.queue offset 0) c
-- With "offset 0", the function is called once for all four columns, and not at all if none of them is selected.
cross join lateral (select rdq._visible_activity(q.queue) as counts offset 0) a
cross join lateral (
  select least(
    (select min(d.due_at) from rdq.due d where d.queue = q.queue and d.lane_id is null and d.due_at <= statement_timestamp()),
    (select min(d.due_at) from rdq.due d where d.queue = q.queue and d.lane_id is not null and d.due_at <= statement_timestamp())
  ) as oldest_due_at
) d
cross join lateral (
  select count(*) as in_flight, count(*) filter (where l.expires_at <= statement_timestamp()) as expired
  from rdq.lease l
  where l.queue = q.queue
) l
where (q.queue like any ((select rdq._queue_patterns('viewer'))::text[])) is not false;

comment on view rdq.queue_stats is
'For each queue, how many tasks are due, scheduled, in flight and dead. `oldest_due_age` is the age of the oldest due
task, and `oldest_dead_age` that of the oldest dead letter. `expired` counts the tasks in flight whose lease has ended
and that no worker has reclaimed yet, except those whose handler is still running in `rdq.work`.

- `retrying`: the due and scheduled tasks that have failed, and not snoozed since; `rdq.retry_groups` says why
- `in_backoff`: those of them that are not due yet. The other `scheduled` tasks have not failed.
- `retrying_estimated`: these two come from a sample of 2,000 waiting tasks
- `succeeded_per_minute`: the successes of the last minute that retention has not deleted. Beyond a thousand, it is the
  rate of the last thousand.';

create or replace view rdq.endpoints with (security_barrier) as
select
  e.queue, e.handler, rdq._shown_url(e.url, e.queue, (select rdq._queue_patterns('worker'))) collate "C" as url,
  e.timeout, e.secret, e.response_rules, e.created_at
from rdq.endpoint e
where (select rdq._queue_patterns('viewer')) is null
  or e.queue like any ((select rdq._queue_patterns('viewer'))::text[]);

comment on view rdq.endpoints is
'The handlers that are HTTP callbacks. The header fields that are sent along are not shown. Only admins and
workers of the queue see more of a `url` than its scheme and host, also in the audit.';

-- Returns the runner names of the calls of rdq.work that are now running a handler, if the caller may see one of their
-- queues.
create or replace function rdq._busy_runners() returns text[]
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
-- This is a function because, inside the view, it would raise the estimated cost of a query over all queues enough to
-- trigger JIT compilation.
as $$
declare
  patterns constant text[] := rdq._queue_patterns('viewer');
begin
  return array(
    select r.runner
    from rdq._sql_attempts a
    join rdq.runner r on r.runner = a.runner
    where a.queue = any (array(select q.queue from rdq.queue q))
      and exists (select from rdq.queue q where (r.queues is null or q.queue = any (r.queues)) and rdq._permitted(q.queue, patterns))
  );
end
$$;

create or replace view rdq._shown_runner as
select
  r.alive or starts_with(r.runner, 'rdq.work-') and r.runner = any ((select rdq._busy_runners())::text[]) as alive,
  r.runner, r.host, r.version, r.code_version, r.queues, r.concurrency, r.in_flight, r.unreported, r.started_at, r.seen_at
from rdq._runner r;

comment on view rdq._shown_runner is 'Every runner, and whether it is alive: seen lately, or too busy with a handler in SQL to say so.';

create or replace view rdq.runners with (security_barrier) as
select
  r.runner, r.host, r.version, r.code_version,
  case when p.patterns is null or r.queues is null then r.queues else array(
    select q.queue from unnest(r.queues) q (queue) where q.queue like any (p.patterns)
  ) end as queues,
  r.concurrency, case when r.alive then least(r.in_flight, own.tasks) else 0 end as in_flight,
  case when r.alive then least(r.unreported, own.tasks - least(r.in_flight, own.tasks)) else 0 end as unreported,
  r.started_at,
  r.seen_at, r.alive
from rdq._shown_runner r
-- With "offset 0", the caller's patterns are read once, and not for each runner and each of its queues.
cross join (select rdq._queue_patterns('viewer') offset 0) as p (patterns)
-- A runner reports its totals. If it also serves a queue that the caller may not see, they are cut to its leases in the
-- caller's queues, which are counted once for all runners, by lease_by_expiry.
left join lateral (
  select coalesce(((
    select jsonb_object_agg(c.runner, c.tasks)
    from (
      select l.runner, count(*) as tasks
      from rdq.lease l
      where l.queue = any (array(select q.queue from rdq.queues q))
      group by l.runner
    ) c
  ) -> r.runner)::integer, 0)
  where p.patterns is not null and exists (
    select from unnest(r.queues) q (queue) where not q.queue like any (p.patterns)
    union all
    select from rdq.queue q where r.queues is null and not q.queue like any (p.patterns)
  )
) own (tasks) on true
where p.patterns is null or r.queues is null or exists (
  select from unnest(r.queues) q (queue) where q.queue like any (p.patterns)
);

comment on view rdq.runners is
'The runners that were seen in the last day: their queues, how many handlers they run, and how many results they
have not reported yet. Both count only the queues that you may see, and are 0 unless it is `alive`.
Null `queues` means all queues. `alive` is true if a runner was seen in the last 30
seconds, or is a call of `rdq.work` whose handler is running.';

create or replace view rdq.audit_log with (security_barrier) as
select
  a.id, a.at, a.actor, a.action, a.queue, a.task_id, a.redrive_id,
  case when a.filter ?| '{where,message}' then rdq._shown_filter(a.filter) else a.filter end as filter,
  a.affected, a.reason,
  case
    when a.action in ('redrive', 'revert') then case
      when (select t.created_at <= a.at from rdq.task t where t.id = a.task_id) is not true
        then rdq._without_contents(a.before)
      when a.before ? 'payload'
        then a.before || '{"payload": null}' || rdq._payload_fields(a.queue, decode(a.before ->> 'payload', 'base64'))
      else a.before
    end
    when a.before ?| '{on_dead,on_event}' then rdq._shown_targets(a.before)
    when a.action in ('set_endpoint', 'drop_endpoint') and a.before ? 'url' then a.before || jsonb_build_object(
      'url', rdq._shown_url(a.before ->> 'url', a.queue, (select rdq._queue_patterns('worker')))
    )
    else a.before
  end as before,
  case
    when a.action in ('redrive', 'revert') then case
      when (select t.created_at <= a.at from rdq.task t where t.id = a.task_id) is not true
        then rdq._without_contents(a.after)
      when a.after ? 'payload'
        then a.after || '{"payload": null}' || rdq._payload_fields(a.queue, decode(a.after ->> 'payload', 'base64'))
      else a.after
    end
    when a.after ?| '{on_dead,on_event}' then rdq._shown_targets(a.after)
    when a.action in ('set_endpoint', 'drop_endpoint') and a.after ? 'url' then a.after || jsonb_build_object(
      'url', rdq._shown_url(a.after ->> 'url', a.queue, (select rdq._queue_patterns('worker')))
    )
    else a.after
  end as after,
  a.login
from rdq.audit a
where (select rdq._queue_patterns('viewer')) is null
  or a.queue like any ((select rdq._queue_patterns('viewer'))::text[])
  -- A row without a queue is shown to those who see all queues, or who may see the run that it is about.
  or a.queue is null and (
    '%' = any ((select rdq._queue_patterns('viewer'))::text[])
    or (
      select rdq._may_see_redrive(r.queues, r.filter, (select rdq._queue_patterns('viewer')))
      from rdq.run r
      where r.run_id = coalesce(a.redrive_id, (a.filter ->> 'run_id')::uuid)
    )
  )
order by a.id desc;

comment on view rdq.audit_log is
'What operators, admins and retention have changed, newest first: who, when, what, how many and why, with the
values before and after. `actor` is the setting `rdq.actor`, or otherwise the user of the session. `login` is always
the user of the session. The `payload` of an edit is null unless you are an inspector of the queue, and is redacted
as in `rdq.envelope`. Once the task is deleted, its `payload`, `headers` and `lane` are null, and `erased` is true.';
