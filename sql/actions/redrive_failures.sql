-- Failures of a redrive: what has gone wrong with its tasks, as soon as an attempt has failed. run_status() sums that
-- up in its column setback.
--
-- A failure that will be retried does not update rdq.redriven. So the attempts are looked up when somebody asks, for at
-- most 1,000 undecided tasks (sent, and not yet ended). Fingerprints are computed for at most 100 of those tasks, and
-- 100 dead letters.
--
-- A task has failed of "the same cause" if its new failure has the fingerprint of the failure that it died of before
-- the redrive. Both fingerprints are computed now, because a stored one may come from an older rule. If only one
-- failure has a stack trace, as when a producer submitted the other with the task, the error types and the masked
-- messages are compared.

-- Returns the columns of run_status() about the tasks that are failing or have died again.
create or replace function rdq._redrive_failures(
  run rdq.run, out summary text, out retrying bigint, out next_attempt_at timestamptz, out failures jsonb
)
language plpgsql stable
as $$
declare
  patterns constant text[] := rdq._queue_patterns('viewer');
  task_ids uuid[];
begin
  select count(*), min(f.due_at), array_agg(f.task_id) into retrying, next_attempt_at, task_ids
  from rdq._failing_again(run.run_id, 1000) f
  where rdq._permitted(f.queue, patterns);
  failures := rdq._failures_again(run.run_id, task_ids, run.died, patterns);
  if retrying + run.died > 0 then
    summary := concat(
      case when rdq._undecided(run) > 1000 and retrying > 0 then 'at least ' end,
      format('%s of %s %s again', retrying + run.died, run.done, case when retrying = 0 and not run.is_recovery then 'died' else 'failed' end),
      case when retrying > 0 and run.died > 0 then format(', and %s of them died', run.died) end,
      rdq._failures_in_words(failures, retrying + run.died, true)
    );
  end if;
end
$$;

-- Looks at up to max_tasks undecided tasks of a redrive, and returns those that have failed or lost their lease since
-- they were sent. due_at is the time of the next attempt, or null while the task runs.
create or replace function rdq._failing_again(redrive_id uuid, max_tasks integer)
returns table (task_id uuid, queue text, failed_at timestamptz, due_at timestamptz)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- Reads the index redriven_undecided, and then the last attempts of each task.
  return query
  select o.task_id, a.queue, a.finished_at, (select d.due_at from rdq.due d where d.task_id = o.task_id)
  from (
    select o.task_id, o.life, o.sent_at
    from rdq.redriven o
    where o.redrive_id = _failing_again.redrive_id and o.outcome is null
    limit max_tasks
  ) o
  cross join lateral rdq._last_failure(o.task_id, o.life) a
  where a.finished_at >= coalesce(o.sent_at, '-infinity');
end
$$;

-- Returns the column failures of run_status(): the new failures of a redrive's tasks, grouped by cause. It looks at the
-- tasks in "retrying", and at the latest max_dead that have died again.
create or replace function rdq._failures_again(redrive_id uuid, retrying uuid[], max_dead bigint, patterns text[]) returns jsonb
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  began_at constant timestamptz := (select r.began_at from rdq.run r where r.run_id = redrive_id);
begin
  if retrying is null and max_dead = 0 then
    return '[]';
  end if;
  return (
    with task as (
      select r.task_id, o.life, null::text as reason, null::text as fingerprint
      from unnest(retrying[:100]) r (task_id)
      cross join lateral (select a.life from rdq.attempt a where a.task_id = r.task_id order by a.attempt_no desc limit 1) o
      union all
      select d.task_id, d.life, d.reason, d.fingerprint
      from (
        select d.*
        from rdq._newest_dead(jsonb_build_object('redrive_id', redrive_id), null, 1000) d
        where d.reason <> 'CANCELLED' and rdq._permitted(d.queue, patterns)
        limit least(max_dead, 100)
      ) d
    ),
    failure as materialized (
      select
        k.task_id, k.reason is not null as dead, coalesce(k.fingerprint, c.fingerprint) collate "C" as fingerprint,
        coalesce((latest.attempt).error_type, nullif((latest.attempt).outcome, 'FAILED'), k.reason) collate "C" as error_type,
        left((latest.attempt).message, 200) as message, t.queue,
        c.fingerprint = rdq._cause_of(t.handler, earlier.attempt, k.reason) or (
          ((latest.attempt).stack is null) <> ((earlier.attempt).stack is null)
          and (latest.attempt).error_type = (earlier.attempt).error_type
          and rdq._gist((latest.attempt).message) is not distinct from rdq._gist((earlier.attempt).message)
        ) is true as same_cause
      from task k
      -- A broker's message that failed again after its success was presumed has become a new task. Its failure before
      -- the redrive belongs to the earlier task, whose id is in the header late_failure_of.
      cross join lateral (
        select t.queue, t.handler,
          coalesce(case when k.life = 0 then rdq._uuid_or_null(t.headers ->> 'late_failure_of') end, t.id) as sent_id
        from rdq.task t
        where t.id = k.task_id
        limit 1
      ) t
      left join lateral (
        select a::rdq.attempt as attempt from rdq._fatal_attempt(k.task_id, k.reason) a where a.life = k.life
      ) latest on true
      left join lateral (
        select a::rdq.attempt as attempt
        from rdq._fatal_attempt(t.sent_id, k.reason, before_life => k.life, before_time => began_at) a
      ) earlier on true
      cross join lateral (select rdq._cause_of(t.handler, latest.attempt, k.reason) offset 0) c (fingerprint)
    ),
    -- What _whole_in() says of these queues. That function reads all queues, and a list would call it for each run.
    whole (queues) as materialized (
      select coalesce(jsonb_object_agg(q.queue, true) filter (where rdq._sees_whole_payloads(q.queue)), '{}')
      from (select distinct f.queue from failure f) q
    )
    select coalesce(jsonb_agg(to_jsonb(g) order by g.count desc, g.fingerprint, g.dead, g.same_cause), '[]')
    from (
      select
        f.fingerprint, f.error_type, min(rdq._shown_message(f.message, f.queue, w.queues) collate "C") as message,
        f.dead, f.same_cause, count(*) as count, array_agg(f.task_id order by f.task_id) as task_ids
      from failure f
      cross join whole w
      group by f.fingerprint, f.error_type, f.dead, f.same_cause
    ) g
  );
