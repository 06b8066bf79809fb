-- Withdraw: a producer takes back the tasks of a dedupe key. To move or replace a task, it then submits another.
--
--   the task                                 is found in       and then
--   waits                                    dedupe, due       is deleted if it has no history, and otherwise cancelled
--   is a letter that its strict lane awaits  dead_blocking     the same, and the lane goes on
--   is any other letter                      no index          a row of rdq.key_end supersedes it, so recovery leaves it
--   runs                                     dedupe, lease     goes on, but takes no new work; once dead, it blocks and recovers no more
--
-- No worker waits for a producer. So nothing of a running task is locked: its row in the audit is what marks it as withdrawn.

create or replace function rdq.withdraw(queue text, dedupe_key text, out withdrawn integer, out running integer)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  name constant text collate "C" := queue;
  key constant text collate "C" := dedupe_key;
  settings rdq.queue;
  tasks record;
begin
  perform rdq._require('producer', name), rdq._commit_together(), rdq._hold_queue(name);
  settings := rdq._queue(name);
  perform rdq._check_withdrawal(settings, key), rdq._await_withdrawals(name, rdq._key_hash(key));
  tasks := rdq._lock_tasks_of_key(name, key);
  withdrawn := cardinality(tasks.tickets) + cardinality(tasks.letters);
  running := cardinality(tasks.running);
  perform rdq._audit_withdrawal(l.task_id, l.life, 'IN_FLIGHT', null)
  from unnest(tasks.leases) l
  where not rdq._is_withdrawn(l.task_id, l.life);
  -- If one of them dies before our commit, a claim must look at its lane again afterwards.
  perform rdq._wake_lanes(array_agg(l.queue), array_agg(l.lane_id)) from unnest(tasks.leases) l
  where l.lane_id is not null and rdq._waits_for_dead(settings)
  having count(*) > 0;
  perform rdq._withdraw(tasks.tickets, tasks.letters) where withdrawn > 0;
  if exists (select from rdq._recover_setting(name)) then
    -- As if a newer task of the key had just run. The letters that this supersedes cannot be counted, so the audit has the call.
    insert into rdq.key_end (queue, at, key_hash, created_at)
    values (name, clock_timestamp(), substr(rdq._key_hash(key), 1, 8), clock_timestamp());
    perform rdq._audit('withdraw', name, filter => rdq._key_filter(key), affected => 0) where withdrawn = 0;
  elsif withdrawn = 0 then
    -- This may repeat a withdrawal that the standby does not have yet.
    perform rdq._await_standby();
  end if;
end
$$;

comment on function rdq.withdraw(text, text) is
'Takes back the tasks that wait under a `dedupe_key`. It works in the caller''s transaction. A task that has never run is deleted. One
with a history becomes a dead letter with the reason `CANCELLED`, for which there is no event. Recovery no longer sends the dead letters
of the key, and their strict lanes go on. To move or replace a task, withdraw it and submit another in the same transaction.

- `withdrawn`: how many tasks it has taken. None of them starts afterwards, unless an operator redrives it.
- `running`: for how many it came too late, because their handlers may be running. Such a task is retried if it fails, but no
  submit joins it any more.

Both are 0 if no task has the key, as after its success. Like an `update`, the call waits for other transactions that have locked
these tasks or withdrawn this key. Above `read committed` it can fail with 40001.

Errors: RD001, RD002, RD007, RD010 (the queue is being dropped, or `rdq-runner cluster drain` is moving its tasks).';

-- Refuses a key that no task can have (RD002), and a withdrawal that could miss a task on its way to this node (RD010).
create or replace function rdq._check_withdrawal(settings rdq.queue, dedupe_key text) returns void
language plpgsql stable
as $$
begin
  if dedupe_key is null or dedupe_key = '' then
    raise sqlstate 'RD002' using
      message = format('dedupe_key is %s', case when dedupe_key is null then 'null' else 'empty' end),
      hint = 'Give the dedupe_key with which the task was submitted.';
  elsif rdq._drain_of(settings.pause_reason) is not null then
    raise sqlstate 'RD010' using
      message = format('the tasks of queue "%s" are being moved to another node; nothing was withdrawn', settings.queue),
      hint = 'Try again when the drain has finished. Until then, a task may be on either node, and none of them starts.';
  end if;
