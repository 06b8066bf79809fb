-- Resolve: an outage that was announced is reviewed after each change, until the chat has heard of its end.
--
--   cause_over        standing.sql finds it over, recovery has no task left, and it has not failed for a while
--   cause_ongoing     it fails a day after its last message; and once if recovery has delivered all but some that keep failing
--   recovery_gave_up  recovery has left its first letter dead
--
-- Lanes that work again at the same time share a message. A cause with more than five lanes sends one an hour, and one for the last.

-- Reviews the announced incidents that have changed, in queues with on_event.
create or replace function rdq._watch_incidents(max_tasks integer, queues text[]) returns void
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  name text collate "C";
  due rdq.incident_record[];
begin
  for name in select s.queue from rdq.event_target s where s.queue = any (queues) and s.setting = 'on_event' loop
    continue when not exists (select from rdq.incident_log l where l.queue = name)
      and not exists (select from rdq.incident_record i where i.queue = name and i.review_at <= moment);
    continue when not rdq._lock_incidents(name);
    due := array(
      select i from rdq.incident_record i
      where i.queue = name and i.review_at <= moment order by i.review_at limit max_tasks / 10 + 1
    );
    update rdq.incident_record i set review_at = null where i.incident_id = any (array(select d.incident_id from unnest(due) d));
    perform rdq._review_outage(d.incident)
    from (select distinct on (coalesce(d.outage_id, d.incident_id)) d as incident from unnest(due) d) d;
    perform rdq._notify_end(d.incident)
    from (
      select distinct on (i.cause) i as incident
      from (select distinct d.destination from unnest(due) d) d, rdq._incidents_at(d.destination) i
      where i.is_resolving
    ) d;
    perform rdq._count_held(name);
    delete from rdq.incident_log l
    where l.queue = name and l.action <> 'HELD'
      and l.at < moment - case l.kind when 'cause_ongoing' then interval '24 hours' else '1 hour' end;
  end loop;
end
$$;

-- Returns the open incidents of the same outage, the latest first.
create or replace function rdq._outage(incident rdq.incident_record) returns setof rdq.incident_record
language sql stable
as $$
  select i.* from rdq._incidents_at(incident.destination) i
  where (i.outage_id = incident.outage_id or i.cause = incident.cause) and (i.announced_at is not null or i.state is not null)
$$;

-- Sends the reminders of an outage. If it is over, this marks one of its incidents for _notify_end().
create or replace function rdq._review_outage(incident rdq.incident_record) returns void
language plpgsql
-- Runs with the settings of _watch_incidents().
as $$
declare
  moment constant timestamptz := clock_timestamp();
  outage constant rdq.incident_record[] := array(select i from rdq._outage(incident) i);
  whole record;
  cause record;
  known rdq._evidence;
  kind text;
