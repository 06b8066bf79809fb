-- Bulk edits: a bulk redrive may patch or replace the payloads of its tasks. Its filter then has the key "edit".
--
-- All tasks are checked at the start, but each is edited only in the transaction that sends it. So a wrong edit reaches no
-- more tasks than the slow start lets out. Each gets the same row in the audit as a single edit, and a revert reads that row.

create or replace function rdq.revert_redrive(redrive_id uuid, reason text default null)
returns table (reverted bigint, skipped bigint, skipped_why jsonb)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  patterns constant text[] := rdq._queue_patterns('operator');
  run constant rdq.redrive_run := rdq._lock_redrive(redrive_id, '{RUNNING,PAUSED,HALTED,CANCELLED,DONE}', 'revert_redrive');
begin
  if not run.filter ? 'edit' then
    raise sqlstate 'RD004' using
      message = format('redrive %s edits no payloads; nothing was changed', redrive_id), hint = 'To end it, use rdq.cancel_redrive.';
  end if;
  perform rdq.cancel_redrive(redrive_id, reason) where run.finished_at is null;
  return query
  with task as materialized (
    select o.task_id, o.life from rdq.redriven o where o.redrive_id = run.redrive_id and o.outcome is null
    union all
    select d.task_id, d.life from rdq.dead d where d.redrive_id = run.redrive_id
  ),
  fate as (
    select rdq._revert(run.redrive_id, t.task_id, t.life, patterns, reason) as fate, count(*) as tasks from task t group by 1
    union all
    select 'succeeded', s.succeeded from rdq.redrive_status(run.redrive_id) s
    union all
    select 'changed', s.sent - s.succeeded - (select count(*) from task) from rdq.redrive_status(run.redrive_id) s
  )
  select t.* from (select array_agg(f.fate), array_agg(f.tasks) from fate f) f (fates, tasks), rdq._totals(f.fates, f.tasks) t;
end
$$;

comment on function rdq.revert_redrive(uuid, text) is
'Undoes the `patch` or `payloads` of a bulk redrive, and cancels the redrive. Its tasks that wait or have died get their old
payloads back, with all that is hidden from you, and are dead letters again. Their cause is that of their last failure.

`skipped_why` counts those that have `succeeded` with the edit, that are `running` or locked, that were `reverted` before, and
that somebody has `changed` since: redriven, archived or purged. Call it again for those that were running. It needs the rows of
the audit, and adds one for each task.

Errors: RD003, RD004 (the redrive has no edit), RD010.';

create or replace function rdq._revert(redrive_id uuid, task_id uuid, life integer, patterns text[], reason text) returns text
language plpgsql
-- Runs with the settings of revert_redrive().
as $$
#variable_conflict use_variable
declare
  queue constant text := coalesce(
    (select d.queue from rdq.dead d where d.task_id = task_id and d.life = life for update skip locked),
    (select d.queue from rdq.due d where d.task_id = task_id and d.life = life for update skip locked)
  );
  edit rdq.audit;
begin
  select a.* into edit from rdq.audit a where a.task_id = task_id and a.before ? 'payload' order by a.at desc, a.id desc limit 1;
  if queue is null then
    return 'running';
  elsif edit.action = 'revert' then
    return 'reverted';
  elsif edit.filter ->> 'redrive_id' is distinct from redrive_id::text or not rdq._permitted(queue, patterns) then
    return 'changed';
  end if;
  perform rdq._edit(rdq._task(task_id), decode(edit.before ->> 'payload', 'base64'), null, null);
  perform rdq._audit('revert', edit.queue, task_id, filter => edit.filter, reason => reason, before => edit.after, after => edit.before);
  -- A later redrive has chosen it by the payload that it no longer has.
  delete from rdq.selected s
  where s.selection_id = any (array(select o.selection_id from rdq.selection o)) and s.task_id = task_id
    and s.dead_at = (select d.dead_at from rdq.dead d where d.task_id = task_id);
  delete from rdq.due d where d.task_id = task_id;
  if found then
    perform rdq._bury(array[rdq._death(task_id, queue, life, edit.filter ->> 'dead_reason')]);
  end if;
  return null;
end
$$;

comment on function rdq._revert(uuid, uuid, integer, text[], text) is
'Undoes the edit of one task, and buries it for its old reason if it waits. Returns null, or why it was skipped.';

