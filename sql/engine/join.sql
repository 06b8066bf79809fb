-- Join: a submit whose dedupe key is held returns the holder, and that task does the work of both.
--
-- So the holder must not start before the joiner has committed, or it would miss what the joiner has written. The joiner
-- locks the holder's ticket "for key share". Claims skip a locked ticket, and any number of joiners share the lock.
--
-- A holder that runs may have read its data already. The queue's dedupe_while says what happens then:
--
--   live      the submit joins it all the same
--   waiting   the submit stores another task, which holds the key under the next number (_numbered_key()). A claim starts
--             only one task of a key at a time: see apart.sql.
--
-- A submit never writes or locks a row of a task that runs, because that task's report would then wait for the producer.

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
  keyed record;
  holder uuid;
  last_hash bytea;
begin
  perform set_config('rdq.has_submitted_keys', 'on', true);  -- for _admit_batch()
  ids := array(select t.id from unnest(tasks) t);
  -- In the order of the hashes, so that two bulk submits with the same keys wait for each other and do not deadlock.
  for keyed in
    select
      t.id, t.queue, h.key_hash, t.ordinality,
      t.error is not null and (select f.error_class from rdq._read_failure(t.error, t.queue) f) = 'PERMANENT' as dies_at_once
    from unnest(errors, tasks) with ordinality as t (error)
    cross join lateral (select sha256(convert_to(t.dedupe_key, 'UTF8')) as key_hash) h
    where t.dedupe_key is not null
      and case when is_serializable then t.id <> all (known) else (select k.id from rdq.task k where k.id = t.id) is null end
    order by h.key_hash, t.ordinality
  loop
    -- A key that comes again has the same holder, which may have no ticket yet.
    if holder is null or keyed.key_hash <> last_hash then
      holder := case
        when only_waiting then rdq._join_waiting(keyed.queue, keyed.key_hash, case when not keyed.dies_at_once then keyed.id end)
        else rdq._join_live(keyed.queue, keyed.key_hash, case when not keyed.dies_at_once then keyed.id end)
      end;
      if holder is null and not keyed.dies_at_once then
        holder := keyed.id;
        taken_keys := taken_keys || holder;
      end if;
    end if;
    last_hash := keyed.key_hash;
    ids[keyed.ordinality] := coalesce(holder, keyed.id);
  end loop;
end
$$;

comment on function rdq._join_by_key(rdq._submission[], jsonb[]) is
'Returns for each task of one queue the id of the task that it joins, otherwise its own id. Takes the keys that are free, and
returns the ids for which it did.';

create or replace function rdq._join_live(queue text, key_hash bytea, taker uuid) returns uuid
language plpgsql
as $$
declare
  holder uuid;
begin
  if taker is not null then
    holder := rdq._hold_key(queue, key_hash, taker);
  elsif not rdq._is_serializable() or rdq._probe_key(queue, key_hash) then
    select d.task_id into holder from rdq.dedupe d where d.queue = _join_live.queue collate "C" and d.key_hash = _join_live.key_hash;
    if found and rdq._bury_doomed(holder) then
      return null;
    end if;
  end if;
  if holder is not null then
    perform rdq._hold_until_commit(holder);
  end if;
  return holder;
end
$$;

comment on function rdq._join_live(text, bytea, uuid) is
'Joins the live task that has a key, and returns its id. Otherwise gives the key to taker, unless that is null, and returns null.';

create or replace function rdq._join_waiting(queue text, key_hash bytea, taker uuid) returns uuid
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  passed uuid[] := '{}';
  holder uuid;
  number integer := 0;
begin
  -- A serializable submit avoids this read, and may so store a task that it could have joined.
  if taker is null or not rdq._is_serializable() then
    for holder in
      select k.task_id
      from rdq._holders(queue, key_hash) k
      -- The one that starts first; but of several that are due, the last, so that the others can start.
      left join lateral (select d.due_at from rdq.due d where d.task_id = k.task_id limit 1) d on true
      order by d.due_at is null, greatest(d.due_at, (select clock_timestamp())), d.due_at desc
    loop
      if not rdq._bury_doomed(holder) and rdq._hold_until_commit(holder) then
        return holder;
      end if;
      passed := passed || holder;
    end loop;
  end if;
  while taker is not null loop
    holder := rdq._hold_key(queue, rdq._numbered_key(key_hash, number), taker);
    if holder is null or holder = taker or (holder <> all (passed) and rdq._hold_until_commit(holder)) then
      return holder;
    end if;
    number := number + 1;
  end loop;
  return null;
