-- Join: a submit whose dedupe key is held returns the holder, and that task does the work of both. A holder that cannot
-- do so, because it has another handler or starts too late, is passed over (dedupe.sql).
--
-- So the holder must not start before the joiner has committed, or it would miss what the joiner has written. The joiner
-- locks the holder's ticket "for key share". Claims skip a locked ticket, and any number of joiners share the lock.
--
-- A holder that cannot be locked at once may be reading its data already, and one with a checkpoint has read some of it
-- for good. Both count as running. The queue's dedupe_while says what happens then:
--
--   live      the submit joins it all the same. Producers that find nothing to join compete for one row, and so get one task.
--   waiting   the submit stores another task, under a row of its own. So it waits for nobody.

-- Returns for each task of one queue the id of the task that it joins, otherwise its own id. Takes the keys that are free, and
-- returns the ids for which it did.
create or replace function rdq._join_by_key(
  tasks rdq._submission[],
  errors jsonb[],
  out ids uuid[],
  out taken_keys uuid[]
)
language plpgsql
as $$
declare
  is_serializable constant boolean := rdq._is_serializable();
  known constant uuid[] := case when is_serializable then rdq._probe_ids(tasks) end;
  only_waiting constant boolean := rdq._dedupes_waiting(array[tasks[1].queue]) <> '{}';
  is_strict constant boolean := (rdq._queue(tasks[1].queue)).lane_order = 'strict';
  keyed record;
  moment constant timestamptz := clock_timestamp();
  holder uuid;
  -- The latest task of this call that has joined or taken a key, and its holder. That may have no ticket yet.
  last_hash bytea;
  last_handler text collate "C";
  last_start_at timestamptz;
  last_holder uuid;
begin
  perform set_config('rdq.has_submitted_keys', 'on', true);  -- for _admit_batch()
  ids := array(select t.id from unnest(tasks) t);
  -- In the order of the hashes, so that two bulk submits with the same keys wait for each other and do not deadlock.
  for keyed in
    select
      t.id, t.queue, h.key_hash, t.handler, greatest(t.run_at, moment) as start_at, t.ordinality,
      is_strict and t.lane is not null as in_order,
      t.error is not null and (select f.error_class from rdq._read_failure(t.error, t.queue) f) = 'PERMANENT' as dies_at_once
    from unnest(errors, tasks) with ordinality as t (error)
    cross join lateral (select rdq._key_hash(t.dedupe_key) as key_hash) h
    where t.dedupe_key is not null
      and case when is_serializable then t.id <> all (known) else (select k.id from rdq.task k where k.id = t.id) is null end
      -- A join would drop the failure, and nobody would learn that the work may have been done.
      and (t.error is null or not rdq._awaits_a_person(t.error, t.queue, t.handler, t.max_attempts))
      and t.error ->> 'type' is distinct from rdq._cancelled_call_type()
    order by h.key_hash, case when not is_strict then t.handler end, t.ordinality
  loop
    if keyed.key_hash = last_hash and keyed.handler = last_handler and keyed.start_at >= last_start_at then
      ids[keyed.ordinality] := last_holder;
      continue;
    end if;
    holder := rdq._join_or_take(
      keyed.queue, keyed.key_hash,
      -- In a strict lane, "on, off, on" must end with "on". Without a handler, nothing is joined.
      handler => case
        when not keyed.in_order then keyed.handler
        when keyed.key_hash = last_hash then case when keyed.handler = last_handler then keyed.handler end
        when not rdq._ends_with_other_handler(keyed.queue, keyed.key_hash, keyed.handler) then keyed.handler
      end,
      start_at => keyed.start_at, taker => case when not keyed.dies_at_once then keyed.id end,
      only_waiting => only_waiting
    );
    if holder is null then
      continue when keyed.dies_at_once;
      holder := keyed.id;
      taken_keys := taken_keys || holder;
    end if;
    ids[keyed.ordinality] := holder;
    last_hash := keyed.key_hash;
    last_handler := keyed.handler;
    last_start_at := keyed.start_at;
    last_holder := holder;
  end loop;
end
$$;

-- Tells whether the last holder of a key in its lane has another handler.
create or replace function rdq._ends_with_other_handler(queue text, key_hash bytea, handler text) returns boolean
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- A key may have thousands of holders. If so many have one handler, the others are not read.
  sample constant integer := 16;
