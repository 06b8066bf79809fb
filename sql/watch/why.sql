-- Why: the one answer to "why is this task not running, and when will it?". Clients only print it.
--
--   why_live.sql       the reasons of a task that waits or runs
--   why_budget.sql     how many attempts it has left, as a fact of one of those
--   why_limits.sql     where its limits come from, as a fact of the first reason
--   why_ended.sql      those of one that has succeeded or died
--   why_recovery.sql   what recovery, or a person's run, will do with it
--   why_workers.sql    whether anybody would run it
--   why_words.sql      the sentences and actions for each reason
--
-- All but the last ask the functions by which claims and recovery decide, and return a row for each reason:
--
--   code, kind   the reason, and which case of it applies; together they choose the words
--   not_before   no attempt starts before this time. Infinity stands for unknown or never, and null for no limit
--   facts        what the words need
--
-- Nothing here writes or locks, or shows what a viewer of the task's queue could not read elsewhere. The private
-- functions run with the planner settings of why() and why_waiting().

create or replace function rdq.why(task_id uuid)
returns table (code text, summary text, next_attempt_at timestamptz, advice text, actions jsonb, detail jsonb)
language plpgsql stable security definer rows 3
set search_path = pg_catalog, pg_temp
set extra_float_digits = 1
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  task constant rdq.task := rdq._task(task_id, 'viewer');
  names constant jsonb := jsonb_build_object('task_id', task.id, 'queue', task.queue, 'handler', task.handler);
  may_be_redriven constant text[] := '{dead,parked,cancelled,withdrawn,archived,deadline,exhausted}';
begin
  return query
  select
    r.code, w.summary || rdq._limit_words(d.detail -> 'limits'), nullif(r.earliest, 'infinity'), w.advice, w.actions, d.detail
  from (
    select r.*, max(r.not_before) over () as earliest,
      bool_or(true) filter (where r.code in ('no_runner', 'no_intake')) over () as unserved
    from rdq._reasons(task) with ordinality r
  ) r
  cross join lateral jsonb_strip_nulls(
    r.facts || rdq._budget_facts(task, r.code) || jsonb_build_object(
      'kind', r.kind, 'lane', task.lane,
      'has_checkpoint', case when r.code = any (may_be_redriven) then nullif(rdq._has_checkpoint(task.id), false) end
    ) || case when r.ordinality = 1 and r.code not in ('succeeded', 'presumed') then rdq._limit_facts(task) else '{}' end
  ) d (detail)
  cross join lateral rdq._explain(r.code, r.kind, names || d.detail || jsonb_build_object('unserved', r.unserved)) w
  order by r.ordinality;
end
$$;

comment on function rdq.why(uuid) is
'Says why a task is not running, when it will, and what you can do. A task in any state has a row for each reason, the
decisive one first. Of the limits of its lane, only the first that applies is shown.

- `summary`, `advice`: sentences for people. Programs should read `code` and `detail`.
- `next_attempt_at`: the earliest next attempt unless a person acts, the same in all rows. It is null if there will be
  none, or if rdq cannot know when. Recovery may probe sooner after a deploy, or another task''s success or death.
- `actions`: objects with a `text`, a statement in `sql`, and in `command` the arguments of `rdq-runner`, or null. They
  are alternatives, and some only show more.
- `detail`: the facts. `kind` tells the cases of a code apart, and `until` is when the reason ends by itself.
  The `kind` of `backoff`, `order` or `dead` is `snoozed` if it snoozes, waits behind one that does, or died of it.
  That of `ready` is `connection_limit` if its workers can open no more connections. It is `hung` or `long_attempts` if
  half of their attempts seem to hang, or have run for over an hour; `slots` then counts them and names one.
  The codes `scheduled`, `backoff`, `ready`, `running`, `claimed_ahead` and `dead` have a `budget`: the `attempt_count` so
  far, the columns of `rdq.attempt_limit`, and as `life_attempts` all attempts since the last redrive.
  `has_checkpoint` says that a redrive would go on from a checkpoint.
  Unless the task has succeeded, the first row has its `limits`: `max_attempts`, `ambiguous_attempts`, `vanish_limit`,
  and the settings of its delays that are not the queue''s. Each has a `value` and a `source`, which is `task`,
  `handlers`, `code`, `kept` (a ban on repeats from earlier code) or `queue`. `implied_by` names another value of that
  source from which it follows. The summary says the same, unless all are the queue''s.

