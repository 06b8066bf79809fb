-- Observe: an incident is what is known of a fingerprint at a destination. Standing, events and recovery all read this one row.
--
-- Only a tick that has the queue's row in rdq.incident_lock writes it, and no tick waits for that row. _observed() writes nothing, so a
-- reader can add the notes that no tick has read yet. An ordinary success leaves no note, and has to be looked for.

create or replace function rdq._lock_incidents(queue text, waits boolean default false) returns boolean
language plpgsql
as $$
declare
  name constant text collate "C" := queue;
begin
  if not exists (select from rdq.incident_lock l where l.queue = name) then
    insert into rdq.incident_lock select name where waits on conflict do nothing;
    perform rdq._try_add_incident_lock(name) where not waits;
  end if;
  perform from rdq.incident_lock l where l.queue = name and waits for update;
  perform from rdq.incident_lock l where l.queue = name for update skip locked;
  return found;
end
$$;

comment on function rdq._lock_incidents(text, boolean) is 'Takes the right to write the incidents of a queue, and tells whether it did.';

create or replace function rdq._try_add_incident_lock(queue text) returns void
language plpgsql
set lock_timeout = '1ms'
as $$
begin
  insert into rdq.incident_lock values (queue) on conflict do nothing;
exception when lock_not_available then
  null;
end
$$;

comment on function rdq._try_add_incident_lock(text) is 'Adds the row of a queue, unless another transaction is adding it.';

create or replace function rdq._incidents_at(destination uuid, most integer default 1000) returns setof rdq.incident_record
language sql stable
-- Inlined. Reads incident_by_destination backwards.
as $$
  select i.* from rdq.incident_record i where i.destination = _incidents_at.destination order by i.reported_at desc limit most
$$;

comment on function rdq._incidents_at(uuid, integer) is 'Returns the incidents that have failed last at a destination.';

create or replace function rdq._incidents_of(queue text, cause text, most integer) returns setof rdq.incident_record
language sql stable
-- Inlined. Reads incident_by_cause backwards.
as $$
  select i.* from rdq.incident_record i
  where i.cause = _incidents_of.cause collate "C" and i.queue = _incidents_of.queue collate "C"
  order by i.reported_at desc limit most
$$;

comment on function rdq._incidents_of(text, text, integer) is 'Returns the incidents of a cause that have failed last.';

create or replace function rdq._observed(queue text, facts rdq._fact[]) returns setof rdq.incident_record
language plpgsql stable
-- Runs with the settings of its callers.
as $$
declare
  -- Before that, retention may have deleted the successes.
  kept_since constant timestamptz := coalesce(clock_timestamp() - (rdq._queue(queue)).keep_succeeded, '-infinity');
  next record;
  incident rdq.incident_record;
begin
  for next in
    -- Looks for a success between each failure and the one before it. Where rdq cannot know, there was one.
    select
      f.fact, bool_or(f.had_worked or s.at is not null or s.is_unknown) over so_far as had_worked, max(greatest(
        '-infinity', f.streak_since, s.at, case when s.is_unknown then (f.fact).reported_at - interval '1 microsecond' end,
        case when f.since < kept_since then kept_since end
      )) over so_far as streak_since
    from (
      select f::rdq._fact as fact, i.had_worked, i.streak_since, greatest('-infinity', i.reported_at, lag(f.reported_at) over (
        partition by f.destination, f.handler, f.outcome order by f.reported_at
      )) as since
      from unnest(facts) f
      left join lateral (select i.* from rdq._incidents_at(f.destination, 50) i where i.handler = f.handler limit 1) i on true
    ) f
    left join lateral (
      select s.* from rdq._last_success(
        _observed.queue, case when (f.fact).lane is not null then (f.fact).destination end, (f.fact).handler, f.since,
        (f.fact).reported_at, 'infinity',
        case when (f.fact).lane is not null and f.since > '-infinity' then 20000 when (f.fact).kind = 'SEEN' then 200 else 2000 end
      ) s
      where (f.fact).outcome = 'failed' and f.since < (f.fact).reported_at
      offset 0
    ) s on true
    window so_far as (partition by (f.fact).destination, (f.fact).handler order by (f.fact).reported_at)
    order by (f.fact).incident_id, (f.fact).reported_at, (f.fact).outcome desc, (f.fact).died_at nulls first
  loop
    if incident.incident_id is distinct from (next.fact).incident_id then
      return query select incident.* where incident.queue is not null;
      select i.* into incident from rdq.incident_record i where i.incident_id = (next.fact).incident_id;
      incident := case when found then incident else rdq._new_incident(queue, next.fact) end;
    end if;
    incident := rdq._with_fact(incident, next.fact, next.streak_since, next.had_worked);
  end loop;
  return query select incident.* where incident.queue is not null;
