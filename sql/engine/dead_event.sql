-- Dead events: the event of on_dead is final. Its handler may refund an order, so after it only a person runs the task.
--
-- The event of a letter that recovery may take is therefore held. A task's row in rdq.dead_event has a state:
--
--   HELD      the event waits for held_until. A cancel, an archive or a purge sends it sooner. If a person's redrive
--             may still send the letter by then, both times become null, and it waits until its queue has no such run
--   DORMANT   its time came after a delivery or a redrive. A revert of that redrive makes it HELD again
--   SENT      recovery leaves the letter alone, whatever the settings become. An imported letter counts as SENT
--   UNKNOWN   recovery has taken a letter without a row: one that died before on_dead was set, or before this table
--             was there. Its event may have been sent, so it gets none in this life
--
-- A withdrawal or a superseding success deletes a HELD row. Each new death replaces the row, unless it is SENT or
-- UNKNOWN for that very life. A row says nothing about a letter in another queue, to which a redrive has moved its
-- task. Queues without on_dead have no rows.
--
-- Locks. Whoever sends an event has locked the letter's ticket, and so has recovery before it reads the state. So only
-- one of them gets the letter. A row is written after its ticket was locked. A superseding success waits for neither:
-- if one is locked, it leaves a note in rdq.key_end, which the sender reads.

-- Sends or holds the events of tasks that _bury() has just buried and counted.
create or replace function rdq._tell_deaths(task_ids uuid[]) returns void
language plpgsql
-- Runs with the settings of _bury().
as $$
declare
  letters rdq.dead[];
  unheld rdq.dead[];
begin
  select array_agg(d.letter order by i.place) into letters
  from unnest(task_ids) with ordinality as i (id, place)
  cross join lateral (select d as letter from rdq.dead d where d.task_id = i.id limit 1) d
  where (select t.headers ? 'rdq.event' from rdq.task t where t.id = i.id) is not true and (
    select e.state in ('SENT', 'UNKNOWN') and (e.queue, e.life) = ((d.letter).queue, (d.letter).life)
    from rdq.dead_event e
    where e.task_id = i.id
  ) is not true;
  -- The row of an earlier death says nothing about this one, and a SENT one would keep recovery from it.
  delete from rdq.dead_event e where e.task_id = any (array(select l.task_id from unnest(letters) l));
  unheld := rdq._hold_dead_events(letters);
  perform rdq._send_dead_events(unheld) where unheld <> '{}';
end
$$;

-- Holds the events of those letters that recovery may take, for as long as it may. Returns the others, in their order.
create or replace function rdq._hold_dead_events(letters rdq.dead[]) returns rdq.dead[]
language plpgsql
-- Runs with the settings of its callers.
as $$
declare
  recovering record;
  held uuid[] := '{}';
begin
  for recovering in
    select l.queue, array_agg(l.task_id) as task_ids
    from unnest(letters) l
    group by l.queue
    having exists (select from rdq._recover_setting(l.queue)) and (rdq._on_dead(l.queue)).target is not null
  loop
    with written as (
      insert into rdq.dead_event (task_id, queue, life, state, dead_at, held_until, key_hash)
      select d.task_id, d.queue, d.life, 'HELD', d.dead_at, r.until,
        -- Nothing supersedes a letter that its strict lane waits for.
        case when d.blocks is not true then
          (select rdq._end_hash(rdq._key_hash(t.dedupe_key), t.handler) from rdq.task t where t.id = d.task_id)
        end
      from rdq._may_recover(recovering.queue, recovering.task_ids) r
      cross join lateral (select d.* from rdq.dead d where d.task_id = r.task_id limit 1) d
      on conflict on constraint dead_event_pkey do update
      set (state, dead_at, held_until) = ('HELD', coalesce(dead_event.dead_at, excluded.dead_at), excluded.held_until)
      returning dead_event.task_id
    )
    select held || array_agg(w.task_id) into held from written w;
  end loop;
  return array(select l from unnest(letters) l where l.task_id not in (select unnest(held)));
end
$$;

-- Submits the events of letters to the targets that their queues have now, and records that. Where on_dead was removed,
-- it forgets them.
create or replace function rdq._send_dead_events(letters rdq.dead[]) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
declare
  batch record;
begin
  for batch in
    select rdq._on_dead(l.queue) as hook, array_agg(l::rdq.dead) as letters, array_agg(l.task_id) as task_ids
    from unnest(letters) l
    group by l.queue
  loop
    if (batch.hook).target is null then
      delete from rdq.dead_event e where e.task_id = any (batch.task_ids);
    else
      perform rdq._note_announced(batch.letters);
      perform rdq._emit(batch.hook, array(select rdq._death_event('dead', l) from unnest(batch.letters) l));
    end if;
  end loop;
