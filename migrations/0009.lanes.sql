-- Lanes: limits, rates, fairness, circuit breakers and order. docs/internals/lanes.md explains how they work.
--
-- The name of a lane may be long, so only the task has it. Everything else has lane_id, a hash of queue and name. All
-- new indexes are partial: a task without a lane is in none of them.

alter table rdq.queue
  add column if not exists max_running integer check (max_running >= 1),
  add column if not exists lane_by text collate "C" not null default 'key' check (lane_by in ('key', 'handler')),
  add column if not exists lane_max_running integer check (lane_max_running >= 1),
  add column if not exists lane_per_second double precision check (lane_per_second > 0),
  add column if not exists lane_burst integer check (lane_burst >= 1),
  add column if not exists lane_quantum integer not null default 1 check (lane_quantum >= 1),
  add column if not exists lane_weight integer not null default 1 check (lane_weight >= 1),
  add column if not exists lane_order text collate "C" not null default 'free' check (lane_order in ('free', 'strict')),
  add column if not exists lane_on_dead text collate "C" not null default 'block'
    check (lane_on_dead in ('block', 'skip', 'park')),
  add column if not exists breaker jsonb;

-- seq is the place of a task in its lane. Every task with a lane has one, so that a queue can become strict at any time.
alter table rdq.task add column if not exists lane text collate "C", add column if not exists seq bigint;
alter table rdq.due add column if not exists lane_id uuid, add column if not exists seq bigint;
alter table rdq.lease add column if not exists lane_id uuid, add column if not exists seq bigint;

-- Only attempts that count for the breaker have it: not releases, and not failures that a producer handed over.
alter table rdq.attempt add column if not exists lane_id uuid;

-- blocks is true if the later tasks of a strict lane have to wait for this dead letter.
alter table rdq.dead
  add column if not exists lane_id uuid,
  add column if not exists seq bigint,
  add column if not exists blocks boolean,
  drop constraint if exists dead_reason_check,
  add constraint dead_reason_check check (reason in (
    'EXHAUSTED', 'PERMANENT', 'AMBIGUOUS', 'DEADLINE', 'VANISHED', 'UNROUTABLE', 'CANCELLED', 'BEHIND'
  ));

do $$
begin
  if (select i.indpred is null from pg_index i where i.indexrelid = 'rdq.due_by_time'::regclass) then
    drop index rdq.due_by_time;
    create index due_by_time on rdq.due (queue, due_at) where lane_id is null;
  end if;
end
$$;

-- For statistics and the low water. Claims never read it.
create index if not exists due_in_lanes on rdq.due (queue, due_at) where lane_id is not null;
create index if not exists due_by_lane on rdq.due (lane_id, due_at) where lane_id is not null;
create index if not exists due_by_seq on rdq.due (lane_id, seq) where lane_id is not null;
create index if not exists lease_by_lane on rdq.lease (lane_id, seq) where lane_id is not null;
create index if not exists attempt_by_lane on rdq.attempt (lane_id, finished_at) where lane_id is not null;
create index if not exists dead_by_lane on rdq.dead (lane_id) where lane_id is not null;
create index if not exists dead_blocking on rdq.dead (lane_id, seq) where blocks;

-- What people have set for one lane. A null setting is that of the queue.
create table if not exists rdq.lane (
  lane_id uuid primary key,
  queue text collate "C" not null,
  lane text collate "C" not null,
  max_running integer check (max_running >= 1),
  per_second double precision check (per_second > 0),
  burst integer check (burst >= 1),
  quantum integer check (quantum >= 1),
  weight integer check (weight >= 1),
  -- Infinity if the lane is paused until somebody resumes it.
  paused_until timestamptz,
  pause_reason text
);

create index if not exists lane_by_queue on rdq.lane (queue, paused_until);

-- "Look at this lane at that time": see sql/lanes/turn.sql. Rows are inserted and deleted, and never updated.
create table if not exists rdq.turn (
  lane_id uuid not null,
  at timestamptz not null,
  id uuid not null default gen_random_uuid(),
  queue text collate "C" not null,
  -- How many tasks the lane may still start before it goes to the end of the line, if a claim had no room for all.
  credit integer,
  -- A Retry-After that its report could not write into the gate, because a claim had locked that.
  hold_until timestamptz,
  -- Marks a turn of the whole queue: all lanes after this one need a turn, because the settings have changed.
  sweep_after uuid,
  -- The transaction that left the turn, if the turn may be borrowed.
  given_in xid8,
  -- A transaction whose snapshot may be too old to see what the turn stands for.
  missed_in xid8,
  primary key (lane_id, at, id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

create index if not exists turn_by_time on rdq.turn (queue, at);

-- The row that a claim locks while it serves a lane: see sql/lanes/gate.sql and breaker.sql.
create table if not exists rdq.gate (
  lane_id uuid primary key,
  queue text collate "C" not null,
  -- The theoretical arrival time of the rate limit.
  tat timestamptz,
  open_until timestamptz,
  cooldown interval,
  judged_from timestamptz,
  -- The name, from the first opening on: an open breaker may outlive the tasks of its lane.
  lane text collate "C"
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

create index if not exists gate_open on rdq.gate (queue) where open_until is not null;

alter table rdq.low_water
  add column if not exists laned_from timestamptz not null default '-infinity',
  add column if not exists turns_from timestamptz not null default '-infinity';

alter table rdq.redrive_run add column if not exists out_of_order boolean not null default false;
