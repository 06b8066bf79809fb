-- History: every attempt is a row, which is kept as long as its task.
--
-- Attempt numbers and budgets are counted from these rows (spending.sql).

create or replace function rdq.history(task_id uuid, max_rows integer default null, before integer default null)
returns table (
  attempt_no integer,
  life integer,
  outcome text,
  error_class text,
  error_type text,
  message text,
  stack text,
  detail jsonb,
  runner text,
  code_version text,
  started_at timestamptz,
  finished_at timestamptz,
  late_outcome text,
  late_at timestamptz
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  last_no constant bigint := least(
    before::bigint - 1, (select max(a.attempt_no) from rdq.attempt a where a.task_id = history.task_id)
  );
  queue constant text := (rdq._task(task_id, 'viewer')).queue;
  is_whole constant boolean := rdq._sees_whole_payloads(queue);
  is_inspector constant boolean := is_whole or rdq._permitted(queue, rdq._queue_patterns('inspector'));
begin
  perform rdq._check_count('max_rows', coalesce(max_rows, 1));
  return query
  select
    a.attempt_no, a.life, a.outcome, a.error_class, a.error_type, s.message, s.stack,
    rdq._tagged_detail(s.detail, a.extra), a.runner, a.code_version, a.started_at, a.finished_at,
    a.late_outcome, a.late_at
  from rdq.attempt a
  cross join lateral rdq._shown_attempt(a, is_whole, is_inspector) s
  -- Attempt numbers have no gaps.
  where a.task_id = history.task_id and a.attempt_no between coalesce(last_no - max_rows + 1, 0) and last_no
  order by a.attempt_no;
end
$$;

comment on function rdq.history(uuid, integer, integer) is
'Returns every attempt of a task, oldest first. `life` is how often the task had been redriven before the attempt.
`started_at` is null for a failure that the producer submitted with the task. `late_outcome` is what a worker
reported after it had lost its claim. A failed attempt that recovery has added has the key `rdq_recovery` in its
`detail`: `probe` or `run`. It uses up no budget. The key `rdq_busy` marks a failure in which a service was busy, and
`rdq_progress` an attempt whose new checkpoint has restarted the counts. `rdq_begun` marks a release, a failure to
connect, a callback''s 503 or a busy failure before which a part of the work may have been done. `rdq_refused` marks a mail that
its server has refused. `rdq_redacted` marks an error of which
you see only a part, because you may not read the whole payload.

To read a long history in pages: `before` leaves out the attempt with this number and all later ones, and `max_rows`
keeps only the last of the others. Errors: RD002, RD003.';

-- Returns a task as it was submitted. Refuses (RD003) one that does not exist.
create or replace function rdq._task(task_id uuid) returns rdq.task
language plpgsql stable
as $$
declare
  found_task rdq.task;
begin
  select t.* into found_task from rdq.task t where t.id = _task.task_id;
  if not found then
    perform rdq._refuse_unknown_task(task_id);
  end if;
  found_task.content_type := rdq._content_type(found_task.content_type);
  found_task.headers := coalesce(found_task.headers, '{}');
  return found_task;
end
$$;

-- Returns a task as it was submitted, if the caller has the capability in its queue.
create or replace function rdq._task(task_id uuid, capability text) returns rdq.task
language plpgsql stable
as $$
declare
  found_task constant rdq.task := rdq._task(task_id);
begin
  perform rdq._require_for_task(capability, found_task.queue, task_id);
  return found_task;
end
$$;

-- Refuses a caller that lacks the capability in the queue of a task; null is no such task. A caller that may see
-- the queue is told that it may not act there (RD007), and any other that the task does not exist (RD003).
create or replace function rdq._require_for_task(capability text, queue text, task_id uuid) returns void
language plpgsql stable
as $$
begin
  if queue is null or not rdq._permitted(queue, rdq._queue_patterns(capability)) then
    if queue is null or not rdq._permitted(queue, rdq._queue_patterns('viewer')) then
      perform rdq._refuse_unknown_task(task_id);
    end if;
    perform rdq._require(capability, queue);
  end if;
end
$$;

-- Refuses (RD003) a task that does not exist. The error is the same if the caller may not see the task.
create or replace function rdq._refuse_unknown_task(task_id uuid) returns void
language plpgsql
as $$
begin
  raise sqlstate 'RD003' using
    message = format('task %s does not exist', coalesce(task_id::text, 'null')),
    hint = 'It was never submitted here, it was purged (see rdq.audit_log), or it is in a queue that you may not see.';
end
$$;

-- Returns the state of a task, which follows from the table that holds its ticket; null if the task does not exist.
create or replace function rdq._status(task_id uuid) returns text
language plpgsql volatile
-- Volatile, so that it sees what the calling statement itself has changed.
as $$
begin
  return case
    when exists (select from rdq.due d where d.task_id = _status.task_id) then 'PENDING'
    when exists (select from rdq.lease l where l.task_id = _status.task_id) then 'IN_FLIGHT'
    when exists (select from rdq._all_dead d where d.task_id = _status.task_id) then 'DEAD'
    when exists (select from rdq.task t where t.id = _status.task_id) then 'SUCCEEDED'
  end;
end
$$;

-- Returns the state of a task; null if it does not exist, or is in a queue in which the caller may not work.
create or replace function rdq._status_for_worker(task_id uuid) returns text
language sql volatile
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
return (
  select rdq._status(t.id)
  from rdq.task t
  where t.id = _status_for_worker.task_id and rdq._permitted(t.queue, rdq._queue_patterns('worker'))
);

-- Returns the last attempt of a task, if that is a snooze of this life.
create or replace function rdq._final_snooze(task_id uuid, life integer) returns setof rdq.attempt
language sql stable
-- Inlined. Reads one entry of attempt_pkey.
as $$
  select a.*
  from (select a.* from rdq.attempt a where a.task_id = _final_snooze.task_id order by a.attempt_no desc limit 1) a
  where a.life = _final_snooze.life and rdq._is_snooze(a.outcome, a.error_type)
$$;

-- Returns when a handler, or any, last succeeded in a lane or without one, between two times. is_unknown says that
-- there were more than `most` attempts to read.
create or replace function rdq._last_success(
  queue text, lane_id uuid, handler text, since timestamptz, until timestamptz, started_by timestamptz,
  most integer default 2000, out at timestamptz, out is_unknown boolean
)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- Reads attempt_by_lane or attempt_by_success backwards, up to the first success that counts.
  select case when a.place <= most then a.finished_at end, a.place > most into at, is_unknown
  from (
    select a.*, row_number() over (rows current row) as place
    from (
      (
        select a.task_id, a.outcome, a.lane_id, a.started_at, a.finished_at from rdq.attempt a
        where a.lane_id = _last_success.lane_id and a.finished_at between since and until
        order by a.finished_at desc
      ) union all (
        select a.task_id, a.outcome, a.lane_id, a.started_at, a.finished_at from rdq.attempt a
        where _last_success.lane_id is null and a.queue = _last_success.queue collate "C"
          and a.outcome = 'SUCCEEDED' and a.finished_at between since and until
        order by a.finished_at desc
      )
    ) a
  ) a
  where a.place > most or a.outcome = 'SUCCEEDED' and a.lane_id is not distinct from _last_success.lane_id
    and a.started_at <= started_by
    and (handler is null or handler collate "C" = (select t.handler from rdq.task t where t.id = a.task_id))
  limit 1;
  is_unknown := is_unknown is true;
end
$$;

-- Returns the saved values of a task. One that is older than the task is left from an earlier task with the same id,
-- which somebody has deleted by hand.
create or replace function rdq._saved_values(task_id uuid) returns setof rdq.saved_value
language sql stable
-- Inlined. Reads saved_value_pkey, and task_pkey only for a task that has a value.
as $$
  select s.*
  from rdq.saved_value s
  where s.task_id = _saved_values.task_id and (select s.saved_at >= t.created_at from rdq.task t where t.id = s.task_id)
$$;

-- Returns the saved_at to store for a value, so that _saved_values() finds it even if the clock has been set back.
create or replace function rdq._saved_at(task_id uuid, moment timestamptz) returns timestamptz
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  return greatest(moment, (select t.created_at from rdq.task t where t.id = task_id));
end
$$;

-- Tells whether a task has a checkpoint.
create or replace function rdq._has_checkpoint(task_id uuid) returns boolean
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return exists (select from rdq._saved_values(_has_checkpoint.task_id) s where s.kind = 'checkpoint');
end
$$;