end
$$;

-- Records that recovery must leave these letters alone, because their events were sent, or may have been.
create or replace function rdq._note_announced(letters rdq.dead[]) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
begin
  insert into rdq.dead_event (task_id, queue, life, state)
  select l.task_id, l.queue, l.life, 'SENT' from unnest(letters) l
  on conflict on constraint dead_event_pkey do update
  set (queue, life, state, dead_at, held_until, key_hash) = (excluded.queue, excluded.life, 'SENT', null, null, null);
end
$$;

-- Notes that recovery takes these letters, which the caller has locked. Under an old snapshot, the insert fails
-- (40001) for a letter whose event was sent since.
create or replace function rdq._note_taken(task_ids uuid[]) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
begin
  insert into rdq.dead_event (task_id, queue, life, state)
  select d.task_id, d.queue, d.life, 'UNKNOWN'
  from rdq.dead d
  where d.task_id = any (task_ids) and (rdq._on_dead(d.queue)).queue is not null
  on conflict do nothing;
end
$$;

-- Returns the setting on_dead of a queue. Its queue is null if it was never set, and its target also after its removal.
create or replace function rdq._on_dead(queue text) returns rdq.event_target
language plpgsql stable
as $$
begin
  return (select s from rdq.event_target s where s.queue = _on_dead.queue collate "C" and s.setting = 'on_dead');
end
$$;

-- Returns one row if the event of a task's letter in this queue is in this state.
create or replace function rdq._dead_event(task_id uuid, queue text, state text) returns setof rdq.dead_event
language sql stable
-- Inlined. "is true" leaves the planner only the primary key.
as $$
  select e.*
  from rdq.dead_event e
  where e.task_id = _dead_event.task_id
    and (e.queue = _dead_event.queue collate "C" and e.state = _dead_event.state collate "C") is true
  limit 1
$$;

-- Sends the events that are held for any of these letters, archived or not, whose tickets the caller has locked.
create or replace function rdq._send_held_events(task_ids uuid[]) returns void
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  held constant uuid[] := array(
    select e.task_id from rdq.dead_event e where e.task_id = any (task_ids) and (e.state = 'HELD') is true for update
  );
begin
  if held <> '{}' then
    perform rdq._send_dead_events(rdq._without_done(array(
      select l.letter
      from (
        select d from rdq.dead d where d.task_id = any (held)
        union all
        select jsonb_populate_record(null::rdq.dead, to_jsonb(a)) from rdq.archived a where a.task_id = any (held)
      ) l (letter)
      cross join lateral rdq._dead_event((l.letter).task_id, (l.letter).queue, 'HELD') e
      order by e.dead_at, e.task_id
    )));
  end if;
end
$$;

-- A tick's work: in each of these queues, sends up to `most` held events whose time has come. It waits for no lock.
-- Returns zero if there may be more, and otherwise null.
create or replace function rdq._send_due_events(most integer, queues text[]) returns interval
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  hook rdq.event_target;
  due uuid[];
  letters rdq.dead[];
  again_in interval;
begin
  for hook in select s.* from rdq.event_target s where s.queue = any (queues) and s.setting = 'on_dead' loop
    due := rdq._lock_due_events(hook.queue, most);
    continue when due = '{}';
    letters := array(select d from rdq.dead d where d.task_id = any (due) and (d.queue = hook.queue) is true);
    update rdq.dead_event e set state = 'DORMANT' where e.task_id = any (due);
    -- Recovery is asked again, because "within" may have been raised.
    letters := rdq._hold_dead_events(rdq._without_done(letters));
    perform rdq._send_dead_events(rdq._hold_for_redrives(hook.queue, rdq._hold_with_later(letters)));
    if cardinality(due) = most then
      again_in := '0';
    end if;
  end loop;
  return again_in;
end
$$;

-- Returns the unfinished redrives of people that may send letters of a queue.
create or replace function rdq._open_redrives(queue text) returns setof rdq.run
language sql stable
-- Inlined. Reads the index run_open.
as $$
  select r.*
  from rdq.run r
  where r.settled_at is null and r.finished_at is null and r.verb = 'redrive' and not r.is_recovery
    and (coalesce(r.filter ->> 'queue' = queue, rdq._permitted(queue, r.queues)) or r.to_queue = queue)
$$;

