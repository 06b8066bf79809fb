-- Submit: stores new tasks, in the transaction of the caller.
--
-- A task that was accepted is kept until it has succeeded or become a dead letter. A task that is wrong is refused, and
-- nothing changes.
--
-- There are two paths. rdq.hand_over itself inserts one task that has no id of the caller, no dedupe key and no failure. All
-- else is stored by admit.sql. Every rdq.submit is rdq.hand_over, inlined into the calling statement.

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
  patterns text[] := case when not rdq._is_owner() then rdq._queue_patterns('producer') end;
  max_bytes integer;
  deadline timestamptz;
  announced boolean;
  its_lane text;
  its_seq bigint;
  given rdq._submission;
  admitted record;
begin
  -- Half of the time of this call is spent on preparing plans and expressions, again in each transaction. So there are
  -- few of them.
  while rdq._commit_together() and rdq._hold_queue(queue) loop
    select
      coalesce(hand_over.give_up_at, rdq._default_deadline(greatest(run_at, moment), q.give_up_after)), q.max_payload_bytes,
      q.notify and coalesce(run_at <= moment + interval '1 minute', true) and (rdq._is_serializable() or not b.busy),
      l.lane, rdq._last_seq(q.queue, l.lane, q.lane_order, moment) + 1
    into deadline, max_bytes, announced, its_lane, its_seq
    from rdq.queue q
    cross join lateral rdq._is_busy(q.queue, moment, transaction_timestamp()) b (busy)
    cross join lateral (select rdq._lane_of(hand_over.lane, handler, q.lane_by) as lane) l
    where q.queue = hand_over.queue collate "C" and rdq._permitted(q.queue, patterns);
    exit when found;
    -- Refuses the call, unless the queue was created, or the caller permitted, just now.
    perform rdq._require('producer', queue), rdq._queue(queue);
    patterns := rdq._queue_patterns('producer');
  end loop;
  if rdq._is_plain(handler, payload, content_type, max_bytes, num_nonnulls(
    run_at, give_up_at, max_attempts, dedupe_key, handler_version, error, task_id, lane
  )) is not true then
    given := rdq._new_submission(
      id => coalesce(task_id, rdq.uuid_v7()), queue => queue, handler => handler, handler_version => handler_version,
      payload => payload, content_type => coalesce(content_type, 'application/octet-stream'), headers => headers,
      max_attempts => max_attempts, give_up_at => deadline, dedupe_key => dedupe_key, created_at => moment, run_at => run_at,
      lane => its_lane, seq => its_seq
    );
    error := rdq._clip_failure(rdq._read_cancel(error));
    perform rdq._check_task(given, run_at, error, max_bytes);
    if (error ->> 'unless_running' in ('true', 'anywhere')) is true
      and rdq._is_work_running(given, error ->> 'unless_running' = 'anywhere')
    then
      task_id := null;
      outcome := 'running';
      return;
    elsif num_nonnulls(dedupe_key, error, task_id) > 0 then
      admitted := rdq._admit(array[given], array[run_at], array[error - 'rdq_stack'], is_batch => false);
      task_id := admitted.answers[1];
      outcome := admitted.outcomes[1];
      return;
    end if;
  elsif headers is not null then
    perform rdq._check_headers(headers);
  end if;
  -- The fast path writes what _insert_new() would. Calling that for one task makes the whole submit a fifth slower.
  with known as (
    insert into rdq.task (
      id, queue, handler, handler_version, payload, content_type, headers, max_attempts, give_up_at, dedupe_key,
      created_at, run_at, lane, seq
    )
    values (
      rdq.uuid_v7(), queue, handler, handler_version, payload,
      rdq._stored_type(coalesce(content_type, 'application/octet-stream')), nullif(headers, '{}'), max_attempts, deadline,
      dedupe_key, moment, rdq._later(run_at, moment), its_lane, its_seq
    )
    returning task.id
  )
  insert into rdq.due (task_id, queue, due_at, life, give_up_at, has_history, lane_id, seq)
  select k.id, hand_over.queue, rdq._not_past(greatest(run_at, moment)), 0, deadline, false, rdq._lane_id(queue, its_lane), its_seq
  from known k
  returning due.task_id into task_id;
  if its_lane is not null then
    if not rdq._give_turns(array[queue], array[rdq._lane_id(queue, its_lane)], array[run_at]) then
      announced := false;
    end if;
  end if;
  if announced then
    perform rdq._notify('rdq_due', queue);
  end if;
  outcome := 'new';
