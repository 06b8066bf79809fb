-- Evidence: what the latest attempts show about a cause. standing.sql judges it.
--
-- Attempts have no fingerprint and no index by cause, because every task would pay for them. So they are found through a limited
-- number of tasks: the latest that have the cause, the latest of its lane and queue, and those that runs and recovery have sent.
-- What lies further back is not seen, and then less is claimed.

create or replace function rdq._evidence_by_lane(filter jsonb, queue text, fingerprints text[], most integer)
returns table (lane text, known rdq._evidence, at_least boolean, lanes bigint)
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  name constant text collate "C" := queue;
  only_lane constant uuid := rdq._lane_id(name, filter ->> 'lane');
  narrowing constant jsonb := filter - '{queue,cause,fingerprint,fingerprints,lane}'::text[];
  letters rdq.dead[];
  waiting record;
  shared rdq._evidence;
  latest uuid[];
begin
  select l.letters, l.is_cut into letters, at_least from rdq._latest_letters(name, fingerprints, only_lane, 10000) l;
  select
    array_agg(r.task_id order by r.failed_at desc) as ids, array_agg(r.weight order by r.failed_at desc) as weights,
    bool_or(r.is_sample) as is_sample, min(r.handler) as handler, min(r.error_type) as error_type
  into waiting
  from rdq._retrying(filter || jsonb_build_object('queue', name)) r
  where not filter ?| '{dead_reason,redrive_id,task_ids}' and not rdq._is_out(r.task_id);
  at_least := at_least or waiting.is_sample is true;
  select name, fingerprints, k.handler, k.error_type, 0, 0 into shared
  from (
    select l.handler, l.error_type from unnest(letters[:1]) l
    union all select waiting.handler, waiting.error_type where waiting.handler is not null
    union all select c.handler, c.error_type from unnest(fingerprints) f (print), rdq._counts_of_cause(name, f.print, '-infinity') c
    union all select null, null where filter ? 'queue'
    limit 1
  ) k;
  if not found then
    return;
  end if;
  latest := rdq._lately_run(shared, 500);
  shared := rdq._with_versions(shared, latest);
  return query
  with member (task_id, lane_id, dead, retrying, place) as materialized (
    select l.task_id, l.lane_id, 1, 0::double precision, row_number() over (partition by l.lane_id order by l.dead_at desc)
    from unnest(letters) l
    where narrowing = '{}' or rdq._matches(l, narrowing, null)
    union all
    select w.id, d.lane_id, 0, w.weight, row_number() over (partition by d.lane_id order by w.place)
    from unnest(waiting.ids, waiting.weights) with ordinality w (id, weight, place)
    cross join lateral (select d.lane_id from rdq.due d where d.task_id = w.id limit 1) d
    union all
    select t.task_id, t.lane_id, 0, 0, 0
    from rdq._traces(shared, rdq._ran_again(latest)) t
    where t.had_cause and (only_lane is null or t.lane_id = only_lane)
  ),
  place as materialized (
    select m.lane_id, sum(m.dead) as dead, round(sum(m.retrying))::bigint as retrying, array_agg(m.task_id) filter (where m.place <= 20) as ids,
      count(*) over () as lanes
    from member m
    group by m.lane_id
    order by sum(m.dead + m.retrying) desc, m.lane_id
    limit most
  )
  select
    (select rdq._clip(t.lane, 1024) from rdq.task t where t.id = p.ids[1]),
    rdq._in_lane(shared, p.lane_id, p.ids, greatest(1000 / p.lanes, 20)::integer, p.dead, p.retrying), at_least, p.lanes
  from place p;
  if not found then
    return query select null::text, shared, at_least, 0::bigint;
  end if;
end
$$;

comment on function rdq._evidence_by_lane(jsonb, text, text[], integer) is
'Returns the evidence of a cause in its largest lanes in one queue. If no lane is found, it has one row whose lanes is 0; but none
for a queue that the filter does not name, and that has never had the cause.';

create or replace function rdq._latest_letters(queue text, fingerprints text[], only_lane uuid, most integer, out letters rdq.dead[], out is_cut boolean)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  name constant text collate "C" := queue;
  share constant integer := greatest(most / cardinality(fingerprints), 1);
  seen uuid[];
