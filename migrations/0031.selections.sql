-- A fixed set of dead letters: see sql/operate/stored_selection.sql. Its id is that of the redrive or purge that takes it.
create table if not exists rdq.selection (
  selection_id uuid primary key,
  -- The JSON merge patch that the redrive applies to each task.
  patch jsonb
);

-- dead_at names one death, so a task that is redriven and dies again is no longer selected.
create table if not exists rdq.selected (
  selection_id uuid not null,
  dead_at timestamptz not null,
  task_id uuid not null,
  -- The new payload of this task, or its own patch.
  payload bytea,
  primary key (selection_id, dead_at, task_id)
);
