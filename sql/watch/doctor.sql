-- Doctor: finds what is wrong with this installation, and says what to do.
--
-- Each finding has a subject, and advice that can be pasted: a statement, or a shell command, with a remark after "--"
-- or "#". Texts that others wrote, such as reasons and session names, are never part of what is pasted.
--
-- A viewer is told about the queues that it may see, and about the server. Only those who may see every queue are told
-- about roles. The doctor reads no whole table, unless it is asked to. It searches the tables of rdq by index, and
-- counts nothing beyond a thousand. A cancel is no failure, so it does not speak of cancelled tasks unless they are in the way.
--
-- Each _doctor_* function is one check, and returns its findings. Its parameter "patterns" has LIKE patterns for the
-- queues that the caller may see; null means all.

create or replace function rdq.doctor(deep boolean default false)
returns table (severity text, subject text, finding text, advice text)
language sql stable
set search_path = pg_catalog, pg_temp
as $$
  -- pg_stat_activity is read here, with the caller's rights, because the caller may see more sessions than rdq's owner.
  select d.severity, d.subject, d.finding, d.advice
  from rdq._doctor(deep, (
    select jsonb_agg(jsonb_build_object('pid', s.pid, 'name', s.application_name, 'began_at', s.xact_start))
    from pg_stat_activity s
    where s.xact_start is not null or s.backend_xmin is not null
  )) d
$$;

comment on function rdq.doctor(boolean) is
'Checks this installation and returns what is wrong, with advice: statements and commands that you can paste. No
row means that nothing was found. The severities are:

- `error`: work is lost, stuck or refused
- `warning`: look at it today
- `info`: good to know

The check reads a sample of each queue. Among more than ten queues, it may name only the first error for which many
tasks of a queue retry. With `deep`, it names up to three. It then also reads every task, finds those whose rows
somebody has changed by hand, and checks that no lane has lost its turn.';

-- Does the work of doctor(), with the owner's rights. sessions is what the caller may see of pg_stat_activity: pid,
-- name, and when the transaction began.
create or replace function rdq._doctor(deep boolean, sessions jsonb)
returns table (severity text, subject text, finding text, advice text)
language sql stable security definer
set search_path = pg_catalog, pg_temp
as $$
  select rdq._require_anywhere('viewer');
  with viewer as materialized (
    select p.patterns, rdq._all_long_attempts(p.patterns) as long_attempts
    from rdq._queue_patterns('viewer') p (patterns)
  )
  select f.severity, f.subject, f.finding, f.advice
  from viewer v
  cross join lateral (
    -- Within a severity, work that nobody does comes first (1), then work that fails (2), and then all else.
    select * from (
      select 1 as urgency, * from rdq._doctor_waiting(v.patterns, v.long_attempts)
      union all select 1, * from rdq._doctor_lost_runners()
      union all select 1, * from rdq._doctor_unroutable(v.patterns)
      union all select 1, * from rdq._doctor_attempts(v.patterns, v.long_attempts)
      union all select 1, * from rdq._doctor_sources(v.patterns)
      union all select 2, * from rdq._doctor_lanes(v.patterns, deep)
      union all select 2, * from rdq._doctor_failures(v.patterns, deep)
      union all select 2, * from rdq._doctor_redrives(v.patterns)
      union all select 3, * from rdq._doctor_snoozes(v.patterns)
      union all select 3, * from rdq._doctor_schedules(v.patterns)
      union all select 3, * from rdq._doctor_error_rules(v.patterns)
      union all select 3, * from rdq._doctor_stopping(v.patterns)
      union all select 3, * from rdq._doctor_clock(v.patterns, deep)
      union all select 3, * from rdq._doctor_upkeep(v.patterns)
      union all select 3, * from rdq._doctor_faults(v.patterns)
      union all select 3, * from rdq._doctor_finished(v.patterns)
      union all select 3, * from rdq._doctor_exhausted(v.patterns)
      union all select 3, * from rdq._doctor_submits(v.patterns)
      union all select 3, * from rdq._doctor_lost_queues(v.patterns)
      union all select 3, * from rdq._doctor_recoveries(v.patterns)
      union all select 3, * from rdq._doctor_events(v.patterns)
    ) of_work
    -- On a logical subscriber, skip the checks above. Its tasks are the publisher's, and following advice about them
    -- here could stop the replication.
    where rdq._holding_subscription() is null
    union all select 3, * from rdq._doctor_subscriber()
    union all select 3, * from rdq._doctor_tickets(v.patterns) where deep
    union all select 3, * from rdq._doctor_versions()
    union all select 3, * from rdq._doctor_access() where v.patterns is null or '%' = any (v.patterns)
    union all select 3, * from rdq._doctor_missing_capabilities() where v.patterns is null or '%' = any (v.patterns)
    union all select 3, * from rdq._doctor_readers() where v.patterns is null or '%' = any (v.patterns)
    union all select 3, * from rdq._doctor_search_path() where v.patterns is null or '%' = any (v.patterns)
    union all select 3, * from rdq._doctor_settings()
    union all select 3, * from rdq._doctor_connections(v.patterns)
    union all select 3, * from rdq._doctor_citus()
    union all select 3, * from rdq._doctor_locks()
    union all select 3, * from rdq._doctor_notices(pg_notification_queue_usage()) where not pg_is_in_recovery()
    union all select 3, * from rdq._doctor_sessions(sessions)
    union all select 3, * from rdq._doctor_snapshots()
    union all select 3, * from rdq._doctor_indexes()
    union all select 3, * from rdq._doctor_vacuum()
    union all select 3, * from rdq._doctor_bloat()
    union all select 3, * from rdq._doctor_multixacts(rdq._multixact_members())
  ) f
  order by array_position(array['error', 'warning', 'info'], f.severity), f.urgency, f.subject, f.finding
$$;

-- Reports a logical subscription that replicates tasks into this database: a warning if workers are therefore kept from
-- claiming, and an info if rdq.work_on_subscriber lets them. It is an error if the subscription lacks a table, as after
-- an upgrade without a refresh.
create or replace function rdq._doctor_subscriber()
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  select
    'warning', 'subscriber', rdq._subscriber_words(s.name) || '; for the queues, ask the doctor of the publisher',
    format('select * from pg_stat_subscription where subname = %L;  -- to finish a move, stop the producers and '
      'workers of the publisher, wait for their last changes, and drop the subscription', s.name)
  from rdq._holding_subscription() s (name)
  where s.name is not null
  union all
  select
    'info', 'subscriber',
    format('the subscription %I feeds this database with the tasks of another, but rdq.work_on_subscriber is on: a '
      'task that both databases run is done twice, and stops the replication', s.name),
    'select subname, subpublications from pg_subscription where subenabled;'
      '  -- make sure that no queue has workers on both sides'
  from rdq._subscription_of('rdq.due') s (name)
  where s.name is not null and rdq._holding_subscription() is null
  union all
  select
    'error', 'subscriber', format('the subscription %I does not copy these tables, so a move would lose their rows: %s',
      s.name, string_agg(t.name, ', ' order by t.name)),
    format('alter subscription %I refresh publication;  -- first empty them here, and see that they are published', s.name)
  from rdq._subscription_of('rdq.due') s (name)
  cross join (select distinct 'rdq.' || e.table_name from rdq._expected_indexes() e) t (name)
  where s.name is not null and rdq._subscription_of(to_regclass(t.name)) is null
  group by s.name
$$;
