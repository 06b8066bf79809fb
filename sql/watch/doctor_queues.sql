-- Doctor, the queues: finds work that is not done, and says who should do it.

-- Finds queues whose work is not done: tasks that have been due for long, paused queues, and expired leases.
create or replace function rdq._doctor_waiting(patterns text[], long_attempts jsonb)
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  -- In lanes, an old due task does not show that workers are missing, because its lane may be holding it back. So
  -- lanes_for goes by how long a lane that could start a task has waited for a claim.
  with queue as materialized (
    select
      q.queue, q.paused_at, statement_timestamp() - q.paused_at as paused_for,
      coalesce(' (' || rdq._one_line(q.pause_reason) || ')', '') as why,
      case when starts_with(q.pause_reason, rdq._drain_reason(''))
        then 'select queue, pause_reason from rdq.queues;  -- then, in a shell: rdq-runner doctor --all-nodes  # finish the drain; resuming now could run a task on two nodes'
        else format('select rdq.resume_queue(%L);', q.queue)
      end as resume,
      statement_timestamp() - least(o.due_at, o.laned_at) as due_for, statement_timestamp() - o.expires_at as expired_for,
      statement_timestamp() - o.due_at as unlaned_for,
      statement_timestamp() - case when o.laned_at is not null then rdq._lanes_ready_since(q) end as lanes_for,
      o.laned_at, q.max_running, rdq._queue_block(q) as blocked_by
    from rdq.queue q
    cross join lateral (select o.due_at, o.laned_at, o.expires_at from rdq._oldest(q.queue) o offset 0) o
    where rdq._permitted(q.queue, patterns)
  ),
  held as materialized (
    select h.*
    from (select array_agg(q.queue) from queue q where q.due_for > interval '5 minutes' having count(*) > 0) w (queues)
    cross join lateral rdq._held_slots(w.queues, patterns, long_attempts) h
  ),
  workers as materialized (
    select w.*
    from rdq._workers_of(array(
      select q.queue from queue q
      where q.blocked_by is null and greatest(q.unlaned_for, q.lanes_for) > interval '1 minute'
    )) w
  )
  select
    'warning', q.queue,
    case ready.span
      when q.unlaned_for
        then format('%s due, the oldest for %s, %s', rdq._due_tasks(q.queue, false), rdq._in_words(ready.span), w.finding)
      else format('a lane has been waiting for a worker for %s, %s', rdq._in_words(ready.span), w.finding)
    end || coalesce(h.finding, ''),
    case
      when h.advice is not null then h.advice
      when w.alive > 0 then format('select * from rdq.runners where queues is null or %L = any (queues);  -- if all are busy, start another or raise its --concurrency', q.queue)
      else format('select * from rdq.runners where alive;'
        '  -- then, in a shell: rdq-runner run --queue %s --handlers myapp.handlers  # the module with your handlers', q.queue)
    end
  from queue q
  join workers w on w.queue = q.queue
  cross join lateral (select greatest(q.unlaned_for, q.lanes_for) as span) ready
  left join held h on h.queue = q.queue
  -- In a queue that sends its tasks back to a broker they wait for an intake, which _doctor_sources() reports.
  where not rdq._sends_back(q.queue)
    and (ready.span > interval '5 minutes' or not (w.alive > 0 or w.held or rdq._is_between_calls(q.queue)))
  union all
  select
    'info', q.queue,
    format('%s due, the oldest for %s, while the queue has reached its max_running of %s%s',
      rdq._due_tasks(q.queue, true), rdq._in_words(q.due_for), q.max_running, h.finding),
    coalesce(h.advice,
      format('select rdq.alter_queue(%L, ''{"max_running": %s}'');  -- only if what the tasks call can take more', q.queue, 2 * q.max_running))
  from queue q
  left join held h on h.queue = q.queue
  where q.blocked_by = 'queue_max_running' and q.due_for > interval '5 minutes'
    and greatest(q.unlaned_for, statement_timestamp() - rdq._lanes_due_since(rdq._queue(q.queue), q.laned_at))
      > interval '5 minutes'
  union all
  select
    'warning', q.queue,
    format('paused for %s%s while %s due, the oldest for %s',
      rdq._in_words(q.paused_for), q.why, rdq._due_tasks(q.queue, true), rdq._in_words(q.due_for)),
    q.resume
  from queue q
  where least(q.paused_for, q.due_for) > interval '1 minute' and q.due_for is not null and q.paused_at is not null
  union all
  select
    'info', q.queue, format('paused for %s%s; nothing in it is due', rdq._in_words(q.paused_for), q.why),
    q.resume
  from queue q
  where q.paused_for > interval '1 day' and (q.due_for is null or q.due_for < interval '0')
  union all
  select
    'warning', q.queue,
    format('%s expired without being reclaimed, the first %s ago', rdq._with_noun(e.leases, 'lease has', 'leases have'), rdq._in_words(e.span)),
    format('select * from rdq.reclaim(queues => array[%L]);  -- every claim does this, so no worker seems to be alive', q.queue)
  from queue q
  cross join lateral (
    select count(*) as leases, statement_timestamp() - min(l.expires_at) as span
    from (
      select l.expires_at
      from rdq.lease l
      where l.queue = q.queue and l.expires_at <= statement_timestamp() and rdq._sql_session(l.task_id) is null
      order by l.expires_at
      limit 1001
    ) l
  ) e
  where q.expired_for > interval '30 seconds' and e.span > interval '30 seconds'
