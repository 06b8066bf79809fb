-- Reclaim: takes tasks back from workers whose leases have expired.
--
-- Each expired lease is recorded as an attempt (LEASE_EXPIRED), and the task is rescheduled or buried in the same
-- transaction. Any worker does this. Locked leases are skipped, because somebody is ending them. Tasks whose leases
-- expired together are retried at different times, spread by the queue's jitter. suspect.sql says which of them is blamed.
--
-- During a database outage, nobody can renew a lease or report a result, so a lease that expires then says nothing
-- about its worker. Such leases are left alone for a while after a start of the server, and as long as a worker asks
-- for it (spare), so that those who have finished can report.
--
-- That grace has an end for each lease, or outages that repeat would keep the task of a dead worker for ever. It cannot
-- count from the expiry, because an outage may be long. So a reclaim that spares a lease writes the time into rdq.spared,
-- and whatever had expired by such a time is not spared for longer than 20 seconds. A renewed lease starts afresh.

create or replace function rdq.reclaim(max_tasks integer default 100, queues text[] default null, spare interval default null)
returns table (task_id uuid, status text)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  perform rdq._check_count('max_tasks', max_tasks);
  return query select r.task_id, r.status from rdq._reclaim(max_tasks, rdq._chosen_queues(queues collate "C", 'upkeep'), spare) r;
end
$$;

comment on function rdq.reclaim(integer, text[], interval) is
'Takes back tasks whose leases have expired, at most `max_tasks` of them. Returns what happened to each: `PENDING`, or
`DEAD` if it gets no further attempt. Every claim does this too.

- `queues`: null means every queue in which the caller may work, or which it operates
- `spare`: leases that expired within this time are not taken back yet, as in `rdq.claim`

For 15 seconds after the server has started, leases from before the start are spared too. No lease is spared for
more than 20 seconds from the first call that has spared it.

Errors: RD001, RD002, RD007.';

-- Does the work of reclaim(), without checking the arguments.
create or replace function rdq._reclaim(max_tasks integer, queues text[], spare interval default null)
returns table (task_id uuid, status text)
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  ended_by constant timestamptz := moment - least(greatest(spare, '0'), '1 day');
  -- Just after a restart, leases from before it are spared, since nobody could report during the outage.
  claimed_from constant timestamptz :=
    case when moment < pg_postmaster_start_time() + rdq._restart_grace() then pg_postmaster_start_time() else '-infinity' end;
  -- No expired lease is spared for longer than a runner asks for after one outage.
  longest_grace constant interval := '20 seconds';
  reach integer := max_tasks;
  portion integer := ceil(max_tasks::numeric / greatest(cardinality(queues), 1));
  expired uuid[];
  task_ids uuid[];
  claim_tokens uuid[];
begin
  -- Nearly every claim finds no expired lease. This check takes a quarter of the time of the full search.
  if not exists (
    select
    from rdq._low_water_marks(queues) w
    cross join lateral (select from rdq.lease l where l.queue = w.queue and l.expires_at between w.expires_from and moment limit 1) l
  ) then
    return;
  end if;
  if ended_by < moment or claimed_from > '-infinity' then
    perform rdq._note_spared(queues, ended_by, claimed_from, moment);
  end if;
  loop
    -- Reads lease_by_expiry from the low water on, an even portion for each queue. Locks nothing yet.
    expired := array(
      select e.task_id
      from (
        select w.queue, w.expires_from, (
          select s.at from rdq.spared s where s.queue = w.queue and s.at <= moment - longest_grace order by s.at desc limit 1
        ) as overdue_by
        from rdq._low_water_marks(queues) w
        order by random()
      ) w
      cross join lateral (
        select l.task_id
        from rdq.lease l
        where l.queue = w.queue and l.expires_at between w.expires_from and greatest(ended_by, w.overdue_by)
          and (l.claimed_at >= claimed_from or l.expires_at <= w.overdue_by)
        order by l.expires_at
        limit portion
      ) e
      limit reach
    );
    if portion < reach and cardinality(expired) < reach then
      -- Fills up from any queue that has more.
      portion := reach;
      continue;
    end if;
    -- Locks the leases in the order of their ids, by lease_pkey. "is true" keeps the planner from using another index.
    select array_agg(t.task_id), array_agg(t.claim_token) into task_ids, claim_tokens
    from (
      select l.task_id, l.claim_token
      from rdq.lease l
      where l.task_id = any (expired) and (l.expires_at <= moment) is true
      limit max_tasks
      for update skip locked
    ) t;
    exit when task_ids is not null or cardinality(expired) < reach;
    -- Other sessions have locked all of these. Look further; the order of the ids does not matter yet, because nothing
    -- is locked.
    reach := 4 * reach;
    portion := reach;
  end loop;
  if task_ids is null then
    return;
  end if;
  return query select e.task_id, e.status from rdq._expire(rdq._take_leases(task_ids, claim_tokens), moment) e;