begin
  if rdq._is_serializable() and not rdq._probe_key(queue, key_hash) and rdq._holder_with_suffix(key_hash) is null then
    return false;
  end if;
  return exists (
    select from (select h.task_id from rdq._holders(queue, key_hash) h order by h.key_hash limit sample) h
    where (select t.handler from rdq.task t where t.id = h.task_id) <> handler collate "C"
  ) and handler collate "C" <> (
    select t.handler
    from rdq._holders(queue, key_hash) h
    cross join lateral (select t.handler, t.seq from rdq.task t where t.id = h.task_id limit 1) t
    order by t.seq desc nulls last
    limit 1
  );
end
$$;

-- Joins a holder of a key, and returns its id. Otherwise makes taker a holder, unless that is null, and returns null.
create or replace function rdq._join_or_take(
  queue text, key_hash bytea, handler text, start_at timestamptz, taker uuid, only_waiting boolean
) returns uuid
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- A key may have thousands of holders in a strict lane, and one is enough.
  reach integer := 64;
  holders uuid[];
  holder uuid;
  slot bytea;
begin
  loop
    slot := key_hash;
    if not rdq._is_serializable() or rdq._probe_key(queue, key_hash) or rdq._holder_with_suffix(key_hash) is not null then
      holders := array(select h.task_id from rdq._holders(queue, key_hash) h order by h.key_hash limit reach);
      if holders <> '{}' then
        holder := rdq._join_any(holders, handler, start_at, only_waiting);
        exit when holder is not null;
        if cardinality(holders) = reach then
          reach := 8 * reach;
          continue;
        end if;
        -- The same for all who have passed over these holders, and never a row that somebody may be deleting.
        slot := key_hash || substr(sha256(array_send(holders)), 1, 16);
      end if;
      if only_waiting then
        -- Sorts after the rows that a call of 0.4.0 would change.
        slot := rdq._waiting_key_hash(key_hash, taker);
      end if;
    end if;
    exit when taker is null;
    insert into rdq.dedupe (queue, key_hash, task_id) values (queue, slot, taker) on conflict do nothing;
    exit when found;
    -- Another producer has won, with this key or this id.
    select d.task_id into holder from rdq.dedupe d where d.task_id = taker;
    exit when found;
  end loop;
  return holder;
end
$$;

-- Joins one of the holders of a key, and returns its id; null if none will do.
create or replace function rdq._join_any(holders uuid[], handler text, start_at timestamptz, only_waiting boolean)
returns uuid
language plpgsql
-- Runs with the settings of _join_or_take().
as $$
declare
  -- A savepoint takes a transaction number. Only an old snapshot, or the claim of another holder, makes a lock fail or wait.
  in_savepoint constant boolean := cardinality(holders) > 1 or current_setting('transaction_isolation') <> 'read committed';
  holder record;
  unlocked uuid[] := '{}';
begin
  for holder in
    -- One joiner after another would keep a task from ever starting. Nobody has locked a row whose xmax is 0.
    select h.id, d.life, case
      when d.xmax <> '0' and d.due_at < clock_timestamp() - interval '10 seconds'
        -- Under "live", the submit would not get a task of its own, so it could not run before those who hold this one have ended.
        then not (rdq._is_next(d.ticket) or only_waiting and rdq._is_behind_locked(d.ticket))
      else d.due_at is not null
    end as may_be_held, (select true from rdq._withdrawal_marks(h.id) limit 1) as may_be_withdrawn
    from unnest(holders) h (id)
    cross join lateral rdq._can_stand_in(h.id, handler, start_at)
    left join lateral (select d as ticket, d.due_at, d.seq, d.give_up_at, d.life, d.xmax from rdq.due d where d.task_id = h.id limit 1) d on true
    where (d.give_up_at <= clock_timestamp()) is not true
    -- The one that starts first; but of several that are due, the last, so that the others can start.
    order by d.due_at is null, case when not only_waiting then d.seq end, greatest(d.due_at, (select clock_timestamp())), d.due_at desc
  loop
    continue when not rdq._takes_work(holder.id);
    -- It was running when it was withdrawn, and would swallow its replacement.
    if holder.may_be_withdrawn then
      continue when rdq._is_withdrawn(holder.id, holder.life);
    end if;
    -- A task that was never redriven has never been dead.
    if holder.life is distinct from 0 then
      continue when rdq._refuses_joins(holder.id, only_waiting);
    end if;
    if holder.may_be_held and rdq._hold_back(holder.id, by_ticket => true, in_savepoint => in_savepoint) then
      return holder.id;
    elsif holder.may_be_held or not only_waiting then
      unlocked := unlocked || holder.id;
    end if;
  end loop;
  -- Not a holder that somebody is ending. Under "waiting", one without others is starting.
  for holder in select k.task_id from rdq.dedupe k where k.task_id = any (unlocked) and k.xmax = '0' order by k.task_id desc loop
    if not only_waiting or cardinality(holders) > 1 and rdq._hold_back(holder.task_id, by_ticket => false, in_savepoint => true) then
      return holder.task_id;
    end if;
  end loop;
  return null;
