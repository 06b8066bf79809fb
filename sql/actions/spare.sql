-- Spare: no purge or archive by filter takes a letter that an unfinished redrive has yet to send.
--
-- A slow start leaves most of its letters dead for a while, so "redrive these, then purge the rest" would otherwise
-- delete them. Such letters count as 'redriving': in left_out if the redrive was there first, and else in skipped_why.
-- Whoever names a letter by its id means that letter, and gets it. Recovery's runs protect nothing, because a purge or
-- an archive is how a person ends a task's recovery.
--
-- A step cannot see a redrive whose start is not committed. So a start shares an advisory lock until its transaction
-- ends, and a step that finds the lock held takes nothing. Neither waits for the other's transaction. A step whose
-- snapshot is older than a committed start has come first, and the redrive skips what it has taken.

-- Tells whether a run leaves letters to redrives.
create or replace function rdq._spares(run rdq.run) returns boolean
language sql immutable
return run.verb in ('purge', 'archive') and not run.is_listed and not run.filter ? 'task_ids';

-- Returns the ids of the unfinished redrives to which a run leaves their letters.
create or replace function rdq._spared_redrives(run rdq.run) returns uuid[]
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  queue constant text := run.filter ->> 'queue';
begin
  -- Reads the index run_open.
  return array(
    select r.run_id
    from rdq.run r
    where rdq._spares(run) and r.settled_at is null and r.finished_at is null
      and r.verb = 'redrive' and not r.is_recovery
      and (coalesce(r.filter ->> 'queue' = queue, true) or r.to_queue = queue)
  );
end
$$;

-- Returns the letters that some unfinished redrives have yet to send, some perhaps twice.
create or replace function rdq._yet_to_send(redrive_ids uuid[]) returns setof uuid
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  redrive rdq.run;
  own uuid[];
begin
  for redrive in select r.* from unnest(redrive_ids) g (id) join rdq.run r on r.run_id = g.id loop
    own := array(
      -- Reads the index batch_pending. A retrying task that has died meanwhile is not sent.
      select p.task_id from rdq._pending(redrive.run_id) p where p.state <> 'retrying'
      union all
      -- A slow start sends these again when it is resumed (_next_round()). Reads the index dead_by_redrive.
      select d.task_id from rdq.dead d
      where redrive.window_growth is not null and d.redrive_id = redrive.run_id and d.reason <> 'CANCELLED'
    );
    return query select unnest(own);
    continue when not rdq._takes_parked(redrive) or not exists (select from rdq.queue q where rdq._waits_for_dead(q));
    -- The letters that are parked behind those will join the redrive (parked.sql). Reads the index dead_blocking.
    return query
    select x.task_id
    from (
      select h.lane_id, min(h.seq) as seq
      from rdq.dead h
      where h.blocks and (h.task_id in (select unnest(own))) is true
      group by h.lane_id
    ) h
    cross join lateral (
      select x.task_id, x.reason from rdq.dead x where x.lane_id = h.lane_id and x.blocks and x.seq > h.seq offset 0
    ) x
    where x.reason = 'BEHIND';
  end loop;
end
$$;

-- Takes out of a run's pending batches what redrives have yet to send, with the fate 'redriving'.
create or replace function rdq._spare(run rdq.run) returns rdq.run
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  unknown uuid[];
  part record;
begin
  -- The ids of both runs are compared only once, since each may have a million. An empty batch whose batch_id is the id
  -- of the redrive records that.
  with noted as (
    insert into rdq.batch (run_id, batch_id, place, state, fate, size, task_ids)
    select run.run_id, g.id, 0, 'dead', 'redriving', 0, '{}' from unnest(rdq._spared_redrives(run)) g (id)
    on conflict do nothing
    returning batch.batch_id
  )
  select array_agg(n.batch_id) into unknown from noted n;
  if unknown is null then
    return run;
  end if;
  -- Reads the index batch_pending. The subquery with "in" is hashed, once for all batches.
  for part in
    select b.batch_id, b.place, b.state, b.waits_for, s.kept, s.spared
    from rdq.batch b
    cross join lateral (
      select
        array_agg(t.id) filter (where not t.is_spared) as kept, array_agg(t.id) filter (where t.is_spared) as spared
      from (
        select t.id, t.id in (select rdq._yet_to_send(unknown)) as is_spared from unnest(b.task_ids) t (id) offset 0
      ) t
    ) s
    where b.run_id = run.run_id and b.fate is null and s.spared is not null
  loop
    delete from rdq.batch b where b.run_id = run.run_id and b.batch_id = part.batch_id;
    perform rdq._add_batch(run.run_id, part.place, part.state, part.kept, null, part.waits_for);
    run := rdq._with_fate(run, part.state, 'redriving', part.spared);
  end loop;
  return run;
end
$$;

-- Returns the advisory locks that stand for the starts of redrives in some queues, or in all if queues is null. Queues
-- share a few of them, so that a redrive of thousands of queues cannot fill the lock table.
create or replace function rdq._start_locks(queues text[]) returns table (class integer, key integer)
language sql immutable
as $$
  select rdq._queue_lock_class() + 1, k.key
  from (values (64)) n (locks), generate_series(0, n.locks - 1) k (key)
  where queues is null or k.key in (select rdq._queue_lock(q.queue) & (n.locks - 1) from unnest(queues) q (queue))
$$;

-- Shows _may_miss_redrive() that this transaction starts a redrive in some queues.
create or replace function rdq._mark_redrive(queues text[]) returns void
language plpgsql
set lock_timeout = '1s'
as $$
declare
  mark record;
begin
  for mark in select * from rdq._start_locks(queues) loop
    begin
      perform pg_advisory_xact_lock_shared(mark.class, mark.key);
    exception when lock_not_available then
      null;  -- A step has it only for a moment. So a stranger holds it, which stops the steps just as well.
    end;
  end loop;
end
$$;

-- Tells whether another transaction is starting a redrive in one of a run's queues. It keeps no lock.
create or replace function rdq._may_miss_redrive(run rdq.run) returns boolean
language plpgsql
as $$
declare
  is_free boolean;
begin
  select bool_and(pg_try_advisory_xact_lock(l.class, l.key)) into is_free
  from rdq._start_locks(rdq._queues_within(run.filter, run.queues)) l;
  raise no_data_found;  -- only a rollback releases the locks
exception when no_data_found then
  return is_free is false;
end
$$;