end
$$;

-- Starts the grace of the leases that a reclaim spares for the first time.
create or replace function rdq._note_spared(queues text[], ended_by timestamptz, claimed_from timestamptz, moment timestamptz)
returns void
language plpgsql
-- Runs with the settings of _reclaim().
as $$
begin
  -- Only for a lease that has expired since the last such time. Each call has its own row, so none waits for another.
  insert into rdq.spared (queue, at)
  select w.queue, moment
  from rdq._low_water_marks(queues) w
  left join lateral (select s.at from rdq.spared s where s.queue = w.queue and s.at <= moment order by s.at desc limit 1) s on true
  cross join lateral (
    select
    from rdq.lease l
    where l.queue = w.queue and l.expires_at between greatest(w.expires_from, s.at) and moment
      and (l.expires_at > ended_by or l.claimed_at < claimed_from)
    order by l.expires_at
    limit 1
  ) l
  on conflict do nothing;
end
$$;

-- Deletes the rows of rdq.spared whose leases have all been renewed or taken.
create or replace function rdq._forget_spared(queues text[]) returns void
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  needless constant tid[] := array(
    select s.ctid
    from rdq.spared s
    where s.queue = any (queues)
      and (select l.task_id from rdq.lease l where l.queue = s.queue and l.expires_at <= s.at order by l.expires_at limit 1) is null
  );
begin
  if needless <> '{}' then
    delete from rdq.spared s
    where s.ctid = any (array(select o.ctid from rdq.spared o where o.ctid = any (needless) for update skip locked));
  end if;
end
$$;

-- Returns for how long after a start of the server the leases from before the start are not reclaimed.
create or replace function rdq._restart_grace() returns interval
language sql immutable
-- A runner that has lost the database tries again at least every five seconds, and then reports what has ended.
return interval '15 seconds';

-- Records that these leases have expired, and retries or buries their tasks. The caller has taken the leases.
create or replace function rdq._expire(leases rdq.lease[], moment timestamptz) returns table (task_id uuid, status text)
language plpgsql
as $$
declare
  message constant text := 'The worker reported nothing before its lease ended. It may have crashed, hung, or lost the connection to the database.';
  findings constant jsonb := (select jsonb_object_agg(s.task_id, s.findings) from rdq._suspicions(leases) s);
  endings rdq._ending[];
  failures jsonb[];
begin
  select
    array_agg(rdq._end_of(leases[n], 'LEASE_EXPIRED', moment, n, claim_token => leases[n].claim_token)),
    array_agg(jsonb_build_object(
      'message', message, 'detail', jsonb_build_object('lease_expired_at', leases[n].expires_at) || coalesce(findings -> leases[n].task_id::text, '{}')
    ))
  into endings, failures
  from generate_subscripts(leases, 1) n;
  return query select c.task_id, c.status from rdq._conclude(endings, failures) c;
  -- Most tasks that were claimed ahead have not started, so they get no backoff.
  perform rdq._return_to_places(leases, due_by => 'infinity');
end
$$;