$$;

-- Returns for each queue the signs that anybody works on it: the number of its live runners (alive), and whether any
-- worker holds a lease (held). finding says the same as a clause for the doctor's sentence.
create or replace function rdq._workers_of(queues text[])
returns table (queue text, alive bigint, held boolean, finding text)
language sql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  -- Runners have no index by queue, so they are read once for all queues, and those with the same queues as one fleet.
  with fleet as (
    select r.queues, count(*) filter (where r.alive) as alive, max(r.seen_at) as seen_at,
      (array_agg(r.runner order by r.seen_at desc))[1] as runner
    from rdq._shown_runner r
    group by r.queues
  )
  select
    r.queue, r.alive, l.held,
    case
      when r.alive > 0 then format('though %s on this queue', case r.alive when 1 then '1 runner works' else r.alive || ' runners work' end)
      when l.held then 'though some worker holds leases; no runner of this queue was seen in the last 30 seconds'
      else 'and no runner of this queue was seen in the last 30 seconds'
        || coalesce(' (the last one, ' || rdq._one_line(r.last_runner) || ', '
          || rdq._in_words(statement_timestamp() - r.last_seen_at) || ' ago)', '')
        || '; other workers are not seen until they claim'
    end
  from (
    select
      q.queue, coalesce(sum(f.alive), 0)::bigint as alive,
      max(f.seen_at) as last_seen_at, (array_agg(f.runner order by f.seen_at desc))[1] as last_runner
    from (select unnest(queues) collate "C") q (queue)
    left join (
      fleet f cross join lateral (select distinct unnest(coalesce(f.queues, _workers_of.queues)) collate "C") n (queue)
    ) on n.queue = q.queue
    group by q.queue
  ) r
  cross join lateral (
    select (
      select true from rdq.lease l
      where l.queue = r.queue and l.expires_at between statement_timestamp() and rdq._sent_from()
      limit 1
    ) is true as held
  ) l
$$;

-- Tells whether the latest success of a queue was less than a minute ago, and was run by rdq.work.
create or replace function rdq._is_between_calls(queue text) returns boolean
language sql stable
-- rdq.work removes its row from rdq.runner when it returns. Between two calls, as from pg_cron, only its successes show
-- that the queue has a worker.
return exists (
  select
  from rdq._successes_around(queue, statement_timestamp(), 1, 0) s
  where starts_with(s.runner collate "C", 'rdq.work-') and s.finished_at > statement_timestamp() - interval '1 minute'
);