end
$$;

comment on function rdq._observed(text, rdq._fact[]) is 'Returns the incidents that some facts concern, as they are after these.';

create or replace function rdq._new_incident(queue text, fact rdq._fact) returns rdq.incident_record
language plpgsql stable
-- Runs with the settings of _observed().
as $$
begin
  return jsonb_populate_record(null::rdq.incident_record, to_jsonb(fact) || jsonb_build_object(
    'queue', queue, 'began_at', fact.failed_at, 'reported_at', fact.failed_at, 'expires_at', clock_timestamp() + interval '24 hours',
    'cause', coalesce((
      select i.cause from rdq.incident_record i
      where i.fingerprint = fact.fingerprint and i.queue = _new_incident.queue collate "C" order by i.reported_at desc limit 1
    ), fact.fingerprint)
  ) || '{"retrying": [], "versions": [], "streak": 0, "streak_since": "-infinity", "announced": [], "is_resolving": false,
    "relapses": 0, "probes": 0, "delivered": 0, "given_up": 0, "lost": 0, "unparked": 0}');
end
$$;

comment on function rdq._new_incident(text, rdq._fact) is 'Returns an incident as it is before its first fact.';

create or replace function rdq._with_fact(i rdq.incident_record, fact rdq._fact, streak_since timestamptz, had_worked boolean)
returns rdq.incident_record
language plpgsql immutable
as $$
declare
  is_first_run constant boolean := fact.code_version is distinct from fact.version_before;
  version text collate "C";
begin
  foreach version in array fact.versions loop
    i.versions := case when version = any (i.versions) then i.versions else i.versions[cardinality(i.versions) - 18:] || version end;
  end loop;
  i.retrying := array_remove(i.retrying, case when not fact.is_extra then fact.task_id end);
  if fact.outcome = 'failed' then
    if streak_since >= i.reported_at and i.announced_at is null and i.state is null then
      i.began_at := fact.at;
      i.outage_id := null;
    elsif streak_since >= i.reported_at and fact.at > i.failed_at + interval '2 hours' then
      i.announced := array_remove(i.announced, 'cause_failing');
    end if;
    -- An outage may end raggedly, so a failure after a success only shortens a long streak.
    i.streak := least(50, greatest(0, i.streak - 5 * (streak_since >= i.reported_at)::integer)
      + (fact.reported_at > streak_since and (not fact.is_repeat or fact.kind in ('SEEN', 'MOVED', 'ADOPTED')))::integer);
    i.streak_since := greatest(i.streak_since, streak_since);
    i.had_worked := had_worked;
    i.blames_destination := fact.blames_destination;
    i.down_at := greatest(i.down_at, case when fact.blames_destination and fact.error_class <> 'PERMANENT' then fact.reported_at end);
    i.reported_at := greatest(i.reported_at, fact.reported_at);
    i.died_at := greatest(i.died_at, fact.died_at);
    i.retrying := case when fact.kind = 'FAILED' and fact.is_event is not true then fact.task_id || i.retrying[:29] else i.retrying end;
    i.is_resolving := false;
  end if;
  i.task_id := case when fact.failed_at >= i.failed_at then fact.task_id else i.task_id end;
  i.failed_at := greatest(i.failed_at, fact.failed_at);

  -- A task tries a fix if it was sent again, and runs under another version than one that it has failed under.
  if fact.code_version <> any (fact.versions) and (fact.was_redriven or fact.is_extra or fact.outcome = 'healed') then
    if i.fix_version is distinct from fact.code_version then
      select fact.code_version, 0, 0, null into i.fix_version, i.fix_tried, i.fix_failed, i.fix_failed_at;
    end if;
    i.fix_tried := greatest(i.fix_tried + is_first_run::integer, 1);
    if fact.outcome <> 'healed' then
      i.fix_failed := greatest(i.fix_failed + is_first_run::integer, 1);
      i.fix_failed_at := fact.at;
      i.fix_was_probed := fact.is_extra;
    elsif not is_first_run then
      i.fix_failed := i.fix_failed - 1;
    end if;
  end if;
  if fact.outcome <> 'healed' then
    i.failed_again_at := greatest(i.failed_again_at, case when fact.is_repeat then fact.at end);
    return i;
  end if;
  -- A redrive in which some tasks fail and others succeed has not repaired the cause, whichever came last.
  if i.fix_failed <= 0 or fact.at > i.fix_failed_at + interval '1 minute'
    or fact.at > i.fix_failed_at and (i.fix_was_probed or fact.code_version <> i.fix_version)
  then
    i.fix_failed_at := null;
  end if;
  -- A success under a version that had the cause says more than one under a new version.
  if (i.healed_at > fact.at or i.healed_at > i.failed_at and (i.healed_under <> all (i.versions)) is not true
    and fact.code_version <> all (i.versions)) is not true
  then
    select fact.at, fact.code_version into i.healed_at, i.healed_under;
  end if;
  return i;
