-- Status: the public functions with which people list, stop and resume recoveries.

create or replace function rdq.recoveries(filter jsonb default '{}', max_rows integer default 100)
returns table (
  queue text, fingerprint text, handler text, error_type text, lane text, state text, summary text, tasks bigint, at_least boolean,
  delivered bigint, given_up bigint, probes bigint, began_at timestamptz, next_probe_at timestamptz, run_id uuid,
  stopped_at timestamptz, stopped_by text, stop_reason text
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  patterns constant text[] := rdq._queue_patterns('viewer');
  listed bigint;
begin
  perform rdq._check_count('max_rows', max_rows), rdq._check_keys('filter', filter, '{queue, cause, fingerprint, fingerprints, lane, handler}');
  filter := rdq._visible_filter(filter);
  return query
  with chosen as materialized (
    select
      q.queue, r.*, s.*,
      (select c from rdq.recovery_cause c where c.queue = q.queue and c.fingerprint = r.fingerprint) as stop
    from rdq.recovery_queue q
    cross join lateral rdq._recover_setting(q.queue) s
    cross join lateral (
      select i.fingerprint, i
      from rdq.incident_record i
      where i.queue = q.queue and i.state is not null and (filter ->> 'lane' is null or i.lane = filter ->> 'lane')
        and i.handler = coalesce(filter ->> 'handler', i.handler)
      union all
      select c.fingerprint, null from rdq.recovery_cause c
      where c.queue = q.queue and c.stopped_at is not null
        and not exists (select from rdq.incident_record i where i.fingerprint = c.fingerprint and i.queue = c.queue and i.state is not null)
    ) r
    where q.queue = coalesce(filter ->> 'queue', q.queue) and rdq._permitted(q.queue, patterns)
      and starts_with(r.fingerprint, coalesce(filter ->> 'fingerprint', ''))
      and (not filter ? 'fingerprints' or r.fingerprint in (select unnest(rdq._fingerprints(filter))))
    order by (r.i).state = 'RESTING', (r.i).began_at, (r.i).incident_id, q.queue, r.fingerprint
    limit max_rows
  ),
  counted as materialized (
    select
      c.*, m.*, w.run, (c.i).incident_id <> (rdq._next_in_turn(s)).incident_id as is_behind,
      case
        when (c.stop).stopped_at is not null then 'STOPPED'
        when rdq._incident_is_paused(c.i) or w.run is not null then 'PAUSED'
        else replace((c.i).state, 'PROVEN', 'SENDING')
      end as state,
      greatest(moment, rdq._next_probe_at(c.i, s, first_due_at => m.due_at)) as probe_at
    from chosen c
    cross join lateral (select greatest(50000 / greatest(count(*), 1), 20) as most from chosen) l
    -- Estimates how many tasks are left. rdq.recovery_task keeps the rows of tasks that were since cancelled, purged or
    -- delivered. So the first few rows are checked, and the count is scaled by the share that is still dead or live.
    cross join lateral (
      select coalesce(round(count(*) * avg(case when m.place <= l.most / 100 + 5 then exists (
        select from rdq.dead d where d.task_id = m.task_id and d.reason <> 'CANCELLED'
        union all select from rdq.due d where d.task_id = m.task_id union all select from rdq.lease d where d.task_id = m.task_id
      )::integer end)), 0)::bigint as tasks, count(*) = l.most as at_least, min(m.due_at) as due_at,
        max(least(m.since + c.within, m.last_try_at + least(greatest(2 * c.every, '10 minutes'), (m.last_try_at - m.since) / 3)))
          as until,
        (array_agg(m.task_id) filter (where m.place = 1))[1] as next_id, min(m.since) as since
      from (
        select m.*, row_number() over (order by m.due_at, m.lot rows current row) as place from rdq.recovery_task m
        where m.incident_id = (c.i).incident_id and m.due_at is not null limit l.most
      ) m
    ) m
    left join lateral (select s.* from rdq.probe_stream s where s.stream_id = (c.i).stream_id limit 1) s on true
    left join lateral (
      select format('%s %s, which is %s', r.verb, r.run_id, r.state) as run from rdq._runs_of_people(c.queue) r
      where (c.i).state = 'RESTING' and exists (select from rdq._wanted_by(r, array[m.next_id], array[m.since])) limit 1
    ) w on true
  )
  select
    c.queue::text, c.fingerprint::text, (c.i).handler::text, (c.i).error_type::text, rdq._clip((c.i).lane, 1024), c.state,
    case c.state
      when 'STOPPED' then format('recovery was stopped by %s', (c.stop).stopped_by)
      when 'PAUSED' then 'recovery waits for ' || coalesce(c.run, 'the end of a pause')
      when 'PROBING' then 'recovering; a probe is under way'
      when 'SENDING' then
        format('recovering; %s of %s%s %s', (c.i).delivered, case when c.at_least then 'at least ' end, (c.i).delivered + c.tasks,
          rdq._success_in_words(c.queue))
      else 'recovering; ' || case
        when c.tasks = 0 then 'no task is left'
        when c.probe_at < moment + interval '1 second' then 'a probe is due'
        when c.is_behind then 'it takes turns with others, and another is probed first'
        else 'next probe in ' || rdq._in_words(c.probe_at - moment)
      end
    end || coalesce(case when c.state <> 'STOPPED' and rdq._sends_back(c.queue) then rdq._wait_at_broker(c.i) end, '')
      || case when c.state in ('RESTING', 'PROBING') and c.tasks > 0 then '; keeps trying until ' || rdq._utc_minute(c.until) else '' end
      || coalesce('; ' || rdq._latest_error_clause(c.i, rdq._latest_failure((c.i).incident_id)), ''),
    c.tasks, c.at_least, coalesce((c.i).delivered, 0), coalesce((c.i).given_up, 0), coalesce((c.i).probes, 0), (c.i).began_at,
    case c.state when 'RESTING' then c.probe_at end, (c.i).run_id, (c.stop).stopped_at, (c.stop).stopped_by, (c.stop).stop_reason
  from counted c
  order by (c.i).state = 'RESTING', (c.i).began_at, (c.i).incident_id, 1, 2;
  get diagnostics listed = row_count;
  perform rdq._say_if_cut(listed, max_rows);
end
$$;

comment on function rdq.recoveries(jsonb, integer) is
'Lists what the setting `recover` looks after: a row for each cause and lane, first those that are sending, and then the oldest. Tasks
without a lane count as one lane for each handler. `filter` has any of `queue`, `cause`, `fingerprint`, `fingerprints`, `lane` and `handler`.

- `state`: `RESTING` until `next_probe_at` at the earliest; `PROBING`; `SENDING`, with the run `run_id`; `PAUSED` with its lane or queue, or
  while a person''s unfinished run has its tasks; or `STOPPED` by a person.
- `summary` says so in words. It ends with the latest error if that is not the cause''s own, and says after a 401, 402
  or 403 that credentials or billing may need a person.
- `tasks`: the dead letters and failing tasks that it has yet to deliver. One call counts 50,000, and `at_least` says that there are more.
- `delivered`: those that have succeeded. Behind a broker that is presumed: they were sent back, and none returned.
- `given_up`: the letters that it has left alone, because `within` or their deadline has passed

A recovery that has ended has no row; the audit has its counts, as `finish_recovery`. A stopped cause keeps one row until it is resumed.

Errors: RD001, RD002, RD007.';

create or replace function rdq.stop_recovery(queue text, cause text, reason text default null) returns void
language plpgsql security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  fingerprints constant text[] := rdq._recovered_cause(queue, cause);
begin
  if not rdq._change_stop(queue, fingerprints, true, reason collate "C") then
    perform rdq._say_unchanged('the recovery of this cause is stopped already');
  end if;
  perform rdq._recall_sent(s.sender)
  from (
    select distinct coalesce(r.run_id, r.incident_id) as sender
    from rdq.incident_record r
    where r.queue = stop_recovery.queue collate "C" and r.state <> 'RESTING' and r.fingerprint = any (fingerprints collate "C")
  ) s;
  -- The statement above finds only what the current probe or run has sent. Tasks of an earlier one may still be
  -- snoozing.
  perform rdq._recall_stopped(queue, since => statement_timestamp());
end
$$;

comment on function rdq.stop_recovery(text, text, text) is
'Stops the recovery of a cause in all its lanes, until `rdq.resume_recovery`. What it has sent and no worker has claimed is put back.
`cause` is as `rdq.causes` shows it; of a folded one, this stops the fingerprints that it has now. `within` goes on counting.

Errors: RD001, RD002, RD003, RD004 (the queue does not have `recover`), RD007, RD010.';

create or replace function rdq.resume_recovery(queue text, cause text, reason text default null) returns void
language plpgsql security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  fingerprints constant text[] := rdq._recovered_cause(queue, cause);
  stopped constant text[] := array(
    select c.fingerprint from rdq.recovery_cause c
    where c.queue = resume_recovery.queue collate "C" and c.fingerprint = any (fingerprints collate "C") and c.stopped_at is not null
  );
begin
  if not rdq._change_stop(queue, stopped, false, reason collate "C") then
    perform rdq._say_unchanged('the recovery of this cause is not stopped');
  end if;
  delete from rdq.recovery_cause c where c.queue = resume_recovery.queue collate "C" and c.fingerprint = any (stopped collate "C");
  perform rdq._give_news(array(
    select i.incident_id from rdq.incident_record i
    where i.fingerprint = any (stopped collate "C") and i.queue = resume_recovery.queue collate "C" and i.state = 'RESTING' limit 25
  ), '0')
  where rdq._lock_incidents(queue);
end
$$;

comment on function rdq.resume_recovery(text, text, text) is
'Lets a stopped recovery go on, with a probe at the next tick. Errors: RD001, RD002, RD003, RD004, RD007, RD010.';

-- For a queue that sends its tasks back to a broker, returns a clause for the summary of a recovery: what its sent
-- message waits for, or why the last probe could not be sent. Returns null if neither applies.
create or replace function rdq._wait_at_broker(incident rdq.incident_record) returns text
language plpgsql stable
-- Runs with the settings of recoveries().
as $$
begin
  return coalesce(
    (
      select '; it waits for ' || coalesce(rdq.awaited(o.task_id), case
        when (select true from rdq.lease l where l.task_id = o.task_id) then 'its window to pass' else 'an intake'
      end)
      from rdq.redriven o where o.recovery_id = incident.incident_id and o.outcome is null limit 1
    ),
    -- Looks for a probe that the intake has released instead of sending. A probe's due_at is set to the time at which
    -- it was chosen, so it is among the due tasks with the latest due_at.
    (
      select '; the last was not sent: ' || rdq._one_line(rdq._shown_message(a.message, incident.queue))
      from (
        select m.task_id from rdq.recovery_task m
        where m.incident_id = incident.incident_id and m.due_at <= (select clock_timestamp()) order by m.due_at desc limit 20
      ) m
      cross join lateral (select a.* from rdq.attempt a where a.task_id = m.task_id order by a.attempt_no desc limit 1) a
      where a.outcome = 'RELEASED' and a.finished_at > greatest(incident.failed_again_at, incident.healed_at, incident.began_at) limit 1
    )
  );
end
$$;

-- Returns the fingerprints of a cause, for stop_recovery and resume_recovery. Refuses (RD001, RD002, RD003, RD004,
-- RD007) unless the queue and the cause exist, the queue has the setting "recover", and the caller is its operator.
create or replace function rdq._recovered_cause(queue text, cause text) returns text[]
language plpgsql stable
as $$
declare
  filter jsonb;
begin
  perform rdq._require('operator', queue), rdq._queue(queue);
  filter := jsonb_build_object('queue', queue) || rdq._read_cause(queue, coalesce(cause, ''), null);
  if not exists (select from rdq._recover_setting(queue)) then
    raise sqlstate 'RD004' using
      message = format('queue "%s" does not have the setting recover; nothing was changed', queue),
      hint = format('To turn it on: select rdq.alter_queue(%L, ''{"recover": true}'');', queue);
  end if;
  perform rdq._check_cause(filter)
  where not exists (select from rdq.recovery_cause c
    where c.queue = _recovered_cause.queue collate "C" and c.fingerprint = filter ->> 'cause')
    and not exists (select from rdq.incident_record i where i.fingerprint = filter ->> 'cause' and i.queue = filter ->> 'queue');
  return rdq._fingerprints(filter);
end
$$;
