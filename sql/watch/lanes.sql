-- What people see of lanes: their state and their health.
--
-- Whether a lane is blocked comes from _room(), the function by which claims decide, so these functions cannot disagree
-- with a claim. They lock nothing, and count at most a thousand tasks of a lane.

create or replace function rdq.lane_status(queue text, lane text)
returns table (
  running bigint,
  waiting bigint,
  head_task_id uuid,
  next_turn_at timestamptz,
  blocked_by text,
  open_until timestamptz,
  blocked_until timestamptz,
  breaker text,
  oldest_due_at timestamptz,
  dead bigint,
  max_running integer,
  per_second double precision,
  burst integer,
  quantum integer,
  weight integer,
  pause_reason text,
  own_settings jsonb
)
language plpgsql stable security definer rows 1
set search_path = pg_catalog, pg_temp
set extra_float_digits = 1
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  its_id constant uuid := rdq._lane_id(queue, lane);
  settings rdq.queue;
begin
  perform rdq._require('viewer', queue), rdq._check_named_lane(queue, lane);
  settings := rdq._queue(queue);
  return query
  select s.*
  from rdq._lane_block(settings, its_id) b
  left join rdq._gate_of(its_id) g on true
  cross join lateral rdq._status_of_lane(settings, its_id, g.gate, b.blocked_by, b.until, moment) s;
end
$$;

comment on function rdq.lane_status(text, text) is
'Returns the state of one lane, as the view `rdq.lanes` shows it. It does not look at the others. It also answers for a
lane that has no task. Errors: RD001, RD002, RD007.';

create or replace function rdq.lane_health(queue text, lane text)
returns table (state text, attempts bigint, failed bigint, error_type text)
language plpgsql stable security definer rows 1
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  its_id constant uuid := rdq._lane_id(queue, lane);
  settings rdq.queue;
begin
  perform rdq._require('viewer', queue), rdq._check_named_lane(queue, lane);
  settings := rdq._queue(queue);
  return query
  select h.*
  from rdq._lane_block(settings, its_id) b
  left join rdq._gate_of(its_id) g on true
  cross join lateral rdq._health_of_lane(settings, its_id, g.gate, b.blocked_by, moment) h;
end
$$;

comment on function rdq.lane_health(text, text) is
'Says in one word how a lane is doing. `rdq.lane_list` has it for the worst lanes.

`attempts` counts the lane''s last 20 attempts within a day and within `keep_succeeded`, with all that were reported together
with the oldest. `failed` counts those that did not succeed, whatever their class, and `error_type` is their most frequent.
`state` is the first of these that applies:

- `paused`, `dead_head`: as `blocked_by` in `rdq.lanes`
- `breaker`: failures have opened its breaker, and no probe has succeeded yet
- `retry_after`: it waits, as the service has asked. `rdq.lanes` shows this as an open breaker too.
- `unknown`: it has no task, no attempt and no settings of its own, so its name may be misspelt
- `queue_paused`: its queue is paused
- `ramping`: its breaker lets more and more tasks through, after one of the two stops above
- `failing`: more than half of `attempts` have failed. Never in a source that sends letters back, whose successes come late.
- `order`, `max_running`, `rate`, `queue_max_running`: as `blocked_by`
- `flowing`: one of `attempts` has succeeded in the last five minutes
- `ready`: nothing holds it back, and nothing shows that it works

Errors: RD001, RD002, RD007.';

-- Returns the row of lane_status(). block and until are those of _lane_block().
create or replace function rdq._status_of_lane(
  settings rdq.queue, its_id uuid, gate rdq.gate, block text, until timestamptz, moment timestamptz
) returns table (
  running bigint, waiting bigint, head_task_id uuid, next_turn_at timestamptz, blocked_by text, open_until timestamptz,
  blocked_until timestamptz, breaker text, oldest_due_at timestamptz, dead bigint, max_running integer,
  per_second double precision, burst integer, quantum integer, weight integer, pause_reason text, own_settings jsonb
)
language sql stable
-- The planner inlines this function into the calling query.
as $$
  select
    (select count(*) from rdq._running(settings.queue, its_id, moment)),
    w.waiting,
    case settings.lane_order
      when 'strict' then (select h.task_id from rdq._head_of(settings, its_id) h)
      else (select d.task_id from rdq.due d where d.lane_id = its_id order by d.due_at limit 1)
    end,
    (select t.at from rdq.turn t where t.lane_id = its_id order by t.at limit 1),
    coalesce(block, rdq._queue_block(settings)), gate.open_until, until,
    case
      when gate.open_until > moment then 'OPEN'
      when rdq._is_half_open(gate, moment) then case when gate.open_until is null then 'RAMPING' else 'PROBING' end
      when settings.breaker is not null then 'CLOSED'
    end,
    w.oldest_due_at,
    (select count(*) from (select from rdq.dead x where x.lane_id = its_id limit 1000) x),
    r.max_running, r.per_second, r.burst, r.quantum, r.weight, case when block = 'paused' then r.pause_reason end,
    coalesce(
      (select rdq._own_settings(o) - '{paused_until,pause_reason}'::text[] from rdq.lane o where o.lane_id = its_id),
      '{}'
    )
  from rdq._lane_settings(settings, its_id) r
  cross join rdq._lane_waiting(its_id) w
