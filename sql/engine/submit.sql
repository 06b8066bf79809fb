-- Submit: enqueues one task, in the transaction of the caller.
--
-- A task that was accepted is kept until it has succeeded or become a dead letter. A task that is wrong is refused, and
-- nothing changes. rdq.hand_over does the work; each rdq.submit is a wrapper that the planner inlines.
--
--   task     a job. Its row in rdq.task has the payload, and no status
--   ticket   the task's queue entry, a small row. Workers claim the tickets of rdq.due when their due_at has come
--   life     how often the task has been redriven from the dead letters, so 0 here
--   lane     a message group: tasks that share limits, and perhaps a FIFO order, which is that of their seq
--   turn     a row that tells claims to look at a lane
--   guard    a client's wrapper that makes a call directly, and submits it, with its error, only if it fails
--
-- Locks. A submit holds a shared advisory lock on its queue until it commits, so that the queue is not dropped. Workers
-- and other producers do not wait for that. Submits with the same id or dedupe key may wait for each other (admit.sql).
--
-- If the caller dies before its commit, no task exists and no worker is notified. If it loses the answer to its commit,
-- a repeated submit makes a second task, unless both give the same task_id. A submit that joins another task by its
-- dedupe key does not store its id, so a repeat after that task has ended runs the work again.

create or replace function rdq.hand_over(
  queue text,
  handler text,
  payload bytea,
  headers jsonb default null,
  run_at timestamptz default null,
  give_up_at timestamptz default null,
  max_attempts integer default null,
  dedupe_key text default null,
  handler_version text default null,
  error jsonb default null,
  inout task_id uuid default null,
  content_type text default null,
  lane text default null,
  out outcome text
)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  -- LIKE patterns; null permits all queues.
  permitted_queues text[] := case when not rdq._is_owner() then rdq._queue_patterns('producer') end;
  max_bytes integer;
  deadline timestamptz;
  should_notify boolean;
  task_lane text;
  task_seq bigint;
  submission rdq._submission;
  snooze jsonb;
  admitted record;
