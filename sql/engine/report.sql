-- Report: a worker says how its attempts ended (ack or nack). At most one report counts for each attempt.
--
-- A report deletes the task's row in rdq.lease. In the same transaction, conclude.sql records the attempt, and retries
-- a failed task or makes it a dead letter. complete(), fail() and report() all go through _apply_reports(). So does
-- exchange(), which reports and claims in one call.
--
--   claim token  a fencing token. It decides, and not the clock: a report counts even after the lease has expired, as
--                long as no reclaim or cancel has deleted that lease.
--   stale, late  a report that finds no lease with its token. It does not change the task, and raises no error.
--   release      giving a task back without a result, as at a shutdown
--   lane         a group of tasks with its own limits, as for a tenant
--   kept slot    a handler that runs on after its attempt, as after a timeout or a cancel, still counts for limits of
--                concurrency. A later report with its token is stale, but frees that slot.
--
-- Locks. Leases are locked in the order of their task ids, until the caller commits. If it dies before that, they are
-- still there, and expire unless the report is repeated. A repeat of a committed report is stale, and so harmless.
--
-- If another transaction is ending the lease, the report waits, because only then is it known whether it is stale.
-- After five seconds it fails with 55P03 (lock_not_available) and records nothing, so that it can be repeated.
-- Otherwise an operator who cancels a task and leaves the transaction open could block all reports of a runner.
-- A worker that claims on the same connection cannot afford even that wait, and reports through rdq.unless_locked.

create or replace function rdq.complete(task_id uuid, claim_token uuid) returns boolean
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
begin
  -- _apply_reports() returns a result for a success only if it is stale.
  if rdq._apply_reports(array[task_id], array[claim_token], failures => null) is null then
    -- Always true. On Citus, it also makes the report commit atomically with the caller's writes on other nodes.
    return rdq._commit_together();
  end if;
  return false;
end
$$;

comment on function rdq.complete(uuid, uuid) is
'Reports that an attempt succeeded. Returns false if the report is stale: the caller had lost the claim, and
nothing changed. Errors: RD002, RD007, 55P03.';

create or replace function rdq.fail(
  task_id uuid,
  claim_token uuid,
  error_type text,
  message text default null,
  stack text default null,
  detail jsonb default null,
  error_class text default null,
  retry_after interval default null
) returns table (status text, next_attempt_at timestamptz, dead_reason text, stale boolean)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
declare
  -- The texts are cut to their limits here, because jsonb refuses the longest strings that a text can hold.
  failure constant jsonb := jsonb_strip_nulls(jsonb_build_object(
    'type', rdq._clip_type(error_type),
    'message', rdq._clip_message(message),
    'stack', rdq._clip_stack(stack),
    'class', error_class,
    'retry_after', extract(epoch from retry_after)
  )) || case when detail is null then '{}' else jsonb_build_object('detail', rdq._clip_detail(detail)) end;
begin
  perform rdq._check_class('error_class', error_class);
  return query
  select r.status, r.next_attempt_at, r.dead_reason, r.stale
  from rdq.report(array[task_id], array[claim_token], array[failure]) r;
end
$$;

comment on function rdq.fail(uuid, uuid, text, text, text, jsonb, text, interval) is
'Reports that an attempt failed, and returns what happens to the task next.

- `error_class`: `TRANSIENT`, `PERMANENT` or `AMBIGUOUS`; by default the queue''s `error_rules` decide
- `retry_after`: wait at least this long before the next attempt. At most one day counts, or the queue''s
  `backoff_cap` if that is longer. The queue''s jitter adds up to five minutes. If `error_type` is `http.403`,
  `http.429` or `http.503`, the whole lane of the task waits.
- `message`, `stack` and `detail` are cut at 4, 64 and 16 KiB. A `detail` that is nested more than 64 deep is kept as
  text.
- The key `rdq_cause` of `detail` names the cause, as `cause` does in `rdq.report`.

`stale` is true if the caller had lost the claim; nothing changed then. `DEAD` without a `dead_reason` says that
recovery had sent a dead letter, which is now as it was. That is no new death.

Errors: RD002, RD007, 55P03.';

create or replace function rdq.report(task_ids uuid[], claim_tokens uuid[], failures jsonb[])
returns table (
  task_id uuid,
  status text,
  next_attempt_at timestamptz,
  dead_reason text,
  stale boolean,
  error_class text
)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
declare
  results rdq._report_result[];
