-- Withdrawn: a withdrawn task that has not succeeded is cancelled. It keeps its mark, a row of rdq.withdrawal.
--
-- No worker waits for a producer, so a withdrawal locks nothing of a running task. Until the mark commits, the task may
-- fail, die, or even be redriven. Such a mark is therefore open: it holds in any life. Whoever has the ticket obeys it:
--
--   the end of an attempt    buries the task instead of retrying it              _conclude(), _return()
--   a claim                  buries it instead of starting it                    _enforce_exclusion()
--   any death                has the reason CANCELLED, and no event              _bury()
--   recovery, a redrive      leave it, unless a person has asked for this task   _eligibility(), _redrive_letters()
--   a tick                   cancels it if it ended before the mark committed    _finish_withdrawals()
--
-- Once the task has ended, its mark is closed: it holds only in that life. So a redrive that overrules the withdrawal
-- runs the task, and a revert of that redrive leaves it withdrawn again.

-- Marks a task as withdrawn in a life. Null makes an open mark.
create or replace function rdq._mark_withdrawn(task_id uuid, life integer) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
begin
  insert into rdq.withdrawal (task_id, created_at, at, life)
  select t.id, t.created_at, clock_timestamp(), _mark_withdrawn.life
  from rdq.task t
  where t.id = _mark_withdrawn.task_id;
end
$$;

-- Returns the marks of a task. Those of an earlier task with the same id do not count.
create or replace function rdq._withdrawal_marks(task_id uuid) returns table (at timestamptz, life integer)
language sql stable
-- Inlined. Reads withdrawal_pkey and audit_by_task.
as $$
  select w.at, w.life
  from rdq.withdrawal w
  where w.task_id = _withdrawal_marks.task_id
    and (select t.created_at = w.created_at from rdq.task t where t.id = w.task_id)
  union all
  -- A task that was running when 0.6.0 withdrew it has only its row in the audit.
  select a.at, (a.before -> 'redrive_count')::integer
  from rdq.audit a
  where a.task_id = _withdrawal_marks.task_id
    and (a.action = 'withdraw' and a.before ->> 'status' = 'IN_FLIGHT') is true
    and jsonb_typeof(a.before -> 'redrive_count') = 'number'
    and (select t.created_at < a.at from rdq.task t where t.id = a.task_id)
$$;

-- Returns when a task was withdrawn in this life, or null. A null life is that of its lease; if that has just ended,
-- any life counts, because a task too many is better than a lost replacement.
create or replace function rdq._withdrawn_at(task_id uuid, life integer) returns timestamptz
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- The offset keeps max() from walking audit_by_time.
  return (
    select max(m.at)
    from (select m.* from rdq._withdrawal_marks(task_id) m offset 0) m
    where (
      m.life = coalesce(_withdrawn_at.life, (select l.life from rdq.lease l where l.task_id = _withdrawn_at.task_id))
    ) is not false
  );
end
$$;

-- Tells whether a task was withdrawn in this life, as _withdrawn_at() decides.
create or replace function rdq._is_withdrawn(task_id uuid, life integer) returns boolean
language plpgsql stable
as $$
begin
  return rdq._withdrawn_at(task_id, life) is not null;
end
$$;

-- Returns up to when a redrive overrules withdrawals. It does so only for tasks that it has selected by their ids or as
-- CANCELLED, and not for those that it sends again or takes along, for which _unedited() has removed its start.
create or replace function rdq._overrules_until(run rdq.run) returns timestamptz
language sql immutable
return case
  when not isfinite(run.began_at) then '-infinity'
  when run.is_listed or run.filter ? 'task_ids' or run.filter ->> 'dead_reason' = 'CANCELLED' then run.began_at
  else '-infinity'
end;

-- Returns the latest _overrules_until() of the unfinished redrives that may send letters of a queue.
create or replace function rdq._overruled_until(queue text) returns timestamptz
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  return (
    select coalesce(max(rdq._overrules_until(r)), '-infinity')
    from rdq.run r
    where r.settled_at is null and r.verb = 'redrive' and r.state in ('RUNNING', 'PAUSED', 'HALTED')
      and not r.is_recovery
      and coalesce(r.filter ->> 'queue' = queue, rdq._permitted(queue, r.queues))
  );
end
$$;

