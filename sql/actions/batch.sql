-- Batches: the list of tasks that a run (a bulk operation) has to handle. Each row of rdq.batch holds an array of about
-- a thousand task ids. With a row for each task, every task would cost three writes.
--
--   place     the sort key of a batch; a run takes the lowest first
--   state     the state in which its tasks were selected, such as 'dead'. 'parked' and 'again' mark tasks that were
--             added later (parked.sql, and _next_round() in window.sql)
--   fate      'done', or why its tasks were skipped. While it is null, the batch is pending
--             (spare.sql also keeps an empty batch for each redrive that a purge or an archive has heeded)
--   put off   still pending, but set aside until its lane or queue can take tasks; waits_for has the reason
--
-- The start of a run stores the ids of all selected tasks. A step deletes the first pending batches, and writes their
-- ids back into new ones: with a fate, as still pending, or as put off. Only a transaction that has locked the row in
-- rdq.run changes the batches of that run.

-- Stores task ids as a batch of a run, with the sort key place. 2,000 ids or more are split into batches of a thousand,
-- at place, place + 1 and so on. An empty or null array stores nothing.
create or replace function rdq._add_batch(
  run_id uuid, place bigint, state text, task_ids uuid[],
  fate text default null, waits_for text default null, queue text default null, lane_id uuid default null
) returns void
language plpgsql
as $$
begin
  insert into rdq.batch (run_id, batch_id, place, state, fate, waits_for, queue, lane_id, size, task_ids)
  select run_id, rdq.uuid_v7(), place + s.first / 1000, state, fate, waits_for, queue, lane_id, cardinality(p.ids), p.ids
  from generate_series(1, cardinality(task_ids), case when cardinality(task_ids) < 2000 then 2000 else 1000 end) s (first)
  cross join lateral (select case when cardinality(task_ids) < 2000 then task_ids else task_ids[s.first : s.first + 999] end as ids offset 0) p;
end
$$;

-- Deletes a run's next pending batches, as long as they have the same state and until they add up to "enough" ids.
-- Returns the ids in order, or null if no batch is pending. Skips batches that were put off for a lane or queue whose
-- id is in closed; a queue's id there is _lane_id(queue, '').
create or replace function rdq._take_batches(
  run_id uuid, closed uuid[], enough bigint, out state text, out first_place bigint, out last_place bigint, out task_ids uuid[]
)
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  batch record;
  taken uuid[];
  size integer := 0;
begin
  -- Reads the index batch_pending.
  for batch in
    select b.batch_id, b.place, b.state, b.size
    from rdq.batch b
    where b.run_id = _take_batches.run_id and b.fate is null
      and (b.queue is null or coalesce(b.lane_id, rdq._lane_id(b.queue, '')) not in (select unnest(closed)))
    order by b.place, b.batch_id
  loop
    exit when batch.state <> state or size > 0 and size + batch.size >= enough + 1000;
    state := batch.state;
    first_place := coalesce(first_place, batch.place);
    last_place := batch.place;
    taken := taken || batch.batch_id;
    size := size + batch.size;
    exit when size >= enough;
  end loop;
  for batch in select t.id from unnest(taken) t (id) loop
    delete from rdq.batch b
    where b.run_id = _take_batches.run_id and b.batch_id = batch.id
    returning _take_batches.task_ids || b.task_ids into task_ids;
  end loop;
end
$$;

-- Tells whether a run has tasks that it has not handled yet.
create or replace function rdq._has_pending(run_id uuid) returns boolean
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return exists (select from rdq.batch b where b.run_id = _has_pending.run_id and b.fate is null);
end
$$;

-- Returns the tasks that a run has not handled yet, each with the state in which it was selected.
create or replace function rdq._pending(run_id uuid) returns table (task_id uuid, state text)
language sql stable
-- The planner inlines this function into the calling query.
as $$
  select unnest(b.task_ids), b.state from rdq.batch b where b.run_id = _pending.run_id and b.fate is null
$$;

-- Takes the given tasks out of a run's pending batches, and stores them in a new batch that sorts before all others.
create or replace function rdq._move_to_front(run_id uuid, state text, task_ids uuid[]) returns void
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  batch rdq.batch;
begin
  for batch in
    delete from rdq.batch b
    where b.run_id = _move_to_front.run_id and b.fate is null
      and exists (select from unnest(b.task_ids) t (id) where (t.id in (select unnest(_move_to_front.task_ids))) is true)
    returning b.*
  loop
    perform rdq._add_batch(
      run_id, batch.place, batch.state, array(select t.id from unnest(batch.task_ids) t (id) where t.id not in (select unnest(task_ids))),
      null, batch.waits_for, batch.queue, batch.lane_id
    );
  end loop;
  perform rdq._add_batch(run_id, rdq._end_place(run_id, at_front => true), state, task_ids);
end
$$;

-- Returns a value for batch.place that sorts before (at_front) or after all pending batches of a run.
create or replace function rdq._end_place(run_id uuid, at_front boolean) returns bigint
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- The gap of a million is for _add_batch(), which numbers the batches of a long list upwards from this place.
  return (
    select case when at_front then coalesce(min(b.place), 0) - 1000000 else coalesce(max(b.place), 0) + 1 end
    from rdq.batch b
    where b.run_id = _end_place.run_id and b.fate is null
  );
end
$$;

-- Retention of runs. Deletes the per-task edits (rdq.run_edit) of finished runs. For one run that settled over thirty
-- days ago, it also deletes the batches and then the patch. The row in rdq.run stays, with its counts.
create or replace function rdq._forget_runs(max_rows integer) returns void
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- The run that settled longest ago and still has its batches. Reads the index run_remembered.
  old constant uuid := (
    select r.run_id
    from rdq.run r
    where r.settled_at < rdq._now() - interval '30 days' and r.settled_at is not null and r.forgotten_at is null
    order by r.settled_at
    limit 1
    for update skip locked
  );
begin
  if (select e.run_id from rdq.run_edit e order by e.run_id limit 1) is not null then
    -- An edit may be a whole payload, so it is deleted as soon as its run has finished. "hop" is a loose index scan,
    -- which finds each distinct run_id in run_edit_pkey.
    delete from rdq.run_edit e
    where e.ctid = any (array(
      with recursive hop (run_id) as (
        (select o.run_id from rdq.run_edit o order by o.run_id limit 1)
        union all
        select (select o.run_id from rdq.run_edit o where o.run_id > h.run_id order by o.run_id limit 1) from hop h where h.run_id is not null
      )
      select o.ctid
      from hop h
      cross join lateral (select o.ctid from rdq.run_edit o where o.run_id = h.run_id for update skip locked) o
      where (select r.finished_at from rdq.run r where r.run_id = h.run_id) is not null
      limit max_rows
    ));
  end if;
  if old is null then
    return;
  end if;
  delete from rdq.batch b where b.run_id = old and b.batch_id = any (array(select o.batch_id from rdq.batch o where o.run_id = old limit max_rows));
  update rdq.run r set forgotten_at = clock_timestamp(), patch = null where r.run_id = old and not found;
end
$$;
