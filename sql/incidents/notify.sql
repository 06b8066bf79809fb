-- Notify: announces the start of an outage to the queue's on_event target. There is one event when tasks begin to fail
-- (cause_failing), and one when they begin to die (new_cause). Outages of other handlers that fail alike, its "peers"
-- (group.sql), share these two events. review.sql sends all later ones.
--
-- Every event about a cause passes one rate limit. The column rdq.incident_log.action says what became of the event:
--
--   MUTED   dropped: the cause has had five of this kind within an hour. A start counts once for each of its lanes
--   HELD    held back: the queue has sent five in ten minutes. The next event more_causes sums up those that were held;
--           they then become COUNTED, and that event is logged as SUMMED
--   SENT    otherwise
--
-- A further row, CHANGED, is written for each cause_ongoing that was sent because the error had changed.

-- Writes an event about an incident's cause into rdq.outbox, unless the cause has had five events of this kind within
-- an hour (MUTED), or the queue five of any kind in ten minutes (HELD). The event counts `weight` times towards the
-- first limit.
create or replace function rdq._notify_about(incident rdq.incident_record, kind text, text text, fields jsonb, weight integer default 1)
returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
#variable_conflict use_variable
declare
  earlier constant bigint := rdq._notified(incident, kind, '1 hour');
  action constant text := case
    when earlier >= 5 then 'MUTED' when rdq._logged(incident.queue, 'SENT', '10 minutes') >= 5 then 'HELD' else 'SENT'
  end;
begin
  if earlier + weight >= 5 then
    text := text || E'\nIt keeps spreading or coming back. While it does, it is not announced again.';
  end if;
  insert into rdq.incident_log (queue, action, kind, strikes, fingerprint, text)
  values (incident.queue, action, kind, weight, incident.cause, case action when 'HELD' then text end);
  insert into rdq.outbox (queue, setting, event)
  select incident.queue, 'on_event', rdq._event(
    kind, incident.queue, format('/causes/%s?queue=%s', incident.cause, incident.queue), text,
    jsonb_build_object('fingerprint', incident.fingerprint, 'handler', incident.handler, 'error_type', incident.error_type) || fields
  )
  where action = 'SENT';
  -- The incident counts as mentioned even if a limit has stopped the event. Otherwise review.sql would send another
  -- instead.
  perform rdq._set_named(array[incident.incident_id]);
end
$$;

-- Counts the events of a kind that an incident's cause has had within a span, by their weights, whether sent or not. It
-- reads only five rows, so the result is exact only below five.
create or replace function rdq._notified(incident rdq.incident_record, kind text, span interval) returns bigint
language sql volatile
return (
  select coalesce(sum(l.strikes), 0)
  from (
    select coalesce(l.strikes, 1) as strikes from rdq.incident_log l
    where l.fingerprint = incident.cause and l.queue = incident.queue and l.kind = _notified.kind collate "C"
      and l.at > clock_timestamp() - span
    limit 5
  ) l
);

-- Counts a queue's rows in rdq.incident_log with an action, such as SENT, within a span. It stops at five.
create or replace function rdq._logged(queue text, action text, span interval) returns bigint
language sql volatile
return (
  select count(*)
  from (
    select
    from rdq.incident_log l
    where l.queue = _logged.queue collate "C" and l.action = _logged.action collate "C"
      and l.at between rdq._now() - span and rdq._now() + span
    limit 5
  ) l
);

-- Sends the events that newly read failures call for: cause_returned for a cause that a person had resolved,
-- cause_failing for tasks that wait for a retry, and new_cause for deaths. A death is announced if its incident has no
-- earlier dead letter, or if the incident's end had been announced.
create or replace function rdq._notify_starts(queue text, facts rdq._fact[]) returns void
language plpgsql
-- Runs with the settings of _read_outcomes().
as $$
declare
  name constant text collate "C" := queue;
  returned uuid[];
  cause record;
