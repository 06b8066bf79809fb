-- Doctor, the lanes: finds lanes that have stopped, or that lack a breaker or a rate.
--
-- A queue may have a million lanes. So each check looks at a hundred or so, and makes one finding for the queue: it
-- names one lane, and counts the others. The name of a lane may come from a stranger, and be long. So advice never
-- contains it, and finds the lane by one of its tasks instead.

-- Runs the checks of this file for each queue. They inherit its planner settings. Each returns one lane as an example,
-- and the number of lanes that it has found.
create or replace function rdq._doctor_lanes(patterns text[], deep boolean)
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  select
    f.severity, q.queue,
    format('lane "%s" %s%s', rdq._one_line(left(f.lane, 60)), f.finding,
      '; at least ' || rdq._with_noun(nullif(f.lanes - 1, 0), 'other lane has', 'other lanes have', null) || ' this problem too'),
    f.advice
  from rdq.queue q
  cross join lateral (
    select o.laned_at is not null as has_lanes, o.laned_at < statement_timestamp() as has_work
    from (select o.laned_at from rdq._oldest(q.queue) o offset 0) o
  ) o
  cross join lateral (
    select 'warning' as severity, l.* from rdq._doctor_dead_heads(q) l
    union all select 'warning', l.* from rdq._doctor_breakers(q) l
    union all select 'info', l.* from rdq._doctor_unguarded_lanes(q) l where o.has_lanes
    union all select 'warning', l.* from rdq._doctor_paused_lanes(q) l where o.has_work
    union all select 'error', l.* from rdq._doctor_stranded_lanes(q, deep) l where o.has_work
  ) f
  where rdq._permitted(q.queue, patterns)
$$;

-- Finds strict lanes whose first task is a dead letter.
create or replace function rdq._doctor_dead_heads(settings rdq.queue)
returns table (lane text, lanes bigint, finding text, advice text)
language sql stable
as $$
  select
    rdq._lane_name(l.id), count(*) over (),
    format('keeps a strict order, and has stopped at the dead letter %s', h.task_id),
    format(case
      when (select x.reason from rdq.dead x where x.task_id = h.task_id) = 'CANCELLED' then
        'select rdq.skip(%1$L);  -- it was cancelled; or run it after all: select * from rdq.redrive(%1$L);'
      when exists (select from rdq._expired_among(array[h.task_id], clock_timestamp())) then
        'select rdq.skip(%1$L);  -- its deadline has passed; or run it after all: select * from rdq.redrive(%1$L);'
      else 'select rdq.start_run(''redrive'', jsonb_build_object(''queue'', queue, ''lane'', lane)) from rdq.tasks where task_id = %1$L;'
        '  -- fix the cause first; or go on without it: select rdq.skip(%1$L);'
    end, h.task_id)
  from unnest(rdq._lanes_with('blocking', settings.queue, most => 100)) l (id)
  cross join lateral rdq._head_of(settings, l.id) h
  where rdq._waits_for_dead(settings) and h.status = 'DEAD'
  order by h.task_id
  limit 1
$$;

-- Finds lanes whose breaker is open or probing.
create or replace function rdq._doctor_breakers(settings rdq.queue)
returns table (lane text, lanes bigint, finding text, advice text)
language sql stable
as $$
  select
    g.lane, count(*) over (),
    'has an open circuit breaker, and ' || case when g.open_until > statement_timestamp()
      then 'holds its tasks back for another ' || rdq._in_words(g.open_until - statement_timestamp())
      else 'waits for a probe to succeed'
    end,
    format('select * from rdq.lanes where queue = %L and open_until is not null;'
      '  -- check the service that these tasks call', settings.queue)
  from (select g.* from rdq.gate g where g.queue = settings.queue and g.open_until is not null limit 100) g
  where settings.breaker is not null and rdq._is_tripped(g)
  order by g.open_until desc
  limit 1
$$;

-- Looks at the lanes of the next 50 retries. Finds those that got HTTP 429 and have no rate, and those that keep
-- failing in a queue without a circuit breaker.
create or replace function rdq._doctor_unguarded_lanes(settings rdq.queue)
returns table (lane text, lanes bigint, finding text, advice text)
language sql stable
as $$
  select distinct on (l.is_throttled)
    rdq._lane_name(l.lane_id), count(*) over (partition by l.is_throttled),
    case when l.is_throttled
      then 'was told to slow down (HTTP 429), and has no rate'
      else format('has failed in %s of its last %s attempts, and no breaker keeps its tasks from using up theirs', a.failed, a.attempts)
    end,
    case when l.is_throttled
      then format('select rdq.set_lane(queue, lane, ''{"per_second": 10}'') from rdq.tasks where task_id = %L;'
        '  -- instead of 10, give the rate that the service allows', l.task_id)
      else format('select rdq.alter_queue(%L, ''{"breaker": {"sample": 20}}'');  -- stops a lane while most of its attempts fail', settings.queue)
    end
  from (
    select d.lane_id, min(d.task_id::text) as task_id,
      bool_or(f.error_type = 'http.429' or f.detail -> 'status' = '429') is true as is_throttled
    from rdq._tried_tasks(settings.queue, statement_timestamp(), 50) t
    cross join lateral (select d.task_id, d.lane_id from rdq.due d where d.task_id = t.task_id limit 1) d
    cross join lateral rdq._causing_attempt(t.task_id, t.life, counts_release => false) f
    where d.lane_id is not null
    group by d.lane_id
  ) l
  cross join lateral rdq._lane_settings(settings, l.lane_id) r
  cross join lateral rdq._last_attempts(settings, l.lane_id) a
  -- Suggest a breaker only if one with the default settings would open now. A source that sends back cannot have one.
  -- The first condition stands alone, so that it is checked before the attempts of a lane are read.
  where (l.is_throttled or settings.breaker is null) and case when l.is_throttled
    then r.per_second is null
    else a.attempts >= 20 and 2 * a.unanswered >= a.attempts and not rdq._sends_back(settings.queue)
  end
  order by l.is_throttled, a.failed desc, l.lane_id
