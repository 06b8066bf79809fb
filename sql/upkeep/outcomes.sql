-- Outcomes: a tick reads how attempts have ended, updates the incidents, and passes the news to recovery and the chat.
--
--   note      a row of rdq.outcome, in which the engine lists attempts or deaths. A tick reads it once, and deletes it.
--   incident  a row of rdq.incident_record: one cause of failure at one destination (incidents/record.sql)
--   fact      what one attempt says about one incident (incidents/observe.sql)

-- Brings the incidents of these queues up to date from their notes. Returns an interval of zero if notes are left, so
-- that the next tick comes at once; otherwise null.
create or replace function rdq._read_outcomes(max_tasks integer, queues text[]) returns interval
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- Reading a task's outcome takes several times as long as the other parts need for a task, so take a fifth as many.
  portion constant integer := max_tasks / 5 + 1;
  -- A queue's notes take milliseconds even if they have one fact. So a tick reads those of a hundred queues, the oldest
  -- first, and of more only if max_tasks is above 1,000.
  least_charge constant integer := least(max_tasks / 100, 10);
  next record;
  working uuid[];
  taken record;
  facts rdq._fact[];
  again_in interval;
begin
  for next in
    select q.queue, s.every, s.within,
      exists (select from rdq.event_target e where e.queue = q.queue and e.setting = 'on_event' and e.target is not null) as announces,
      o.at is not null or i.expires_at < rdq._now() as has_work, coalesce(l.looked_at, '-infinity') as looked_at, (
        select max(a.finished_at) from rdq.attempt a where a.queue = q.queue and a.outcome = 'SUCCEEDED'
      ) as succeeded_at
    from unnest(queues collate "C") q (queue)
    cross join lateral (select min(o.at) from rdq.outcome o where o.queue = q.queue) o (at)
    cross join lateral (select min(i.expires_at) from rdq.incident_record i where i.queue = q.queue) i (expires_at)
    left join rdq.incident_lock l on l.queue = q.queue
    left join lateral rdq._recover_setting(q.queue) s on true
    where coalesce(o.at, i.expires_at) is not null
    order by o.at
  loop
    if max_tasks <= 0 then
      return '0';
    end if;
    continue when not next.has_work and (next.succeeded_at <> next.looked_at) is not true
      and rdq._working_again(next.queue, null) = '{}';
    continue when not rdq._lock_incidents(next.queue);
    taken := rdq._take_notes(next.queue, next.every, portion);
    if taken.notes is not null then
      facts := rdq._observations(next.queue, taken.notes, next.every, portion);
      perform rdq._record_observations(next.queue, facts, next.announces or next.every is not null);
      if next.every is not null then
        perform rdq._unfollow(array(select unnest(n.task_ids) from unnest(taken.notes) n where n.kind = 'CANCELLED'));
        perform rdq._follow_tasks(next.queue, facts, next.every, next.within);
        perform rdq._unfollow(array(select unnest(n.task_ids) from unnest(taken.notes) n where n.kind = 'SUCCEEDED'), true);
        perform rdq._take_back_deliveries(facts);
      end if;
      perform rdq._notify_starts(next.queue, facts) where next.announces;
      perform rdq._watch_declined(next.queue, taken.notes, portion);
      max_tasks := max_tasks - greatest(cardinality(facts), least_charge);
      again_in := case when taken.has_more then '0' else again_in end;
    end if;
    working := rdq._record_working_again(next.queue, next.looked_at, next.succeeded_at, next.every);
    perform rdq._give_news(working, next.every) where working <> '{}';
    -- Both functions take the incidents that expire first. _expire_incidents() runs only if _review_declined() found
    -- none of its own among them, because it would postpone the review of a handler that workers decline.
    if not rdq._review_declined(next.queue, 10 * portion, next.announces) then
      perform rdq._expire_incidents(next.queue, 10 * portion);
    end if;
  end loop;
  return again_in;
end
$$;