$$;

-- Returns the row of lane_health(). blocked_by is that of _lane_block().
create or replace function rdq._health_of_lane(
  settings rdq.queue, its_id uuid, gate rdq.gate, blocked_by text, moment timestamptz
) returns table (state text, attempts bigint, failed bigint, error_type text)
language sql stable
-- The planner inlines this function into the calling query.
as $$
  select
    rdq._decide_lane_state(
      settings, blocked_by, gate, moment, succeeded_at => a.succeeded_at,
      is_known => a.attempts > 0 or rdq._lane_name(its_id) is not null
        or (select true from rdq.lane o where o.lane_id = its_id) is not null,
      is_failing => rdq._is_failing(settings.queue, a.attempts, a.failed)
    ),
    a.attempts, a.failed, a.error_type
  from rdq._last_attempts(settings, its_id) a
$$;

-- Decides the state of lane_health(). blocked_by is that of _lane_block(), and succeeded_at that of _last_attempts().
create or replace function rdq._decide_lane_state(
  settings rdq.queue, blocked_by text, gate rdq.gate, moment timestamptz, is_known boolean, is_failing boolean,
  succeeded_at timestamptz
) returns text
language sql stable
return case
  when blocked_by in ('paused', 'dead_head') then blocked_by
  when rdq._is_tripped(gate) then 'breaker'
  when (gate).open_until > moment then 'retry_after'
  when not is_known then 'unknown'
  when (settings).paused_at is not null then 'queue_paused'
  when rdq._is_half_open(gate, moment) then 'ramping'
  when is_failing then 'failing'
  else coalesce(
    blocked_by, rdq._queue_block(settings),
    case when succeeded_at > moment - interval '5 minutes' then 'flowing' else 'ready' end
  )
end;

-- Returns one row with the waiting tasks of a lane, counted up to 1000, and when the first of them is due.
create or replace function rdq._lane_waiting(lane_id uuid) returns table (waiting bigint, oldest_due_at timestamptz)
language sql stable
-- The planner inlines this function into the calling query. Reads only the index due_by_lane.
as $$
  select count(*), min(d.due_at)
  from (select d.due_at from rdq.due d where d.lane_id = _lane_waiting.lane_id order by d.due_at limit 1000) d
$$;

-- Tells whether a lane is failing: more than half of its last attempts have failed. Never in a queue that sends its
-- tasks back to a broker, whose successes are recorded only after a delay.
create or replace function rdq._is_failing(queue text, attempts bigint, failed bigint) returns boolean
language sql stable
as $$
  select 2 * failed > attempts and not rdq._sends_back(queue)
$$;

-- Returns one row with the counts of lane_health(). unanswered counts the failures that would count for a breaker.
create or replace function rdq._last_attempts(settings rdq.queue, lane_id uuid)
returns table (attempts bigint, failed bigint, error_type text, succeeded_at timestamptz, unanswered bigint)
language sql stable
-- The planner inlines this function into the calling query. Reads the index attempt_by_lane backwards. Like
-- _breaker_counts(), it takes attempts that were reported together as a whole ("with ties"), and none older than
-- keep_succeeded, beyond which only failures are left.
as $$
  select
    count(*), count(*) filter (where a.outcome <> 'SUCCEEDED'),
    mode() within group (order by coalesce(a.error_type, a.outcome)) filter (where a.outcome <> 'SUCCEEDED'),
    max(a.finished_at) filter (where a.outcome = 'SUCCEEDED'),
    count(*) filter (where a.outcome = 'LEASE_EXPIRED' or a.error_class <> 'PERMANENT')
  from (
    select a.outcome, a.error_class, a.error_type, a.finished_at
    from rdq.attempt a
    where a.lane_id = _last_attempts.lane_id and a.finished_at > statement_timestamp() - least(settings.keep_succeeded, interval '1 day')
    order by a.finished_at desc
    fetch first 20 rows with ties
  ) a
$$;