begin
  -- Half of the time of this call goes to starting plans and expressions, which PostgreSQL does anew in each
  -- transaction. So the common case has only two queries, in steps 1 and 4.

  -- 1. Lock the queue against a drop, check the caller's right, and read the settings. The loop normally runs once.
  -- Both calls in its condition return true or raise; they stand there because "perform" would start another query.
  -- _commit_together() acts only on Citus, where it forces two-phase commit.
  while rdq._commit_together() and rdq._hold_queue(queue) loop
    select
      coalesce(hand_over.give_up_at, rdq._default_deadline(greatest(run_at, moment), settings.give_up_after)),
      settings.max_payload_bytes,
      -- Workers need no NOTIFY for a task in the far future, or while they are claiming anyway (wake.sql). A
      -- serializable transaction does not look at the workers, because that read could make it fail.
      settings.notify
        and coalesce(run_at <= moment + rdq._notify_horizon(), true)
        and (rdq._is_serializable() or not workers.are_busy),
      chosen.lane,
      rdq._last_seq(settings.queue, chosen.lane, settings.lane_order, moment) + 1
    into deadline, max_bytes, should_notify, task_lane, task_seq
    from rdq.queue settings
    cross join lateral rdq._is_busy(settings.queue, moment, began_at => transaction_timestamp()) workers (are_busy)
    cross join lateral (select rdq._lane_of(hand_over.lane, handler, settings.lane_by) as lane) chosen
    where settings.queue = hand_over.queue collate "C" and rdq._permitted(settings.queue, permitted_queues);
    exit when found;
    -- The right (RD007) or the queue (RD001) is missing, and one of these calls raises that error. If neither does,
    -- another transaction has just granted or created it, so read again.
    perform rdq._require('producer', queue), rdq._queue(queue);
    permitted_queues := rdq._queue_patterns('producer');
  end loop;

  -- 2. Validate the task. _is_plain() is a cheap test that passes a valid task without options.
  if rdq._is_plain(
    handler, payload, content_type, max_bytes,
    others => num_nonnulls(run_at, give_up_at, max_attempts, dedupe_key, handler_version, error, task_id, lane)
  ) then
    if headers is not null then
      perform rdq._check_headers(headers);
    end if;
  else
    -- A call that has snoozed in a guard has not failed, so only unless_running counts of its error. If it would wait
    -- beyond its deadline, it dies there. A refusal would leave the guard's caller with work that it cannot store.
    if error ->> 'class' = 'SNOOZED' then
      snooze := error;
      error := null;
      run_at := least(coalesce(run_at, moment), deadline);
    end if;
    submission := rdq._new_submission(
      id => coalesce(task_id, rdq.uuid_v7()), queue => queue, handler => handler, handler_version => handler_version,
      payload => payload, content_type => coalesce(content_type, 'application/octet-stream'), headers => headers,
      max_attempts => max_attempts, give_up_at => deadline, dedupe_key => dedupe_key, created_at => moment,
      run_at => run_at, lane => task_lane, seq => task_seq
    );
    -- _read_cancel() turns the class CANCELLED into AMBIGUOUS, with the type rdq.CallCancelled.
    error := rdq._clip_failure(rdq._read_cancel(error));
    perform rdq._check_task(submission, run_at, error, max_bytes);

    -- 3. A task that may exist already, or that comes with a failure, leaves the fast path here.
    if rdq._guard_repeats_running_task(submission, coalesce(error, snooze)) then
      task_id := null;
      outcome := 'running';
      return;
    elsif num_nonnulls(dedupe_key, error, task_id) > 0 then
      -- _admit() takes and returns arrays, here of one task. The private key rdq_stack would point to the stack trace
      -- of another error in the array, so a caller must not set it.
      admitted := rdq._admit(
        tasks => array[submission], run_ats => array[run_at], errors => array[error - 'rdq_stack'], is_batch => false
      );
      task_id := admitted.answers[1];
      outcome := admitted.outcomes[1];
      return;
    end if;
  end if;

  -- 4. Insert the task and its ticket. Keep this in step with _insert_new(), which does the same for a batch; calling
  -- that for one task would make the whole submit a fifth slower.
  with new_task as (
    insert into rdq.task (
      id, queue, handler, handler_version, payload,
      content_type, headers,
      max_attempts, give_up_at, dedupe_key, created_at, run_at, lane, seq
    )
    values (
      rdq.uuid_v7(), queue, handler, handler_version, payload,
      rdq._stored_type(coalesce(content_type, 'application/octet-stream')), nullif(headers, '{}'),
      max_attempts, deadline, dedupe_key, moment, rdq._later(run_at, moment), task_lane, task_seq
    )
    returning task.id
  )
  -- _not_past() allows at most one second ago, so that a slow call puts no ticket behind where claims begin to scan.
  insert into rdq.due (task_id, queue, due_at, life, give_up_at, has_history, lane_id, seq)
  select
    new_task.id, hand_over.queue, rdq._not_past(greatest(run_at, moment)) as due_at, 0 as life,
    deadline as give_up_at, false as has_history, rdq._lane_id(queue, task_lane), task_seq
  from new_task
  returning due.task_id into task_id;

  -- 5. Tell the workers. _give_turns() returns false if the lane has enough turns, of which they have been told.
  if task_lane is not null then
    -- After a slow call, or if the clock was set back, the ticket may lie below where its lane is searched (floor.sql).
    if moment < rdq._horizon() then
      perform rdq._note_tickets(array[queue], array[rdq._lane_id(queue, task_lane)], array[task_seq], array[moment]);
    end if;
    if not rdq._give_turns(array[queue], array[rdq._lane_id(queue, task_lane)], ats => array[run_at]) then
      should_notify := false;
    end if;
  end if;
  if should_notify then
    perform rdq._notify('rdq_due', queue);
  end if;
  outcome := 'new';
end
$$;

comment on function rdq.hand_over(
  text, text, bytea, jsonb, timestamptz, timestamptz, integer, text, text, jsonb, uuid, text, text
) is
'Submits one task as `rdq.submit` does, and returns its `task_id` and `outcome`:

- `new`: this call has stored the task. Of concurrent calls with one id, or one new dedupe key where `dedupe_while` is
  `live`, exactly one is told so.
- `known`: a task with this `task_id` was submitted before, and nothing has changed
- `joined`: a task with this `dedupe_key` and handler does the work; the id is that task''s, and nothing has changed
- `running`: only if `error` has `"unless_running": true`, as that of a guard does. The handler is a callback, and a
  task of it with this `task_id`, payload or `dedupe_key` is running. The id is null, and nothing has changed. The
  caller may be the receiver of that very callback, so it must fail. A child process of a worker gives `"anywhere"` for
  `true`, and then any handler counts. The `dedupe_key` also counts for a guard that runs in the same handler.

