-- Failures: one list of what is wrong. It has the tasks that are dead or wait for a retry, and their causes.

create or replace function rdq._members(queue text, fingerprints text[], task_ids uuid[])
returns table (fingerprint text, cause text, pattern text, task_id uuid)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return query
  -- Jumps through dead_by_cause, and reads one dead letter for each fingerprint and reason.
  with recursive hop (queue, fingerprint, reason, task_id) as (
    select _members.queue collate "C", '' collate "C", '' collate "C", null::uuid
    union all
    select d.*
    from hop h
    cross join lateral (
      select d.queue, d.fingerprint, d.reason, d.task_id
      from rdq.dead d
      where (d.queue, d.fingerprint, d.reason) > (h.queue, h.fingerprint, h.reason)
      order by d.queue, d.fingerprint, d.reason
      limit 1
    ) d
    where d.queue = h.queue
  ),
  known as materialized (
    select k.fingerprint, (array_agg(k.task_id))[1] as task_id
    from (
      (select h.fingerprint, h.task_id from hop h where h.reason not in ('', 'CANCELLED') limit 5000)
      union all
      select * from unnest(fingerprints, task_ids)
    ) k
    group by k.fingerprint
  )
  select f.fingerprint, f.cause, f.pattern, k.task_id
  from (select array_agg(k.fingerprint), array_agg(k.task_id) from known k having count(*) > 0) a (fingerprints, task_ids)
  cross join lateral rdq._fold(a.fingerprints, a.task_ids) f
  join known k on k.fingerprint = f.fingerprint collate "C";
end
$$;

comment on function rdq._members(text, text[], uuid[]) is
'Folds the fingerprints of a queue: those of its dead letters, and those of a sample of its retrying tasks.';

create or replace function rdq._cause_names(queue text) returns jsonb
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  return (
    select jsonb_object_agg(m.fingerprint, m.cause)
    from (select array_agg(r.fingerprint), array_agg(r.task_id) from rdq._retrying(jsonb_build_object('queue', queue)) r) r (prints, ids)
    cross join lateral rdq._members(queue collate "C", r.prints, r.ids) m
    where rdq._permitted(queue, rdq._queue_patterns('viewer'))
  );
end
$$;

comment on function rdq._cause_names(text) is 'Returns the cause of each fingerprint of a queue, if the caller may see it.';

create or replace function rdq._retry_fingerprint(task_id uuid) returns text
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return (
    select rdq._cause_of(t.handler, a, null)
    from rdq.due d
    join rdq.task t on t.id = d.task_id
    cross join lateral rdq._last_failure(d.task_id, d.life) a
    where d.task_id = _retry_fingerprint.task_id and rdq._permitted(d.queue, rdq._queue_patterns('viewer'))
  );
end
$$;

comment on function rdq._retry_fingerprint(uuid) is 'Returns the fingerprint of a retrying task, if the caller may see it.';

create or replace view rdq.failures with (security_barrier) as
select f.task_id, q.queue, f.cause, f.fingerprint, f.status, f.handler, f.lane, f.error_type, f.message, f.failed_at
from rdq.queue q
cross join lateral (
  select
    d.task_id, coalesce((select rdq._cause_names(q.queue)) ->> d.fingerprint, d.fingerprint) as cause, d.fingerprint,
    'DEAD' as status, d.handler, (select t.lane from rdq.task t where t.id = d.task_id) as lane, d.error_type, d.message,
    d.dead_at as failed_at
  from rdq.dead d
  where d.queue = q.queue and d.reason <> 'CANCELLED'
) f
where (select rdq._queue_patterns('viewer')) is null
  or q.queue like any ((select rdq._queue_patterns('viewer'))::text[]);

comment on view rdq.failures is 'One row for each task that is dead.';
