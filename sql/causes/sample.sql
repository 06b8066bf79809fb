-- Sample: draws from the waiting tasks that may be retrying, for queries that cannot afford to read them all.
--
-- A ticket is a task's row in rdq.due. If its has_history is false, the task has no attempts, and is never drawn. Each
-- drawn ticket has a weight, the number of tickets that it stands for. The sample is stratified by queue, lane and due
-- time. So a flood in one queue or lane hides no other, and neither a backlog nor tasks scheduled far ahead hide the
-- retries. It is repeatable: the same rows give the same sample.

-- Returns the tickets with has_history in these queues, or only in one lane of them. If there are more than "most", it
-- returns a weighted sample of about that many.
create or replace function rdq._sample_tickets(queues text[], lane text, most integer)
returns table (task_id uuid, queue text, lane_id uuid, due_at timestamptz, life integer, weight double precision)
language plpgsql stable
-- Runs with the planner settings of its callers.
as $$
declare
  soon constant timestamptz := statement_timestamp();
  late constant timestamptz := soon + interval '1 hour';
begin
  -- A single queue that is within the budget needs no strata.
  if cardinality(queues) = 1 and lane is null and rdq._count_tickets(queues[1], null, most + 1) <= most then
    return query
    select d.task_id, queues[1], d.lane_id, d.due_at, d.life, d.weight from rdq._read_tickets(queues[1], null) d;
    return;
  end if;
  return query
  with stratum as materialized (
    select q.queue, s.*
    from unnest(queues) q (queue)
    cross join lateral (
      select count(*) as size, array_agg(d) as tickets
      from rdq._read_tickets(q.queue, rdq._lane_id(q.queue, lane)) d
      group by uuid_hash(d.lane_id) & 63, d.due_at > soon, d.due_at > late, d.weight
    ) s
  ),
  share as materialized (
    select ceil(rdq._most_share(array(select s.size from stratum s), most)) as most
  )
  select d.task_id, s.queue, d.lane_id, d.due_at, d.life, d.weight * greatest(s.size / m.most, 1)
  from share m
  cross join stratum s
  cross join lateral (
    select d.*
    from unnest(s.tickets) d (task_id uuid, lane_id uuid, due_at timestamptz, life integer, weight double precision)
    order by uuid_hash(d.task_id)
    limit m.most
  ) d;
end
$$;

-- Returns the tickets with has_history of a queue or of one of its lanes: all, or a weighted sample of about 10,000.
create or replace function rdq._read_tickets(queue text, only_lane uuid)
returns table (task_id uuid, lane_id uuid, due_at timestamptz, life integer, weight double precision)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  most constant integer := rdq._most_tickets_read();
  moments constant timestamptz[] := array['-infinity', statement_timestamp(), statement_timestamp() + interval '1 hour', 'infinity'];
  lanes uuid[] := case when only_lane is not null then array[only_lane] end;
  percent real := 100;
begin
  if rdq._count_tickets(queue, only_lane, most + 1) > most then
    -- Estimate from a 1 % sample which percentage gives about 10,000 tickets. No index has has_history, and TABLESAMPLE
    -- passes over a million rows in a twentieth of the time that reading them takes.
    select most / (count(*) + 1.0) into percent from rdq._some_tickets(queue, only_lane, 1);
  end if;
  -- If all are wanted, the indexes spare us the tickets of other queues.
  if percent >= 100 then
    return query
    select d.task_id, d.lane_id, d.due_at, d.life, 1::double precision
    from rdq._tickets_of(queue, only_lane) d
    where d.has_history;
    return;
  end if;

  -- TABLESAMPLE could miss a small lane, or a few retries beside a large backlog. So each small combination of a lane
  -- and a time span (due now, within an hour, later) is read whole from the indexes, with the weight 1.
  lanes := coalesce(lanes, null::uuid || rdq._lanes_with('waiting', queue, most => 100));
  return query
  with small as materialized (
    select f.tickets
    from unnest(lanes) l (id)
    cross join generate_series(1, 3) s (span)
    cross join lateral (
      select array(
        (select d from rdq.due d where d.lane_id = l.id and d.due_at >= moments[s.span] and d.due_at < moments[s.span + 1] order by d.due_at)
        union all
        select d
        from rdq.due d
        where l.id is null and d.queue = _read_tickets.queue collate "C" and d.lane_id is null
          and d.due_at >= moments[s.span] and d.due_at < moments[s.span + 1]
        limit most / cardinality(lanes) / 2 + 1
      ) as tickets
      offset 0
    ) f
    where cardinality(f.tickets) between 1 and most / cardinality(lanes) / 2
  ),
  whole as materialized (
    select d.* from small s cross join unnest(s.tickets) d where d.has_history
  )
  select w.task_id, w.lane_id, w.due_at, w.life, 1::double precision from whole w
  union all
  select d.task_id, d.lane_id, d.due_at, d.life, 100::double precision / percent
  from rdq._some_tickets(queue, only_lane, percent) d
  where d.task_id not in (select w.task_id from whole w);
