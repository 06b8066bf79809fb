-- Recent stats: the numbers of rdq.queue_stats, for callers that ask often.
--
-- Counting a million tasks takes 0.1 s, and a hundred million 10 s. So if counting is slow, it is done from time to
-- time, and the result is stored for everybody. The result is an observation with its time, not a counter that somebody
-- has to maintain.
--
--   counting takes less than 20 ms   nothing is stored, and every call counts
--   counting is slower               a call returns the stored numbers. It counts itself only if these are older than
--                                    200 times the duration of the count, and at least 90 s. The quickest queues,
--                                    which take less than 20 ms together, are not stored, so they are always exact
--   refresh_queue_stats()            counts again once the numbers are older than 100 times that duration. So counting
--                                    uses at most a hundredth of one core, however many callers there are
--
-- Queues, pauses, leases and the oldest due task are always read anew, because that is quick. Leases that were sent back to a
-- broker may be many, so they are part of the count.

create or replace function rdq.recent_queue_stats()
returns table (
  queue text, paused boolean, due bigint, scheduled bigint, in_flight bigint, expired bigint, dead bigint,
  oldest_due_age interval, oldest_dead_age interval, counted_at timestamptz, recount_due boolean, demand bigint
)
-- Writes nothing, so that it works on a standby too.
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := statement_timestamp();
  soon constant timestamptz := moment + interval '1 minute';
  patterns constant text[] := rdq._queue_patterns('viewer');
  stored constant rdq.queue_count := rdq._stored_count();
  counts rdq._queue_counts[];
  began_at timestamptz;
  recount boolean;
begin
  counts := array(
    select s from jsonb_populate_recordset(null::rdq._queue_counts, stored.counts) s where rdq._permitted(s.queue, patterns)
  );
  -- Count now the queues that the stored count lacks: the quickest, those created since, or all if there is no stored count.
  began_at := clock_timestamp();
  counts := counts || array(
    select c
    from rdq._queue_counts c
    where rdq._permitted(c.queue, patterns) and c.queue not in (select s.queue from unnest(counts) s)
  );
  recount := coalesce(stored.counted_at + 100 * stored.took < moment, clock_timestamp() - began_at >= rdq._slow_count());
  return query
  select
    m.queue, m.paused_at is not null, c.due, c.scheduled, l.in_flight + coalesce(c.sent, 0),
    l.expired - (
      select count(*) from rdq._sql_attempts s where l.expired > 0 and s.queue = c.queue and s.expires_at between m.expires_from and moment
    ),
    c.dead,
    moment - least(d.due_at, case (m.settings).lane_order
      when 'strict' then rdq._lanes_due_since(m.settings, laned.due_at)
      else laned.due_at
    end),
    moment - c.oldest_dead_at, c.counted_at, recount,
    l.slots + case
      -- If a task can start within a minute, add the due tasks to the demand. For lanes that shows in rdq.turn, because
      -- a lane that is full or stopped has no turn.
      when m.paused_at is null and coalesce(
        (select w.due_at from rdq.due w where w.queue = c.queue and w.lane_id is null and w.due_at between m.due_from and soon order by w.due_at limit 1),
        (select t.at from rdq.turn t where t.queue = c.queue and t.at between m.turns_from and soon order by t.at limit 1)
      ) is not null then least(greatest(c.due, 1), l.slots + 1)
      when l.in_flight > 0 then 0
      -- Messages that are back at their broker need one intake, to settle them.
      when c.sent > 0 then 1
      -- One worker is needed to call rdq.tick, if a deadline has passed or a run is under way.
      when (select w.give_up_at from rdq.due w where w.queue = c.queue and w.give_up_at <= moment order by w.give_up_at limit 1) is not null
        or exists (
          select from rdq.run r
          where r.settled_at is null and r.state = 'RUNNING' and coalesce(r.filter ->> 'queue' = c.queue, rdq._permitted(c.queue, r.queues))
        ) then 1
      when m.paused_at is null and rdq._recovery_needs_tick(c.queue) then 1
      else 0
    end
  from unnest(counts) c
  -- The searches below start at the low-water marks, and so skip the deleted rows that an old snapshot keeps in the
  -- indexes.
  cross join lateral rdq._low_water_marks(array[c.queue]) m
  left join lateral (
    select d.due_at
    from rdq.due d
    where d.queue = c.queue and d.lane_id is null and d.due_at between m.due_from and moment
    order by d.due_at
    limit 1
  ) d on true
  left join lateral (
    select d.due_at
    from rdq.due d
    where d.queue = c.queue and d.lane_id is not null and d.due_at between m.laned_from and moment
    order by d.due_at
    limit 1
  ) laned on true
  cross join lateral (
    select
      coalesce(sum(w.in_flight), 0)::bigint as in_flight, coalesce(sum(w.expired), 0)::bigint as expired,
      -- Count no more slots for a runner than its concurrency: its other leases are tasks that it has claimed ahead.
      coalesce(sum(least(w.in_flight, (select r.concurrency from rdq.runner r where r.runner = w.runner and r.concurrency > 0))), 0)::bigint as slots
    from (
      select l.runner, count(*) as in_flight, count(*) filter (where l.expires_at <= moment) as expired
      from rdq.lease l
      where l.queue = c.queue and l.expires_at >= m.expires_from and l.expires_at < rdq._sent_from()
      group by l.runner
    ) w
  ) l;