$$;

-- Finds lanes whose pause has no end while tasks are due.
create or replace function rdq._doctor_paused_lanes(settings rdq.queue)
returns table (lane text, lanes bigint, finding text, advice text)
language sql stable
as $$
  select
    l.lane, count(*) over (),
    format('is paused until somebody resumes it%s, and a task in it has been due for %s',
      ' (' || rdq._one_line(l.pause_reason) || ')', rdq._in_words(statement_timestamp() - d.due_at)),
    format('select rdq.resume_lane(queue, lane) from rdq.tasks where task_id = %L;', d.task_id)
  from (select l.* from rdq.lane l where l.queue = settings.queue and l.paused_until = 'infinity' limit 100) l
  cross join lateral rdq._overdue_in_lane(l.lane_id) d
  order by d.due_at
  limit 1
$$;

-- Finds stranded lanes: they could start a task, but have no turn, the row in rdq.turn by which claims find a lane.
-- With deep, it looks at every lane.
create or replace function rdq._doctor_stranded_lanes(settings rdq.queue, deep boolean)
returns table (lane text, lanes bigint, finding text, advice text)
language sql stable
as $$
  select
    rdq._lane_name(l.id), count(*) over (),
    format('has no turn, so workers do not see it, though nothing blocks it and a task has been due for %s',
      rdq._in_words(statement_timestamp() - d.due_at)),
    format('select rdq.resume_lane(queue, lane) from rdq.tasks where task_id = %L;'
      '  -- gives it a turn; unless rows were changed by hand, please report this as a bug', d.task_id)
  from (
    -- The candidates: the lanes of the 50 oldest waiting tasks, where a stranded lane soon shows up; and, since a
    -- blocked lane's tasks may be older still, 50 other lanes with waiting tasks, or all.
    (select d.lane_id from rdq.due d where d.queue = settings.queue and d.lane_id is not null order by d.due_at limit 50)
    union
    select unnest(rdq._lanes_with('waiting', settings.queue, most => case when deep then null else 50 end))
  ) l (id)
  cross join lateral rdq._overdue_in_lane(l.id) d
  -- A lane is not stranded if it is about to get a turn: from a sweep over all lanes of the queue, which has a turn
  -- under the empty lane name, or from the end of a running attempt.
  where (select t.id from rdq.turn t where t.lane_id = rdq._lane_id(settings.queue, '') limit 1) is null
    and coalesce(
      (select false from rdq.turn t where t.lane_id = l.id limit 1),
      (select false from rdq.lease e where e.lane_id = l.id limit 1),
      (rdq._lane_block(settings, l.id)).blocked_by is null
    )
  order by d.due_at
  limit 1
$$;

-- Returns since when some lane of a queue has had a task that waits only for a worker; null if none has for over a
-- minute.
create or replace function rdq._lanes_ready_since(settings rdq.queue) returns timestamptz
language sql stable
-- Runs with the planner settings of its caller.
as $$
  -- Reads the 50 oldest turns. While nobody claims, empty and blocked lanes keep their turns, so each lane is checked.
  -- But a sweep's turn may stand for any lane, and so may the fiftieth, beyond which nothing is read. For those, the
  -- queue's oldest task in a lane counts. To check a lane is slow, so it ends at the first that nothing blocks.
  select w.since
  from (
    select greatest(t.at, d.due_at) as since, d.lane_id
    from (
      select
        t.lane_id, t.at,
        t.sweep_after is not null or row_number() over (order by t.at rows current row) = 50 as is_for_any
      from rdq.turn t
      where t.queue = settings.queue and t.at < statement_timestamp() - interval '1 minute'
      order by t.at
      limit 50
    ) t
    cross join lateral (
      select o.laned_at, null from rdq._oldest(settings.queue) o where t.is_for_any
      union all
      select o.due_at, t.lane_id from rdq._overdue_in_lane(t.lane_id) o
    ) d (due_at, lane_id)
    where d.due_at is not null
    order by since
    offset 0
  ) w
  where w.lane_id is null or (rdq._lane_block(settings, w.lane_id)).blocked_by is null
  order by w.since
  limit 1
$$;

-- Returns the oldest ticket of a lane, if it has been due for a minute.
create or replace function rdq._overdue_in_lane(lane_id uuid) returns table (task_id uuid, due_at timestamptz)
language sql stable
-- The planner inlines this function into the calling query.
as $$
  select d.task_id, d.due_at
  from rdq.due d
  where d.lane_id = _overdue_in_lane.lane_id and d.due_at < statement_timestamp() - interval '1 minute'
  order by d.due_at
  limit 1
$$;