Errors: as for `rdq.submit`.';

create or replace function rdq.submit(
  queue text,
  handler text,
  payload bytea,
  headers jsonb default null,
  run_at timestamptz default null,
  give_up_at timestamptz default null,
  max_attempts integer default null,
  dedupe_key text default null,
  handler_version text default null,
  error jsonb default null,
  task_id uuid default null,
  content_type text default null,
  lane text default null
) returns uuid
language sql
return (rdq.hand_over(
  queue, handler, payload, headers, run_at, give_up_at, max_attempts, dedupe_key,
  handler_version, error, task_id, content_type, lane
)).task_id;

comment on function rdq.submit(
  text, text, bytea, jsonb, timestamptz, timestamptz, integer, text, text, jsonb, uuid, text, text
) is
'Submits one task and returns its id. The task is stored in the caller''s transaction: it exists once that commits.
A task may run more than once, so its handler must be idempotent.

- `headers`: a flat object of strings, for example a trace context
- `run_at`: the earliest start; a time in the past means now
- `give_up_at`: the deadline; by default the queue''s `give_up_after`, counted from the earliest start
- `max_attempts`: the budget of this task; by default the queue''s
- `dedupe_key`: if a task of the queue with the same key and handler waits, and was not submitted for a later time, its
  id is returned and nothing is submitted. It starts only after your transaction. A task that runs is joined only if the
  queue''s `dedupe_while` is `live`. Concurrent submits may each store a task, and these run one at a time
- `handler_version`: the version of the handler that the task was made for
- `error`: the failure that made you submit this work, as `{"type", "message", "stack", "class", "at", "detail",
  "retry_after"}`. It becomes attempt 1, and does not use up the budget unless the task''s or its handler''s own
  `max_attempts` is 1. If the task runs once, a failure that may have had its effect makes a dead letter at once, which
  joins no task and takes no key. If its class is `PERMANENT`
  only because your own retries are over, add `"gave_up": {"type", "class", "retried", "expires"}`. In a queue with
  `recover`, the letter is then `EXHAUSTED` if that error is `TRANSIENT`, or `AMBIGUOUS` and `retried`, and recovery may
  send it until `expires`. The class `CANCELLED` keeps a call that its caller has cut off, as a `CANCELLED` dead letter
  with the error type `rdq.CallCancelled`. It joins no task and blocks no lane, and a later submit with its id and
  handler replaces it. The class `SNOOZED` is for a call that only has to wait until `run_at`. No failure is stored, and
  if the deadline comes first, the task dies then. A batch takes `SNOOZED`, though not by position, and no `CANCELLED`.
- `task_id`: an id of your own. If a task of the queue has it already, the call returns the id and changes
  nothing, so you can safely repeat a submit. If that task was submitted with another handler or payload, the call
  is refused (RD011). Payloads are compared byte by byte; the other arguments are not compared. The id is not stored if
  the submit joins another task by its `dedupe_key`.
- `content_type`: the media type of the payload; `application/octet-stream` for bytes
- `lane`: a name such as a tenant or a destination. Tasks of one lane share its limits, its circuit breaker and its
  order. By default a task has none, or its handler if the queue''s `lane_by` is `handler`.

Errors: RD001, RD002, RD005, RD006, RD007, RD010, RD011.';

create or replace function rdq.submit(
  queue text,
  handler text,
  payload text,
  headers jsonb default null,
  run_at timestamptz default null,
  give_up_at timestamptz default null,
  max_attempts integer default null,
  dedupe_key text default null,
  handler_version text default null,
  error jsonb default null,
  task_id uuid default null,
  content_type text default null,
  lane text default null
) returns uuid
language sql
return (rdq.hand_over(
  queue, handler, convert_to(payload, 'UTF8'), headers, run_at, give_up_at, max_attempts, dedupe_key,
  handler_version, error, task_id, coalesce(content_type, 'text/plain; charset=utf-8'), lane
)).task_id;

comment on function rdq.submit(
  text, text, text, jsonb, timestamptz, timestamptz, integer, text, text, jsonb, uuid, text, text
) is
'Submits a text payload, which is stored as UTF-8, unchanged. Its content type is `text/plain; charset=utf-8` by
default.';

