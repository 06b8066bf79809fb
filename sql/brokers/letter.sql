-- Calls for an operator about one letter of a broker: its key and headers (origin_of), what its trip waits for
-- (awaited), and how that trip has ended, if the operator knows (settle_task). trip.sql defines the terms.

create or replace function rdq.origin_of(task_id uuid) returns bytea
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  queue constant text := (select t.queue from rdq.task t where t.id = origin_of.task_id);
begin
  perform rdq._require_for_task('viewer', queue, task_id);
  return (
    select o.content
    from rdq.origin o
    where o.task_id = origin_of.task_id and rdq._sees_whole_payloads(queue)
  );
end
$$;

comment on function rdq.origin_of(uuid) is
'Returns the key and headers of a broker''s letter: what the intake gave to `rdq.take_in`. It is null for another task, and
unless you may see whole payloads in its queue: `redact` cannot hide a header. Errors: RD003.';

create or replace function rdq.awaited(task_id uuid) returns text
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  perform rdq._require_for_task('viewer', (select t.queue from rdq.task t where t.id = awaited.task_id), task_id);
  return (
    select coalesce(
      (
        select 'an operator, because ' || rdq._doubt_of(r)
        from rdq.redriven o
        join rdq.run r on r.run_id = o.redrive_id
        where o.task_id = l.task_id and o.outcome is null
        limit 1
      ),
      case when p.read_at is null then left(p.locator ->> 'awaits', 500) end
    )
    from rdq.lease l
    join rdq.trip p on p.task_id = l.task_id and p.attempt_no = l.attempt_no
    where l.task_id = awaited.task_id
  );
end
$$;

comment on function rdq.awaited(uuid) is
'Says what a message that is back at its broker waits for. It is null if there is nothing apart from its window. Errors: RD003.';

create or replace function rdq.settle_task(task_id uuid, succeeded boolean, reason text default null) returns text
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
declare
  task constant rdq.task := rdq._task(task_id, 'operator');
  leases rdq.lease[];
begin
  if succeeded is null then
    raise sqlstate 'RD002' using message = 'succeeded is null', hint = 'Say whether the consumer has handled the message.';
  end if;
  leases := rdq._take_sent(array[task.id]);
  if cardinality(leases) > 0 and succeeded then
    update rdq.trip p set sent_at = null, presumed = true where p.task_id = task.id and p.attempt_no = (leases[1]).attempt_no;
    perform rdq._presume(leases, clock_timestamp());
  elsif cardinality(leases) > 0 then
    perform rdq._fail_sent(leases, 'NotHandled', 'an operator said that the message was not handled', 'DEAD_LETTERED');
  elsif succeeded or not rdq._retract(task.id) then
    perform rdq._refuse_state(task.id, 'Only a message that is back at its broker can be settled, and a presumed success only as failed.');
  end if;
  perform rdq._audit('settle_task', queue => task.queue, task_id => task.id, reason => reason, after => jsonb_build_object('succeeded', succeeded));
  return rdq._status(task.id);
end
$$;

comment on function rdq.settle_task(uuid, boolean, text) is
'Ends the trip of a message that is back at its broker. Call it when you know more than the broker can tell. Returns the new status.
If it has `succeeded`, it is kept like any presumed success. If not, it is a dead letter again; you can also say that of
a presumed success, which its redrive then counts as a death.

Errors: RD002, RD003, RD004, RD007, 55P03.';

-- Makes a presumed success a dead letter again. Returns false for any other task.
create or replace function rdq._retract(task_id uuid) returns boolean
language plpgsql
as $$
declare
  was rdq.attempt;
begin
  -- Rewrite the attempt as a failure, instead of adding one, because a task with a SUCCEEDED attempt counts as ended.
  -- The update also locks the row against retention and purges.
  update rdq.attempt a
  set (outcome, error_class, error_type, message, detail) = (
    'FAILED', 'AMBIGUOUS', 'NotHandled', 'its success was presumed, and an operator took that back', nullif(a.detail - 'presumed', '{}')
  )
  where a.task_id = _retract.task_id and (a.outcome = 'SUCCEEDED' and a.detail ? 'presumed') is true
  returning a.* into was;
  if not found then
    return false;
  elsif exists (select from rdq.task t where t.id = rdq._uuid_or_null(was.detail ->> 'came_back_as')) then
    raise sqlstate 'RD004' using
      message = format('task %s came back as task %s; nothing was changed', task_id, was.detail ->> 'came_back_as'),
      hint = 'Redrive that one, or the consumer would get the message twice.';
  end if;
  update rdq.trip p set presumed = false where p.task_id = was.task_id and p.attempt_no = was.attempt_no;
  perform rdq._bury(array[rdq._new_death(was.task_id, was.queue, was.life, 'DEAD_LETTERED')]);
  perform rdq._note_retraction(was, was.task_id, was.life);
  perform rdq._count_retractions(was.queue);
  return true;
end
$$;
