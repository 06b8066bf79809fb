-- Judge: decides whether a redrive halts, because its tasks are failing again.
--
--   round       the part of a run since its start, or since a resume that reset its window. Only the current round is
--               judged, by the columns round_* of rdq.run
--   undecided   sent by the run, and not yet counted as succeeded, dead or cancelled
--   failing     undecided, with a failed attempt in this round
--   at broker   sent back to a message broker, where it has neither failed again nor been presumed a success
--   in doubt    rdq cannot tell whether messages that it sent to a broker have failed again (brokers/doubt.sql)
--
-- A task may retry for hours before it dies, so failing tasks count against a redrive as well as dead ones. A halt
-- moves no task: those that were sent go on with their retries. Only the retries of a broker's letters wait while their
-- redrive is halted (brokers/halt.sql).

-- Returns the code of the reason why a redrive must halt, or null if it may go on. Every halt is decided here.
-- has_target is false if to_queue was dropped; failing and at_broker are numbers of tasks.
create or replace function rdq._judge(run rdq.run, has_target boolean, is_in_doubt boolean, failing bigint, at_broker bigint) returns text
language plpgsql immutable
as $$
declare
  ended constant bigint := run.round_succeeded + run.round_died;
  tried constant bigint := ended + failing + at_broker;
  failing_share constant numeric := case when run.window_growth is not null then 0.5 else 0.9 end;
begin
  return case
    when not has_target then 'target_gone'
    when is_in_doubt then 'in_doubt'
    -- A message that was sent back to its broker fails within seconds, but counts as a success only after minutes. So
    -- at_broker is in the denominator, or the early failures would seem to be all results.
    when run.window_growth is null and ended >= run.halt_min and 2 * run.round_died >= ended + at_broker then 'too_many_died'
    when run.window_growth is not null and run.state_code = 'dead_head' then 'behind_dead'
    when tried >= run.halt_min and run.round_died + failing >= failing_share * tried then 'too_many_failing'
  end;
end
$$;

-- Returns how many letters a redrive has sent that had to wait for their own run_at.
create or replace function rdq._scheduled_by(run rdq.run) returns bigint
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- Reads the index batch_put_off.
  return (select coalesce(sum(b.size), 0) from rdq.batch b where b.run_id = run.run_id and b.waits_for = 'run_at');
end
$$;

-- Tells whether all undecided tasks of a redrive, if it has any, wait for their own run_at.
create or replace function rdq._awaits_only_scheduled(run rdq.run) returns boolean
language plpgsql stable
-- Runs with the planner settings of run_status(). Reads the index redriven_undecided.
as $$
declare
  most_read constant integer := 1000;
begin
  if rdq._undecided(run) = 0 or rdq._undecided(run) > rdq._scheduled_by(run) then
    return rdq._undecided(run) = 0;
  end if;
  -- The counts are not enough, because the time of some may have come.
  return not exists (
    select
    from (select o.task_id from rdq.redriven o where o.redrive_id = run.run_id and o.outcome is null limit most_read) o
    where (select t.run_at > statement_timestamp() from rdq.task t where t.id = o.task_id) is not true
  );
end
$$;

-- Tells whether a slow start could still halt, if all its undecided tasks failed. While it could, the run is
-- not marked DONE, even if it has sent everything: only a halted run alerts people and can be resumed. It does not wait
-- for scheduled tasks.
create or replace function rdq._may_halt_yet(run rdq.run) returns boolean
language sql stable
return run.window_growth is not null
  and rdq._judge(run, true, false, greatest(rdq._undecided(run) - rdq._scheduled_by(run), 0), 0) is not null;

-- Gathers the evidence for _judge(), and halts the run if that says so.
create or replace function rdq._halted_if_failing(run rdq.run) returns rdq.run
language plpgsql
as $$
declare
  doubt text;
  failing uuid[];
  at_broker bigint := 0;
  code text;
begin
  if run.verb <> 'redrive' then
    return run;
  end if;
  doubt := rdq._doubt_of(run);
  failing := rdq._failing_in_round(run);
  if run.round_died + cardinality(failing) > 0 then
    at_broker := rdq._count_at_broker(run.run_id, least(2 * (run.round_died + cardinality(failing)) + 1, run.done), failing);
  end if;
  code := rdq._judge(
    run, run.to_queue is null or exists (select from rdq.queue q where q.queue = run.to_queue), doubt is not null, cardinality(failing), at_broker
  );
  if code is null then
    return run;
  end if;
  run.state_code := code;
  run.state_reason := rdq._halt_in_words(run, doubt, failing, at_broker);
  if run.is_recovery then
    -- Nobody would resume a run that recovery has started, so cancel it instead of halting it, and put back the tasks
    -- that no worker has claimed. Recovery waits a while, and then starts another run.
    run.state := 'CANCELLED';
    run.finished_at := clock_timestamp();
    perform rdq._recall_sent(run.run_id);
  else
    run.state := 'HALTED';
    run.stopped_at := clock_timestamp();
    perform rdq._audit_run(run, 'halt', run.state_reason, run.matched - run.done - rdq._sum(run.skipped_why), after => rdq._audited_counts(run));
    perform rdq._tell_halt(run);
  end if;
  perform rdq._announce_run(run);
  return run;
