-- Serve: how a claim takes the tickets of queues that have lanes or a max_running.
--
--   _take_fairly    shares the claim between the queues, and in each between its lanes and its other tasks
--   _serve_lanes    takes turns until the claim is full
--   _start_heads    serves most strict lanes, all at once (heads.sql)
--   _serve_each     shares what is wanted between the other lanes, and writes their next turns
--   _serve_lane     takes the tickets that the gate of one lane lets through
--
-- Lanes are served by deficit round robin: each starts quantum * weight tasks, and then goes to the end of the line. A
-- ticket is only taken if its task may start, so waiting costs a task neither an attempt nor a release.
--
-- All these functions run with the settings of exchange(), which writes the leases afterwards. Until then, the tickets
-- in "taken" count as running.

create or replace function rdq._take_fairly(queues text[], max_tasks integer, taken rdq.due[]) returns rdq.due[]
language plpgsql
as $$
declare
  moment constant timestamptz := clock_timestamp();
  source record;
  gate rdq.gate;
  wanted integer;
  batch rdq.due[];
begin
  -- As in _take_due(): first an even share from each source, then the rest from any, in random order.
  for source in
    with ready as materialized (
      select w.queue, (w.settings).max_running, w.due_from, w.laned_from, w.turns_from, k.is_lanes, count(*) over () as sources
      from rdq._low_water_marks(queues) w
      cross join lateral (
        (select true from rdq.turn t where t.queue = w.queue and t.at between w.turns_from and moment order by t.at limit 1)
        union all (
          select false
          from rdq.due d
          where d.queue = w.queue and d.lane_id is null and d.due_at between w.due_from and moment
          order by d.due_at
          limit 1
        )
      ) k (is_lanes)
    )
    select r.*, case p.pass when 1 then (max_tasks + r.sources - 1) / r.sources else max_tasks end as share
    from ready r
    join (values (1), (2)) p (pass) on p.pass <= r.sources
    order by p.pass, random()
  loop
    wanted := least(source.share, max_tasks - cardinality(taken));
    exit when wanted = 0;
    if source.max_running is not null then
      gate := rdq._lock_gate(rdq._lane_id(source.queue, ''), create_in => source.queue);
      continue when gate.lane_id is null;
      select least(wanted, rdq._queue_slots(source.queue, source.max_running) - count(*)) into wanted
      from unnest(taken) t
      where t.queue = source.queue;
      continue when wanted <= 0;
      perform rdq._write_gate(gate);
    end if;
    if source.is_lanes then
      batch := rdq._serve_lanes(source.queue, source.turns_from, source.laned_from, wanted, taken);
    else
      batch := rdq._take_due(array[source.queue], array[source.due_from], wanted);
    end if;
    taken := taken || batch;
  end loop;
  return taken;
end
$$;

comment on function rdq._take_fairly(text[], integer, rdq.due[]) is
'Deletes due tickets of the queues, within the limits of queues and lanes. Returns them after those that the caller has
taken, at most max_tasks in all.';

create or replace function rdq._serve_lanes(
  queue text,
  turns_from timestamptz,
  laned_from timestamptz,
  wanted integer,
  taken rdq.due[]
) returns rdq.due[]
language plpgsql
as $$
declare
  -- Limits the rows that one claim spends on lanes that start nothing. The next claim goes on from there.
  patience integer := 2000;
  tickets rdq.due[] := '{}';
  postponed rdq.turn[];
  batch rdq.due[];
  settings rdq.queue;
  line record;
  heads record;
  served record;
begin
  while wanted > 0 and patience > 0 loop
    line := rdq._take_turns(queue, turns_from, wanted);
    exit when line.turns is null;
    settings := rdq._queue(queue);
    heads := rdq._start_heads(settings, line.turns, taken || tickets);
    batch := heads.tickets;
    if heads.others is not null then
      served := rdq._serve_each(
        settings, heads.others, line.is_whole_line, laned_from, wanted - cardinality(batch), taken || tickets, patience
      );
      batch := batch || served.tickets;
      patience := served.patience;
      postponed := postponed || served.postponed;
    end if;
    tickets := tickets || batch;
    exit when line.is_whole_line and heads.others is null;
    wanted := wanted - cardinality(batch);
    patience := patience - greatest(line.deleted - cardinality(batch), 0);
  end loop;
  -- Only now, or a long claim would come back to these lanes: it would wait for a gate, or take a burst, again and again.
  if postponed is not null then
    insert into rdq.turn (lane_id, at, queue, hold_until) select t.lane_id, t.at, t.queue, t.hold_until from unnest(postponed) t;
  end if;
  return tickets;
end
$$;

comment on function rdq._serve_lanes(text, timestamptz, timestamptz, integer, rdq.due[]) is
'Deletes and returns up to the wanted number of tickets from the lanes of one queue.';

