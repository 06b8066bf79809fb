-- What has been announced and is not over: see sql/operate/incident.sql. The row whose lane is empty stands for the
-- fingerprint in any lane or none. task_id is a task that had it at seen_at.
create table if not exists rdq.incident (
  seen_at timestamptz not null,
  task_id uuid not null,
  is_folded boolean not null,
  queue text collate "C" not null,
  kind text collate "C" not null,
  fingerprint text collate "C" not null,
  lane text collate "C" not null,
  primary key (queue, kind, fingerprint, lane)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

-- What a queue has done about its incidents in the last hour, which limits what it does next.
create table if not exists rdq.incident_log (
  at timestamptz not null default clock_timestamp(),
  id uuid not null default gen_random_uuid(),
  strikes integer,
  queue text collate "C" not null,
  action text collate "C" not null,
  kind text collate "C" not null,
  fingerprint text collate "C",
  text text collate "C",
  primary key (queue, action, at, id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

create index if not exists incident_log_by_cause on rdq.incident_log (fingerprint, queue, kind) where fingerprint is not null;