end
$$;

-- Lets one transaction at a time withdraw a key. So of two that replace a task, the second takes back what the first has submitted.
create or replace function rdq._await_withdrawals(queue text, key_hash bytea) returns void
language plpgsql
-- Runs with the settings of withdraw().
as $$
declare
  nobody constant uuid := gen_random_uuid();
begin
  -- The key may have no row to lock. But a unique index makes the next insert wait for this transaction, even if the row is deleted at
  -- once. An advisory lock would take shared memory for each key. The hash is too short to be a holder's, so no submit waits.
  insert into rdq.dedupe (queue, key_hash, task_id) values (queue, substr(key_hash, 1, 16), nobody);
  delete from rdq.dedupe d where d.task_id = nobody;
end
$$;

-- Returns the live tasks with a dedupe key, and its letters that block a strict lane.
create or replace function rdq._tasks_of_key(queue text, dedupe_key text)
returns table (task_id uuid, is_waiting boolean, is_blocking boolean, lease rdq.lease)
language sql stable
-- Inlined. Reads the holders of the key, and all letters of the queue in dead_blocking, because no index has their keys.
as $$
  select h.task_id, (select true from rdq.due d where d.task_id = h.task_id), null::boolean, (select l from rdq.lease l where l.task_id = h.task_id)
  from rdq._holders(queue, rdq._key_hash(dedupe_key)) h
  union all
  select x.task_id, false, true, null
  from rdq.dead x
  where x.blocks
    and x.lane_id between rpad(rdq._lane_prefix(_tasks_of_key.queue), 32, '0')::uuid and rpad(rdq._lane_prefix(_tasks_of_key.queue), 32, 'f')::uuid
    and (select (t.queue, t.dedupe_key) = (_tasks_of_key.queue, _tasks_of_key.dedupe_key) from rdq.task t where t.id = x.task_id)
$$;

-- Locks and returns the tickets that a withdrawal takes. Also returns the leases of the key, and the tasks whose handlers may
-- be running.
create or replace function rdq._lock_tasks_of_key(
  queue text, dedupe_key text, out tickets rdq.due[], out letters rdq.dead[], out leases rdq.lease[], out running uuid[]
)
language plpgsql
-- Runs with the settings of withdraw().
as $$
declare
  name constant text collate "C" := queue;
  key constant text collate "C" := dedupe_key;
  waiting uuid[];
  blocking uuid[];
begin
  -- A ticket may have moved by the time its lock is free. Each round therefore looks at all places in one snapshot.
  loop
    select
      coalesce(array_agg(k.task_id) filter (where k.is_waiting), '{}'), coalesce(array_agg(k.task_id) filter (where k.is_blocking), '{}'),
      array_agg(k.lease) filter (where (k.lease).task_id is not null),
      -- The handler of an attempt that was cancelled or has timed out may run on. Reads stopping_by_lane.
      array(
        select s.task_id
        from rdq.stopping s
        where s.queue = name and s.expires_at > clock_timestamp() and (select t.dedupe_key = key from rdq.task t where t.id = s.task_id)
      )
    into waiting, blocking, leases, running
    from rdq._tasks_of_key(name, key) k;
    tickets := array(select d from rdq.due d where d.task_id = any (waiting) and (d.queue = name) is true order by d.task_id for update);
    letters := array(
      select x from rdq.dead x where x.task_id = any (blocking) and (x.queue = name and x.blocks) is true order by x.task_id for update
    );
    exit when cardinality(tickets) = cardinality(waiting) and cardinality(letters) = cardinality(blocking);
  end loop;
  running := array(select unnest(running) union select l.task_id from unnest(leases) l);
end
$$;

-- Deletes or cancels tasks whose tickets the caller has locked, and records that.
create or replace function rdq._withdraw(tickets rdq.due[], letters rdq.dead[]) returns void
language plpgsql
-- Runs with the settings of withdraw().
as $$
declare
  task record;
  unrun uuid[] := '{}';
  deaths rdq.dead[];
