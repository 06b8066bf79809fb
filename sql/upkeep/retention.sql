-- Retention: deletes ended tasks after keep_succeeded or keep_dead.

-- Returns how long a queue keeps its succeeded tasks. In a queue that is fed by a broker, the default of keep_succeeded
-- is replaced by two weeks, because a success is only presumed there, and rdq may have the last copy of the message.
create or replace function rdq._keep_succeeded(settings rdq.queue) returns interval
language plpgsql stable
as $$
begin
  if exists (select from rdq.source s where s.queue = settings.queue) then
    return case settings.keep_succeeded when (rdq._default_settings() ->> 'keep_succeeded')::interval then '336 hours' else settings.keep_succeeded end;
  end if;
  return settings.keep_succeeded;
end
$$;

-- Locks and returns tasks whose retention has passed, in batches of at most each_most, and at most "most" batches. A
-- queue has up to three: its successes, its dead letters and its archived letters. setting names the rule that applies.
create or replace function rdq._past_retention(queues text[], each_most integer, most integer)
returns table (queue text, task_ids uuid[], setting text)
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
begin
  -- Reads attempt_by_success and dead_to_retain from the points that engine/upkeep_mark.sql has stored, and
  -- archived_by_queue from its beginning, for one queue at a time.
  return query
  select q.queue, e.task_ids, e.setting
  from rdq.queue q
  cross join lateral (select rdq._keep_succeeded(q) offset 0) k (keep)
  cross join lateral rdq._upkeep_marks(q.queue) m
  -- Only this scan passes the entries of the successes that earlier batches have deleted.
  left join lateral (
    select a.finished_at
    from rdq.attempt a
    where a.queue = q.queue and a.outcome = 'SUCCEEDED' and a.finished_at >= m.successes_from
    order by a.finished_at
    limit 1
  ) oldest on true
  cross join lateral (
    select 'keep_succeeded', array(
      select a.task_id
      from rdq.attempt a
      where a.queue = q.queue and a.outcome = 'SUCCEEDED'
        and a.finished_at >= oldest.finished_at and a.finished_at < moment - k.keep
        -- Wait until the oldest success is overdue by a 24th of the retention, or by an hour if that is less. Each
        -- batch writes a row of the audit, and without this wait every tick would delete a few tasks.
        and moment - k.keep - least(k.keep / 24, interval '1 hour') > oldest.finished_at
      order by a.finished_at
      limit each_most
      for update skip locked
    )
    union all
    select 'keep_dead', array(
      select d.task_id
      from rdq.dead d
      where d.queue = q.queue and d.dead_at >= m.deaths_from and d.dead_at < moment - q.keep_dead
        and not coalesce(d.blocks, false)
        -- Keep the letters that died before an unfinished redrive began, because it may still send them.
        and d.dead_at > (select rdq._redriving_until(q.queue))
      order by d.dead_at
      limit each_most
      for update skip locked
    )
    union all
    select 'keep_dead', array(
      select a.task_id
      from rdq.archived a
      where a.queue = q.queue and a.dead_at < moment - q.keep_dead
      order by a.dead_at
      limit each_most
      for update skip locked
    )
  ) e (setting, task_ids)
  where q.queue = any (queues) and e.task_ids <> '{}'
  limit most;
end
$$;

-- Deletes ended tasks whose retention has passed, with a row of the audit for each batch of a queue. Succeeded tasks
-- are deleted in batches, at most one hour late. Dead letters are deleted only if keep_dead is set, and not while an
-- unfinished redrive of their queue may still send them, or while their strict lane waits for them.
create or replace function rdq._retain_queue(queue text, max_tasks integer, inout bytes_left bigint, out total integer)
language plpgsql
as $$
declare
  until constant timestamptz := clock_timestamp() + rdq._statement_timeout() / 4;
  -- Large payloads are stored out of line. If all of them together fit into bytes_left, none has to be weighed.
  is_light constant boolean := bytes_left > (
    select pg_relation_size(c.reltoastrelid) from pg_class c where c.oid = 'rdq.task'::regclass
  );
  ended record;
  taken integer;
begin
  total := 0;
  for ended in select e.* from rdq._past_retention(array[queue], max_tasks, null) e loop
    exit when total >= max_tasks or bytes_left <= 0;
    taken := max_tasks - total;
    if is_light is not true then
      select w.tasks, bytes_left - w.bytes into taken, bytes_left
      from rdq._within_bytes(ended.task_ids[:taken], bytes_left) w;
    end if;
    select count(*) into taken
    from rdq._purge_tasks(
      ended.task_ids[:taken], until => until, succeeded_in => case ended.setting when 'keep_succeeded' then queue end
    );
    perform rdq._audit('retention', queue, affected => taken, reason => ended.setting || ' has passed') where taken > 0;
    total := total + taken;
  end loop;
end
$$;
