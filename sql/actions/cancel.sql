-- Cancel: ends a task that may still run. It becomes a dead letter with the reason CANCELLED, so nothing is lost.
--
-- A dead letter can be cancelled too, if recovery (the automatic redrive) may still send it. Its death is not counted
-- a second time, and its held event is sent. Its dead_at becomes the time of the cancel, so a redrive that began
-- earlier skips it.

create or replace function rdq.cancel(task_id uuid, reason text default null) returns void
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
declare
  task constant rdq.task := rdq._task(cancel.task_id, 'operator');
  was text;
begin
  -- Wait for the lock on the task's ticket. The lock's holder may move the ticket to another table, as a claim does
  -- from rdq.due to rdq.lease; the loop then reads the new status and tries there.
  loop
    was := rdq._status(task.id);
    if was = 'SUCCEEDED' or was = 'DEAD' and not exists (select from rdq._may_recover(task.queue, array[task.id])) then
      raise sqlstate 'RD004' using
        message = format('task %s is %s; nothing was changed', task.id, was),
        hint = 'Only a task that is PENDING or IN_FLIGHT can be cancelled, or a dead letter that recovery may still send.';
    elsif was = 'PENDING' and rdq._lock_ticket('rdq.due', (select d.ctid from rdq.due d where d.task_id = task.id), task.id)
      or was = 'IN_FLIGHT' and rdq._lock_ticket('rdq.lease', (select l.ctid from rdq.lease l where l.task_id = task.id), task.id)
      or was = 'DEAD' and rdq._lock_ticket('rdq.dead', (select d.ctid from rdq.dead d where d.task_id = task.id), task.id)
    then
      exit when rdq._act_on_one(
        'cancel', 'waiting', task.id, reason, jsonb_build_object('status', was), '{"status": "DEAD", "dead_reason": "CANCELLED"}'
      ) = 'done';
    end if;
    perform rdq._task(task.id);
  end loop;
end
$$;

comment on function rdq.cancel(uuid, text) is
'Cancels a task that is `PENDING` or `IN_FLIGHT`: it becomes a dead letter with the reason `CANCELLED`. A worker
that is running it loses its claim: the next heartbeat says so, and its report is stale. Until that report, or
until the lease ends, the handler still counts for limits and strict order. `rdq.start_run` cancels many.
A runner that has only claimed it ahead is notified, and does not start it.
It also takes a dead letter that recovery may still send, which then stays dead. Any other dead letter is refused.

Errors: RD003, RD004, RD007, RD010.';

-- Cancels tasks, and returns those that it has cancelled. pending has the ids to look for in rdq.due and rdq.dead, and
-- in_flight those for rdq.lease. It takes at most max_tasks waiting or running tasks, and those dead letters that
-- recovery may still send. Skips tasks that another transaction has locked.
create or replace function rdq._cancel_many(pending uuid[], in_flight uuid[], max_tasks integer, reason text)
returns table (queue text, task_id uuid)
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  out_ids constant uuid[] := array(select o.task_id from rdq._letters_out(pending) o);
  held uuid[];
  tokens uuid[];
  leases rdq.lease[] := '{}';
  tickets rdq.due[];
  locked rdq.dead[];
  marked rdq.dead[];
