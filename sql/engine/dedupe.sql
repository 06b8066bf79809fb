-- Dedupe: which live tasks of a queue hold a key. rdq's own work never competes for a key, and a submit never ends a task.
--
-- All tasks of a key exclude each other, and are withdrawn together. But one does the work of another only if it has the
-- same handler, and was not submitted for a later time: see _can_stand_in().
--
-- An insert into a unique index cannot skip a lock. So a redrive decides by a plain read, and then writes a row that nobody else
-- can want. A race may therefore leave a key with several holders, which claims keep apart (mutual_exclusion.sql). In rdq.dedupe, each has
-- the 32 bytes of the key's hash, and then:
--
--   nothing    a submit under "live", or at serializable (join.sql)
--   16 bytes   what was redriven or imported, or has passed over a holder under "live"
--   32 bytes   a submit under "waiting", for which 0.4.0 wrote 20 or none
--
-- A join leaves no trace, so a task may have been given new work at any time until it died. Its letter is therefore superseded
-- only by a newer task that started after that death. So the newest task of a key and handler is never superseded.

-- Returns the hash of a dedupe key.
create or replace function rdq._key_hash(dedupe_key text) returns bytea
language sql stable
return sha256(convert_to(dedupe_key, 'UTF8'));

-- Returns the dedupe.key_hash of a task that is submitted under "waiting": 32 bytes follow the hash of its key.
create or replace function rdq._waiting_key_hash(key_hash bytea, task_id uuid) returns bytea
language sql immutable
return key_hash || decode(repeat('ff', 16), 'hex') || uuid_send(task_id);

-- Tells whether a dedupe.key_hash was made by _waiting_key_hash().
create or replace function rdq._is_waiting_key_hash(key_hash bytea) returns boolean
language sql immutable
return length(key_hash) = 64;

-- Tells whether a dedupe.key_hash has a suffix, that is, more than the 32 bytes of _key_hash().
create or replace function rdq._has_key_suffix(key_hash bytea) returns boolean
language sql immutable
-- Inlined, and the same as the condition of the index dedupe_with_suffix.
return length(key_hash) > 32;

-- Returns how the rows of _give_keys() begin for all holders in one lane.
create or replace function rdq._key_in_lane(key_hash bytea, lane_id uuid) returns bytea
language sql immutable
return key_hash || coalesce(substr(uuid_send(lane_id), 1, 8), int8send(0));

-- Returns an upper bound for each key_hash that has a prefix.
create or replace function rdq._past(prefix bytea) returns bytea
language sql immutable
return prefix || decode(repeat('ff', 32), 'hex');

-- Returns the rows of the live tasks that hold a dedupe key.
create or replace function rdq._holders(queue text, key_hash bytea) returns setof rdq.dedupe
language sql stable
-- Inlined into its callers. Reads dedupe_pkey.
as $$
  select d.*
  from rdq.dedupe d
  where d.queue = _holders.queue collate "C" and d.key_hash between _holders.key_hash and rdq._past(_holders.key_hash)
$$;

-- Tells whether a holder of a key can do the work of a task with this handler and start. A backoff or a snooze does
-- not count as a later start, or an outage would end all deduplication. Returns a row if so.
create or replace function rdq._can_stand_in(holder uuid, handler text, start_at timestamptz) returns setof boolean
language sql stable
-- Inlined. Reads task_pkey, and due_pkey only for a task that an operator may have brought forward.
as $$
  select true
  from (select t.handler, t.run_at from rdq.task t where t.id = holder limit 1) t
  where t.handler = _can_stand_in.handler collate "C" and case
    when t.run_at > start_at then (select d.due_at > start_at from rdq.due d where d.task_id = holder) is not true
    else true
  end
$$;

-- Returns the key_end.key_hash of a task.
create or replace function rdq._end_hash(key_hash bytea, handler text) returns bytea
language sql stable
return substr(key_hash, 1, 8) || substr(rdq._key_hash(handler), 1, 8);

-- Makes stored tasks holders of their dedupe keys, beside any others.
create or replace function rdq._give_keys(task_ids uuid[]) returns void
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  insert into rdq.dedupe (queue, task_id, key_hash)
  select t.queue, t.id,
    rdq._key_in_lane(rdq._key_hash(t.dedupe_key), rdq._lane_id(t.queue, t.lane)) || substr(sha256(uuid_send(t.id)), 25)
  from rdq.task t
  where t.id = any (task_ids) and t.dedupe_key is not null
  on conflict do nothing;