create or replace function rdq.submit(
  queue text,
  handler text,
  payload json,
  headers jsonb default null,
  run_at timestamptz default null,
  give_up_at timestamptz default null,
  max_attempts integer default null,
  dedupe_key text default null,
  handler_version text default null,
  error jsonb default null,
  task_id uuid default null,
  content_type text default null,
  lane text default null
) returns uuid
language sql
return (rdq.hand_over(
  queue, handler, convert_to(payload::text, 'UTF8'), headers, run_at, give_up_at, max_attempts, dedupe_key,
  handler_version, error, task_id, coalesce(content_type, 'application/json'), lane
)).task_id;

comment on function rdq.submit(
  text, text, json, jsonb, timestamptz, timestamptz, integer, text, text, jsonb, uuid, text, text
) is
'Submits a JSON payload, which is stored exactly as it was written. Its content type is `application/json` by
default.';

create or replace function rdq.submit(
  queue text,
  handler text,
  payload jsonb,
  headers jsonb default null,
  run_at timestamptz default null,
  give_up_at timestamptz default null,
  max_attempts integer default null,
  dedupe_key text default null,
  handler_version text default null,
  error jsonb default null,
  task_id uuid default null,
  content_type text default null,
  lane text default null
) returns uuid
language sql
return (rdq.hand_over(
  queue, handler, convert_to(payload::text, 'UTF8'), headers, run_at, give_up_at, max_attempts, dedupe_key,
  handler_version, error, task_id, coalesce(content_type, 'application/json'), lane
)).task_id;

comment on function rdq.submit(
  text, text, jsonb, jsonb, timestamptz, timestamptz, integer, text, text, jsonb, uuid, text, text
) is
'Submits a JSON payload. `jsonb` reorders keys and drops duplicate ones: use `json` or `text` if the exact bytes
matter.';

create or replace function rdq.max_payload_bytes(queue text) returns integer
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  perform rdq._require('producer', queue);
  return (rdq._queue(queue)).max_payload_bytes;
end
$$;

comment on function rdq.max_payload_bytes(text) is
'Returns the size of the largest payload that a queue accepts, in bytes. So a producer can refuse a larger one before it
has read all of it. Errors: RD001, RD007.';

-- Tells whether a guard submits the very work that a running task is doing, and has asked not to store it then.
--
-- A handler may call a guarded function. If that fails, the running task is retried, and a second task would double the
-- work with each attempt. A guard inside a worker notices this by itself. One in a child process of the worker, or in
-- the receiver of an HTTP or gRPC callback, cannot, so it sets unless_running in its error.
create or replace function rdq._guard_repeats_running_task(submission rdq._submission, error jsonb) returns boolean
language sql volatile
-- Inlined, so a submit without unless_running makes no call.
as $$
  select (error ->> 'unless_running' in ('true', 'anywhere')) is true
    and rdq._is_work_running(submission, anywhere => error ->> 'unless_running' = 'anywhere')
$$;

-- Tells whether a running task of the same handler has this id, this dedupe key, or this payload and any given lane.
-- Unless anywhere is true, only a handler that is a callback counts. The key also counts if the guard runs in that very
-- handler, as its header tells: a worker does not know the key of its task.
create or replace function rdq._is_work_running(work rdq._submission, anywhere boolean) returns boolean
language plpgsql
-- Runs with the settings of hand_over().
as $$
declare
  compares_all constant boolean := anywhere or exists (
    select from rdq.endpoint
    where endpoint.queue = work.queue collate "C" and endpoint.handler = work.handler collate "C"
  );
  is_in_handler constant boolean :=
    split_part(work.headers ->> 'rdq-handed-by', ' ', -1) = concat(work.queue, '/', work.handler) collate "C";
begin
  -- Reads the leases of the queue from the low water on, and probes task_pkey for each. A wrong mark can hide only an
  -- expired lease, which a reclaim may end at any moment anyway.
  return (compares_all or is_in_handler and work.dedupe_key is not null) is true and exists (
    select
    from rdq.lease
    cross join lateral (select task.* from rdq.task where task.id = lease.task_id limit 1) running
    where lease.queue = work.queue collate "C" and running.handler = work.handler collate "C" and (
      running.dedupe_key = work.dedupe_key collate "C"
      or compares_all and (
        running.id = work.id
        or running.payload = work.payload and (work.lane is null or running.lane = work.lane collate "C")
      )
    ) and lease.expires_at >= (select least(w.expires_from, rdq._now()) from rdq._low_water_marks(array[work.queue]) w)
  );
end
$$;
