-- Doctor, the deaths: finds dead letters that need a person now, and retries that may end as such.
--
-- A problem that the doctor warned of while its tasks were alive must not vanish when they die. So it warns of ten dead
-- tasks of one handler, and of a single one that no worker took, whose last attempt never ended by itself, or that
-- recovery gave up. The warning ends when the letters are redriven, archived, purged or old.

-- Reports, for each queue, the three most frequent errors with which many tasks of one handler wait for a retry; and up
-- to three handlers with many recent dead letters, or with one that is grave by itself.
create or replace function rdq._doctor_failures(patterns text[], deep boolean)
returns table (severity text, subject text, finding text, advice text)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  many constant integer := 10;
  most constant integer := 50;
  -- Each retry costs lookups, so many queues share a number of them for a first look.
  shared_looks constant integer := 5000;
  few_queues constant integer := 10;
  queues constant integer := (select count(*) from rdq.queue q where rdq._permitted(q.queue, patterns));
  first_look constant integer := case
    when queues > few_queues and deep is not true then greatest(shared_looks / queues, most)
  end;
  -- How many dead letters to read at most while skipping cancelled ones, which are in the same index.
  most_looks constant integer := 5000;
  fresh_since constant timestamptz := statement_timestamp() - interval '1 day';
begin
  return query
  -- The dead letters that recovery has sent for an extra attempt, which are not in rdq.dead meanwhile. They have no
  -- index by queue, so they are read once for all queues.
  with sent as materialized (
    select d.queue, array_agg(d::rdq.dead) as letters
    from rdq._letters_out(null) d
    where exists (table rdq.recovery_queue)
    group by d.queue
  )
  select
    'warning', q.queue::text, f.finding, format('select * from rdq.causes where queue = %L;  -- shows why', q.queue)
  from rdq.queue q
  left join sent s on s.queue = q.queue
  left join lateral rdq._recover_setting(q.queue) recover on true
  cross join lateral (
    -- This samples both due and not yet due tasks, since a pause or a breaker may hold retries that are due. rdq.causes
    -- would tell more, but it reads every ticket and counts every dead letter, which costs too much for a check that
    -- runs every minute. The sample is read to its end only if the first look gives no finding: a materialized query
    -- computes just the rows that are asked for, and a null is no limit.
    with sample as materialized (
      select r.* from rdq._retrying_tasks(q.queue) r
    ),
    retrying as materialized (
      select r.handler, r.error_type, count(*) as tasks, bool_or(r.is_running) as has_running
      from (
        table sample
        limit (
          select first_look from (table sample limit first_look) r
          where first_look is not null
          group by r.handler, r.error_type having count(*) >= many limit 1
        )
      ) r
      group by 1, 2
    ),
    latest as materialized (
      (
        select d.* from rdq._latest_deaths(q.queue, fresh_since - coalesce(recover.within, '0'), most_looks) d
        where d.reason <> 'CANCELLED' limit most
      )
      union all
      (select d.* from unnest(s.letters) d limit most)
    ),
    -- The letters of the last day, and older ones whose cause recovery is working on or has given up.
    letter as not materialized (
      select l.*
      from latest l
      where l.dead_at > fresh_since or l.fingerprint = any (array(
        select f.fingerprint
        from (select distinct o.fingerprint from latest o where o.dead_at <= fresh_since) f
        where (select true from rdq._recoveries_of(q.queue, f.fingerprint) limit 1)
      ))
      limit most
    ),
    dead as (
      select l.handler, count(*) as letters, max(l.dead_at) as last_at, sum(count(*)) over () >= most as is_cut,
        (array_agg(coalesce(l.error_type, l.reason) order by l.dead_at desc))[1] as last_error
      from letter l
      group by 1
    )
    select format('at least %s tasks of handler %s have failed with %s, and %s', r.tasks, r.handler,
      rdq._one_line(r.error_type), case when r.has_running then 'are being retried' else 'wait for a retry' end)
    from (select r.* from retrying r where r.tasks >= many order by r.tasks desc, r.handler, r.error_type limit 3) r
    union all
    select format('%s of handler %s %s died; the last one died %s ago, of %s',
      case when h.is_cut then 'at least ' else '' end || rdq._with_noun(h.letters, 'task', 'tasks'), h.handler,
      case h.letters when 1 then 'has' else 'have' end, rdq._in_words(statement_timestamp() - h.last_at),
      rdq._one_line(h.last_error))
    from (
      -- Count by handler, and add the tasks that still retry. Tasks die one by one, and not always with the error of
      -- their retries, so a count of one cause could drop below the threshold while they die.
      select d.*
      from dead d
      where d.is_cut or d.letters >= many
        or d.letters + (select count(*) from (select from sample r where r.handler = d.handler limit many) r) >= many
        or (select true from letter l where l.handler = d.handler and rdq._is_grave(l::rdq.dead) limit 1)
      order by d.letters desc, d.handler
      limit 3
    ) h
  ) f (finding)
  where rdq._permitted(q.queue, patterns);