-- Confines the open marks of a task to the life that has ended. The caller has its ticket, unless it has succeeded.
create or replace function rdq._close_withdrawal(task_id uuid, life integer) returns void
language plpgsql
-- Runs with the settings of its callers. "is true" leaves the planner only the primary key.
as $$
begin
  update rdq.withdrawal w
  set life = _close_withdrawal.life
  where w.task_id = _close_withdrawal.task_id and (w.life is null) is true;
end
$$;

-- Decides the dead reason of a withdrawn task. died_as is the reason that it has, if it is a letter already.
create or replace function rdq._withdrawn_reason(task_id uuid, queue text, life integer, died_as text) returns text
language plpgsql stable
-- Runs with the settings of its callers.
as $$
declare
  ban constant text := rdq._ban(task_id, life);
begin
  -- If the task runs once, a person must find out whether its work was done. Alerts ignore CANCELLED.
  return case when ban is null then 'CANCELLED' else coalesce(died_as, ban) end;
end
$$;

-- Cancels withdrawn dead letters, archived or not, unless they were deleted, and lets their lanes go on. The caller has
-- locked them.
create or replace function rdq._cancel_letters(letters rdq.dead[]) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
declare
  letter record;
begin
  -- They have died before, so this is neither counted nor announced. As with rdq.cancel, they get the present time.
  for letter in
    select l.*, rdq._withdrawn_reason(l.task_id, l.queue, l.life, l.reason) as new_reason from unnest(letters) l
  loop
    perform rdq._close_withdrawal(letter.task_id, letter.life);
    delete from rdq.dead_event e
    where e.task_id = letter.task_id and (letter.new_reason = 'CANCELLED' and e.state in ('HELD', 'DORMANT')) is true;
    continue when letter.reason = letter.new_reason and letter.blocks is not true;
    update rdq.dead x
    set reason = letter.new_reason, blocks = case when x.lane_id is not null then false end,
      dead_at = case letter.new_reason when 'CANCELLED' then clock_timestamp() else x.dead_at end
    where x.task_id = letter.task_id;
    if not found then
      update rdq.archived a set reason = letter.new_reason where a.task_id = letter.task_id;
    end if;
  end loop;
  perform rdq._go_on_without(l.queue, l.lane_id, min(l.seq) filter (where l.reason <> 'BEHIND'))
  from unnest(letters) l
  where l.blocks
  group by l.queue, l.lane_id;
end
$$;

-- Cancels those of the tasks that are withdrawn letters, and tells whether there was one. It waits for no lock, and
-- leaves to a later claim or tick what it would have to wait for.
create or replace function rdq._cancel_withdrawn_letters(task_ids uuid[]) returns boolean
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  letters rdq.dead[] := array(
    select x from rdq.dead x where x.task_id = any (task_ids) order by x.task_id for update skip locked
  ) || array(
    select jsonb_populate_record(null::rdq.dead, to_jsonb(a)) from rdq.archived a
    where a.task_id = any (task_ids) order by a.task_id for update skip locked
  );
begin
  letters := array(
    select x
    from unnest(letters) x
    where case
      when not rdq._is_withdrawn(x.task_id, x.life) then false
      when x.blocks then rdq._lock_parked(x.lane_id)
      else true
    end
  );
  perform rdq._cancel_letters(letters);
  return letters <> '{}';
end
$$;

-- Lets those lanes go on whose dead head is withdrawn, and tells whether there was one. It waits for no lock.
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
    where case when exists (select from rdq._withdrawal_marks(h.task_id)) then rdq._is_withdrawn(h.task_id, h.life) end
  loop
    if rdq._cancel_withdrawn_letters(array[head.task_id]) then
      has_cancelled := true;
    else
      perform rdq._give_turns(array[queue], array[head.lane_id], array[clock_timestamp() + rdq._locked_delay()]);
    end if;
  end loop;
  return has_cancelled;
end
$$;

-- Cancels the tasks with an open mark that no longer run, and closes the marks of those that have succeeded. It waits
-- for no lock.
create or replace function rdq._finish_withdrawals(max_tasks integer, queues text[]) returns void
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- Reads withdrawal_open, which has little more than the withdrawn tasks that still run.
  ended constant uuid[] := array(
    select w.task_id
    from rdq.withdrawal w
    where w.life is null and (select l.task_id from rdq.lease l where l.task_id = w.task_id) is null
      and (select t.queue = any (queues collate "C") from rdq.task t where t.id = w.task_id) is not false
    order by w.at
    limit max_tasks
  );
  deaths rdq.dead[];
