-- Checkpoints as people see and change them. engine/checkpoint.sql has the calls of workers.
--
-- A role that may read a task's whole payload may also read its saved values: its checkpoint and its result. The paths
-- of the setting redact describe payloads, and cannot be applied to saved values. So a role that sees only redacted
-- payloads sees no saved value at all.

create or replace function rdq.checkpoint(task_id uuid)
returns table (checkpoint jsonb, saved_at timestamptz, attempt_no integer, redacted boolean)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  queue constant text := (select t.queue from rdq.task t where t.id = task_id);
  id constant uuid := task_id;
begin
  perform rdq._require_for_task('inspector', queue, task_id);
  redacted := not rdq._sees_whole_payloads(queue);
  return query
  select case when not redacted then s.value end, s.saved_at, s.attempt_no, redacted
  from rdq._saved_values(id) s
  where s.kind = 'checkpoint';
end
$$;

comment on function rdq.checkpoint(uuid) is
'Returns how far a task has got, or no row if it has no checkpoint. `attempt_no` is the attempt that saved it, and null if
a person has set it. In a queue with the setting `redact`, only admins get the value; others get null, and `redacted`.

Errors: RD003, RD007.';

create or replace function rdq.set_checkpoint(
  task_id uuid,
  checkpoint jsonb,
  reason text default null,
  if_life integer default null
) returns void
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
declare
  task rdq.task := rdq._task(task_id, 'operator');
  has_one constant boolean := coalesce(checkpoint <> 'null', false);
  had_one boolean;
begin
  -- 1. Lock the letter, so that no redrive, recovery or purge takes it before the commit.
  if not rdq._lock_dead_letter(task.id) then
    perform rdq._refuse_state(task.id, case rdq._status(task.id)
      when 'DEAD' then 'Somebody else has just changed it. Look at its checkpoint, and try again.'
      when 'SUCCEEDED' then 'Only the checkpoint of a dead letter can be set. To do the work again, submit a new task.'
      else 'Only the checkpoint of a dead letter can be set. Cancel the task, set its checkpoint, and redrive it.'
    end);
  elsif if_life <> (select d.life from rdq._all_dead d where d.task_id = task.id) then
    perform rdq._refuse_state(task.id, 'Somebody else has redriven it since. Look at its checkpoint, and decide again.');
  end if;
  -- Read the task and check the rights again: a redrive may have moved it to another queue before the lock was taken.
  task := rdq._task(task.id, 'operator');

  -- 2. Store the value. It is not compared with the old one, which may be hidden from the caller.
  had_one := rdq._has_checkpoint(task.id);
  if had_one or has_one then
    perform rdq._save_value(task.id, 'checkpoint', checkpoint, attempt_no => null);
    -- A concurrent purge at repeatable read would not see the newly inserted value, and would leave it behind. This
    -- empty update of the task makes such a purge fail with 40001 instead.
    update rdq.task t set created_at = t.created_at where t.id = task.id and not had_one;
    perform rdq._audit(
      'set_checkpoint', queue => task.queue, task_id => task.id, reason => reason,
      before => jsonb_build_object('has_checkpoint', had_one), after => jsonb_build_object('has_checkpoint', has_one)
    );
  end if;
end
$$;

comment on function rdq.set_checkpoint(uuid, jsonb, text, integer) is
'Replaces the checkpoint of a dead letter, archived or not; null clears it. The task stays dead, and goes on from there
when it is redriven or recovered. The audit records the change, but neither value. `if_life` is as for `rdq.redrive`.

Errors: RD002, RD003, RD004 (the task is not dead, or was redriven since you looked), RD006, RD007, RD010.';

-- Locks a dead letter's row in rdq.archived or rdq.dead, and waits for the lock. If recovery has made the letter due
-- for an extra attempt, it is first put back into rdq.dead. Returns false if the task is not dead, or was moved
-- meanwhile.
create or replace function rdq._lock_dead_letter(id uuid) returns boolean
language plpgsql
as $$
begin
  if rdq._lock_ticket('rdq.archived', (select a.ctid from rdq.archived a where a.task_id = id), id) then
    return true;
  end if;
  perform rdq._recall(array[id]);
  return rdq._lock_ticket('rdq.dead', (select d.ctid from rdq.dead d where d.task_id = id), id);
end
$$;
