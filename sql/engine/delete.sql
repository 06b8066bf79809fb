-- Delete: the one list of what goes with a task. A purge, a withdrawal and the replacement of a cancelled call all end
-- here, and so do retention, an erasure and a move to another node, which purge.
--
-- There are no foreign keys, so nothing cascades. A new table with a task's id is either added below, or outlives the
-- task for a reason. pgtap_tests/engine/delete has those reasons, and fails for a table that is in neither list.

-- Deletes tasks, with all rows that belong to them. The caller has deleted their tickets and freed their dedupe keys,
-- or has locked the attempts with which they succeeded.
--
-- Most installations leave some of the tables empty. With is_bulk, one look at such a table spares an index search for
-- each task. A producer's call does without, because that look has to pass all deleted rows that an old snapshot keeps.
--
-- Returns the keys of the shared stack traces that their attempts used, or null if there are none. The caller passes
-- the keys to _collect_stacks(), once for all its batches.
create or replace function rdq._delete_tasks(task_ids uuid[], is_bulk boolean default false) returns text[]
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  stacks text[];
  keyed uuid[];
begin
  with gone as (delete from rdq.attempt a where a.task_id = any (task_ids) returning a.stack)
  select array_agg(g.stack) into stacks from gone g where rdq._is_stack_key(g.stack);
  delete from rdq.tally s where s.task_id = any (task_ids);
  -- Only a task with an origin can have trips.
  if not is_bulk or exists (select from rdq.origin) then
    with origin as (delete from rdq.origin o where o.task_id = any (task_ids))
    delete from rdq.trip p where p.task_id = any (task_ids);
  end if;
  if not is_bulk or exists (select from rdq.saved_value) then
    delete from rdq.saved_value s where s.task_id = any (task_ids);
  end if;
  if not is_bulk or exists (select from rdq.parked_deadline) then
    delete from rdq.parked_deadline p where p.task_id = any (task_ids);
  end if;
  if not is_bulk or exists (select from rdq.dead_event) then
    delete from rdq.dead_event e where e.task_id = any (task_ids);
  end if;
  delete from rdq.edited e where e.task_id = any (task_ids);
  with gone as (delete from rdq.task t where t.id = any (task_ids) returning t.id, t.dedupe_key is not null as has_key)
  select array_agg(g.id) into keyed from gone g where g.has_key;
  -- Only a task with a dedupe key can have rows in rdq.withdrawal.
  if keyed is not null then
    perform rdq._forget_withdrawals(keyed);
  end if;
  return stacks;
end
$$;
