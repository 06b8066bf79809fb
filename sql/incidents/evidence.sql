-- Evidence: collects what is known of a cause in each of its lanes, as a value of the type rdq._evidence, from which
-- standing.sql decides whether the cause is over. It reads the incidents, the dead and retrying tasks, and the rows of
-- rdq.outcome that no tick has read yet. It writes nothing.

-- Returns a row of evidence for each lane in which a cause has occurred in a queue, for the `most` lanes with the most
-- tasks. `lanes` counts all lanes that were found, and at_least says that the counts of tasks may be too low. If no
-- lane is found, there is one row with lanes = 0, provided that the filter names the queue or the cause has had deaths
-- there.
create or replace function rdq._evidence_by_lane(filter jsonb, queue text, fingerprints text[], most integer)
returns table (lane text, known rdq._evidence, at_least boolean, lanes bigint)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  name constant text collate "C" := queue;
  prints constant text[] collate "C" := fingerprints;
  only_lane constant uuid := rdq._lane_id(name, filter ->> 'lane');
  -- The keys of the filter that must still be tested on each dead letter, after the search by queue, lane and `prints`.
  -- If the filter has both fingerprint and fingerprints, `prints` comes from the first, and the second is tested here.
  narrowing constant jsonb := filter - '{queue,cause,lane}'::text[]
    - case when filter ? 'fingerprint' then 'fingerprint' else 'fingerprints' end;
  share constant integer := greatest(10000 / cardinality(prints), 1);
  unread rdq.outcome[];
  shared rdq._evidence;
  found_here record;
begin
  select array_agg(o.note) into unread
  from (
    select o as note, sum(cardinality(o.task_ids)) over (order by o.at desc rows between unbounded preceding and 1 preceding) as later
    from rdq.outcome o where o.queue = name order by o.at desc limit 1000
  ) o
  where (o.later > 5000) is not true;
  shared.queue := name;
  shared.fingerprints := prints;
  for found_here in
    with stored as materialized (
      select i.*
      from unnest(prints) f (print)
      cross join lateral (
        (
          select i.* from rdq.incident_record i
          where only_lane is null and i.fingerprint = f.print and i.queue = name order by i.reported_at desc limit share / 20 + 1
        )
        union all select i.* from rdq.incident_record i where i.incident_id = rdq._incident_id(only_lane, f.print)
      ) i
    ),
    latest as materialized (
      select d.*, count(*) over (partition by f.print) >= share as is_cut
      from unnest(prints) f (print)
      cross join lateral (
        select d from rdq._newest_of_cause(f.print, 'infinity', share) d
        where only_lane is null and exists (select from rdq._cause_letters(name, f.print, null, 1))
        union all select d from rdq._cause_letters(name, f.print, only_lane, share) d where only_lane is not null
      ) d (letter)
    ),
    letter as (
      select (l.letter).* from latest l
      -- If the newest letters were cut off at the limit, all of them may be of one lane or of another queue. So this
      -- adds a few letters of each known incident.
      union select d.* from stored s, rdq._incident_letters(s, 20) d where exists (select from latest l where l.is_cut)
      union select o.* from rdq._letters_out(null) o where o.fingerprint = any (prints) and (only_lane is null or o.lane_id = only_lane)
    ),
    member (task_id, destination, fingerprint, at, dead, retrying, is_sample) as materialized (
      select l.task_id, rdq._destination(name, l.lane_id, l.handler), l.fingerprint, l.dead_at, 1, 0::double precision, false
      from letter l
      where l.queue = name and l.reason <> 'CANCELLED' and (narrowing = '{}' or rdq._matches(l, narrowing, null))
      union all
      select r.task_id, rdq._destination(name, r.lane_id, r.handler), r.fingerprint, r.failed_at, 0, r.weight,
        r.is_sample
      from rdq._retry_sample(filter || jsonb_build_object('queue', name)) r
      where not filter ?| rdq._keys_of_letters() and not rdq._is_out(r.task_id)
    ),
    newest as materialized (
      select m.*, (select i from rdq.incident_record i where i.incident_id = rdq._incident_id(m.destination, m.fingerprint)) as incident
      from (
        select m.*, dense_rank() over (order by m.size desc, m.destination) as rank
        from (
          select m.*, row_number() over (lane order by m.at desc) as place, sum(m.dead + m.retrying) over lane as size
          from member m window lane as (partition by m.destination)
        ) m
      ) m
      where m.rank <= most and m.place <= 10
    ),
    -- The incidents as they would be after the unread rows of rdq.outcome. The newest tasks of each lane are added as a
    -- made-up row of the kind SEEN if their incident does not know them: they may have been imported or regrouped, or
    -- left out of a tick's sample.
    fresh as materialized (
      select i as incident
      from rdq._incidents_after(name, array(
        select f from unnest(rdq._observations(name, unread || (
          select jsonb_populate_record(null::rdq.outcome, jsonb_build_object(
            'kind', 'SEEN', 'at', clock_timestamp(), 'task_ids', array_agg(n.task_id), 'errors', array_agg(n.fingerprint)
          ))
          from newest n
          where (n.at <= greatest((n.incident).reported_at, (n.incident).died_at)) is not true
        ), null, 1000)) f
        where f.fingerprint = any (prints) and (only_lane is null or f.destination = only_lane)
      )) i
    ),
    incident as (
      select distinct on ((i.incident).incident_id) i.incident
      from (
        select f.incident, 1 from fresh f union all select s::rdq.incident_record, 2 from stored s
        union all select n.incident, 2 from newest n
      ) i (incident, age)
      where (i.incident).queue is not null
      order by (i.incident).incident_id, i.age
    )
    select
      array_agg(p.incident order by (p.incident).reported_at desc) filter (where p.dead is null) as incidents, count(*) over () as lanes,
      coalesce(sum(p.dead), 0) as dead, round(coalesce(sum(p.retrying), 0)) as retrying,
      exists (select from latest l where l.is_cut) or exists (select from member m where m.is_sample) as at_least
    from (
      select m.destination, m.dead, m.retrying, null::rdq.incident_record as incident from member m
      union all select (i.incident).destination, null, null, i.incident from incident i
    ) p
    group by p.destination
    -- A lane with no dead or retrying task is still shown if a task of the cause has since succeeded there, or has
    -- failed again and still exists.
    having count(p.dead) > 0 or bool_or((p.incident).healed_at > (p.incident).failed_at or (p.incident).failed_again_at is not null
      and (select true from rdq.task t where t.id = (p.incident).task_id))
    order by sum(p.dead + p.retrying) desc nulls last, p.destination
    limit most
  loop
    if shared.handler is null then
      shared.handler := (found_here.incidents[1]).handler;
      shared := rdq._with_versions(shared, (rdq._latest_tasks(name, '-infinity', 500)).task_ids);
    end if;
    known := rdq._with_incidents(shared, found_here.incidents);
    select rdq._clip((found_here.incidents[1]).lane, 1024), found_here.dead, found_here.retrying, found_here.at_least, found_here.lanes
    into lane, known.dead_letters, known.retrying, at_least, lanes;
    return next;
  end loop;
  if not found and (filter ? 'queue'
    or exists (select from unnest(prints) f (print), rdq._counts_of_cause(name, f.print, '-infinity'))) then
    known := rdq._with_versions(shared, '{}');
    select 0, 0, false, 0 into known.dead_letters, known.retrying, at_least, lanes;
    return next;
  end if;
