-- Failing runners: finds a worker that fails where others succeed, as one does that lacks a certificate or a handler.
--
-- A person will stop that worker, so this needs strong evidence. The streaks of failures in engine/streak.sql, which
-- only slow a runner down, are not enough: any success ends a streak, so they miss one bad handler among good ones, and
-- they are forgotten after two minutes.
--
-- Nothing is stored for this. Failed attempts have no index by time, so they are found through the latest tasks in each
-- state. Each handler is judged by itself, in two steps:
--
--   suspects    Going back from a runner's latest attempt, a failure scores 1 and a success -3. It is a suspect if the
--               score reaches 10 before it falls to -9. So three successes in a row clear it.
--   witnesses   The other runners must have succeeded meanwhile, and seldom have failed. That rules out an outage. One
--               that came only after the suspect's last failure is no witness, because an outage may have ended by then.

create or replace function rdq.failing_runners(queue text default null)
returns table (
  queue text, handler text, runner text, attempts bigint, failures bigint, other_attempts bigint, other_failures bigint,
  first_failed_at timestamptz, last_failed_at timestamptz, sample_task_id uuid, fingerprints text[], summary text
)
language sql stable security definer
set search_path = pg_catalog, pg_temp
as $$
  select q.queue, f.*
  from rdq._visible(jsonb_strip_nulls(jsonb_build_object('queue', queue))) v (filter)
  cross join unnest(coalesce(rdq._queues_within(v.filter, rdq._queue_patterns('viewer')), array(select q.queue from rdq.queue q))) q (queue)
  cross join lateral rdq._failing_runners(q.queue collate "C", statement_timestamp() - interval '1 day') f
  order by q.queue collate "C", f.failures desc, f.runner collate "C", f.handler collate "C"
$$;

comment on function rdq.failing_runners(text) is
'Returns the runners that have failed in the last day where others succeeded: a row for each queue, handler and runner, and at
most twenty for a queue. A runner is listed from about ten failed tasks in a row, until it has succeeded three times in a row.
Releases and expired leases count as failures, unless they came all at once, as at a shutdown or a crash.
A snooze is neither a failure nor a success.

- `attempts`, `failures`: its own, since it began to fail
- `other_attempts`, `other_failures`: those of healthy runners for the same handler, at about the time of its last failure
- `fingerprints`: the causes of its last twenty failures
- `summary`: all this in a sentence, with the last error

The counts come from a sample: some 500 tasks in each state, and the retried ones among the latest 5,000 successes. So in a busy
queue a runner leaves the list soon after its tasks have succeeded elsewhere, and a queue that keeps no successes has no rows.

Errors: RD001, RD007.';

