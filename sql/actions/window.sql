-- Window: how many tasks a redrive may have out. A task is out from when it is sent until it succeeds, so also after it has died.
--
--                 first   growth   is open                          halts (judge.sql)
--   slow start    10      1        never                            when half of the tried tasks are failing or dead
--   a trial       any     none     once the first have succeeded    when one of the first dies, or with halts_early fails
--   no guard                       from the start                   when half have died, or nine in ten are failing
--
-- Slow start earns its speed, as a connection does in TCP: an unfixed bug meets ten tasks, and a good fix doubles the speed with
-- every round trip. In a broker's source a success takes minutes, so each allows ten more. Only released calls ask for a trial.
--
-- A task that snoozes has proved nothing, and may still fail, so a trial waits for it. A slow start sends another in its
-- place, or ten long waits would hold up all the rest. _places_of_snoozes() limits what a bug behind a snooze can meet.
--
-- A resume begins a new round, which has earned nothing yet. A slow start sends new first tasks, then the rest, and last what was
-- failing or dead, so that a few hopeless tasks cannot halt every round. Where an order is kept, those have to come first.

-- Gives a run the window of slow start.
create or replace function rdq._with_slow_start(run rdq.run) returns rdq.run
language plpgsql immutable
as $$
begin
  run.window_name := 'slow start';
  run.window_first := 10;
  run.window_growth := 1;
  run.is_open := false;
  run.halt_at := 0.5;
  run.halt_min := 10;
  return run;
end
$$;

-- Fits a slow start to the queues of its tasks. If one keeps an order, the oldest tasks go first.
create or replace function rdq._suited_to(run rdq.run, queues text[]) returns rdq.run
language plpgsql stable
as $$
begin
  if run.window_growth is not null then
    select case when bool_and(s.returns is true) then 10 else 1 end, bool_or(q.lane_order = 'strict' or s.queue is not null) is true
    into run.window_growth, run.in_order
    from rdq.queue q
    left join rdq.source s on s.queue = q.queue
    where q.queue = any (case when run.to_queue is null then queues else array[run.to_queue] end);
  end if;
  return run;
end
$$;

-- Counts the tasks that a redrive has sent, and whose end it has not counted.
create or replace function rdq._undecided(run rdq.run) returns bigint
language sql immutable
return case run.verb when 'redrive' then run.done - run.succeeded - run.died - run.cancelled else 0 end;

-- Tells whether a run waits for all its first tasks to succeed.
create or replace function rdq._is_on_trial(run rdq.run) returns boolean
language sql immutable
return not run.is_open and run.window_growth is null;

-- Returns how many tasks a run may have out, or null if its window is open.
create or replace function rdq._window_size(run rdq.run) returns bigint
language sql immutable
return case when not run.is_open then run.window_first + coalesce(run.window_growth, 0) * run.round_succeeded end;

-- Counts the places in a slow start's window that are free while their tasks snooze.
create or replace function rdq._places_of_snoozes(run rdq.run) returns bigint
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- Beyond so many tasks out, only successes make room.
  most_out constant integer := 100;
  moment constant timestamptz := clock_timestamp();
begin
  if run.window_growth is null or (rdq._window_size(run) < most_out) is not true then
    return 0;
  end if;
  -- Reads redriven_undecided. The tasks of earlier rounds have no place in this one.
  return (
    select least(count(*), most_out - rdq._window_size(run))
    from (
      select o as sent from rdq.redriven o
      where o.redrive_id = run.run_id and o.outcome is null and (o.sent_at < run.round_began_at) is not true
      limit most_out
    ) o
    cross join lateral (select d.due_at from rdq.due d where d.task_id = (o.sent).task_id limit 1) d
    where case when d.due_at > moment then rdq._has_snoozed(o.sent) end
  );
end
$$;

-- Returns how many tasks a run may take now, and what limits that; null if only max_tasks does. held is that of _pressure().
create or replace function rdq._room_in(run rdq.run, held bigint, max_tasks integer, out tasks bigint, out limit_by text)
language plpgsql
as $$
declare
  moment constant timestamptz := clock_timestamp();
  first_left constant bigint := run.round_first - run.round_sent;