end
$$;

comment on function rdq._with_fact(rdq.incident_record, rdq._fact, timestamptz, boolean) is
'Adds a fact to an incident. streak_since is the last success of its handler at its destination before that.';

create or replace function rdq._observe(queue text, facts rdq._fact[], is_watched boolean) returns void
language plpgsql
-- Runs with the settings of _read_outcomes().
as $$
declare
  name constant text collate "C" := queue;
  changed constant rdq.incident_record[] := array(select i from rdq._observed(name, facts) i);
  ids uuid[] := array(select c.incident_id from unnest(changed) c where c.outage_id is null);
begin
  delete from rdq.incident_record i where i.incident_id = any (array(select c.incident_id from unnest(changed) c));
  insert into rdq.incident_record
  select r.*
  from unnest(changed) c
  cross join jsonb_populate_record(c, jsonb_build_object('review_at', coalesce(case
    -- Where nothing has worked, one more failure can only bring the daily reminder.
    when c.announced_at is not null and (coalesce(c.healed_at, c.worked_at) is not null or c.failed_at >= c.announced_at + '24 hours')
    then now()
  end, c.review_at))) r;
  if not is_watched or ids = '{}' then
    return;
  end if;
  -- Recent incidents are folded along, because look-alikes may come one at a time.
  with known as materialized (
    select c.incident_id, c.fingerprint, c.task_id from unnest(changed) c
    union all
    (select i.incident_id, i.fingerprint, i.task_id from rdq.incident_record i where i.queue = name order by i.expires_at desc limit 200)
  ),
  folded as materialized (
    select jsonb_object_agg(f.fingerprint, f) as causes
    from (select array_agg(k.fingerprint), array_agg(k.task_id) from known k) k (prints, ids), rdq._fold_each(k.prints, k.ids) f
    where f.pattern is not null
  ),
  renamed as (
    update rdq.incident_record i
    set cause = f.causes -> i.fingerprint ->> 'cause', message = left(f.causes -> i.fingerprint ->> 'pattern', 200)
    from folded f
    where i.incident_id = any (array(select k.incident_id from known k)) and i.cause <> f.causes -> i.fingerprint ->> 'cause'
    returning i.incident_id
  )
  select ids || array_agg(r.incident_id) into ids from renamed r;
  -- An outage is one cause at a destination, or all that blame it and have begun there without a success between.
  update rdq.incident_record i
  set outage_id = coalesce((
    select coalesce(o.outage_id, rdq._incident_id(o.destination, o.cause))
    from rdq._incidents_at(i.destination, 50) o
    where i.blames_destination and o.blames_destination and o.cause <> i.cause and o.began_at > i.streak_since
      and (o.began_at, o.cause) < (i.began_at, i.cause)
    order by o.began_at, o.cause limit 1
  ), rdq._incident_id(i.destination, i.cause))
  where i.incident_id = any (ids);
end
$$;

comment on function rdq._observe(text, rdq._fact[], boolean) is
'Writes facts into the record. In a queue that announces or recovers, it also finds the cause and the outage of each new incident.';

create or replace function rdq._success_after(incident rdq.incident_record, looks integer default 200)
returns table (at timestamptz, code_version text)
language plpgsql stable rows 1
-- Runs with the settings of its callers.
as $$
declare
  lane constant uuid := case when incident.lane is not null then incident.destination end;
  since constant timestamptz := greatest(incident.failed_at, incident.failed_again_at);