-- Returns the lanes that rdq.lanes shows of a queue, if the caller may see it.
create or replace function rdq._lane_names(queue text) returns setof text
language plpgsql stable security definer rows 10
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  if not rdq._permitted(queue, rdq._queue_patterns('viewer')) then
    return;
  end if;
  return query
  select n.lane
  from rdq._lanes_in_use(rdq._queue(queue)) l
  cross join lateral (select coalesce(l.lane, rdq._lane_name(l.lane_id)) offset 0) n (lane)
  where n.lane is not null;
end
$$;

-- Returns the lanes of a queue that are in use or need attention. lane is null where only _lane_name() knows it.
create or replace function rdq._lanes_in_use(settings rdq.queue) returns table (lane_id uuid, lane text)
language plpgsql stable
-- Runs with the planner settings of its callers.
as $$
begin
  return query
  select l.lane_id, max(l.lane)
  from (
    select g.lane_id, g.lane from rdq.gate g
    where g.queue = settings.queue and g.open_until is not null and g.lane is not null
    union all select unnest(rdq._lanes_with('blocking', settings.queue)), null where rdq._waits_for_dead(settings)
    union all select o.lane_id, o.lane from rdq.lane o where o.queue = settings.queue
    union all select unnest(rdq._pending_lanes(settings.queue, most => null)), null
    union all select l.lane_id, null from rdq.lease l where l.queue = settings.queue and l.lane_id is not null
    union all select unnest(rdq._dying_lanes(settings)), null
  ) l
  group by l.lane_id;
end
$$;

-- Returns up to "most" lanes of a queue in which tasks wait, as _lanes_with() does. While an old snapshot keeps deleted
-- rows in the indexes, it skips them by starting at each lane's floor and at the queue's low-water mark
-- (engine/floor.sql, low_water.sql). The mark can be wrong after the clock was set back, so a lane may then be missed
-- for up to a minute.
create or replace function rdq._pending_lanes(queue text, most integer) returns uuid[]
language plpgsql stable
-- Runs with the planner settings of its callers.
as $$
declare
  valid_from constant timestamptz := rdq._horizon() - rdq._floor_lifetime();
  first_id constant uuid := rpad(rdq._lane_prefix(queue), 32, '0');
  -- Use at most so many floors. Where each task has a lane of its own, most floors belong to empty lanes and save
  -- nothing.
  floors_left integer := 1000;
  reached uuid := rpad(rdq._lane_prefix(queue), 32, 'f');
  floored uuid := reached;
  laned_from timestamptz;
  ticket record;
  lanes uuid[] := '{}';
begin
  if valid_from is null then
    return rdq._lanes_with('waiting', queue, most => most);
  end if;
  select w.laned_from into laned_from from rdq._low_water_marks(array[_pending_lanes.queue]) w;
  -- A loose index scan, backwards, so that it meets the newest rows of each lane first, and not its deleted ones.
  -- reached is the last lane handled, and floored the next lane below it that has a floor.
  while reached > first_id and (cardinality(lanes) >= most) is not true loop
    if reached = floored then
      -- Reads the index lane_floor_pkey.
      floored := coalesce((
        select f.lane_id from rdq.lane_floor f
        where floors_left > 0 and f.lane_id < reached and f.lane_id > first_id and f.as_of >= valid_from
        order by f.lane_id desc limit 1
      ), first_id);
      floors_left := floors_left - 1;
    end if;
    -- Find the next lane with a waiting task, in due_by_lane: first among the lanes between reached and floored, and
    -- then in floored itself, from its floor on.
    select t.* into ticket
    from (
      (
        select d.lane_id, d.queue from rdq.due d
        where d.lane_id < reached and d.lane_id > floored and d.due_at >= laned_from
        order by d.lane_id desc, d.due_at desc limit 1
      ) union all (
        select d.lane_id, d.queue from rdq.due d
        where d.lane_id = floored and d.due_at >= rdq._due_from(floored, laned_from)
        order by d.due_at limit 1
      )
    ) t
    limit 1;
    if ticket.queue = queue collate "C" then
      lanes := lanes || ticket.lane_id;
    end if;
    reached := coalesce(ticket.lane_id, floored);
  end loop;
  return lanes;
end
$$;

-- Returns up to 200 lanes of a queue that are failing, and have dead letters that were not cancelled.
create or replace function rdq._dying_lanes(settings rdq.queue) returns uuid[]
language plpgsql stable
-- Runs with the planner settings of its callers.
as $$
declare
  lanes constant uuid[] := rdq._lanes_with('dead', settings.queue, most => 500);