begin
  -- The first tasks go together, spaced by the pace, so that they can be judged together.
  if not run.is_open and not run.in_order and (run.round_sent = 0 or rdq._is_on_trial(run)) then
    tasks := greatest(first_left, 0);
    limit_by := 'window';
    return;
  end if;
  held := held + rdq._places_of_snoozes(run);
  select greatest(l.tasks, 0), l.code into tasks, limit_by
  from (
    values
      -- A task that only its lane keeps from starting says nothing, so it takes no room from other lanes.
      (rdq._window_size(run) - greatest(run.round_sent - run.round_succeeded - run.round_cancelled - held, 0), 'window'),
      (case when not run.is_open then run.max_backlog - run.backlog end, 'workers'),
      -- Ten seconds ahead at most, so that stopping a redrive really stops it.
      (floor(extract(epoch from moment + interval '10 seconds' - greatest(run.next_due_at, moment)) * run.per_second)::bigint + 1, 'pace'),
      (max_tasks, null)
  ) l (tasks, code)
  order by l.tasks, l.code desc nulls last
  limit 1;
end
$$;

-- Opens the window of a trial that the judge has passed, or that has nothing left to try.
create or replace function rdq._opened_if_proven(run rdq.run) returns rdq.run
language plpgsql stable
as $$
begin
  if run.state = 'RUNNING' and rdq._is_on_trial(run) then
    run.is_open := case
      when rdq._has_pending(run.run_id) then rdq._undecided(run) = 0 and run.round_succeeded > 0 and run.round_sent >= run.round_first
      else rdq._undecided(run) = 0 or run.round_sent = 0
    end;
  end if;
  return run;
end
$$;

-- Forgets what a run has earned and lost, and puts its first tasks in front.
create or replace function rdq._begin_round(run rdq.run) returns rdq.run
language plpgsql
as $$
declare
  first record;
  chosen integer := 0;
begin
  run.round_sent := 0;
  run.round_succeeded := 0;
  run.round_died := 0;
  run.round_cancelled := 0;
  run.max_backlog := coalesce(run.window_first, 0);
  for first in select f.* from rdq._first_tasks(run) f where not run.is_open and not run.in_order loop
    perform rdq._move_to_front(run.run_id, first.state, first.task_ids);
    chosen := chosen + cardinality(first.task_ids);
  end loop;
  -- A trial waits for each of its tasks, so it takes none that would have to wait behind another.
  run.round_first := case when rdq._is_on_trial(run) and chosen > 0 then chosen else run.window_first end;
  return run;
end
$$;

-- Chooses the tasks that go first: spread over causes, lanes and ages, since a fix may cure only some.
create or replace function rdq._first_tasks(run rdq.run) returns table (state text, task_ids uuid[])
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  is_trial constant boolean := rdq._is_on_trial(run);
  -- A slow start sorts about 2,000, however many there are.
  stride constant bigint := case when is_trial then 1 else greatest((run.matched - run.done) / 2000, 1) end;
begin
  -- Each cause gets a share by the square root of its size, and within it each lane does. So a small cause is tried, but many
  -- single letters do not outvote a large one. Within a lane, each tenth of the ages has its turn. In a trial every task has a
  -- veto, so all causes have the same share, and the newest tasks go, which are most like those to come.
  return query
  with sample as materialized (
    select p.task_id, p.state, t.*, uuid_hash_extended(p.task_id, 0) as lot, ntile(10) over (order by t.at) as age
    from rdq._pending(run.run_id) p
    cross join lateral (
      select d.fingerprint, d.lane_id, d.dead_at as at
      from rdq.dead d
      where p.state = 'dead' and d.task_id = p.task_id and (not is_trial or (
        (select rdq._span(k.give_up_at, k.run_at, k.created_at) > interval '0' from rdq.task k where k.id = d.task_id) is not false
        and (d.lane_id is null or not rdq._is_behind(d))
      ))
      union all
      select '', d.lane_id, d.due_at from rdq.due d where p.state = 'retrying' and d.task_id = p.task_id
      limit 1
    ) t
    where uuid_hash_extended(p.task_id, run.done + 1) % stride = 0
      and (t.lane_id is null or (select h from rdq._hold_reason(null, t.lane_id) h) is null)
  ),
  by_age as (
    select s.*, row_number() over (partition by s.fingerprint, s.lane_id, s.age order by s.lot) as place from sample s
  ),
  by_lane as (
    select a.task_id, a.state, a.fingerprint, a.lot, case
      when is_trial then -extract(epoch from a.at)
      else ((row_number() over (lane order by a.place, a.lot) - 0.5) / sqrt(count(*) over lane))::numeric
    end as place
    from by_age a
    window lane as (partition by a.fingerprint, a.lane_id)
  ),
  first as (
    select l.task_id, l.state
    from by_lane l
    window cause as (partition by l.fingerprint)
    order by
      (row_number() over (cause order by l.place, l.task_id desc) - 0.5) / case when is_trial then 1 else sqrt(count(*) over cause) end,
      count(*) over cause desc, l.lot
    limit run.window_first
  )
  select f.state, array_agg(f.task_id) from first f group by f.state;