begin
  if ended = '{}' then
    return;
  end if;
  perform rdq._cancel_withdrawn_letters(ended);
  with taken as (
    delete from rdq.due d
    where d.ctid = any (array(
      select o.ctid from rdq.due o
      where o.task_id = any (ended) and rdq._is_withdrawn(o.task_id, o.life) for update skip locked
    ))
    returning d.*
  )
  select array_agg(rdq._new_death(d.task_id, d.queue, d.life, 'CANCELLED')) into deaths from taken d;
  perform rdq._bury_waiting(deaths) where deaths is not null;
  -- The mark of a success stays, because a broker's success can be taken back. That locks the attempt, as a purge does.
  perform rdq._close_withdrawal(a.task_id, a.life)
  from (
    select a.task_id, a.life from rdq.attempt a
    where a.task_id = any (ended) and (a.outcome = 'SUCCEEDED') is true for update skip locked
  ) a;
  -- A task may have been purged before its mark committed.
  perform rdq._forget_withdrawals(ended);
end
$$;

-- Deletes the marks of those tasks that no longer exist.
create or replace function rdq._forget_withdrawals(task_ids uuid[]) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
begin
  delete from rdq.withdrawal w
  where w.ctid = any (array(
    select o.ctid
    from rdq.withdrawal o
    where o.task_id = any (task_ids)
      and (select t.created_at from rdq.task t where t.id = o.task_id) is distinct from o.created_at
    for update skip locked
  ));
end
$$;

-- Lets a lane go on after its task at seq was withdrawn. seq is null if that task was parked itself, and so held up
-- no other.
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
  locked rdq.dead[];
  parked rdq._ticket[];
begin
  -- Parked letters wait for their head to be sent, which will never happen now. So they wait again with the budgets that
  -- they had, up to the first letter that has died for another reason, or whose event of on_dead was sent. Reads
  -- dead_blocking.
  if head.reason = 'BEHIND' and head.seq > _go_on_without.seq then
    locked := array(
      select p
      from rdq.dead p
      where p.lane_id = head.lane_id and p.blocks and p.seq <= coalesce((
        select o.seq - 1 from rdq.dead o
        where o.lane_id = head.lane_id and o.blocks and o.reason <> 'BEHIND' order by o.seq limit 1
      ), p.seq)
      order by p.seq
      for update
    );
    -- Under an old snapshot, this fails (40001) if an event was sent since.
    perform from rdq.dead_event e
    where e.task_id = any (array(select l.task_id from unnest(locked) l))
    for update skip locked;
    with taken as (
      delete from rdq.dead x
      where x.task_id = any (array(
        select l.task_id
        from unnest(locked) l
        where (
          l.seq >= (select min(o.seq) from unnest(locked) o, rdq._dead_event(o.task_id, o.queue, 'SENT'))
        ) is not true
      ))
      returning x.*
    )
    select array_agg(rdq._new_ticket(
      x.task_id, x.queue, life => x.life, lane_id => x.lane_id, seq => x.seq,
      -- Its run_at, a snooze or a Retry-After still holds.
      due_at => greatest(clock_timestamp(), t.run_at, case when (a.last).life = x.life then (a.last).asked_until end),
      give_up_at => coalesce(
        (select k.give_up_at from rdq._kept_deadline(x.task_id, x.life) k), rdq._deadline(x.life, t.give_up_at, a.last)
      )
    ))
    into parked
    from taken x
    cross join lateral (select t.give_up_at, t.run_at from rdq.task t where t.id = x.task_id limit 1) t
    left join lateral (
      select a as last from rdq.attempt a where a.task_id = x.task_id order by a.attempt_no desc limit 1
    ) a on true;
    perform rdq._give_keys(array(select p.task_id from unnest(parked) p)), rdq._schedule(parked)
    where parked is not null;
  end if;
  perform rdq._wake_lanes(array[queue], array[lane_id]);
end
$$;

-- Locks the parked letters of a lane without waiting, and tells whether it has got all. If so, _go_on_without() will
-- not wait either.
create or replace function rdq._lock_parked(lane_id uuid) returns boolean
language plpgsql
-- Runs with the settings of its callers. Reads dead_blocking.
as $$
declare
  parked constant uuid[] := array(
    select x.task_id from rdq.dead x where x.lane_id = _lock_parked.lane_id and x.blocks and x.reason = 'BEHIND'
  );
begin
  return cardinality(parked)
    = cardinality(array(select x.task_id from rdq.dead x where x.task_id = any (parked) for update skip locked));
end
$$;
