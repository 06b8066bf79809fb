-- Doctor, recovery: finds causes whose probes no longer fail with the error of the outage, so that waiting may not
-- help.

-- Finds recovering causes whose latest probe has failed with a different error, or was denied access.
create or replace function rdq._doctor_recoveries(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  most_incidents constant integer := 200;
  most_tasks constant integer := 200;
begin
  return query
  -- Reads the index incident_recovering.
  with recovering as materialized (
    select q.queue, i.incident, f as latest,
      (f.outcome, f.error_class, f.error_type, f.message, f.detail, f.asked_until is null)::text collate "C" as error
    from rdq.recovery_queue q
    cross join lateral (
      select i as incident from rdq.incident_record i
      where i.queue = q.queue and i.state in ('RESTING', 'PROBING')
      limit most_incidents
    ) i
    cross join lateral rdq._latest_failure((i.incident).incident_id) f
    where rdq._permitted(q.queue, patterns)
  ),
  -- To recognise a denial is slow, and an outage gives many incidents the same error.
  denial as materialized (
    select e.error from (select distinct on (r.error) r.error, r.latest from recovering r offset 0) e
    where rdq._is_denial(e.latest)
  ),
  unusual as materialized (
    select r.* from recovering r where r.error in (table denial) or rdq._changed_error(r.incident, r.latest) is not null
  )
  select distinct on (r.queue, (r.incident).cause)
    case when w.needs_person then 'warning' else 'info' end, r.queue::text,
    format('tasks of handler %s have not recovered from %s; %s',
      (r.incident).handler, coalesce(rdq._one_line((r.incident).error_type), 'an error'), e.clause),
    format('select * from rdq.history(%L);  -- has more of the error', (r.latest).task_id)
  from unusual r
  cross join lateral rdq._latest_error_clause(r.incident, r.latest) e (clause)
  cross join lateral rdq._decide_advice(r.incident, r.latest, rdq._queue(r.queue), has_changed => true) c (code)
  join rdq._advice_in_words(null) w on w.code = c.code
  where e.clause is not null and not rdq._recovery_is_stopped(r.incident)
    -- Report it only if one of its tasks is still dead or live. Recovery learns only at its next probe that letters
    -- were archived or purged. Reads the index recovery_task_by_turn.
    and exists (
      select
      from (
        select m.task_id from rdq.recovery_task m
        where m.incident_id = (r.incident).incident_id and m.due_at is not null order by m.due_at limit most_tasks
      ) m
      where coalesce(
        (select d.reason <> 'CANCELLED' from rdq.dead d where d.task_id = m.task_id),
        (select true from rdq.due d where d.task_id = m.task_id),
        (select true from rdq.lease l where l.task_id = m.task_id)
      )
    )
  order by r.queue, (r.incident).cause, w.needs_person desc, (r.latest).finished_at desc;
end
$$;

-- Returns since when a queue's next probe has been waiting for a tick: its due time, or recovery's last step if that
-- was later. That step may have had no room for the probe, but shows that somebody ticks.
create or replace function rdq._probe_late_since(recovery rdq.recovery_queue) returns timestamptz
language plpgsql stable
-- Runs with the planner settings of _doctor_upkeep(). Reads the index probe_stream_by_time.
as $$
begin
  return (
    select greatest(s.probe_at, recovery.looked_at)
    from rdq.probe_stream s
    where s.queue = recovery.queue and s.probe_at > '-infinity'
    order by s.probe_at
    limit 1
  );
end
$$;
