-- Window: how many tasks a redrive may have out. A task is out from when it is sent until it succeeds, so also after it has died.
--
--                 first   growth   is open                          halts (judge.sql)
--   slow start    10      1        never                            when half of the tried tasks are failing or dead
--   no guard                       from the start                   when half have died, or nine in ten are failing
--
-- Slow start earns its speed, as a connection does in TCP: an unfixed bug meets ten tasks, and a good fix doubles the
-- speed with every round trip. In a broker's source a success takes minutes, so each allows ten more.
--
-- A task that snoozes has proved nothing. A slow start sends another task in its place, or ten long snoozes would hold
-- up all the rest. _places_of_snoozes() limits these replacements, in case the tasks fail after their snoozes.
--
-- A task that waits for its own run_at takes no place, and does not count in round_sent.
--
-- A resume begins a new round: the window shrinks to its first size, and the counts round_* of rdq.run restart at zero.
-- A slow start then sends a new sample of first tasks, then the rest, and last the tasks that were failing or dead, so
-- that a few hopeless tasks cannot halt every round. If the run keeps an order (in_order), the failed tasks come first.
--
-- The table's columns are window_first, window_growth (the places that each success adds) and is_open (no limit) of
-- rdq.run. So a run is a slow start if window_growth is not null. A task is undecided from when it is sent until its
-- success, death or cancel is counted.

-- Sets a run up for slow start: ten tasks first, one more place for each success, and a halt if half fail.
create or replace function rdq._with_slow_start(run rdq.run) returns rdq.run
language plpgsql immutable
as $$
begin
  run.window_first := 10;
  run.window_growth := 1;
  run.is_open := false;
  run.halt_min := 10;
  return run;
end
$$;

-- Adapts a slow start to the queues that its tasks go to. If all of them send their tasks back to a broker, each
-- success adds ten places to the window. If any is strict or a broker's source, the run sends the oldest tasks first
-- (in_order).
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

-- Returns how many tasks a redrive has sent that it has not yet counted as succeeded, dead or cancelled.
create or replace function rdq._undecided(run rdq.run) returns bigint
language sql immutable
return case run.verb when 'redrive' then run.done - run.succeeded - run.died - run.cancelled else 0 end;

-- Returns how many tasks a run may have out (sent, and not succeeded), or null if there is no limit.
create or replace function rdq._window_size(run rdq.run) returns bigint
language sql immutable
return run.window_first + run.window_growth * run.round_succeeded;

-- Returns how many extra tasks a slow start may send, in place of tasks of this round that wait for the end of a
-- snooze.
create or replace function rdq._places_of_snoozes(run rdq.run) returns bigint
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- The window and these extra places together stay within this number. Beyond it, only successes make room.
  most_out constant integer := 100;
  moment constant timestamptz := clock_timestamp();
begin
  if (rdq._window_size(run) < most_out) is not true then
    return 0;
  end if;
  -- Reads the index redriven_undecided. Tasks of earlier rounds take no place in the current window, so their snoozes
  -- free none.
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

-- Returns how many tasks a run may take now, and the tightest limit: 'window', 'workers', 'pace', or null for
-- max_tasks. held, from _pressure(), is the number of sent tasks that their lanes keep from starting.
create or replace function rdq._room_in(run rdq.run, held bigint, max_tasks integer, out tasks bigint, out limit_by text)
language plpgsql
as $$
declare
  moment constant timestamptz := clock_timestamp();
begin
  -- The first tasks of a round are all sent in one step, however slow the pace, so that they can be judged together.
  -- The pace still spaces their due times.
  if not run.is_open and not run.in_order and run.round_sent = 0 then
    tasks := run.window_first;
    limit_by := 'window';
    return;
  end if;
  held := held + rdq._places_of_snoozes(run);
  select greatest(l.tasks, 0), l.code into tasks, limit_by
  from (
    values
      -- The window, less the tasks that are out. Held tasks are not counted, so a stopped lane takes no room from
      -- others.
      (rdq._window_size(run) - greatest(run.round_sent - run.round_succeeded - run.round_cancelled - held, 0), 'window'),
      (case when not run.is_open then run.max_backlog - run.backlog end, 'workers'),
      -- Schedule tasks at most ten seconds ahead. Sent tasks run even after a pause or halt, which would otherwise stop
      -- little.
      (floor(extract(epoch from moment + interval '10 seconds' - greatest(run.next_due_at, moment)) * run.per_second)::bigint + 1, 'pace'),
      (max_tasks, null)
  ) l (tasks, code)
  order by l.tasks, l.code desc nulls last
  limit 1;
