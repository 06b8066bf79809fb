-- Turns: how a claim finds the lanes that can run, without reading those that cannot.
--
-- A turn says "look at this lane at that time". Claims read turns in the order of their times, which makes the line in
-- which lanes wait. A lane that is full or blocked has no turn, and one that waits for a time has it then.
--
-- Two rules make sure that no lane is forgotten, and neither makes anybody wait:
--
--   1. Whoever may have made work possible leaves a turn, in the same transaction.
--   2. A claim deletes turns first, and reads the lane and its settings afterwards, in other statements.
--
-- So either the claim sees a change, or the turn of that change is still there. A turn too many costs one look. An
-- exchange may look at once instead of leaving a turn: see handoff.sql.

create or replace function rdq._give_turns(queues text[], lane_ids uuid[], ats timestamptz[] default null) returns boolean
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  -- At a higher level, it is an error to lock a turn that a claim has deleted since the snapshot.
  may_borrow constant boolean := current_setting('transaction_isolation') = 'read committed';
  us constant xid8 := pg_current_xact_id();
begin
  -- While nobody claims, each submit would add a turn. So if a lane has several, this borrows a spare one by locking it.
  -- Claims skip it until this transaction has ended, just as they would not see a new one. It is spare if there are
  -- earlier turns that no claim has begun to take (xmax): whoever takes these will see all that it stood for. If the
  -- earlier ones are our own, no claim sees them yet, so only another of our own is spare.
  --
  -- At a higher level, our own claim must not use up the turn (missed_in). Since our snapshot, another claim may have
  -- taken the turn of a new task, found the lane full, and left that task to the turn that we give here.
  --
  -- Turns of one time are served as they are stored. The sort makes the lanes of a claim neighbours in indexes by lane.
  insert into rdq.turn (lane_id, at, queue, given_in, missed_in)
  select g.lane_id, rdq._not_past(g.at), g.queue, case when may_borrow then us end, case when not may_borrow then us end
  from (
    select g.queue collate "C" as queue, g.lane_id, min(greatest(g.at, moment)) as at
    from unnest(queues, lane_ids, ats) as g (queue, lane_id, at)
    where g.lane_id is not null
    group by 1, 2
    order by 1, 2
  ) g
  where not may_borrow or (
    select spare.id
    from rdq._low_water_marks(array[g.queue]) w
    cross join lateral (
      select t.at, t.id, t.given_in
      from rdq.turn t
      where t.lane_id = g.lane_id and t.at between w.turns_from and g.at and t.xmax = '0'
      order by t.at, t.id
      offset 2 limit 1
    ) third
    cross join lateral (
      select t.id
      from rdq.turn t
      where t.lane_id = g.lane_id and t.at between third.at and g.at and (t.at > third.at or t.id > third.id)
        and case when third.given_in = us then t.given_in = us else t.given_in is not null end
      order by t.at, t.id
      limit 1
      for update skip locked
    ) spare
  ) is null;
  return found;
end
$$;

comment on function rdq._give_turns(text[], uuid[], timestamptz[]) is
'Leaves a turn for each lane, at the earliest of its times or now. Ignores null lanes. Returns false if all of them
had turns to spare: workers have been told of these lanes, and have not come yet.';

create or replace function rdq._give_turns_after(leases rdq.lease[]) returns void
language plpgsql
-- Runs with the settings of _take() or exchange().
as $$
declare
  moment constant timestamptz := clock_timestamp();
  may_borrow constant boolean := current_setting('transaction_isolation') = 'read committed';
  us constant xid8 := pg_current_xact_id();
  -- The lanes differ, so they can share it.
  turn_id constant uuid := gen_random_uuid();
begin
  insert into rdq.turn (lane_id, at, id, queue, given_in, missed_in)
  select l.lane_id, rdq._not_past(moment), turn_id, l.queue, case when may_borrow then us end, case when not may_borrow then us end
  from unnest(leases) l
  where l.lane_id is not null
  group by l.queue, l.lane_id;
end
$$;

comment on function rdq._give_turns_after(rdq.lease[]) is
'Does what _give_turns() does for the lanes of leases that have ended, but does not look for turns to borrow: only claims
make leases, so these turns cannot pile up while nobody claims.';

create or replace function rdq._wake_lanes(queues text[], lane_ids uuid[]) returns void
language plpgsql
as $$
begin
  perform rdq._give_turns(queues, lane_ids);
  perform rdq._wake_workers(queues);
end
$$;

comment on function rdq._wake_lanes(text[], uuid[]) is 'Gives lanes a turn now, and wakes the workers of their queues.';

create or replace function rdq._take_turns(
  queue text,
  turns_from timestamptz,
  most integer,
  out turns rdq.turn[],
  out deleted integer,
  out is_whole_line boolean
)
language plpgsql
-- Runs with the settings of exchange().
as $$
declare
  moment constant timestamptz := clock_timestamp();
  doubtful uuid[];
