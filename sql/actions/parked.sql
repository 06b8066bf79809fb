-- Parked letters follow their redriven head, whenever they were parked.
--
-- They join the run that has sent the letter before them, so its pace, window, cancel and revert apply to them. Its edit and its
-- target do not. A claim parks only while it has locked the head, so whoever has sent the head sees all that was parked behind it.

-- False if a run changes letters by their ids: its caller may change the next ones too.
create or replace function rdq._takes_parked(run rdq.run) returns boolean
language sql immutable
return not (run.is_listed and num_nonnulls(run.edit, run.to_queue, run.to_handler) > 0);

-- Adds to a run the letters that are parked behind tasks that it has just sent, up to the first that died for another reason.
create or replace function rdq._with_parked(run rdq.run, sent uuid[]) returns rdq.run
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- The parked letters at which the lanes of these tasks would stop next. Reads dead_blocking.
  heads constant rdq.dead[] := array(
    select h::rdq.dead
    from (select d.lane_id, min(d.seq) as seq from rdq.due d where d.task_id = any (sent) group by 1) s
    cross join lateral (select x.* from rdq.dead x where x.lane_id = s.lane_id and x.blocks order by x.seq limit 1) h
    where h.reason = 'BEHIND' and h.seq > s.seq
  );
  parked uuid[];
  again uuid[];
begin
  if heads = '{}' or not rdq._takes_parked(run) then
    return run;
  end if;
  -- What a run has yet to get to is left to it, and what this one has skipped stays dead.
  with taken as materialized (
    select unnest(b.task_ids) as task_id, b.state = 'parked' or b.run_id = run.run_id and run.done > cardinality(sent) as is_known
    from rdq.run r
    join rdq.batch b on b.run_id = r.run_id and (b.fate is null or b.run_id = run.run_id and b.fate not in ('done', 'changed'))
    where r.settled_at is null and r.finished_at is null and 'dead' = any (r.states)
      and (r.filter ->> 'queue' not in (select h.queue from unnest(heads) h)) is not true
  ),
  letter as materialized (
    -- A lane is not read again while its run has not reached the last letter that it knows.
    select x.*
    from unnest(heads) h
    cross join lateral (
      select x.task_id, x.seq, x.redrive_id, bool_and(x.reason = 'BEHIND') over (order by x.seq) as follows
      from rdq.dead x
      where x.lane_id = h.lane_id and x.blocks
    ) x
    where (h.task_id in (select o.task_id from unnest(heads) o except select t.task_id from taken t where t.is_known)) is true
  )
  select
    array_agg(l.task_id order by l.seq) filter (where l.redrive_id is distinct from run.run_id),
    array_agg(l.task_id order by l.seq) filter (where l.redrive_id = run.run_id)
  into parked, again
  from letter l
  where l.follows and (l.task_id in (select o.task_id from letter o except select t.task_id from taken t)) is true;
  perform rdq._add_batch(run.run_id, rdq._end_place(run.run_id, at_front => true), 'again', again);
  perform rdq._add_batch(run.run_id, rdq._end_place(run.run_id, at_front => false), 'parked', parked);
  run.matched := run.matched + coalesce(cardinality(parked), 0);
  run.state_code := case when parked || again is null then run.state_code end;
  return run;
end
$$;

-- Starts a run for what is parked behind a task that was redriven without one.
create or replace function rdq._start_parked(head rdq.task, reason text) returns void
language plpgsql
as $$
declare
  run rdq.run := rdq._new_run('redrive', reason, jsonb_build_object('queue', head.queue, 'lane', head.lane, 'dead_reason', 'BEHIND'));
begin
  run.run_id := rdq.uuid_v7();
  run.states := '{dead}';
  run.queues := array[rdq._like(head.queue)];
  run := rdq._with_parked(run, array[head.id]);
  -- Ticks do all its steps, because the caller may be about to redrive these letters one by one.
  perform rdq._store_run(run), rdq._audit_run(run, 'start', reason, run.matched, filter => run.filter) where run.matched > 0;
end
$$;