begin
  if only_lane is not null then
    letters := array(select l from rdq._letters_in(name, fingerprints, only_lane, most) l);
    is_cut := cardinality(letters) = most;
  else
    select array_agg(l.letter) filter (where (l.letter).queue = name and (l.letter).reason <> 'CANCELLED'), coalesce(max(l.place) = share, false)
    into letters, is_cut
    from unnest(fingerprints) f (print)
    -- The walk passes the letters of every queue, so dead_by_cause first tells whether this one has any.
    cross join lateral (
      select d.fingerprint from rdq.dead d where d.queue = name and d.fingerprint = f.print collate "C" order by d.reason limit 1
    ) k
    cross join lateral (select d as letter, row_number() over () as place from rdq._newest_of_cause(k.fingerprint, 'infinity', share) d) l;
  end if;
  -- A flood in one lane, or in another queue, would hide the rest. These read dead_by_lane_cause and dead_by_cause.
  if is_cut and only_lane is null then
    seen := array(select distinct l.lane_id from unnest(letters) l where l.lane_id is not null);
    letters := letters || array(
      select l
      from (select unnest(rdq._lanes_with_letters(name, least(share, 500))) except select unnest(seen)) o (lane_id)
      cross join lateral rdq._letters_in(name, fingerprints, o.lane_id, 20) l
      union all
      select l.letter
      from unnest(fingerprints) f (print)
      cross join lateral (
        select d as letter from rdq.dead d
        where letters is null and d.queue = name and d.fingerprint = f.print collate "C" order by d.reason desc, d.error_class desc limit share
      ) l
      where (l.letter).lane_id is null and (l.letter).reason <> 'CANCELLED'
    );
  end if;
  -- Reads redriven_extra.
  letters := letters || array(
    select o.letter
    from (select o.letter from rdq.redriven o where o.recovery_id is not null and o.outcome is null order by o.recovery_id limit most) o
    where (o.letter).queue = name and (o.letter).fingerprint = any (fingerprints collate "C") and (only_lane is null or (o.letter).lane_id = only_lane)
  );
end
$$;

comment on function rdq._latest_letters(text, text[], uuid, integer) is
'Returns the latest dead letters of some fingerprints, an equal part of most for each, with some of the lanes that these leave out, and
those that are out for an extra attempt. is_cut says that there may be more.';

create or replace function rdq._letters_in(queue text, fingerprints text[], lane_id uuid, most integer) returns setof rdq.dead
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  name constant text collate "C" := queue;
begin
  -- Reads dead_by_lane_cause, or for tasks without a lane dead_by_fingerprint.
  return query
  select d.*
  from unnest(fingerprints) f (print)
  cross join lateral (
    (
      select d.* from rdq.dead d
      where d.lane_id = _letters_in.lane_id and d.queue = name and d.fingerprint = f.print collate "C" order by d.code_version desc, d.handler desc limit most
    )
    union all
    select d.*
    from rdq._newest_of_cause(f.print, 'infinity', greatest(most, 1000 / cardinality(fingerprints))) d
    where _letters_in.lane_id is null and d.lane_id is null and d.queue = name
  ) d
  where d.reason <> 'CANCELLED'
  limit most;
end
$$;

comment on function rdq._letters_in(text, text[], uuid, integer) is 'Returns some dead letters of a cause in a lane, or of those without a lane.';

create or replace function rdq._lanes_with_letters(queue text, most integer) returns uuid[]
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  last_id constant uuid := rpad(rdq._lane_prefix(queue), 32, 'f');
begin
  -- Jumps from lane to lane in dead_by_lane.
  return array(
    with recursive hop (lane_id, is_ours) as (
      select rpad(rdq._lane_prefix(queue), 32, '0')::uuid, false
      union all
      select n.lane_id, n.queue = _lanes_with_letters.queue collate "C"
      from hop h
      cross join lateral (select x.lane_id, x.queue from rdq.dead x where x.lane_id > h.lane_id and x.lane_id <= last_id order by x.lane_id limit 1) n
    )
    select h.lane_id from hop h where h.is_ours limit most
  );
end
$$;

comment on function rdq._lanes_with_letters(text, integer) is 'Returns the first lanes of a queue that have dead letters.';

create or replace function rdq._is_out(task_id uuid) returns boolean
language sql stable
return exists (
  select from rdq.redriven o where o.task_id = _is_out.task_id and o.outcome is null and o.recovery_id is not null and (o.letter).task_id is not null
);

comment on function rdq._is_out(uuid) is 'Tells whether a task is a dead letter that recovery has taken out for an extra attempt.';