create or replace function rdq._serve_each(
  settings rdq.queue,
  turns rdq.turn[],
  is_whole_line boolean,
  laned_from timestamptz,
  wanted integer,
  taken rdq.due[],
  inout patience integer,
  out tickets rdq.due[],
  out postponed rdq.turn[]
)
language plpgsql
as $$
declare
  lanes constant record := rdq._prepare_lanes(settings, turns);
  -- If no other lane waits, several rounds are served at once. So a lone lane fills a claim with one statement.
  rounds constant integer := case when is_whole_line then greatest(wanted / lanes.round_size, 1) else 1 end;
  starting constant uuid[] := array(select t.lane_id from unnest(taken) t);
  turn rdq.turn;
  rules rdq.lane;
  credit integer;
  served record;
begin
  tickets := '{}';
  for place in 1 .. cardinality(turns) loop
    exit when wanted = 0 or patience <= 0;
    turn := turns[place];
    if turn.sweep_after is not null then
      patience := patience - rdq._sweep(turn);
      turns[place] := null;
      continue;
    end if;
    rules := lanes.rules[place];
    credit := least(turn.credit, rules.quantum * rules.weight) + (rounds - 1) * rules.quantum * rules.weight;
    served := rdq._serve_lane(
      settings, rules, lanes.gated[place], (turn.lane_id = any (lanes.created)) is true, laned_from,
      least(credit, wanted), cardinality(array_positions(starting, turn.lane_id)), turn.hold_until
    );
    tickets := tickets || served.tickets;
    wanted := wanted - cardinality(served.tickets);
    patience := patience - served.effort;
    -- A lane keeps its place if the claim is full before its credit is used up.
    turn.credit := case when wanted = 0 and served.next_at <= clock_timestamp() then nullif(credit - cardinality(served.tickets), 0) end;
    turn.at := case when turn.credit is null then served.next_at else turn.at end;
    turn.hold_until := served.hold_until;
    if turn.at > clock_timestamp() then
      postponed := postponed || turn;
      turn := null;
    end if;
    turns[place] := turn;
  end loop;
  -- Lanes that were not served keep their places too. The low water cannot have passed them, since their old turns are
  -- visible until these are.
  insert into rdq.turn (lane_id, at, queue, credit, hold_until, sweep_after)
  select t.lane_id, t.at, t.queue, t.credit, t.hold_until, t.sweep_after from unnest(turns) t where t.at is not null;
end
$$;

comment on function rdq._serve_each(rdq.queue, rdq.turn[], boolean, timestamptz, integer, rdq.due[], integer) is
'Serves lanes whose turns the caller has taken, in their order, and writes their next turns. Those that lie in the
future are returned instead, for the caller to write.';

create or replace function rdq._prepare_lanes(
  settings rdq.queue,
  turns rdq.turn[],
  out rules rdq.lane[],
  out gated boolean[],
  out created uuid[],
  out round_size bigint
)
language plpgsql
as $$
declare
  missing uuid[];
begin
  select
    array_agg(r), array_agg(g.needed or g.present), sum(r.quantum * r.weight),
    array_agg(t.lane_id) filter (where g.needed and not g.present and t.sweep_after is null)
  into rules, gated, round_size, missing
  from unnest(turns) t
  cross join lateral rdq._lane_rules(settings, t.lane_id) r
  cross join lateral (
    select
      settings.lane_order = 'strict' or num_nonnulls(r.max_running, r.per_second, settings.breaker, t.hold_until) > 0 as needed,
      (select g.lane_id from rdq.gate g where g.lane_id = t.lane_id) is not null as present
    offset 0
  ) g;
  if missing is not null then
    created := rdq._create_gates(settings.queue, missing);
  end if;
end
$$;

comment on function rdq._prepare_lanes(rdq.queue, rdq.turn[]) is
'Returns for each turn the settings of its lane and whether that has a gate, and how many tasks all of them start in
one round. Creates the gates that are missing, and returns their ids.';

create or replace function rdq._serve_lane(
  settings rdq.queue,
  rules rdq.lane,
  is_gated boolean,
  is_gate_new boolean,
  laned_from timestamptz,
  most integer,
  starting integer,
  inout hold_until timestamptz,
  out tickets rdq.due[],
  out next_at timestamptz,
  out effort integer
)
language plpgsql
as $$
declare
  stored constant rdq.gate := case
    when is_gate_new then rdq._new_gate(rules.lane_id, rules.queue)
    when is_gated then rdq._lock_gate(rules.lane_id)
  end;
  moment constant timestamptz := clock_timestamp();
  gate rdq.gate := stored;
  room record;