A `PENDING` task has the causes of `rdq.why_waiting` as its codes. The others are these, and more may be added:

- `no_handler`, `released`: a worker has given it back, because it lacks the handler or for another reason
- `no_runner`, `no_intake`: nobody is seen who would run it. A worker that does not register is seen by its attempts.
- `holder_expired`: it waits for a task whose lease has expired, which the next claim takes back
- `deadline`, `exhausted`: it will die without another attempt
- `running`, `claimed_ahead`: a worker has it
- `runner_lost`, `lease_expired`: that worker no longer shows life
- `sent`, `awaited`: it is back at its broker
- `succeeded`, `presumed`: it is done
- `dead`, `parked`, `cancelled`, `archived`: it is a dead letter
- `withdrawn`: its producer has withdrawn it
- `superseded`: another task with its dedupe key does its work
- `stopping`: it is dead, but its handler may still run
- `recovering`, `recovery_paused`, `recovery_stopped`: recovery follows it
- `recovery_undecided`, `not_recovering`: recovery does not, or not yet; `kind` says why
- `event_held`: its event of `on_dead` waits for the end of its recovery, which is in `until`, or of a redrive
- `denied`: the service answers 401, 402 or 403, and has accepted no task since, so credentials or billing may
  need a person
- `pattern`: the attempts around it call for a person; `kind` is the code of `rdq.cause_advice`
- `in_run`: an unfinished bulk action has selected it
- `damaged`: somebody has deleted its rows by hand

Errors: RD003.';

create or replace function rdq.why_waiting(task_id uuid) returns table (cause text, until timestamptz, detail jsonb)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set extra_float_digits = 1
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return query select h.* from rdq._holds_of(rdq._task(task_id, 'viewer')) h;
end
$$;

comment on function rdq.why_waiting(uuid) is
'Says why a task is not running: a row for each cause, and none if the task is not `PENDING`. `until` is the time at
which the cause ends by itself, if that is known. The causes are those of `blocked_by` in the view `rdq.lanes`, and:

- `subscriber`: the `subscription` in `detail` feeds this database, so workers here neither claim nor tick
- `key`: another task with its dedupe key is running
- `scheduled`: its `run_at` has not come
- `backoff`: it waits for its next attempt
- `locked`: an open transaction has joined it by its dedupe key, or is claiming or changing it
- `ready`: nothing holds it back, and it waits for a worker

For the cause `breaker`, `detail` has the `state` of `rdq.lane_health`, which tells `Retry-After` from failures.
If a handler that outlives its timeout or cancel holds the key or a place, `stopping` has its `task_id`, `handler`
and `runner`. If a worker has given the task back, `release_reason` in the row `backoff` or `ready` has its words.
If it has snoozed, `snooze` there has the `reason`, the `count` so far, how many are `left`, and its `give_up_at`. The
row `order` has the same for the first task of the lane, while that one snoozes.

`rdq.why` answers for every state.

Errors: RD003.';

-- Returns the reasons of a task, the decisive one first. The function is stable, so all its queries have one snapshot,
-- and it sees exactly one ticket even if the task is moving.
create or replace function rdq._reasons(task rdq.task)
returns table (code text, kind text, not_before timestamptz, facts jsonb)
language plpgsql stable
as $$
declare
  letter constant rdq.archived := (select x from rdq._letters_among(array[task.id], '{dead,archived}') x);
  ticket rdq.due;
  lease rdq.lease;
begin
  if letter.task_id is not null then
    return query select * from rdq._why_dead(task, rdq._letter(letter), letter.archived_at);
    return;
  end if;
  ticket := (select d from rdq.due d where d.task_id = task.id);
  lease := (select l from rdq.lease l where l.task_id = task.id);
  if ticket.task_id is not null then
    return query select * from rdq._why_pending(task, ticket);
  elsif lease.task_id is not null then
    return query select * from rdq._why_in_flight(task, lease);
  else
    return query select * from rdq._why_succeeded(task);
  end if;
  return query select * from rdq._why_in_run(task, letter => null);
end
$$;

-- Returns the last attempt of a task, or null.
create or replace function rdq._final_attempt(task_id uuid) returns rdq.attempt
language plpgsql stable
as $$
begin
  return (select a from rdq.attempt a where a.task_id = _final_attempt.task_id order by a.attempt_no desc limit 1);
end
$$;