end
$$;

comment on function rdq.recent_queue_stats() is
'Returns what the view `rdq.queue_stats` shows, for callers that ask often. If counting takes more than 20 ms,
`due`, `scheduled`, `dead` and `oldest_dead_age` come from the last count, which was made at `counted_at`. The
queues that are quickest to count are counted in each call even so.
`recount_due` is true if it is time to call `rdq.refresh_queue_stats`.

Alerts read this `oldest_due_age`. So unlike that of the view, it counts the tasks of a strict lane whose first task has
snoozed only from the end of that snooze.

`demand` is for autoscalers: how many slots of workers the queue can use. It counts the tasks in flight, also those
whose lease has expired, but no more for a worker than its `concurrency`. If a task may start within a minute, it adds the due tasks, but
at most one more than that count, because a limit may hold the others back. It is at least 1 while a deadline has passed, a bulk redrive is
running or a probe of recovery is due, since these need `rdq.tick`. Tasks that are back at their broker need one slot together, and their part of
`in_flight` comes from the last count.';

-- Tells whether a probe of a queue is due, or recovery has yet to learn of an outcome or a death.
create or replace function rdq._recovery_needs_tick(queue text) returns boolean
language plpgsql stable
-- Runs with the planner settings of recent_queue_stats().
as $$
declare
  name constant text collate "C" := queue;
begin
  if not exists (select from rdq.recovery_queue r where r.queue = name) then
    return false;
  end if;
  return coalesce(
    (select true from rdq.probe_stream s where s.queue = name and s.probe_at <= statement_timestamp() order by s.probe_at limit 1),
    (select true from rdq.incident_record i where i.queue = name and i.state in ('PROBING', 'PROVEN', 'SENDING') limit 1),
    (select true from rdq.incident_record i where i.queue = name and i.state = 'RESTING' and i.probe_at = '-infinity' limit 1),
    (select true from rdq.outcome o where o.queue = name order by o.at limit 1),
    false
  );
end
$$;

