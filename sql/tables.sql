-- The tables and indexes of rdq, as an installation leaves them. This file is for reading; install.sql does not run it.
--
-- "make tables" writes the statements, and keeps the comments and the order of the tables, which you edit here.
--
-- Only rdq's functions write these tables. There are no foreign keys, whose checks would lock a task's row at each step.
-- Names have collate "C", so that they sort alike in every database. A tick is a call of rdq.tick, the periodic upkeep.
-- Columns that can hold somebody's data have no statistics: see migrations/0072.no_samples.sql.
-- These columns mean the same everywhere:
--
--   life          how often the task had been redriven; each life has a new budget of attempts
--   give_up_at    the task's deadline, if it has one
--   lane_id       a hash of the names of queue and lane; null for a task without a lane
--   seq           the position of a task in its lane
--   fingerprint   a hash that failures with the same cause share
--   code_version  the version of the worker's code


-- Queues and their tasks
-- ======================

-- A queue and its settings, which docs/reference/configuration.md describes.
create table rdq.queue (
  queue text collate "C" not null,
  max_attempts integer not null,
  ambiguous_attempts integer not null,
  vanish_limit integer not null,
  max_releases integer not null,
  backoff_base interval not null,
  backoff_factor double precision not null,
  backoff_cap interval not null,
  -- The delay before each retry. If it is set, it replaces the three backoff settings.
  ladder interval[],
  jitter double precision not null,
  lease interval not null,
  handler_timeout interval,
  give_up_after interval,
  error_rules jsonb not null,
  keep_succeeded interval,
  keep_dead interval,
  max_payload_bytes integer not null,
  notify boolean not null,
  -- Null unless the queue is paused.
  paused_at timestamptz,
  pause_reason text,
  created_at timestamptz not null,
  on_version_mismatch text collate "C" not null,
  max_running integer,
  lane_by text collate "C" not null default 'key',
  lane_max_running integer,
  lane_per_second double precision,
  lane_burst integer,
  lane_quantum integer not null default 1,
  lane_weight integer not null default 1,
  lane_order text collate "C" not null default 'free',
  lane_on_dead text collate "C" not null default 'block',
  breaker jsonb,
  redact text[] collate "C" not null default '{}',
  primary key (queue),
  check (queue ~ '^[a-z0-9][a-z0-9._-]*$' and length(queue) <= 240),
  check (max_attempts >= 1),
  check (ambiguous_attempts >= 1),
  check (vanish_limit >= 1),
  check (max_releases >= 0),
  check (backoff_base >= '0'),
  check (backoff_factor >= 1),
  check (backoff_cap >= '0'),
  check (cardinality(ladder) > 0),
  check (jitter >= 0 and jitter <= 1),
  check (lease > '0'),
  check (handler_timeout > '0'),
  check (give_up_after > '0'),
  check (jsonb_typeof(error_rules) = 'array'),
  check (keep_succeeded >= '0'),
  check (keep_dead >= '0'),
  check (max_payload_bytes >= 0),
  check (on_version_mismatch in ('run', 'dead')),
  check (max_running >= 1),
  check (lane_by in ('key', 'handler')),
  check (lane_max_running >= 1),
  check (lane_per_second > 0),
  check (lane_burst >= 1),
  check (lane_quantum >= 1),
  check (lane_weight >= 1),
  check (lane_order in ('free', 'strict')),
  check (lane_on_dead in ('block', 'skip', 'park'))
);

-- A setting of a queue that has no column above, such as recover. Without a row, see _unstored_settings().
-- Rows whose name begins with "handlers." are no settings, but what workers have declared: admin/declarations.sql.
create table rdq.queue_setting (
  queue text collate "C" not null,
  setting text collate "C" not null,
  value jsonb not null,
  primary key (queue, setting)
);

-- Policies that workers have declared, which any number of queues share. By the digest, equal ones are stored once.
create table rdq.declaration (
  id uuid not null,
  digest bytea not null,
  primary key (id)
);

-- What a declaration has for one handler.
create table rdq.declared_policy (
  handler text collate "C" not null,
  declaration_id uuid not null,
  policy jsonb not null,
  primary key (declaration_id, handler)
);

-- What was submitted. The row changes only if a redrive edits it. Its state is the table that has its ticket: due, lease,
-- dead or archived. A task without a ticket has succeeded.
create table rdq.task (
  id uuid not null,
  queue text collate "C" not null,
  handler text collate "C" not null,
  handler_version text collate "C",
  payload bytea not null,
  -- Null stands for UTF-8 text and '' for JSON, so that the usual types take no room.
  content_type text collate "C",
  headers jsonb,
  -- Null if that of the queue applies.
  max_attempts integer,
  give_up_at timestamptz,
  dedupe_key text collate "C",
  created_at timestamptz not null,
  -- The requested start, if it was later than the submit.
  run_at timestamptz,
  lane text collate "C",
  seq bigint,
  -- The handler and the SHA-256 of the payload as submitted, once a redrive has replaced them. They let rdq recognise a
  -- producer that repeats its submit.
  first_handler text collate "C",
  first_payload_hash bytea,
  primary key (id)
);
-- The tasks of one dedupe key, for a withdrawal. A key may be too long for an index. No other query implies the
-- condition, so none reads this index instead of the primary key.
create index task_by_key on rdq.task (hashtextextended(dedupe_key, 0::bigint), queue, id) where dedupe_key <> '';

