-- Dead letters of brokers: see sql/brokers/. An ordinary task has a row in none of these tables.

-- A queue that an intake fills, as the intake last described it. The last three columns are for the doctor.
create table if not exists rdq.source (
  queue text collate "C" primary key,
  broker text collate "C" not null,
  returns boolean not null,
  return_window interval not null,
  retry_within interval not null,
  seen_at timestamptz not null,
  listening jsonb,
  random_id_at timestamptz,
  late_at timestamptz,
  late_after interval
) with (fillfactor = 50);

-- What the intake needs to send a task back. Only it can read content. likeness is a hash of key and consumer.
create table if not exists rdq.origin (
  task_id uuid primary key,
  likeness bytea not null,
  content bytea not null
);

-- An attempt that returns a message to its broker. digest is a hash of what was sent, and full_digest also of its origin.
-- sent_at is set while the trip waits for its window. letter_id names the letter with which the message came back, and
-- marked says whether that had the marker.
create table if not exists rdq.trip (
  task_id uuid not null,
  attempt_no integer not null,
  queue text collate "C" not null,
  claimed_at timestamptz not null,
  digest bytea not null,
  full_digest bytea not null,
  destination text collate "C",
  sent_at timestamptz,
  presumed boolean not null default false,
  letter_id uuid,
  marked boolean,
  primary key (task_id, attempt_no)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

create index if not exists trip_by_digest on rdq.trip (full_digest, presumed, claimed_at) where letter_id is null;
create index if not exists trip_by_letter on rdq.trip (letter_id) where letter_id is not null;
create index if not exists trip_by_sending on rdq.trip (queue, destination, sent_at) where sent_at is not null;