end
$$;

comment on function rdq.hand_over(text, text, bytea, jsonb, timestamptz, timestamptz, integer, text, text, jsonb, uuid, text, text) is
'Submits one task as `rdq.submit` does, and returns its `task_id` and `outcome`:

- `new`: this call has stored the task. Of concurrent calls with one id, or one new dedupe key under `live`, exactly one is told so.
- `known`: a task with this `task_id` was submitted before, and nothing has changed
- `joined`: a live task has this `dedupe_key`; the id is that of this task, and nothing has changed
- `running`: only if `error` has `"unless_running": true`, as that of a guard does. The handler is a callback, and a task of it
  with this `task_id`, payload or `dedupe_key` is running. The id is null, and nothing has changed. The caller may be the receiver
  of that very callback, so it must fail. A child process of a worker gives `"anywhere"` for `true`, and then any handler counts.

Errors: as for `rdq.submit`.';

-- Tells whether the outcome of a guard's hand_over() is `running`.
create or replace function rdq._is_work_running(work rdq._submission, anywhere boolean) returns boolean
language plpgsql
-- Runs with the settings of hand_over().
as $$
begin
  -- A worker knows its own attempts, but its child or the receiver of a callback does not. Reads the running tasks of the queue.
  return (
    anywhere or exists (select from rdq.endpoint e where e.queue = work.queue collate "C" and e.handler = work.handler collate "C")
  ) and exists (
    select from rdq.lease l cross join lateral (select t.* from rdq.task t where t.id = l.task_id limit 1) t
    where l.queue = work.queue collate "C" and t.handler = work.handler collate "C" and (
      t.id = work.id or t.dedupe_key = work.dedupe_key collate "C"
      or t.payload = work.payload and (work.lane is null or t.lane = work.lane collate "C")
    )
  );
end
$$;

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

comment on function rdq.submit(text, text, bytea, jsonb, timestamptz, timestamptz, integer, text, text, jsonb, uuid, text, text) is
'Submits one task and returns its id. The task is stored in the caller''s transaction: it exists once that commits.
A task may run more than once, so its handler must be idempotent.

- `headers`: a flat object of strings, for example a trace context
- `run_at`: the earliest start; a time in the past means now
- `give_up_at`: the deadline; by default the queue''s `give_up_after`, counted from the earliest start
- `max_attempts`: the budget of this task; by default the queue''s
- `dedupe_key`: while a live task of the queue has the same key, its id is returned and nothing is submitted.
  If that task waits, it starts only after your transaction. If it runs, and the queue''s `dedupe_while` is `waiting`, the
  submit stores another task, which runs afterwards. So it may in a race, as with a cancel or a redrive
- `handler_version`: the version of the handler that the task was made for
- `error`: the failure that made you submit this work, as `{"type", "message", "stack", "class", "at", "detail",
  "retry_after"}`. It becomes attempt 1 and does not use up the budget. But where `ambiguous_attempts` is 1, an `AMBIGUOUS`
  failure makes a dead letter at once, which joins no task and takes no key. If its class is `PERMANENT` only because your
  own retries are over, add `"gave_up": {"type", "class", "retried", "expires"}`. In a queue with `recover`, the letter is then `EXHAUSTED` if that
  error is `TRANSIENT`, or `AMBIGUOUS` and `retried`, and recovery may send it until `expires`.
  The class `CANCELLED` keeps a call that its caller has cut off, as a `CANCELLED` dead letter with the error type
  `rdq.CallCancelled`. It joins no task and blocks no lane, and a later submit with its id and handler replaces it.
  A batch does not take this class.
- `task_id`: an id of your own. If a task of the queue has it already, the call returns the id and changes
  nothing, so you can safely repeat a submit. If that task was submitted with another handler or payload, the call
  is refused (RD011). Payloads are compared byte by byte; the other arguments are not compared.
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

comment on function rdq.submit(text, text, text, jsonb, timestamptz, timestamptz, integer, text, text, jsonb, uuid, text, text) is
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

comment on function rdq.submit(text, text, json, jsonb, timestamptz, timestamptz, integer, text, text, jsonb, uuid, text, text) is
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

comment on function rdq.submit(text, text, jsonb, jsonb, timestamptz, timestamptz, integer, text, text, jsonb, uuid, text, text) is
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
