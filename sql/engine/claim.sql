-- Claim: a worker takes due tasks, with a lease and a claim token for each.
--
-- No two workers get the same task, because a claim deletes the ticket that it found. A claim also reclaims the expired
-- leases of its queues. So crashed work is recovered even if the only worker is somebody with psql.
--
-- rdq.exchange in exchange.sql claims; rdq.claim calls it without reports.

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
as $$
begin
  return query
  select
    e.task_id, e.claim_token, e.queue, e.handler, e.handler_version, e.payload, e.content_type, e.headers, e.attempt_no,
    e.attempt_count, e.redrive_count, e.claimed_at, e.lease_expires_at, e.give_up_at, e.created_at, e.due_at, e.lane
  from rdq.exchange('{}', '{}', null, queues, runner, max_tasks, lease, code_version, not_after, spare, request_id, max_bytes) e;
end
$$;

comment on function rdq.claim(text[], text, integer, interval, text, timestamptz, interval, text, integer) is
'Claims due tasks for a worker: returns at most `max_tasks` of them, and no other worker gets them while their
leases last. It serves the queues in turn, so that none starves, and skips paused ones. A task whose deadline has
passed, or whose budget is used up, becomes a dead letter instead.

- `queues`: null means every queue in which the caller may work, except those whose tasks go back to a broker
- `runner`: the name of the worker, which the history shows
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

Lanes are served in turn, within their limits. A claim skips a lane that another claim is serving, so it may return
nothing although tasks are due; `rdq.next_due_at` says when to try again. Claim again after you have reported a task
of a lane, because no notification says that its place is free.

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
'Returns when the next task of the queues is due, which may be in the past, or null if no task is waiting. Paused
queues are ignored. Null `queues` means every queue in which the caller may work.

For a lane, it is the time at which a claim should look at it; that claim may find nothing to start. A lane that is
full or stopped has no such time. If a claim has found nothing and the time is in the past, wait a little before the
next one: another session has locked the task, or the queue has reached its `max_running`.

Errors: RD001, RD002, RD007.';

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

comment on function rdq._chosen_queues(text[], text) is
'Returns the queues that the caller named, or all in which it has the capability. Refuses unknown queues (RD001)
and those in which the caller may not act (RD007).';

create or replace function rdq._take_due(queues text[], due_froms timestamptz[], max_tasks integer) returns rdq.due[]
language plpgsql
-- Runs with the settings of exchange().
as $$
declare
  moment constant timestamptz := clock_timestamp();
  count constant integer := cardinality(queues);
  share integer := (max_tasks + count - 1) / count;
  wanted integer := max_tasks;
  taken rdq.due[] := '{}';
  batch rdq.due[];
begin
  -- Takes an even share from each queue, then fills up from any queue that has more. The order is random, so that
  -- claims of a single task serve all queues too.
  loop
    -- Reads due_by_time from the low water on, for one queue at a time, and only tickets that it takes. The array is
    -- evaluated exactly once. With "in (select ... limit n)", the planner may run the subquery again for each row, and
    -- take far too many tickets.
    with picked as (
      delete from rdq.due d
      where d.ctid = any (array(
        select p.ticket
        from (select w.* from unnest(queues, due_froms) w (queue, due_from) order by random()) w
        cross join lateral (
          select due.ctid as ticket
          from rdq.due
          where due.queue = w.queue and due.lane_id is null and due.due_at between w.due_from and moment
          order by due.due_at
          limit share
          for update skip locked
        ) p
        limit wanted
      ))
      returning d.*
    )
    select array_agg(p::rdq.due) into batch from picked p;
    exit when batch is null;
    taken := taken || batch;
    wanted := wanted - cardinality(batch);
    exit when wanted = 0 or share = max_tasks;
    share := max_tasks;
  end loop;
  return taken;
end
$$;

comment on function rdq._take_due(text[], timestamptz[], integer) is
'Deletes and returns at most max_tasks due tickets that have no lane. Starts the search in each queue at its due_from.';

create or replace function rdq._take_within(queues text[], max_tasks integer, max_bytes integer) returns rdq.due[]
language plpgsql
-- Runs with the settings of exchange().
as $$
declare
  wanted integer := max_tasks;
  tickets rdq.due[];
  fitting integer;
begin
  -- Tickets do not know the sizes of their payloads. So this takes them, and if they are too large, rolls back and takes
  -- fewer. That also restores the turns, credits and rates of lanes. octet_length() does not read a payload.
  loop
    begin
      tickets := rdq._take_fairly(queues, wanted, '{}');
      exit when cardinality(tickets) <= 1;
      select count(*) into fitting
      from (
        select sum((select octet_length(t.payload) from rdq.task t where t.id = d.task_id)) over (
          order by d.due_at rows unbounded preceding
        ) as bytes
        from unnest(tickets) d
      ) s
      where s.bytes <= max_bytes;
      exit when fitting = cardinality(tickets);
      raise too_many_rows;
    exception when too_many_rows then
      -- With several queues or lanes, a smaller claim may take other tasks. Halving keeps the rounds few.
      wanted := greatest(1, case when wanted = max_tasks then fitting else least(fitting, wanted / 2) end);
    end;
  end loop;
  return tickets;
end
$$;

comment on function rdq._take_within(text[], integer, integer) is
'Does what _take_fairly() does, but takes several tickets only if their payloads together have at most max_bytes.';

create or replace function rdq._bury_unfit(tickets rdq.due[], moment timestamptz) returns void
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  perform rdq._bury(array(
    select rdq._death(
      d.task_id, d.queue, d.life, case when d.give_up_at <= moment then 'DEADLINE' else 'EXHAUSTED' end
    )
    from unnest(tickets) d
    where (select l.task_id from rdq.lease l where l.task_id = d.task_id) is null
  ));
  -- The claim has counted them as running. _bury() cannot give a turn for a task that was deleted by hand.
  perform rdq._give_turns(array_agg(d.queue), array_agg(d.lane_id)) from unnest(tickets) d having count(d.lane_id) > 0;
end
$$;

comment on function rdq._bury_unfit(rdq.due[], timestamptz) is
'Buries the tasks of a claim that got no lease, because their deadline has passed or their budget is used up.';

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

comment on function rdq._check_worker(text, text) is
'Refuses (RD002) a runner name or code version that cannot be stored.';

create or replace function rdq._is_worker(runner text, code_version text) returns boolean
language sql immutable
return length(runner) between 1 and 240 and length(coalesce(code_version, '')) <= 240;

comment on function rdq._is_worker(text, text) is
'Tells whether a runner name and a code version can be stored; null for a null name.';
