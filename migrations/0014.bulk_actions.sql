-- Purges that go on by themselves, redrives that are requested twice, and pages of the audit.

-- queues are the patterns of the operator who started it. Nothing that matches and died before cursor_at is left.
create table if not exists rdq.purge_run (
  purge_id uuid primary key,
  state text collate "C" not null check (state in ('RUNNING', 'DONE', 'CANCELLED')),
  filter jsonb not null,
  queues text[] collate "C",
  matched bigint not null,
  purged bigint not null default 0,
  reason text,
  actor text not null,
  began_at timestamptz not null,
  finished_at timestamptz,
  cursor_at timestamptz not null default '-infinity'
);
create index if not exists purge_run_open on rdq.purge_run (began_at) where state = 'RUNNING';

-- A hash of the caller's role and its request_id, so that no role can take or guess the request of another.
alter table rdq.redrive_run add column if not exists request_hash bytea;
create unique index if not exists redrive_run_by_request on rdq.redrive_run (request_hash) where request_hash is not null;
create index if not exists redrive_run_by_time on rdq.redrive_run (began_at, redrive_id);

create index if not exists audit_by_queue on rdq.audit (queue, at, id);
create index if not exists audit_by_task on rdq.audit (task_id, at, id) where task_id is not null;
create index if not exists audit_by_redrive on rdq.audit (redrive_id, at, id) where redrive_id is not null;