-- Holds the events of those letters that an unfinished redrive may still send, and returns the others, in their order.
-- Without times, a tick does not read them again meanwhile. The caller has locked letters and events.
create or replace function rdq._hold_for_redrives(queue text, letters rdq.dead[]) returns rdq.dead[]
language plpgsql
-- Runs with the settings of _send_due_events().
as $$
declare
  -- Besides what was dead at its start, a redrive sends what has died again, and what is parked behind either.
  held constant uuid[] := array(
    select l.task_id
    from rdq._open_redrives(_hold_for_redrives.queue) r, unnest(letters) l
    where l.dead_at <= r.began_at or l.redrive_id = r.run_id or l.reason = 'BEHIND'
  );
begin
  update rdq.dead_event e set (state, dead_at, held_until) = ('HELD', null, null) where e.task_id = any (held);
  return array(select l from unnest(letters) l where l.task_id not in (select unnest(held)));
end
$$;

-- Locks up to `most` of a queue's held events whose time has come, with their tickets or successes, and returns
-- the ids. It passes over a task that runs or is out for an extra attempt: it is open whether that stays dead.
create or replace function rdq._lock_due_events(queue text, most integer) returns uuid[]
language plpgsql
-- Runs with the settings of _send_due_events().
as $$
declare
  name constant text collate "C" := queue;
  moment constant timestamptz := clock_timestamp();
  -- held_until is too late if "within" has been lowered since.
  oldest constant timestamptz := moment - (select s.within from rdq._recover_setting(name) s);
  -- Reads dead_event_by_end and dead_event_by_death.
  due constant uuid[] := array(
    select e.task_id
    from ((
      select e.task_id from rdq.dead_event e
      where e.queue = name and e.state = 'HELD' and e.held_until <= moment
      order by e.held_until
    ) union all (
      select e.task_id from rdq.dead_event e
      where e.queue = name and e.state = 'HELD' and e.dead_at < oldest and (e.held_until > moment) is true
      order by e.dead_at
    ) union all (
      select e.task_id from rdq.dead_event e
      where e.queue = name and e.state = 'HELD' and e.held_until is null
        and not exists (select from rdq._open_redrives(name))
      order by e.held_until
    )) e
    where (select true from rdq.lease l where l.task_id = e.task_id) is null and not rdq._is_out(e.task_id)
    limit most
  );
begin
  return case when due = '{}' then due else rdq._lock_held_events(due) end;
end
$$;

-- Locks the tickets or successes of these tasks, then their held events, and returns the ids for which it has got both.
-- It waits for no lock, and leaves out a task that runs or is out for an extra attempt.
create or replace function rdq._lock_held_events(task_ids uuid[]) returns uuid[]
language plpgsql
-- Runs with the settings of its callers.
as $$
declare
  locked uuid[];
begin
  locked := array(select d.task_id from rdq.dead d where d.task_id = any (task_ids) for update skip locked)
    || array(select d.task_id from rdq.due d where d.task_id = any (task_ids) for update skip locked)
    || array(
      select a.task_id from rdq.attempt a
      where a.task_id = any (task_ids) and (a.outcome = 'SUCCEEDED') is true for update skip locked
    )
    || array(select a.task_id from rdq.archived a where a.task_id = any (task_ids) for update skip locked);
  return array(
    select e.task_id from rdq.dead_event e
    where e.task_id = any (locked) and (e.state = 'HELD' and not rdq._is_out(e.task_id)) is true
    for update skip locked
  );
end
$$;

-- Holds again the events of letters that a revert has put back. The caller has their tickets.
create or replace function rdq._wake_dead_events(task_ids uuid[]) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
begin
  update rdq.dead_event e set state = 'HELD' where e.task_id = any (task_ids) and (e.state = 'DORMANT') is true;
end
$$;

-- Lets the deaths that a revert is about to write stand for the letters that the redrive had sent. So a letter that has
-- had its event, or may have, gets no second one and is as closed to recovery as it was. The caller has their tickets.
create or replace function rdq._carry_dead_events(deaths rdq.dead[], letters rdq.dead[]) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
begin
  insert into rdq.dead_event (task_id, queue, life, state)
  select d.task_id, d.queue, d.life, coalesce(e.state, 'UNKNOWN')
  from unnest(deaths) d
  join unnest(letters) l on l.task_id = d.task_id
  left join lateral (
    select e.state from rdq.dead_event e where e.task_id = l.task_id and (e.queue = l.queue) is true limit 1
  ) e on true
  where (rdq._on_dead(d.queue)).queue is not null and coalesce(e.state in ('SENT', 'UNKNOWN'), d.queue = l.queue)
  on conflict on constraint dead_event_pkey do update
  set (queue, life, state) = (excluded.queue, excluded.life, excluded.state);