begin
  tickets := '{}';
  effort := 0;
  if is_gated and gate.lane_id is null then
    -- Another claim is serving the lane, and may not see what our turn stood for.
    next_at := moment + rdq._locked_delay();
    effort := 20;
    return;
  end if;
  if num_nonnulls(settings.breaker, gate.judged_from, hold_until) > 0 then
    gate := rdq._switch_breaker(settings, gate, moment, hold_until);
    hold_until := null;
  end if;
  room := rdq._room(settings, rules, gate, moment, starting);
  if room.blocked_by is null and gate.cooldown is not null and settings.lane_order = 'free' then
    tickets := rdq._take_probes(rules.lane_id, laned_from, moment, least(most, room.slots, room.tokens));
  elsif room.blocked_by is null and (room.head_id is not null or settings.lane_order = 'free') then
    tickets := rdq._take_of_lane(rules.lane_id, room.head_id, laned_from, moment, least(most, room.slots, room.tokens));
  elsif room.blocked_by = 'dead_head' and settings.lane_on_dead = 'park' then
    effort := rdq._park(room.head_id);
  end if;
  gate.tat := rdq._tat(gate.tat, rules.per_second, rules.burst, moment) + rdq._periods(cardinality(tickets), rules.per_second);
  if is_gated and (gate.tat is distinct from stored.tat or cardinality(tickets) > 0 and not is_gate_new) then
    perform rdq._write_gate(gate);
  end if;
  if room.blocked_by = 'paused' then
    -- The pause must outlast this transaction, which may have written tickets that other claims cannot see yet.
    perform from rdq.lane l where l.lane_id = rules.lane_id and l.paused_until = rules.paused_until for update skip locked;
    next_at := case when found then room.until else moment + rdq._locked_delay() end;
  elsif room.blocked_by is not null then
    next_at := room.until;
  elsif cardinality(tickets) is distinct from room.slots then
    next_at := rdq._next_turn_at(rules, gate, laned_from, moment, cardinality(tickets), starting);
  else
    -- A lane that is full now gets a turn when an attempt ends. It needs one only for a kept place that expires.
    next_at := room.until;
  end if;
end
$$;

comment on function rdq._serve_lane(rdq.queue, rdq.lane, boolean, boolean, timestamptz, integer, integer, timestamptz) is
'Deletes and returns the tickets that a lane may start now. Also returns the time of its next turn, or null if it
needs none; the effort that went into anything else, in rows; and hold_until, if it could not be applied.';

create or replace function rdq._take_of_lane(lane_id uuid, head_id uuid, laned_from timestamptz, moment timestamptz, most integer)
returns rdq.due[]
language plpgsql
as $$
declare
  tickets rdq.due[];
begin
  if head_id is null then
    -- Reads due_by_lane from the low water on, and only tickets that it takes.
    with picked as (
      delete from rdq.due d
      where d.ctid = any (array(
        select due.ctid
        from rdq.due
        where due.lane_id = _take_of_lane.lane_id and due.due_at between laned_from and moment
        order by due.due_at
        limit most
        for update skip locked
      ))
      returning d as ticket
    )
    select array_agg(p.ticket) into tickets from picked p;
  else
    -- The head may have been cancelled and redriven since it was found. "is true" leaves the planner only due_pkey.
    delete from rdq.due d
    where d.ctid = (
      select due.ctid
      from rdq.due
      where due.task_id = head_id and (due.lane_id = _take_of_lane.lane_id and due.due_at <= moment) is true
      for update skip locked
    )
    returning array[d] into tickets;
  end if;
  return coalesce(tickets, '{}');
end
$$;

comment on function rdq._take_of_lane(uuid, uuid, timestamptz, timestamptz, integer) is
'Deletes and returns the oldest due tickets of a lane, or only its head if that is given. Skips locked tickets.';

create or replace function rdq._next_turn_at(
  rules rdq.lane,
  gate rdq.gate,
  laned_from timestamptz,
  moment timestamptz,
  served integer,
  starting integer
) returns timestamptz
language plpgsql
as $$
declare
  due_at constant timestamptz := (
    select d.due_at from rdq.due d where d.lane_id = rules.lane_id and d.due_at >= laned_from order by d.due_at limit 1
  );
begin
  if due_at <= moment and served = 0 then
    return moment + rdq._locked_delay();
  elsif due_at is not null then
    return greatest(due_at, rdq._next_token_at(gate.tat, rules.per_second, rules.burst), clock_timestamp());
  elsif gate.lane_id is not null and served + starting = 0 then
    return rdq._retire_gate(gate, moment);
  end if;
  return null;
end
$$;

comment on function rdq._next_turn_at(rdq.lane, rdq.gate, timestamptz, timestamptz, integer, integer) is
'Returns when a lane that is neither blocked nor full needs its next turn, or null if it is empty.';

create or replace function rdq._locked_delay() returns interval
language sql immutable
return interval '10 ms';

comment on function rdq._locked_delay() is
'Returns when to look again at a lane whose gate or ticket another transaction has locked.';
