-- Expired: no redrive sends a letter whose deadline has passed, unless its caller names the letter by its id, or gives
-- the option "expired". The deadline is the task's own (_expired_among()), and not one that a redrive has given.
--
-- _without_expired() counts such letters in run.left_out, and _letters_of() then leaves them out. A letter whose
-- deadline passes later is skipped by the step that would send it. A run keeps the option as the key "expired" of
-- run.filter.

-- Tells whether a run leaves out the expired letters among those that it selects.
create or replace function rdq._leaves_expired(run rdq.run) returns boolean
language sql immutable
return run.verb = 'redrive' and not run.is_listed and not run.filter ?| '{task_ids,expired}';

-- Returns a run that leaves its expired letters out, if it should and has any.
create or replace function rdq._without_expired(run rdq.run) returns rdq.run
language plpgsql stable
as $$
begin
  if rdq._leaves_expired(run) then
    run.left_out := (
      select jsonb_strip_nulls(jsonb_build_object('expired', nullif(count(*), 0))) from rdq._expired_letters(run)
    );
  end if;
  return run;
end
$$;

-- Tells whether one of the first letters that a run selects has expired.
create or replace function rdq._begins_with_expired(run rdq.run) returns boolean
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  criteria constant jsonb := rdq._criteria(run);
  most_read constant integer := 20;
begin
  return exists (
    select from rdq._expired_among(
      array(select d.task_id from rdq._letters_of(run, criteria, null) d limit most_read), run.began_at
    )
  );
end
$$;

-- Returns the letters that a run would select if their deadlines had not passed when it began. blocked is the id of the
-- strict lane that waits for one.
create or replace function rdq._expired_letters(run rdq.run) returns table (task_id uuid, queue text, blocked uuid)
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  criteria constant jsonb := rdq._criteria(run);
begin
  run.left_out := '{}';
  return query
  with letter as materialized (
    select d.task_id, d.queue, case when d.blocks then d.lane_id end from rdq._letters_of(run, criteria, null) d
  )
  select l.*
  from letter l
  where (l.task_id in (select rdq._expired_among(array(select o.task_id from letter o), run.began_at))) is true;
end
$$;

-- Returns the warnings of a redrive's preview about expired letters: those that it leaves out, the parked ones that
-- will not follow their heads, and the strict lanes that stay blocked by either.
create or replace function rdq._expiry_warnings(run rdq.run, task_ids uuid[]) returns text[]
language plpgsql stable
-- Runs with the planner settings of _preview_run().
as $$
declare
  most_named constant integer := 5;
  criteria constant jsonb := rdq._criteria(run);
  left_out constant bigint := run.left_out -> 'expired';
  parking constant text[] := array(
    select q.queue from rdq.queue q where rdq._waits_for_dead(q) and q.lane_on_dead = 'park'
  );
  parked bigint;
  lanes uuid[];
begin
  if parking <> '{}' and rdq._takes_parked(run) and not run.filter ? 'expired' then
    -- Reads the index dead_blocking.
    with sent as materialized (
      select d.task_id, d.lane_id from rdq._letters_of(run, criteria, task_ids) d
      where d.blocks and d.queue = any (parking)
    ),
    follower as materialized (
      select x.task_id, x.lane_id
      from (select distinct s.lane_id from sent s) s
      join rdq.dead x on x.lane_id = s.lane_id and x.blocks and x.reason = 'BEHIND'
      except
      select s.task_id, s.lane_id from sent s
      except
      select e.task_id, e.blocked from rdq._expired_letters(run) e where left_out > 0
    )
    select count(*), array_agg(distinct f.lane_id) into parked, lanes
    from follower f
    where (f.task_id in (select rdq._expired_among(array(select o.task_id from follower o), run.began_at))) is true;
  end if;
  lanes := array(
    select unnest(lanes)
    union
    select e.blocked from rdq._expired_letters(run) e
    where left_out > 0 and exists (select from rdq.queue q where rdq._waits_for_dead(q)) and e.blocked is not null
    order by 1
  );
  return array(
    select w.count || ' ' || format(rdq._inflected(w.words, w.count), (
      select concat(
        string_agg(format('"%s"', rdq._one_line(rdq._lane_name(l.id))), ', ' order by rdq._lane_name(l.id)),
        case when cardinality(lanes) > most_named then ' and others' end
      )
      from unnest(lanes[:most_named]) l (id)
    ))
    from (
      values
        (left_out, '{is|are} left out, because {its deadline has|their deadlines have} passed: to send {it|them} '
          'anyway, give the option expired, or {its id|their ids}'),
        (parked, 'parked {letter|letters} will not follow, because {its deadline has|their deadlines have} passed: to '
          'send {it|them} too, give the option expired'),
        (cardinality(lanes), 'strict {lane stays|lanes stay} blocked until you send or skip {its|their} expired '
          'letters: %s')
    ) w (count, words)
    where w.count > 0
  );
end
$$;