begin
  select
    max(i.failed_at) as failed_at, max(i.announced_at) as announced_at,
    bool_or(i.state is not null and not rdq._recovery_is_stopped(i)) as is_recovering,
    bool_or(i.given_up > 0) and not bool_or('recovery_gave_up' = any (i.announced)) as has_given_up,
    bool_or(i.delivered > 0 and i.failed_at > i.healed_at + interval '1 hour') and not bool_or('cause_ongoing' = any (i.announced))
      as has_stalled,
    -- Each return within an hour of its end makes it wait longer.
    max(i.failed_at) + case when max(i.relapses) = 0 and sum(i.delivered) > 0 then '0' else
      ('{1 minute,15 minutes,1 hour,4 hours}'::interval[])[least(max(i.relapses), 3) + 1]
    end as calm_at
  into whole
  from unnest(outage) i;
  kind := case
    when whole.has_given_up then 'recovery_gave_up'
    when whole.has_stalled and whole.is_recovering then 'cause_ongoing'
    when whole.failed_at >= whole.announced_at + interval '24 hours' and rdq._notified(outage[1], 'cause_ongoing', '24 hours') = 0
      then 'cause_ongoing'
  end;
  if kind is not null then
    with told as (
      update rdq.incident_record i set announced = array_remove(i.announced, kind) || kind, announced_at = moment
      where i.incident_id = any (array(
        select o.incident_id from unnest(outage) o
        union
        select o.incident_id from rdq._incidents_of(incident.queue, incident.cause, 1000) o
        where o.announced_at is not null and case when whole.has_given_up then o.given_up > 0 and kind <> all (o.announced)
          else whole.has_stalled is not true and (greatest(o.healed_at, o.worked_at) > o.failed_at) is not true end
      ))
      returning i as incident
    )
    select array_agg(t.incident order by (t.incident).reported_at desc) as incidents into cause from told t;
    perform rdq._notify_state(kind, cause.incidents, is_whole => false);
  end if;

  for cause in
    select array_agg(i::rdq.incident_record order by i.reported_at desc) as incidents, array_agg(i.fingerprint) as prints
    from rdq._incidents_at(incident.destination) i
    where not whole.is_recovering and i.cause in (select o.cause from unnest(outage) o)
    group by i.cause
    having max(greatest(i.healed_at, i.worked_at)) > whole.failed_at
    order by max(i.reported_at) desc
  loop
    select incident.queue, cause.prints into known;
    known := rdq._with_incidents(rdq._with_versions(known, '{}'), cause.incidents);
    select s.standing into kind from rdq._standing(rdq._decide_finding(known, moment), known, moment) s;
    -- Runners with old code may stop, and a new version may succeed, without any note.
    update rdq.incident_record i
    set is_resolving = kind = 'OVER' and whole.calm_at <= moment, review_at = case
      when kind = 'OVER' then whole.calm_at
      when known.failed_versions <> '{}' then moment + least((moment - whole.failed_at) / 10, '10 minutes')
    end
    where i.incident_id = (select o.incident_id from unnest(cause.incidents) o where o.announced_at is not null limit 1);
    exit when kind = 'OVER';
  end loop;
end
$$;

-- Announces the end of a cause in the lanes that are marked, unless these wait.
create or replace function rdq._notify_end(incident rdq.incident_record) returns void
language plpgsql
-- Runs with the settings of _watch_incidents().
as $$
declare
  moment constant timestamptz := clock_timestamp();
  ended constant rdq.incident_record[] := array(
    select o
    from (
      select distinct on (i.destination) i.*
      from (
        select i.* from rdq.incident_record i
        where i.cause = incident.cause and i.queue = incident.queue and i.announced_at is not null and i.is_resolving limit 1000
      ) i
    ) i
    cross join lateral rdq._outage(i::rdq.incident_record) o
    order by o.is_resolving desc
  );
  ids constant uuid[] := array(select e.incident_id from unnest(ended) e);
  others record;
begin
  select count(distinct i.destination) as lanes,
    bool_or(i.state <> 'RESTING' or i.probe_at = '-infinity' or i.review_at <= moment) as may_follow
  into others
  from (
    select i.* from rdq.incident_record i
    where i.cause = incident.cause and i.queue = incident.queue and i.announced_at is not null and i.incident_id not in (select unnest(ids))
    limit 1000
  ) i;
  if ids = '{}' or others.lanes > 0 and others.lanes + (select count(distinct e.destination) from unnest(ended) e) > 5
    and (others.may_follow or rdq._notified(incident, 'cause_over', '1 hour') > 0)
  then
    update rdq.incident_record i set review_at = case i.incident_id when ids[1] then moment + interval '1 minute' end
    where i.incident_id = any (ids) and (i.review_at is not null or i.incident_id = ids[1]);
    return;
  end if;
  perform rdq._notify_state('cause_over', ended, others.lanes = 0);
  update rdq.incident_record i
  set announced = '{}', announced_at = null, review_at = null, is_resolving = false, resolved_at = moment, retrying = '{}'
  where i.incident_id = any (ids);
  update rdq.incident_record i set review_at = moment
  where i.incident_id = (
    select o.incident_id from rdq.incident_record o
    where o.cause = incident.cause and o.queue = incident.queue and o.announced_at is not null and o.is_resolving limit 1
  );
end
$$;

-- Says what rdq knows of the successes of a queue. Behind a broker they are presumed.
create or replace function rdq._success_in_words(queue text) returns text
language sql stable
return case when rdq._returns(queue) then 'sent back, and none returned' else 'delivered' end;