begin
  -- Locks the leases in the order of their ids, as _take_leases() does. Skips what is locked.
  select array_agg(l.task_id), array_agg(l.claim_token) into held, tokens
  from (
    select l.task_id, l.claim_token
    from rdq.lease l
    where l.task_id = any (in_flight || out_ids)
    limit max_tasks
    for update skip locked
  ) l;
  if held is not null then
    leases := rdq._take_leases(held, tokens);
    perform rdq._keep_slots(leases), rdq._announce_cancels(leases);
  end if;
  perform rdq._recall(out_ids) where out_ids <> '{}';
  with taken as (
    delete from rdq.due d
    where d.ctid = any (array(
      select d.ctid from rdq.due d where d.task_id = any (pending) limit max_tasks - cardinality(leases) for update skip locked
    ))
    returning d as ticket
  )
  select array_agg(t.ticket) into tickets from taken t;
  perform rdq._conclude(
    array_agg(rdq._end_of(l, 'RELEASED', moment, claim_token => l.claim_token)),
    array[jsonb_build_object('message', rdq._clip_message(concat_ws(': ', 'cancelled by ' || rdq._actor(), reason)))], r.forced
  )
  -- out_ids are dead letters that recovery has sent for an extra attempt. They get no forced reason, so _conclude()
  -- puts them back into rdq.dead as they were, and the update below marks them as CANCELLED.
  from unnest(leases) l, lateral (select case when l.task_id <> all (out_ids) then 'CANCELLED' end) r (forced)
  group by r.forced;
  if tickets is not null then
    perform rdq._bury(array(select rdq._new_death(d.task_id, d.queue, d.life, 'CANCELLED') from unnest(tickets) d));
  end if;
  locked := array(select d from rdq.dead d where d.task_id = any (pending) and (d.reason <> 'CANCELLED') is true for update skip locked);
  with changed as (
    update rdq.dead d set reason = 'CANCELLED', dead_at = moment
    where d.task_id = any (array(
      select c.task_id
      from (select l.queue, array_agg(l.task_id) as ids from unnest(locked) l group by 1) l, rdq._eligibility(l.queue, l.ids) c
      where c.verdict in ('now', 'later') or c.task_id = any (out_ids)
    ))
    returning d as letter
  )
  select array_agg(c.letter) into marked from changed c;
  perform rdq._send_held_events(array(select m.task_id from unnest(marked) m)) where marked is not null;
  return query
  select m.queue, m.task_id from unnest(marked) m
  union
  select l.queue, l.task_id from unnest(leases) l
  union all
  select d.queue, d.task_id from unnest(tickets) d;
end
$$;

-- Returns the dead letters that a bulk cancel selects: those that match criteria, and that recovery has sent or may
-- still send. They count as retrying tasks, so the filter's since and until apply to the time of the submit.
create or replace function rdq._letters_to_cancel(run rdq.run, criteria jsonb, task_ids uuid[])
returns table (task_id uuid, queue text, at timestamptz)
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  timeless constant jsonb := criteria - '{since,until}'::text[] || jsonb_build_object('since', (
    select run.began_at - max(s.within) from rdq.recovery_queue q, rdq._recover_setting(q.queue) s
    where q.queue = coalesce(criteria ->> 'queue', q.queue) and run.states && '{dead,retrying}'
  ));
  of_dead constant rdq.run := jsonb_populate_record(run, '{"states": ["dead"]}');
begin
  return query
  select t.id, t.queue::text, t.created_at
  from (
    select c.task_id
    from (select d.queue, array_agg(d.task_id) as ids from rdq._letters_of(of_dead, timeless, task_ids) d group by 1) d
    cross join rdq._may_recover(d.queue, d.ids) c
    where timeless ->> 'since' is not null and d.queue = any (array(select q.queue from rdq.recovery_queue q))
    union
    select o.task_id from rdq._letters_out(task_ids) o, rdq._state_of(o.task_id) s
    where run.states && array['dead', 'retrying', s.state] and rdq._matches(o, timeless - 'since', run.queues)
  ) c
  cross join lateral (select t.id, t.queue, t.created_at from rdq.task t where t.id = c.task_id limit 1) t
  where (t.created_at < rdq._bound(criteria, 'since') or t.created_at >= rdq._bound(criteria, 'until')) is not true;
end
$$;

-- Returns those of the tasks that a person has redriven after since. A cancel that was decided before then spares them.
create or replace function rdq._redriven_since(task_ids uuid[], since timestamptz) returns setof uuid
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return query
  select g.id
  from unnest(task_ids) g (id)
  where (select true from rdq.redriven o where o.task_id = g.id and (o.sent_at > since and (o.letter).task_id is not null
      and o.recovery_id is null) is true limit 1)
    or (select true from rdq.audit a where a.task_id = g.id and (a.at > since and a.action = 'redrive') is true limit 1);
end
$$;
