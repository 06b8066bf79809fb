-- The list of lanes: the worst first, and only as many as were asked for.
--
-- No counter says how many tasks a lane has, since every submit and claim would have to write it. So one pass reads a
-- few index entries of each lane, to rank it. Only the lanes that are returned get a name, a status and a health.
-- The lanes that a dead letter or a breaker has stopped come first, and have indexes of their own, so only their
-- waiting tasks are read to rank them. If they fill the list, no other lane is read.

create or replace function rdq.lane_list(
  only_queue text default null, blocked boolean default false, max_rows bigint default 100
) returns table (
  queue text, lane text,
  running bigint, waiting bigint, head_task_id uuid, next_turn_at timestamptz, blocked_by text, open_until timestamptz,
  blocked_until timestamptz, breaker text, oldest_due_at timestamptz, dead bigint, max_running integer,
  per_second double precision, burst integer, quantum integer, weight integer, pause_reason text, own_settings jsonb,
  state text, attempts bigint, failed bigint, error_type text
)
language plpgsql stable security definer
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
  troubles constant text[] := '{dead_head, breaker, failing, paused, retry_after}';
  last_stop constant integer := array_position(troubles, 'breaker');
  patterns constant text[] := rdq._queue_patterns('viewer');
begin
  perform rdq._require_anywhere('viewer');
  if (max_rows >= 1) is not true then
    raise sqlstate 'RD002' using
      message = format('max_rows is %s', coalesce(max_rows::text, 'null')), hint = 'Give 1 or more.';
  end if;
  return query
  with chosen as not materialized (
    select q.queue, q as settings from rdq.queue q
    where q.queue = coalesce(only_queue collate "C", q.queue) and rdq._permitted(q.queue, patterns)
  ),
  -- Rows are pulled from "ranked" only until the list is full, so its second half may never run.
  ranked as (
    (
      select c.*, l.lane_id, l.lane, l.state as stop, array_position(troubles, l.state) as rank, w.*
      from chosen c
      cross join lateral rdq._stopped_lanes(c.settings) l
      cross join lateral rdq._lane_waiting(l.lane_id) w
      order by rank, w.waiting desc, w.oldest_due_at, c.queue, l.lane_id
    ) union all (
      select c.*, r.lane_id, r.lane, null, array_position(troubles, r.state) as rank, r.waiting, r.oldest_due_at
      from chosen c
      cross join lateral rdq._lane_ranks(c.settings, blocked) r
      where (r.state = any (troubles[:last_stop])) is not true
      order by rank, r.waiting desc, r.oldest_due_at, c.queue, r.lane_id
    )
  ),
  -- A lane of _stopped_lanes() that turns out to have another state is left to the second half.
  confirmed as (
    select r.*, g.gate, b.blocked_by, b.until, h.*
    from (select * from ranked offset 0) r
    left join lateral rdq._gate_of(r.lane_id) g on true
    cross join lateral (select rdq._floor(r.lane_id) offset 0) f (floor)
    cross join lateral rdq._block_of(r.settings, r.lane_id, g.gate, f.floor, moment) b
    cross join lateral (
      select * from rdq._health_of_lane(r.settings, r.lane_id, g.gate, b.blocked_by, moment) offset 0
    ) h
    where r.stop is null or h.state = r.stop
      and (blocked is not true or coalesce(b.blocked_by, rdq._queue_block(r.settings)) is not null)
    offset 0
  ),
  worst as materialized (
    select c.*, n.name
    from confirmed c
    cross join lateral (select coalesce(c.lane, rdq._lane_name(c.lane_id)) collate "C" as name offset 0) n
    where n.name is not null
    limit max_rows
  )
  select w.queue, w.name, s.*, w.state, w.attempts, w.failed, w.error_type
  from worst w
  cross join lateral rdq._status_of_lane(w.settings, w.lane_id, w.gate, w.blocked_by, w.until, moment) s
  order by w.rank, w.waiting desc, w.oldest_due_at, w.queue, w.name;
end
$$;

comment on function rdq.lane_list(text, boolean, bigint) is
'Returns the worst lanes of a queue, or of all that you may see. Each has its row of `rdq.lanes` and the columns of
`rdq.lane_health`. First come the states `dead_head`, `breaker`, `failing`, `paused` and `retry_after`, and then the
lanes in which most tasks wait. With `blocked`, it returns only lanes that can start no task now.

Errors: RD002, RD007.';

-- Returns every lane of a queue whose state in lane_health() is dead_head or breaker, with that state. It may return
-- more: a lane can be paused as well, or not have reached its dead letter yet.
create or replace function rdq._stopped_lanes(settings rdq.queue) returns table (lane_id uuid, lane text, state text)
language sql stable
-- The planner inlines this function into the calling query. Reads the index dead_blocking and gate_open.
as $$
  select unnest(rdq._lanes_with('blocking', settings.queue)), null, 'dead_head' where rdq._waits_for_dead(settings)
  union all
  select g.lane_id, g.lane, 'breaker' from rdq.gate g
  where g.queue = settings.queue and g.open_until is not null and g.lane is not null and rdq._is_tripped(g)
$$;

-- Returns what lane_list() ranks each lane of a queue by. lane is as in _lanes_in_use(). state is that of
-- lane_health() if it is a trouble.
create or replace function rdq._lane_ranks(settings rdq.queue, only_blocked boolean)
returns table (lane_id uuid, lane text, state text, waiting bigint, oldest_due_at timestamptz)
language plpgsql stable
-- Runs with the planner settings of lane_list().
as $$
declare
  moment constant timestamptz := clock_timestamp();
  is_wanted constant boolean := only_blocked is not true or rdq._queue_block(settings) is not null;
  has_floors constant boolean := rdq._horizon() is not null;
begin
  return query
  select
    l.lane_id, l.lane,
    rdq._decide_lane_state(
      settings, b.blocked_by, g.gate, moment, is_known => true, succeeded_at => null,
      is_failing => rdq._is_failing(settings.queue, a.attempts, a.failed)
    ),
    w.waiting, w.oldest_due_at
  from rdq._lanes_in_use(settings) l
  left join lateral rdq._gate_of(l.lane_id) g on true
  cross join lateral (select case when has_floors then rdq._floor(l.lane_id) end offset 0) f (floor)
  cross join lateral rdq._block_of(settings, l.lane_id, g.gate, f.floor, moment) b
  cross join lateral rdq._last_attempts(settings, l.lane_id) a
  cross join lateral rdq._lane_waiting(l.lane_id) w
  where is_wanted or b.blocked_by is not null;
end
$$;