end
$$;

-- Starts a round of a run: resets the counts round_* and max_backlog, and so the window. Unless the run keeps an order
-- or has no window, it moves the sample of _first_tasks() to the front of the pending batches.
create or replace function rdq._begin_round(run rdq.run) returns rdq.run
language plpgsql
as $$
declare
  first record;
begin
  run.round_sent := 0;
  run.round_succeeded := 0;
  run.round_died := 0;
  run.round_cancelled := 0;
  run.max_backlog := coalesce(run.window_first, 0);
  for first in select f.* from rdq._first_tasks(run) f where not run.is_open and not run.in_order loop
    perform rdq._move_to_front(run.run_id, first.state, first.task_ids);
  end loop;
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
  -- It chooses from a sample of about 2,000 pending tasks, one in every "stride".
  stride constant bigint := greatest((run.matched - run.done) / 2000, 1);
begin
  -- A stratified sample. Each cause gets a share in proportion to the square root of its size, and so does each lane
  -- within a cause. So a small cause is tried, but many causes of one letter do not crowd out a large one. Within a
  -- lane, the tasks come in turn from each decile of age.
  return query
  with sample as materialized (
    select p.task_id, p.state, t.*, uuid_hash_extended(p.task_id, 0) as lot, ntile(10) over (order by t.at) as age
    from rdq._pending(run.run_id) p
    cross join lateral (
      select d.fingerprint, d.lane_id, d.dead_at as at
      from rdq.dead d
      where p.state = 'dead' and d.task_id = p.task_id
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
    select
      a.task_id, a.state, a.fingerprint, a.lot,
      ((row_number() over (lane order by a.place, a.lot) - 0.5) / sqrt(count(*) over lane))::numeric as place
    from by_age a
    window lane as (partition by a.fingerprint, a.lane_id)
  ),
  first as (
    select l.task_id, l.state
    from by_lane l
    window cause as (partition by l.fingerprint)
    order by
      (row_number() over (cause order by l.place, l.task_id desc) - 0.5) / sqrt(count(*) over cause),
      count(*) over cause desc, l.lot
    limit run.window_first
  )
  select f.state, array_agg(f.task_id) from first f group by f.state;
end
$$;

-- Decides how a paused or halted run continues if it is resumed: 'slowly' (a new slow start), 'as before' (the same
-- round) or 'open' (a new round without a window).
create or replace function rdq._on_resume(run rdq.run) returns text
language sql immutable
return case
  when run.window_growth is not null then 'slowly'
  when run.state <> 'HALTED' then 'as before'
  else 'open'
end;

-- Prepares a paused or halted run to go on, as _on_resume() decides. Unless that is 'as before', it begins a new round,
-- in which only later failures count.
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
  delete from rdq.batch b where b.run_id = run.run_id and b.fate is null and b.state = 'again';
  if how = 'slowly' and not run.is_recovery then
    -- Queue the run's failing and dead tasks to be sent again. One statement reads both kinds, so a task that dies
    -- meanwhile is not missed. Reads the index dead_by_redrive.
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

-- Sends again the tasks that failed in an earlier round of a resumed run: redrives those that are dead, and makes those
-- that wait for a retry due. It skips tasks that somebody else has redriven, cancelled or archived since, tasks that
-- snooze, letters whose edit was reverted, those that have expired meanwhile, and those that run once and are in doubt.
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
    where not rdq._was_reverted(g.id, (d.letter).dead_at) and rdq._ban(g.id, (d.letter).life) is null
      and g.id not in (select rdq._expired_among(task_ids, clock_timestamp()) where rdq._leaves_expired(run))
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
  -- A task that is sent again must not count twice, so take it out of the deaths: it is undecided again.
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
-- Runs with the planner settings of its callers.
as $$
begin
  return exists (select from rdq.due d, rdq._final_snooze(d.task_id, d.life) where d.task_id = _is_snoozing.task_id);
end
$$;
