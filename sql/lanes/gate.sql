-- Gates: decide how many tasks of a lane may start now.
--
-- A limit is exact because only the claim that has locked the gate of a lane starts tasks there, and it counts what
-- runs after it has the lock. No count is stored, so none can drift. A gate is a row, so only rdq's functions can lock
-- it. A lane has one while it has work and something restricts it; a queue with max_running has one too.
--
-- Each claim that starts tasks writes the gate, even if nothing in it changes. So a claim at REPEATABLE READ whose
-- snapshot misses a lease fails with 40001 when it locks the gate. Only a handoff, which replaces a lease, needs no gate.
--
-- A tat of -infinity limits no rate. It is the mark of handoff.sql, and a claim that locks the gate must remove it.

create or replace function rdq._room(
  settings rdq.queue,
  rules rdq.lane,
  gate rdq.gate,
  moment timestamptz,
  starting integer,
  out slots integer,
  out tokens integer,
  out head_id uuid,
  out blocked_by text,
  out until timestamptz
)
language plpgsql stable
-- Stable, so that all its statements have one snapshot, and a task that moves meanwhile is seen exactly once. Runs with
-- the settings of its callers.
as $$
declare
  head record;
begin
  if rules.paused_until > moment then
    blocked_by := 'paused';
    until := nullif(rules.paused_until, 'infinity');
  elsif gate.open_until > moment then
    blocked_by := 'breaker';
    until := gate.open_until;
  elsif settings.lane_order = 'strict' then
    select h.task_id, h.status, h.due_at into head from rdq._head_of(settings, rules.lane_id, null) h;
    head_id := head.task_id;
    slots := 1;
    if head.status = 'DEAD' then
      blocked_by := 'dead_head';
    elsif head.status = 'IN_FLIGHT' or starting > 0 then
      blocked_by := 'order';
      until := case when head.status = 'IN_FLIGHT' then head.due_at end;
    elsif head.due_at > moment then
      blocked_by := 'order';
      until := head.due_at;
    end if;
  elsif rules.max_running is not null then
    select rules.max_running - starting - count(*), min(r.kept_until) into slots, until
    from rdq._running(settings.queue, rules.lane_id, moment) r;
    blocked_by := case when slots <= 0 then 'max_running' end;
  end if;
  if blocked_by is null and gate.cooldown is not null then
    slots := least(slots, rdq._ramp_slots(settings, gate, moment) - starting);
    until := (select min(r.kept_until) from rdq._running(settings.queue, rules.lane_id, moment) r);
    blocked_by := case when slots <= 0 then 'breaker' end;
  end if;
  if blocked_by is null and rules.per_second is not null then
    tokens := rdq._tokens(gate.tat, rules.per_second, rules.burst, moment);
    if tokens = 0 then
      blocked_by := 'rate';
      until := rdq._next_token_at(rdq._tat(gate.tat, rules.per_second, rules.burst, moment), rules.per_second, rules.burst);
    end if;
  end if;
end
$$;

comment on function rdq._room(rdq.queue, rdq.lane, rdq.gate, timestamptz, integer) is
'Decides what a lane may start, for claims and for the views. Either blocked_by says why it may start nothing, and
until says when that ends by itself. Or it may start as many tasks as it has slots, which come back when attempts
end or at until, and tokens, which come back with time; null means no limit. starting counts the tasks that the caller
has taken and not leased yet. head_id is the first task of a strict lane.';

-- The rate follows the generic cell rate algorithm (ITU-T I.371, annex A). Each start moves the theoretical arrival time
-- (tat) on by one period, and a task may start if that leaves it at most burst periods ahead.

create or replace function rdq._periods(count integer, per_second double precision) returns interval
language sql immutable parallel safe
-- A period is rounded up to whole microseconds, so that rounding never exceeds the rate.
return make_interval(secs => count * ceil(1e6 / per_second) / 1e6);

comment on function rdq._periods(integer, double precision) is 'Returns how long this many starts take at a rate.';

create or replace function rdq._tat(stored timestamptz, per_second double precision, burst integer, moment timestamptz)
returns timestamptz
language sql stable parallel safe
-- It is further ahead than a burst only if the rate was raised, or the clock was set back.
return least(greatest(stored, moment), moment + rdq._periods(burst, per_second));

comment on function rdq._tat(timestamptz, double precision, integer, timestamptz) is
'Returns the theoretical arrival time that applies at a moment.';

create or replace function rdq._tokens(tat timestamptz, per_second double precision, burst integer, moment timestamptz)
returns integer
language sql stable parallel safe
return greatest(0, burst - ceil(
  extract(epoch from greatest(tat, moment) - moment) / extract(epoch from rdq._periods(1, per_second))
));

comment on function rdq._tokens(timestamptz, double precision, integer, timestamptz) is
'Returns how many tasks a rate lets start at a moment.';

create or replace function rdq._next_token_at(tat timestamptz, per_second double precision, burst integer) returns timestamptz
language sql stable parallel safe
return tat - rdq._periods(burst - 1, per_second);

comment on function rdq._next_token_at(timestamptz, double precision, integer) is
'Returns from when a rate lets the next task start; null without a rate.';

create or replace function rdq._queue_slots(queue text, max_running integer) returns integer
language plpgsql stable strict
as $$
begin
  -- Does not start at the low water, because a limit must hold even if the clock is set back.
  return max_running - (select count(*) from (select from rdq.lease l where l.queue = _queue_slots.queue limit max_running) l)
    - (select count(*) from rdq.stopping s where s.queue = _queue_slots.queue and s.expires_at > clock_timestamp());