-- Does the work of failing_runners() for one queue, and the failures since a time.
create or replace function rdq._failing_runners(queue text, since timestamptz)
returns table (
  handler text, runner text, attempts bigint, failures bigint, other_attempts bigint, other_failures bigint,
  first_failed_at timestamptz, last_failed_at timestamptz, sample_task_id uuid, fingerprints text[], summary text
)
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  latest record;
begin
  -- Give up if the queue has no recent success to compare with. Also if it sends its tasks back to a broker: those
  -- attempts are failed by the consumer, not by the intake that is their runner.
  if rdq._sends_back(queue)
    or not exists (select from rdq._successes_around(queue, 'infinity', 1, 0) s where s.finished_at > since and s.runner is not null)
  then
    return;
  end if;
  -- Fewer than ten failures make no runner a suspect, and merely to start the next query takes long.
  select count(*) as size, array_agg(f) as failures into latest from rdq._latest_failures(queue, since) f;
  if latest.size < 10 then
    return;
  end if;
  return query
  with failure as materialized (
    select f.task_id, f.handler collate "C", f.runner collate "C", f.started_at, f.finished_at, f.outcome, f.attempt_no
    from unnest(latest.failures) f (
      task_id uuid, handler text, runner text, started_at timestamptz, finished_at timestamptz, outcome text,
      attempt_no integer
    )
  ),
  seen as materialized (
    select f.* from failure f
    union all
    select s.*, 'SUCCEEDED', null
    from rdq._successes_around(queue, 'infinity', 1000, 0) s
    where exists (select from failure f group by f.handler, f.runner having count(*) >= 10)
  ),
  scored as (
    select s.*, min(s.score) over (partition by s.handler, s.runner order by s.place) as lowest
    from (
      select s.*, row_number() over back as place, sum(case s.outcome when 'SUCCEEDED' then -3 else 1 end) over back as score
      from seen s
      window back as (partition by s.handler, s.runner order by s.finished_at desc, s.task_id rows unbounded preceding)
    ) s
  ),
  suspect as materialized (
    select
      s.handler, s.runner, s.peak as attempts, count(*) as failures, min(s.finished_at) as first_at, max(s.finished_at) as last_at,
      (array_agg(s.task_id order by s.place))[:20] as ids, (array_agg(s.attempt_no order by s.place))[:20] as numbers
    from (
      select s.*, first_value(s.place) over (partition by s.handler, s.runner order by s.score desc, s.place) as peak
      from scored s
      where s.lowest > -9
    ) s
    where s.place <= s.peak and s.outcome <> 'SUCCEEDED'
    group by s.handler, s.runner, s.peak
    having max(s.score) >= 10 and count(distinct s.task_id) >= 10 and (
      count(*) filter (where s.outcome = 'FAILED') >= 10
      -- Releases and expired leases count only if the runner went on claiming after the first. A runner that stops or
      -- dies also lets go of many tasks, but all at once.
      or max(s.started_at) > min(s.finished_at) filter (where s.outcome <> 'FAILED')
    )
  )
  select
    s.handler, s.runner, s.attempts, s.failures, w.attempts, w.failures, s.first_at, s.last_at, s.ids[1], e.prints,
    format('runner %s fails where others succeed: %s of its last %s attempts of handler %s, against %s of %s on other runners; the last one %s ago%s',
      rdq._one_line(s.runner), s.failures, s.attempts, s.handler, w.failures, w.attempts,
      rdq._in_words(statement_timestamp() - s.last_at), ': ' || nullif(rdq._one_line(e.error), ''))
  from (select s.* from suspect s order by s.last_at desc limit 20) s
  cross join lateral (
    select count(*) as attempts, count(*) filter (where w.outcome <> 'SUCCEEDED') as failures,
      count(*) filter (where w.outcome = 'SUCCEEDED' and w.finished_at >= s.first_at) as successes
    from (
      select
        w.outcome, w.finished_at,
        row_number() over (partition by w.finished_at > s.last_at order by greatest(w.finished_at - s.last_at, s.last_at - w.finished_at)) as place
      from (
        select
          w.*, min(w.started_at) over (partition by w.runner) as came_at,
          bool_or(w.handler = s.handler and w.outcome = 'SUCCEEDED') over (partition by w.runner) as can_succeed
        from (select a.* from seen a union select a.*, 'SUCCEEDED', null from rdq._successes_around(queue, s.last_at, 100, 100) a) w
      ) w
      where w.handler = s.handler and w.outcome <> 'RELEASED' and w.can_succeed
        and w.runner not in (select o.runner from suspect o where o.handler = s.handler)
        and least(w.came_at, (select r.started_at from rdq.runner r where r.runner = w.runner)) <= s.last_at
    ) w
    -- Of the other runners' attempts, take the ten nearest before and after the suspect's last failure, and up to a
    -- hundred from the time in which it was failing.
    where w.place <= case when w.finished_at between s.first_at and s.last_at then 100 else 10 end
  ) w
  cross join lateral (
    select
      array_agg(distinct rdq._cause_of(s.handler, a, null)) as prints,
      min(concat_ws(
        ': ', coalesce(a.error_type, nullif(a.outcome, 'FAILED')),
        rdq._shown_message(left(a.message, 200), _failing_runners.queue)
      )) filter (where f.place = 1) as error
    from unnest(s.ids, s.numbers) with ordinality f (task_id, attempt_no, place)
    join rdq.attempt a on (a.task_id, a.attempt_no) = (f.task_id, f.attempt_no)
  ) e
  where w.successes >= 5 and 4 * w.failures <= w.attempts
    and rdq._is_more_frequent(s.failures, s.attempts::integer, w.failures, w.attempts::integer);
end
$$;

-- Returns a sample of the attempts in a queue that have ended without success since a time.
create or replace function rdq._latest_failures(queue text, since timestamptz)
returns table (
  task_id uuid, handler text, runner text, started_at timestamptz, finished_at timestamptz, outcome text, attempt_no integer
)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
#variable_conflict use_variable
begin
  return query
  with success as (
    select a.task_id, a.attempt_no
    from rdq.attempt a
    where a.queue = queue collate "C" and a.outcome = 'SUCCEEDED' and a.finished_at > since
    order by a.finished_at desc
    limit 5000
  )
  select k.task_id, (select t.handler from rdq.task t where t.id = k.task_id),
    a.runner, a.started_at, a.finished_at, a.outcome, a.attempt_no
  from (
    (select s.task_id from success s where s.attempt_no > 1 limit 500)
    union all
    select d.task_id from rdq._tried_tasks(queue collate "C", statement_timestamp(), 500) d
    union all
    select l.task_id from (select l.* from rdq._renewed_leases(queue collate "C") l limit 500) l where l.attempt_no > 1
    union all
    select d.task_id from rdq._latest_deaths(queue, since, 500) d
  ) k
  cross join lateral (select a.* from rdq.attempt a where a.task_id = k.task_id order by a.attempt_no desc limit 5) a
  where a.queue = queue collate "C" and a.finished_at > since and a.started_at is not null and a.outcome <> 'SUCCEEDED'
    -- Leave out cancels, which are recorded as releases that keep their claim_token, and snoozes.
    and (a.outcome <> 'RELEASED' or a.claim_token is null) and not rdq._is_snooze(a.outcome, a.error_type);
end
$$;
