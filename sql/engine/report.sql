-- Report: a worker says how its attempts ended.
--
-- The claim token decides, not the clock: a report counts until somebody else takes the lease. A report that comes
-- later is stale. It does not change the task and raises no error, and is noted on the attempt that was recorded instead.
-- If a slot was kept for its handler, it frees that.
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
  if rdq._report(array[task_id], array[claim_token], null) is null then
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
  -- Cuts first, because a string in jsonb cannot be as long as a text.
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
  `backoff_cap` if that is longer. The queue''s jitter adds up to five minutes. If `error_type` is `http.403`, `http.429` or
  `http.503`, the whole lane of the task waits.
- `message`, `stack` and `detail` are cut at 4, 64 and 16 KiB. A `detail` that is nested more than 64 deep is kept as
  text.
- The key `rdq_cause` of `detail` names the cause, as `cause` does in `rdq.report`.

`stale` is true if the caller had lost the claim; nothing changed then. `DEAD` without a `dead_reason` says that recovery had sent a
dead letter, which is now as it was. That is no new death.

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
  answers rdq._answer[];
begin
  perform rdq._check_claims(task_ids, claim_tokens);
  answers := rdq._report(task_ids, claim_tokens, coalesce(failures, '{}'));
  return query
  select a.id, case when answers is null then 'SUCCEEDED' else a.status end, a.next_attempt_at, a.dead_reason, a.stale is true, a.error_class
  from unnest(task_ids, answers) a (id);
end
$$;

comment on function rdq.report(uuid[], uuid[], jsonb[]) is
'Reports how many attempts ended, in one round trip. It answers in the same order. A null failure is a success. Any other
is an object `{"type", "message", "stack", "detail", "class", "retry_after"}`; `retry_after` is in seconds or an
interval. `cause` names the cause, in up to 255 bytes: it replaces message and stack in the fingerprint, and is stored
as the key `rdq_cause` of the detail. To send a failure only once, give the number `n` where the earlier `failures[n]`
repeats. Two more keys may be true:

- `hold_lane`: the whole lane of the task waits for `retry_after`
- `still_running`: the handler could not be stopped, as after a timeout. It counts for limits and strict order until
  you report or release the claim once more, or the lease ends.

To send a stack only once, give the array `[n, failure]`. This failure has no `stack`. It gets that of the earlier object
`failures[n]`, in which its own `message` replaces each occurrence of that one''s. Such a stack may have 60 KiB with either
message, and all of them together 16 MiB.

Without a `class`, `chains` may give the facts that decide it. It has an array for each error that came together, with the
error and its causes, outermost first, each as `{"type", "class", "status", "unsent"}`. Beside an HTTP `status`, give the
answer''s `headers`, as an object of texts, and its `body`. rdq reads from them how long to wait, with or without a `class`, and
keeps them as the `detail`, unless you give one.

`hints` is an array of what the exceptions of libraries carry, each as `{"status", "headers"}` or `{"codes"}`. They change no
class and are not stored. They decide how long to wait, and whether recovery takes the failure for an outage.

In the result, `stale` is true if the caller had lost the claim: nothing changed, and `status` is the task''s
current state. `error_class` is the class that the failure was given, by the worker or by the queue''s rules.

Errors: RD002, RD007, 55P03.';

create or replace function rdq.release(
  task_ids uuid[],
  claim_tokens uuid[],
  reason text default null,
  delay interval default '0'
) returns setof uuid
language sql security definer
set search_path = pg_catalog, pg_temp
as $$
  select h.task_id from rdq.hand_back(task_ids, claim_tokens, reason, delay) h
$$;

comment on function rdq.release(uuid[], uuid[], text, interval) is
'Releases claimed tasks without a result. Call it, for example, if the worker stops or has no such handler. Returns the
ids of the tasks that the caller still held.

The history shows the attempt as `RELEASED`. It does not use up the budget, unless the task was released more than
`max_releases` times since the last redrive. The task is due again after `delay`, which is at most one day;
beyond `max_releases`, it waits at least as long as after a failure. Without a delay, a task from `rdq.claim_ahead`
returns to its place in the queue.

Errors: RD002, RD007, 55P03.';

