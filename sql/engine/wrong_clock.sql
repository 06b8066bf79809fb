-- Wrong clock: finds and corrects due times that were computed while the database's clock showed a time in the future.
-- upkeep/clock.sql does the same for all other times of a queue.

-- Returns the time at which a ticket was written, if that is later than the argument future: the clock has then been
-- set back since. Returns null otherwise, and for a task that only waits for its run_at.
create or replace function rdq._written_in_future(ticket rdq.due, future timestamptz) returns timestamptz
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  task record;
  last record;
begin
  select t.created_at, t.run_at into task from rdq.task t where t.id = ticket.task_id;
  if ticket.due_at = task.run_at or ticket.life = 0 and ticket.due_at < task.run_at then
    return null;
  end if;
  select a.life, a.started_at, a.finished_at into last from rdq.attempt a where a.task_id = ticket.task_id order by a.attempt_no desc limit 1;
  return rdq._later(case
    when last.life = ticket.life and last.started_at is not null then last.finished_at
    when ticket.life = 0 then task.created_at
    else coalesce(
      (
        select max(greatest(r.began_at, r.sent_at))
        from rdq.redriven o
        join rdq.run r on r.run_id = o.redrive_id
        where o.task_id = ticket.task_id and o.life = ticket.life
      ),
      -- Any other redrive leaves only its row in the audit, just after the time at which it has made the task due.
      (select a.at from rdq.audit a where a.task_id = ticket.task_id and a.action = 'redrive' and a.at >= ticket.due_at limit 1),
      (
        select a.at
        from rdq.audit a
        where a.queue = ticket.queue and a.at between ticket.due_at and ticket.due_at + interval '1 minute'
          and a.task_id is null and rdq.audit_verb(a.action) = 'redrive'
        limit 1
      )
    )
  end, future);
end
$$;

-- Makes tasks that were scheduled in the future due now, or at their run_at, and returns their tickets. Skips locked ones.
create or replace function rdq._correct_due_times(task_ids uuid[]) returns rdq._ticket[]
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  locked tid[];
  tickets rdq._ticket[];
begin
  select array_agg(d.place), array_agg(rdq._new_ticket(
    d.task_id, d.queue, greatest(moment, (select t.run_at from rdq.task t where t.id = d.task_id and d.life = 0)), d.life,
    d.give_up_at, d.lane_id, d.seq
  ))
  into locked, tickets
  from unnest(task_ids) g (task_id)
  cross join lateral (
    select d.ctid as place, d.*
    from rdq.due d
    where d.task_id = g.task_id and (d.due_at > moment and rdq._written_in_future(d, moment) is not null) is true
    for update skip locked
  ) d;
  if tickets is not null then
    delete from rdq.due d where d.ctid = any (locked);
    perform rdq._schedule(tickets);
  end if;
  return coalesce(tickets, '{}');
end
$$;