end
$$;

-- Decides how a stopped run would go on.
create or replace function rdq._on_resume(run rdq.run) returns text
language sql immutable
return case
  when run.window_growth is not null then 'slowly'
  when run.state <> 'HALTED' then 'as before'
  when rdq._is_on_trial(run) and run.halts_early then 'on trial'
  else 'open'
end;

-- Begins a new round for a run that is resumed, in which only later failures count.
create or replace function rdq._next_round(run rdq.run) returns rdq.run
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  how constant text := rdq._on_resume(run);
begin
  if how = 'as before' then
    return run;
  end if;
  perform rdq._fail_doubted(run);
  run := rdq._count_outcomes(run);
  run.round_began_at := clock_timestamp();
  run.is_open := how = 'open';
  delete from rdq.batch b where b.run_id = run.run_id and b.fate is null and b.state = 'again';
  if how = 'on trial' then
    perform rdq._bring_forward(array(
      select f.task_id from rdq._failing_again(run.run_id, null) f where not rdq._is_snoozing(f.task_id)
    ), run.per_second);
  elsif how = 'slowly' and not run.is_recovery then
    -- Reads dead_by_redrive. Both parts have one snapshot, so a task that dies meanwhile is in one of them.
    perform rdq._add_batch(run.run_id, rdq._end_place(run.run_id, at_front => run.in_order), 'again', array(
      select f.task_id
      from (
        select f.task_id, f.failed_at from rdq._failing_again(run.run_id, null) f
        union all
        select d.task_id, d.dead_at from rdq.dead d where d.redrive_id = run.run_id and d.reason <> 'CANCELLED'
      ) f
      order by f.failed_at, f.task_id
    ));
  end if;
  return rdq._begin_round(run);
end
$$;

-- Starts tasks of an earlier round again: redrives those that are dead, and makes those that wait due. It leaves what somebody
-- else has redriven, cancelled or archived since, tasks that snooze, and letters whose edit was undone.
create or replace function rdq._send_again(run rdq.run, task_ids uuid[]) returns rdq.run
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  letters constant rdq.dead[] := array(
    select d.letter
    from unnest(task_ids) g (id)
    cross join lateral (select d as letter from rdq.dead d where d.task_id = g.id and (d.redrive_id = run.run_id and d.reason <> 'CANCELLED') is true limit 1) d
    where not rdq._was_reverted(g.id, (d.letter).dead_at)
  );
  failing constant uuid[] := array(
    select g.id
    from unnest(task_ids) g (id)
    where (select true from rdq.redriven o where o.task_id = g.id and (o.redrive_id = run.run_id and o.outcome is null) is true limit 1)
      and not rdq._is_snoozing(g.id)
  );
  sent constant record := rdq._send_letters(rdq._unedited(run), array(select d.task_id from unnest(letters) d));
  revived constant integer := coalesce(cardinality(sent.moved), 0);
  hurried constant integer := cardinality(rdq._bring_forward(
    failing, run.per_second, greatest(run.next_due_at, clock_timestamp()) + coalesce(rdq._periods(revived, run.per_second), '0')
  ));
begin
  perform rdq._add_batch(run.run_id, rdq._end_place(run.run_id, false), 'again', array_agg(r.id), null, 'locks')
  from unnest(sent.refused, sent.reasons) r (id, reason)
  where r.reason = 'locked';
  -- A task counts once: one that had died is undecided again.
  run.died := run.died - revived;
  run.round_died := run.round_died - (select count(*) from unnest(letters) d where d.task_id = any (sent.moved) and d.dead_at >= run.round_began_at);
  run.round_sent := run.round_sent + revived + hurried;
  run.backlog := run.backlog + revived + hurried;
  return run;
end
$$;

-- Tells whether a task is PENDING after a snooze.
create or replace function rdq._is_snoozing(task_id uuid) returns boolean
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  return exists (select from rdq.due d, rdq._final_snooze(d.task_id, d.life) where d.task_id = _is_snoozing.task_id);
end
$$;