end
$$;

-- Returns the tickets of a queue, or of one of its lanes.
create or replace function rdq._tickets_of(queue text, only_lane uuid) returns setof rdq.due
language sql stable
-- The planner inlines this function into the calling query. Each branch reads an index of its own.
as $$
  select d.* from rdq.due d where d.lane_id = only_lane
  union all
  select d.* from rdq.due d
  where only_lane is null and d.queue = _tickets_of.queue collate "C" and d.lane_id is null
  union all
  select d.* from rdq.due d
  where only_lane is null and d.queue = _tickets_of.queue collate "C" and d.lane_id is not null
$$;

-- Counts the tickets of a queue, or of one of its lanes, up to "most".
create or replace function rdq._count_tickets(queue text, only_lane uuid, most integer) returns bigint
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return (select count(*) from (select from rdq._tickets_of(queue, only_lane) limit most) d);
end
$$;

-- Returns a repeatable random sample, of this percentage, of the tickets with has_history in a queue or lane.
create or replace function rdq._some_tickets(queue text, lane_id uuid, percent real) returns setof rdq.due
language sql stable
-- The planner inlines this function into the calling query.
as $$
  select d.*
  from rdq.due d tablesample bernoulli (percent) repeatable (0)
  where d.has_history and d.queue = _some_tickets.queue collate "C" and (_some_tickets.lane_id is null or d.lane_id = _some_tickets.lane_id)
$$;

-- Divides a total between strata of these sizes with max-min fairness, and returns the cap for each: smaller strata get
-- all that they need, and the others share the rest equally. Sizes of 10, 500 and 900 with a total of 100 give 45.
create or replace function rdq._most_share(sizes bigint[], total integer) returns double precision
language plpgsql immutable
-- Not SQL, which would be planned anew for each queue.
as $$
begin
  return (
    select max(s.share)
    from (
      select (total - sum(s.size) over smaller + s.size)::double precision
        / (cardinality(sizes) - count(*) over smaller + 1) as share
      from unnest(sizes) s (size)
      window smaller as (order by s.size rows unbounded preceding)
    ) s
  );
end
$$;

-- Returns the most tasks that the weights of _retry_sample() can add up to in a queue. That is infinity if it may look
-- up only a sample, whose estimate can be too high.
create or replace function rdq._most_retrying(queue text) returns double precision
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return (
    select case
      when count(*) > rdq._most_tickets_read() or count(*) filter (where d.has_history) > rdq._most_tasks_looked_up()
      then 'infinity' else count(*) filter (where d.has_history)::double precision
    end
    from (
      select d.has_history from rdq.due d where d.queue = _most_retrying.queue collate "C" and d.lane_id is null
      union all
      select d.has_history from rdq.due d where d.queue = _most_retrying.queue collate "C" and d.lane_id is not null
      limit rdq._most_tickets_read() + 1
    ) d
  );
end
$$;

-- Returns the most tasks of one handler that may be retrying in a queue. It looks up each, so ask only where
-- _most_retrying() is finite.
create or replace function rdq._most_of_one_handler(queue text) returns bigint
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  name constant text collate "C" := queue;
begin
  return (
    select count(*)
    from (
      select d.task_id from rdq.due d where d.queue = name and d.lane_id is null and d.has_history
      union all
      select d.task_id from rdq.due d where d.queue = name and d.lane_id is not null and d.has_history
    ) d
    group by (select t.handler from rdq.task t where t.id = d.task_id)
    order by 1 desc
    limit 1
  );
end
$$;

-- Returns up to how many tickets of a queue are read without a sample.
create or replace function rdq._most_tickets_read() returns integer
language sql immutable
return 10000;

-- Returns up to how many tickets have their last attempt looked up without a sample.
create or replace function rdq._most_tasks_looked_up() returns integer
language sql immutable
return 5000;

-- Returns up to how many retrying tasks get a fingerprint without a sample.
create or replace function rdq._most_tasks_drawn() returns integer
language sql immutable
return 1000;