end
$$;

-- Drops the held events of letters whose work a newer task has done. `ended` held the keys of tasks that have just
-- succeeded or died. It waits for no lock. For an event that it cannot lock, it leaves a note to _without_done().
create or replace function rdq._drop_superseded_events(ended rdq.dedupe[]) returns void
language plpgsql
-- Runs with the settings of _end_keys(). Reads dead_event_by_key.
as $$
declare
  success record;
  locked uuid[];
begin
  for success in
    select k.queue, s.at, newer.key_hash, newer.created_at, older.task_ids
    from unnest(ended) k
    cross join lateral (
      select rdq._end_hash(k.key_hash, t.handler) as key_hash, t.created_at from rdq.task t
      where t.id = k.task_id
        and (select a.outcome from rdq.attempt a where a.task_id = t.id order by a.attempt_no desc limit 1)
          = 'SUCCEEDED'
      limit 1
    ) newer
    cross join lateral rdq._last_start(k.task_id, newer.created_at) s (at)
    cross join lateral (
      select array_agg(o.task_id) as task_ids
      from rdq.dead_event o
      where o.key_hash = newer.key_hash and o.state = 'HELD'
        and (o.queue = k.queue and (o.dead_at < s.at or rdq._died_at(o.task_id) < s.at)) is true
        and (select t.created_at < newer.created_at from rdq.task t where t.id = o.task_id)
    ) older
    where older.task_ids is not null
  loop
    locked := rdq._lock_held_events(success.task_ids);
    delete from rdq.dead_event e where e.task_id = any (locked);
    insert into rdq.key_end (queue, at, key_hash, created_at)
    select success.queue, success.at, rdq._success_hash(success.key_hash), success.created_at
    where cardinality(locked) < cardinality(success.task_ids);
  end loop;
end
$$;

-- Returns the key_end.key_hash of a note that a task with this hash has succeeded. No task has such a hash.
create or replace function rdq._success_hash(key_hash bytea) returns bytea
language sql immutable
return key_hash || decode('01', 'hex');

-- Drops the events that a superseding success could not lock, and returns the other letters, in their order. The caller
-- has locked the letters and their events.
create or replace function rdq._without_done(letters rdq.dead[]) returns rdq.dead[]
language plpgsql
-- Runs with the settings of its callers. Reads key_end_by_key.
as $$
declare
  done constant uuid[] := array(
    select l.task_id
    from unnest(letters) l
    cross join lateral (select e.key_hash, e.dead_at from rdq.dead_event e where e.task_id = l.task_id limit 1) e
    cross join lateral (
      select from rdq.key_end k
      where k.key_hash = rdq._success_hash(e.key_hash)
        and k.created_at > (select t.created_at from rdq.task t where t.id = l.task_id)
        and (k.queue = l.queue and k.at > least(e.dead_at, l.dead_at)) is true
      limit 1
    ) k
  );
begin
  delete from rdq.dead_event e where e.task_id = any (done);
  return array(select l from unnest(letters) l where l.task_id <> all (done));
end
$$;

-- Holds the events of these letters of one queue for as long as that of a later letter with their key and handler,
-- whose delivery would do their work. Returns the others, in their order. The caller has locked letters and events.
create or replace function rdq._hold_with_later(letters rdq.dead[]) returns rdq.dead[]
language plpgsql
-- Runs with the settings of _send_due_events(). Reads dead_event_by_key, once for each key.
as $$
declare
  same_key record;
  later rdq.dead_event;
  held uuid[] := '{}';
begin
  for same_key in
    select e.key_hash, array_agg(e.task_id) as task_ids
    from rdq.dead_event e
    where e.task_id = any (array(select l.task_id from unnest(letters) l)) and (e.key_hash <> '') is true
    group by e.key_hash
  loop
    select max(o.dead_at), max(o.held_until) into later.dead_at, later.held_until
    from rdq.dead_event o
    where o.key_hash = same_key.key_hash and o.state = 'HELD' and (o.queue = letters[1].queue) is true;
    -- The times only grow, so two events never hold each other for good.
    with changed as (
      update rdq.dead_event e set (state, dead_at, held_until) = ('HELD', later.dead_at, later.held_until)
      where e.task_id = any (same_key.task_ids)
        and ((e.dead_at, e.held_until) < (later.dead_at, later.held_until)) is true
      returning e.task_id
    )
    select held || array_agg(c.task_id) into held from changed c;
  end loop;
  return array(select l from unnest(letters) l where l.task_id not in (select unnest(held)));
end
$$;
