-- Dedupe: which live task of a queue holds a key. join.sql says what a submit does that finds its key held.
--
-- Concurrent submits with the same key wait for each other in rdq.dedupe, and all of them return an id. A holder that can
-- never run again is buried, so that no work joins it.

create or replace function rdq._hold_key(queue text, key_hash bytea, task_id uuid) returns uuid
language plpgsql
as $$
declare
  -- A serializable transaction looks for lenders only where a redrive makes them. To miss one costs a repeat, and no task.
  may_be_lent constant boolean := not rdq._is_serializable() or rdq._waits_for_dead(rdq._queue(queue));
  holder uuid;
  is_lent boolean;
begin
  loop
    insert into rdq.dedupe (queue, key_hash, task_id)
    values (_hold_key.queue, _hold_key.key_hash, _hold_key.task_id)
    on conflict do nothing
    returning (select true from rdq._lenders(_hold_key.queue, _hold_key.key_hash) where may_be_lent limit 1) into is_lent;
    if found and (is_lent is null or not rdq._return_key(queue, key_hash, task_id)) then
      return null;
    end if;
    -- If the holder has ended in the meantime, the key is free, and the next round takes it. A row with the same id and
    -- another key means that the same task is being submitted concurrently.
    select d.task_id into holder
    from rdq.dedupe d
    where (d.queue = _hold_key.queue collate "C" and d.key_hash = _hold_key.key_hash) or d.task_id = _hold_key.task_id
    order by d.task_id = _hold_key.task_id desc
    limit 1;
    -- A holder that can never run again is buried. If somebody else has buried it while we waited, the row is gone.
    if found and not rdq._bury_doomed(holder) and exists (select from rdq.dedupe d where d.task_id = holder) then
      return holder;
    end if;
  end loop;
end
$$;

comment on function rdq._hold_key(text, bytea, uuid) is
'Takes a dedupe key for a task, and returns null; or returns the id of the live task that has the key. Waits for a
transaction that has submitted the same key and not ended yet.';

create or replace function rdq._free_keys(task_ids uuid[]) returns void
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- A task that has lent its key gets it back, unless it is ending too: then its row is among these, or locked. Waiting
  -- would let an open cancel hold up claims. If that cancel rolls back, _return_key() makes up for it.
  with freed as (
    delete from rdq.dedupe d where d.task_id = any (task_ids) returning d.*
  )
  update rdq.dedupe d
  set key_hash = f.key_hash
  from freed f
  cross join lateral (
    select o.ctid as row
    from rdq.dedupe o
    where o.queue = f.queue and o.key_hash = rdq._lent_key(f.key_hash, f.task_id) and o.task_id <> all (task_ids)
    for update skip locked
  ) lender
  where d.ctid = lender.row;
end
$$;

comment on function rdq._free_keys(uuid[]) is
'Releases the dedupe keys of these tasks. A key that was borrowed by _borrow_key() goes back to its lender.';

create or replace function rdq._lenders(queue text, key_hash bytea) returns setof rdq.dedupe
language sql stable
-- Inlined into its callers. Reads dedupe_pkey, where a lent key follows the key itself.
as $$
  select d.*
  from rdq.dedupe d
  where d.queue = _lenders.queue collate "C" and d.key_hash > _lenders.key_hash
    and d.key_hash <= rdq._lent_key(_lenders.key_hash, 'ffffffff-ffff-ffff-ffff-ffffffffffff')
$$;

comment on function rdq._lenders(text, bytea) is 'Returns the rows of the live tasks that have lent a dedupe key.';

create or replace function rdq._return_key(queue text, key_hash bytea, task_id uuid) returns boolean
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  lender uuid;
begin
  -- Waits for those who are ending a lender, so that the next statement sees who is left.
  perform from rdq._lenders(queue, key_hash) l join rdq.dedupe d on d.task_id = l.task_id order by d.task_id for update of d;
  select l.task_id into lender
  from rdq._lenders(queue, key_hash) l
  where (select true from rdq.dedupe b where b.task_id = encode(substring(l.key_hash from 33), 'hex')::uuid) is null
  limit 1;
  if not found then
    return false;
  end if;
  delete from rdq.dedupe d where d.task_id = _return_key.task_id;
  update rdq.dedupe d set key_hash = _return_key.key_hash where d.task_id = lender;
  return true;
end
$$;

comment on function rdq._return_key(text, bytea, uuid) is
'Passes a key that a task has just taken on to a lender whose borrower has ended. Returns whether there was one.';

create or replace function rdq._bury_doomed(task_id uuid) returns boolean
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  in_life constant integer := rdq._doomed_life(task_id, moment);
  ticket rdq.due;
  held rdq.lease;
begin
  if in_life is null then
    return false;
  end if;
  -- As a claim does it.
  delete from rdq.due d where d.task_id = _bury_doomed.task_id and d.life = in_life returning d.* into ticket;
  if found then
    perform rdq._bury_unfit(array[ticket], moment);
    return true;
  end if;
  -- As a reclaim does it. Skips a locked lease, because somebody is ending or renewing it. Waiting could deadlock with
  -- a report, which locks in the order of ids, while we go in the order of keys.
  select l.* into held
  from rdq.lease l
  where l.task_id = _bury_doomed.task_id and l.life = in_life and l.expires_at <= moment
  for update skip locked;
  if not found then
    return false;
  end if;
  perform rdq._expire(rdq._take_leases(array[held.task_id], array[held.claim_token]), moment);
  return true;
