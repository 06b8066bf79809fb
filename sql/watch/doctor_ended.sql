-- Doctor, the tasks that have ended: counts dead letters, and finds what retention or recovery should have taken.

-- Finds queues that have dead letters, old fingerprints, or ended tasks that should have been deleted by now.
create or replace function rdq._doctor_finished(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set enable_incremental_sort = off
set jit = off
set plan_cache_mode = force_custom_plan
as $$
  -- Finds the oldest dead letter and success, in dead_by_queue and attempt_by_success. The counts of rdq._queue_counts
  -- are not selected, and so not computed.
  with queue as materialized (
    select
      q.queue, q.keep_dead,
      case when a.finished_at < statement_timestamp() - interval '2 hours' then rdq._keep_succeeded(q) end
        as keep_succeeded,
      statement_timestamp() - d.oldest_dead_at as dead_for, statement_timestamp() - a.finished_at as succeeded_for,
      -- Reads dead_to_retain, which lacks the letters that retention spares for their strict lanes.
      statement_timestamp() - (
        select x.dead_at from rdq.dead x
        where q.keep_dead is not null and x.queue = any (array[q.queue]) and not coalesce(x.blocks, false)
        order by x.queue, x.dead_at limit 1
      ) as deletable_for
    from rdq.queue q
    join rdq._queue_counts d on d.queue = q.queue
    left join lateral (
      select t.finished_at from rdq.attempt t where t.queue = q.queue and t.outcome = 'SUCCEEDED' order by t.finished_at limit 1
    ) a on true
    where rdq._permitted(q.queue, patterns)
  )
  select
    'info', q.queue,
    -- The index by time also has the cancelled tasks, and each search skips at most 5,000 of them. If it finds nothing,
    -- concat() leaves that part of the sentence out.
    concat(rdq._with_noun(failed, 'dead letter', 'dead letters'),
      ', the oldest for ' || (select rdq._in_words(statement_timestamp() - d.dead_at) from rdq._failed_since(q.queue, '-infinity', 5000) d limit 1),
      '; growing: ' || (
        select rdq._with_noun(nullif(count(*), 0), 'died', 'died')
        from (select from rdq._failed_since(q.queue, statement_timestamp() - interval '5 minutes', 5000) limit 1001) d
      ) || ' in the last five minutes'),
    format('select * from rdq.causes where queue = %L;', q.queue)
  from queue q
  cross join lateral rdq._failed_letters(q.queue) failed
  where q.dead_for is not null and failed > 0
  union all
  select
    'info', q.queue, 'dead letters or notes have fingerprints of an earlier version, so one fault can look like two causes',
    format('select * from rdq.regroup(%L);  -- an operator can do this while work goes on', q.queue)
  from queue q
  where case when q.dead_for is not null then rdq._needs_regroup(q.queue) end
  union all
  select
    'warning', q.queue,
    format('%s are kept for %s, but the oldest ended %s ago: retention does not keep up',
      e.what, rdq._in_words(e.keep), rdq._in_words(e.ended_for)),
    format('select * from rdq.tick(10000, array[%L]);  -- repeat until it purges none; a runner does this, and so does rdq-server --upkeep', q.queue)
  from queue q
  cross join lateral (
    values ('tasks that succeeded', q.keep_succeeded, q.succeeded_for), ('dead letters', q.keep_dead, q.deletable_for)
  ) e (what, keep, ended_for)
  -- Two hours of slack, because a tick may delete succeeded tasks up to an hour late.
  where e.ended_for > e.keep + interval '2 hours'
$$;

-- Suggests the setting "recover" where it would have helped: twenty of the latest hundred dead letters have run out of
-- attempts with one error that may be temporary.
create or replace function rdq._doctor_exhausted(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  select
    'info', q.queue,
    format('at least %s tasks of handler %s have run out of attempts with %s, and stay dead when that is over',
      c.letters, c.handler, rdq._one_line(c.error_type)),
    format('select rdq.alter_queue(%L, ''{"recover": true}'');'
      '  -- rdq then sends the letters of the next outage by itself; only if a late repeat does no harm', q.queue)
  from (
    select q.queue from rdq.queue q
    where rdq._permitted(q.queue, patterns) and not exists (select from rdq._recover_setting(q.queue))
      and not exists (select from rdq.source s where s.queue = q.queue)
    offset 0
  ) q
  cross join lateral (
    select c.*
    from (
      select d.handler, min(coalesce(d.error_type, 'an error')) as error_type, count(*) as letters,
        array_agg(d.task_id) as task_ids, array_agg(d.life) as lives
      from rdq._latest_deaths(q.queue, statement_timestamp() - interval '3 days', 100) d
      where d.reason in ('EXHAUSTED', 'AMBIGUOUS') and not rdq._died_of_snoozing(d.error_class, d.error_type)
      group by d.fingerprint, d.handler
      having count(*) >= 20
      order by 3 desc, 1, 2
      offset 0
    ) c
    -- A ban is slow to look up, so this stops at the twentieth letter that has none.
    where (
      select true from unnest(c.task_ids, c.lives) t (id, life) where rdq._ban(t.id, t.life) is null offset 19 limit 1
    )
    order by c.letters desc, c.handler, c.error_type
    limit 1
  ) c
$$;

-- Counts the dead letters of a queue that were not cancelled; 1001 means more than a thousand.
create or replace function rdq._failed_letters(queue text) returns bigint
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  most constant integer := 1000;
  letters bigint;
  failed bigint;
  after text collate "C" := '';
  letter record;
begin
  -- One scan of dead_by_cause is enough, unless the queue has many letters, with cancelled tasks among the first.
  select count(*), count(*) filter (where d.reason <> 'CANCELLED') into letters, failed
  from (
    select d.reason from rdq.dead d
    where d.queue = _failed_letters.queue collate "C" order by d.fingerprint, d.reason limit most + 1
  ) d;
  if letters <= most or failed > most then
    return failed;
  end if;
  -- The cancelled tasks of a fingerprint are adjacent in that index. On meeting one, restart the scan behind them.
  failed := 0;
  <<jumps>>
  for jump in 1 .. 1000 loop
    for letter in
      select d.fingerprint, d.reason
      from rdq.dead d
      where (d.queue, d.fingerprint, d.reason) > (_failed_letters.queue collate "C", after, 'CANCELLED')
        and d.queue <= _failed_letters.queue collate "C"
      order by d.queue, d.fingerprint, d.reason
      limit most + 1
    loop
      after := letter.fingerprint;
      continue jumps when letter.reason = 'CANCELLED';
      failed := failed + 1;
      exit when failed > most;
    end loop;
    exit;
  end loop;
  return failed;
end
$$;