create or replace function rdq._lately_run(known rdq._evidence, most integer) returns uuid[]
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return (rdq._latest_tasks(known.queue, '-infinity', most)).task_ids || array(
    -- Tasks that are scheduled far ahead would hide the retries of a run. Reads run_open and redriven_undecided.
    (
      select o.task_id
      from (select r.run_id, r.filter from rdq.run r where r.settled_at is null order by r.began_at desc limit 20) r
      cross join lateral (select o.task_id from rdq.redriven o where o.redrive_id = r.run_id and o.outcome is null limit most) o
      where coalesce(r.filter ->> 'queue', known.queue) = known.queue
      limit most
    )
    -- A letter that was probed keeps its time of death. Reads recovery_by_cause and recoverable_in_turn.
    union all (
      select k.task_id
      from unnest(known.fingerprints[:most]) f (print)
      cross join lateral (
        select r.recovery_id from rdq.recovery r where r.queue = known.queue and r.fingerprint = f.print order by r.state, r.probe_at limit most
      ) r
      cross join lateral (
        select k.task_id from rdq.recoverable k where k.recovery_id = r.recovery_id and k.tried_at > '-infinity' order by k.tried_at desc limit 3
      ) k
      limit most
    )
  );
end
$$;

comment on function rdq._lately_run(rdq._evidence, integer) is
'Returns tasks of a queue that may have run lately: up to most in each state, and as many that runs and recovery have sent.';

create or replace function rdq._ran_again(task_ids uuid[]) returns uuid[]
language sql stable
return array(
  select t.id from unnest(task_ids) t (id) where (select true from rdq.attempt a where a.task_id = t.id and a.attempt_no > 1 limit 1)
);

comment on function rdq._ran_again(uuid[]) is 'Returns those of some tasks that have more than one attempt.';

