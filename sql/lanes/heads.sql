-- Heads: serves the strict lanes of a claim together.
--
-- A strict lane starts one task at most, so statements for each lane would be statements for each task. These are the
-- steps of _serve_lane(), each as one statement for all lanes that nothing but their order restricts: lock the gates, find
-- the heads with a newer snapshot, take those that are due, and write their gates. Every lane that needs more, or a next
-- turn, is left to _serve_lane().

create or replace function rdq._start_heads(
  settings rdq.queue,
  turns rdq.turn[],
  taken rdq.due[],
  out tickets rdq.due[],
  out others rdq.turn[]
)
language plpgsql
-- Runs with the settings of exchange().
as $$
declare
  moment constant timestamptz := clock_timestamp();
  locked uuid[];
  marked uuid[];
  missing uuid[];
  created uuid[];
  heads record;
  served uuid[];
begin
  tickets := '{}';
  if not rdq._is_only_ordered(settings) then
    others := turns;
    return;
  end if;
  -- Tickets in "taken" have no leases yet, so their lanes would seem free.
  select
    array_agg(g.lane_id) filter (where g.is_blank), array_agg(g.lane_id) filter (where g.is_blank and g.tat is not null),
    array_agg(t.lane_id) filter (where g.lane_id is null and (select o.lane_id from rdq.gate o where o.lane_id = t.lane_id) is null)
  into locked, marked, missing
  from unnest(turns) t
  left join lateral (
    select g.lane_id, g.tat, rdq._is_blank(g) as is_blank
    from rdq.gate g
    where g.lane_id = t.lane_id
    for update skip locked
  ) g on true
  where t.sweep_after is null and t.hold_until is null
    and (select l.lane_id from rdq.lane l where l.lane_id = t.lane_id) is null
    and t.lane_id not in (select d.lane_id from unnest(taken) d where d.lane_id is not null);
  if missing is not null then
    created := rdq._create_gates(settings.queue, missing);
  end if;

  heads := rdq._take_heads(settings, locked || created, null, moment);
  tickets := heads.tickets;
  -- gate.sql says why these are written. A new gate has been written already.
  if heads.started is not null and locked is not null or marked is not null then
    update rdq.gate g set tat = null where g.lane_id = any (heads.started || marked);
  end if;
  -- A lane in which a task runs gets a turn when that attempt ends.
  served := heads.started || heads.running;
  if heads.empty <> '{}' then
    with retired as (
      delete from rdq.gate g
      where g.lane_id = any (array(
        select e.lane_id
        from unnest(heads.empty) e (lane_id)
        where (select true from rdq._running(settings.queue, e.lane_id, moment) limit 1) is null
      ))
      returning g.lane_id
    )
    select served || array_agg(r.lane_id) into served from retired r;
  end if;
  if cardinality(served) < cardinality(turns) then
    others := array(select t::rdq.turn from unnest(turns) t where t.lane_id not in (select unnest(served)));
  end if;
end
$$;

comment on function rdq._start_heads(rdq.queue, rdq.turn[], rdq.due[]) is
'Deletes and returns the heads that may start, of lanes whose turns the caller has taken. Returns the turns of the lanes
that it has not dealt with as others, in their order; null if there are none.';

create or replace function rdq._take_heads(
  settings rdq.queue,
  lane_ids uuid[],
  ended_seqs bigint[],
  moment timestamptz,
  out tickets rdq.due[],
  out started uuid[],
  out running uuid[],
  out empty uuid[]
)
language plpgsql
-- Runs with the settings of exchange().
as $$
begin
  with head as materialized (
    select i.lane_id, h.status, h.due_at, h.ticket
    from unnest(lane_ids, ended_seqs) i (lane_id, ended_seq)
    -- Mark, turns and tickets must be read with one snapshot.
    left join lateral (
      select i.ended_seq
      from rdq.gate g
      where i.ended_seq is not null and g.lane_id = i.lane_id and g.tat = '-infinity'
        and (select t.at from rdq.turn t where t.lane_id = i.lane_id limit 1) is null
      limit 1
    ) trusted on true
    cross join lateral rdq._head_of(settings, i.lane_id, trusted.ended_seq) h
  ),
  picked as (
    delete from rdq.due d
    where d.ctid = any (array(
      select due.ctid
      from rdq.due
      where due.ctid = any (array(select h.ticket from head h where h.status = 'PENDING' and h.due_at <= moment))
      for update skip locked
    ))
    returning d as ticket, d.lane_id
  )
  select
    coalesce(array_agg(p.ticket), '{}'), array_agg(p.lane_id),
    array(select h.lane_id from head h where h.status = 'IN_FLIGHT' and h.due_at is null),
    array(select h.lane_id from head h where h.status is null)
  into tickets, started, running, empty
  from picked p;
end
$$;

comment on function rdq._take_heads(rdq.queue, uuid[], bigint[], timestamptz) is
'Deletes and returns the heads that are due, of strict lanes in which no other claim can start a task. Skips locked
tickets. Also returns the lanes of these heads, those in which a task runs, and those that have no head.
ended_seqs is null except in a handoff, and for the lanes that this has just marked.';

create or replace function rdq._is_only_ordered(settings rdq.queue) returns boolean
language sql immutable
return settings.lane_order = 'strict' and settings.lane_per_second is null and settings.breaker is null;

comment on function rdq._is_only_ordered(rdq.queue) is 'Tells whether a queue restricts its lanes by their order alone.';