end
$$;

-- Returns the undecided tasks of a redrive that have failed in its current round.
create or replace function rdq._failing_in_round(run rdq.run) returns uuid[]
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  untried bigint := 0;
  failing uuid[] := '{}';
  task record;
begin
  -- A failure that will be retried does not update rdq.redriven, so each undecided task costs a lookup in rdq.attempt.
  -- Skip the lookups if the run would not halt even if all were failing. With n > 10,000 undecided tasks, make them
  -- only with the probability 10,000 / n, which bounds the average cost of a step.
  if rdq._judge(run, true, false, rdq._undecided(run), 0) is null or random() * rdq._undecided(run) > 10000 then
    return failing;
  end if;
  untried := -rdq._scheduled_by(run);
  -- Reads the index redriven_undecided, which returns the tasks roughly in the order in which they were sent. So after
  -- a thousand that have not been tried yet, beside the scheduled ones, the loop takes the rest for untried too.
  for task in
    select
      o.task_id, rdq._is_snooze(latest.outcome, latest.error_type) as has_snoozed,
      case
        when latest.outcome not in ('RELEASED', 'SUCCEEDED') then latest.finished_at
        -- The latest attempt is no failure, so look for an earlier one. That may read many snoozes, and is needless in
        -- a run of recovery, where a failure ends the task's only attempt, or if this life has only snoozes.
        when latest.outcome is null or run.is_recovery then null
        when (
          select a.life < o.life from rdq.attempt a
          where a.task_id = o.task_id and a.attempt_no = latest.attempt_no - rdq._snoozes_in(latest.detail)
        ) then null
        else (select a.finished_at from rdq._last_failure(o.task_id, o.life) a)
      end >= greatest(run.round_began_at, o.sent_at) as fails,
      (select l.expires_at from rdq.lease l where l.task_id = o.task_id) >= rdq._sent_from() as is_at_broker
    from rdq.redriven o
    left join lateral (
      select a.* from rdq.attempt a where a.task_id = o.task_id order by a.attempt_no desc limit 1
    ) latest on latest.life = o.life
    where o.redrive_id = run.run_id and o.outcome is null
  loop
    if task.fails then
      failing := array_append(failing, task.task_id);
    elsif task.is_at_broker is not true and not task.has_snoozed then
      untried := untried + 1;
      exit when untried > 1000;
    end if;
  end loop;
  return failing;
end
$$;

-- Tells whether a task has snoozed since it was sent. It may be due or running again.
create or replace function rdq._has_snoozed(sent rdq.redriven) returns boolean
language plpgsql stable
-- Runs with the planner settings of its callers.
as $$
begin
  return exists (select from rdq._final_snooze(sent.task_id, sent.life) a where a.finished_at >= sent.sent_at);
end
$$;

-- Tells whether a run has sent nothing for an hour, and all its undecided tasks have snoozed. _step() then ends a run
-- of recovery without waiting for them. For while that run lasts, recovery sends no probes for its incidents, and their
-- other tasks may grow older than the setting "within" allows.
create or replace function rdq._is_stalled_by_snoozes(run rdq.run) returns boolean
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- So long, because the next run would begin with a small window again: tasks that poll for some minutes must not end
  -- this one.
  longest_wait constant interval := '1 hour';
begin
  if rdq._undecided(run) = 0 or run.sent_at > clock_timestamp() - longest_wait then
    return false;
  end if;
  -- Reads the index redriven_undecided.
  return not exists (
    select from rdq.redriven o where o.redrive_id = run.run_id and o.outcome is null and not rdq._has_snoozed(o)
  ) and exists (select from rdq.redriven o where o.redrive_id = run.run_id and o.outcome is null);
end
$$;

-- Makes a sentence of the code with which a redrive has halted.
create or replace function rdq._halt_in_words(run rdq.run, doubt text, failing uuid[], at_broker bigint) returns text
language plpgsql stable
as $$
declare
  counted constant uuid[] := case when run.state_code = 'too_many_failing' then failing else '{}' end;
  failed constant bigint := run.round_died + cardinality(counted);
  tried constant bigint := run.round_succeeded + failed + at_broker;
  -- Everybody who may see the run can read this text, but may have no access to to_queue. So it names error types only
  -- if the tasks have stayed in their own queue.
  cause constant text := rdq._failures_in_words(rdq._failures_again(run.run_id, counted, run.round_died, null), failed, names_types => run.to_queue is null);
begin
  return case run.state_code
    when 'target_gone' then format('its target queue "%s" no longer exists', run.to_queue)
    when 'in_doubt' then doubt
    when 'too_many_died' then format('%s of %s finished%s tasks died again%s', failed, tried, case when at_broker > 0 then ' or returned' end, cause)
    when 'behind_dead' then concat(nullif(failed, 0) || ' died again' || cause || '; ', 'its tasks wait behind dead letters in strict lanes')
    when 'too_many_failing' then format('%s of %s tried tasks failed again%s', failed, tried, cause)
  end;
end
$$;
