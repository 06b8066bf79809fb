-- Purge: deletes a task that has ended. Retention does that too, and a withdrawal deletes a task that has no history.
--
-- Every deletion is counted in the audit, under its queue. A purge first locks the task's row in rdq.dead, or its
-- SUCCEEDED attempt, and then deletes. So if two purges, or a purge and a redrive, meet, one of them wins. A purge that
-- loses is told that the task is PENDING (RD004), and a redrive that it does not exist (RD003).

create or replace function rdq.purge(task_id uuid, reason text default null) returns void
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
declare
  task constant rdq.task := rdq._task(purge.task_id, 'operator');
  state text;
begin
  perform rdq._restore(array[task.id])
  where rdq._lock_ticket('rdq.archived', (select a.ctid from rdq.archived a where a.task_id = task.id), task.id);
  perform rdq._recall(array[task.id]);
  -- Wait for the lock here: _purge_tasks() would skip a locked row, and the caller has asked for this very task.
  state := case
    when rdq._lock_ticket('rdq.dead', (select d.ctid from rdq.dead d where d.task_id = task.id), task.id) then 'dead'
    when rdq._lock_ticket('rdq.attempt', (
      select a.ctid from rdq.attempt a where a.task_id = task.id and (a.outcome = 'SUCCEEDED') is true limit 1
    ), task.id) then 'succeeded'
  end;
  if state is null or rdq._act_on_one('purge', state, task.id, reason, jsonb_strip_nulls(jsonb_build_object(
    'handler', task.handler, 'created_at', task.created_at, 'status', upper(state),
    'dead_reason', (select d.reason from rdq.dead d where d.task_id = task.id)
  ))) <> 'done' then
    perform rdq._refuse_state(task.id, 'Only a task that is DEAD or SUCCEEDED can be purged. Cancel a live one first, with rdq.cancel.');
  end if;
end
$$;

comment on function rdq.purge(uuid, text) is
'Deletes a task with its payload and its history. It must be `DEAD`, archived or not, or `SUCCEEDED`. The audit keeps its
id, handler and status, and who has edited it, when and why, but not the payloads and headers of those edits.
Errors: RD003, RD004, RD007, RD010.';

-- Deletes those of the tasks that have ended, or only those that died until died_until, and returns them. Stops at
-- the time until, and skips tasks that another transaction has locked. Every task with a history is deleted here.
--
-- A caller that has locked the successes of all the tasks gives their queue as succeeded_in. That spares the search for
-- the state of each.
create or replace function rdq._purge_tasks(
  task_ids uuid[], died_until timestamptz default null, until timestamptz default null, succeeded_in text default null
) returns table (task_id uuid, queue text, status text, dead_reason text)
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- A time limit, which a tick sets if the application's triggers or foreign keys can make each deletion slow. It is
  -- extended by a millisecond for each task, and the batches then start at one task and double.
  slow_at constant timestamptz := to_timestamp(nullif(current_setting('rdq.slow_at', true), '')::float8);
  step integer := case when slow_at is null then 500 else 1 end;
  place integer := 1;
  -- Sorted, because all functions that lock many dead letters do so in the order of their ids, to avoid deadlocks.
  -- Successes that the caller has locked need no order.
  ids constant uuid[] := case
    when succeeded_in is null then array(select distinct t.id from unnest(task_ids) t (id) order by t.id) else task_ids
  end;
  batch uuid[];
  dead uuid[];
  succeeded uuid[];
  stacks text[];