begin
  -- Deaths of causes that a person has marked as resolved. One under a code version that lacks the fix (old_versions)
  -- is expected, and is not announced. Any other sends cause_returned, once for each time that the cause was resolved.
  with death as materialized (
    select f.*, concat_ws('/', name, f.fingerprint, extract(epoch from n.resolved_at)) as key,
      array_position(n.old_versions, f.code_version) is not null as is_expected
    from unnest(facts) f
    cross join lateral (select n.* from rdq.cause_note n where n.queue = name and n.fingerprint = f.fingerprint limit 1) n
    where n.resolved_at <= greatest(f.died_at, f.reported_at) and f.died_at is not null and f.is_event is not true
  ),
  sent as (
    insert into rdq.outbox (queue, setting, key, event)
    select distinct on (d.key) name, 'on_event', d.key, rdq._death_event('cause_returned', jsonb_populate_record(
      null::rdq.dead, to_jsonb(d) || jsonb_build_object('queue', name, 'reason', d.kind, 'lane_id', d.destination)
    ))
    from death d
    where not d.is_expected and (select true from rdq.outbox o where o.key = d.key limit 1) is null
    returning key
  )
  select array_agg(d.task_id) into returned from death d where d.is_expected or d.key in (select s.key from sent s);

  for cause in
    select f.event, (array_agg(i.incident order by f.place))[1] as first, array_agg(f.incident_id order by f.place) as ids,
      array_agg(f.fact order by f.place) as facts
    from (
      select distinct on (1, 2) f.incident_id, case when f.died_at is null then 'cause_failing' else 'new_cause' end as event,
        f::rdq._fact as fact, coalesce(f.died_at, f.reported_at) as place
      from unnest(facts) f
      -- Two kinds of death announce nothing: that of a redriven task with its old cause, which was simply not repaired,
      -- and that of a parked task (BEHIND), which has not failed but waits for the head of its lane.
      where f.outcome = 'failed' and f.is_event is not true and (f.kind = 'FAILED' or f.died_at is not null and not f.was_redriven)
        and f.kind <> 'BEHIND' and (f.task_id = any (returned)) is not true
      order by 1, 2, 4
    ) f
    cross join lateral (select i as incident from rdq.incident_record i where i.incident_id = f.incident_id limit 1) i
    where case
      when f.event = 'cause_failing' or f.event = any ((i.incident).announced) and (i.incident).probes > 0
        and (i.incident).state is not null then f.event <> all ((i.incident).announced)
      when (i.incident).resolved_at is not null and f.event <> all ((i.incident).announced) then true
      else not exists (
        select from rdq._incident_letters(i.incident, 100) d
        where d.dead_at < f.place or f.event = any ((i.incident).announced) and d.dead_at < (i.incident).announced_at
      )
    end
    group by f.event, (i.incident).cause
    order by min(f.place)
  loop
    perform rdq._notify_start(cause.event, cause.first, cause.ids, cause.facts);
  end loop;
end
$$;

-- Counts how many of the tasks in incident.retrying, the last 30 that have failed, still wait for a retry. A task that
-- waits because it has snoozed does not count.
create or replace function rdq._still_retrying(incident rdq.incident_record) returns bigint
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  return (
    select count(*) from unnest(incident.retrying) r (id)
    where (select not exists (select from rdq._final_snooze(d.task_id, d.life)) from rdq.due d where d.task_id = r.id)
  );
end
$$;

-- Adds `kind` (cause_failing or new_cause) to the column `announced` of some incidents of one cause, and sends one
-- event for all of them. It sends none if their outages, or like outages of other handlers, have already announced this
-- kind. `first` is the incident that the event describes.
create or replace function rdq._notify_start(kind text, first rdq.incident_record, incident_ids uuid[], facts rdq._fact[]) returns void
language plpgsql
-- Runs with the settings of _notify_starts().
as $$
#variable_conflict use_variable
declare
  settings constant rdq.queue := rdq._queue(first.queue);
  within constant interval := (select s.within from rdq._recover_setting(first.queue) s);
  is_open constant boolean := kind <> all (first.announced) and exists (
    select from rdq.incident_record i
    where i.cause = first.cause and i.queue = first.queue and i.announced_at is not null and kind = any (i.announced)
      and i.incident_id <> all (incident_ids)
  );
  fact rdq._fact;
  lanes text[];
  again boolean;
  together record;