end
$$;

-- Tells whether a submit passes over a letter that a run has sent, because a revert would take the new work back with it. It
-- does so where one more call is harmless: under "waiting", and in a queue that recovers.
create or replace function rdq._refuses_joins(holder uuid, only_waiting boolean) returns boolean
language plpgsql stable
-- Runs with the settings of _join_or_take().
as $$
begin
  -- A strict lane waits for its letter again after a revert, so a new task would get no further than work that has joined.
  if not exists (
    select from rdq.redriven r
    where r.task_id = holder and (r.outcome is null and (r.letter).task_id is not null and (r.letter).blocks is not true) is true
  ) then
    return false;
  end if;
  return only_waiting or exists (select from rdq.dedupe k, rdq._recover_setting(k.queue) where k.task_id = holder);
end
$$;

-- Keeps a waiting task from starting until this transaction has ended, by a lock on its ticket or on the task. Returns false if
-- it cannot do so at once, or the task has a checkpoint. One statement reads both the ticket and the checkpoint,
-- because a whole attempt may pass between two.
create or replace function rdq._hold_back(holder uuid, by_ticket boolean, in_savepoint boolean) returns boolean
language plpgsql
-- Runs with the settings of _join_or_take().
as $$
begin
  if in_savepoint then
    return rdq._hold_back_in_savepoint(holder, by_ticket);
  elsif by_ticket then
    perform from rdq.due d where d.task_id = holder and not rdq._has_checkpoint(holder) for key share skip locked;
    return found;
  end if;
  -- While one holder runs, claims keep replacing the tickets of the others. If submits passed over those, they would pile up.
  perform from rdq.task t where t.id = holder and not rdq._has_checkpoint(holder) for share skip locked;
  return found and exists (select from rdq.due d where d.task_id = holder and not rdq._has_checkpoint(holder))
    and exists (
      select from rdq.dedupe k where k.task_id = holder and k.xmax = '0' and rdq._is_waiting_key_hash(k.key_hash)
    );
end
$$;

-- Calls _hold_back() for rows that may have changed since the snapshot.
create or replace function rdq._hold_back_in_savepoint(holder uuid, by_ticket boolean) returns boolean
language plpgsql
-- "for key share" follows the newer versions of a row, and waits for their locks in spite of "skip locked".
set lock_timeout = '1ms'
as $$
begin
  return rdq._hold_back(holder, by_ticket, in_savepoint => false);
exception when serialization_failure or lock_not_available then
  return false;
end
$$;

-- Lets _hold_back() know that these tasks start. Returns those that must not, because it has locked them.
create or replace function rdq._close_to_joiners(task_ids uuid[]) returns uuid[]
language plpgsql
-- Runs with the settings of claim().
as $$
declare
  free constant uuid[] := array(select t.id from rdq.task t where t.id = any (task_ids) for no key update skip locked);
begin
  -- This sets xmax, which even a joiner with an old snapshot can see.
  update rdq.dedupe d set queue = d.queue where d.task_id = any (free) and rdq._is_waiting_key_hash(d.key_hash);
  return array(select unnest(task_ids) except select unnest(free));
end
$$;

