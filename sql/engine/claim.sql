-- Claim: a worker takes due tasks, with a lease and a claim token for each.
--
-- No two workers get the same task, because a claim deletes the ticket that it found. A claim also reclaims the expired
-- leases of its queues. So crashed work is recovered even if the only worker is somebody with psql.
--
-- More than half of the time of a small claim is spent on starting plans and expressions, so there are few of them.

create or replace function rdq.claim(
  queues text[],
  runner text,
  max_tasks integer default 1,
  lease interval default null,
  code_version text default null,
  not_after timestamptz default null,
  spare interval default null,
  request_id text default null,
  max_bytes integer default null
) returns table (
  task_id uuid,
  claim_token uuid,
  queue text,
  handler text,
  handler_version text,
  payload bytea,
  content_type text,
  headers jsonb,
  attempt_no integer,
  attempt_count integer,
  redrive_count integer,
  claimed_at timestamptz,
  lease_expires_at timestamptz,
  give_up_at timestamptz,
  created_at timestamptz,
  due_at timestamptz,
  lane text
)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  patterns text[];
  chosen text[] collate "C";
  known bigint;
  open_queues text[] collate "C";
  due_froms timestamptz[];
  lease_spans interval[];
  budgets integer[];
  free_releases integer[];
  overdue boolean;
  has_turns_or_limit boolean;
  is_slowed boolean;
  slowed record;
  tickets rdq.due[];
  moment timestamptz;
  leased bigint;
  looked_at bigint := 0;