begin
  perform rdq._check_claims(task_ids, claim_tokens);
  results := rdq._apply_reports(task_ids, claim_tokens, coalesce(failures, '{}'));
  -- results is null if all have succeeded, and unnest() then fills its columns with nulls.
  return query
  select
    result.given_id, case when results is null then 'SUCCEEDED' else result.status end, result.next_attempt_at,
    result.dead_reason, result.stale is true, result.error_class
  from unnest(task_ids, results) result (given_id);
end
$$;

comment on function rdq.report(uuid[], uuid[], jsonb[]) is
'Reports the results of many attempts in one call. It answers in the same order. A null failure is a success. Any
other is an object `{"type", "message", "stack", "detail", "class", "retry_after"}`; `retry_after` is in seconds, an
interval or a date. `cause` names the cause, in up to 255 bytes: it replaces message and stack in the fingerprint, and
is stored as the key `rdq_cause` of the detail. To send a failure only once, give the number `n` where the earlier
`failures[n]` repeats. Two more keys may be true:

- `hold_lane`: the whole lane of the task waits for `retry_after`
- `still_running`: the handler could not be stopped, as after a timeout. It counts for limits and strict order until
  you report or release the claim once more, or the lease ends.

To send a stack only once, give the array `[n, failure]`. This failure has no `stack`. It gets that of the earlier
object `failures[n]`, in which its own `message` replaces each occurrence of that one''s. Such a stack may have 60 KiB
with either message, and all of them together 16 MiB.

Without a `class`, `chains` may give the facts that decide it. It has an array for each error that came together, with
the error and its causes, outermost first, each as `{"type", "class", "status", "unsent"}`. Beside an HTTP `status`,
give the answer''s `headers`, as an object of texts, and its `body`. rdq reads from them how long to wait, with or
without a `class`, and keeps them as the `detail`, unless you give one. `unsent` says that no connection was made. That
is `TRANSIENT`, but it ends a task that runs once, whose handler may have called something else first. The queue''s
`error_rules` can give it another class, unless the chain also has `before_rules`.

`hints` is an array of what the exceptions of libraries carry, each as `{"status", "headers"}` or `{"codes"}`. They
change no class and are not stored. They decide how long to wait, and whether recovery takes the failure for an outage.

`raised` tells whether a service was busy. It has an array for each error that came together, with the error and its
explicit causes, outermost first, each as `{"status", "reply", "codes", "busy"}`: an HTTP status, an SMTP reply, codes
such as a SQLSTATE, and true or false if the worker knows best. If each error is busy and nobody has named a class, an
`AMBIGUOUS` failure gets the key `rdq_busy` in its detail. It then counts only towards `max_attempts`, unless
`ambiguous_attempts` is below 5.

In the result, `stale` is true if the caller had lost the claim: nothing changed, and `status` is the task''s
current state. `error_class` is the class that the failure was given, by the worker or by the queue''s rules.

Errors: RD002, RD007, 55P03.';

create or replace function rdq.release(
  task_ids uuid[],
  claim_tokens uuid[],
  reason text default null,
  delay interval default '0',
  has_begun boolean default false
) returns setof uuid
language sql security definer
set search_path = pg_catalog, pg_temp
as $$
  select h.task_id from rdq.hand_back(task_ids, claim_tokens, reason, delay, has_begun) h
$$;

comment on function rdq.release(uuid[], uuid[], text, interval, boolean) is
'Releases claimed tasks without a result. Call it, for example, if the worker stops or has no such handler. Returns the
ids of the tasks that the caller still held.

The history shows the attempt as `RELEASED`. It does not use up the budget, unless the task was released more than
`max_releases` times since the last redrive or progress. The task is due again after `delay`, which is at most one day;
beyond `max_releases`, it waits at least as long as after a failure. Without a delay, a task from `rdq.claim_ahead`
returns to its place in the queue.

Set `has_begun` if the handler had started, as when a shutdown interrupts it. A task that runs once then becomes an
`AMBIGUOUS` dead letter. For any other task it changes nothing.

Errors: RD002, RD007, 55P03.';