create or replace function rdq._check_edits(run rdq.redrive_run, patch jsonb) returns void
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  mark constant bytea := convert_to(rdq._redaction_mark(), 'UTF8');
  patch_bytes constant integer := octet_length(patch::text);
  bad record;
begin
  if jsonb_typeof(patch) <> 'object' or patch = '{}' or patch @? 'strict $.**{33}' or strpos(patch::text, rdq._redaction_mark()) > 0 then
    raise sqlstate 'RD002' using
      message = 'patch is not a JSON object with members, is nested more than 32 levels deep, or contains a redacted value',
      hint = 'Name only the members that change, as in {"currency": "EUR"}.';
  end if;
  select f.fault, count(*) as tasks, min(d.task_id::text collate "C") as example into bad
  from rdq._dead_matching(rdq._redrivable(run.filter), run.queues) d
  cross join lateral (
    select case
      when patch is not null and jsonb_typeof(rdq._as_jsonb(t.payload)) is distinct from 'object' then 'is not a JSON object'
      when position(mark in s.payload) > 0 then 'would have a hidden value overwritten by ' || rdq._redaction_mark()
      -- A patch adds itself, and a space after colons and commas. It is tried only where that might be too much.
      when 2 * octet_length(t.payload) + patch_bytes <= q.max_payload_bytes then null
      when octet_length(coalesce(s.payload, rdq._patched(t, patch))) > q.max_payload_bytes then 'would be larger than max_payload_bytes'
    end as fault
    from rdq.task t
    join rdq.queue q on q.queue = coalesce(run.to_queue, d.queue)
    left join rdq.selected s on patch is null and (s.selection_id, s.dead_at, s.task_id) = (run.redrive_id, d.dead_at, d.task_id)
    where t.id = d.task_id
    limit 1
  ) f
  where f.fault is not null and d.dead_at <= run.began_at
  group by f.fault;
  if found then
    raise sqlstate 'RD002' using
      message = format('the payload of %s of these tasks, such as %s, %s; nothing was changed', bad.tasks, bad.example, bad.fault),
      hint = 'Leave them out. A patch needs JSON objects, and keeps what is hidden from you.';
  end if;
end
$$;

comment on function rdq._check_edits(rdq.redrive_run, jsonb) is
'Refuses (RD002) a bulk redrive unless its patch, or else its stored payloads, can be applied to all its tasks.';

create or replace function rdq._letters(task_ids uuid[]) returns rdq.dead[]
language sql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  select array(select d from rdq.dead d where d.task_id = any (task_ids))
$$;

comment on function rdq._letters(uuid[]) is 'Returns the tickets of those of the tasks that are dead letters.';

create or replace function rdq._edit_sent(run rdq.redrive_run, letters rdq.dead[]) returns void
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  patch constant jsonb := (select s.patch from rdq.selection s where s.selection_id = run.redrive_id);
  own_actor constant text := current_setting('rdq.actor', true);
  letter rdq.dead;
  task rdq.task;
  edited bytea;
begin
  -- The edit is the operator's, not that of the runner whose tick applies it.
  perform set_config('rdq.actor', run.actor, true);
  foreach letter in array letters loop
    continue when (select o.redrive_id from rdq.redriven o where o.task_id = letter.task_id and o.life = letter.life + 1)
      is distinct from run.redrive_id;
    task := rdq._task(letter.task_id);
    edited := case when patch is not null then rdq._patched(task, patch) else (
      select s.payload from rdq.selected s where (s.selection_id, s.dead_at, s.task_id) = (run.redrive_id, letter.dead_at, letter.task_id)
    ) end;
    perform rdq._edit(task, edited, null, null);
    -- Also if nothing has changed, or the audit would confirm the guess of a hidden value. The redrive is named in the filter,
    -- because the column lists how it was steered.
    perform rdq._audit('redrive', letter.queue, task.id, reason => run.reason,
      filter => jsonb_build_object('redrive_id', run.redrive_id, 'dead_reason', letter.reason),
      before => jsonb_build_object('payload', rdq._base64(task.payload)), after => jsonb_build_object('payload', rdq._base64(edited)));
  end loop;
  perform set_config('rdq.actor', own_actor, true);
end
$$;

comment on function rdq._edit_sent(rdq.redrive_run, rdq.dead[]) is
'Edits those of the former dead letters that a bulk redrive has just sent, in this transaction.';