-- The ticket of a PENDING task, which waits for its time or for a worker.
create table rdq.due (
  task_id uuid not null,
  queue text collate "C" not null,
  due_at timestamptz not null,
  life integer not null,
  give_up_at timestamptz,
  -- False only if the task cannot have an attempt yet, so that a claim need not look for any.
  has_history boolean not null default true,
  lane_id uuid,
  seq bigint,
  primary key (task_id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- Waiting tasks whose deadline has passed, for a tick to bury.
create index due_by_deadline on rdq.due (queue, give_up_at) where give_up_at is not null;
-- The next tasks of one lane.
create index due_by_lane on rdq.due (lane_id, due_at) where lane_id is not null;
-- The first task of a lane in strict order.
create index due_by_seq on rdq.due (lane_id, seq) where lane_id is not null;
-- The next tasks without a lane, for a claim.
create index due_by_time on rdq.due (queue, due_at) where lane_id is null;
-- The waiting tasks of all lanes of a queue, for statistics and rdq.low_water.
create index due_in_lanes on rdq.due (queue, due_at) where lane_id is not null;

-- The ticket of an IN_FLIGHT task, which a worker holds.
create table rdq.lease (
  task_id uuid not null,
  -- Only a call that has this token can renew the lease or report its attempt.
  claim_token uuid not null,
  queue text collate "C" not null,
  life integer not null,
  give_up_at timestamptz,
  runner text collate "C" not null,
  code_version text collate "C",
  claimed_at timestamptz not null,
  -- When others may take the task back. It is a thousand years away for a message that was sent back to its broker.
  expires_at timestamptz not null,
  -- The number that the attempt will get, and whether the task may hold a dedupe key. Both are null in a lease of 0.1.0.
  attempt_no integer,
  has_key boolean,
  lane_id uuid,
  -- With a lane_id: the task's number in the order of its lane. Without one: null, unless the task was claimed ahead.
  -- Then it is a time, the due_at of its ticket in microseconds since 1970, to which the task may return.
  -- _place_as_seq() writes that time, and _kept_place() reads it (engine/place.sql).
  seq bigint,
  primary key (task_id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- Expired leases, for a reclaim; and what runs in a queue.
create index lease_by_expiry on rdq.lease (queue, expires_at);
-- The highest seq that runs in a lane, for a submit to a strict lane.
create index lease_by_lane on rdq.lease (lane_id, seq) where lane_id is not null;
-- What runs in a lane, for its limit and its order.
create index lease_by_lane_expiry on rdq.lease (lane_id, expires_at, claimed_at) where lane_id is not null;
-- The oldest task that is claimed ahead, for rdq.low_water.
create index lease_by_place on rdq.lease (queue, seq) where lane_id is null and seq is not null;

-- The ticket of a DEAD task: a dead letter. It repeats the handler and the last error, so that filters need no join.
create table rdq.dead (
  task_id uuid not null,
  queue text collate "C" not null,
  handler text collate "C" not null,
  life integer not null,
  dead_at timestamptz not null,
  reason text collate "C" not null,
  error_class text collate "C",
  error_type text collate "C",
  message text,
  fingerprint text collate "C" not null,
  code_version text collate "C",
  -- The run that sent the task before it died again.
  redrive_id uuid,
  lane_id uuid,
  seq bigint,
  -- True if the later tasks of its strict lane have to wait for it.
  blocks boolean,
  primary key (task_id),
  check (reason in ('EXHAUSTED', 'PERMANENT', 'AMBIGUOUS', 'DEADLINE', 'VANISHED', 'UNROUTABLE', 'CANCELLED', 'BEHIND',
    'DEAD_LETTERED')) not valid
) with (autovacuum_vacuum_insert_scale_factor = 0.02, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The dead letter that holds up a strict lane.
create index dead_blocking on rdq.dead (lane_id, seq) where blocks;
-- Counts dead letters by cause without reading the table.
create index dead_by_cause on rdq.dead (queue, fingerprint, reason, error_class, code_version, handler, error_type);
-- Pages through the dead letters of one cause.
create index dead_by_fingerprint on rdq.dead (fingerprint, dead_at, task_id);
-- The dead letters of one lane.
create index dead_by_lane on rdq.dead (lane_id) where lane_id is not null;
-- Counts dead letters by lane and cause without reading the table.
create index dead_by_lane_cause on rdq.dead (lane_id, queue, fingerprint, code_version, handler, error_type, reason,
    error_class) where lane_id is not null;
-- Pages through the dead letters of one queue.
create index dead_by_queue on rdq.dead (queue, dead_at, task_id);
-- The tasks that died again after one bulk redrive.
create index dead_by_redrive on rdq.dead (redrive_id, dead_at, task_id) where redrive_id is not null;
-- Pages through the dead letters of all queues.
create index dead_by_time on rdq.dead (dead_at, task_id);
-- The letters that retention may delete: those that no strict lane waits for.
create index dead_to_retain on rdq.dead (queue, dead_at) where not coalesce(blocks, false);
-- The letters that a withdrawal would change, in the order of task_by_key. With the queue's name instead of its hash,
-- the planner could read dead_by_queue and sort it, for each letter.
create index dead_to_withdraw on rdq.dead (hashtextextended(queue, 0::bigint), task_id) where coalesce(blocks or reason <>
    'CANCELLED', false);

-- The ticket of a dead letter that an operator has put aside. It has the columns of rdq.dead, whose readers so need not
-- skip it.
create table rdq.archived (
  task_id uuid not null,
  queue text collate "C" not null,
  handler text collate "C" not null,
  life integer not null,
  dead_at timestamptz not null,
  reason text collate "C" not null,
  error_class text collate "C",
  error_type text collate "C",
  message text,
  fingerprint text collate "C" not null,
  code_version text collate "C",
  redrive_id uuid,
  lane_id uuid,
  seq bigint,
  blocks boolean,
  archived_at timestamptz not null,
  primary key (task_id)
);
-- Counts the archive by cause.
create index archived_by_cause on rdq.archived (queue, fingerprint);
-- Pages through the archive of one cause.
create index archived_by_fingerprint on rdq.archived (fingerprint, dead_at, task_id);
-- Pages through the archive of one queue.
create index archived_by_queue on rdq.archived (queue, dead_at, task_id);
-- Pages through the archive of all queues.
create index archived_by_time on rdq.archived (dead_at, task_id);
-- The archived letters that a withdrawal would change. dead_to_withdraw says why the queue is hashed.
create index archived_to_withdraw on rdq.archived (hashtextextended(queue, 0::bigint), task_id) where coalesce(blocks or
    reason <> 'CANCELLED', false);

-- The dedupe key of a task, for as long as the task is PENDING or IN_FLIGHT.
create table rdq.dedupe (
  queue text collate "C" not null,
  -- The SHA-256 of the key, which may itself be too long for an index. A suffix lets several tasks hold one key, and
  -- the length tells how this task got it: 32 bytes by a submit, 48 beside another holder or by a redrive or an import,
  -- and 64 by a submit under "waiting". _has_key_suffix() and _is_waiting_key_hash() in engine/dedupe.sql read that.
  key_hash bytea not null,
  task_id uuid not null,
  primary key (queue, key_hash),
  unique (task_id)
);
-- The holders that an insert of the bare hash does not meet, for serializable submits.
create index dedupe_with_suffix on rdq.dedupe (substr(key_hash, 1, 32)) where length(key_hash) > 32;

-- The mark of a withdrawn task, kept as long as the task: see engine/withdrawn.sql.
create table rdq.withdrawal (
  task_id uuid not null,
  id uuid not null default gen_random_uuid(),
  -- That of the task, whose id may be used again.
  created_at timestamptz not null,
  at timestamptz not null,
  -- The life in which it holds. Null for an open mark, which holds in any.
  life integer,
  primary key (task_id, id)
);
-- The open marks, for a tick.
create index withdrawal_open on rdq.withdrawal (at) where life is null;

-- The new idempotency key of a task whose payload a redrive has edited. Every other task has its id as that key.
create table rdq.edited (
  task_id uuid not null,
  idempotency_key uuid not null,
  primary key (task_id)
);


-- History
-- =======

-- Each attempt that has ended, kept as long as its task. Budgets are counted from these rows.
create table rdq.attempt (
  task_id uuid not null,
  attempt_no integer not null,
  life integer not null,
  queue text collate "C" not null,
  outcome text collate "C" not null,
  error_class text collate "C",
  error_type text collate "C",
  message text,
  -- The stack itself, or a key of rdq.stack, which has 23 bytes. Read it with rdq._stack().
  stack text,
  detail jsonb,
  runner text collate "C",
  code_version text collate "C",
  -- Null for a failure that the producer submitted with the task. That one uses up no budget.
  started_at timestamptz,
  finished_at timestamptz not null,
  -- Kept if somebody other than the worker ended the attempt. If the worker still reports, the next two columns say what
  -- and when.
  claim_token uuid,
  late_outcome text collate "C",
  late_at timestamptz,
  -- Null for a release or a submitted failure, which circuit breakers ignore.
  lane_id uuid,
  -- Set if recovery has added it, as a 'probe' or in a 'run', and it did not succeed. It then counts for no budget.
  extra text collate "C",
  -- Whether a failure is PERMANENT only because of a 401, 403 or 404; false for one that is AMBIGUOUS by its class or status.
  -- Null where that is open, as for a 400, a 405, a redirect or an unclassified error.
  is_refusal boolean,
  -- The end of the wait that the failure has asked for.
  asked_until timestamptz,
  -- A deadline that the task's row may not have: that of a redrive, or of recovery. Read it with rdq._deadline().
  life_deadline timestamptz,
  primary key (task_id, attempt_no),
  check (outcome in ('SUCCEEDED', 'FAILED', 'LEASE_EXPIRED', 'RELEASED')),
  check ((outcome = 'FAILED') = (error_class is not null)),
  check (error_class in ('TRANSIENT', 'PERMANENT', 'AMBIGUOUS')),
  check (started_at is not null or attempt_no = 1 and outcome = 'FAILED'),
  check (late_outcome in ('SUCCEEDED', 'FAILED', 'RELEASED'))
);
-- The tasks that vanished from a worker together, to tell a suspect from a culprit.
create index attempt_by_expiry on rdq.attempt (runner, finished_at) where outcome = 'LEASE_EXPIRED';
-- The latest attempts of a lane, by which its circuit breaker decides.
create index attempt_by_lane on rdq.attempt (lane_id, finished_at) where lane_id is not null;
-- Whether any attempt still refers to a row of rdq.stack.
create index attempt_by_stack on rdq.attempt (stack collate "C") where octet_length(stack) = 23;
-- The tasks that succeeded long enough ago to be purged.
create index attempt_by_success on rdq.attempt (queue, finished_at) where outcome = 'SUCCEEDED';
-- Whether any task has lately become a suspect.
create index attempt_of_suspect on rdq.attempt (finished_at) where outcome = 'LEASE_EXPIRED' and detail ? 'suspect';

-- What a handler has saved for its task. It is users' data, like a payload, and is deleted with the task.
create table rdq.saved_value (
  task_id uuid not null,
  -- 'checkpoint', or 'result' for a return value. A row of the kind 'resumed' has no value: see _note_resumed().
  -- Nor has one of the kind 'cleared', which keeps began_with for an attempt that has cleared its checkpoint.
  kind text collate "C" not null,
  value jsonb,
  -- Why a return value could not be stored. The value is null then. For a checkpoint, see _doubt_checkpoints().
  problem text collate "C",
  -- The attempt that saved it; null if a person has set it.
  attempt_no integer,
  saved_at timestamptz not null,
  -- The hash of the checkpoint that this attempt began with; null if it had none (engine/progress.sql).
  began_with bytea,
  -- When a save last gave it another value; null if it was imported, or saved before revision 34.
  changed_at timestamptz,
  primary key (task_id, kind)
) with (fillfactor = 70);

-- The deadline with which a redriven task was last parked. It may wait again in the same life, and if it has not run
-- yet, no attempt has that deadline. The row is deleted with the task.
create table rdq.parked_deadline (
  task_id uuid not null,
  life integer not null,
  give_up_at timestamptz not null,
  primary key (task_id)
);

-- A cache of the counts of a long history, up to attempt_no, so that only later attempts have to be read. The counts are
-- those of one life.
create table rdq.tally (
  task_id uuid not null,
  attempt_no integer not null,
  life integer not null,
  -- The number of the first attempt of this life.
  first_no integer not null,
  -- Attempts that a worker ran and did not release.
  runs integer not null,
  -- The same plus a submitted failure: how many steps the backoff has grown.
  rungs integer not null,
  releases integer not null,
  ambiguous integer not null,
  -- How many of the last attempts in a row ended with an expired lease.
  vanished integer not null,
  -- The ambiguous runs that were not busy. This column and the following are null in a row from before revision 34.
  doubtful integer,
  -- All expired leases and snoozes, also those of extra attempts.
  expired integer,
  snoozes integer,
  -- The last attempt whose progress has restarted the counts, if any, and four counts before it (engine/spending.sql).
  restart_no integer,
  forgiven integer[],
  primary key (task_id)
);

-- The text of a stack, or its template without the message, which all attempts of a queue that have it share.
create table rdq.stack (
  -- A hash of queue and text. That of a template begins with #*.
  key text collate "C" not null,
  -- Lets two transactions store the same stack without waiting for each other.
  copy uuid not null default gen_random_uuid(),
  queue text collate "C" not null,
  content text not null,
  primary key (key, copy)
);

-- Keys of stacks whose last attempt may have been purged. A tick deletes such a stack unless it is still in use.
create table rdq.loose_stack (
  id uuid not null,
  key text collate "C" not null,
  primary key (id)
);


-- Workers and their claims
-- ========================

-- The answer to a claim with a request_id, for a worker that missed it and asks again. The arrays have an element for each
-- task.
create table rdq.claim_request (
  -- A hash that identifies the worker and its request_id.
  key bytea not null,
  -- The queue of one of the tasks. A tick there deletes the row after the leases have ended.
  queue text collate "C" not null,
  task_ids uuid[] not null,
  claim_tokens uuid[] not null,
  due_ats timestamptz[] not null,
  -- The answer was given again, so rdq.abandon_claim must not release the tasks.
  is_replayed boolean not null default false,
  -- When one of the leases was last known to exist.
  checked_at timestamptz not null,
  primary key (key)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The rows that a tick checks next.
create index claim_request_by_time on rdq.claim_request (queue, checked_at);

-- Where searches in a queue begin, to skip index entries of deleted rows that an old snapshot keeps. No live row is
-- earlier.
create table rdq.low_water (
  queue text collate "C" not null,
  -- The start in due_by_time.
  due_from timestamptz not null,
  -- The start in lease_by_expiry.
  expires_from timestamptz not null,
  -- When a tick last looked for these times.
  looked_at timestamptz not null,
  -- When it last did so from the very beginning of the indexes.
  bottom_at timestamptz not null,
  -- The transactions that were running at looked_at. They may yet commit earlier rows.
  running xid8[] not null,
  -- The start in due_in_lanes.
  laned_from timestamptz not null default '-infinity',
  -- The start in turn_by_time.
  turns_from timestamptz not null default '-infinity',
  primary key (queue)
);

-- The time below which no ticket or lease appears without a straggler (engine/horizon.sql). It has one row while any
-- queue has a low-water mark. The sequences rdq.horizon_era and rdq.horizon_time show its key to every snapshot.
create table rdq.horizon (
  era bigint not null,
  announced_at timestamptz not null,
  -- An earlier announced_at. All transactions that may have missed that announcement have ended.
  settled_at timestamptz,
  -- The start in lane_floor_by_age.
  cleaned_to timestamptz not null,
  primary key (era, announced_at)
);

-- Where the searches of a lane start under an old snapshot, and the stragglers that lower this (engine/floor.sql).
create table rdq.lane_floor (
  lane_id uuid not null,
  -- The settled horizon for a floor, and the announced one for a straggler.
  as_of timestamptz not null,
  is_straggler boolean not null,
  id uuid not null default gen_random_uuid(),
  queue text collate "C" not null,
  -- The era in which a floor counts. A straggler has none.
  era bigint,
  -- The starts in due_by_lane and due_by_seq.
  due_from timestamptz,
  seq_from bigint,
  -- The starts in lease_by_lane_expiry, or in lease_by_expiry for a whole queue.
  claimed_from timestamptz,
  expires_from timestamptz,
  primary key (lane_id, as_of, is_straggler, id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The expired rows, for a tick. The condition is always true, and keeps searches for a lane off this index.
create index lane_floor_by_age on rdq.lane_floor (as_of) where queue <> '';

-- Where the searches of a tick begin under an old snapshot. A row below waits for up to two minutes.
create table rdq.upkeep_mark (
  queue text collate "C" not null,
  looked_at timestamptz not null,
  -- The starts in due_by_deadline, attempt_by_success, dead_by_queue and claim_request_by_time.
  deadlines_from timestamptz not null,
  successes_from timestamptz not null,
  deaths_from timestamptz not null,
  requests_from timestamptz not null,
  primary key (queue)
);

-- When a reclaim left the expired leases of a queue alone after an outage. The time that their workers have to come back
-- counts from then.
create table rdq.spared (
  queue text collate "C" not null,
  at timestamptz not null,
  primary key (queue, at)
);

-- Each worker that has announced itself, for people and metrics, and to compare their failures.
create table rdq.runner (
  runner text collate "C" not null,
  host text collate "C" not null,
  version text collate "C" not null,
  code_version text collate "C",
  -- Null if it serves all queues that it may.
  queues text[] collate "C",
  concurrency integer not null,
  in_flight integer not null,
  -- Attempts that have ended, and whose outcome it has yet to report.
  unreported integer not null,
  started_at timestamptz not null,
  seen_at timestamptz not null,
  -- The role that wrote the row. No other can change it while the worker is alive.
  role text collate "C",
  primary key (runner)
);

-- The failures in a row of a runner in a queue, by which claims slow a runner that fails where others do not. The latest row
-- counts, for two minutes.
create table rdq.streak (
  queue text collate "C" not null,
  runner text collate "C" not null,
  -- Of its last failure; in an outage, to the second.
  at timestamptz not null,
  -- Counted up to 20.
  failures integer not null,
  -- For how long claims give it nothing. Null unless it is slowed.
  pause interval,
  primary key (queue, runner, at)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

-- A part of the tick that has failed or was slow in a queue or a run, until it succeeds there.
create table rdq.upkeep_fault (
  part text collate "C" not null,
  -- A queue, the id of a run, or '' for the whole part.
  subject text collate "C" not null,
  -- When the statement began. It is in the key, so that no tick waits for the row of another.
  at timestamptz not null,
  took interval not null,
  code text collate "C" not null,
  message text collate "C" not null,
  -- False if the application may have written the message, which can then quote a payload.
  may_log boolean not null,
  primary key (part, subject, at)
);

-- A handler that is a URL, which runners call by HTTP or gRPC.
create table rdq.endpoint (
  queue text collate "C" not null,
  handler text collate "C" not null,
  url text collate "C" not null,
  timeout interval not null,
  headers jsonb not null,
  -- Names the runner's environment variable that has the signing key. It is never the key itself.
  secret text collate "C",
  response_rules jsonb not null,
  created_at timestamptz not null,
  primary key (queue, handler),
  check (timeout > '0'),
  check (secret ~ '^env:[A-Za-z_][A-Za-z0-9_]*$')
);

-- A cache of the numbers of tasks in each queue, for metrics. It has one row, or none while counting is quick.
create table rdq.queue_count (
  counted_at timestamptz not null,
  took interval not null,
  counts jsonb not null,
  primary key (counted_at)
);


-- Lanes
-- =====

-- What an operator has set for one lane. A null setting is that of the queue, and a lane needs no row here.
create table rdq.lane (
  lane_id uuid not null,
  queue text collate "C" not null,
  lane text collate "C" not null,
  max_running integer,
  per_second double precision,
  burst integer,
  quantum integer,
  weight integer,
  -- Infinity if the lane is paused until somebody resumes it.
  paused_until timestamptz,
  pause_reason text,
  primary key (lane_id),
  check (max_running >= 1),
  check (per_second > 0),
  check (burst >= 1),
  check (quantum >= 1),
  check (weight >= 1)
);
-- The lanes of a queue that have settings, or are paused.
create index lane_by_queue on rdq.lane (queue, paused_until);

-- A note to claims: this lane may have a task to start at that time. Claims read these instead of all lanes. Rows are never
-- updated.
create table rdq.turn (
  lane_id uuid not null,
  at timestamptz not null,
  id uuid not null default gen_random_uuid(),
  queue text collate "C" not null,
  -- How many tasks the lane may still start before other lanes go first, if a claim had no room for its whole share.
  -- Zero is no count but a flag, _collided(): a claim found the lane's gate locked.
  credit integer,
  -- A Retry-After that a report could not write to rdq.gate, because a claim had locked that row.
  hold_until timestamptz,
  -- Set if the row stands for the whole queue: its settings have changed, and each lane with a greater id needs a turn.
  sweep_after uuid,
  -- The transaction that wrote the row, if another may rely on it instead of writing its own.
  given_in xid8,
  -- A transaction whose snapshot may be too old to see the work that the row stands for.
  missed_in xid8,
  primary key (lane_id, at, id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The lanes of a queue in the order in which claims serve them.
create index turn_by_time on rdq.turn (queue, at);

-- The row that a claim locks to start tasks of a restricted lane, which makes limits exact. It has the state of the lane's
-- rate and circuit breaker. A queue with max_running has one too.
create table rdq.gate (
  lane_id uuid not null,
  queue text collate "C" not null,
  -- The "theoretical arrival time": when the next task would start if all had kept to the rate. Null delays nothing.
  -- -infinity is no time but a flag, _spilled(): the real value is then in rdq.gate_spill. So read the column with
  -- _tat(), and write it with _write_tats() (lanes/spill.sql).
  tat timestamptz,
  -- Nothing starts before this time, because of the breaker or a Retry-After.
  open_until timestamptz,
  -- For how long the breaker last opened. Null once it is fully closed.
  cooldown interval,
  -- The breaker counts only attempts that began later.
  judged_from timestamptz,
  -- The name, from the breaker's first opening on, since an open breaker may outlive the tasks that have it.
  lane text collate "C",
  -- The refusals that the breaker has counted since it was last closed.
  refusals bigint,
  primary key (lane_id)
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The lanes of a queue that a breaker or a Retry-After holds.
create index gate_open on rdq.gate (queue) where open_until is not null;

-- What claims write in place of a gate while its queue has a low-water mark (lanes/spill.sql). One row for a gate.
create table rdq.gate_spill (
  lane_id uuid not null,
  -- Rises with each write.
  version bigint not null,
  tat timestamptz,
  queue text collate "C" not null,
  primary key (lane_id, version)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

-- An attempt that has ended, as by a timeout, while its handler may still run. It counts for limits and strict order until
-- the worker reports again, or until expires_at.
create table rdq.stopping (
  claim_token uuid not null,
  task_id uuid not null,
  queue text collate "C" not null,
  lane_id uuid,
  claimed_at timestamptz not null,
  expires_at timestamptz not null,
  primary key (claim_token)
);
-- Counts them for a queue or a lane.
create index stopping_by_lane on rdq.stopping (queue, lane_id, expires_at);


-- Runs
-- ====

-- A verb applied to a selection: what was asked for, how far it has come, and for a redrive its window.
create table rdq.run (
  run_id uuid not null,
  verb text collate "C" not null,
  -- Also has the key "expired", if a redrive has that option.
  filter jsonb not null,
  states text[] collate "C" not null,
  -- Whether its tasks were given as a list of ids.
  is_listed boolean not null,
  -- Patterns of the queues that the operator who started it may touch.
  queues text[] collate "C",
  reason text,
  actor text not null,
  -- A hash of the caller's role and request_id.
  request_hash bytea,
  state text collate "C" not null,
  -- Why it has halted, or what its last step had to wait for.
  state_code text collate "C",
  state_reason text,
  began_at timestamptz not null,
  -- When it last did a step, last moved a task, and was last paused or halted.
  stepped_at timestamptz not null,
  sent_at timestamptz,
  stopped_at timestamptz,
  finished_at timestamptz,
  -- When nothing was left to do or to count, and when its batches were deleted.
  settled_at timestamptz,
  forgotten_at timestamptz,
  matched bigint not null,
  -- Counts by reason: of the ids that were not selected, and in skipped_why of the selected ones that were not moved.
  left_out jsonb not null,
  done bigint not null,
  skipped_why jsonb not null,
  -- What has become of the tasks that a redrive has sent. Those that were reverted also count as cancelled or dead.
  succeeded bigint not null,
  died bigint not null,
  cancelled bigint not null,
  reverted bigint not null,
  -- Where the tasks go, if not back to where they were.
  to_queue text collate "C",
  to_handler text collate "C",
  to_handler_version text collate "C",
  out_of_order boolean not null,
  edit text collate "C",
  patch jsonb,
  -- To recognise a repeated request: a hash of its edits, or of the "where" of a purge, which filter has without its values.
  edits_hash numeric,
  per_second double precision,
  -- When the next task may be due, to keep to per_second.
  next_due_at timestamptz not null,
  -- window_name, halt_at, halts_early and round_first are unused. To drop a column would stop a logical subscriber.
  window_name text collate "C",
  -- The window, which actions/window.sql explains.
  window_first integer,
  window_growth integer,
  is_open boolean not null,
  -- Whether its first tasks are the oldest, instead of a sample of all.
  in_order boolean not null,
  halt_at double precision,
  -- Failures halt it only once so many tasks were tried.
  halt_min integer not null,
  halts_early boolean not null,
  -- The part since its last resume, which alone is judged.
  round_began_at timestamptz not null,
  round_first integer,
  round_sent bigint not null,
  round_succeeded bigint not null,
  round_died bigint not null,
  round_cancelled bigint not null,
  -- How many of its tasks waited for a worker after its last step, and how many may.
  backlog bigint not null,
  max_backlog bigint not null,
  -- Whether recovery has started it, and no person.
  is_recovery boolean not null,
  -- True if a redrive clears the checkpoint of each task that it sends, false if it was told to keep them; else null.
  clear_checkpoint boolean,
  primary key (run_id),
  check (verb in ('redrive', 'cancel', 'archive', 'restore', 'purge')),
  check (state in ('RUNNING', 'PAUSED', 'HALTED', 'DONE', 'CANCELLED')),
  check (edit in ('patch', 'patches', 'payloads')),
  check (per_second > 0)
);
-- Finds the run of a request that is repeated.
create unique index run_by_request on rdq.run (request_hash) where request_hash is not null;
-- Pages through all runs.
create index run_by_time on rdq.run (began_at, run_id);
-- The runs that a tick has to look at.
create index run_open on rdq.run (began_at) where settled_at is null;
-- The runs whose batches will be deleted, oldest first.
create index run_remembered on rdq.run (settled_at) where settled_at is not null and forgotten_at is null;

-- Up to about a thousand tasks of a run.
create table rdq.batch (
  run_id uuid not null,
  batch_id uuid not null,
  -- Pending batches are taken in this order.
  place bigint not null,
  -- The state in which they were selected; "again" for tasks that a resume takes along, "parked" for those that follow their head.
  state text collate "C" not null,
  -- Null while they are pending; then "done", or why they were skipped.
  fate text collate "C",
  -- Why they were put off, and for which queue or lane; or "run_at" for letters that were sent, and start later.
  waits_for text collate "C",
  queue text collate "C",
  lane_id uuid,
  size integer not null,
  task_ids uuid[] not null,
  primary key (run_id, batch_id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The next tasks of a run.
create index batch_pending on rdq.batch (run_id, place, batch_id) where fate is null;
-- The lanes and queues that a run waits for.
create index batch_put_off on rdq.batch (run_id, lane_id, place) where waits_for is not null;

-- The own patch or new payload of a task in a run.
create table rdq.run_edit (
  run_id uuid not null,
  task_id uuid not null,
  edit jsonb not null,
  primary key (run_id, task_id)
);

-- A task that a run has sent, until its outcome is added to the counts of rdq.run.
create table rdq.redriven (
  task_id uuid not null,
  life integer not null,
  redrive_id uuid not null,
  outcome text collate "C",
  -- To put it back: the dead letter that it was, and what else the run has changed. Because of this column, a new one in
  -- rdq.dead cannot have a default.
  letter rdq.dead,
  route jsonb,
  sent_at timestamptz,
  -- Set for an extra attempt; for a probe, redrive_id is the same. was_at is when the task had died, or was due.
  recovery_id uuid,
  was_at timestamptz,
  primary key (task_id, life, redrive_id),
  check (outcome in ('SUCCEEDED', 'DEAD', 'CANCELLED'))
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The tasks that are out for an extra attempt, whose letters still count as dead.
create index redriven_extra on rdq.redriven (recovery_id) where recovery_id is not null and outcome is null;
-- The outcomes that a tick has yet to count.
create index redriven_uncounted on rdq.redriven (redrive_id) where outcome is not null;
-- The tasks of a redrive that have not ended.
create index redriven_undecided on rdq.redriven (redrive_id) where outcome is null;


-- Causes and events
-- =================

-- How many tasks died of a cause within one hour, whatever has become of them since. Each burial adds a row, and ticks
-- replace rows by their sum.
create table rdq.death_count (
  first_at timestamptz not null,
  last_at timestamptz not null,
  deaths bigint not null,
  id uuid not null default gen_random_uuid(),
  -- True for such a sum.
  folded boolean not null,
  queue text collate "C" not null,
  fingerprint text collate "C" not null,
  handler text collate "C" not null,
  reason text collate "C" not null,
  error_class text collate "C",
  error_type text collate "C",
  code_version text collate "C",
  primary key (queue, folded, fingerprint, last_at, id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The sums of a queue within a span of time.
create index death_count_by_time on rdq.death_count (queue, last_at) where folded;

-- What operators have noted about a cause, and whether it is resolved.
create table rdq.cause_note (
  queue text collate "C" not null,
  fingerprint text collate "C" not null,
  state text collate "C" not null default 'OPEN',
  ticket_url text collate "C",
  note text collate "C",
  -- The code version that has the fix.
  resolved_in text collate "C",
  resolved_at timestamptz,
  -- Deaths under these code versions do not reopen the cause.
  old_versions text[] collate "C",
  noted_by text collate "C",
  noted_at timestamptz,
  primary key (queue, fingerprint),
  check (state in ('OPEN', 'ACKNOWLEDGED', 'RESOLVED'))
);

-- The settings on_dead and on_event of a queue, which say where its events are submitted as tasks.
create table rdq.event_target (
  queue text collate "C" not null,
  setting text collate "C" not null,
  -- Null after the setting was removed.
  target jsonb,
  -- Why the target last refused an event.
  problem text collate "C",
  primary key (queue, setting),
  check (setting in ('on_dead', 'on_event'))
);

-- What has become of the event of on_dead for a task's latest death. engine/dead_event.sql explains the states.
create table rdq.dead_event (
  task_id uuid not null,
  queue text collate "C" not null,
  life integer not null,
  state text collate "C" not null,
  -- The last three are null once the event was sent. key_hash is that of rdq.key_end. An event that waits with a later
  -- letter of its key has the times of that one, and one that waits for a redrive has none.
  dead_at timestamptz,
  held_until timestamptz,
  key_hash bytea,
  primary key (task_id),
  check (state in ('HELD', 'DORMANT', 'SENT', 'UNKNOWN'))
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The held events that are due because "within" was lowered.
create index dead_event_by_death on rdq.dead_event (queue, dead_at) where state = 'HELD';
-- The held events that are due.
create index dead_event_by_end on rdq.dead_event (queue, held_until) where state = 'HELD';
-- The held events that a newer task's success drops.
create index dead_event_by_key on rdq.dead_event (key_hash) where state = 'HELD' and key_hash is not null;

-- Events that a tick has yet to submit.
create table rdq.outbox (
  at timestamptz not null default clock_timestamp(),
  id uuid not null default gen_random_uuid(),
  sent boolean not null default false,
  queue text collate "C" not null,
  -- That of rdq.event_target, or "candidate" for a death that may be the first of its cause.
  setting text collate "C" not null,
  -- Set for an event that must be sent only once. Its row stays after it was sent.
  key text collate "C",
  event jsonb,
  primary key (queue, setting, sent, at, id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- Whether such an event was sent already.
create index outbox_by_key on rdq.outbox (key, sent) where key is not null;

-- A note of attempts or deaths that no tick has read yet. engine/outcomes.sql explains the columns.
create table rdq.outcome (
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

-- Whoever writes the incidents of a queue locks its row. looked_at is the last success that a tick has looked at.
create table rdq.incident_lock (
  queue text collate "C" not null,
  looked_at timestamptz not null default '-infinity',
  primary key (queue)
) with (fillfactor = 50);

-- An incident: what is known of a fingerprint at a destination, which is a lane or else a handler.
-- incidents/record.sql defines the terms. A handler that workers decline has a row too (incidents/unroutable.sql).
--
-- Only two folders write this table, and rdq.incident_lock, incident_news and incident_log. Each column has one owner:
--
--   incidents/   incident_id to expires_at: what has failed and succeeded, and what has been announced
--   recovery/    state to unparked: when to probe, and what has become of the tasks that were sent
--
-- Each folder also writes a few columns of the other. recovery/ sets review_at, to have a change announced, and
-- announced_at in _end_recoveries(). incidents/ zeroes the five counts, probes to unparked, when a new outage begins
-- (_with_failure()). Only incidents/ creates and deletes rows, and _record_observations() rewrites them whole.
create table rdq.incident_record (
  incident_id uuid not null,
  queue text collate "C" not null,
  fingerprint text collate "C" not null,
  destination uuid not null,
  lane text collate "C",
  handler text collate "C" not null,
  error_type text collate "C",
  message text collate "C",
  -- Its folded cause, and the outage with which it is probed and announced. Both are found only for recover and on_event.
  cause text collate "C" not null,
  outage_id uuid,
  blames_destination boolean,
  -- When its first and last failed attempts began, and when the last ended, with its task.
  began_at timestamptz not null,
  failed_at timestamptz not null,
  reported_at timestamptz not null,
  task_id uuid,
  died_at timestamptz,
  -- The last 30 tasks that wait for a retry, and the last 20 code versions that have failed.
  retrying uuid[] not null default '{}'::uuid[],
  versions text[] collate "C" not null default '{}',
  -- streak: how many tasks have begun to fail there; a success only lowers it (_streak_after()). had_worked: whether
  -- the handler has ever succeeded there.
  streak integer not null default 0,
  streak_since timestamptz not null default '-infinity',
  had_worked boolean,
  -- No longer used. It stays for the functions of earlier releases, which run during an upgrade.
  down_at timestamptz,
  -- A success of a task that had it, one of any other task, and the last failure of a task that had it.
  healed_at timestamptz,
  healed_under text collate "C",
  worked_at timestamptz,
  worked_under text collate "C",
  failed_again_at timestamptz,
  -- The last new version that has run its tasks: how many, how many of these failed, and when the last did.
  fix_version text collate "C",
  fix_tried integer,
  fix_failed integer,
  fix_failed_at timestamptz,
  fix_was_probed boolean,
  -- The kinds of events that it has had since its end was last announced, and the time of the last.
  announced text[] collate "C" not null default '{}',
  announced_at timestamptz,
  review_at timestamptz,
  -- It is over, and waits for a message that it shares with other lanes.
  is_resolving boolean not null default false,
  -- When the chat last heard of its end, or how far its recovery got.
  resolved_at timestamptz,
  -- How often in a row it has come back within an hour of its end.
  relapses integer not null default 0,
  expires_at timestamptz not null,
  -- The columns of recovery/ begin here. state is null unless recovery has tasks of the incident (recovery/tick.sql).
  state text collate "C",
  stream_id uuid,
  run_id uuid,
  -- Its place in the line of its stream; -infinity after news. not_before is the end of a Retry-After.
  probe_at timestamptz,
  not_before timestamptz,
  news_at timestamptz,
  probes bigint not null default 0,
  delivered bigint not null default 0,
  given_up bigint not null default 0,
  -- The tasks that have died anew, and the parked ones that followed their head.
  lost bigint not null default 0,
  unparked bigint not null default 0,
  primary key (incident_id),
  check (state in ('RESTING', 'PROBING', 'PROVEN', 'SENDING'))
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The lanes in which a cause has yet to announce its end.
create index incident_announced on rdq.incident_record (cause, queue, is_resolving) where announced_at is not null;
-- The latest incidents of a folded cause.
create index incident_by_cause on rdq.incident_record (cause, queue, reported_at);
-- The latest incidents of a destination.
create index incident_by_destination on rdq.incident_record (destination, reported_at);
-- The incidents that may be old enough to delete.
create index incident_by_expiry on rdq.incident_record (queue, expires_at);
-- The lanes of a fingerprint.
create index incident_by_fingerprint on rdq.incident_record (fingerprint, queue, reported_at);
-- The outages that began at about the same time.
create index incident_by_onset on rdq.incident_record (queue, began_at) where blames_destination;
-- The lanes of a fingerprint whose probes have failed last.
create index incident_by_probe on rdq.incident_record (fingerprint, queue, failed_again_at) where probes > 0 and
    failed_again_at is not null and (state is not null or given_up > 0);
-- The incidents of a stream that began last.
create index incident_by_start on rdq.incident_record (stream_id, began_at) where stream_id is not null;
-- The same, in a fixed order for those that began together.
create index incident_by_start_and_id on rdq.incident_record (stream_id, began_at, incident_id) where stream_id is not null;
-- The incident whose turn it is to probe.
create index incident_by_turn on rdq.incident_record (stream_id, state, probe_at) where stream_id is not null;
-- Where a tick looks for successes.
create index incident_failing on rdq.incident_record (queue, destination) where (worked_at > greatest(failed_at,
    failed_again_at)) is not true;
-- The recoveries that are under way, or have news.
create index incident_recovering on rdq.incident_record (queue, state, probe_at) where state is not null;
-- The incidents of which the chat may have to hear.
create index incident_to_review on rdq.incident_record (queue, review_at) where review_at is not null;

-- What the chat has heard of an incident. It goes with the incident's row in rdq.incident_record.
create table rdq.incident_news (
  incident_id uuid not null,
  -- When a message last named its handler with its error.
  named_at timestamptz not null,
  -- How many deliveries a cause_over has counted. It applies while the incident has that kind in announced.
  delivered bigint,
  queue text collate "C" not null,
  cause text collate "C" not null,
  primary key (incident_id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- When the chat last heard of a cause.
create index incident_news_by_cause on rdq.incident_news (queue, cause, named_at);

-- What a queue has announced or held back in the last hour, which limits its next announcements. incidents/notify.sql lists
-- the actions.
create table rdq.incident_log (
  at timestamptz not null default clock_timestamp(),
  id uuid not null default gen_random_uuid(),
  -- How many pieces of news the row stands for, such as a new cause or another lane that it has reached.
  strikes integer,
  queue text collate "C" not null,
  action text collate "C" not null,
  kind text collate "C" not null,
  fingerprint text collate "C",
  -- The wording of an announcement that was held back.
  text text collate "C",
  primary key (queue, action, at, id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- How often one cause has come up.
create index incident_log_by_cause on rdq.incident_log (fingerprint, queue, kind) where fingerprint is not null;


-- Recovery
-- ========

-- A queue that has the setting "recover". Whoever decides about its recoveries locks this row.
create table rdq.recovery_queue (
  queue text collate "C" not null,
  -- When the setting was made.
  since timestamptz not null,
  -- Unused, as is walked_to.
  next_probe_at timestamptz not null default '-infinity',
  -- How many more probes may be out at once, because others have succeeded.
  spare_probes integer not null default 0,
  walked_to timestamptz not null default '-infinity',
  -- The last step of recovery, by which it notices that the clock was set back.
  looked_at timestamptz not null default '-infinity',
  -- The last hundred code versions, and when the latest was first seen.
  versions text[] collate "C" not null default '{}',
  version_at timestamptz not null default '-infinity',
  primary key (queue)
) with (fillfactor = 50, autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

-- A dead letter or failing task that recovery follows.
create table rdq.recovery_task (
  task_id uuid not null,
  incident_id uuid not null,
  queue text collate "C" not null,
  -- When it died or failed. "within" counts from then.
  since timestamptz not null,
  life integer not null,
  -- The end of its last failed attempt, extra or not.
  failed_at timestamptz not null,
  -- When it may go: -infinity if it was never tried, and null for a refusal that does not count yet.
  due_at timestamptz,
  last_try_at timestamptz not null,
  -- Its delay, in multiples of "every".
  backoff integer not null,
  -- How often it may still go early, and still fail of an error that may be its own.
  news_left integer not null,
  tries_left integer not null,
  -- Draws among those that were never tried, so that the letters of one partner do not take all probes.
  lot integer not null,
  primary key (task_id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The tasks that are too old.
create index recovery_task_by_age on rdq.recovery_task (queue, since);
-- The latest error of a recovery.
create index recovery_task_by_failure on rdq.recovery_task (incident_id, failed_at) where due_at is not null and failed_at
    is not null;
-- The tasks of an incident in the order in which they are tried.
create index recovery_task_by_turn on rdq.recovery_task (incident_id, due_at, lot);

-- The incidents that take turns with their probes: see recovery/stream.sql. recovery/doubtful.sql keeps its reminders here.
create table rdq.probe_stream (
  stream_id uuid not null,
  queue text collate "C" not null,
  paused_until timestamptz not null,
  -- When a tick looks at it.
  probe_at timestamptz not null,
  -- Its failed probes since the last success.
  failures bigint not null default 0,
  primary key (stream_id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The streams that are due.
create index probe_stream_by_time on rdq.probe_stream (queue, probe_at);

-- A task with a dedupe key that has ended in a queue that recovers. It supersedes older letters that had died before it started,
-- and is kept for "within". In 0.6.0, a withdrawal of the key wrote a row too, with its own time.
create table rdq.key_end (
  queue text collate "C" not null,
  -- When its last attempt started. 0.5.0 wrote when it ended. That nearly always gives the same answer, because two tasks of a key
  -- never run at once.
  at timestamptz not null,
  id uuid not null default gen_random_uuid(),
  -- Eight bytes of the key's hash, and eight of the handler's. A row of 0.8.0 lacks those, and counts for all handlers.
  -- One more byte marks a note of _drop_superseded_events().
  key_hash bytea not null,
  -- That of the task.
  created_at timestamptz not null,
  primary key (queue, at, id)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- Whether a newer task of a key has ended.
create index key_end_by_key on rdq.key_end (key_hash, created_at);

-- A fingerprint whose recovery a person has stopped.
create table rdq.recovery_cause (
  queue text collate "C" not null,
  fingerprint text collate "C" not null,
  -- Unused, as are the next three.
  probe_at timestamptz,
  probes integer not null default 0,
  rests_until timestamptz,
  lifted_at timestamptz not null default clock_timestamp(),
  stopped_at timestamptz,
  stopped_by text collate "C",
  stop_reason text collate "C",
  primary key (queue, fingerprint)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- Unused.
create index recovery_cause_by_lift on rdq.recovery_cause (queue, lifted_at) where probe_at is not null;
-- Unused.
create index recovery_cause_by_time on rdq.recovery_cause (queue, probe_at) where probe_at is not null;


-- Dead letters of brokers
-- =======================

-- A queue that an intake fills from a broker, as the intake last described it.
create table rdq.source (
  queue text collate "C" not null,
  broker text collate "C" not null,
  -- Whether its tasks are sent back to the broker.
  returns boolean not null,
  -- A message that has not come back within this time is presumed to have succeeded.
  return_window interval not null,
  -- An older failure is retried only by a redrive.
  retry_within interval not null,
  seen_at timestamptz not null,
  -- For each destination, whether its consumer shows life.
  listening jsonb,
  -- For the doctor: when a letter last came whose id was not derived from the message.
  random_id_at timestamptz,
  -- For the doctor: when a message last came back after its window, and how long such messages took at most.
  late_at timestamptz,
  late_after interval,
  -- How many letters matched no row of rdq.trip while a message was under way.
  strangers bigint not null default 0,
  -- The intake's warnings about the broker, for dry runs.
  findings text[] collate "C",
  problem text collate "C",
  -- The consumer groups for which its trips wait, whichever group has failed. Only warnings use it.
  awaited_groups text[] collate "C",
  primary key (queue)
) with (fillfactor = 50);

-- What the intake needs to send a task back to its broker.
create table rdq.origin (
  task_id uuid not null,
  -- A hash of the message's key and consumer.
  likeness bytea not null,
  -- In the intake's own format, which SQL does not read.
  content bytea not null,
  primary key (task_id)
);

-- An attempt that sends a message back to its broker. If the message fails again, this row ties the new letter to its task.
create table rdq.trip (
  task_id uuid not null,
  attempt_no integer not null,
  queue text collate "C" not null,
  claimed_at timestamptz not null,
  -- A hash of what was sent. full_digest covers its origin too.
  digest bytea not null,
  full_digest bytea not null,
  destination text collate "C",
  -- When the broker confirmed it. Set only while the attempt waits for its outcome.
  sent_at timestamptz,
  -- It was counted as a success, because it did not come back in time.
  presumed boolean not null default false,
  -- The letter with which it came back, and whether that still had rdq's header.
  letter_id uuid,
  marked boolean,
  -- Where the broker has put the message, and when its consumer was seen to have read past it.
  locator jsonb,
  read_at timestamptz,
  -- That count of rdq.source when the attempt began.
  strangers bigint,
  -- The runs that count it as a success.
  redrive_ids uuid[],
  -- A new letter, which may be this message in another form, has taken over its round.
  has_successor boolean,
  primary key (task_id, attempt_no)
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);
-- The attempts that a letter with changed headers may belong to.
create index trip_by_content on rdq.trip (digest, presumed, claimed_at) where letter_id is null;
-- The attempts that an unchanged letter may belong to.
create index trip_by_digest on rdq.trip (full_digest, presumed, claimed_at) where letter_id is null;
-- Recognises a returned letter that the broker delivers twice.
create index trip_by_letter on rdq.trip (letter_id) where letter_id is not null;
-- The open attempt whose record a Kafka letter names.
create index trip_by_offset on rdq.trip (queue, (locator -> 'offset')) where sent_at is not null and locator ? 'offset';
-- The attempts that wait for their outcome, oldest first.
create index trip_by_sending on rdq.trip (queue, destination, sent_at) where sent_at is not null;
-- The presumed success whose record a Kafka letter names.
create index trip_presumed on rdq.trip (queue, (locator -> 'offset')) where presumed and locator ? 'offset';
-- The attempts that came back, which show that rdq recognises the letters of that destination.
create index trip_returned on rdq.trip (queue, destination, claimed_at) where marked is not null;
-- The attempts whose round a new letter can take over.
create index trip_silent on rdq.trip (queue, destination, claimed_at) where marked is null and has_successor is null;
-- The open attempts that the consumer has yet to read.
create index trip_unread on rdq.trip (queue, destination, sent_at) where sent_at is not null and locator is not null and
    read_at is null;

-- A presumed success that was wrong, until its run has taken it out of its counts.
create table rdq.retraction (
  queue text collate "C" not null,
  run_id uuid not null,
  task_id uuid not null,
  presumed_at timestamptz not null,
  -- The dead letter that has the message now.
  dead_id uuid not null,
  dead_life integer not null,
  primary key (queue, run_id, task_id)
);


-- Access and the audit
-- ====================

-- What a role may do. The functions check it, since they run with the rights of the schema's owner.
create table rdq.access (
  -- A hash of role_oid and rolname. It names a role only in a row of a revision up to 34, until the next tick.
  role regrole not null,
  capability text collate "C" not null,
  -- Patterns of names, such as billing.*.
  queues text[] collate "C" not null,
  -- These three say whose row it is (base/roles.sql). role_oid is null if the role was not found after a move.
  role_oid oid,
  rolname text collate "C",
  stamp text collate "C",
  -- Whether the role could execute the capability's functions at the last tick. Null in a row of a revision up to 39.
  has_functions boolean,
  primary key (role, capability),
  check (capability in ('producer', 'worker', 'viewer', 'inspector', 'operator', 'admin', 'server'))
);

-- A bearer token of rdq-server, which acts as a role.
create table rdq.token (
  id text collate "C" not null,
  secret_hash bytea not null,
  -- 0. It names a role only in a row of a revision up to 34, until the next tick.
  role regrole not null,
  -- The role must still have this name.
  role_name text collate "C" not null,
  -- Whether the role had the rights of the schema's owner when the token was created.
  as_owner boolean not null,
  actor text collate "C" not null,
  note text collate "C",
  created_at timestamptz not null,
  expires_at timestamptz,
  -- As in rdq.access. role_oid is also null once a tick has seen that the role was renamed.
  role_oid oid,
  stamp text collate "C",
  primary key (id)
);

-- When a token was last used. It is apart from rdq.token, so that a request's lock cannot delay a revocation.
create table rdq.token_use (
  id text collate "C" not null,
  last_used_at timestamptz,
  primary key (id)
);

-- Sessions of the console that were signed out, until their cookies expire.
create table rdq.ended_session (
  expires_at timestamptz not null,
  id bytea not null,
  primary key (expires_at, id)
);

-- Who changed what and why: redrives, purges, settings, access and more.
create table rdq.audit (
  -- The time and eleven random bits. It is no sequence, which logical replication would not copy.
  id bigint not null default (extract(epoch from clock_timestamp()) * 1000000)::bigint * 2048 + floor(random() *
    2048)::bigint,
  at timestamptz not null,
  -- For whom the session said that it acts.
  actor text not null,
  action text collate "C" not null,
  queue text collate "C",
  task_id uuid,
  redrive_id uuid,
  filter jsonb,
  affected bigint not null,
  reason text,
  before jsonb,
  after jsonb,
  -- The database user of the session.
  login text collate "C",
  primary key (id)
);
-- Pages through the entries of one queue.
create index audit_by_queue on rdq.audit (queue, at, id);
-- Pages through the entries of one bulk redrive.
create index audit_by_redrive on rdq.audit (redrive_id, at, id) where redrive_id is not null;
-- Pages through the entries of one task.
create index audit_by_task on rdq.audit (task_id, at, id) where task_id is not null;
-- Pages through all entries.
create index audit_by_time on rdq.audit (at);
