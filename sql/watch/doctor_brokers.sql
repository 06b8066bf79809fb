-- Doctor, the sources: finds intakes that are missing or unsafe, and windows that are too short.

-- Finds sources whose letters are not read, not decoded, not sent or not settled, come back after their window, or have no
-- identity.
create or replace function rdq._doctor_sources(patterns text[])
returns table (severity text, subject text, finding text, advice text)
language sql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  with source as materialized (
    select
      s.*, rdq._queue_block(q.settings) is not null as is_held,
      s.seen_at > statement_timestamp() - interval '30 seconds' as alive,
      'no intake was seen for ' || rdq._in_words(statement_timestamp() - s.seen_at) as absence,
      format('select * from rdq.sources where queue = %L;  -- then, in a shell: rdq-runner intake --config rdq.toml%s',
        s.queue, case when s.seen_at > statement_timestamp() - interval '30 seconds' then ' --check' end) as advice,
      (select rdq._one_line(string_agg(d.key, ', ')) from jsonb_each(s.listening) d where d.value = 'false' having count(*) > 0) as unheard,
      statement_timestamp() - least(o.due_at, case when o.laned_at is not null then rdq._lanes_ready_since(q.settings) end) as due_for,
      statement_timestamp() - rdq._sent_at(l.expires_at) as sent_for, l.task_id,
      case when l.task_id is not null then rdq.awaited(l.task_id) end as awaited
    from rdq.source s
    cross join lateral (select q from rdq.queue q where q.queue = s.queue limit 1) q (settings)
    cross join lateral (select o.due_at, o.laned_at from rdq._oldest(s.queue) o offset 0) o
    left join lateral (
      select l.task_id, l.expires_at from rdq.lease l where l.queue = s.queue and l.expires_at >= rdq._sent_from() order by l.expires_at limit 1
    ) l on true
    where rdq._permitted(s.queue, patterns)
  )
  select 'warning', s.queue, 'the intake waits, and its letters stay at the broker: ' || rdq._one_line(s.problem), s.advice
  from source s
  where s.alive and s.problem is not null
  union all
  select
    'warning', s.queue,
    format('%s due to go back to the broker, the oldest for %s, %s', rdq._due_tasks(s.queue, true), rdq._in_words(s.due_for),
      case when s.alive then 'though an intake runs: the broker may be down' else 'and ' || s.absence end),
    s.advice
  from source s
  where s.returns and not s.is_held and not (s.alive and s.problem is not null) and s.due_for > case when s.alive then interval '5 minutes' else interval '1 minute' end
  union all
  select
    'warning', s.queue,
    format('a message was sent back %s ago, and the window is %s, but nobody settles it: %s',
      rdq._in_words(s.sent_for), rdq._in_words(s.return_window), case
        when s.alive and s.awaited is not null then 'it waits for ' || s.awaited
        when s.alive and s.unheard is not null then 'no consumer listens on ' || s.unheard
        when s.alive then 'its consumer is not running, the intake lags, or return_to no longer has its destination'
        else s.absence
      end),
    case
      when s.alive and s.awaited is not null
      then format('select * from rdq.tasks where task_id = %L;  -- if you know what became of it, call rdq.settle_task', s.task_id)
      else s.advice
    end
  from source s
  where s.sent_for > 2 * s.return_window + interval '5 minutes'
  union all
  select
    'warning', s.queue,
    format('the window of %s is too short: a message failed again when its success was already presumed, up to %s after it was sent',
      rdq._in_words(s.return_window), rdq._in_words(s.late_after)),
    format('select * from rdq.sources where queue = %L;  -- raise window in the intake''s configuration', s.queue)
  from source s
  where s.late_at > statement_timestamp() - interval '1 day' and s.late_after >= s.return_window
  union all
  select
    'info', s.queue,
    'letters arrive without an identity, so one may be stored twice if the intake dies before it acknowledges',
    format('select * from rdq.sources where queue = %L;  -- let the publisher give each message a message_id', s.queue)
  from source s
  where s.random_id_at > statement_timestamp() - interval '1 day'
  union all
  select 'info', s.queue, f.what || rdq._one_line(mode() within group (order by f.why collate "C")), s.advice
  from source s
  join lateral rdq._latest_deaths(s.queue, '-infinity', 100) d on s.broker = 'kafka'
  cross join lateral (select t.headers from rdq.task t where t.id = d.task_id limit 1) t
  cross join lateral (
    values
      ('some of the newest letters are stored as bytes: ', t.headers ->> 'undecoded'),
      ('some of the newest letters may lack fields: ', case when t.headers ->> 'record' = 'forbidden' and t.headers ? 'destination'
        then 'the intake cannot read their records in ' || (t.headers ->> 'consumer')
      end)
  ) f (what, why)
  where f.why is not null
  group by s.queue, s.advice, f.what
$$;
