-- Take: chooses the tickets of a claim, and deletes them. Tickets that another transaction has locked are skipped.
--
-- A claim is shared evenly between its queues, and in each queue between the lanes and the tasks that have none. These
-- functions run with the settings of claim().

-- Deletes and returns at most max_tasks due tickets that have no lane. Starts the search in each queue at its due_from.
create or replace function rdq._take_due(queues text[], due_froms timestamptz[], max_tasks integer) returns rdq.due[]
language plpgsql
as $$
declare
  moment constant timestamptz := clock_timestamp();
  count constant integer := cardinality(queues);
  portion integer := (max_tasks + count - 1) / count;
  wanted integer := max_tasks;
  taken rdq.due[] := '{}';
  batch rdq.due[];
begin
  -- Takes an even portion from each queue, then fills up from any queue that has more. The order is random, so that
  -- claims of a single task serve all queues too.
  loop
    -- Reads due_by_time from the low water on, for one queue at a time, and only tickets that it takes. The array is
    -- evaluated exactly once. With "in (select ... limit n)", the planner may run the subquery again for each row, and
    -- take far too many tickets.
    with picked as (
      delete from rdq.due d
      where d.ctid = any (array(
        select p.ticket
        from (select w.* from unnest(queues, due_froms) w (queue, due_from) order by random()) w
        cross join lateral (
          select due.ctid as ticket
          from rdq.due
          where due.queue = w.queue and due.lane_id is null and due.due_at between w.due_from and moment
          order by due.due_at
          limit portion
          for update skip locked
        ) p
        limit wanted
      ))
      returning d.*
    )
    select array_agg(p::rdq.due) into batch from picked p;
    exit when batch is null;
    taken := taken || batch;
    wanted := wanted - cardinality(batch);
    exit when wanted = 0 or portion = max_tasks;
    portion := max_tasks;
  end loop;
  return taken;
end
$$;

-- Deletes and returns at most max_tasks due tickets of the queues, within the limits of queues and lanes.
create or replace function rdq._take_fairly(queues text[], max_tasks integer) returns rdq.due[]
language plpgsql
as $$
declare
  moment constant timestamptz := clock_timestamp();
  taken rdq.due[] := '{}';
  pool record;
  gate rdq.gate;
  wanted integer;
  batch rdq.due[];
begin
  -- A queue has two pools: its lanes, and its other tasks. First take an even portion from each, then the rest from any, in
  -- random order.
  for pool in
    with ready as materialized (
      select
        w.queue, (w.settings).max_running, (w.settings).lane_quantum * (w.settings).lane_weight as share,
        w.due_from, w.laned_from, w.turns_from, k.is_lanes, count(*) over () as pools
      from rdq._low_water_marks(queues) w
      cross join lateral (
        (select true from rdq.turn t where t.queue = w.queue and t.at between w.turns_from and moment order by t.at limit 1)
        union all (
          select false
          from rdq.due d
          where d.queue = w.queue and d.lane_id is null and d.due_at between w.due_from and moment
          order by d.due_at
          limit 1
        )
      ) k (is_lanes)
    )
    select r.*, case p.pass when 1 then (max_tasks + r.pools - 1) / r.pools else max_tasks end as portion
    from ready r
    join (values (1), (2)) p (pass) on p.pass <= r.pools
    order by p.pass, random()
  loop
    wanted := least(pool.portion, max_tasks - cardinality(taken));
    exit when wanted = 0;
    if pool.max_running is not null then
      -- The empty lane name stands for the whole queue.
      gate := rdq._lock_gate(rdq._lane_id(pool.queue, ''), create_in => pool.queue);
      continue when gate.lane_id is null;
      select least(wanted, rdq._queue_slots(pool.queue, pool.max_running) - count(*)) into wanted
      from unnest(taken) t
      where t.queue = pool.queue;
      continue when wanted <= 0;
      perform rdq._write_gate(gate);
    end if;
    if pool.is_lanes then
      batch := rdq._serve_lanes(pool.queue, pool.turns_from, pool.laned_from, pool.share, wanted, taken);
    else
      batch := rdq._take_due(array[pool.queue], array[pool.due_from], wanted);
    end if;
    taken := taken || batch;
  end loop;
  return taken;
end
$$;

-- Does what _take_fairly() does, but takes several tickets only if their payloads together have at most max_bytes.
create or replace function rdq._take_within(queues text[], max_tasks integer, max_bytes integer) returns rdq.due[]
language plpgsql
as $$
declare
  wanted integer := max_tasks;
  tickets rdq.due[];
  fitting integer;
begin
  -- Tickets do not know the sizes of their payloads. So this takes them, and if they are too large, rolls back and takes
  -- fewer. That also restores the turns, credits and rates of lanes. octet_length() does not read a payload.
  loop
    begin
      tickets := rdq._take_fairly(queues, wanted);
      exit when cardinality(tickets) <= 1;
      select count(*) into fitting
      from (
        select sum((select octet_length(t.payload) from rdq.task t where t.id = d.task_id)) over (
          order by d.due_at rows unbounded preceding
        ) as bytes
        from unnest(tickets) d
      ) s
      where s.bytes <= max_bytes;
      exit when fitting = cardinality(tickets);
      raise too_many_rows;
    exception when too_many_rows then
      -- With several queues or lanes, a smaller claim may take other tasks. Halving keeps the rounds few.
      wanted := greatest(1, case when wanted = max_tasks then fitting else least(fitting, wanted / 2) end);
    end;
  end loop;
  return tickets;
end
$$;
