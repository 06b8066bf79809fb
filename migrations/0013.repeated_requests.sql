-- What rdq needs to recognise a request that is repeated because its answer was lost.

-- The handler, and the SHA-256 of the payload, that a task was submitted with. Null until a redrive replaces them.
alter table rdq.task
  add column if not exists first_handler text collate "C",
  add column if not exists first_payload_hash bytea;

-- The claims that had a request_id and got tasks, as sql/engine/claim_request.sql explains. The arrays have an element for
-- each task. queue is that of one of them: whoever ticks there deletes the row. checked_at is when a lease of the claim was
-- last known to exist.
create table if not exists rdq.claim_request (
  key bytea primary key,
  queue text collate "C" not null,
  task_ids uuid[] not null,
  claim_tokens uuid[] not null,
  due_ats timestamptz[] not null,
  is_replayed boolean not null default false,
  checked_at timestamptz not null
) with (autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0);

create index if not exists claim_request_by_time on rdq.claim_request (queue, checked_at);