-- Tells whether a ticket is the first that claims would take from its lane, or of those without a lane.
create or replace function rdq._is_next(ticket rdq.due) returns boolean
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return coalesce((
    select w.paused_at is null and case
      when ticket.lane_id is null then ticket.due_at <= (
        select d.due_at from rdq.due d where d.queue = w.queue and d.lane_id is null and d.due_at >= w.due_from order by d.due_at limit 1
      )
      when (w.settings).lane_order = 'strict' then
        (select h.task_id = ticket.task_id from rdq._head_of(w.settings, ticket.lane_id) h)
      else ticket.due_at <= (
        select d.due_at
        from rdq.due d
        where d.lane_id = ticket.lane_id and d.due_at >= rdq._due_from(ticket.lane_id, w.laned_from)
        order by d.due_at
        limit 1
      )
    end
    from rdq._low_water_marks(array[ticket.queue]) w
  ), false);
end
$$;

-- Tells whether a ticket is as good as next, because other transactions hold those ahead of it, which claims therefore skip.
create or replace function rdq._is_behind_locked(ticket rdq.due) returns boolean
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- An import may hold a million tickets. So only this many are read at the front of the line, and as many just before the ticket.
  sample constant integer := 16;
  mark record;
begin
  select w.* into mark from rdq._low_water_marks(array[ticket.queue]) w;
  -- Claims skip nothing in a strict lane.
  if mark.paused_at is not null or ticket.lane_id is not null and (mark.settings).lane_order = 'strict' then
    return false;
  end if;
  mark.laned_from := rdq._due_from(ticket.lane_id, mark.laned_from);
  -- Reads due_by_time or due_by_lane. In a backlog, it stops at the first ticket.
  return not exists (
    with unlaned as not materialized (
      select d.xmax as locker, d.due_at
      from rdq.due d
      where ticket.lane_id is null and d.queue = ticket.queue and d.lane_id is null and d.due_at >= mark.due_from and d.due_at < ticket.due_at
    ),
    laned as not materialized (
      select d.xmax as locker, d.due_at from rdq.due d where d.lane_id = ticket.lane_id and d.due_at >= mark.laned_from and d.due_at < ticket.due_at
    )
    select
    from (
      (select a.locker from unlaned a order by a.due_at limit sample)
      union all (select a.locker from unlaned a order by a.due_at desc limit sample)
      union all (select a.locker from laned a order by a.due_at limit sample)
      union all (select a.locker from laned a order by a.due_at desc limit sample)
    ) ahead
    where not rdq._is_locked_by_earlier(ahead.locker, 'rdq.due')
  );
end
$$;

-- A probe finds a row without a read that _is_serializable() warns of: it inserts with "on conflict", and takes that back.

-- Returns the ids of those tasks with a dedupe key that are stored already.
create or replace function rdq._probe_ids(tasks rdq._submission[]) returns uuid[]
language plpgsql
as $$
declare
  known uuid[];
begin
  with keyed as (
    select t.id, t.queue, t.created_at from unnest(tasks) t where t.dedupe_key is not null
  ),
  free as (
    insert into rdq.task (id, queue, handler, payload, created_at)
    select k.id, k.queue, '', '', k.created_at from keyed k order by k.id
    on conflict on constraint task_pkey do nothing
    returning task.id
  )
  select array(select k.id from keyed k except select f.id from free f) into known;
  raise no_data_found;
exception when no_data_found then
  return known;
end
$$;

-- Tells whether a row has the bare hash of a key, or somebody is writing one.
create or replace function rdq._probe_key(queue text, key_hash bytea) returns boolean
language plpgsql
set lock_timeout = '1ms'
as $$
declare
  is_held boolean := true;
begin
  insert into rdq.dedupe (queue, key_hash, task_id) values (queue, key_hash, gen_random_uuid()) on conflict do nothing;
  is_held := not found;
  raise no_data_found;
exception when no_data_found or serialization_failure or lock_not_available then
  return is_held;
end
$$;

-- Returns a holder of a key, in any queue, that _probe_key() would miss.
create or replace function rdq._holder_with_suffix(hash bytea) returns uuid
language plpgsql stable
-- Runs with the settings of _join_or_take().
as $$
begin
  -- Reads dedupe_with_suffix. Asking for task_id rules out a scan of the whole primary key, to which every submit writes.
  return (
    select d.task_id
    from rdq.dedupe d
    where rdq._has_key_suffix(d.key_hash) and substr(d.key_hash, 1, 32) = hash
    limit 1
  );
end
$$;
