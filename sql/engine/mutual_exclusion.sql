-- Mutual exclusion: a claim puts back a task that must not start beside one that runs. There are two such rules:
--
--   one task of a dedupe key at a time                    here
--   few suspects (possible poison tasks) on one worker    suspect.sql
--
-- The task gets a new ticket and is due again half a second later; one of many suspects waits longer. That is no
-- attempt, and needs nobody to wake it. These functions run with the settings of claim().

-- Returns those tasks of a claim that must not start now on this worker. It writes their new tickets, or leaves them to
-- _bury_unfit(), as it does a withdrawn task. Each of them has vanished at its last attempt or has a dedupe key: the
-- claim relies on that.
create or replace function rdq._enforce_exclusion(tickets rdq.due[], runner text, queues text[], moment timestamptz)
returns uuid[]
language plpgsql
as $$
declare
  put_back_for constant interval := '500 ms';
  max_multiple constant integer := 60;
  keyed record;
  last_key text collate "C";
  starting uuid[];
  needless uuid[] := '{}';
  later uuid[] := '{}';
begin
  for keyed in
    select d::rdq.due as ticket, d.task_id, d.queue, d.life, k.*, h.*, d.queue || k.key_hash::text as key,
      exists (select from rdq._extra(d.task_id, d.life)) as is_sent
    from unnest(tickets) d
    cross join lateral (
      select rdq._key_hash(t.dedupe_key) as key_hash, (t.dedupe_key in (
        select (select o.dedupe_key from rdq.task o where o.id = s.task_id)
        from rdq.stopping s
        where s.queue = any (queues collate "C") and s.expires_at > moment
      )) is true as may_be_stopping,
      case when exists (select from rdq._withdrawal_marks(d.task_id)) then
        rdq._is_withdrawn(d.task_id, d.life)
      end as is_withdrawn
      from rdq.task t
      where t.id = d.task_id and t.dedupe_key is not null
      limit 1
    ) k
    cross join lateral (
      select bool_or(h.task_id <> d.task_id) as has_others, bool_or(rdq._has_key_suffix(h.key_hash)) as has_suffix
      from (select h.* from rdq._holders(d.queue, k.key_hash) h order by h.key_hash desc limit 2) h
    ) h
    where k.is_withdrawn or k.may_be_stopping or h.has_others or h.has_suffix
    order by d.queue, k.key_hash, d.due_at
  loop
    if keyed.is_withdrawn then
      needless := needless || keyed.task_id;
      continue;
    elsif keyed.may_be_stopping or keyed.has_others or keyed.is_sent then
      if rdq._unfit_reason(keyed.ticket, moment) is not null
        or keyed.is_sent and rdq._gives_way(keyed.task_id, keyed.life, keyed.queue, keyed.key_hash)
      then
        needless := needless || keyed.task_id;
        continue;
      elsif (keyed.key = last_key) is true or not rdq._lock_other_holders(keyed.ticket, keyed.key_hash) then
        later := later || keyed.task_id;
      -- With a newer snapshot, because a lease may have been cancelled in the meantime.
      elsif rdq._stopping_with_key(keyed.task_id) is not null then
        later := later || keyed.task_id;
      end if;
      last_key := keyed.key;
    end if;
    if keyed.has_suffix and keyed.task_id is distinct from later[cardinality(later)] then
      starting := starting || keyed.task_id;
    end if;
  end loop;
  if starting is not null then
    later := later || rdq._close_to_joiners(starting);
  end if;
  later := later || (
    select rdq._beside_suspects(array_agg(t::rdq.due), runner)
    from unnest(tickets) t
    where (select a.outcome = 'LEASE_EXPIRED' and t.task_id <> all (needless || later) from rdq.attempt a
      where a.task_id = t.task_id order by a.attempt_no desc limit 1)
    having count(*) > 0
  );
  if later <> '{}' then
    -- The times differ, so that two claims which have each taken a task of one key do not meet again.
    perform rdq._schedule(
      array_agg(rdq._new_ticket(
        t.task_id, t.queue,
        clock_timestamp() + rdq._jittered(least(coalesce(v.most, 1), max_multiple) * put_back_for, jitter => 0.5),
        t.life, t.give_up_at, t.lane_id, t.seq
      )),
      ahead => '0'
    )
    from unnest(tickets) t
    -- v.most is an eighth of the suspects of a crash. The delay grows with it, so claims see about sixteen of them in a
    -- second, however many there are.
    left join lateral rdq._vanished_before(
      t.task_id, t.life, attempt_no => (select max(a.attempt_no) + 1 from rdq.attempt a where a.task_id = t.task_id)
    ) v on true
    where t.task_id = any (later);
  end if;
  return needless || later;
end
$$;

-- Keeps the holders of a key that this claim has not taken waiting until it commits. Returns false if one runs, or is
-- being taken.
create or replace function rdq._lock_other_holders(ticket rdq.due, key_hash bytea) returns boolean
language plpgsql
as $$
declare
  in_lane constant bytea := rdq._key_in_lane(key_hash, ticket.lane_id);
  -- A strict lane keeps its own tasks apart, and a redrive may have put thousands with one key there. Their rows are
  -- not read.
  strict_lane constant uuid := case (rdq._queue(ticket.queue)).lane_order when 'strict' then ticket.lane_id end;
  go_on_at constant bytea := case when strict_lane is null then in_lane else rdq._past(in_lane) end;
  others constant uuid[] := array(
    select h.task_id
    from (values (key_hash, in_lane), (go_on_at, rdq._past(key_hash))) r (low, high)
    cross join lateral (
      select h.task_id from rdq.dedupe h where h.queue = ticket.queue and h.key_hash between r.low and r.high offset 0
    ) h
    where (select (d.lane_id = strict_lane) is not true from rdq.due d where d.task_id = h.task_id)
      or (select true from rdq.lease l where l.task_id = h.task_id)
  );
  written bigint;
begin
  if exists (select from rdq.lease l where l.task_id = any (others)) then
    return false;
  end if;
  -- Writing their tickets makes a claim with an older snapshot fail. A joiner's lock is not in the way.
  update rdq.due d
  set life = d.life
  where d.ctid = any (array(
    select o.ctid from rdq.due o where o.task_id = any (others) for no key update skip locked
  ));
  get diagnostics written = row_count;
  return written = cardinality(others);
end
$$;

-- Tells whether a letter that recovery has sent gives way to a newer task of its key, by the rule of _duplicates().
create or replace function rdq._gives_way(task_id uuid, life integer, queue text, key_hash bytea) returns boolean
language plpgsql stable strict
as $$
begin
  return exists (
    select from rdq._extra(task_id, life) x where (x.letter).task_id is not null and (x.letter).blocks is not true
  ) and (rdq._stand_in_for(task_id, queue, key_hash) is not null or rdq._is_superseded(task_id));
end
$$;

-- Returns a task with the dedupe key of this one whose handler outlives its attempt. Under "waiting", that may be the
-- task itself.
create or replace function rdq._stopping_with_key(task_id uuid) returns uuid
language plpgsql stable
as $$
begin
  return (
    select s.task_id
    from (select t.id, t.queue, t.dedupe_key from rdq.task t where t.id = _stopping_with_key.task_id limit 1) t
    join rdq.stopping s on s.queue = t.queue and s.expires_at > clock_timestamp()
    where (select o.dedupe_key from rdq.task o where o.id = s.task_id) = t.dedupe_key
      and (s.task_id <> t.id or rdq._dedupes_waiting(array[t.queue]) <> '{}')
    limit 1
  );
end
$$;