create or replace function rdq.queue_overview()
returns table (
  queue text, paused boolean, due bigint, scheduled bigint, in_flight bigint, expired bigint, dead bigint,
  oldest_due_age interval, oldest_dead_age interval, counted_at timestamptz, recount_due boolean, demand bigint,
  retrying bigint, in_backoff bigint, retrying_estimated boolean, succeeded_per_minute bigint
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  stored constant rdq.queue_count := rdq._stored_count();
  patterns constant text[] := rdq._queue_patterns('viewer');
  began_at timestamptz;
  activities jsonb;
  is_slow boolean;
begin
  -- A dummy call, so that the time of planning is not measured below. refresh_queue_stats() does the same.
  perform rdq._activity('') where stored.counted_at is null;
  began_at := clock_timestamp();
  -- Use the stored count, unless there is none or an earlier release has stored it without these keys.
  select jsonb_object_agg(q.queue, case when s.counts ? 'retrying' then s.counts else to_jsonb(rdq._activity(q.queue)) end)
  into activities
  from rdq.queue q
  left join jsonb_array_elements(stored.counts) s (counts) on s.counts ->> 'queue' = q.queue
  where rdq._permitted(q.queue, patterns);
  is_slow := stored.counted_at is null and clock_timestamp() - began_at >= rdq._slow_count();
  return query
  select
    s.queue, s.paused, s.due, s.scheduled, s.in_flight, s.expired, s.dead, s.oldest_due_age, s.oldest_dead_age, s.counted_at,
    s.recount_due or is_slow, s.demand, least(a.retrying, s.due + s.scheduled), least(a.in_backoff, s.scheduled),
    a.retrying_estimated, a.succeeded_per_minute
  from rdq.recent_queue_stats() s
  cross join lateral jsonb_to_record(activities -> s.queue)
    a (retrying bigint, in_backoff bigint, retrying_estimated boolean, succeeded_per_minute bigint);
end
$$;

comment on function rdq.queue_overview() is
'Returns what `rdq.recent_queue_stats` does, with retries and recent successes: the last four columns of the view
`rdq.queue_stats`. These too are of the time `counted_at`.';

create or replace function rdq.queue_health(exact boolean default false)
returns table (queue text, failed bigint, cancelled bigint, oldest_failed_age interval, oldest_attempt_age interval, hung bigint)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := statement_timestamp();
  stored constant rdq.queue_count := case when exact is not true then rdq._stored_count() end;
  patterns constant text[] := rdq._queue_patterns('viewer');
begin
  return query
  select
    q.queue, d.failed, d.cancelled, moment - d.oldest_failed_at, moment - l.claimed_at,
    (select count(*) from rdq._long_attempts(q) a where l.claimed_at is not null and a.is_hung)
  from rdq.queue q
  left join jsonb_array_elements(stored.counts) s (counts) on s.counts ->> 'queue' = q.queue
  -- Use the stored count, unless there is none or an earlier release has stored it without these keys.
  cross join lateral jsonb_to_record(case when s.counts ? 'failed' then s.counts else to_jsonb(rdq._count_dead(q.queue)) end)
    d (failed bigint, cancelled bigint, oldest_failed_at timestamptz)
  cross join lateral (select min(l.claimed_at) as claimed_at from rdq._renewed_leases(q.queue) l) l
  where rdq._permitted(q.queue, patterns);
end
$$;

comment on function rdq.queue_health(boolean) is
'Returns for each queue the numbers that say whether it needs a person.

- `failed`, `cancelled`: its dead letters, told apart. `oldest_failed_age` is the age of the oldest that was not cancelled.
  A letter that recovery has sent counts until it has succeeded.
  Unless you ask for `exact` ones, these three are as recent as the counts of `rdq.recent_queue_stats`.
- `oldest_attempt_age`: how long the oldest of `rdq.running_tasks` has run. Expired leases do not count.
- `hung`: attempts that have run for five minutes, and ten times as long as any recent success of their handler; counted up to
  1,001. It compares with up to 1,000 successes of the queue. If fewer than five are of that handler, an attempt must also have
  run for a day, and for the queue''s `handler_timeout`. It also compares with the snoozes among the first ten attempts
  of these tasks. If an attempt has changed its checkpoint, only the time since then counts.';

-- Counts a queue's dead letters as cancelled or failed (all others), and returns when the oldest failed one died.
create or replace function rdq._count_dead(queue text, out failed bigint, out cancelled bigint, out oldest_failed_at timestamptz)
language plpgsql stable
-- Runs with the planner settings of its callers.
as $$
begin
  -- The "order by" forces an index-only scan of dead_by_cause.
  select count(*) filter (where d.reason <> 'CANCELLED'), count(*) filter (where d.reason = 'CANCELLED')
  into failed, cancelled
  from (select d.reason from rdq.dead d where d.queue = _count_dead.queue collate "C" order by d.fingerprint, d.reason) d;
  oldest_failed_at := (select d.dead_at from rdq._failed_since(queue, '-infinity', null) d where failed > 0 limit 1);
  -- Add the letters that recovery has sent for an extra attempt (the index redriven_extra). They are not in rdq.dead
  -- meanwhile, so the count would drop, and every failed probe would look like a new death.
  select failed + count(*), least(oldest_failed_at, min((o.letter).dead_at)) into failed, oldest_failed_at
  from rdq.redriven o
  where o.recovery_id is not null and o.outcome is null and (o.letter).queue = _count_dead.queue collate "C";
end
$$;

-- Reads up to "looks" dead letters of a queue that died after "since", oldest first, and returns the times of those
-- that were not cancelled.
create or replace function rdq._failed_since(queue text, since timestamptz, looks integer) returns table (dead_at timestamptz)
language sql stable
-- The planner inlines this function into the calling query. "= any" instead of "=" keeps the queue in the sort order,
-- which forces dead_by_queue instead of dead_by_time.
as $$
  select d.dead_at
  from (
    select d.dead_at, d.reason
    from rdq.dead d
    where d.queue = any (array[_failed_since.queue collate "C"]) and d.dead_at > since
    order by d.queue, d.dead_at
    limit looks
  ) d
  where d.reason <> 'CANCELLED'
$$;

create or replace function rdq.refresh_queue_stats() returns void
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '1s'
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := statement_timestamp();
  began_at timestamptz;
  name text collate "C";
  counts jsonb[];
  durations interval[];
  took interval;
begin
  perform rdq._require_anywhere('viewer') where rdq._queue_patterns('server') = '{}';
  -- Only one session counts at a time; the others return at once. Nor is there a count if it could not be stored, or if
  -- the last one is recent.
  if current_setting('transaction_read_only')::boolean
    or rdq._holding_subscription() is not null
    or not rdq._try_mutex('rdq.queue_count')
    or exists (select from rdq.queue_count c where c.counted_at between moment - 100 * c.took and moment)
  then
    return;
  end if;
  -- Take the table locks before starting the clock, so that waiting for one does not count as time spent counting.
  lock table rdq.queue, rdq.due, rdq.dead, rdq.attempt in access share mode;
  -- Dummy calls, so that planning does not count either. In a new session it takes longer than counting a small queue.
  perform rdq._activity(''), rdq._count_dead(''), rdq._oldest_snooze(rdq._may_snooze('') || null::uuid);
  for name in select q.queue from rdq.queue q loop
    began_at := clock_timestamp();
    counts := counts || (
      select to_jsonb(c) || to_jsonb(rdq._activity(c.queue)) || to_jsonb(rdq._count_dead(c.queue))
        || jsonb_build_object('snoozing_id', (rdq._oldest_snooze(rdq._may_snooze(c.queue))).task_id)
      from rdq._queue_counts c
      where c.queue = name
    );
    durations := durations || (clock_timestamp() - began_at);
  end loop;
  took := (select coalesce(sum(d.took), '0') from unnest(durations) d (took));
  delete from rdq.queue_count;
  if took >= rdq._slow_count() then
    insert into rdq.queue_count (counted_at, took, counts)
    select moment, took, coalesce(jsonb_agg(c.of_queue), '[]')
    from (
      select u.of_queue, sum(u.duration) over (order by u.duration rows unbounded preceding) as with_quicker
      from unnest(counts, durations) u (of_queue, duration)
    ) c
    -- A queue that was dropped meanwhile has no count.
    where c.with_quicker >= rdq._slow_count() and c.of_queue is not null;
  end if;
end
$$;

comment on function rdq.refresh_queue_stats() is
'Counts the tasks again for `rdq.recent_queue_stats`. Does nothing while another session is counting, on a standby or a
logical subscriber, or if the last count is recent: a count that took one second is good for 100 seconds. If counting is
quick, nothing is stored. Errors: RD007.';

-- Returns the stored count of all queues' tasks (rdq.queue_count), or null if there is none or it is too old.
create or replace function rdq._stored_count() returns rdq.queue_count
language plpgsql stable
as $$
begin
  return (
    select c
    from rdq.queue_count c
    where c.counted_at between statement_timestamp() - greatest(200 * c.took, interval '90 seconds') and statement_timestamp()
    limit 1
  );
end
$$;

-- Returns the threshold: if counting the tasks takes at least this long, the result is stored.
create or replace function rdq._slow_count() returns interval
language sql immutable
return interval '20 milliseconds';