end
$$;

-- Summarises a result of _failures_again() as the end of a sentence, such as ": KeyError, the same cause"; null if it
-- is empty. total is the number of all failed tasks, of which "failures" may be a sample.
create or replace function rdq._failures_in_words(failures jsonb, total bigint, names_types boolean) returns text
language sql stable
as $$
  select
    ': ' || string_agg(
      concat(
        case when names_types then array_to_string(s.types[:2], ', ') || case when s.types[3] is null then ', ' else ' and more, ' end end,
        case when s.same_cause then 'the same cause' when s.causes = 1 then 'another cause' else 'other causes' end,
        case when s.is_mixed then ' (' || s.tasks || ')' end
      ),
      ', and ' order by s.same_cause desc
    ) || case when sum(s.tasks) < total then ', judging by ' || sum(s.tasks) || ' of them' else '' end
  from (
    select
      t.same_cause, array_agg(t.error_type order by t.tasks desc, t.error_type) as types, sum(t.causes) as causes,
      sum(t.tasks) as tasks, count(*) over () > 1 as is_mixed
    from (
      select
        f.same_cause, left(rdq._one_line(f.error_type), 60) collate "C" as error_type, count(distinct f.fingerprint) as causes,
        sum(f.count) as tasks
      from jsonb_to_recordset(failures) f (fingerprint text, error_type text, same_cause boolean, count bigint)
      group by 1, 2
    ) t
    group by t.same_cause
  ) s
$$;

create or replace function rdq.cause_name(filter jsonb) returns text
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  patterns constant text[] := rdq._queue_patterns('viewer');
  cause constant text collate "C" := rdq._only_fingerprint(filter);
  narrowed jsonb;
begin
  if (filter ?| '{fingerprint,cause}') is not true then
    return null;
  end if;
  narrowed := jsonb_strip_nulls(jsonb_build_object(
    'queue', filter ->> 'queue', 'lane', filter ->> 'lane', 'message', filter ->> 'message',
    -- _whole_in() reads all queues, and _matches() needs it only for a message.
    'whole_in', case when filter ? 'message' then rdq._whole_in() end
  ));
  return coalesce(
    (
      select concat(
        coalesce(d.error_type, d.reason), ' in ', d.handler,
        ': ' || nullif(rdq._one_line(rdq._shown_message(d.message, d.queue)), '')
      )
      from rdq._newest_of_cause(cause, 'infinity', 100) d
      where rdq._matches(d, narrowed, patterns)
      limit 1
    ),
    (
      select concat(coalesce(c.error_type, c.reason), ' in ', c.handler)
      from unnest(coalesce(rdq._queues_within(narrowed, patterns), array(select q.queue from rdq.queue q))) q (queue)
      cross join unnest(case when cause is null then rdq._fingerprints(filter) else array[cause] end) f (member)
      cross join lateral rdq._counts_of_cause(q.queue, f.member, '-infinity') c
      limit 1
    )
  );
end
$$;

comment on function rdq.cause_name(jsonb) is
'Names the cause that a filter selects by its `fingerprint` or `cause`: `KeyError in charge: ''amount''`. The filter may
be that of a run. The message is that of a recent dead letter, and is left out when none is left or the cause is folded.
Returns null if the filter has neither key, or if no task of your queues has died of it in 90 days.';