end
$$;

comment on function rdq._queue_slots(text, integer) is
'Returns how many more leases the max_running of a queue allows; null if it has none.';

create or replace function rdq._create_gates(queue text, lane_ids uuid[]) returns uuid[]
language plpgsql
-- An insert cannot skip a row that another transaction is inserting. This is the only wait of a claim for a lane.
set lock_timeout = '5ms'
as $$
declare
  one uuid;
  created uuid[] := '{}';
begin
  -- All at once, because a savepoint for each would use a transaction number each. Callers have just found the gates
  -- missing, so a conflict is rare, and "on conflict" would double the cost.
  insert into rdq.gate (lane_id, queue) select g.id, queue from unnest(lane_ids) g (id) order by g.id;
  return lane_ids;
exception when lock_not_available or deadlock_detected or unique_violation then
  if sqlstate = '23505' and current_setting('transaction_isolation') <> 'read committed' then
    raise serialization_failure using message = 'could not serialize access: another claim has served the lane';
  end if;
  -- In random order, so that the lane that is in the way does not always hold up the same others.
  for one in select g.id from unnest(lane_ids) g (id) where cardinality(lane_ids) > 1 order by random() loop
    exit when rdq._create_gates(queue, array[one]) is distinct from array[one];
    created := created || one;
  end loop;
  return created;
end
$$;

comment on function rdq._create_gates(text, uuid[]) is
'Creates the gates of lanes, and returns those that it has created. They are as good as locked. Others may be
missing afterwards, if another transaction is creating one of them.';

create or replace function rdq._new_gate(lane_id uuid, queue text) returns rdq.gate
language plpgsql immutable
as $$
declare
  gate rdq.gate;
begin
  gate.lane_id := lane_id;
  gate.queue := queue;
  return gate;
end
$$;

comment on function rdq._new_gate(uuid, text) is 'Returns a gate as _create_gates() has written it.';

create or replace function rdq._is_blank(gate rdq.gate) returns boolean
language sql immutable
return num_nonnulls(nullif(gate.tat, '-infinity'), gate.open_until, gate.cooldown, gate.judged_from) = 0;

comment on function rdq._is_blank(rdq.gate) is 'Tells whether a gate is only a lock, and holds no state of a rate or a breaker.';

create or replace function rdq._lock_gate(lane_id uuid, create_in text default null) returns rdq.gate
language plpgsql
as $$
declare
  gate rdq.gate;
begin
  if create_in is not null then
    perform rdq._create_gates(create_in, array[lane_id])
    where not exists (select from rdq.gate g where g.lane_id = _lock_gate.lane_id);
  end if;
  select g.* into gate from rdq.gate g where g.lane_id = _lock_gate.lane_id for update skip locked;
  return gate;
end
$$;

comment on function rdq._lock_gate(uuid, text) is
'Locks a gate and returns it; all its columns are null if another transaction has it. A gate that is missing is
created if create_in names its queue.';

create or replace function rdq._await_gate(queue text, lane text) returns void
language plpgsql
set lock_timeout = '5s'
as $$
begin
  -- Unlike a lock, the write also fails a claim whose snapshot is older than this transaction's commit.
  insert into rdq.gate as g (lane_id, queue) values (rdq._lane_id(queue, lane), queue)
  on conflict on constraint gate_pkey do update set tat = nullif(g.tat, '-infinity');
  -- Only a claim deletes a gate that is no longer needed.
  perform rdq._give_turns(array[queue], array[rdq._lane_id(queue, lane)]);
exception when lock_not_available then
  perform rdq._refuse_busy(format('lane "%s"', left(lane, 60)));
end
$$;

comment on function rdq._await_gate(text, text) is
'Keeps claims out of a lane until this transaction ends. Waits up to five seconds for one that is there, then refuses (RD010).';

create or replace function rdq._write_gate(gate rdq.gate) returns void
language plpgsql
as $$
begin
  update rdq.gate g
  set (tat, open_until, cooldown, judged_from, lane) = (gate.tat, gate.open_until, gate.cooldown, gate.judged_from, gate.lane)
  where g.lane_id = gate.lane_id;
end
$$;

comment on function rdq._write_gate(rdq.gate) is 'Stores a gate that the caller has locked.';

create or replace function rdq._retire_gate(gate rdq.gate, moment timestamptz) returns timestamptz
language plpgsql
as $$
declare
  needed_until timestamptz;
  is_leased boolean;
begin
  -- A lane may have any number of sent leases, so this stops at the first lease.
  select
    exists (select from rdq._running(gate.queue, gate.lane_id, moment) r where r.kept_until is null),
    greatest(gate.tat, gate.judged_from + rdq._breaker_memory(), (
      select max(r.kept_until) from rdq._running(gate.queue, gate.lane_id, moment) r where r.kept_until is not null
    ))
  into is_leased, needed_until;
  if is_leased then
    return null;
  elsif needed_until > moment then
    return needed_until;
  end if;
  delete from rdq.gate g where g.lane_id = gate.lane_id;
  if gate.open_until is not null then
    perform rdq._announce_gate(gate, null, moment, not rdq._is_tripped(gate), 'the lane has no tasks any more');
  end if;
  return null;
end
$$;

comment on function rdq._retire_gate(rdq.gate, timestamptz) is
'Deletes the gate of a lane in which no task waits, unless one runs. If the rate, the breaker or a kept place
still needs the gate, returns when to try again.';