begin
  for task in
    select t.*, t.life > 0 or exists (select from rdq.attempt a where a.task_id = t.task_id)
      -- A run counts on the outcome of what it has sent.
      or exists (select from rdq.redriven r where r.task_id = t.task_id) as has_history
    from (
      select d.task_id, d.queue, d.life, 'PENDING' as status from unnest(tickets) d
      union all select x.task_id, x.queue, x.life, 'DEAD' from unnest(letters) x
    ) t
  loop
    perform rdq._audit_withdrawal(task.task_id, task.life, task.status, case when task.has_history then 'DEAD' end);
    if not task.has_history then
      unrun := unrun || task.task_id;
    elsif task.status = 'PENDING' then
      deaths := deaths || jsonb_populate_record(rdq._new_death(task.task_id, task.queue, task.life, 'CANCELLED'), '{"blocks": false}');
    end if;
  end loop;
  delete from rdq.due d where d.task_id = any (array(select t.task_id from unnest(tickets) t));
  if unrun <> '{}' then
    -- As if they had never been submitted. Only an import can have given one of them a row in rdq.edited.
    perform rdq._free_keys(unrun);
    delete from rdq.dead x where x.task_id = any (unrun);
    delete from rdq.edited e where e.task_id = any (unrun);
    delete from rdq.task t where t.id = any (unrun);
  end if;
  perform rdq._cancel_letters(letters) where letters <> '{}';
  if deaths is not null then
    perform rdq._bury_waiting(deaths);
    -- A letter that had waited for an extra attempt is back as it was if _return() would have had to wait.
    perform rdq._cancel_letters(array_agg(x))
    from rdq.dead x
    where x.task_id = any (array(select d.task_id from unnest(deaths) d)) and (x.reason <> 'CANCELLED') is true
    having count(*) > 0;
  end if;
  perform rdq._go_on_without(d.queue, d.lane_id, min(d.seq)) from unnest(tickets) d where d.lane_id is not null group by d.queue, d.lane_id;
end
$$;

-- Makes withdrawn dead letters CANCELLED, unless they were deleted, and lets their lanes go on. The caller has locked them.
create or replace function rdq._cancel_letters(letters rdq.dead[]) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
begin
  -- They have died before, so this is neither counted nor announced. The new time keeps them from a redrive that began earlier.
  update rdq.dead x
  set reason = 'CANCELLED', dead_at = clock_timestamp(), blocks = case when x.lane_id is not null then false end
  where x.task_id = any (array(select l.task_id from unnest(letters) l));
  perform rdq._go_on_without(l.queue, l.lane_id, min(l.seq) filter (where l.reason <> 'BEHIND'))
  from unnest(letters) l
  where l.blocks
  group by l.queue, l.lane_id;
end
$$;

-- Lets those lanes go on whose dead head was withdrawn while it ran, and tells whether there was one. It waits for no lock.
create or replace function rdq._cancel_withdrawn_heads(queue text, lane_ids uuid[]) returns boolean
language plpgsql
-- Runs with the settings of claim(). Reads dead_blocking.
as $$
declare
  head rdq.dead;
  has_cancelled boolean := false;
begin
  for head in
    select h.*
    from unnest(lane_ids) l (id)
    cross join lateral (select x.* from rdq.dead x where x.lane_id = l.id and x.blocks order by x.seq limit 1) h
    where case when exists (select from rdq._withdrawals(h.task_id)) then rdq._is_withdrawn(h.task_id, h.life) end
  loop
    perform from rdq.dead x where x.task_id = head.task_id and (x.blocks and x.life = head.life) is true for update skip locked;
    if found and rdq._lock_parked(head.lane_id) then
      perform rdq._cancel_letters(array[head]);
      has_cancelled := true;
    else
      perform rdq._give_turns(array[queue], array[head.lane_id], array[clock_timestamp() + rdq._locked_delay()]);
    end if;
  end loop;
  return has_cancelled;
end
$$;

-- Lets a lane go on after its task at seq was withdrawn. seq is null if that task was parked itself, and so held up no other.
create or replace function rdq._go_on_without(queue text, lane_id uuid, seq bigint) returns void
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- The first letter at which the lane will stop. Live tasks may come before it.
  head constant rdq.dead := (
    select x from rdq.dead x
    where x.lane_id = _go_on_without.lane_id and x.blocks and rdq._waits_for_dead(rdq._queue(_go_on_without.queue))
    order by x.seq limit 1
  );
  parked rdq._ticket[];
