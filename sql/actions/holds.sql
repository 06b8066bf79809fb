-- Holds: a redrive passes the lanes and queues that cannot take its tasks now, and returns to them.
--
-- No redrive sends to a paused queue, where all would be due at once when it is resumed. One with a window also passes a lane that
-- a pause, a breaker or a Retry-After has stopped. And one with a window or a pace looks at the tasks that it has sent. If one has
-- been due for two seconds, it sends no more to its lane, or to its whole queue if only workers are lacking.
--
-- So that new tasks never wait long behind it, a window also limits the backlog: the tasks that are due and wait for a worker. That
-- limit grows to twice what the workers have taken between two steps, and falls back when a task is overdue. A lane with a
-- limit of its own gets only what it can start in five seconds, so its tasks are not overdue while they wait for that limit.

-- Counts the due tasks of a redrive: those that wait for a worker, those that their lanes hold, and those of the latter that wait
-- behind a dead letter. holds has the queues and lanes to pass, each with the reason.
create or replace function rdq._pressure(run rdq.run, out backlog bigint, out held bigint, out behind_dead bigint, out holds jsonb)
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
begin
  if run.is_open and run.per_second is null then
    select 0, 0, 0, '{}' into backlog, held, behind_dead, holds;
    return;
  end if;
  -- Reads redriven_undecided.
  with lane as materialized (
    select d.queue, d.lane_id, count(*) as tasks, min(d.due_at) as due_at, min(d.seq) as seq
    from (select o.task_id from rdq.redriven o where o.redrive_id = run.run_id and o.outcome is null limit 20000) o
    cross join lateral (select d.queue, d.lane_id, d.due_at, d.seq from rdq.due d where d.task_id = o.task_id limit 1) d
    where d.due_at <= moment
    group by 1, 2
  ),
  judged as materialized (
    select l.queue, l.lane_id, l.tasks, h.task_id as head, case
      when h.task_id is not null then 'dead_head'
      when l.due_at > moment - interval '2 seconds' then null
      else (
        select case
          when l.lane_id is not null and q.lane_order <> 'strict' and (b.blocked_by in ('rate', 'max_running')
            or l.due_at + rdq._periods(l.tasks::integer, s.per_second) > moment - interval '2 seconds') then 'limit'
          when b.blocked_by is not null then 'lanes'
          else 'workers'
        end
        from rdq.queue q, rdq._lane_block(q, l.lane_id) b, rdq._lane_settings(q, l.lane_id) s
        where q.queue = l.queue
      )
    end as hold
    from lane l
    left join lateral (select x.task_id, x.seq from rdq.dead x where x.lane_id = l.lane_id and x.blocks order by x.seq limit 1) h on h.seq < l.seq
  )
  select
    coalesce(sum(j.tasks) filter (where j.hold is null or j.hold = 'workers'), 0),
    coalesce(sum(j.tasks) filter (where j.hold <> 'workers'), 0), coalesce(sum(j.tasks) filter (where j.hold = 'dead_head'), 0),
    coalesce(jsonb_object_agg(case j.hold when 'workers' then j.queue else j.lane_id::text end, j.hold) filter (
      -- The lane of a dead letter that the run has yet to send must stay open for it.
      where j.hold <> 'limit' and (j.head is null or j.head not in (
        select p.task_id from rdq._pending(run.run_id) p where (p.task_id in (select h.head from judged h)) is true
      ))
    ), '{}')
  into backlog, held, behind_dead, holds
  from judged j;
end
$$;

-- Adjusts the limit of a run's backlog to what _pressure() has found.
create or replace function rdq._under_pressure(run rdq.run, backlog bigint, holds jsonb) returns rdq.run
language plpgsql immutable
as $$
begin
  if run.window_growth is not null then
    run.max_backlog := case
      when holds @? '$.* ? (@ == "workers")' then run.window_first
      else greatest(run.max_backlog, run.window_first + (run.window_growth + 1) * (run.backlog - backlog))
    end;
  end if;
  run.backlog := backlog;
  return run;