begin
  -- 1. A repeated request gets its first answer again.
  if request_id is not null then
    perform rdq._check_claim(queues, runner, max_tasks, lease, code_version, not_after, max_bytes);
    return query select r.* from rdq._replay_claim(rdq._request_key(runner, request_id)) r;
    if found then
      return;
    end if;
  end if;

  -- 2. Check the arguments, and look at the queues: their settings, whether a lane waits, whether a lease has expired,
  -- whether this worker keeps failing.
  moment := clock_timestamp();
  if not rdq._is_owner() then
    patterns := rdq._queue_patterns('worker');
  end if;
  if (rdq._is_worker(runner, code_version) and rdq._is_count(max_tasks) and rdq._is_lease(lease)
    and cardinality(queues) between 1 and 10000) is not true or moment > not_after or max_bytes < 1
  then
    chosen := rdq._check_claim(queues, runner, max_tasks, lease, code_version, not_after, max_bytes);
  else
    chosen := queues;
  end if;
  select
    count(*),
    array_agg(w.queue) filter (where w.paused_at is null), array_agg(w.due_from) filter (where w.paused_at is null),
    array_agg((w.settings).lease) filter (where w.paused_at is null),
    array_agg((w.settings).max_attempts) filter (where w.paused_at is null),
    array_agg((w.settings).max_releases) filter (where w.paused_at is null),
    bool_or((w.settings).max_running is not null or (
      select t.at from rdq.turn t where t.queue = w.queue and t.at between w.turns_from and moment order by t.at limit 1
    ) is not null),
    bool_or((
      select l.task_id
      from rdq.lease l
      where l.queue = w.queue and l.expires_at between w.expires_from and moment
      order by l.expires_at
      limit 1
    ) is not null),
    bool_or((select s.pause from rdq._streak(w.queue, claim.runner, moment) s) is not null)
  into known, open_queues, due_froms, lease_spans, budgets, free_releases, has_turns_or_limit, overdue, is_slowed
  from rdq._low_water_marks(chosen) w
  where rdq._permitted(w.queue, patterns);
  if known < cardinality(chosen) then
    -- Refuses the call, unless a name was given twice.
    perform rdq._chosen_queues(queues);
  end if;
  if is_slowed then
    slowed := rdq._slowed(open_queues, runner);
    -- A null keeps the other queues in their places, beside their settings.
    open_queues := nullif(array(select case when q.queue <> all (slowed.closed) then q.queue end from unnest(open_queues) q (queue)), '{}');
    max_tasks := case when slowed.has_probe then 1 else max_tasks end;
  end if;

  -- 3. Take back the tasks of workers that have vanished.
  if overdue then
    perform rdq._reclaim(least(max_tasks, 100), chosen, spare);
  end if;

  while open_queues is not null loop
    -- 4. Delete due tickets. From here on, no other claim can get these tasks.
    if max_bytes is not null and max_tasks > 1 then
      tickets := rdq._take_within(open_queues, max_tasks, max_bytes);
    -- A reclaim may just have given a lane a turn.
    elsif has_turns_or_limit or overdue then
      tickets := rdq._take_fairly(open_queues, max_tasks);
    else
      tickets := rdq._take_due(open_queues, due_froms, max_tasks);
    end if;
    exit when tickets = '{}';

    -- 5. Write a lease for each task that may run now. Each has its own token, so that a mix-up is noticed.
    moment := clock_timestamp();
    return query
    with judged as materialized (
      select
        d.task_id, gen_random_uuid() as claim_token, d.queue, t.handler, t.handler_version, t.payload,
        rdq._content_type(t.content_type) as content_type, coalesce(t.headers, '{}') as headers, s.next_no, s.spent,
        d.life, moment + coalesce(claim.lease, lease_spans[q.place]) as expires_at, d.give_up_at, t.created_at, d.due_at,
        t.dedupe_key is not null as has_key, t.lane, d.lane_id, d.seq
      from unnest(tickets) with ordinality d
      cross join lateral (
        -- Not "t.*": each column is prepared again in each transaction.
        select
          t.handler, t.handler_version, t.payload, t.content_type, t.headers, t.max_attempts, t.created_at, t.dedupe_key,
          t.lane
        from rdq.task t
        where t.id = d.task_id
        limit 1
      ) t
      cross join lateral (
        -- One call for the whole batch, and none if all are first attempts: the plan of _tally() is slow to start.
        select array_position(open_queues, d.queue) as place, case when d.has_history then (select rdq._tallies(tickets)) end as tallies
        offset 0
      ) q
      cross join lateral (
        -- A tally has the next attempt number, the runs, the releases, and the expiries in a row.
        select
          q.tallies[d.ordinality][4] > 0 as has_vanished,
          coalesce(q.tallies[d.ordinality][1], 1)::integer as next_no,
          coalesce(rdq._spent(q.tallies[d.ordinality][2], q.tallies[d.ordinality][3], free_releases[q.place]), 0) as spent
      ) s
      where case when s.spent < coalesce(t.max_attempts, budgets[q.place]) then true else rdq._is_extra(d.task_id, d.life) end
        and (d.give_up_at is null or d.give_up_at > moment)
        -- One call for the whole batch, and none unless a task may have to stay apart from another.
        and case when s.has_vanished or t.dedupe_key is not null then
          d.task_id <> all ((select rdq._keep_apart(tickets, claim.runner, open_queues, moment))::uuid[])
        else true end
    ),
    written as (
      insert into rdq.lease (
        task_id, claim_token, queue, life, give_up_at, runner, code_version, claimed_at, expires_at, attempt_no, has_key,
        lane_id, seq
      )
      select
        j.task_id, j.claim_token, j.queue, j.life, j.give_up_at, claim.runner, claim.code_version, moment,
        j.expires_at, j.next_no, j.has_key, j.lane_id, j.seq
      from judged j
    )
    select
      j.task_id, j.claim_token, j.queue, j.handler, j.handler_version, j.payload, j.content_type, j.headers, j.next_no,
      j.spent::integer + 1, j.life, moment, j.expires_at, j.give_up_at, j.created_at, j.due_at, j.lane
    from judged j;
    get diagnostics leased = row_count;

    -- 6. Bury those that can never run. If no task got a lease, go on, because an empty answer would mean that nothing is due.
    if leased < cardinality(tickets) then
      perform rdq._bury_unfit(tickets, moment);
      -- What was put back may soon be due again, so there are at most twenty such rounds.
      looked_at := looked_at + coalesce((select 50 from rdq.due d where d.task_id = tickets[1].task_id), 0);
    end if;
    if request_id is not null and leased > 0 then
      perform rdq._remember_claim(rdq._request_key(runner, request_id), tickets);
    end if;
    looked_at := looked_at + cardinality(tickets);
    exit when leased > 0 or looked_at >= 1000;
  end loop;
