-- Parked letters: when the head of a strict (FIFO) lane is redriven, the letters that were parked behind it follow.
--
--   head     the first task of a strict lane
--   parked   dead with the reason BEHIND, only because the head has died
--
-- Parked letters join the run that has sent the letter before them, even if they were parked after its start. So its
-- pace, window, cancel and revert apply to them, but its edit, to_queue and to_handler do not. A claim parks tasks only
-- while it has locked the head, so the transaction that redrives the head sees all letters that were parked behind it.

-- Tells whether parked letters follow the heads that this run sends. They do not if the run edits or moves a list of
-- ids, because its caller may want to change the parked letters too.
create or replace function rdq._takes_parked(run rdq.run) returns boolean
language sql immutable
return not (run.is_listed and num_nonnulls(run.edit, run.to_queue, run.to_handler) > 0);

-- Adds to a run the letters that are parked behind the tasks that it has just sent. In each lane it stops at the first
-- letter that died for a reason other than BEHIND, or that has expired.
create or replace function rdq._with_parked(run rdq.run, sent uuid[]) returns rdq.run
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- For each lane of the sent tasks: its first blocking dead letter, if that is a parked one. Reads the index
  -- dead_blocking.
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
  -- "taken" has the letters not to add: those that an unfinished run has pending and would not leave to a redrive, and
  -- those that this run has skipped.
  with taken as materialized (
    select unnest(b.task_ids) as task_id, b.state = 'parked' or b.run_id = run.run_id and run.done > cardinality(sent) as is_known
    from rdq.run r
    join rdq.batch b on b.run_id = r.run_id and (b.fate is null or b.run_id = run.run_id and b.fate not in ('done', 'changed'))
    where r.settled_at is null and r.finished_at is null and 'dead' = any (r.states) and not rdq._spares(r)
      and (r.filter ->> 'queue' not in (select h.queue from unnest(heads) h)) is not true
  ),
  blocking as materialized (
    -- Read the letters of a lane only if its first one is not known to a run yet (is_known). Otherwise every step would
    -- read the whole lane again.
    select x.*
    from unnest(heads) h
    cross join lateral (
      select x.task_id, x.lane_id, x.seq, x.redrive_id, x.reason
      from rdq.dead x
      where x.lane_id = h.lane_id and x.blocks
      offset 0
    ) x
    where (h.task_id in (select o.task_id from unnest(heads) o except select t.task_id from taken t where t.is_known)) is true
  ),
  letter as materialized (
    select b.*, bool_and(b.reason = 'BEHIND' and b.task_id not in (
      select rdq._expired_among(array(select o.task_id from blocking o), clock_timestamp())
      where not run.filter ? 'expired'
    )) over (partition by b.lane_id order by b.seq) as follows
    from blocking b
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

-- Starts a run for the letters that are parked behind head, which rdq.redrive has just redriven by itself.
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
  perform rdq._mark_redrive(array[head.queue]) where run.matched > 0;
  -- Store the run, but leave even its first step to rdq.tick: the caller may be about to redrive these letters one by
  -- one.
  perform rdq._store_run(run), rdq._audit_run(run, 'start', reason, run.matched, filter => run.filter) where run.matched > 0;
end
$$;
