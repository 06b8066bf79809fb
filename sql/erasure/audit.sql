-- The audit of an erasure. It removes payloads from the rows of the audit and masks terms,
-- and leaves who did what, when, and to how many. erase.sql explains the arguments.

-- Returns a row of the audit with the matches of `pattern` replaced by "[erased]". is_traced says that the row is about
-- an erased task; then it also loses that task's payload, headers, lane and dedupe key.
create or replace function rdq._erased_entry(entry rdq.audit, is_traced boolean, pattern text) returns rdq.audit
language plpgsql stable
as $$
begin
  entry.reason := rdq._masked(entry.reason, pattern);
  entry.filter := rdq._erased_values(entry.filter, is_traced, pattern);
  entry.before := rdq._erased_values(entry.before, is_traced, pattern);
  entry.after := rdq._erased_values(entry.after, is_traced, pattern);
  return entry;
end
$$;

-- Returns one JSON column of an audit row with the terms masked. If the row is about an erased task (is_traced), its
-- payload, headers, lane and dedupe_key become null, and "erased": true is added. So does any payload that has a term.
create or replace function rdq._erased_values(record jsonb, is_traced boolean, pattern text) returns jsonb
language sql stable
-- The values become null but the keys stay, because the key "payload" is what marks a row as the record of an edit.
return rdq._masked_record(record, pattern) || (
  select coalesce(jsonb_object_agg(k.key, null) || jsonb_object_agg('erased', true), '{}')
  from unnest('{payload, headers, lane, dedupe_key}'::text[]) k (key)
  where record -> k.key <> 'null' and (is_traced or k.key = 'payload' and rdq._readable(decode(record ->> 'payload', 'base64')) collate "C" ~ pattern)
);

-- Returns the ids of the audit rows that an erasure has to change: those that hold contents of one of the tasks, and
-- those that have a term, in the queues that match `patterns`.
create or replace function rdq._entries_to_erase(task_ids uuid[], sieves bytea[], pattern text, patterns text[]) returns bigint[]
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  return array(
    select a.id from rdq.audit a where a.task_id = any (task_ids) and rdq._erased_entry(a, true, null) is distinct from a
    union
    select a.id
    from rdq.audit a
    where pattern is not null and rdq._permitted(coalesce(a.queue, ''), patterns) and case
      when rdq._has(concat_ws(E'\n', a.reason, a.filter, a.before - 'payload', a.after - 'payload'), sieves, pattern)
        or rdq._has(decode(a.before ->> 'payload', 'base64'), sieves, pattern) or rdq._has(decode(a.after ->> 'payload', 'base64'), sieves, pattern)
      then rdq._erased_entry(a, false, pattern) is distinct from a
    end
  );
end
$$;

-- Writes the rows of the audit that record an erasure.
create or replace function rdq._audit_erasure(task_ids uuid[], queues text[], entries bigint[], traced uuid[], reason text, counts jsonb) returns void
language sql
as $$
  -- One row for each queue that has lost tasks, or whose audit changes.
  select rdq._audit(
    'erase', t.queue, filter => jsonb_build_object('task_ids', coalesce(jsonb_agg(distinct t.task_id) filter (where t.task_id is not null), '[]')),
    affected => count(*) filter (where t.is_deleted), reason => reason, after => counts || jsonb_build_object('transaction', pg_current_xact_id()::text)
  )
  from (
    select t.task_id, t.queue collate "C" as queue, true as is_deleted from unnest(task_ids, queues) t (task_id, queue)
    union all
    select case when a.task_id = any (traced) then a.task_id end, a.queue, false from rdq.audit a where a.id = any (entries)
    union all
    select null, null, false where task_ids = '{}' and entries = '{}'
  ) t
  group by t.queue
  order by t.queue
$$;

-- Masks the terms in the audit rows whose ids are in `entries`, and removes the contents of the erased tasks from them.
-- The caller must have written the audit row of the erasure first.
create or replace function rdq._erase_entries(entries bigint[], task_ids uuid[], pattern text, patterns text[]) returns void
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- The trigger _refuse_audit_change() allows an update only with this setting, and only if it finds the audit row that
  -- records this erasure.
  perform set_config('rdq.erasing', 'on', true);
  update rdq.audit a
  set (reason, filter, before, after) = (
    select e.reason, e.filter, e.before, e.after
    from rdq._erased_entry(a, a.task_id = any (task_ids) is true, case when rdq._permitted(coalesce(a.queue, ''), patterns) then pattern end) e
  )
  where a.id = any (entries);
  perform set_config('rdq.erasing', '', true);
end
$$;