create or replace function rdq._with_versions(known rdq._evidence, latest uuid[]) returns rdq._evidence
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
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
    cross join lateral (select a.* from rdq.attempt a where a.task_id = l.id and a.outcome <> 'RELEASED' order by a.attempt_no desc limit 1) a
    where a.started_at is not null and known.handler = (select t.handler from rdq.task t where t.id = l.id)
    union all (
      -- Old code may have failed after the new had started. Once it is gone, the new version counts from now.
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

comment on function rdq._with_versions(rdq._evidence, uuid[]) is
'Adds the versions under which a cause has killed, and the latest other one that runners have or that ran one of the latest tasks.';

create or replace function rdq._traces(known rdq._evidence, task_ids uuid[])
returns table (
  task_id uuid, handler text, lane_id uuid, began_at timestamptz, failed_at timestamptz, versions text[], had_cause boolean,
  at timestamptz, has_succeeded boolean, code_version text, is_extra boolean, tries_fix boolean
)
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return query
  with task as materialized (
    select i.id, t.handler, t.lane, z.attempt_no, z.life, z.outcome, z.extra, z.code_version, coalesce(z.started_at, z.finished_at, d.dead_at) as at,
      d.dead_at is not null as is_letter
    from (select distinct i.id from unnest(task_ids) i (id)) i
    cross join lateral (select t.queue, t.handler, t.lane from rdq.task t where t.id = i.id limit 1) t
    left join lateral (select a.* from rdq.attempt a where a.task_id = i.id and a.outcome <> 'RELEASED' order by a.attempt_no desc limit 1) z on true
    -- Its fingerprint may be of an older rule, or of a death without an attempt.
    left join lateral (select d.dead_at from rdq.dead d where d.task_id = i.id and d.fingerprint = any (known.fingerprints) limit 1) d on true
    where t.queue = known.queue and t.handler = coalesce(known.handler, t.handler)
  ),
  -- Of each history: the first attempt, the last two, and the last before a redrive or recovery sent it.
  failure as materialized (
    select k.id, k.handler, a::rdq.attempt as attempt, rank() over alike as kind, row_number() over alike = rank() over alike as is_first
    from task k
    cross join lateral (
      select a.*
      from rdq.attempt a
      where a.task_id = k.id and a.attempt_no = any (array[1, k.attempt_no, k.attempt_no - 1, (
        select o.attempt_no
        from rdq.attempt o
        where o.task_id = k.id and o.attempt_no between k.attempt_no - 200 and k.attempt_no - 1 and o.outcome <> 'RELEASED' and o.extra is null
          and (o.life < k.life or k.extra is not null or k.life = 0)
        order by o.attempt_no desc
        limit 1
      )])
      offset 0
    ) a
    where a.outcome in ('FAILED', 'LEASE_EXPIRED') and (a.error_type <> known.error_type) is not true
    window alike as (order by a.stack collate "C", a.message collate "C", a.error_type, a.outcome, a.detail ->> 'rdq_cause' collate "C", k.handler)
  ),
  -- A fingerprint is dear, so only the first of equal failures gets one.
  ours as materialized (
    select f.id, (f.attempt).attempt_no, (f.attempt).life, (f.attempt).code_version, coalesce((f.attempt).started_at, (f.attempt).finished_at) as at
    from (
      select f.*, bool_or(case when f.is_first then rdq._cause_of(f.handler, f.attempt, null) = any (known.fingerprints) end) over (partition by f.kind) as is_ours
      from failure f
    ) f
    where f.is_ours
  )
  select
    k.id, min(k.handler), rdq._lane_id(known.queue, min(k.lane)), coalesce(min(k.our_at), min(k.at)), coalesce(max(k.our_at), min(k.at)),
    array_agg(k.our_version) filter (where k.our_version is not null), bool_or(k.our_no < k.attempt_no) is true,
    min(k.at), bool_or(k.outcome = 'SUCCEEDED') is true, min(k.code_version), bool_or(k.extra is not null),
    bool_or(k.our_no < k.attempt_no and (k.life > k.our_life or k.extra is not null) and k.code_version <> k.our_version) is true
  from (
    select k.id, k.handler, k.lane, k.attempt_no, k.life, k.outcome, k.extra, k.code_version, k.at, k.is_letter,
      null::integer as our_no, null::integer as our_life, null::text as our_version, null::timestamptz as our_at
    from task k
    where k.is_letter
    union all
    select k.*, o.attempt_no, o.life, o.code_version, o.at from ours o join task k on k.id = o.id
  ) k
  group by k.id;
end
$$;

comment on function rdq._traces(rdq._evidence, uuid[]) is
'Returns those of some tasks that have failed of a cause: when first and last, under which versions, and whether before their last
attempt. The other columns describe that attempt. It tries a fix if it was sent, and ran under another version than such a failure.';

create or replace function rdq._in_lane(known rdq._evidence, lane_id uuid, task_ids uuid[], looks integer, dead_letters bigint, retrying bigint)
returns rdq._evidence
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  seen record;
  kept_since constant timestamptz := coalesce(clock_timestamp() - (rdq._queue(known.queue)).keep_succeeded, '-infinity');
begin
  known.dead_letters := dead_letters;
  known.retrying := retrying;
  task_ids := task_ids || array(
    select a.task_id from rdq._attempts_in(known.queue, lane_id, null, looks) a where a.outcome <> 'SUCCEEDED' or a.attempt_no > 1
  );
  with trace as materialized (
    select t.* from rdq._traces(known, task_ids) t where t.lane_id is not distinct from _in_lane.lane_id
  )
  select
    count(*) as tasks, min(t.handler) as handler, (array_agg(t.task_id order by t.failed_at desc))[1] as task_id, max(t.failed_at) as failed_at,
    max(t.at) filter (where t.has_succeeded) as healed_at,
    (array_agg(t.code_version order by t.at desc) filter (where t.has_succeeded))[1] as healed_under,
    max(t.at) filter (where t.had_cause and not t.has_succeeded) as failed_again_at,
    min(x.at) as fix_failed_at, min(x.code_version) as fix_version, bool_or(x.is_extra) as fix_was_probed,
    count(*) filter (where t.had_cause and t.code_version = x.code_version) as fix_tried,
    count(*) filter (where t.had_cause and t.code_version = x.code_version and not t.has_succeeded) as fix_failed,
    array_agg(t.began_at order by t.failed_at desc) as beginnings,
    array_agg(case when t.has_succeeded then t.failed_at else t.at end order by t.failed_at desc) as ends,
    array(select v.name from trace o, unnest(o.versions) v (name) group by v.name order by max(o.failed_at), v.name = min(o.code_version)) as versions
  into seen
  from trace t
  left join (select x.* from trace x where x.tries_fix and not x.has_succeeded order by x.at desc limit 1) x on true;
  known.handler := seen.handler;
  select
    seen.task_id, seen.failed_at, seen.healed_at, seen.healed_under, seen.failed_again_at,
    seen.fix_failed_at, seen.fix_version, seen.fix_was_probed, seen.fix_tried, seen.fix_failed
  into
    known.task_id, known.failed_at, known.healed_at, known.healed_under, known.failed_again_at,
    known.fix_failed_at, known.fix_version, known.fix_was_probed, known.fix_tried, known.fix_failed;

  -- Tasks that only retry are in no count of deaths.
  if not seen.versions <@ known.failed_versions then
    known.failed_versions := known.failed_versions || array(select v.name from unnest(seen.versions) v (name) where v.name <> all (known.failed_versions));
    known.old_runners := (select count(*) from rdq._versioned_runners(known.queue) r where r.code_version = any (known.failed_versions));
  end if;
  if known.new_version = any (known.failed_versions) or known.failed_versions = '{}' then
    known.new_version := null;
    known.new_at := null;
  end if;

  select a.started_at, a.code_version into known.worked_at, known.worked_under
  from rdq._attempts_in(known.queue, lane_id, null, greatest(looks, 200)) a
  where a.outcome = 'SUCCEEDED' and known.handler = (select t.handler from rdq.task t where t.id = a.task_id)
  limit 1;
  -- An outage may end raggedly, so ten earlier tasks can show it as well as the last five. Fewer than five show nothing, unless
  -- the handler has never worked in the lane until a new version came.
  known.was_down := case when known.worked_at > known.failed_at then exists (
    select
    from (values (1, 5), (11, 20)) r (first, last)
    cross join lateral (select min(s.began), max(s.ended) from unnest(seen.beginnings[r.first:r.last], seen.ends[r.first:r.last]) s (began, ended)) s (began, ended)
    where case
      when (s.began > kept_since) is not true then false
      when seen.tasks >= r.last then rdq._never_worked(known, lane_id, s.began, s.ended)
      when r.first = 1 and known.failed_versions <> '{}' and known.worked_under <> all (known.failed_versions)
        then rdq._never_worked(known, lane_id, '-infinity', s.ended)
    end
  ) end;
  return known;
end
$$;

comment on function rdq._in_lane(rdq._evidence, uuid, uuid[], integer, bigint, bigint) is
'Adds what some tasks and the last attempts of a lane show about a cause there. lane_id is null for the tasks without a lane.';

create or replace function rdq._versioned_runners(queue text) returns setof rdq.runner
language sql stable
as $$
  select r.*
  from rdq.runner r
  where r.seen_at > clock_timestamp() - interval '30 seconds' and r.code_version is not null
    and (r.queues is null or _versioned_runners.queue collate "C" = any (r.queues))
$$;

comment on function rdq._versioned_runners(text) is 'Returns the live runners of a queue that have given a code version.';

create or replace function rdq._never_worked(known rdq._evidence, lane_id uuid, since timestamptz, until timestamptz) returns boolean
language sql stable
as $$
  select count(*) filter (where a.is_success and a.started_at between since and until and known.handler = (
      select t.handler from rdq.task t where t.id = a.task_id and (t.lane is null) = (_never_worked.lane_id is null)
    )) = 0
    -- If other handlers fill all that is read, a success may lie beyond it.
    and (count(*) < 2000 or max(a.finished_at) > until or not bool_or(a.is_success))
  from (select a.*, a.outcome = 'SUCCEEDED' as is_success from rdq._attempts_in(known.queue, lane_id, since, 2000) a) a
$$;

comment on function rdq._never_worked(rdq._evidence, uuid, timestamptz, timestamptz) is
'Tells whether no attempt of the handler that began in a lane within a span has succeeded, as far as 2,000 attempts show.';

create or replace function rdq._attempts_in(queue text, lane_id uuid, since timestamptz, most integer)
returns table (task_id uuid, attempt_no integer, outcome text, code_version text, started_at timestamptz, finished_at timestamptz)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  name constant text collate "C" := queue;
begin
  -- Reads attempt_by_lane or attempt_by_success, in either direction.
  return query
  select a.task_id, a.attempt_no, a.outcome, a.code_version, a.started_at, a.finished_at
  from (
    (select a.* from rdq.attempt a where since is null and a.lane_id = _attempts_in.lane_id order by a.finished_at desc limit most)
    union all
    (select a.* from rdq.attempt a where a.lane_id = _attempts_in.lane_id and a.finished_at >= since order by a.finished_at limit most)
    union all (
      select a.* from rdq.attempt a
      where _attempts_in.lane_id is null and since is null and a.queue = name and a.outcome = 'SUCCEEDED' order by a.finished_at desc limit most
    ) union all (
      select a.* from rdq.attempt a
      where _attempts_in.lane_id is null and a.queue = name and a.outcome = 'SUCCEEDED' and a.finished_at >= since order by a.finished_at limit most
    )
  ) a
  where since is not null or a.lane_id is not distinct from _attempts_in.lane_id;
end
$$;

comment on function rdq._attempts_in(text, uuid, timestamptz, integer) is
'Returns the first attempts of a lane since a time, or without a time the last, the latest first. Without a lane there is only an
index of successes: it returns the first of the whole queue, or those of the last that have no lane.';