end
$$;

comment on function rdq._bury_doomed(uuid) is
'Buries a live task that can never run again, as decided by _doomed_life(). Returns whether it did.';

create or replace function rdq._doomed_life(task_id uuid, moment timestamptz) returns integer
language sql stable
-- Inlined into its callers. The limits make the planner look up the task by its key.
as $$
  select coalesce(
    (
      select d.life
      from (select d.* from rdq.due d where d.task_id = _doomed_life.task_id limit 1) d
      cross join lateral (select t.max_attempts from rdq.task t where t.id = d.task_id limit 1) t
      cross join lateral (select q.max_attempts, q.max_releases from rdq.queue q where q.queue = d.queue limit 1) q
      cross join lateral rdq._tally(d.task_id, d.life, d.has_history) h
      where d.give_up_at <= moment or rdq._spent(h.runs, h.releases, q.max_releases) >= coalesce(t.max_attempts, q.max_attempts)
        or d.has_history and exists (select from rdq._extra(d.task_id, d.life) x where (x.letter).task_id is not null)
    ),
    (
      select l.life
      from (select l.* from rdq.lease l where l.task_id = _doomed_life.task_id limit 1) l
      where l.expires_at <= moment and l.give_up_at <= moment and l.claimed_at >= rdq._claimed_from(moment)
    )
  )
$$;

comment on function rdq._doomed_life(uuid, timestamptz) is
'Returns the current life of a task if it can never run again: it waits, and its deadline has passed or its budget
is used up; or its lease has expired, and its deadline has passed. A dead letter that waits for an extra attempt counts too, because
work that joined it would get no other. Otherwise returns null.';

create or replace function rdq._blocked_by_key(task_ids uuid[], to_queue text default null) returns uuid[]
language plpgsql
-- Takes the keys in the order of their hashes, as submit_many() does. But a step calls this many times, and a producer may submit
-- one by one, so the two can wait for each other. This gives up early, to end before PostgreSQL looks for a deadlock and rolls back
-- the producer. Each locked key still costs a millisecond, so that fails if one step meets about a thousand.
set lock_timeout = '200ms'
as $$
declare
  step constant integer := 500;
  this_statement constant text := extract(epoch from statement_timestamp());
  keys rdq.dedupe[];
  batch rdq.dedupe[];
  keyed rdq.dedupe;
  last_sent rdq.dedupe;
  taken uuid[];
  holder uuid;
  blocked uuid[] := '{}';
begin
  if current_setting('rdq.waited_for_key_in', true) = this_statement then
    perform set_config('lock_timeout', '1ms', true);
  end if;
  keys := array(
    select jsonb_populate_record(null::rdq.dedupe, jsonb_build_object('queue', k.queue, 'key_hash', k.key_hash, 'task_id', k.id))
    from (
      select coalesce(to_queue, t.queue) as queue, sha256(convert_to(t.dedupe_key, 'UTF8')) as key_hash, t.id, t.seq, t.created_at
      from unnest(task_ids) g (task_id)
      cross join lateral (select t.id, t.queue, t.dedupe_key, t.seq, t.created_at from rdq.task t where t.id = g.task_id limit 1) t
    ) k
    -- Of several tasks with one key, the earliest gets it.
    order by k.key_hash, coalesce(k.seq, rdq._seq_at(k.created_at)), k.id
  );
  for place in 1 .. cardinality(keys) by step loop
    batch := keys[place : place + step - 1];
    -- Takes a whole batch at once, because a savepoint for each key would use a transaction number each.
    begin
      with given as (
        insert into rdq.dedupe (queue, key_hash, task_id)
        select k.queue, k.key_hash, k.task_id
        from unnest(batch) with ordinality k
        where (select true from rdq._lenders(k.queue, k.key_hash) limit 1) is null
        order by k.ordinality
        on conflict do nothing
        returning dedupe.task_id
      )
      select array_agg(g.task_id) into taken from given g;
    exception when lock_not_available or deadlock_detected then
      taken := null;
    end;
    -- Then, one by one, the keys that another task has or has lent, or all if one of them was locked.
    foreach keyed in array batch loop
      -- A repeat of the task before it needs no savepoint, because no other transaction sees that task's key.
      if (case
        when keyed.task_id = any (taken) then true
        when keyed.key_hash = last_sent.key_hash then rdq._follow_key(keyed, last_sent.task_id)
      end) then
        last_sent := keyed;
        continue;
      end if;
      begin
        holder := rdq._hold_key(keyed.queue, keyed.key_hash, keyed.task_id);
        if holder is null or rdq._borrow_key(keyed, holder) or rdq._follow_key(keyed, holder) then
          last_sent := keyed;
        else
          blocked := blocked || keyed.task_id;
        end if;
      exception when lock_not_available or deadlock_detected then
        blocked := blocked || keyed.task_id;
        -- Once in a statement is enough: the same producer probably holds the next key too, and may be waiting for one of ours.
        perform set_config('lock_timeout', '1ms', true), set_config('rdq.waited_for_key_in', this_statement, true);
      end;
    end loop;
  end loop;
  return blocked;
end
$$;

comment on function rdq._blocked_by_key(uuid[], text) is
'Takes the dedupe keys of tasks, in the queue that they go to. Returns the tasks whose key another task has, or is
about to take.';
