-- Deadlines of parked tasks: see _park() in sql/lanes/order.sql.
create table if not exists rdq.parked_deadline (
  task_id uuid not null,
  life integer not null,
  give_up_at timestamptz not null,
  primary key (task_id)
);

-- Checkpoints and return values: see sql/engine/checkpoint.sql.
create table if not exists rdq.saved_value (
  task_id uuid not null,
  kind text collate "C" not null,
  value jsonb,
  problem text collate "C",
  attempt_no integer,
  saved_at timestamptz not null,
  primary key (task_id, kind)
) with (fillfactor = 70);