end
$$;

-- Returns `known` with the failures, successes and tried fixes of one cause at one destination. `incidents` has one row
-- for each fingerprint of the cause, the one with the latest failure first.
create or replace function rdq._with_incidents(known rdq._evidence, incidents rdq.incident_record[]) returns rdq._evidence
language plpgsql stable
as $$
declare
  whole rdq.incident_record := incidents[1];
begin
  select
    max(i.failed_at), max(i.failed_again_at), max(i.worked_at), (array_agg(i.worked_under order by i.worked_at desc nulls last))[1],
    sum(i.streak) filter (where i.reported_at > whole.streak_since or i.incident_id = whole.incident_id),
    known.failed_versions || array(
      select v.name from unnest(incidents) o, unnest(o.versions) with ordinality v (name, place)
      where v.name <> all (known.failed_versions) group by v.name order by max(v.place)
    )
  into whole.failed_at, whole.failed_again_at, whole.worked_at, whole.worked_under, whole.streak, whole.versions
  from unnest(incidents) i;
  select whole.failed_at, whole.failed_again_at, whole.versions, i.healed_at, i.healed_under
  into known.failed_at, known.failed_again_at, known.failed_versions, known.healed_at, known.healed_under
  from unnest(incidents) i
  order by (i.healed_at > whole.failed_at and (i.healed_under <> all (whole.versions)) is not true) is true desc,
    i.healed_at desc nulls last;
  select max(i.fix_failed_at), i.fix_version, bool_or(i.fix_was_probed), sum(i.fix_tried), sum(i.fix_failed)
  into known.fix_failed_at, known.fix_version, known.fix_was_probed, known.fix_tried, known.fix_failed
  from unnest(incidents) i
  group by i.fix_version
  order by 1 desc nulls last;
  select s.at, s.code_version into known.worked_at, known.worked_under from rdq._success_after(whole) s;
  known.old_runners := (select count(*) from rdq._versioned_runners(known.queue) r where r.code_version = any (whole.versions));
  if whole.versions = '{}' or (known.new_version <> all (whole.versions)) is not true then
    select known.worked_under, known.worked_at, 1, 1 into known.new_version, known.new_at, known.new_attempts, known.new_successes
    where whole.versions <> '{}' and known.worked_under <> all (whole.versions);
  end if;
  -- was_down says that the handler had been failing every task here, so that any success shows the end. That takes five
  -- tasks in a row, of this cause or of all errors of its outage. Fewer are enough if the handler had never succeeded
  -- here, and now has under a new code version.
  known.was_down := whole.streak >= 5
    or whole.streak > 0 and whole.had_worked is not true and whole.versions <> '{}' and known.worked_under <> all (whole.versions)
    or 5 <= (
      select sum(o.streak) from rdq._incidents_at(whole.destination, 50) o
      where whole.blames_destination and (o.outage_id, o.handler, o.streak_since) = (whole.outage_id, whole.handler, whole.streak_since)
    );
  return known;