end
$$;

-- Returns one row: why a run sends nothing to a lane now, which is queue_paused, workers, lanes or dead_head. Null lets it
-- send, and changed lets it skip the tasks.
create or replace function rdq._hold_of(run rdq.run, queue text, lane_id uuid, holds jsonb) returns setof text
language sql stable
-- Inlined.
as $$
  select case
    when run.verb <> 'redrive' then null
    -- A pause may last for days. The recovery keeps these tasks, and probes again after it.
    when run.is_recovery and h.stop in ('queue_paused', 'paused') then 'changed'
    when h.stop = 'queue_paused' then h.stop
    when h.stop is not null and not run.is_open then coalesce(holds ->> queue, 'lanes')
    else coalesce(holds ->> queue, holds ->> lane_id::text)
  end
  from (select h.stop from rdq._hold_reason(queue, lane_id) h (stop) offset 0) h
$$;

-- Returns how many tasks a slow start or a pace may send to a lane that has a rate or max_running now; otherwise null.
create or replace function rdq._room_in_lane(run rdq.run, queue text, lane_id uuid) returns bigint
language plpgsql stable strict
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  horizon constant timestamptz := greatest(run.next_due_at, clock_timestamp()) + interval '1 second';
  -- Reads attempt_by_lane. In a strict lane, new tasks wait for the dead letters anyway.
  most constant bigint := (
    select ceil(least(5 * s.per_second, s.max_running * (
      select greatest(5 / (extract(epoch from avg(greatest(a.took, '0'))) + 0.001), 1)
      from (
        select a.finished_at - a.started_at as took from rdq.attempt a
        where s.max_running is not null and a.lane_id = _room_in_lane.lane_id and a.finished_at > run.began_at
        order by a.finished_at desc limit 20
      ) a
    )))
    from rdq.queue q, rdq._lane_settings(q, _room_in_lane.lane_id) s
    where q.queue = _room_in_lane.queue and q.lane_order <> 'strict' and coalesce(run.window_growth, run.per_second) is not null
  );
begin
  -- Reads due_by_lane. All runs share the room. A lane is filled when it is half empty, so that a step need not visit every lane.
  return case when most is not null then (
    select case when count(*) <= most / 2 then most - count(*) else 0 end
    from (
      select d.task_id from rdq.due d
      where d.lane_id = _room_in_lane.lane_id and d.due_at <= horizon order by d.due_at desc limit least(most + 1000, 20000)
    ) d
    where (select true from rdq.redriven o where o.task_id = d.task_id and (o.outcome is null) is true limit 1)
  ) end;
end
$$;

-- Returns the lanes and queues that batches were put off for, and that are still held; and one of the reasons.
create or replace function rdq._closed(run rdq.run, holds jsonb, out closed uuid[], out hold text)
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- Reads batch_put_off. A dead head is named last, because only that wait does not end by itself.
  select array_agg(coalesce(b.lane_id, rdq._lane_id(b.queue, ''))), max(coalesce(h.hold, 'lanes')) into closed, hold
  from (select distinct b.queue, b.lane_id from rdq.batch b where b.run_id = run.run_id and b.waits_for is not null and b.queue is not null) b
  cross join lateral rdq._hold_of(run, b.queue, b.lane_id, holds) h (hold)
  where coalesce(h.hold <> 'changed', rdq._room_in_lane(run, b.queue, b.lane_id) = 0);
end
$$;