begin
  if kind = 'cause_failing' then
    -- cause_failing needs ten tasks that wait for a retry. For the first event of a cause they may be spread over its
    -- lanes. Once the cause is announced (is_open), a further lane needs ten of its own.
    incident_ids := array(
      select i.incident_id
      from (
        select i.*, sum(i.tasks) over (partition by case when is_open then i.destination end) as total
        from (select i.*, rdq._still_retrying(i) as tasks from rdq._incidents_of(first.queue, first.cause, 50) i) i
      ) i
      where i.total >= 10 and i.tasks > 0 and kind <> all (i.announced) and (i.resolved_at > i.reported_at) is not true
    );
  end if;
  with started as (
    update rdq.incident_record i
    set announced = array_remove(i.announced, kind) || kind, announced_at = clock_timestamp(), relapses = case
      when i.announced <> '{}' then i.relapses when i.resolved_at > i.reported_at - interval '1 hour' then i.relapses + 1 else 0
    end, review_at = rdq._review_after_change(i)
    where i.incident_id = any (incident_ids)
    returning i.*
  )
  select array_agg(distinct left(s.lane, 200)) into lanes
  from (select distinct on (s.destination, s.outage_id) s.* from started s) s
  where not exists (
    select from rdq._incidents_at(s.destination) o
    where (o.outage_id = s.outage_id or o.cause = s.cause) and o.incident_id <> s.incident_id and kind = any (o.announced)
  );
  if lanes is null then
    return;
  end if;
  if exists (select from rdq._open_peers(first) p where rdq._notified(p, kind, rdq._peer_window()) > 0) then
    -- Another handler's event has covered this outage, so none is sent. If this cause was itself mentioned for another
    -- lane, the incident is marked as mentioned too, so that review.sql sends no event for it later.
    perform rdq._set_named(array[first.incident_id])
    where is_open and rdq._is_named(first, since => first.began_at - interval '1 hour');
    return;
  end if;
  select array_agg(distinct p.handler) as handlers, array_agg(p.fingerprint) as fingerprints, array_agg(p.incident_id) as ids
  into together
  from (
    select distinct on (p.cause) p.* from rdq._peers(first) p
    where (greatest(p.healed_at, p.worked_at) > p.failed_at) is not true and rdq._same_error(p, first)
  ) p;
  perform rdq._set_named(together.ids) where together.ids is not null;
  -- The event also names the other handlers that have this error. Their incidents are marked as announced, so that
  -- their end will be announced too.
  update rdq.incident_record i
  set announced = '{cause_failing}', announced_at = clock_timestamp(), review_at = rdq._review_after_change(i)
  where i.incident_id = any (together.ids) and i.announced = '{}';
  select f.* into fact from unnest(facts) f order by left(f.lane, 200) is distinct from lanes[1] limit 1;
  again := is_open or exists (
    select from rdq._counts_of_cause(first.queue, fact.fingerprint, '-infinity') c
    where c.first_at < (facts[1]).died_at and c.reason <> 'CANCELLED'
  );
  perform rdq._notify_about(
    first, kind,
    concat(
      case when is_open then 'A cause has spread' when again then 'A cause is back' when kind = 'new_cause' then 'New cause'
        else 'Failing' end,
      format(case kind when 'new_cause' then ': a task of `%s` died' else ': ten or more tasks of `%s` wait for a retry' end, fact.handler),
      format(' in queue `%s`', first.queue), rdq._lanes_for_chat(array_remove(lanes, null)), ' (' || nullif(fact.kind, 'FAILED') || ')',
      '.', rdq._error_for_chat(fact.error_type, case when first.cause = first.fingerprint then fact.message else first.message end),
      E'\nTasks of ' || rdq._handlers_for_chat(together.handlers) || ' have the same error.',
      rdq._hint_for_chat(first, judges_error => within is not null and not fact.blames_destination),
      case
        when within is null then case when kind = 'new_cause' and fact.blames_destination and not is_open
          and rdq._ban(fact.task_id, fact.life) is null then
          E'\nSuch tasks stay dead until a redrive. With the queue setting `recover`, rdq sends them again when an outage ends.'
        end
        when rdq._recovery_is_stopped(first) then E'\nThe recovery of this cause is stopped, so its dead letters stay dead.'
        when cardinality(incident_ids) = 1 and rdq._incident_is_paused(first)
          then E'\nRecovery waits for the end of a pause.'
        when kind = 'new_cause' then E'\nrdq keeps trying until ' || (
          select rdq._utc_minute(least(fact.died_at + within, case fact.life when 0 then t.give_up_at end)) || case
            when exists (
              select from unnest(facts) f where (select m.due_at from rdq.recovery_task m where m.task_id = f.task_id) is null
            ) then ', but has not taken all of them.'
            else '.'
          end
          from rdq.task t
          where t.id = fact.task_id and (select m.due_at from rdq.recovery_task m where m.task_id = t.id) is not null
        )
        when fact.error_class in ('TRANSIENT', 'AMBIGUOUS') and rdq._ban(fact.task_id, fact.life) is null
          then format(E'\nIf they die, rdq keeps trying for up to %s.', rdq._in_words(within))
      end
    ),
    jsonb_build_object(
      'task_id', fact.task_id, 'fingerprint', fact.fingerprint, 'lane', fact.lane, 'lanes', (array_remove(lanes, null))[:100],
      'again', again, 'error_class', fact.error_class, 'message', rdq._message_for_event(fact.message), 'code_version', fact.code_version
    ) || case kind when 'new_cause' then jsonb_build_object('dead_reason', fact.kind, 'redrive_count', fact.life) else '{}' end
      || rdq._group_fields(first.handler || together.handlers, fact.fingerprint || together.fingerprints),
    -- The event's weight in the limit of five an hour: one for each lane. It is five at once if the cause is now
    -- announced at five destinations, even if the earlier events had another fingerprint or kind. So no sixth lane is
    -- announced.
    greatest(cardinality(lanes), (
      select 5 from rdq._incidents_of(first.queue, first.cause, 50) i
      where i.announced_at is not null and i.began_at > first.began_at - interval '1 hour' having count(distinct i.destination) >= 5
    ))
  );