end
$$;

comment on function rdq.claim(text[], text, integer, interval, text, timestamptz, interval, text, integer) is
'Claims due tasks for a worker: returns at most `max_tasks` of them, and no other worker gets them while their
leases last. It serves the queues evenly, so that none starves, and skips paused ones. A task whose deadline has
passed, or whose budget is used up, becomes a dead letter instead.

- `queues`: null means every queue in which the caller may work, except those whose tasks go back to a broker
- `runner`: the name of the worker, which the history shows. Give each process its own, because a claim also uses it to
  keep tasks apart that may have crashed a worker, and to slow a worker that fails where others succeed.
- `lease`: how long the claims last without a heartbeat; by default the queue''s `lease`
- `code_version`: the version of the worker''s code, which the history shows
- `not_after`: refuses a claim that arrives after this time, by the database''s clock, so that a delayed request
  cannot lease tasks that nobody will run
- `spare`: leases that expired within this time are not reclaimed yet. A worker gives it after it was cut off from
  the database: others were perhaps cut off too, and could neither renew their leases nor report. No lease is
  spared for more than 20 seconds from the first call that has spared it.
- `request_id`: 1 to 240 characters that let you repeat a claim whose answer was lost. The same role, `runner` and
  `request_id` get the same tasks and tokens again, except those whose leases have ended or expired. If none is left,
  the call claims anew. Take a new id once you have received tasks.
- `max_bytes`: the payloads together are no larger than this, unless there is only one. The other tasks keep their places.

In the result, `attempt_no` is the number of the attempt in the history, and `attempt_count` says how much of the
budget is used up since the last redrive, including this attempt. The task could have been claimed since `due_at`.

Lanes are served round robin, within their limits. A claim skips a lane that another claim is serving, so it may return
nothing although tasks are due; `rdq.next_due_at` says when to try again. Claim again after you have reported a task
of a lane, because no notification says that its slot is free.

Errors: RD001, RD002, RD007, RD009, 55P03; 40001 if a slow concurrent claim has the same `request_id`.';

create or replace function rdq.next_due_at(queues text[]) returns timestamptz
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  chosen constant text[] collate "C" := rdq._chosen_queues(
    -- A server asks for the workers that wait at it.
    queues, case when rdq._queue_patterns('server') <> '{}' then 'upkeep' else 'worker' end
  );
begin
  return (
    select min(d.due_at)
    from rdq._low_water_marks(chosen) w
    cross join lateral (
      (select d.due_at from rdq.due d where d.queue = w.queue and d.lane_id is null and d.due_at >= w.due_from order by d.due_at limit 1)
      union all
      (select t.at from rdq.turn t where t.queue = w.queue and t.at >= w.turns_from order by t.at limit 1)
    ) d
    where w.paused_at is null and (queues is not null or w.queue not in (select s.queue from rdq.source s where s.returns))
  );
end
$$;

comment on function rdq.next_due_at(text[]) is
'Returns when the next task of the queues is due. That may be in the past, or null if no task is waiting. Paused queues
are ignored. Null `queues` means every queue in which the caller may work.

For a lane, it is the time at which a claim should look at it; that claim may find nothing to start. A lane that a
claim has found full or blocked has no such time, unless its wait ends by itself.

If a claim has found nothing and the time is in the past, wait a little before the
next one: another session has locked the task, or the queue has reached its `max_running`.

Errors: RD001, RD002, RD007.';

-- Returns the queues that the caller named, or all in which it has the capability. Refuses unknown queues (RD001)
-- and those in which the caller may not act (RD007).
create or replace function rdq._chosen_queues(queues text[], capability text default 'worker') returns text[]
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  patterns constant text[] := rdq._queue_patterns(capability);
  chosen text[];