begin
  -- Reads attempt_by_lane or attempt_by_success from both ends: later successes of other handlers cannot hide the first.
  return query
  with in_lane as not materialized (select a.* from rdq.attempt a where a.lane_id = lane and a.finished_at > since),
  in_queue as not materialized (
    select a.* from rdq.attempt a where lane is null and a.queue = incident.queue and a.outcome = 'SUCCEEDED' and a.finished_at > since
  )
  select s.*
  from (
    select a.*
    from unnest('{true,false}'::boolean[]) e (is_first)
    cross join lateral (
      select a.started_at, a.code_version
      from (
        (select l.* from in_lane l where e.is_first order by l.finished_at limit looks)
        union all (select l.* from in_queue l where e.is_first order by l.finished_at limit looks)
        union all (select l.* from in_lane l where not e.is_first order by l.finished_at desc limit looks)
        union all (select l.* from in_queue l where not e.is_first order by l.finished_at desc limit looks)
      ) a
      where a.outcome = 'SUCCEEDED' and a.started_at > since and a.lane_id is not distinct from lane
        and incident.handler = (select t.handler from rdq.task t where t.id = a.task_id)
      limit 1
    ) a
    union all
    select incident.worked_at, incident.worked_under where incident.worked_at > incident.failed_at
  ) s
  -- After an outage, a success under the old code says most. Otherwise only new code is news.
  order by s.started_at > since desc, (s.code_version <> all (incident.versions)) is true = (incident.streak < 5) desc, s.started_at desc
  limit 1;
end
$$;

comment on function rdq._success_after(rdq.incident_record, integer) is
'Returns a success of the handler at the destination since the last failure.';

create or replace function rdq._working_again(queue text, since timestamptz) returns uuid[]
language plpgsql stable
-- Runs with the settings of _read_outcomes().
as $$
declare
  name constant text collate "C" := queue;
  anywhere constant uuid := rdq._lane_id(name, clock_timestamp()::text);
begin
  -- Reads incident_failing: where tasks have succeeded since a time, and around a random place.
  return array(
    with failing as not materialized (
      select i.* from rdq.incident_record i where i.queue = name and (i.worked_at > greatest(i.failed_at, i.failed_again_at)) is not true
    ),
    success as materialized (
      select rdq._destination(name, a.lane_id, t.handler) as destination, t.handler, max(a.started_at) as at
      from (
        select a.* from rdq.attempt a
        where a.queue = name and a.outcome = 'SUCCEEDED' and a.finished_at > since
          and (select f.destination from failing f order by 1 limit 1) is not null
        order by a.finished_at desc limit 200
      ) a
      cross join lateral (select t.handler from rdq.task t where t.id = a.task_id limit 1) t
      group by a.lane_id, t.handler
    ) (
      select f.incident_id
      from success s, lateral (select f.* from failing f where f.destination = s.destination limit 200) f
      where f.handler = s.handler and s.at > greatest(f.failed_at, f.failed_again_at) limit 200
    )
    union
    select i.incident_id
    from (
      (select f.* from failing f where f.destination > anywhere order by f.destination limit 10)
      union all (select f.* from failing f where f.destination <= anywhere order by f.destination desc limit 10)
    ) i
    cross join lateral rdq._success_after(i::rdq.incident_record, case when i.lane is null then 3 else 20 end) s
    where s.at is distinct from i.worked_at
  );
end
$$;

comment on function rdq._working_again(text, timestamptz) is
'Returns some incidents whose handler has succeeded since they failed, unknown to the record.';

create or replace function rdq._expire_incidents(queue text, most integer) returns void
language plpgsql
-- Runs with the settings of _read_outcomes().
as $$
declare
  due constant uuid[] := array(
    select i.incident_id from rdq.incident_record i
    where i.queue = _expire_incidents.queue collate "C" and i.expires_at < statement_timestamp() order by i.expires_at limit most
  );
begin
  update rdq.incident_record i set announced = '{}', announced_at = null, is_resolving = false
  where i.incident_id = any (due) and i.state is null and i.announced_at < statement_timestamp() - interval '7 days'
    and i.reported_at < statement_timestamp() - interval '7 days';
  delete from rdq.incident_record i
  where i.incident_id = any (due) and i.state is null and i.announced_at is null
    and greatest(i.reported_at, i.healed_at) < statement_timestamp() - interval '24 hours'
    and (select true from rdq.due d where d.task_id = i.task_id) is null and not exists (select from rdq._incident_letters(i, 1));
  update rdq.incident_record i set expires_at = clock_timestamp() + interval '12 hours' where i.incident_id = any (due);
end
$$;

comment on function rdq._expire_incidents(text, integer) is
'Forgets incidents that have no task left, a day after their last fact. The chat waits a week for an end.';