-- Divides the next tasks of a run into those that can go (hold is null), those that have changed, and those of each held lane
-- or queue.
create or replace function rdq._sort_out(run rdq.run, state text, task_ids uuid[], holds jsonb)
returns table (hold text, queue text, lane_id uuid, ids uuid[])
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  is_moved constant boolean := state not in ('again', 'parked') and num_nonnulls(run.to_queue, run.to_handler) > 0;
begin
  if run.verb <> 'redrive' or run.is_open and run.per_second is null and not exists (select from rdq.queue q where q.paused_at is not null) then
    return query select null::text, null::text, null::uuid, task_ids;
    return;
  end if;
  return query
  with task as materialized (
    select g.id, g.ordinality, case when is_moved and t.queue is not null then coalesce(run.to_queue, t.queue) else t.queue end as queue, case
      when not is_moved then t.lane_id
      else (
        select rdq._lane_id(q.queue, rdq._lane_after_redrive(k.lane, k.handler, run.to_handler, q.lane_by))
        from rdq.task k, rdq.queue q
        where k.id = g.id and q.queue = coalesce(run.to_queue, t.queue)
      )
    end as lane_id
    from unnest(task_ids) with ordinality g (id, ordinality)
    left join lateral (
      select d.queue, d.lane_id from rdq._all_dead d
      where state <> 'retrying' and d.task_id = g.id and (state in ('again', 'parked') or d.dead_at <= run.began_at) is true
      union all
      select d.queue, d.lane_id from rdq.due d where state in ('retrying', 'again', 'recoverable') and d.task_id = g.id
      union all
      select (o.letter).queue, (o.letter).lane_id from rdq.redriven o where state = 'dead' and o.task_id = g.id and (o.recovery_id is not null and o.outcome is null) is true
      limit 1
    ) t on true
  ),
  lane as materialized (
    select case when t.queue is null then 'changed' else (select h.hold from rdq._hold_of(run, t.queue, t.lane_id, holds) h (hold)) end as hold, t.queue, t.lane_id,
      array_agg(t.id order by t.ordinality) as ids, array_agg(t.ordinality order by t.ordinality) as places,
      rdq._room_in_lane(run, t.queue, t.lane_id) as room
    from task t
    group by t.queue, t.lane_id
  )
  select
    h.hold, case when h.hold is not null then l.queue end, case when h.hold in ('lanes', 'dead_head') then l.lane_id end,
    array_agg(t.id order by t.place)
  from lane l
  cross join unnest(l.ids, l.places) with ordinality t (id, place, number)
  cross join coalesce(l.hold, case when t.number > l.room then 'lanes' end) h (hold)
  group by 1, 2, 3;
end
$$;

-- Stores those of the next tasks of a run whose lane or queue is held, and returns the others. held has these lanes and queues, as
-- _closed() returns them, and hold one of the reasons.
create or replace function rdq._put_off(
  run rdq.run, state text, place bigint, task_ids uuid[], holds jsonb, out ready uuid[], out changed uuid[], out held uuid[], out hold text
)
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- The tasks of a lane join its last batch, or many lanes would leave a row for every few tasks.
  with part as materialized (
    select s.*, b.batch_id, b.place as earlier_place, b.task_ids as earlier_ids
    from rdq._sort_out(run, _put_off.state, _put_off.task_ids, holds) s
    left join lateral (
      select b.* from rdq.batch b
      where b.run_id = run.run_id and b.lane_id = s.lane_id and b.waits_for is not null and b.place <= _put_off.place
      order by b.place desc, b.batch_id desc
      limit 1
    ) b on b.state = _put_off.state and b.size + cardinality(s.ids) <= 1000
  ),
  joined as (
    delete from rdq.batch b where b.run_id = run.run_id and b.batch_id = any (array(select p.batch_id from part p where p.batch_id is not null))
  ),
  stored as (
    insert into rdq.batch (run_id, batch_id, place, state, waits_for, queue, lane_id, size, task_ids)
    select
      run.run_id, rdq.uuid_v7(), coalesce(p.earlier_place, _put_off.place), _put_off.state, p.hold, p.queue, p.lane_id,
      cardinality(p.earlier_ids || p.ids), p.earlier_ids || p.ids
    from part p
    where p.hold <> 'changed'
    returning coalesce(batch.lane_id, rdq._lane_id(batch.queue, '')) as closed, batch.waits_for
  )
  select (select p.ids from part p where p.hold is null), (select p.ids from part p where p.hold = 'changed'), array_agg(s.closed), max(s.waits_for)
  into ready, changed, held, hold
  from stored s;
end
$$;