-- Announces what some incidents have delivered, and what is left. is_whole says that their cause is open in no other lane.
create or replace function rdq._notify_state(kind text, incidents rdq.incident_record[], is_whole boolean) returns void
language plpgsql
-- Runs with the settings of _watch_incidents().
as $$
declare
  first constant rdq.incident_record := incidents[1];
  s record;
  place text;
  lane text collate "C";
  command text;
  elsewhere record;
  beside bigint := 0;
begin
  with incident as materialized (
    select i.*, rdq._still_retrying(i) as waiting, l.most,
      (select count(*) from rdq._incident_letters(i, l.most) d where d.blocks or not rdq._is_superseded(d.task_id)) as dead,
      (select count(*) from (select from rdq.recovery_task m where m.incident_id = i.incident_id and m.due_at is not null limit l.most) m)
        as followed
    from unnest(incidents) i, (select greatest(1001 / cardinality(incidents), 20)) l (most)
  )
  select
    array_remove(array_agg(distinct left(i.lane, 200)), null) as lanes, count(distinct i.destination) as places, min(i.began_at) as since,
    array_agg(distinct i.cause) filter (where i.dead + i.waiting > 0) as causes, sum(i.dead)::bigint as dead,
    sum(i.waiting)::bigint as waiting, bool_or(i.dead >= i.most or i.waiting >= 30) as at_least, sum(i.delivered) as delivered,
    sum(i.given_up)::bigint as given_up, sum(i.unparked)::bigint as unparked, sum(i.followed)::bigint as followed,
    sum(i.delivered + i.given_up + i.lost + i.followed) as tasks
  into s
  from incident i;
  place := concat('queue `', first.queue, '`', rdq._lanes_for_chat(s.lanes)
    || case when s.places > cardinality(s.lanes) then ', and without a lane' else '' end);
  lane := case s.places when 1 then s.lanes[1] end;
  select string_agg(concat(
    format('rdq-runner dlq redrive --queue %s --cause %s', first.queue, c.cause),
    case
      -- Any other name would have to be escaped, for the shell and for the chat.
      when lane ~ '^[A-Za-z0-9_][A-Za-z0-9_:-]{0,198}$' then ' --lane ' || lane
      when (s.places = 1 or not is_whole) and s.lanes <> '{}' then ' --lane LANE'
    end,
    case when s.waiting > 0 then ' --state dead --state retrying' end
  ), '; ')
  into command
  from unnest(s.causes[:10]) c (cause)
  where kind <> 'cause_ongoing';
  -- An end reads as that of the whole cause, whichever lanes it names.
  select e.* into elsewhere from rdq._dead_elsewhere(incidents) e
  where kind = 'cause_over' and (e.letters > 0 or e.at_least and s.dead = 0);
  -- It also reads as the end of all that went wrong in these lanes, though an outage may have changed its error.
  if kind = 'cause_over' then
    beside := rdq._dead_beside(incidents);
  end if;
  perform rdq._notify_about(
    first, kind,
    concat(
      case
        when kind = 'recovery_gave_up' then format('Recovery has given up on %s%s. Only a redrive sends %s now.',
          rdq._with_noun(s.given_up, 'dead letter', 'dead letters', s.given_up), ' of ' || rdq._quoted_for_chat(lane),
          rdq._inflected('{it|them}', s.given_up))
        when kind = 'cause_ongoing' then format('A cause goes on: tasks of `%s` have been failing for %s in %s.',
          first.handler, rdq._in_words(clock_timestamp() - s.since), place)
        when s.delivered = 0 then format('A cause is probably over: `%s` works again in %s.', first.handler, place)
        else coalesce(rdq._quoted_for_chat(lane) || ' is back:', format('`%s` works again:', first.handler))
      end,
      ' ' || nullif(s.delivered, 0) || format(' of %s %s.', s.tasks, rdq._success_in_words(first.queue)),
      ' ' || nullif(s.unparked, 0) || rdq._inflected(' parked {task follows|tasks follow}.', s.unparked),
      case when not rdq._recovery_is_stopped(first) then
        ' rdq keeps trying ' || rdq._with_noun(nullif(s.followed, 0), 'task', 'tasks')
          || case kind when 'recovery_gave_up' then ', and may give up without another message.' else '.' end
      end,
      case when kind <> 'cause_ongoing' and s.delivered + s.given_up > 0 then
        format(E'\nTasks of `%s` had failed in %s.', first.handler, place)
      end,
      rdq._error_for_chat(first.error_type, first.message),
      E'\n' || coalesce(nullif(concat_ws(', ',
        'Dead: ' || case when s.at_least and s.dead <= 1000 then 'at least ' else '' end
          || rdq._with_noun(nullif(s.dead, 0), 'task', 'tasks'),
        case when s.dead > 0 then 'waiting' else 'Waiting' end || ' for a retry: ' || case when s.at_least then 'at least ' else '' end
          || rdq._with_noun(nullif(s.waiting, 0), 'task', 'tasks')
      ), '') || '.', case when kind = 'cause_over' and s.tasks = 0 and beside = 0 then
        case when elsewhere.letters is null then 'No task is left.' else 'No task is left there.' end
      end),
      ' To send them: `' || command || '`',
      E'\nStill dead there of another cause, which is recovering: ' || rdq._with_noun(nullif(beside, 0), 'task', 'tasks') || '.',
      case elsewhere.letters when 0 then E'\nMore may be dead in other lanes.' else
        E'\nStill dead in other lanes: ' || case when elsewhere.at_least then 'at least ' else '' end
          || rdq._with_noun(elsewhere.letters, 'task', 'tasks') || '.'
      end
    ),
    jsonb_build_object(
      'cause', first.cause, 'message', rdq._without_paths(first.message), 'lane', lane, 'lanes', s.lanes[:100],
      'dead_letters', s.dead + beside, 'retrying', s.waiting, 'at_least', s.at_least
    ) || case kind when 'cause_ongoing' then jsonb_build_object('since', s.since) else jsonb_build_object('command', command) end
      || case when s.tasks > 0 then jsonb_build_object('delivered', s.delivered, 'given_up', s.given_up, 'tasks', s.tasks) else '{}' end
      || jsonb_strip_nulls(jsonb_build_object('dead_elsewhere', elsewhere.letters))
  );