create or replace function rdq.hand_back(
  task_ids uuid[],
  claim_tokens uuid[],
  reason text default null,
  delay interval default '0',
  has_begun boolean default false
) returns table (task_id uuid, next_attempt_at timestamptz, dead_reason text)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
set enable_nestloop = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  release constant jsonb := jsonb_build_object('message', rdq._clip_message(reason), 'has_begun', has_begun);
  leases rdq.lease[];
  endings rdq._ending[];
begin
  perform rdq._require_anywhere('worker');
  perform rdq._check_claims(task_ids, claim_tokens);

  -- 1. Delete the leases whose tokens are right.
  leases := rdq._take_leases(task_ids, claim_tokens);

  -- 2. Record the releases, and make each task due again or dead.
  select array_agg(rdq._end_of(
    lease, 'RELEASED',
    finished_at => moment,
    not_before => moment + rdq._capped_retry_after(coalesce(delay, '0'), backoff_cap => '0')  -- At most one day.
  ))
  into endings
  from unnest(leases) lease;
  return query
  select lease.task_id, concluded.next_attempt_at, concluded.dead_reason
  from unnest(leases) with ordinality lease
  left join rdq._conclude(endings, array[release]) concluded on concluded.task_id = lease.task_id
  order by lease.ordinality;

  -- 3. With a delay, a worker says that it cannot run the task, as when it lacks the handler. That counts towards
  -- slowing it (streak.sql). Without one, a prefetched task returns to its old place in the queue (place.sql).
  if delay > '0' then
    perform rdq._count_failures(leases);
  else
    perform rdq._return_to_places(leases, due_by => clock_timestamp());
  end if;

  -- 4. Note the stale releases in the history, and free the slots that were kept for their handlers.
  if cardinality(leases) < cardinality(task_ids) then
    perform
      rdq._note_late(array_agg(given.task_id), array_agg(given.claim_token), outcomes => array_agg('RELEASED'::text)),
      rdq._free_slots(array_agg(given.claim_token))
    from unnest(task_ids, claim_tokens) as given (task_id, claim_token)
    left join unnest(leases) lease on lease.task_id = given.task_id and lease.claim_token = given.claim_token
    where lease.task_id is null;
  end if;
end
$$;

comment on function rdq.hand_back(uuid[], uuid[], text, interval, boolean) is
'Does an `rdq.release`, and says what has become of each task. Only those that the caller still held have a row. It has
a `dead_reason` if the release has spent its budget, if its deadline comes before its next attempt, or if it runs once
and had begun.

Errors: RD002, RD007, 55P03.';

create or replace function rdq.unless_locked(task_ids uuid[], claim_tokens uuid[]) returns uuid[]
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  if task_ids <> '{}' then
    perform rdq._require_anywhere('worker');
    -- Reads lease_pkey in the order of the ids; "is true" keeps the check of the tokens from becoming a join. A key
    -- share conflicts with a delete, but not with the worker's own heartbeat. Nobody has locked a row whose xmax is 0,
    -- so the usual call writes nothing.
    perform
    from rdq.lease
    where lease.task_id = any (task_ids) and lease.xmax <> '0'
      and ((lease.task_id, lease.claim_token) in (
        select given.task_id, given.claim_token from unnest(task_ids, claim_tokens) as given (task_id, claim_token)
      )) is true
    for key share nowait;
  end if;
  return task_ids;
end
$$;

comment on function rdq.unless_locked(uuid[], uuid[]) is
'Returns `task_ids`, but fails at once if one of these claims is being ended. An uncommitted cancel in another
transaction does that. Give it as the `task_ids` of `rdq.exchange`, `rdq.report` or `rdq.release`, which would wait five
seconds for that transaction, and so hold up the claims of your connection.

Errors: RD007, 55P03.';

-- Records how attempts ended, for complete(), report() and exchange(). Returns a result for each, in their order; or
-- null if there are no failures, and no report was stale.
create or replace function rdq._apply_reports(task_ids uuid[], claim_tokens uuid[], failures jsonb[])
returns rdq._report_result[]
language plpgsql
set enable_nestloop = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  leases rdq.lease[];
  -- task_ids, with a null in place of each stale report.
  held_ids uuid[] := task_ids;
  -- For each report, the index of its failure in failures; null for a success. Many reports may share one failure, and
  -- an index is cheaper to pass on than a stack.
  failure_nos integer[];
  succeeded rdq.lease[];
  failed rdq.lease[];
  endings rdq._ending[];
  still_running rdq.lease[];
  -- The failures that may ask a whole lane to wait, as an HTTP 429 with Retry-After does, and their leases.
  throttled rdq.lease[];
  throttling_failures jsonb[];
