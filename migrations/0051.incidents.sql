-- The engine's notes, the record of incidents, and what recovery follows. sql/tables.sql explains the columns.
create table if not exists rdq.outcome (
  queue text collate "C" not null,
  at timestamptz not null,
  id uuid not null default gen_random_uuid(),
  kind text collate "C" not null,
  ticket_at timestamptz,
  task_ids uuid[] not null,
  lane_ids uuid[],
  errors text[] collate "C",
  primary key (queue, at, id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

create table if not exists rdq.key_end (
  queue text collate "C" not null,
  at timestamptz not null,
  id uuid not null default gen_random_uuid(),
  key_hash bytea not null,
  created_at timestamptz not null,
  primary key (queue, at, id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

create table if not exists rdq.incident_lock (
  queue text collate "C" primary key,
  looked_at timestamptz not null default '-infinity'
) with (fillfactor = 50);

create table if not exists rdq.incident_record (
  incident_id uuid primary key,
  queue text collate "C" not null,
  fingerprint text collate "C" not null,
  destination uuid not null,
  lane text collate "C",
  handler text collate "C" not null,
  error_type text collate "C",
  message text collate "C",
  cause text collate "C" not null,
  outage_id uuid,
  blames_destination boolean,
  began_at timestamptz not null,
  failed_at timestamptz not null,
  reported_at timestamptz not null,
  task_id uuid,
  died_at timestamptz,
  retrying uuid[] not null default '{}',
  versions text[] collate "C" not null default '{}',
  streak integer not null default 0,
  streak_since timestamptz not null default '-infinity',
  had_worked boolean,
  down_at timestamptz,
  healed_at timestamptz,
  healed_under text collate "C",
  worked_at timestamptz,
  worked_under text collate "C",
  failed_again_at timestamptz,
  fix_version text collate "C",
  fix_tried integer,
  fix_failed integer,
  fix_failed_at timestamptz,
  fix_was_probed boolean,
  announced text[] collate "C" not null default '{}',
  announced_at timestamptz,
  review_at timestamptz,
  is_resolving boolean not null default false,
  resolved_at timestamptz,
  relapses integer not null default 0,
  expires_at timestamptz not null,
  state text collate "C" check (state in ('RESTING', 'PROBING', 'PROVEN', 'SENDING')),
  stream_id uuid,
  run_id uuid,
  probe_at timestamptz,
  not_before timestamptz,
  news_at timestamptz,
  probes bigint not null default 0,
  delivered bigint not null default 0,
  given_up bigint not null default 0,
  lost bigint not null default 0,
  unparked bigint not null default 0
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

create table if not exists rdq.recovery_task (
  task_id uuid primary key,
  incident_id uuid not null,
  queue text collate "C" not null,
  since timestamptz not null,
  life integer not null,
  failed_at timestamptz not null,
  due_at timestamptz,
  last_try_at timestamptz not null,
  backoff integer not null,
  news_left integer not null,
  tries_left integer not null,
  lot integer not null
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

create table if not exists rdq.probe_stream (
  stream_id uuid primary key,
  queue text collate "C" not null,
  paused_until timestamptz not null,
  probe_at timestamptz not null,
  failures bigint not null default 0
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

-- "if not exists" would lock the tables at each installation.
do $$
begin
  if to_regclass('rdq.probe_stream_by_time') is null then
    create index key_end_by_key on rdq.key_end (key_hash, created_at);
    create index incident_by_fingerprint on rdq.incident_record (fingerprint, queue, reported_at);
    create index incident_by_cause on rdq.incident_record (cause, queue, reported_at);
    create index incident_by_destination on rdq.incident_record (destination, reported_at);
    create index incident_by_expiry on rdq.incident_record (queue, expires_at);
    create index incident_failing on rdq.incident_record (queue, destination)
    where (worked_at > greatest(failed_at, failed_again_at)) is not true;
    create index incident_to_review on rdq.incident_record (queue, review_at) where review_at is not null;
    create index incident_announced on rdq.incident_record (cause, queue, is_resolving) where announced_at is not null;
    create index incident_recovering on rdq.incident_record (queue, state, probe_at) where state is not null;
    create index incident_by_turn on rdq.incident_record (stream_id, state, probe_at) where stream_id is not null;
    create index incident_by_start on rdq.incident_record (stream_id, began_at) where stream_id is not null;
    create index recovery_task_by_turn on rdq.recovery_task (incident_id, due_at, lot);
    create index recovery_task_by_age on rdq.recovery_task (queue, since);
    create index probe_stream_by_time on rdq.probe_stream (queue, probe_at);
  end if;
end
$$;