begin
  -- Parked letters wait for their head to be sent, which will never happen now. So they wait again with the budgets that they had, up to
  -- the first letter that has died for another reason. Reads dead_blocking.
  if head.reason = 'BEHIND' and head.seq > _go_on_without.seq then
    with taken as (
      delete from rdq.dead x
      where x.task_id = any (array(
        select p.task_id
        from rdq.dead p
        where p.lane_id = head.lane_id and p.blocks and p.seq <= coalesce((
          select o.seq - 1 from rdq.dead o where o.lane_id = head.lane_id and o.blocks and o.reason <> 'BEHIND' order by o.seq limit 1
        ), p.seq)
        order by p.seq
        for update
      ))
      returning x.*
    )
    select array_agg(rdq._new_ticket(x.task_id, x.queue, clock_timestamp(), x.life, rdq._deadline(x.life, t.give_up_at, a.last), x.lane_id, x.seq))
    into parked
    from taken x
    cross join lateral (select t.give_up_at from rdq.task t where t.id = x.task_id limit 1) t
    left join lateral (select a as last from rdq.attempt a where a.task_id = x.task_id order by a.attempt_no desc limit 1) a on true;
    perform rdq._give_keys(array(select p.task_id from unnest(parked) p)), rdq._schedule(parked) where parked is not null;
  end if;
  perform rdq._wake_lanes(array[queue], array[lane_id]);
end
$$;

-- Locks the parked letters of a lane without waiting, and tells whether it has got all. If so, _go_on_without() will not wait
-- either.
create or replace function rdq._lock_parked(lane_id uuid) returns boolean
language plpgsql
-- Runs with the settings of its callers. Reads dead_blocking.
as $$
declare
  parked constant uuid[] := array(select x.task_id from rdq.dead x where x.lane_id = _lock_parked.lane_id and x.blocks and x.reason = 'BEHIND');
begin
  return cardinality(parked) = cardinality(array(select x.task_id from rdq.dead x where x.task_id = any (parked) for update skip locked));
end
$$;

-- Records the withdrawal of a task, which _is_withdrawn() reads. new_status is null if the task is deleted, or goes on running.
create or replace function rdq._audit_withdrawal(task_id uuid, life integer, status text, new_status text) returns void
language plpgsql
-- Runs with the settings of withdraw().
as $$
begin
  perform rdq._audit(
    'withdraw', t.queue, t.id, filter => rdq._key_filter(t.dedupe_key), affected => (status <> 'IN_FLIGHT')::integer,
    before => jsonb_build_object('handler', t.handler, 'status', status, 'redrive_count', life),
    after => case when new_status is not null then jsonb_build_object('status', new_status, 'dead_reason', 'CANCELLED') end
  )
  from rdq.task t
  where t.id = task_id;
end
$$;

-- Returns how the audit names a dedupe key.
create or replace function rdq._key_filter(dedupe_key text) returns jsonb
language sql stable
return jsonb_build_object('dedupe_key', rdq._clip_message(dedupe_key));

-- Returns the rows of the audit that record the withdrawal of a task with this id.
create or replace function rdq._withdrawals(task_id uuid) returns setof rdq.audit
language sql stable
-- Inlined. Reads audit_by_task.
as $$
  select a.* from rdq.audit a where a.task_id = _withdrawals.task_id and (a.action = 'withdraw') is true
$$;

-- Tells whether a task was withdrawn in this life. It may be live still, if it was running then. A null life is that of its
-- lease; if that has just ended, any life counts, because a task too many is better than a lost replacement.
create or replace function rdq._is_withdrawn(task_id uuid, life integer) returns boolean
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  return exists (
    select
    from rdq._withdrawals(task_id) w
    -- A redrive overrules a withdrawal, and the id of a deleted task may be used again.
    where (w.before -> 'redrive_count' = to_jsonb(coalesce(life, (select l.life from rdq.lease l where l.task_id = w.task_id)))) is not false
      and (select t.created_at < w.at from rdq.task t where t.id = w.task_id)
  );
end
$$;