begin
  -- 1. Check the caller and the failures. A worker of any queue may report, because the token proves its claim.
  if not rdq._is_owner() then
    perform rdq._require_anywhere('worker');
  end if;
  if failures is not null then
    failures := rdq._resolve_stacks(rdq._checked_failures(failures, cardinality(task_ids)), are_submitted => false);
  end if;

  -- 2. Delete the leases whose tokens are right, by lease_pkey. This is the fence: any other report is stale.
  -- _take_leases() also tells claims that the lanes of these tasks have room again.
  leases := rdq._take_leases(task_ids, claim_tokens);
  if cardinality(leases) = cardinality(task_ids) and cardinality(leases) = cardinality(claim_tokens) then
    -- Each report has found its lease, so the arrays need no check. The usual call has no failure, and ends here.
    if failures is null then
      perform rdq._record_successes(leases, finished_at => moment);
      return null;
    end if;
  else
    perform rdq._check_claims(task_ids, claim_tokens);
    held_ids := rdq._held_ids(task_ids, claim_tokens, leases);
  end if;

  -- 3. Group the leases by what was reported. A group without members is null.
  failure_nos := rdq._failure_numbers(failures, are_submitted => false);
  select
    array_agg(lease::rdq.lease) filter (where given.failure_no is null) as succeeded,
    array_agg(lease::rdq.lease) filter (where given.failure_no is not null) as failed,
    array_agg(rdq._end_of(
      lease, 'FAILED',
      finished_at => moment,
      failure_no => given.failure_no,
      not_before => case
        when reported.may_ask_to_wait
          then rdq._asked_until(rdq._task_policy(lease.task_id), reported.failure, lease.give_up_at, moment)
      end
    )) filter (where given.failure_no is not null) as endings,
    array_agg(lease::rdq.lease) filter (where rdq._is_still_running(reported.failure)) as still_running,
    array_agg(lease::rdq.lease) filter (where lease.lane_id is not null and reported.may_ask_to_wait) as throttled,
    array_agg(reported.failure) filter (where lease.lane_id is not null and reported.may_ask_to_wait)
  into succeeded, failed, endings, still_running, throttled, throttling_failures
  from unnest(held_ids, failure_nos) as given (task_id, failure_no)
  join unnest(leases) lease on lease.task_id = given.task_id
  cross join lateral (
    select failures[given.failure_no] as failure, rdq._may_wait(failures[given.failure_no]) as may_ask_to_wait
  ) reported;

  -- 4. Record the successes.
  if succeeded is not null then
    perform rdq._record_successes(succeeded, finished_at => moment);
  end if;

  -- 5. Note the stale reports in the history, and free the slots that were kept for their handlers.
  if cardinality(leases) < cardinality(task_ids) then
    perform
      rdq._note_late(
        array_agg(given.task_id), array_agg(given.claim_token),
        outcomes => array_agg(case when given.failure_no is null then 'SUCCEEDED' else 'FAILED' end)
      ),
      rdq._free_slots(array_agg(given.claim_token) filter (where not rdq._is_still_running(failures[given.failure_no])))
    from unnest(task_ids, claim_tokens, failure_nos, held_ids) as given (task_id, claim_token, failure_no, held_id)
    where given.held_id is null;
  end if;

  -- 6. Apply the failures to flow control: keep slots, let lanes wait, and slow a worker that keeps failing.
  if still_running is not null then
    perform rdq._keep_slots(still_running);
  end if;
  if throttled is not null then
    perform rdq._hold_lanes(throttled, throttling_failures);
  end if;
  if failed is not null then
    perform rdq._count_failures(failed);
  end if;

  -- 7. Let _conclude() retry each failed task or make it a dead letter, and return a result for every report.
  return array(
    -- The fields are task_id, status, next_attempt_at, dead_reason, stale and error_class.
    select row(
      given.task_id,
      case
        when report.is_stale then rdq._status_for_worker(given.task_id)
        else coalesce(concluded.status, 'SUCCEEDED')
      end,
      concluded.next_attempt_at, concluded.dead_reason, report.is_stale, concluded.error_class
    )::rdq._report_result
    from unnest(task_ids, failure_nos, held_ids) with ordinality as given (task_id, failure_no, held_id)
    left join rdq._conclude(endings, failures) concluded on concluded.task_id = given.held_id
    cross join lateral (
      -- _conclude() has no row for a task that somebody has deleted by hand, so that report is stale too.
      select given.held_id is null or (given.failure_no is not null and concluded.status is null) as is_stale
    ) report
    order by given.ordinality
  );