end
$$;

-- Releases the dedupe keys of these tasks.
create or replace function rdq._free_keys(task_ids uuid[]) returns void
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  delete from rdq.dedupe d where d.task_id = any (task_ids);
end
$$;

-- Releases the keys of tasks that have succeeded or died. A queue that recovers records when they last started, because the
-- tasks may soon be deleted.
create or replace function rdq._end_keys(task_ids uuid[]) returns void
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  ended rdq.dedupe[];
begin
  with freed as (delete from rdq.dedupe d where d.task_id = any (task_ids) returning d as holder, d.queue)
  select array_agg(f.holder) into ended from freed f where (select true from rdq._recover_setting(f.queue));
  if ended is not null then
    insert into rdq.key_end (queue, at, key_hash, created_at)
    select e.queue, s.at, rdq._end_hash(e.key_hash, t.handler), t.created_at
    from unnest(ended) e
    cross join lateral (select t.handler, t.created_at from rdq.task t where t.id = e.task_id limit 1) t
    cross join lateral rdq._last_start(e.task_id, t.created_at) s (at);
    perform rdq._drop_superseded_events(ended);
  end if;
end
$$;

-- Returns when a task last started its work from the beginning, or no row if it never has. A task that resumes did so
-- at its first attempt, however that ended. An attempt that its producer made counts as of the submit.
create or replace function rdq._last_start(task_id uuid, created_at timestamptz) returns setof timestamptz
language sql stable
-- Inlined. Reads attempt_pkey backwards.
as $$
  select coalesce(a.started_at, _last_start.created_at)
  from rdq.attempt a
  where a.task_id = _last_start.task_id and case
    -- Spares the usual task a look at its saved values.
    when a.attempt_no = 1 and a.outcome <> 'RELEASED' then true
    when exists (select from rdq._saved_values(_last_start.task_id) s where s.kind in ('checkpoint', 'resumed'))
      then a.attempt_no = 1
    else a.outcome <> 'RELEASED' or rdq._is_snooze(a.outcome, a.error_type)
  end
  order by a.attempt_no desc
  limit 1
$$;

-- Lets _last_start() know that a task with a key has resumed, although its handler has since cleared the checkpoint.
create or replace function rdq._note_resumed(id uuid) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
begin
  insert into rdq.saved_value (task_id, kind, saved_at)
  select t.id, 'resumed', rdq._saved_at(t.id, clock_timestamp())
  from rdq.task t
  where t.id = _note_resumed.id and t.dedupe_key is not null
  on conflict on constraint saved_value_pkey do update set saved_at = excluded.saved_at;
end
$$;

-- Tells whether a task that dies for this reason takes the place of older letters of its key. It does if its own attempt has
-- ended it: recovery then sends it instead, or it was rejected or may have had its effect, which an older payload must not
-- undo.
create or replace function rdq._may_supersede(dead_reason text) returns boolean
language sql immutable
return dead_reason not in ('CANCELLED', 'DEADLINE', 'UNROUTABLE', 'BEHIND');

-- Tells whether a newer task of the same key and handler has started after the death of a letter, and has ended, in a
-- queue that recovers.
create or replace function rdq._is_superseded(task_id uuid) returns boolean
language plpgsql stable
-- Runs with the settings of its callers. Reads key_end_by_key.
as $$
begin
  return exists (
    select
    from (
      select t.id, t.queue, t.created_at, rdq._end_hash(rdq._key_hash(t.dedupe_key), t.handler) as hash
      from rdq.task t
      where t.id = task_id
      limit 1
    ) t
    join rdq.key_end e on e.key_hash = any (array[t.hash, substr(t.hash, 1, 8)]) and e.created_at > t.created_at
    where (e.queue = t.queue and e.at > rdq._died_at(t.id)) is true
  );
end
$$;

-- Returns when a letter died, also if it is archived or out for an extra attempt; null for any other task.
create or replace function rdq._died_at(letter_id uuid) returns timestamptz
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  return coalesce(
    (select d.dead_at from rdq.dead d where d.task_id = letter_id),
    (select r.was_at from rdq.redriven r
      where r.task_id = letter_id and (r.recovery_id is not null and r.outcome is null and (r.letter).task_id is not null) is true limit 1),
    (select a.dead_at from rdq.archived a where a.task_id = letter_id)
  );