begin
  -- Reads turn_by_time from the low water on, and then turn_pkey for each lane.
  with front as materialized (
    select t.lane_id
    from rdq.turn t
    where t.queue = _take_turns.queue and t.at between turns_from and moment
    order by t.at
    limit most
    for update skip locked
  ),
  taken as (
    delete from rdq.turn t
    where t.ctid = any (array(
      select o.row
      from (select distinct f.lane_id from front f) f
      cross join lateral (
        select o.ctid as row
        from rdq.turn o
        where o.lane_id = f.lane_id and o.at >= turns_from
        order by o.at
        limit 10000
        for update skip locked
      ) o
    ))
    returning t.*
  )
  select
    array_agg(m.turn order by m.at), sum(m.size), (select count(*) from front) < most,
    array_agg((m.turn).lane_id) filter (where m.is_doubtful)
  into turns, deleted, is_whole_line, doubtful
  from (
    select
      min(t.at) as at, count(*) as size,
      rdq._turn(t.lane_id, t.queue, min(t.at), max(t.credit), max(t.hold_until), min(t.sweep_after::text collate "C")::uuid) as turn,
      bool_or(t.given_in is not null or t.missed_in = pg_current_xact_id()) as is_doubtful
    from taken t
    group by t.lane_id, t.queue
  ) m;
  if current_setting('transaction_isolation') <> 'read committed' then
    -- Since our snapshot, somebody may have borrowed one of these turns or relied on it. A later transaction looks again.
    insert into rdq.turn (lane_id, at, queue, missed_in)
    select unnest(doubtful), clock_timestamp() + rdq._locked_delay(), _take_turns.queue, pg_current_xact_id();
  end if;
end
$$;

comment on function rdq._take_turns(text, timestamptz, integer) is
'Deletes the turns of the lanes that are first in line, and returns one for each lane; null if none is due.
is_whole_line says that no other lane is waiting.';

create or replace function rdq._turn(lane_id uuid, queue text, at timestamptz, credit integer, hold_until timestamptz, sweep_after uuid)
returns rdq.turn
language plpgsql immutable
as $$
declare
  turn rdq.turn;
begin
  turn.lane_id := lane_id;
  turn.queue := queue;
  turn.at := at;
  turn.credit := credit;
  turn.hold_until := hold_until;
  turn.sweep_after := sweep_after;
  return turn;
end
$$;

comment on function rdq._turn(uuid, text, timestamptz, integer, timestamptz, uuid) is
'Returns the turn that stands for all that a claim has taken of one lane.';

create or replace function rdq._plan_sweep(queue text, after uuid default '00000000-0000-0000-0000-000000000000')
returns void
language sql
-- The change of settings cannot write the turns itself. Until it commits, claims may block lanes that it has not seen.
as $$
  insert into rdq.turn (lane_id, at, queue, sweep_after) values (rdq._lane_id(queue, ''), clock_timestamp(), queue, after)
$$;

comment on function rdq._plan_sweep(text, uuid) is
'Asks the next claims to give every lane of a queue a turn, because the settings of the queue have changed.';

create or replace function rdq._sweep(turn rdq.turn) returns integer
language plpgsql
as $$
declare
  step constant integer := 500;
  lane_ids constant uuid[] := rdq._lanes_to_sweep(turn, step);
begin
  perform rdq._give_turns(array_fill(turn.queue, array[cardinality(lane_ids)]), lane_ids);
  if cardinality(lane_ids) = step then
    perform rdq._plan_sweep(turn.queue, lane_ids[step]);
  end if;
  return cardinality(lane_ids);
end
$$;

comment on function rdq._sweep(rdq.turn) is 'Gives the next 500 lanes of a sweep a turn, and returns how many there were.';

create or replace function rdq._lanes_to_sweep(turn rdq.turn, most integer) returns uuid[]
language plpgsql stable
-- Runs with the settings of exchange().
as $$
declare
  first_id constant uuid := greatest(turn.sweep_after, rpad(rdq._lane_prefix(turn.queue), 32, '0')::uuid);
  last_id constant uuid := rpad(rdq._lane_prefix(turn.queue), 32, 'f');
begin
  -- Gates count too: an exchange that has not committed may have written a ticket, and used up its turn.
  return array(
    select unnest(rdq._waiting_lanes(turn.queue, first_id, most))
    union (
      select g.lane_id
      from rdq.gate g
      where g.lane_id > first_id and g.lane_id <= last_id and g.queue = turn.queue and g.lane_id <> turn.lane_id
      order by g.lane_id
      limit most
    )
    order by 1
    limit most
  );
end
$$;

comment on function rdq._lanes_to_sweep(rdq.turn, integer) is 'Returns the next lanes of a sweep that have a ticket or a gate.';