end
$$;

-- Returns when a person has stopped the recovery of a fingerprint, or null.
create or replace function rdq._stopped_at(incident rdq.incident_record) returns timestamptz
language plpgsql stable
-- In PL/pgSQL, so that a tick which asks for a thousand lanes plans it once.
as $$
begin
  return (
    select c.stopped_at from rdq.recovery_cause c
    where c.queue = incident.queue and c.fingerprint = incident.fingerprint
  );
end
$$;

-- Tells whether a person has stopped the recovery of a fingerprint.
create or replace function rdq._recovery_is_stopped(incident rdq.incident_record) returns boolean
language sql stable
return rdq._stopped_at(incident) is not null;

-- Tells whether a person has paused the lane or queue of an incident.
create or replace function rdq._incident_is_paused(incident rdq.incident_record) returns boolean
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return (select h.hold in ('queue_paused', 'paused') from rdq._hold_reason(incident.queue, incident.destination) h (hold)) is true;
end
$$;

-- Returns a line for an announcement if the incident's last error will not pass by itself: rejected credentials, a bad
-- certificate, or a task that has snoozed too long. Otherwise returns null. With judges_error, any error that does not
-- look like an outage gets a line too, because "rdq keeps trying" alone would suggest that nobody has to act.
create or replace function rdq._hint_for_chat(incident rdq.incident_record, judges_error boolean) returns text
language plpgsql stable
-- Runs with the settings of its callers. Reads attempt_pkey backwards.
as $$
begin
  return (
    select case
      when rdq._is_snooze(a.outcome, a.error_type) then E'\nWhat its handler waited for did not come in time.'
      when rdq._blames_credentials(a) then E'\nCredentials or billing may need a person.'
      when rdq._has_bad_certificate(a) then E'\nA certificate may need a person.'
      when judges_error and (a.error_class = 'PERMANENT' or not rdq._looks_like_outage(a, rdq._queue(incident.queue)))
        then E'\nThat does not look like an outage, so it may need a person.'
    end
    from rdq.attempt a
    where a.task_id = incident.task_id and coalesce(a.started_at, a.finished_at) <= incident.failed_at
    order by a.attempt_no desc limit 1
  );
