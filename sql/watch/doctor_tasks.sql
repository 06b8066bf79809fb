-- Doctor, the tasks: finds those that cannot run as they were submitted, and rows that somebody has changed by hand.

-- Finds handlers whose tasks were released twice in a row, because no runner has the handler or can run it.
create or replace function rdq._doctor_unroutable(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  -- The sample includes tasks that became due in the last minute or are due soon. A task that was just released has a
  -- new due time, so it may be behind any backlog.
  select
    'warning', n.queue,
    format('tasks of handler %s are handed back again and again, the last time %s ago: %s', n.handler,
      rdq._in_words(statement_timestamp() - max(n.finished_at)),
      rdq._one_line(rdq._shown_message((array_agg(n.message order by n.finished_at desc))[1], n.queue))),
    'select * from rdq.runners where alive;  -- start a runner that has the handler, or may call its endpoint (--allow-destination); '
      'for a handler in SQL, correct its function; after a shutdown, raise --grace; or redrive the tasks with to_handler once they are dead'
  from (
    -- The handler is in a subquery, so that rdq.task is read only for the few tasks that were released twice.
    select q.queue, (select t.handler from rdq.task t where t.id = d.task_id) as handler, r.message, r.finished_at
    from rdq.queue q
    cross join lateral rdq._tried_tasks(q.queue, statement_timestamp() - interval '1 minute', 50) d
    cross join lateral (
      select a.* from rdq.attempt a where a.task_id = d.task_id and a.life = d.life order by a.attempt_no desc limit 1
    ) r
    where rdq._permitted(q.queue, patterns) and not rdq._is_result_or_snooze(r.outcome, r.error_type) and (
      select not rdq._is_result_or_snooze(a.outcome, a.error_type)
      from rdq.attempt a
      where a.task_id = r.task_id and a.life = r.life and a.attempt_no < r.attempt_no
      order by a.attempt_no desc limit 1
    )
  ) n
  group by n.queue, n.handler
$$;

-- Finds tasks that were submitted without the lane that their queue's settings need, or as text although they are JSON
-- for an endpoint.
create or replace function rdq._doctor_submits(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set enable_incremental_sort = off
set jit = off
set plan_cache_mode = force_custom_plan
as $$
  select
    'warning', q.queue,
    format('its tasks have no lane, so these settings do nothing: %s', s.names),
    format('select rdq.alter_queue(%L, ''{"lane_by": "handler"}'');  -- a lane for each handler; or submit with lane => ...', q.queue)
  from rdq.queue q
  cross join lateral (
    select concat_ws(', ',
      nullif(array_to_string(rdq._lane_limits(q), ', '), ''),
      (
        select min('those of rdq.set_lane')
        from (select l.max_running, l.per_second from rdq.lane l where l.queue = q.queue limit 100) l
        where num_nonnulls(l.max_running, l.per_second) > 0
      )
    ) as names
    offset 0
  ) s
  where rdq._permitted(q.queue, patterns)
    -- One waiting task with a lane spares the sample.
    and case when q.lane_by = 'key' and s.names <> '' and (select o.laned_at is null from rdq._oldest(q.queue) o)
      then (select bool_and(t.lane is null) from rdq._sample_tasks(q.queue) t)
    end
  union all
  select
    'warning', q.queue,
    format('handler %s is an endpoint, and gets JSON with the content type text/plain, which many servers refuse; '
      'cast the payload when you submit it, as in ''{}''::json', t.handler),
    format('select * from rdq.tasks where task_id = %L;  -- one such task; redrive a dead one with content_type => ''application/json''', min(t.id::text))
  from rdq.queue q
  cross join lateral (
    select t.id, t.handler, t.content_type, t.payload
    from rdq._sample_tasks(q.queue) t
    where (select true from rdq.endpoint e where e.queue = q.queue limit 1)
    offset 0
  ) t
  where rdq._permitted(q.queue, patterns)
    -- A null content_type stands for text/plain, the default for a payload that is given as text.
    and case when t.content_type is null and (select true from rdq.endpoint e where e.queue = q.queue and e.handler = t.handler)
      then octet_length(t.payload) <= 1048576 and jsonb_typeof(rdq._readable_jsonb(t.payload)) in ('object', 'array')
    end
  group by q.queue, t.handler
$$;

-- Finds tickets and endpoints of queues that do not exist.
create or replace function rdq._doctor_lost_queues(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  -- Collects the distinct queue names by a loose index scan of due_by_time, due_in_lanes, lease_by_expiry,
  -- dead_by_queue and the endpoints.
  with recursive named (queue) as (
    select '' collate "C"
    union all
    select least(
      (select d.queue from rdq.due d where d.lane_id is null and d.queue > n.queue order by d.queue limit 1),
      (select d.queue from rdq.due d where d.lane_id is not null and d.queue > n.queue order by d.queue limit 1),
      (select l.queue from rdq.lease l where l.queue > n.queue order by l.queue limit 1),
      (select x.queue from rdq.dead x where x.queue > n.queue order by x.queue limit 1),
      (select e.queue from rdq.endpoint e where e.queue > n.queue order by e.queue limit 1)
    )
    from named n
    where n.queue is not null
  ),
  lost as materialized (
    select n.queue, array_remove(array[
      (select 'dead letters' from rdq.dead x where x.queue = n.queue limit 1),
      (select 'endpoints' from rdq.endpoint e where e.queue = n.queue limit 1),
      (select 'tasks that are held' from rdq.lease l where l.queue = n.queue limit 1),
      (select 'tasks that wait' from rdq._waiting d where d.queue = n.queue limit 1)
    ], null) as what
    from named n
    where n.queue <> '' and rdq._permitted(n.queue, patterns) and (select q.queue from rdq.queue q where q.queue = n.queue) is null
  )
  select
    case when n.what = array['endpoints'] then 'warning' else 'error' end, n.queue,
    format('the queue does not exist, but %s it', case when cardinality(n.what) > 1
      then array_to_string(n.what[:cardinality(n.what) - 1], ', ') || ' and ' else '' end || n.what[cardinality(n.what)] || ' name'),
    case when rdq._collation_has_changed()
      then 'reindex schema rdq;  -- the version of the collation has changed, so an index may hide the queue'
      else format('select rdq.create_queue(%L);  -- its row was removed by hand; nothing in it can run', n.queue)
    end
  from lost n
$$;

-- Finds tickets without a task, tasks without a ticket, and tasks with two. It reads every task.
create or replace function rdq._doctor_tickets(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
  with ticket as materialized (
    select d.task_id, d.queue from rdq.due d
    union all select l.task_id, l.queue from rdq.lease l
    union all select x.task_id, x.queue from rdq._all_dead x
  )
  select
    'error', t.queue,
    format('%s without a task, such as %s: rows of rdq.task were removed by hand',
      rdq._with_noun(count(*), 'ticket', 'tickets', null), min(t.task_id::text)),
    'select * from rdq.audit_log where action = ''drop_ticket'';  -- a claim drops such a ticket and records that here; use rdq.purge to delete tasks'
  from ticket t
  where not exists (select from rdq.task k where k.id = t.task_id) and rdq._permitted(t.queue, patterns)
  group by t.queue
  union all
  select
    'error', k.queue,
    format('%s no ticket and did not succeed, such as %s: tickets were removed by hand',
      rdq._with_noun(count(*), 'task has', 'tasks have', null), min(k.id::text)),
    format('select task_id from rdq.tasks where queue = %L and status is null;  -- submit them again', k.queue)
  from rdq.task k
  where not exists (select from ticket t where t.task_id = k.id)
    and not exists (select from rdq.attempt a where a.task_id = k.id and a.outcome = 'SUCCEEDED')
    and rdq._permitted(k.queue, patterns)
  group by k.queue
  union all
  select
    'error', min(t.queue), format('task %s has %s tickets: one was written by hand', t.task_id, count(*)),
    format('select * from rdq.history(%L);  -- shows what really happened to it', t.task_id)
  from ticket t
  where rdq._permitted(t.queue, patterns)
  group by t.task_id
  having count(*) > 1
$$;