begin
  if queues is null then
    if patterns = '{}' then
      raise sqlstate 'RD007' using
        message = format('role "%s" is not permitted to act as %s in any queue', rdq._caller(), capability),
        hint = format('The owner or an admin of rdq can permit it: select rdq.grant_access(%L, ''worker'', ''{...}'');', rdq._caller());
    end if;
    return array(
      select q.queue
      from rdq.queue q
      where rdq._permitted(q.queue, patterns)
        -- These tasks are for an intake, which names its queues. With "not in", the plan would need a sequential scan, and
        -- seem so expensive that it is compiled at each call.
        and (capability <> 'worker' or (select s.returns from rdq.source s where s.queue = q.queue) is not true)
    );
  end if;
  if cardinality(queues) not between 1 and 10000 then
    raise sqlstate 'RD002' using
      message = case cardinality(queues) when 0 then 'queues is empty' else format('queues has %s elements', cardinality(queues)) end,
      hint = 'Name 1 to 10000 queues, or give null for all.';
  end if;
  chosen := array(select q.queue from rdq.queue q where q.queue = any (queues collate "C") and rdq._permitted(q.queue, patterns));
  -- A queue is unknown or forbidden, or a name was given twice.
  if cardinality(chosen) < cardinality(queues) then
    perform rdq._require(capability, n.queue), rdq._queue(n.queue) from unnest(queues) n (queue);
  end if;
  return chosen;
end
$$;

-- Buries the tasks of a claim that got no lease and were not put back: their deadline has passed or their budget is used up.
-- A dead letter that was out for an extra attempt is as it was. _bury() corrects the reason of a withdrawn task.
create or replace function rdq._bury_unfit(tickets rdq.due[], moment timestamptz) returns void
language plpgsql
-- Runs with the settings of claim().
as $$
begin
  perform rdq._bury_waiting(array_agg(
    rdq._new_death(d.task_id, d.queue, d.life, case when d.give_up_at <= moment then 'DEADLINE' else 'EXHAUSTED' end)
  ))
  from unnest(tickets) d
  where (select l.task_id from rdq.lease l where l.task_id = d.task_id) is null
    and (select o.task_id from rdq.due o where o.task_id = d.task_id) is null
  having count(*) > 0;
  -- The claim has counted them as running. _bury() cannot give a turn for a task that was deleted by hand.
  perform rdq._give_turns(array_agg(d.queue), array_agg(d.lane_id)) from unnest(tickets) d having count(d.lane_id) > 0;
end
$$;

-- Returns the queues to claim from. Refuses (RD001, RD002, RD007, RD009) invalid arguments, unknown or forbidden queues,
-- and a claim that arrives too late.
create or replace function rdq._check_claim(
  queues text[],
  runner text,
  max_tasks integer,
  lease interval,
  code_version text,
  not_after timestamptz,
  max_bytes integer
) returns text[]
language plpgsql
as $$
begin
  if clock_timestamp() > not_after then
    raise sqlstate 'RD009' using
      message = format('the claim arrived at %s, after its not_after (%s)', clock_timestamp(), not_after),
      hint = 'Nothing was claimed. The request was delayed, or the clock that not_after comes from differs from the database''s.';
  end if;
  perform rdq._check_worker(runner, code_version);
  perform rdq._check_count('max_tasks', max_tasks);
  perform rdq._check_lease(lease);
  if max_bytes < 1 then
    raise sqlstate 'RD002' using message = format('max_bytes is %s', max_bytes), hint = 'Give at least 1, or null for no limit.';
  end if;
  return rdq._chosen_queues(queues);
end
$$;

-- Refuses (RD002) a runner name or code version that cannot be stored.
create or replace function rdq._check_worker(runner text, code_version text) returns void
language plpgsql immutable
as $$
begin
  if length(code_version) > 240 then
    raise sqlstate 'RD002' using
      message = 'code_version is longer than 240 characters',
      hint = 'Give a short version, such as a release or a commit.';
  end if;
  if rdq._is_worker(runner, code_version) is not true then
    raise sqlstate 'RD002' using
      message = format('runner is %s', coalesce(length(runner) || ' characters long', 'null')),
      hint = 'Give the worker a name of 1 to 240 characters; the history shows it.';
  end if;
end
$$;

-- Tells whether a runner name and a code version can be stored; null for a null name.
create or replace function rdq._is_worker(runner text, code_version text) returns boolean
language sql immutable
return length(runner) between 1 and 240 and length(coalesce(code_version, '')) <= 240;
