-- Result: what a handler has returned, for whoever asks what became of its task. Django's backend uses it.
--
-- It is a row of rdq.saved_value, with the locks, limits and readers of a checkpoint: see engine/checkpoint.sql. A worker
-- saves it before it reports, so that a task without one costs nothing. That attempt may still fail or lose its lease.
-- So a value counts only if saved_value.attempt_no is the attempt that succeeded.

create or replace function rdq.save_result(task_id uuid, claim_token uuid, result jsonb, problem text default null)
returns void
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  held constant rdq.lease := rdq._fence(task_id, claim_token);
begin
  if problem is not null and result <> 'null' then
    raise sqlstate 'RD002' using
      message = 'there is both a result and a problem',
      hint = 'Give a problem only in place of a result that cannot be stored.';
  end if;
  -- If a problem is given, result is null, and this call deletes any value that was saved before.
  perform rdq._save_value(task_id, 'result', result, held.attempt_no);
  if problem is not null then
    insert into rdq.saved_value (task_id, kind, problem, attempt_no, saved_at)
    values (
      task_id, 'result', rdq._kept_message(problem collate "C"), held.attempt_no,
      rdq._saved_at(task_id, clock_timestamp())
    )
    -- If a client has repeated the call while the first was still running, both insert this row.
    on conflict on constraint saved_value_pkey do nothing;
  end if;
end
$$;

comment on function rdq.save_result(uuid, uuid, jsonb, text) is
'Stores what the handler of a claimed task has returned. Call it before you report the success. It has the limits of
`rdq.save_checkpoint`, and a null needs no call. If the value cannot be stored, give a null and say why in `problem`,
without quoting it. Then report the success all the same, because a retry would repeat the work.

Errors: RD002, RD004 (you no longer hold the claim), RD006 (too large), RD007, 55P03.';

create or replace function rdq.result(task_id uuid)
returns table (status text, running_since timestamptz, result jsonb, problem text, redacted boolean)
language plpgsql stable security definer rows 1
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  id_sought constant uuid := task_id;
  its_queue constant text := (select t.queue from rdq.task t where t.id = id_sought);
  saved record;
begin
  perform rdq._require_for_task('inspector', its_queue, task_id);
  status := (select t.status from rdq.tasks t where t.task_id = id_sought);
  running_since := (select l.claimed_at from rdq.lease l where l.task_id = id_sought);
  -- Reads the index saved_value_pkey and attempt_pkey. The success of a task is its last attempt.
  select s.value, s.problem into saved
  from rdq._saved_values(id_sought) s
  where status = 'SUCCEEDED' and s.kind = 'result'
    and s.attempt_no = (select max(a.attempt_no) from rdq.attempt a where a.task_id = id_sought);
  redacted := found and not rdq._sees_whole_payloads(its_queue);
  if not redacted then
    result := saved.value;
    problem := saved.problem;
  end if;
  return next;
end
$$;

comment on function rdq.result(uuid) is
'Returns the status of a task, and what its successful attempt has returned. `result` is null until then, and if that
attempt has saved none. `problem` says why a value could not be stored. In a queue with the setting `redact`, only
admins get these two; others get nulls, and `redacted`. `running_since` is when a task in flight was claimed.

Errors: RD003, RD007.';