-- Says how many tasks of a queue are due, with or without those in lanes.
create or replace function rdq._due_tasks(queue text, with_lanes boolean) returns text
language sql stable
-- Runs with the planner settings of _doctor_waiting().
as $$
  select rdq._with_noun(count(*), 'task is', 'tasks are')
  from (
    select from rdq.due d where d.queue = _due_tasks.queue and d.lane_id is null and d.due_at <= statement_timestamp()
    union all
    select from rdq.due d where d.queue = _due_tasks.queue and d.lane_id is not null and d.due_at <= statement_timestamp() and with_lanes
    limit 1001
  ) d
$$;

-- Finds queues in which a task has snoozed for a week without progress. It may be meant to, so this is no warning.
create or replace function rdq._doctor_snoozes(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  select
    'info', s.queue,
    format('task %s of handler %s has snoozed for %s without progress', s.task_id,
      (select t.handler from rdq.task t where t.id = s.task_id), rdq._in_words(s.age)),
    format('select * from rdq.why(%L);  -- shows what it waits for; cancel it if that will not come', s.task_id)
  from rdq._snooze_stats(patterns) s
  where s.age >= interval '7 days'
$$;

-- Returns a sample of a queue's waiting tasks that may have had an attempt (has_history). It reads four ranges of a
-- thousand tickets: the oldest and the next after "moment", each with and without a lane. It returns at most "most"
-- from each range.
create or replace function rdq._tried_tasks(queue text, moment timestamptz, most integer) returns table (task_id uuid, life integer)
language sql stable
-- The planner inlines this function into the calling query. Reads the index due_by_time and due_in_lanes.
as $$
  select d.task_id, d.life
  from (values (moment, 'infinity'::timestamptz), ('-infinity', moment)) s (after, until)
  cross join (values (false), (true)) k (is_laned)
  cross join lateral (
    select d.task_id, d.life
    from (
      (
        select d.task_id, d.life, d.has_history
        from rdq.due d
        where not k.is_laned and d.queue = _tried_tasks.queue and d.lane_id is null and d.due_at > s.after and d.due_at <= s.until
        order by d.due_at
        limit 1000
      )
      union all (
        select d.task_id, d.life, d.has_history
        from rdq.due d
        where k.is_laned and d.queue = _tried_tasks.queue and d.lane_id is not null and d.due_at > s.after and d.due_at <= s.until
        order by d.due_at
        limit 1000
      )
    ) d
    where d.has_history
    limit most
  ) d
$$;

-- Finds queues in which nobody ticks: tasks wait beyond their deadline, recovery is late, or old claim requests or
-- counts of deaths pile up.
create or replace function rdq._doctor_upkeep(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  -- A tick that has nothing to do leaves no trace, and a live worker need not tick. So this looks for work left undone.
  select
    'warning', q.queue,
    format('periodic work has been waiting for %s: nobody calls rdq.tick for this queue, or it does not keep up', rdq._in_words(w.span)),
    format('select * from rdq.tick(10000, array[%L]);  -- a runner does this, and so does rdq-server --upkeep', q.queue)
  from rdq.queue q
  cross join lateral (
    select statement_timestamp() - least(
      (select r.checked_at from rdq.claim_request r where r.queue = q.queue order by r.checked_at limit 1),
      (select rdq._probe_late_since(r) from rdq.recovery_queue r where r.queue = q.queue),
      -- A few unfolded rows of rdq.death_count do no harm, so they count only if there are more than a thousand.
      (select c.last_at from rdq.death_count c where c.queue = q.queue and not c.folded offset 1000 limit 1),
      (
        -- An overdue task has waited for a tick since its deadline, or since its submit if that was later.
        select greatest(d.give_up_at, (select t.created_at from rdq.task t where t.id = d.task_id))
        from rdq.due d
        where d.queue = q.queue and d.give_up_at <= statement_timestamp()
        order by d.give_up_at
        limit 1
      )
    ) as span
    offset 0
  ) w
  where rdq._permitted(q.queue, patterns) and w.span > interval '5 minutes'
$$;

-- Finds runs that make no progress: they are halted or paused, or no runner continues them.
create or replace function rdq._doctor_redrives(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  select
    'warning', r.verb || ' ' || r.run_id,
    format('%s after %s of %s%s', r.what, r.done + rdq._sum(r.skipped_why), r.matched, ': ' || rdq._one_line(r.state_reason)),
    case r.state
      when 'RUNNING' then 'select * from rdq.tick();  -- runners and intakes do this, and so does rdq-server --upkeep'
      when 'HALTED' then format('select setback from rdq.run_status(%1$L);'
        '  -- shows why; after a fix, resume it, or end it: select rdq.cancel_run(%1$L);', r.run_id)
      else format('select rdq.resume_run(%1$L);  -- or: select rdq.cancel_run(%1$L);', r.run_id)
    end
  from (
    select
      r.*,
      case
        when r.state = 'HALTED' then 'halted'
        when r.state = 'PAUSED' then 'paused'
        when r.state = 'RUNNING' and greatest(r.next_due_at, r.stepped_at) < statement_timestamp() - interval '5 minutes'
          and not exists (
            select
            from rdq._shown_runner x
            where x.alive
              and (x.queues is null or r.filter ->> 'queue' is null or r.filter ->> 'queue' = any (x.queues))
          )
          then 'running, but no runner was seen in the last 30 seconds; it stopped'
      end as what
    from rdq.run r
    -- A run that recovery has started needs no person, unless somebody has paused it.
    where r.settled_at is null and (not r.is_recovery or r.state = 'PAUSED')
  ) r
  where r.what is not null and rdq._may_see_redrive(r.queues, r.filter, patterns)
$$;

-- Finds settings on_dead and on_event whose target does not take their events.
create or replace function rdq._doctor_events(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  select
    'error', s.queue,
    case
      when t.is_hidden then format('%s cannot submit to a queue that you may not see', s.setting)
      when t.is_gone then format('%s names queue "%s", which does not exist', s.setting, t.name)
      else format('%s cannot submit to queue "%s"%s', s.setting, t.name,
        ' (' || rdq._one_line(rdq._shown_message(s.problem, s.queue)) || ')')
    end || coalesce('; ' || rdq._with_noun(nullif(w.events, 0), 'event is', 'events are') || ' kept until that is fixed', ''),
    case
      when t.is_hidden then 'select * from rdq.doctor();  -- as a role that may see all queues'
      when t.is_gone
      then format('select rdq.create_queue(%L);  -- or discard the events: select rdq.alter_queue(%L, ''{"%s": null}'');', t.name, s.queue, s.setting)
      else format('select * from rdq.tick(queues => array[%L]);  -- tries again; if it fails, the doctor says why', s.queue)
    end
  from rdq.event_target s
  cross join lateral (
    select s.target ->> 'queue' as name, (select q.queue from rdq.queue q where q.queue = s.target ->> 'queue') is null as is_gone,
      not rdq._permitted(s.target ->> 'queue', (select rdq._known_patterns())) as is_hidden
  ) t
  cross join lateral (
    -- The events that wait in the outbox. One with a key may simply be waiting for the next tick, so it counts as stuck
    -- only after a minute.
    select count(*) as events, bool_or(o.key is null or o.at < statement_timestamp() - interval '1 minute') as is_stuck
    from (select o.* from rdq.outbox o where o.queue = s.queue and o.setting = s.setting and not o.sent order by o.at limit 1001) o
  ) w
  where s.target is not null and rdq._permitted(s.queue, patterns) and (t.is_gone or w.is_stuck or s.problem is not null)
$$;
