-- The marks of withdrawn tasks: see sql/engine/withdrawn.sql.
create table if not exists rdq.withdrawal (
  task_id uuid not null,
  id uuid not null default gen_random_uuid(),
  created_at timestamptz not null,
  at timestamptz not null,
  life integer,
  primary key (task_id, id)
);
create index if not exists withdrawal_open on rdq.withdrawal (at) where life is null;
