-- Stacks: each distinct stack of a queue is stored once, for as long as an attempt has it.
--
-- The column stack of rdq.attempt holds a short stack itself, and of any other the key: 23 characters of a hash of queue
-- and text. Earlier versions stored every stack itself. So always write it with _store_stack(), and read it with _stack().
--
-- Nobody waits for a stack, and no row counts or locks its users. Instead the keys share 32 advisory locks, which are
-- only ever tried:
--
--   a failure   relies on a stored row only with the shared lock. Without it, it stores a copy, which no sweep can see
--               before it sees the attempt too.
--   a sweep     looks for attempts only with the exclusive lock, so it sees all that rely on a row. Without it, it leaves
--               the key in rdq.loose_stack for a tick. Of two purges of the last two attempts, one so leaves the key or
--               sees what the other has deleted. Of a stack that is still in use, it keeps one copy.
--
-- Any role can take advisory locks, but with these it can only cause copies and delay sweeps.

create or replace function rdq._stack(attempt rdq.attempt) returns text
language plpgsql stable parallel safe
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  if octet_length(attempt.stack) = 23 then
    return coalesce(
      (select s.content from rdq.stack s where s.key = attempt.stack collate "C" and s.queue = attempt.queue limit 1), attempt.stack
    );
  end if;
  return attempt.stack;
end
$$;

comment on function rdq._stack(rdq.attempt) is 'Returns the stack of a stored attempt.';

create or replace function rdq._stack_key(queue text, content text) returns text
language sql stable
-- A key and its index entry take as much room as a short stack.
return case when octet_length(content) > 100 or octet_length(content) = 23 then
  '#' || left(encode(sha256(convert_to(queue || E'\n' || content, 'UTF8')), 'base64'), 22)
end;

comment on function rdq._stack_key(text, text) is 'Returns the key of a stack, or null if an attempt holds the stack itself.';

create or replace function rdq._copy_stacks(attempts rdq.attempt[]) returns text[]
language plpgsql
as $$
declare
  stacks text[];
begin
  with keyed as materialized (
    select a.ordinality, a.queue, a.stack, rdq._stack_key(a.queue, a.stack) collate "C" as key from unnest(attempts) with ordinality a
  ),
  copied as (
    insert into rdq.stack (key, queue, content) select distinct on (k.key) k.key, k.queue, k.stack from keyed k where k.key is not null
  ),
  loose as (
    insert into rdq.loose_stack (id, key) select rdq.uuid_v7(), k.key from keyed k where k.key is not null group by k.key
  )
  select array_agg(coalesce(k.key, k.stack) order by k.ordinality) into stacks from keyed k;
  return stacks;
end
$$;

comment on function rdq._copy_stacks(rdq.attempt[]) is
'Does what _store_stacks() does without reading, for a serializable submit. A tick deletes the copies that are not needed.';

create or replace function rdq._store_stack(queue text, content text) returns text
language plpgsql strict
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  its_key constant text collate "C" := rdq._stack_key(queue, content);
begin
  if its_key is null then
    return content;
  end if;
  if pg_try_advisory_xact_lock_shared(rdq._stack_lock(its_key)) then
    -- xmax shows a deletion even to a snapshot that is older, as under repeatable read.
    perform from rdq.stack s where s.key = its_key and s.xmax = '0' limit 1;
  end if;
  if not found then
    insert into rdq.stack (key, queue, content) values (its_key, queue, content);
  end if;
  return its_key;
end
$$;

comment on function rdq._store_stack(text, text) is
'Returns what an attempt holds for a stack. The caller inserts that attempt in the same transaction.';

create or replace function rdq._store_stacks(attempts rdq.attempt[]) returns text[]
language plpgsql
-- Runs with the settings of _conclude() or _admit().
as $$
declare
  stacks text[] := array_fill(null::text, array[coalesce(cardinality(attempts), 0)]);
  stored text;
  places integer[];
  place integer;
begin
  for stored, places in
    select rdq._store_stack(a.queue, a.stack collate "C"), array_agg(a.ordinality::integer)
    from unnest(attempts) with ordinality a
    where a.stack is not null
    group by a.queue, a.stack collate "C"
  loop
    foreach place in array places loop
      stacks[place] := stored;
    end loop;
  end loop;
  return stacks;
end
$$;

comment on function rdq._store_stacks(rdq.attempt[]) is
'Returns _store_stack() of each attempt, and calls it once for each distinct stack.';

create or replace function rdq._stack_lock(key text) returns bigint
language sql immutable
-- The first bytes spell "rdqstak". So few locks fit into the lock table, however many stacks a transaction has.
return x'7264717374616b00'::bigint + (hashtext(key collate "C") & 31);

comment on function rdq._stack_lock(text) is 'Returns the advisory lock that guards the stack with this key.';

create or replace function rdq._sweep_stacks(keys text[]) returns void
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- At a stricter level, the snapshot is older than the lock.
  sees_all constant boolean := current_setting('transaction_isolation') = 'read committed';
  locked text[] collate "C";
begin
  with tried as materialized (
    select k.key, case when sees_all then pg_try_advisory_xact_lock(rdq._stack_lock(k.key)) else false end as is_locked
    from (select distinct k.key collate "C" from unnest(keys) k (key) where octet_length(k.key) = 23) k (key)
  ),
  postponed as (
    insert into rdq.loose_stack (id, key) select rdq.uuid_v7(), t.key from tried t where not t.is_locked
  )
  select array_agg(t.key) into locked from tried t where t.is_locked;
  delete from rdq.stack s
  where s.ctid = any (array(
    select surplus.row
    from unnest(locked) k (key)
    cross join lateral (
      select c.ctid as row
      from rdq.stack c
      where c.key = k.key
      order by c.copy
      -- Reads attempt_by_stack backwards, because purges leave their dead entries at its beginning.
      offset coalesce((
        select 1
        from rdq.attempt a
        where octet_length(a.stack) = 23 and a.stack collate "C" between k.key and k.key
        order by a.stack collate "C" desc
        limit 1
      ), 0)
    ) surplus
  ));
end
$$;

comment on function rdq._sweep_stacks(text[]) is
'Deletes those of the stacks that no attempt has, and the spare copies of the others, or leaves them to a tick. Whoever
deletes attempts calls it.';

create or replace function rdq._sweep_loose_stacks(max_stacks integer) returns void
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  keys text[];
begin
  with taken as (
    delete from rdq.loose_stack l
    where l.ctid = any (array(select o.ctid from rdq.loose_stack o order by o.id limit max_stacks for update skip locked))
    returning l.key
  )
  select array_agg(t.key) into keys from taken t;
  if keys is not null then
    perform rdq._sweep_stacks(keys);
  end if;
end
$$;

comment on function rdq._sweep_loose_stacks(integer) is 'Sweeps the stacks that have been left to a tick, oldest first.';