end
$$;

-- Counts the dead letters that the causes of some incidents have at other destinations, up to about a thousand.
create or replace function rdq._dead_elsewhere(incidents rdq.incident_record[]) returns table (letters bigint, at_least boolean)
language plpgsql stable
-- Runs with the settings of _watch_incidents().
as $$
declare
  name constant text collate "C" := incidents[1].queue;
  most constant integer := 1001;
  prints constant text[] := array(
    select i.fingerprint from unnest(incidents) i
    union select o.fingerprint from (select distinct i.cause from unnest(incidents) i) i, rdq._incidents_of(name, i.cause, 50) o
  );
  share constant integer := greatest(most / cardinality(prints), 20);
begin
  return query
  select coalesce(sum(p.letters), 0)::bigint, bool_or(p.is_cut)
  from unnest(prints) f (print)
  cross join lateral (
    select count(*) >= share as is_cut, count(*) filter (
      where d.reason <> 'CANCELLED' and rdq._destination(name, d.lane_id, d.handler) not in (select i.destination from unnest(incidents) i)
        and (d.blocks or not rdq._is_superseded(d.task_id))
    ) as letters
    from rdq._cause_letters(name, f.print, null, share) d
  ) p;
end
$$;

-- Counts the dead letters of other causes that are recovering at the destinations of some incidents, and have failed along with
-- these: nothing succeeded there between their last failures.
create or replace function rdq._dead_beside(incidents rdq.incident_record[]) returns bigint
language plpgsql stable
-- Runs with the settings of _watch_incidents().
as $$
declare
  most_causes constant integer := 50;
  share constant integer := 1001 / cardinality(incidents);
begin
  return (
    select count(*)
    from (
      select distinct on (o.incident_id) o as incident
      from unnest(incidents) i, rdq._incidents_at(i.destination, most_causes) o
      where o.state is not null and not rdq._recovery_is_stopped(o) and o.incident_id not in (select e.incident_id from unnest(incidents) e)
        and o.failed_at > i.streak_since and i.failed_at > o.streak_since
    ) o
    cross join lateral rdq._incident_letters(o.incident, share) d
    where d.blocks or not rdq._is_superseded(d.task_id)
  );
end
$$;