end
$$;

-- Returns those tasks that must not become live, because a holder of their key, or an earlier one among them, does their work.
-- A letter that its strict lane waits for is never among them: the holder may be waiting behind it.
create or replace function rdq._duplicates(task_ids uuid[], to_queue text default null, to_handler text default null)
returns uuid[]
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
begin
  return array(
    select k.id
    from (
      select t.id, t.dedupe_key, t.queue, row_number() over line > 1 and t.is_withdrawn
        or min(t.start_at) filter (where not t.misses_changes) over line <= t.start_at as is_left_to_earlier
      from (
        select t.id, t.dedupe_key, q.queue, coalesce(t.seq, rdq._seq_at(t.created_at)) as seq,
          coalesce(to_handler collate "C", t.handler) as handler, greatest(t.run_at, moment) as start_at,
          exists (select from rdq.withdrawal)
            and rdq._is_withdrawn(t.id, (select x.life from rdq.dead x where x.task_id = t.id)) as is_withdrawn,
          exists (select from rdq.saved_value) and rdq._misses_changes(t.id, q.queue) as misses_changes
        from rdq.task t
        cross join lateral (select coalesce(to_queue collate "C", t.queue)) q (queue)
        where t.id = any (task_ids) and t.dedupe_key is not null
        offset 0
      ) t
      window line as (
        partition by t.queue, t.dedupe_key, t.handler
        -- A withdrawn letter does not do the work of its replacement.
        order by t.is_withdrawn, t.seq, t.id
        rows between unbounded preceding and 1 preceding
      )
    ) k
    where case when (select x.blocks and x.queue = k.queue from rdq.dead x where x.task_id = k.id) is not true then
      k.is_left_to_earlier
        or rdq._stand_in_for(k.id, k.queue, rdq._key_hash(k.dedupe_key), to_handler) is not null
    end
  );
end
$$;

-- Returns a holder of a letter's key in this queue that does its work, or null. A newer one with a checkpoint counts
-- too, because an older payload must not undo it.
create or replace function rdq._stand_in_for(letter_id uuid, queue text, key_hash bytea, to_handler text default null)
returns uuid
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  letter record;
begin
  select coalesce(to_handler, t.handler) as handler, greatest(t.run_at, clock_timestamp()) as start_at, t.created_at
  into letter
  from rdq.task t
  where t.id = letter_id;
  return (
    select h.task_id
    from rdq._holders(queue, key_hash) h
    cross join lateral rdq._can_stand_in(h.task_id, letter.handler, letter.start_at)
    where rdq._takes_work(h.task_id) and not rdq._is_withdrawn(h.task_id, (select d.life from rdq.due d where d.task_id = h.task_id))
      and case when exists (select from rdq.saved_value) and rdq._misses_changes(h.task_id, h.queue)
        then (select t.created_at from rdq.task t where t.id = h.task_id) > letter.created_at
        else true
      end
    limit 1
  );
end
$$;

-- Tells whether a later change of a task's key needs a task of its own, as it would get from a submit (join.sql).
create or replace function rdq._misses_changes(task_id uuid, queue text) returns boolean
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  return rdq._has_checkpoint(task_id) and rdq._dedupes_waiting(array[queue]) <> '{}';
end
$$;

-- Tells whether work may be left to a holder: not if it can never run again, or is a dead letter that has only an extra attempt.
create or replace function rdq._takes_work(holder uuid) returns boolean
language plpgsql stable
-- Runs with the settings of its callers.
as $$
declare
  moment constant timestamptz := clock_timestamp();
begin
  -- It may have no ticket, because the caller is a claim that has taken it.
  return coalesce(
    (select true from rdq.redriven r
      where r.task_id = holder and (r.recovery_id is not null and r.outcome is null and (r.letter).task_id is not null) is true limit 1),
    (select rdq._unfit_reason(d, greatest(moment, d.due_at)) is not null from rdq.due d where d.task_id = holder),
    (
      select case when l.expires_at <= moment and l.give_up_at <= moment then rdq._sql_session(holder) is null end
      from rdq.lease l
      where l.task_id = holder
    )
  ) is not true;
end
$$;
