-- Sources: queues that an intake fills with the dead letters of a broker.
--
-- The intake's configuration has the addresses, and decides the settings. It repeats the settings in each call of
-- rdq.source_seen, its heartbeat, so that the functions and the doctor know them.
--
-- If a source "returns" its letters, which means that it sends them back to the broker, only the intake should claim
-- its tasks. So a worker's claim of all queues leaves it out, and rdq.policies refuses a runner that names it. A direct
-- rdq.claim that names the queue does get the tasks: checking who is asking would slow down every claim of every queue.

create or replace function rdq.source_seen(
  queue text, broker text, returns boolean, return_window interval, retry_within interval, listening jsonb default null
) returns timestamptz
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
begin
  -- Refuse on a logical subscriber before the queue is looked up. Told that the queue is missing, an intake would
  -- create it.
  perform rdq._require('worker', queue), rdq._refuse_on_subscriber('a source');
  perform rdq._hold_queue(queue), rdq._queue(queue), rdq._check_name('broker', broker);
  if returns is null or (extract(epoch from return_window) between 0 and 2592000) is not true
    or (extract(epoch from retry_within) between 0 and 315576000) is not true
  then
    raise sqlstate 'RD002' using
      message = 'returns, return_window or retry_within is null or out of bounds',
      hint = 'Give a window of up to 30 days, and a retry_within of up to 10 years.';
  end if;
  if jsonb_typeof(listening) <> 'object' or listening @? 'strict $.* ? (@.type() != "boolean")' then
    raise sqlstate 'RD002' using message = 'listening is not an object of booleans', hint = 'Give one such as {"orders": true}, or null.';
  end if;
  if returns and not rdq._sends_back(queue) then
    -- An empty update, to serialise with rdq.alter_queue, which might be adding a breaker. Unlike a mere lock, it also
    -- fails such a call if its snapshot is too old to see this source.
    update rdq.queue q set breaker = q.breaker where q.queue = source_seen.queue collate "C";
    perform rdq._refuse_breaker(queue) where (rdq._queue(queue)).breaker is not null;
    perform rdq._check_only_letters(queue collate "C");
  end if;
  insert into rdq.source as s (queue, broker, returns, return_window, retry_within, seen_at, listening)
  values (queue, broker, returns, rdq._in_seconds(return_window), rdq._in_seconds(retry_within), clock_timestamp(), listening)
  on conflict on constraint source_pkey do update
  set (broker, returns, return_window, retry_within, seen_at, listening) = (
    excluded.broker, excluded.returns, excluded.return_window, excluded.retry_within, excluded.seen_at,
    coalesce(excluded.listening, s.listening)
  );
  perform rdq._count_retractions(queue);
  return clock_timestamp();
end
$$;

comment on function rdq.source_seen(text, text, boolean, interval, interval, jsonb) is
'Says that an intake fills this queue with the dead letters of a broker. Returns the database''s time. An intake calls it
at its start, and then at least every ten seconds.

- `returns`: whether the intake sends the queue''s tasks back to the broker. Then a claim gets them only if it names the
  queue, and the queue cannot have a `breaker`. Otherwise they run like any task.
- `return_window`: how long a returned message has to fail again, up to 30 days
- `retry_within`: `error_rules` retry no older failure
- `listening`: each destination, and whether its consumer shows life: `{"orders": true}`. It is only shown to people. Null
  keeps what was said last.

A queue in which submitted tasks wait or run cannot begin to return, because the intake would take these. On a logical
subscriber, the call is refused as busy. An intake then leaves the letters at their broker, and tries again.

Errors: RD001, RD002, RD004, RD007, RD010, 55P03.';

create or replace function rdq.source_findings(queue text, findings text[]) returns void
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
begin
  perform rdq._require('worker', queue), rdq._queue(queue);
  update rdq.source s
  set findings = array(select left(f.words, 1000) from unnest(source_findings.findings) f (words) where f.words is not null limit 100)
  where s.queue = source_findings.queue collate "C";
end
$$;

comment on function rdq.source_findings(text, text[]) is
'Replaces what an intake has found unsafe at its broker. An example is another group on a destination. The dry run of a redrive
shows up to 100 of these sentences. Errors: RD001, RD007, 55P03.';

create or replace function rdq.source_problem(queue text, problem text) returns void
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
begin
  perform rdq._require('worker', queue), rdq._queue(queue);
  update rdq.source s set problem = left(rdq._kept_message(source_problem.problem), 1000)
  where s.queue = source_problem.queue collate "C";
end
$$;

comment on function rdq.source_problem(text, text) is
'Says why an intake waits although it runs: a schema registry may be down. Give null when it reads again. The doctor shows it.
Errors: RD001, RD007, 55P03.';

create or replace view rdq.sources with (security_barrier) as
select
  s.queue, s.broker, s.returns, s.return_window, s.retry_within, s.seen_at,
  s.seen_at > statement_timestamp() - interval '30 seconds' as alive,
  (select count(*) from rdq.lease l where l.queue = s.queue and l.expires_at >= rdq._sent_from()) as sent,
  statement_timestamp() - rdq._sent_at((
    select min(l.expires_at) from rdq.lease l where l.queue = s.queue and l.expires_at >= rdq._sent_from()
  )) as oldest_sent_age,
  array(select d.key from jsonb_each(s.listening) d where d.value = 'false' order by d.key collate "C") as unheard
from rdq.source s
where (s.queue like any ((select rdq._queue_patterns('viewer'))::text[])) is not false;

comment on view rdq.sources is
'The queues that an intake fills with the dead letters of a broker. Each has the settings of `rdq.source_seen`. `alive` is true if
an intake was seen in the last 30 seconds. `sent` counts the tasks in flight that are back at the broker and wait for their
window, and `oldest_sent_age` says for how long the first of them has been. `unheard` names the destinations whose
consumers show no life.';

-- Converts an interval to plain seconds, because the length of its days and months would depend on the time zone.
create or replace function rdq._in_seconds(span interval) returns interval
language sql immutable
return make_interval(secs => extract(epoch from span)::double precision);

-- Refuses (RD004) a queue with live tasks that did not come from a broker, and so have no row in rdq.origin. It checks
-- a thousand waiting and a thousand running tasks.
create or replace function rdq._check_only_letters(queue text) returns void
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  if exists (
    select
    from (
      (select d.task_id from rdq._waiting d where d.queue = _check_only_letters.queue limit 1000)
      union all
      (select l.task_id from rdq.lease l where l.queue = _check_only_letters.queue limit 1000)
    ) t
    where (select o.task_id from rdq.origin o where o.task_id = t.task_id) is null
  ) then
    raise sqlstate 'RD004' using
      message = format('queue "%s" has live tasks that did not come from a broker, so it cannot return its tasks to one', queue),
      hint = 'A source needs a queue of its own. Give it another name.';
  end if;
end
$$;