begin
  -- If the limit of 500 was reached, "lanes" may be incomplete, so add the lanes of the latest deaths.
  return array(
    select l.lane_id
    from (
      select d.lane_id
      from rdq._latest_deaths(settings.queue, statement_timestamp() - interval '1 day', 1000) d
      where cardinality(lanes) = 500
      union select unnest(lanes)
    ) l
    cross join lateral rdq._last_attempts(settings, l.lane_id) a
    where rdq._is_failing(settings.queue, a.attempts, a.failed)
      and (select true from (select x.reason from rdq.dead x where x.lane_id = l.lane_id limit 100) x where x.reason <> 'CANCELLED' limit 1)
    limit 200
  );
end
$$;

create or replace view rdq.lanes with (security_barrier) as
select q.queue, n.lane collate "C" as lane, s.*
from rdq.queue q
cross join lateral rdq._lane_names(q.queue) n (lane)
cross join lateral rdq.lane_status(q.queue, n.lane) s
order by array_position('{dead_head,breaker,paused}', s.blocked_by), s.waiting desc, s.oldest_due_at, 1, 2;

comment on view rdq.lanes is
'The lanes that are in use or need attention: they have live tasks, are stopped, have settings of their own, or have dead letters and
are `failing`. The worst come first: those that are stopped, then those in which most tasks wait. `running` includes handlers that have
not stopped yet after a cancel or a timeout. `waiting` and `dead` count up to 1000. `head_task_id` is the task that comes next, or that
a strict lane waits for. `breaker` is `CLOSED`, `OPEN`, `PROBING` or `RAMPING`. `rdq.lane_health` says whether its attempts succeed.

`blocked_by` says why the lane can start no task now, and `blocked_until` when that ends by itself:

- `paused`: somebody has paused the lane
- `breaker`: its breaker is open, or it waits for `Retry-After` or for probes to end
- `dead_head`: it is strict, and its first task is a dead letter
- `order`: it is strict, and its first task runs or waits for its time
- `max_running`, `rate`: it has reached this limit
- `queue_paused`, `queue_max_running`: the whole queue is paused or full

The view looks at every lane of the queues that you select; but it shows at most 200 that only have dead letters, from the
lanes of a queue''s latest 1,000 deaths and 500 others. Among very many lanes, use `rdq.lane_list` for the worst, and
`rdq.lane_status` for one.';

create or replace function rdq.lane_stats()
returns table (queue text, open_breakers bigint, paused bigint, dead_heads bigint, waiting bigint, blocked jsonb)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  patterns constant text[] := rdq._queue_patterns('viewer');
  has_floors constant boolean := rdq._horizon() is not null;
begin
  return query
  select s.*
  from (
    select
      q.queue,
      (select count(*) from rdq.gate g where g.queue = q.queue and g.open_until is not null and (g.open_until > moment or rdq._is_half_open(g, moment))),
      (select count(*) from rdq.lane o where o.queue = q.queue and o.paused_until > moment),
      case when rdq._waits_for_dead(q) then cardinality(rdq._lanes_with('blocking', q.queue, most => 1000)) else 0 end::bigint,
      w.waiting, w.blocked
    from rdq.queue q
    cross join lateral (select rdq._queue_block(q) as blocked_by offset 0) whole
    cross join lateral (
      select
        coalesce(sum(c.lanes), 0)::bigint as waiting,
        coalesce(jsonb_object_agg(c.cause, c.lanes) filter (where c.cause is not null), '{}') as blocked
      from (
        select coalesce(b.blocked_by, whole.blocked_by) as cause, count(*) as lanes
        from unnest(rdq._pending_lanes(q.queue, most => 200)) l (id)
        left join lateral rdq._gate_of(l.id) g on true
        cross join lateral (select case when has_floors then rdq._floor(l.id) end offset 0) f (floor)
        cross join lateral rdq._block_of(q, l.id, g.gate, f.floor, moment) b
        group by 1
      ) c
    ) w
    where rdq._permitted(q.queue, patterns)
    offset 0
  ) s (queue, open_breakers, paused, dead_heads, waiting, blocked)
  where s.open_breakers + s.paused + s.dead_heads + s.waiting > 0;
end
$$;

comment on function rdq.lane_stats() is
'Counts the lanes of each queue that you may see, for monitoring. A queue in which all counts are zero has no row.

- `open_breakers`: lanes whose breaker is open or probing, or that wait for `Retry-After`
- `paused`: lanes that are paused
- `dead_heads`: strict lanes that a dead letter stops, or will stop when they reach it; counted up to 1000
- `waiting`: lanes in which tasks wait. If there are more than 200, it looks at a sample of 200.
- `blocked`: how many of those can start no task now, by the causes of `rdq.lanes`, such as `{"rate": 3}`';
