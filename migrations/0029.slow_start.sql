-- The current round of a bulk redrive, which each resume begins anew: see sql/operate/slow_start.sql. A redrive has a row
-- if it starts slowly, or was resumed after a halt.
create table if not exists rdq.redrive_round (
  redrive_id uuid primary key,
  -- How many more tasks may be out for each that succeeds. Null without slow start.
  growth integer,
  -- Whether the first tasks are the oldest, and not a spread.
  in_order boolean not null default false,
  -- Only attempts that fail from then on count.
  began_at timestamptz not null default '-infinity',
  sent_before bigint not null default 0,
  cancelled_before bigint not null default 0,
  -- The tasks of earlier rounds that this one has started again.
  repeated bigint not null default 0
);

-- The tasks that were failing or dead when a slow start was resumed, and that it has still to start again.
create table if not exists rdq.redrive_repeat (
  redrive_id uuid not null,
  failed_at timestamptz not null,
  task_id uuid not null,
  primary key (redrive_id, failed_at, task_id)
);