end
$$;

-- Returns task_ids with a null in place of each stale claim: one that has none of the leases, or is given twice.
create or replace function rdq._held_ids(task_ids uuid[], claim_tokens uuid[], leases rdq.lease[]) returns uuid[]
language plpgsql stable
-- Runs with the settings of _apply_reports() and snooze_many().
as $$
begin
  return array(
    select case when row_number() over same_claim = 1 then lease.task_id end
    from unnest(task_ids, claim_tokens) with ordinality as given (task_id, claim_token)
    left join unnest(leases) lease on lease.task_id = given.task_id and lease.claim_token = given.claim_token
    window same_claim as (partition by given.task_id, given.claim_token order by given.ordinality)
    order by given.ordinality
  );
end
$$;

-- Returns the failures of a report as an array whose indexes start at 1. It may return null if all are successes.
-- Refuses (RD002) an array that has not one element for each of the tasks.
create or replace function rdq._checked_failures(failures jsonb[], tasks integer) returns jsonb[]
language plpgsql
as $$
declare
  max_uncut_bytes constant integer := 256 * 1024;
begin
  if cardinality(failures) <> tasks then
    raise sqlstate 'RD002' using
      message = format('failures has %s elements, task_ids %s', cardinality(failures), tasks),
      hint = 'Give one failure for each task, null for a success.';
  end if;
  -- The later steps copy the array, so cut the texts of a large one now. Building it anew also renumbers it.
  if pg_column_size(failures) > max_uncut_bytes or array_dims(failures) <> format('[1:%s]', tasks) then
    return array(select rdq._clip_failure(f.failure) from unnest(failures) f (failure));
  end if;
  -- A success is a null of SQL or of JSON, so this test is true only if some element is a failure.
  return case when 'null' <> any (failures) then failures end;
end
$$;

-- Refuses (RD002) arrays of task ids and claim tokens that do not form pairs.
create or replace function rdq._check_claims(task_ids uuid[], claim_tokens uuid[]) returns void
language plpgsql immutable
as $$
begin
  if task_ids is null or claim_tokens is null or cardinality(task_ids) <> cardinality(claim_tokens) then
    raise sqlstate 'RD002' using
      message = format('task_ids has %s elements, claim_tokens %s',
        coalesce(cardinality(task_ids)::text, 'no'), coalesce(cardinality(claim_tokens)::text, 'no')),
      hint = 'Give each task with the token that rdq.claim returned for it.';
  end if;
  if array_position(task_ids, null) is not null or array_position(claim_tokens, null) is not null then
    raise sqlstate 'RD002' using
      message = format('element %s of task_ids or claim_tokens is null',
        least(array_position(task_ids, null), array_position(claim_tokens, null))),
      hint = 'Give each task with the token that rdq.claim returned for it.';
  end if;
end
$$;

-- Notes stale reports on the attempts that a reclaim or a cancel has recorded in their place. Such a report means that
-- the work was probably done twice. Only the first one for an attempt is kept.
create or replace function rdq._note_late(task_ids uuid[], claim_tokens uuid[], outcomes text[]) returns void
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- Reads attempt_pkey. Locks in the order of the task ids, as a report does with leases.
  with late as materialized (
    select ended.ctid, given.outcome
    from (
      select g.* from unnest(task_ids, claim_tokens, outcomes) as g (task_id, claim_token, outcome) order by g.task_id
    ) given
    cross join lateral (
      select a.ctid
      from rdq.attempt a
      where a.task_id = given.task_id and a.claim_token = given.claim_token and a.late_at is null
      order by a.attempt_no desc
      limit 1
      -- If the attempt is locked, it is being purged.
      for update skip locked
    ) ended
  )
  update rdq.attempt
  set late_outcome = late.outcome, late_at = clock_timestamp()
  from late
  where attempt.ctid = late.ctid;
  -- This may repeat a report that has committed here, but whose wait for a synchronous standby was cancelled. The
  -- worker will not send it a third time, so this commit must wait for the standby even if it has changed nothing.
  perform rdq._await_standby();
end
$$;
