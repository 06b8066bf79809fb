-- Task: what a new task may be, and the form in which rdq.task stores it.
--
-- Every way to submit, and a redrive that edits a task, is checked by _check_task(). _is_plain() only saves that call.

-- Tells whether a time is early enough to add delays to it; null for null.
create or replace function rdq._is_usable_time(at timestamptz) returns boolean
language sql immutable strict parallel safe
return isfinite(at) and at < '10000-01-01 00:00:00+00';

-- Returns the time if it is after the moment, otherwise null. A task stores run_at only if it had to wait for it.
create or replace function rdq._later(at timestamptz, moment timestamptz) returns timestamptz
language sql immutable parallel safe
return case when at > moment then at end;

-- Returns the deadline of a task that was submitted without one.
create or replace function rdq._default_deadline(start_at timestamptz, give_up_after interval) returns timestamptz
language sql stable parallel safe
return least(start_at, '10000-01-01 00:00:00+00') + give_up_after;

-- Returns a content type in the form in which rdq.task stores it: null for text, and an empty string for JSON.
create or replace function rdq._stored_type(content_type text) returns text
language sql immutable parallel safe
return case content_type collate "C"
  when 'text/plain; charset=utf-8' then null
  when 'application/json' then ''
  else content_type
end;

-- Returns the content type that _stored_type() has shortened.
create or replace function rdq._content_type(stored text) returns text
language sql immutable parallel safe
return case when stored is null then 'text/plain; charset=utf-8' when stored collate "C" = '' then 'application/json' else stored end;

-- Returns a task as it was submitted, which is not stored yet.
create or replace function rdq._new_submission(
  id uuid,
  queue text,
  handler text,
  handler_version text default null,
  payload bytea default null,
  content_type text default null,
  headers jsonb default null,
  max_attempts integer default null,
  give_up_at timestamptz default null,
  dedupe_key text default null,
  created_at timestamptz default null,
  run_at timestamptz default null,
  lane text default null,
  seq bigint default null
) returns rdq._submission
language sql immutable
return row(
  id, queue, handler, handler_version, payload, content_type, coalesce(headers, '{}'), max_attempts, give_up_at, dedupe_key,
  created_at, rdq._later(run_at, created_at), lane, seq
)::rdq._submission;

-- Tells whether a task is of the most common kind, for which _check_task() would find nothing wrong. others is the
-- number of further arguments that the caller gave. This saves a fifth of the time of a bulk submit.
create or replace function rdq._is_plain(
  handler text,
  payload bytea,
  content_type text,
  max_payload_bytes integer,
  others integer
) returns boolean
language sql immutable
return others = 0
  and rdq._is_name(handler)
  and octet_length(payload) <= max_payload_bytes
  and coalesce(content_type, 'application/octet-stream') collate "C" in (
    'text/plain; charset=utf-8', 'application/json', 'application/octet-stream'
  );

-- Refuses (RD002, RD006) a task that cannot be stored or could never run.
create or replace function rdq._check_task(task rdq._submission, run_at timestamptz, error jsonb, max_payload_bytes integer)
returns void
language plpgsql
as $$
declare
  problem text[];
begin
  perform rdq._check_name('handler', task.handler);
  if octet_length(task.payload) > max_payload_bytes then
    raise sqlstate 'RD006' using
      message = format('the payload has %s bytes; queue "%s" accepts at most %s', octet_length(task.payload), task.queue, max_payload_bytes),
      hint = 'Store the data elsewhere and submit a reference to it, or raise max_payload_bytes with rdq.alter_queue.';
  end if;
  problem := case
    when task.payload is null then
      array['payload is null', 'Give the data that the handler needs. An empty payload is ''''.']
    when task.max_attempts not between 1 and 10000 then
      array[format('max_attempts is %s', task.max_attempts), 'Give 1 to 10000, or null for the queue''s setting.']
    when octet_length(task.dedupe_key) not between 1 and 65536 then
      array[format('dedupe_key has %s bytes', octet_length(task.dedupe_key)), 'Give 1 to 65536 bytes, or null.']
    when length(task.handler_version) > 240 then
      array['handler_version is longer than 240 characters', 'Give a short version, such as a release or a commit.']
    when length(task.content_type) not between 1 and 240 or task.content_type !~ '^[!-~ ]+$' then
      array['content_type is not valid', 'Give a media type of at most 240 characters, such as application/json.']
    when not rdq._is_usable_time(run_at) or not rdq._is_usable_time(task.give_up_at) then
      array['run_at or give_up_at is out of bounds', 'Give a time before the year 10000, or null.']
    -- A failed call dies of its deadline instead. A guard's delay counts from the failure, and a refusal would lose it.
    when run_at > task.give_up_at and error is null then
      array[format('run_at (%s) is later than give_up_at (%s)', run_at, task.give_up_at),
        'The task could never run. Correct one of the two.']
  end;
  if problem is not null then
    raise sqlstate 'RD002' using message = problem[1], hint = problem[2];
  end if;
  perform rdq._check_headers(task.headers);
  if task.lane is not null then
    perform rdq._check_lane(task.lane);
  end if;
  if error is not null then
    perform rdq._check_failure('error', error);
    perform rdq._failed_at(error, clock_timestamp());
  end if;
end
$$;

-- Refuses (RD002) invalid headers.
create or replace function rdq._check_headers(headers jsonb) returns void
language plpgsql immutable
as $$
begin
  if pg_column_size(headers) > 65536 then
    raise sqlstate 'RD002' using message = 'headers are larger than 16 KiB', hint = 'Move the data into the payload.';
  end if;
  if jsonb_typeof(headers) <> 'object' or jsonb_path_exists(headers, 'strict $.* ? (@.type() != "string")') then
    raise sqlstate 'RD002' using
      message = 'headers is not a flat object of strings',
      hint = 'Give an object such as {"traceparent": "00-..."}.';
  end if;
  if octet_length(headers::text) > 16384 then
    raise sqlstate 'RD002' using message = 'headers are larger than 16 KiB', hint = 'Move the data into the payload.';
  end if;
  if jsonb_path_exists(headers, '$.keyvalue() ? (@.key starts with "rdq.")') then
    raise sqlstate 'RD002' using
      message = 'headers has a key that begins with "rdq."',
      hint = 'These keys are reserved. Choose another name.';
  end if;
end
$$;