end
$$;

-- Returns some dead letters of a fingerprint, in one lane or in any.
create or replace function rdq._cause_letters(queue text, fingerprint text, lane_id uuid, most integer) returns setof rdq.dead
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  name constant text collate "C" := queue;
  print constant text collate "C" := fingerprint;
  lane constant uuid := lane_id;
begin
  -- Reads dead_by_lane_cause, or dead_by_cause.
  return query
  (select d.* from rdq.dead d where d.lane_id = lane and d.queue = name and d.fingerprint = print order by d.code_version limit most)
  union all
  (select d.* from rdq.dead d where lane is null and d.queue = name and d.fingerprint = print order by d.reason desc limit most);
end
$$;

-- Returns some dead letters of an incident, but no cancelled one.
create or replace function rdq._incident_letters(i rdq.incident_record, most integer) returns setof rdq.dead
language sql stable
as $$
  select d.*
  from rdq._cause_letters(i.queue, i.fingerprint, case when i.lane is not null then i.destination end, greatest(most, 20)) d
  where d.reason <> 'CANCELLED' and (d.lane_id is null) = (i.lane is null)
$$;

-- Returns `known` with the code versions under which tasks have died of the cause (failed_versions), the number of
-- runners that still have one of them, and the newest other version (new_version). That is taken from the live runners,
-- and from the last attempts of the tasks in `latest`.
create or replace function rdq._with_versions(known rdq._evidence, latest uuid[]) returns rdq._evidence
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  known.failed_versions := array(
    select c.code_version
    from (
      select c.code_version, c.last_at
      from unnest(known.fingerprints) f (print)
      cross join lateral rdq._counts_of_cause(known.queue, f.print, '-infinity') c
      where c.reason <> 'CANCELLED'
      limit 5000
    ) c
    where c.code_version is not null
    group by c.code_version
    order by max(c.last_at)
  );
  known.old_runners := (select count(*) from rdq._versioned_runners(known.queue) r where r.code_version = any (known.failed_versions));
  select s.code_version, max(s.at), count(s.outcome), count(*) filter (where s.outcome = 'SUCCEEDED')
  into known.new_version, known.new_at, known.new_attempts, known.new_successes
  from (
    select a.code_version, a.started_at, a.outcome
    from (select distinct l.id from unnest(latest) l (id)) l
    cross join lateral (
      select a.* from rdq.attempt a
      where a.task_id = l.id and rdq._is_result_or_snooze(a.outcome, a.error_type) order by a.attempt_no desc limit 1
    ) a
    where a.started_at is not null and a.outcome <> 'RELEASED'
      and known.handler = (select t.handler from rdq.task t where t.id = l.id)
    union all (
      -- The newest runner's version counts from the runner's start. In a rolling deploy, old code may fail after that,
      -- which would make the version look older than the last failure. So once no old runner is left, it counts from
      -- now.
      select r.code_version, case when known.old_runners = 0 then clock_timestamp() else r.started_at end, null
      from rdq._versioned_runners(known.queue) r
      order by r.started_at desc
      limit 1
    )
  ) s (code_version, at, outcome)
  where s.code_version <> all (known.failed_versions) and s.code_version is not null
  group by s.code_version
  order by max(s.at) desc
  limit 1;
  return known;
end
$$;

-- Returns the live runners of a queue that have given a code version.
create or replace function rdq._versioned_runners(queue text) returns setof rdq.runner
language sql stable
as $$
  select r.*
  from rdq.runner r
  where r.seen_at > clock_timestamp() - interval '30 seconds' and r.code_version is not null
    and (r.queues is null or _versioned_runners.queue collate "C" = any (r.queues))
$$;