end
$$;

comment on function rdq._join_waiting(text, bytea, uuid) is
'Does what _join_live() does, but joins only a task that will start after this transaction has ended.';

create or replace function rdq._hold_until_commit(task_id uuid) returns boolean
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
-- Less than PostgreSQL waits before it looks for a deadlock.
set lock_timeout = '500ms'
as $$
declare
  waiting record;
  waits_left integer := 3;
begin
  loop
    -- Nobody has locked a row whose xmax is 0.
    select d as ticket, d.xmax <> '0' and d.due_at < clock_timestamp() - interval '10 seconds' as is_overdue into waiting
    from rdq.due d
    where d.task_id = _hold_until_commit.task_id;
    -- One joiner after another would keep the task from ever starting. A task that others are ahead of just waits its turn.
    if not found or waits_left = 0 or (waiting.is_overdue and rdq._is_next(waiting.ticket)) then
      return false;
    end if;
    -- Only a wait or an error needs a savepoint, which takes a transaction number.
    if current_setting('transaction_isolation') = 'read committed' then
      perform from rdq.due d where d.task_id = _hold_until_commit.task_id for key share skip locked;
      exit when found;
    end if;
    begin
      -- Usually a claim has the ticket. It may put the task back, under a new ticket that only the next round can see.
      perform from rdq.due d where d.task_id = _hold_until_commit.task_id for key share;
      exit when found;
    exception when lock_not_available or serialization_failure then
      return false;
    end;
    waits_left := waits_left - 1;
  end loop;
  return true;
end
$$;

comment on function rdq._hold_until_commit(uuid) is
'Keeps a waiting task from starting until this transaction has ended, and returns true. Returns false if the task does not
wait, if somebody is taking its ticket, or if joiners seem to have kept it from starting for ten seconds.';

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
      else ticket.due_at <= (select d.due_at from rdq.due d where d.lane_id = ticket.lane_id and d.due_at >= w.laned_from order by d.due_at limit 1)
    end
    from rdq._low_water_marks(array[ticket.queue]) w
  ), false);
end
$$;

comment on function rdq._is_next(rdq.due) is 'Tells whether a ticket is the first that claims would take from its lane, or of those without a lane.';

create or replace function rdq._numbered_key(key_hash bytea, number integer) returns bytea
language sql immutable
-- Sorts after the rows of those who have lent the key.
return case number when 0 then key_hash else key_hash || decode(repeat('ff', 16), 'hex') || int4send(number) end;

comment on function rdq._numbered_key(bytea, integer) is
'Returns what the row of a task in rdq.dedupe has instead of the hash if other tasks hold its key under the lower numbers.';

create or replace function rdq._holders(queue text, key_hash bytea) returns setof rdq.dedupe
language sql stable
-- Inlined into its callers. Reads dedupe_pkey twice.
as $$
  select d.* from rdq.dedupe d where d.queue = _holders.queue collate "C" and d.key_hash = _holders.key_hash
  union all
  select d.*
  from rdq.dedupe d
  where d.queue = _holders.queue collate "C"
    and d.key_hash between rdq._numbered_key(_holders.key_hash, 1) and rdq._numbered_key(_holders.key_hash, 2147483647)
$$;

comment on function rdq._holders(text, bytea) is 'Returns the rows of the live tasks that hold a dedupe key, under any number.';

-- A probe finds a row without a read that _is_serializable() warns of: it inserts with "on conflict", and takes that back.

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

comment on function rdq._probe_ids(rdq._submission[]) is 'Returns the ids of those tasks with a dedupe key that are stored already.';

create or replace function rdq._probe_key(queue text, key_hash bytea) returns boolean
language plpgsql
as $$
declare
  is_held boolean;
begin
  insert into rdq.dedupe (queue, key_hash, task_id) values (queue, key_hash, gen_random_uuid()) on conflict do nothing;
  is_held := not found;
  raise no_data_found;
exception when no_data_found then
  return is_held;
end
$$;

comment on function rdq._probe_key(text, bytea) is 'Tells whether a live task has a dedupe key.';