begin
  while place <= cardinality(ids) loop
    exit when place > 1 and clock_timestamp() > least(until, slow_at + place * interval '1 ms');
    batch := ids[place : place + step - 1];
    place := place + step;
    step := least(2 * step, 500);

    -- 1. Lock the letters and the successes.
    if succeeded_in is not null then
      succeeded := batch;
    else
      -- Archived letters are moved back to rdq.dead, to be deleted there. Not with died_until, as in a bulk purge,
      -- which spares a letter that was archived after it was chosen.
      perform from rdq._restore(batch) where died_until is null;
      dead := array(
        select d.task_id
        from unnest(batch) t (id)
        cross join lateral (
          select d.task_id
          from rdq.dead d
          where d.task_id = t.id and (died_until is null or d.dead_at <= died_until)
          limit 1
          for update skip locked
        ) d
      );
      succeeded := array(
        select a.task_id
        from unnest(batch) t (id)
        cross join lateral (
          select a.task_id
          from rdq.attempt a
          where a.task_id = t.id and a.outcome = 'SUCCEEDED' and died_until is null
          order by a.attempt_no desc
          limit 1
          for update skip locked
        ) a
      );
    end if;
    succeeded := rdq._without_tickets(succeeded);

    -- 2. Delete the tickets, and add the tasks to the result.
    if dead <> '{}' then
      perform rdq._wake_lanes(array_agg(d.queue), array_agg(d.lane_id))
      from rdq.dead d
      where d.task_id = any (dead) and coalesce(d.blocks, false)
      having count(*) > 0;
      perform rdq._send_held_events(dead);
      return query
      delete from rdq.dead d where d.task_id = any (dead) returning d.task_id, d.queue, 'DEAD', d.reason;
    end if;
    return query
    select s.id, coalesce(succeeded_in, (
      -- "is true" rules out attempt_by_success, which a plan from when the table was small would read for each task.
      select a.queue from rdq.attempt a where a.task_id = s.id and (a.outcome = 'SUCCEEDED') is true limit 1
    ) collate "default"), 'SUCCEEDED', null::text
    from unnest(succeeded) s (id);

    -- 3. Delete the tasks.
    stacks := stacks || rdq._delete_tasks(dead || succeeded, is_bulk => true);
    perform rdq._forget_patches(dead || succeeded) where rdq._may_be_audited(batch);
  end loop;
  if stacks is not null then
    perform rdq._collect_stacks(stacks);
  end if;
end
$$;

-- Returns those of the tasks that have no ticket. If a task was deleted by hand and submitted again, its id has an old
-- success and a new ticket.
create or replace function rdq._without_tickets(task_ids uuid[]) returns uuid[]
language plpgsql stable
-- Runs with the settings of _purge_tasks().
as $$
declare
  -- One statement, so that its snapshot has a ticket that is moving in one of the tables. Reads their primary keys.
  -- Without the test of life, a plan from when a table was empty would read all of another index that has task_id.
  ticketed constant uuid[] := array(
    select d.task_id from rdq.due d where d.task_id = any (task_ids)
    union all
    select l.task_id from rdq.lease l where l.task_id = any (task_ids)
    union all
    select d.task_id from rdq.dead d where d.task_id = any (task_ids) and d.life >= 0
    union all
    select a.task_id from rdq.archived a where a.task_id = any (task_ids) and a.life >= 0
  );
  task_id uuid;
begin
  foreach task_id in array ticketed loop
    task_ids := array_remove(task_ids, task_id);
  end loop;
  return task_ids;
end
$$;

-- Removes the patch of each redrive that has edited one of these deleted tasks, and has ended. The audit still has the
-- edits of its other tasks. A run that is locked keeps its patch until _forget_runs() comes to it.
create or replace function rdq._forget_patches(task_ids uuid[]) returns void
language plpgsql
-- Runs with the settings of _purge_tasks().
as $$
declare
  runs constant uuid[] := array(
    select (a.filter ->> 'redrive_id')::uuid from rdq.audit a where a.task_id = any (task_ids) and a.action = 'redrive'
  );
begin
  update rdq.run r
  set patch = null
  where r.run_id = any (array(
    select o.run_id from rdq.run o
    where o.run_id = any (runs) and o.patch is not null and o.state in ('DONE', 'CANCELLED')
    for update skip locked
  ));
end
$$;