create or replace function rdq.hand_back(
  task_ids uuid[],
  claim_tokens uuid[],
  reason text default null,
  delay interval default '0'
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
  leases rdq.lease[];
begin
  perform rdq._require_anywhere('worker');
  perform rdq._check_claims(task_ids, claim_tokens);
  leases := rdq._take_leases(task_ids, claim_tokens);
  return query
  select l.task_id, c.next_attempt_at, c.dead_reason
  from unnest(leases) with ordinality l
  left join rdq._conclude(
    (
      select array_agg(rdq._end_of(e, 'RELEASED', moment, not_before => moment + rdq._capped_retry_after(coalesce(delay, '0'), '0')))
      from unnest(leases) e
    ),
    array[jsonb_build_object('message', rdq._clip_message(reason))]
  ) c on c.task_id = l.task_id
  order by l.ordinality;
  -- With a delay, a worker says that it cannot run the task, as when it lacks the handler.
  if delay > '0' then
    perform rdq._count_failures(leases);
  else
    perform rdq._return_to_places(leases, due_by => clock_timestamp());
  end if;
  if cardinality(leases) < cardinality(task_ids) then
    perform rdq._note_late(array_agg(g.task_id), array_agg(g.claim_token), array_agg('RELEASED'::text)),
      rdq._free_slots(array_agg(g.claim_token))
    from unnest(task_ids, claim_tokens) as g (task_id, claim_token)
    left join unnest(leases) l on l.task_id = g.task_id and l.claim_token = g.claim_token
    where l.task_id is null;
  end if;
end
$$;

comment on function rdq.hand_back(uuid[], uuid[], text, interval) is
'Does an `rdq.release`, and says what has become of each task. Only those that the caller still held have a row. It has
a `dead_reason` if the release has spent its budget, or if its deadline comes before its next attempt.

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
  -- Reads lease_pkey in the order of the ids. A key share conflicts with a delete, but not with the worker's own heartbeat.
  -- Nobody has locked a row whose xmax is 0, so the usual call writes nothing.
  if task_ids <> '{}' then
    perform rdq._require_anywhere('worker');
    perform
    from rdq.lease l
    where l.task_id = any (task_ids) and l.xmax <> '0'
      and ((l.task_id, l.claim_token) in (
        select g.task_id, g.claim_token from unnest(task_ids, claim_tokens) as g (task_id, claim_token)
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

-- Records how attempts ended, for complete(), report() and exchange(). Returns an answer for each, in their order; or null if
-- there are no failures, and no report was stale.
create or replace function rdq._report(task_ids uuid[], claim_tokens uuid[], failures jsonb[]) returns rdq._answer[]
language plpgsql
set enable_nestloop = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  leases rdq.lease[];
  -- For each report, where its failure is in failures. The statements pass these on, and not the stacks.
  numbers integer[];
  valid_ids uuid[] := task_ids;
  succeeded rdq.lease[];
  failed rdq.lease[];
  endings rdq._ending[];
  still_running rdq.lease[];
  with_retry_after rdq.lease[];
  their_failures jsonb[];
begin
  if not rdq._is_owner() then
    perform rdq._require_anywhere('worker');
  end if;
  if failures is not null then
    failures := rdq._resolve_stacks(rdq._checked_failures(failures, cardinality(task_ids)), are_submitted => false);
  end if;

  -- 1. Delete the leases. Where every pair of id and token has found its lease, the pairs need no check.
  leases := rdq._take_leases(task_ids, claim_tokens);
  if (cardinality(leases) = cardinality(task_ids) and cardinality(leases) = cardinality(claim_tokens)) is not true then
    perform rdq._check_claims(task_ids, claim_tokens);
    -- Null for a claim that was lost. If a pair was given twice, the first one counts.
    valid_ids := array(
      select case when row_number() over (partition by g.task_id, g.claim_token order by g.place) = 1 then l.task_id end
      from unnest(task_ids, claim_tokens) with ordinality as g (task_id, claim_token, place)
      left join unnest(leases) l on l.task_id = g.task_id and l.claim_token = g.claim_token
      order by g.place
    );
  elsif failures is null then
    perform rdq._record_successes(leases, moment);
    return null;
  end if;

  -- 2. Tell successes from failures.
  numbers := rdq._failure_numbers(failures, are_submitted => false);
  select
    array_agg(l::rdq.lease) filter (where g.number is null), array_agg(l::rdq.lease) filter (where g.number is not null),
    array_agg(rdq._end_of(l, 'FAILED', moment, g.number, not_before => case
      when rdq._may_wait(failures[g.number]) then rdq._not_before(l.queue, failures[g.number], l.give_up_at, moment)
    end)) filter (where g.number is not null),
    array_agg(l::rdq.lease) filter (where rdq._is_still_running(failures[g.number])),
    array_agg(l::rdq.lease) filter (where l.lane_id is not null and rdq._may_wait(failures[g.number])),
    array_agg(failures[g.number]) filter (where l.lane_id is not null and rdq._may_wait(failures[g.number]))
  into succeeded, failed, endings, still_running, with_retry_after, their_failures
  from unnest(valid_ids, numbers) as g (task_id, number)
  join unnest(leases) l on l.task_id = g.task_id;

  -- 3. Record the successes, the stale reports, and what the failures mean for their lanes and their runner.
  if succeeded is not null then
    perform rdq._record_successes(succeeded, moment);
  end if;
  if cardinality(leases) < cardinality(task_ids) then
    perform
      rdq._note_late(array_agg(g.task_id), array_agg(g.claim_token), array_agg(
        case when g.number is null then 'SUCCEEDED' else 'FAILED' end
      )),
      rdq._free_slots(array_agg(g.claim_token) filter (where not rdq._is_still_running(failures[g.number])))
    from unnest(task_ids, claim_tokens, numbers, valid_ids) as g (task_id, claim_token, number, valid_id)
    where g.valid_id is null;
  end if;
  if still_running is not null then
    perform rdq._keep_slots(still_running);
  end if;
  if with_retry_after is not null then
    perform rdq._hold_lanes(with_retry_after, their_failures);
  end if;
  if failed is not null then
    perform rdq._count_failures(failed);
  end if;

  -- 4. Retry or bury what has failed. A report is stale if its lease was lost, or if somebody has deleted the task by hand.
  return array(
    select row(
      g.task_id,
      coalesce(c.status, case when g.valid_id is not null and g.number is null then 'SUCCEEDED' else rdq._status_for_worker(g.task_id) end),
      c.next_attempt_at, c.dead_reason, g.valid_id is null or g.number is not null and c.status is null, c.error_class
    )::rdq._answer
    from unnest(task_ids, numbers, valid_ids) with ordinality as g (task_id, number, valid_id, place)
    left join rdq._conclude(endings, failures) c on c.task_id = g.valid_id
    order by g.place
  );
end
$$;

-- Returns the failures of a report of so many tasks, counted from 1 and with long texts cut; perhaps null if all attempts
-- have succeeded. Refuses (RD002) another number of them.
create or replace function rdq._checked_failures(failures jsonb[], tasks integer) returns jsonb[]
language plpgsql
as $$
begin
  if cardinality(failures) <> tasks then
    raise sqlstate 'RD002' using
      message = format('failures has %s elements, task_ids %s', cardinality(failures), tasks),
      hint = 'Give one failure for each task, null for a success.';
  end if;
  -- A large array is not copied before its texts are cut.
  if pg_column_size(failures) > 262144 or array_dims(failures) <> format('[1:%s]', tasks) then
    return array(select rdq._clip_failure(f.failure) from unnest(failures) f (failure));
  end if;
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

-- Records late reports on the attempts that were ended without their worker. Such a report means that the work was
-- probably done twice. Only the first late report of an attempt is kept.
create or replace function rdq._note_late(task_ids uuid[], claim_tokens uuid[], outcomes text[]) returns void
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  with late as materialized (
    select a.row, g.outcome
    -- Locks in the order of the ids, like all functions that lock tickets.
    from (
      select g.* from unnest(task_ids, claim_tokens, outcomes) as g (task_id, claim_token, outcome) order by g.task_id
    ) g
    cross join lateral (
      select a.ctid as row
      from rdq.attempt a
      where a.task_id = g.task_id and a.claim_token = g.claim_token and a.late_at is null
      order by a.attempt_no desc
      limit 1
      -- If the attempt is locked, it is being purged.
      for update skip locked
    ) a
  )
  update rdq.attempt a
  set late_outcome = l.outcome, late_at = clock_timestamp()
  from late l
  where a.ctid = l.row;
  -- This may be the repeat of a report whose commit was cancelled, and the worker will not send it a third time.
  perform rdq._await_standby();
end
$$;