end
$$;

-- Returns a sample of a queue's tasks that wait for a retry, or are running one. The running ones matter because a
-- service that has stopped answering keeps retries in flight until they time out.
create or replace function rdq._retrying_tasks(queue text)
returns table (handler text, error_type text, is_running boolean)
language sql stable
-- The planner inlines this function into the calling query.
as $$
  select t.handler, coalesce(a.error_type, a.outcome), d.is_running
  from (
    select d.task_id, d.life, false as is_running
    from rdq._tried_tasks(_retrying_tasks.queue, statement_timestamp(), 500) d
    union all
    -- Leave out a running retry that has changed its checkpoint: it is making progress.
    (
      select l.task_id, l.life, true from rdq._renewed_leases(_retrying_tasks.queue) l
      where l.attempt_no > 1 and rdq._advanced_at(l.task_id, l.attempt_no) is null limit 100
    )
  ) d
  cross join lateral rdq._causing_attempt(d.task_id, d.life, counts_release => false) a
  cross join lateral (select t.handler from rdq.task t where t.id = d.task_id limit 1) t
  -- Leave out extra attempts: recovery has sent those tasks, and they are not in their own retries.
  where not exists (select from rdq._extra(a.task_id, a.life) offset 0)
$$;

-- Tells whether one dead letter is worth a warning by itself.
create or replace function rdq._is_grave(letter rdq.dead) returns boolean
language plpgsql stable
-- Runs with the planner settings of _doctor_failures().
as $$
declare
  -- The same minute for which _doctor_waiting() lets a task wait for a worker before it warns.
  patience constant interval := '1 minute';
  -- The error types of an attempt that did not end by itself: its lease expired, its handler_timeout passed, or the
  -- statement of a handler in SQL was cancelled.
  cut_short constant text[] := '{LEASE_EXPIRED,rdq_runner.TimedOut,sql.57014}';
begin
  return letter.reason in ('UNROUTABLE', 'VANISHED') or (letter.error_type = any (cut_short)) is true
    or exists (select from rdq._recoveries_of(letter.queue, letter.fingerprint) r where r.given_up > 0)
    -- A deadline is grave unless a handler ran the task in the minute before its death. Otherwise it passed while the
    -- task waited for a worker, or while workers handed it back.
    or letter.reason = 'DEADLINE' and not exists (
      select from rdq._final_attempt(letter.task_id) a
      where a.finished_at > letter.dead_at - patience and rdq._is_result_or_snooze(a.outcome, a.error_type)
    );
end
$$;

-- Returns those of the twenty latest incidents of a fingerprint that recovery is working on, or of which it has given
-- up tasks. There are none in a queue without the setting "recover".
create or replace function rdq._recoveries_of(queue text, fingerprint text) returns table (given_up bigint)
language sql stable
-- The planner inlines this function into the calling query. Reads the index incident_by_fingerprint.
as $$
  select i.given_up
  from (
    select i.state, i.given_up from rdq.incident_record i
    where i.fingerprint = _recoveries_of.fingerprint and i.queue = _recoveries_of.queue
      and exists (select from rdq._recover_setting(_recoveries_of.queue))
    order by i.reported_at desc
    limit 20
  ) i
  where i.state is not null or i.given_up > 0
$$;
