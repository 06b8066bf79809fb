-- Streams: the incidents that take turns with their probes. An outage has one stream, whatever its fingerprints. Beyond 25 lanes,
-- a cause has one for all of them.

-- Tells an incident and its stream of a task that may go at a time.
create or replace function rdq._begin_recovery(incident_id uuid, every interval, due_at timestamptz, not_before timestamptz) returns void
language plpgsql
-- Runs with the settings of _follow_tasks().
as $$
#variable_conflict use_variable
declare
  moment constant timestamptz := clock_timestamp();
  incident rdq.incident_record;
begin
  update rdq.incident_record i set (probes, delivered, given_up, lost, unparked) = (0, 0, 0, 0, 0)
  where i.incident_id = incident_id and i.state is null and i.announced_at is null and i.probes + i.delivered + i.given_up + i.lost > 0;
  update rdq.incident_record i
  set state = coalesce(i.state, 'RESTING'), stream_id = coalesce(i.stream_id, rdq._stream_of(i)),
    probe_at = least(i.probe_at, greatest(due_at, moment)), not_before = greatest(i.not_before, not_before),
    review_at = rdq._review_after_change(i)
  where i.incident_id = incident_id
    and (i.state is not null and i.probe_at <= greatest(due_at, moment) and not_before is null) is not true;
  select i.* into incident from rdq.incident_record i where i.incident_id = incident_id;
  -- A new task shortens a long pause.
  insert into rdq.probe_stream as s (stream_id, queue, paused_until, probe_at)
  values (incident.stream_id, incident.queue, moment + rdq._rest(every, 0), moment + rdq._rest(every, 0))
  on conflict on constraint probe_stream_pkey do update
  set paused_until = least(s.paused_until, case when due_at <= moment then moment + 1.05 * every end), probe_at = moment
  where s.probe_at > least(s.paused_until, moment + 1.05 * every);
end
$$;

-- Returns the stream to which an incident belongs now.
create or replace function rdq._stream_of(incident rdq.incident_record) returns uuid
language plpgsql stable
-- Runs with the settings of its callers.
as $$
declare
  shared constant uuid := rdq._incident_id(rdq._lane_id(incident.queue, ''), incident.cause);
begin
  return case
    -- A new lane joins the others without counting them again.
    when incident.stream_id is null and (select max(i.began_at) from rdq.incident_record i where i.stream_id = shared)
      > incident.began_at - interval '1 minute' then shared
    when 25 < (
      select count(distinct i.destination) from rdq._incidents_of(incident.queue, incident.cause, 60) i
      where i.state is not null or (i.healed_at > i.failed_at) is not true and i.reported_at > incident.reported_at - interval '1 hour'
    ) then shared
    else coalesce(incident.outage_id, incident.incident_id)
  end;
end
$$;

-- Returns the shortest pause of a stream after so many failed probes.
create or replace function rdq._rest(every interval, rests integer) returns interval
language sql volatile
-- Equal pauses could meet a partner that flaps in the same phase each time. These last "every" on average, and at most 5 % more.
return case when rests < 4 then every / 2 ^ (4 - rests) else every * (1.05 - 0.2 * random() ^ 3) end;

-- Puts an incident at the end of its stream's line. With a count of failed probes, the stream pauses.
create or replace function rdq._await_turn(incident rdq.incident_record, pause interval default '0', failures bigint default null)
returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
declare
  moment constant timestamptz := clock_timestamp();
begin
  update rdq.incident_record i
  set state = 'RESTING', run_id = null, stream_id = incident.stream_id, probe_at = greatest(incident.probe_at, moment)
  where i.incident_id = incident.incident_id;
  insert into rdq.probe_stream as s (stream_id, queue, paused_until, probe_at, failures)
  values (incident.stream_id, incident.queue, moment + pause, moment + pause, coalesce(_await_turn.failures, 0))
  on conflict on constraint probe_stream_pkey do update
  set paused_until = case when _await_turn.failures is null then s.paused_until else excluded.paused_until end,
    probe_at = excluded.probe_at, failures = coalesce(_await_turn.failures, s.failures)
  -- A run ends for a thousand incidents at once, and each version of this row would slow the next.
  where (_await_turn.failures + s.failures = 0 and s.paused_until = s.probe_at
    and s.probe_at between excluded.probe_at - interval '1 second' and greatest(excluded.probe_at, moment)) is not true;
  perform rdq._end_recoveries(array[incident.incident_id]);
end
$$;

-- Returns the resting incident of a stream that probes next, if it has any.
create or replace function rdq._next_in_turn(stream rdq.probe_stream) returns rdq.incident_record
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  chosen rdq.incident_record;
begin
  -- Every other probe goes to one of the three that went down last: those that are gone for good would keep them waiting.
  select i.* into chosen
  from (
    -- A batch fails in one instant, and without the id each update would bring others of it among the three.
    select i.* from rdq.incident_record i
    where i.stream_id = stream.stream_id order by i.began_at desc, i.incident_id desc limit 3
  ) i
  where stream.failures % 2 = 1 and i.state = 'RESTING' and i.probe_at <= clock_timestamp()
  order by i.probe_at limit 1;
  if not found then
    select i.* into chosen from rdq.incident_record i
    where i.stream_id = stream.stream_id and i.state = 'RESTING' order by i.probe_at limit 1;
  end if;
  return chosen;
end
$$;

-- Lets incidents probe now, whatever their pauses; but not twice within "every".
create or replace function rdq._give_news(incident_ids uuid[], every interval) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
begin
  update rdq.incident_record i set probe_at = '-infinity', news_at = clock_timestamp()
  where i.incident_id = any (incident_ids) and (i.state = 'RESTING') is true and (i.news_at > clock_timestamp() - every) is not true;
end
$$;

-- Ends the recovery of those of the incidents that rest, and have no task left.
create or replace function rdq._end_recoveries(incident_ids uuid[]) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
declare
  incident rdq.incident_record;
begin
  perform rdq._read_late_probes(incident_ids);
  for incident in
    update rdq.incident_record i
    set state = null, stream_id = null, probe_at = null, (announced_at, review_at) = (
      -- What became of dead letters is announced, even if their deaths were not. The review is due in any case, since
      -- another incident of its outage may have waited for this one.
      select
        coalesce(i.announced_at, case when i.died_at >= i.began_at and i.probes > 0 then clock_timestamp() end), now()
      from rdq.event_target s
      where s.queue = i.queue and s.setting = 'on_event'
    )
    where i.incident_id = any (incident_ids) and (i.state = 'RESTING') is true
      and (select min(m.due_at) from rdq.recovery_task m where m.incident_id = i.incident_id) is null
    returning i.*
  loop
    perform rdq._audit_incident(incident, 'finish_recovery') where incident.probes > 0;
  end loop;
end
$$;
