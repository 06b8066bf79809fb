-- Doctor, the attempts: finds those that hang, and runners that fail them.

-- Reports handlers whose attempts seem to hang, and runners that fail where others succeed. long_attempts is the result
-- of _all_long_attempts().
create or replace function rdq._doctor_attempts(patterns text[], long_attempts jsonb)
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  -- Handlers whose attempts hang: the three with the most in each queue.
  select
    'warning', q.queue,
    format('%s of handler %s %s to hang: task %s has run for %s on %s, %s', rdq._with_noun(a.attempts, 'attempt', 'attempts'), a.handler,
      case a.attempts when 1 then 'seems' else 'seem' end, a.task_id, rdq._in_words(a.age), rdq._one_line(a.runner),
      coalesce('while recent successes took at most ' || rdq._in_words(a.usual + interval '1 second'),
        'and too few have succeeded to say what is usual')),
    rdq._advice_on_attempt(q.queue, a.task_id)
  from rdq.queue q
  cross join lateral (
    select distinct on (attempts, a.handler) a.*, count(*) over (partition by a.handler) as attempts
    from rdq._long_attempts_of(q.queue, long_attempts) a
    where a.is_hung
    order by attempts desc, a.handler, a.age desc, a.task_id
    limit 3
  ) a
  where rdq._permitted(q.queue, patterns)
  union all
  -- Runners that have failed in the last hour where others succeeded.
  select
    -- Only an info if the runner is gone and has not failed for five minutes: it has probably been replaced.
    case when f.last_failed_at > statement_timestamp() - interval '5 minutes'
      or (select r.alive from rdq._shown_runner r where r.runner = f.runner collate "C")
      then 'warning' else 'info'
    end,
    q.queue, f.summary,
    format('select * from rdq.history(%L);'
      '  -- shows one failure; stop that runner, and compare its code, files and network with those of the others', f.sample_task_id)
  from rdq.queue q
  cross join lateral rdq._failing_runners(q.queue, statement_timestamp() - interval '1 hour') f
  where rdq._permitted(q.queue, patterns)
$$;

-- Returns the rows of _long_attempts() for each queue that matches and has any, so that several checks can share them.
create or replace function rdq._all_long_attempts(patterns text[]) returns jsonb
language plpgsql stable
as $$
begin
  return (
    select jsonb_object_agg(q.queue, a.attempts)
    from rdq.queue q
    cross join lateral (
      select jsonb_agg(a) from rdq._long_attempts(q) a having count(*) > 0
    ) a (attempts)
    where rdq._permitted(q.queue, patterns)
  );
end
$$;

-- Returns the rows of one queue from the result of _all_long_attempts().
create or replace function rdq._long_attempts_of(queue text, long_attempts jsonb)
returns table (task_id uuid, handler text, runner text, age interval, usual interval, is_hung boolean)
language sql stable
-- The planner inlines this function into the calling query.
as $$
  select a.*
  from jsonb_to_recordset(long_attempts -> queue)
    a (task_id uuid, handler text, runner text, age interval, usual interval, is_hung boolean)
$$;

-- Returns the advice for a hanging attempt: how to cancel its session if it runs in SQL, or else to restart its runner.
create or replace function rdq._advice_on_attempt(queue text, task_id uuid) returns text
language sql stable
return coalesce(
  'select pg_cancel_backend(' || rdq._sql_session(task_id) || ');'
    '  -- if it hangs; this fails the attempt and undoes its work. Give the role of rdq.work a statement_timeout',
  format('select * from rdq.running_tasks where queue = %L order by claimed_at;'
    '  -- if they hang, restart their runners, which hands the tasks back, and give the queue a handler_timeout', queue)
);

-- Returns the queues of _clogged() in words. finding is a clause to append to the doctor's sentence about waiting tasks.
create or replace function rdq._held_slots(queues text[], patterns text[], long_attempts jsonb)
returns table (queue text, finding text, advice text)
language plpgsql stable
as $$
begin
  return query
  select
    c.queue,
    format('; %s of %s running attempts %s, such as task %s of handler %s%s', c.long, c.attempts,
      case when c.is_hung then 'seem to hang' else 'have run for over an hour' end,
      c.task_id, c.handler, ' in queue ' || nullif(c.its_queue, c.queue)),
    rdq._advice_on_attempt(c.its_queue, c.task_id)
  from rdq._clogged(queues, patterns, long_attempts) c;
end
$$;

-- Returns those of the queues in which at least half of the workers' running attempts seem to hang, or have been quiet
-- for over an hour. More concurrency would not help such a queue for long. long counts those attempts, and the columns
-- from is_hung on describe the worst.
create or replace function rdq._clogged(queues text[], patterns text[], long_attempts jsonb)
returns table (queue text, long bigint, attempts bigint, is_hung boolean, task_id uuid, handler text, its_queue text)
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  if long_attempts is null then
    return;
  end if;
  return query
  -- One row for a queue and a runner, with its worst long attempt.
  with held as materialized (
    select distinct on (a.queue, a.runner)
      a.*, count(a.task_id) over pair as long, count(*) filter (where a.task_id is null) over pair as running
    from (
      select q.queue, a.runner, a.is_hung, a.age, a.task_id, a.handler
      from rdq.queue q
      cross join lateral rdq._long_attempts_of(q.queue, long_attempts) a
      where a.is_hung
        or rdq._quiet_since(a.task_id, statement_timestamp() - a.age) < statement_timestamp() - interval '1 hour'
      union all
      select q.queue, l.runner, null, null, null, null
      from rdq.queue q
      cross join lateral (select l.runner from rdq._renewed_leases(q.queue) l limit 1001) l
      where rdq._permitted(q.queue, patterns)
    ) a
    window pair as (partition by a.queue, a.runner)
    order by a.queue, a.runner, a.is_hung desc nulls last, a.age desc, a.task_id
  ),
  -- All queues of a queue's runners count: a runner shares its slots, so what hangs in one holds up the others.
  of_runner as (
    select distinct on (a.runner)
      a.queue, a.runner, a.is_hung, a.age, a.task_id, a.handler, sum(a.long) over own, sum(a.running) over own
    from held a
    window own as (partition by a.runner)
    order by a.runner, a.is_hung desc nulls last, a.age desc, a.task_id
  ),
  works_on as materialized (
    select distinct n.queue collate "C" as queue, r.runner
    from rdq._shown_runner r
    cross join unnest(coalesce(r.queues, _clogged.queues)) n (queue)
    where r.alive
  ),
  shared as (
    select a.queue as waiting, a.* from held a
    where not exists (select from works_on w where w.queue = a.queue and w.runner = a.runner)
    union all
    select w.queue, a.* from works_on w join of_runner a on a.runner = w.runner
  )
  select a.waiting::text, a.all_long::bigint, a.all_running::bigint, a.is_hung, a.task_id, a.handler, a.queue::text
  from (
    select distinct on (a.waiting) a.*, sum(a.long) over one as all_long, sum(a.running) over one as all_running
    from shared a
    where a.waiting in (select unnest(queues) collate "C")
    window one as (partition by a.waiting)
    order by a.waiting, a.is_hung desc nulls last, a.age desc, a.task_id
  ) a
  where a.all_long > 0 and 2 * a.all_long >= a.all_running;
end
$$;
