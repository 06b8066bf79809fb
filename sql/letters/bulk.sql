-- Bulk: helpers that lists, exports and runs share. The parameter "patterns" has LIKE patterns for the queues that the
-- caller may access; null means all.

-- Narrows a filter to what a redrive takes: no cancelled task, unless the filter asks for it by reason or id.
create or replace function rdq._redrivable(filter jsonb) returns jsonb
language sql immutable
-- A cancelled task keeps the fingerprint, class and type of its last failure. So a filter on those would select it too.
return case when filter ?| '{dead_reason,task_ids}' then filter else filter || '{"except_reason": "CANCELLED"}' end;

-- Returns those of some tasks whose own deadline has passed at a moment, some perhaps twice. That is give_up_at, or the
-- expiry that came with a submitted failure, such as the "expires" of Celery. A task that was submitted after its
-- give_up_at is not among them: no option of a run sends it.
create or replace function rdq._expired_among(task_ids uuid[], moment timestamptz) returns setof uuid
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  pages_per_lookup constant bigint := 4;
  -- A table is read whole if it is smaller than what lookups in its primary key would read.
  lookup_bytes constant bigint := pages_per_lookup * cardinality(task_ids) * current_setting('block_size')::integer;
begin
  if pg_relation_size('rdq.task') < lookup_bytes then
    return query
    select t.id
    from rdq.task t
    where t.give_up_at <= moment and t.give_up_at > coalesce(t.run_at, t.created_at)
      and (t.id in (select unnest(task_ids))) is true;
  else
    return query
    select t.id
    from unnest(task_ids) g (id)
    cross join lateral (select t.id, t.give_up_at, t.run_at, t.created_at from rdq.task t where t.id = g.id limit 1) t
    where t.give_up_at <= moment and t.give_up_at > coalesce(t.run_at, t.created_at);
  end if;
  -- Only a submitted failure is a failed attempt without a start.
  if pg_relation_size('rdq.attempt') < lookup_bytes then
    return query
    select a.task_id
    from rdq.attempt a
    where (a.attempt_no = 1 and a.outcome = 'FAILED' and a.started_at is null and a.life_deadline <= moment
      and a.task_id in (select unnest(task_ids))) is true;
  else
    return query
    select g.id
    from unnest(task_ids) g (id)
    where (
      select a.outcome = 'FAILED' and a.started_at is null and a.life_deadline <= moment
      from rdq.attempt a where a.task_id = g.id and a.attempt_no = 1
    );
  end if;
end
$$;

-- Returns the matching dead letters that died first.
create or replace function rdq._oldest_dead(filter jsonb, patterns text[], max_rows integer) returns setof uuid
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set enable_incremental_sort = off
set jit = off
set plan_cache_mode = force_custom_plan
as $$
begin
  -- With these filter keys, no index returns the matches in the order of their deaths, so allow the bitmap scans and
  -- sorts that this function's header turns off. PostgreSQL restores both settings when the function returns.
  perform set_config(s.name, 'on', true)
  from unnest('{enable_bitmapscan,enable_sort}'::text[]) s (name)
  where filter ?| '{task_ids,lane}' or filter -> 'fingerprints' -> 1 is not null;
  return query select d.task_id from rdq._dead_matching(filter, patterns) d order by d.dead_at, d.task_id limit max_rows;
end
$$;

-- Refuses (RD002) task_ids unless it is a flat array of up to a million ids without nulls. Raises a notice if it is
-- empty.
create or replace function rdq._check_ids(task_ids uuid[]) returns void
language plpgsql stable
as $$
begin
  if (case when task_ids is null or cardinality(task_ids) > 1000000 or array_ndims(task_ids) > 1 then true
    else array_position(task_ids, null) is not null end)
  then
    raise sqlstate 'RD002' using
      message = 'task_ids is null, contains null or arrays, or has more than a million elements',
      hint = 'Give array(select task_id from ...). Unlike array_agg, that is empty and not null if nothing matches.';
  elsif task_ids = '{}' then
    raise notice 'task_ids is empty, so there is nothing to do';
  end if;
end
$$;

-- Refuses (RD002) a null in the filter of a run or an export, as from a subquery that found no row.
create or replace function rdq._check_no_null(filter jsonb) returns void
language plpgsql immutable
as $$
declare
  key constant text := (
    select min(f.key) from jsonb_each(case jsonb_typeof(filter) when 'object' then filter end) f where f.value = 'null'
  );
begin
  if key is not null then
    raise sqlstate 'RD002' using
      message = format('filter.%s is null', left(key, 60)),
      hint = 'A condition that is ignored would select more than was meant. If you mean any value, leave the key out.';
  end if;
end
$$;

-- Locks the rows in rdq.queue of the queues that a filter can match and in which the caller is an operator. Waits up to
-- five seconds, then refuses (RD010).
create or replace function rdq._lock_selected_queues(selection jsonb) returns void
language plpgsql
set lock_timeout = '5s'
as $$
declare
  queues constant text[] := rdq._queues_within(selection, rdq._queue_patterns('operator'));
begin
  -- An update that changes nothing, instead of a mere row lock. At repeatable read, it makes a later caller fail with
  -- 40001 if its snapshot cannot see what this transaction has done.
  update rdq.queue q
  set paused_at = q.paused_at
  where q.queue = any (array(
    select l.queue from rdq.queue l where queues is null or l.queue = any (queues) order by l.queue for no key update
  ));
exception when lock_not_available then
  perform rdq._refuse_busy(coalesce('queue "' || (selection ->> 'queue') || '"', 'one of the queues'));
end
$$;

-- Refuses an action because of the state that a task is in (RD004), or because it no longer exists (RD003).
create or replace function rdq._refuse_state(task_id uuid, hint text) returns void
language plpgsql
as $$
begin
  perform rdq._task(task_id);
  raise sqlstate 'RD004' using
    message = format('task %s is %s; nothing was changed', task_id, case
      when exists (select from rdq.archived a where a.task_id = _refuse_state.task_id) then 'archived'
      else rdq._status(task_id)
    end),
    hint = hint;
end
$$;

-- Tells whether a caller who may access the queues in patterns may see a run, of any verb, with this run.queues and
-- run.filter. Views call it with their reader's rights.
create or replace function rdq._may_see_redrive(queues text[], filter jsonb, patterns text[]) returns boolean
language sql immutable
-- Yes if the caller has access to all queues, to every queue that the run's creator had, or to the queue of its filter.
return patterns is null or '%' = any (patterns) or coalesce(queues <@ patterns, false)
  or coalesce((filter ->> 'queue') like any (patterns), false);

-- Returns a run. Refuses (RD003) one that does not exist, has another verb than the given one, or that the caller may not see.
create or replace function rdq._run(run_id uuid, capability text, verb text default null) returns rdq.run
language plpgsql stable
as $$
declare
  run rdq.run;
begin
  select r.* into run from rdq.run r where r.run_id = _run.run_id and r.verb = coalesce(_run.verb, r.verb);
  if not found or not rdq._may_see_redrive(run.queues, run.filter, rdq._queue_patterns(capability)) then
    raise sqlstate 'RD003' using
      message = format('%s %s does not exist', coalesce(verb, 'run'), coalesce(run_id::text, 'null')),
      hint = 'To list the runs: select * from rdq.runs;';
  end if;
  return run;
end
$$;