end
$$;

-- Lists up to ten handlers for an announcement, as in "`a`, `b` and 3 more". Returns null for null.
create or replace function rdq._handlers_for_chat(handlers text[]) returns text
language sql stable
return '`' || array_to_string(handlers[:10], '`, `') || '`'
  || case when cardinality(handlers) > 10 then format(' and %s more', cardinality(handlers) - 10) else '' end;

-- Returns the JSON keys `handlers` and `fingerprints` for an event about several handlers, and an empty object for an
-- event about one.
create or replace function rdq._group_fields(handlers text[], fingerprints text[]) returns jsonb
language sql stable
return case
  when cardinality(handlers) > 1 then jsonb_build_object('handlers', handlers[:100], 'fingerprints', fingerprints[:100])
  else '{}'
end;

-- Lists up to five lanes for an announcement, as in ", lanes `a`, `b`", to follow the name of their queue. Returns null
-- if there are none.
create or replace function rdq._lanes_for_chat(lanes text[]) returns text
language sql stable
return case cardinality(lanes) when 1 then ', lane ' else ', lanes ' end
  || (select string_agg(rdq._quoted_for_chat(l.lane), ', ') from unnest(lanes[:5]) l (lane))
  || case when cardinality(lanes) > 5 then ' and more' else '' end;

-- Sends the event more_causes, which sums up the announcements that the queue's rate limit has held back. It is sent at
-- most once in ten minutes.
create or replace function rdq._count_held(queue text) returns void
language plpgsql
-- Runs with the settings of _watch_incidents().
as $$
begin
  if not exists (select from rdq.incident_log l where l.queue = _count_held.queue collate "C" and l.action = 'HELD') then
    return;
  end if;
  with held as (
    update rdq.incident_log l
    set action = 'COUNTED'
    where l.queue = _count_held.queue collate "C" and l.action = 'HELD' and (select rdq._logged(_count_held.queue, 'SUMMED', '10 minutes')) = 0
    returning l.at, l.fingerprint, l.text
  )
  insert into rdq.outbox (queue, setting, event)
  select _count_held.queue, 'on_event', rdq._event(
    'more_causes', _count_held.queue, '/causes?queue=' || _count_held.queue,
    format(E'Queue `%s` has held back %s, since it sends five in ten minutes.%s\n%s',
      _count_held.queue, rdq._with_noun(count(*), 'announcement', 'announcements', count(*)), case when count(*) > 3 then ' The first three:' end,
      array_to_string((array_agg(h.text order by h.at))[:3], E'\n')),
    jsonb_build_object('count', count(*), 'fingerprints', (array_agg(distinct h.fingerprint))[:100])
  )
  from held h
  having count(*) > 0;
  if found then
    insert into rdq.incident_log (queue, action, kind) values (_count_held.queue, 'SUMMED', 'more_causes');
  end if;
end
$$;
