-- Step: one bounded piece of a run's work. It counts the outcomes of the tasks sent so far, decides whether to halt
-- (judge.sql), and applies the verb to as many pending tasks as the window has room for (window.sql).
--
-- A step is limited in tasks and in bytes, and waits for no lock, so that it fits into a tick. Tasks that are locked,
-- or whose lane cannot take them now (holds.sql), stay pending for a later step. If a run cannot go on at once,
-- state_code says what it waits for. batch.sql explains how the ids are stored, and what a task's fate is.

create or replace function rdq.advance_run(run_id uuid, max_tasks integer default 1000) returns bigint
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '2s'
as $$
begin
  perform rdq._check_count('max_tasks', max_tasks);
  return coalesce((rdq._advance((rdq._run(run_id, 'operator')).run_id, max_tasks)).handled, 0);
end
$$;

comment on function rdq.advance_run(uuid, integer) is
'Does a step of one run, as `rdq.tick` would. Returns how many tasks it handled. It does nothing if another session is
doing a step. Call it, each time in a new transaction, where no worker ticks. Errors: RD002, RD003.';

-- Locks a run and does one step of it. Returns nulls if another transaction has locked the run, or if it is settled: it
-- has finished, and all outcomes are counted.
create or replace function rdq._advance(run_id uuid, max_tasks integer, out run rdq.run, out handled bigint)
language plpgsql
as $$
declare
  was rdq.run;
begin
  select r.* into was from rdq.run r where r.run_id = _advance.run_id and r.settled_at is null for update skip locked;
  if not found then
    return;
  end if;
  run := rdq._step(was, max_tasks);
  handled := greatest(run.round_sent - was.round_sent, run.done - was.done)
    + coalesce((run.skipped_why -> 'key_held')::bigint, 0) - coalesce((was.skipped_why -> 'key_held')::bigint, 0);
  if run.verb = 'redrive' and run.state = 'DONE' and was.state <> 'DONE' and not run.is_recovery then
    perform rdq._audit_run(run, 'finish', null, run.done, after => rdq._audited_counts(run));
  end if;
end
$$;

-- Does one step of a run, whose row the caller has locked, and stores it.
create or replace function rdq._step(run rdq.run, max_tasks integer) returns rdq.run
language plpgsql
as $$
declare
  own_actor constant text := current_setting('rdq.actor', true);
  waited_for constant text := run.state_code;
  pressure record;
  has_waited_enough boolean;
begin
  run := rdq._count_outcomes(run);
  if run.state <> 'RUNNING' then
    return rdq._saved(run);
  end if;
  run.stepped_at := clock_timestamp();
  run.state_code := null;
  run := rdq._halted_if_failing(run);
  if run.state <> 'RUNNING' then
    return rdq._saved(run);
  end if;
  pressure := rdq._pressure(run);
  -- The audit must name the operator who started the run, not the worker whose tick does this step.
  perform set_config('rdq.actor', run.actor, true);
  run := rdq._work(rdq._under_pressure(run, pressure.backlog, pressure.holds), max_tasks, pressure.held, pressure.holds);
  perform set_config('rdq.actor', own_actor, true);
  -- The run can send nothing more, and all its undecided tasks wait behind dead letters in strict lanes: it is stuck,
  -- and the judge may halt it. If none of its own tasks has died, another run may be about to send those dead letters,
  -- so the previous step must have been waiting too.
  if run.state_code in ('outcomes', 'window', 'dead_head') and pressure.behind_dead > 0 and pressure.behind_dead = rdq._undecided(run)
    and (run.round_died > 0 or waited_for in ('lanes', 'outcomes'))
  then
    run.state_code := 'dead_head';
    run := rdq._halted_if_failing(run);
  elsif run.state_code = 'dead_head' then
    run.state_code := 'lanes';
  end if;
  has_waited_enough := run.state = 'RUNNING' and run.is_recovery and rdq._is_stalled_by_snoozes(run);
  if has_waited_enough and rdq._has_pending(run.run_id) then
    run.state := 'CANCELLED';
    run.state_code := 'snoozing';
    run.state_reason := 'it has waited long for tasks that have snoozed';
    run.finished_at := clock_timestamp();
    perform rdq._announce_run(run);
  elsif has_waited_enough
    or run.state = 'RUNNING' and not rdq._has_pending(run.run_id) and not rdq._may_halt_yet(run)
  then
    run.state := 'DONE';
    run.state_code := null;
    run.state_reason := null;
    run.finished_at := clock_timestamp();
    perform rdq._announce_run(run);
  end if;
  return rdq._saved(run);
end
$$;

-- Applies the verb of a run to its next tasks, and sets state_code to what the run then waits for. held and holds come
-- from _pressure(): how many sent tasks their lanes keep waiting, and which lanes and queues to skip.
create or replace function rdq._work(run rdq.run, max_tasks integer, held bigint, holds jsonb) returns rdq.run
language plpgsql
as $$
declare
  room record := rdq._room_in(run, held, max_tasks);
  wanted bigint := room.tasks;
  -- Bounds the work of the step. It also counts tasks that were locked or refused, which do not reduce "wanted".
  tasks_left bigint := greatest(max_tasks, wanted);
  -- The budget in bytes of payload; null means none. It is 256 times smaller for edits than for deletions, because an
  -- edit parses and rewrites the payload, and audits both versions.
  bytes_left bigint := greatest(max_tasks, 1000) * case when run.edit is not null then 256 when run.verb in ('purge', 'cancel') then 65536 end;
  calls_left integer := 30 + max_tasks / 500;
  hold text := (select h.hold from rdq._hold_of(run, coalesce(run.to_queue, run.filter ->> 'queue'), null, holds) h (hold));
  closed uuid[];
  next record;
  sorted record;
  ready uuid[];
  part record;
  taken integer;
  locked jsonb := '{}';
  sent uuid[];
begin
  if not rdq._has_pending(run.run_id) then
    run.state_code := 'outcomes';
    return run;
  elsif hold <> 'changed' or wanted = 0 then
    run.state_code := coalesce(nullif(hold, 'changed'), room.limit_by);
    return run;
  end if;
  if rdq._spares(run) then
    if rdq._may_miss_redrive(run) then
      run.state_code := 'locks';
      return run;
    end if;
    run := rdq._spare(run);
  end if;
  select h.closed, h.hold into closed, hold from rdq._closed(run, holds) h;
  while least(wanted, tasks_left, calls_left, bytes_left) > 0 loop
    -- Take a thousand ids at a time. A redrive without a byte budget or held lanes takes all it wants at once, which is
    -- faster.
    next := rdq._take_batches(run.run_id, closed, case when run.verb = 'redrive' and bytes_left is null and closed is null then greatest(wanted, 1000) else 1000 end);
    if next.task_ids is null then
      run.state_code := coalesce(hold, case when locked <> '{}' then 'locks' end, 'outcomes');
      exit;
    end if;
    sorted := rdq._put_off(run, next.state, next.last_place, next.task_ids, holds);
    ready := sorted.ready;
    closed := closed || sorted.held;
    hold := greatest(hold, sorted.hold);
    calls_left := calls_left - 1 - coalesce(cardinality(sorted.held), 0) / 50;
    if sorted.changed is not null then
      run := rdq._with_fate(run, next.state, 'changed', sorted.changed);
    end if;
    continue when ready is null;
    taken := least(wanted, tasks_left, cardinality(ready));
    if bytes_left is not null then
      select w.tasks, bytes_left - w.bytes into taken, bytes_left from rdq._within_bytes(ready[:taken], bytes_left, run.run_id) w;
    end if;
    perform rdq._add_batch(run.run_id, next.first_place - 1, next.state, ready[taken + 1:]);
    run.next_due_at := greatest(run.next_due_at, clock_timestamp());
    sent := sent || case when run.verb = 'redrive' and next.state in ('dead', 'parked', 'again') then ready[:taken] end;
    if next.state = 'again' then
      run := rdq._send_again(run, ready[:taken]);
      wanted := wanted - taken;
      -- End the step if the run keeps an order. The tasks just sent again may be the dead heads of lanes that this step
      -- takes for held, and the next step looks at those lanes afresh.
      calls_left := case when run.in_order then 0 else calls_left end;
    else
      for part in select a.* from rdq._act(run, next.state, ready[:taken], rdq._batch_entry(run, next.state)) a loop
        if part.fate = 'locked' then
          locked := jsonb_set(locked, array[next.state], coalesce(locked -> next.state, '[]') || to_jsonb(part.ids));
        else
          run := rdq._with_fate(run, next.state, part.fate, part.ids);
        end if;
        wanted := wanted - case when part.fate = 'done' or run.per_second is not null then cardinality(part.ids) else 0 end;
        tasks_left := tasks_left - case when part.fate <> 'changed' then cardinality(part.ids) else 0 end;
      end loop;
    end if;
    run.next_due_at := run.next_due_at + coalesce(rdq._periods(taken, run.per_second), '0');
  end loop;
  perform rdq._add_batch(run.run_id, rdq._end_place(run.run_id, false), l.key, array(select jsonb_array_elements_text(l.value)::uuid), null, 'locks')
  from jsonb_each(locked) l;
  run.state_code := coalesce(run.state_code, case when wanted = 0 then room.limit_by when locked <> '{}' and wanted = room.tasks then 'locks' end);
  return case when sent is not null and exists (select from rdq.queue q where rdq._waits_for_dead(q))
    then rdq._with_parked(run, sent) else run end;
end
$$;

-- Records that a run has handled some tasks: stores them as a batch with this fate ('done', or why they were skipped),
-- and updates the run's counts. Tasks in the state 'again' were recorded when they were first sent, and are ignored.
-- 'scheduled' tasks are done too, but take no place in the window.
create or replace function rdq._with_fate(run rdq.run, state text, fate text, task_ids uuid[]) returns rdq.run
language plpgsql
as $$
declare
  tasks constant integer := cardinality(task_ids);
begin
  if state = 'again' then
    return run;
  end if;
  if fate = 'scheduled' then
    perform rdq._add_batch(run.run_id, 0, state, task_ids, 'done', waits_for => 'run_at');
    run.done := run.done + tasks;
    run.sent_at := clock_timestamp();
    return run;
  end if;
  perform rdq._add_batch(run.run_id, 0, state, task_ids, fate);
  if fate = 'done' then
    run.done := run.done + tasks;
    run.round_sent := run.round_sent + tasks;
    run.backlog := run.backlog + tasks;
    run.sent_at := clock_timestamp();
  else
    run.skipped_why := run.skipped_why || jsonb_build_object(fate, coalesce((run.skipped_why -> fate)::bigint, 0) + tasks);
    perform rdq._audit_run(run, 'skip', w.reason, tasks, after => jsonb_build_object('task_ids', task_ids))
    from (
      values
        ('key_held', 'a live task has the dedupe key'), ('no_span', 'it was submitted after its own deadline'),
        ('expired', 'its deadline has passed'),
        ('checkpoint', 'its checkpoint was saved for another payload or handler')
    ) w (fate, reason)
    where w.fate = _with_fate.fate;
  end if;
  return run;
end
$$;

-- Adds the outcomes in rdq.redriven to the counts of their redrive, and deletes those rows. The invariant is: run.done
-- = succeeded + died + cancelled + the run's rows that are left in rdq.redriven.
create or replace function rdq._count_outcomes(run rdq.run) returns rdq.run
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  ended record;
begin
  if run.verb <> 'redrive' then
    return run;
  end if;
  -- Reads the index redriven_uncounted. No lock is needed first: once an outcome is committed, nobody changes its row
  -- again.
  with counted as (
    delete from rdq.redriven o
    where o.ctid = any (array(
      select u.ctid from rdq.redriven u where u.redrive_id = run.run_id and u.outcome is not null limit 10000
    ))
    returning o.outcome
  )
  select
    count(*) filter (where c.outcome = 'SUCCEEDED') as succeeded, count(*) filter (where c.outcome = 'DEAD') as died,
    count(*) filter (where c.outcome = 'CANCELLED') as cancelled
  into ended
  from counted c;
  run.succeeded := run.succeeded + ended.succeeded;
  run.round_succeeded := run.round_succeeded + ended.succeeded;
  run.died := run.died + ended.died;
  run.round_died := run.round_died + ended.died;
  run.cancelled := run.cancelled + ended.cancelled;
  run.round_cancelled := run.round_cancelled + ended.cancelled;
  run.max_backlog := greatest(run.max_backlog, run.window_first + (run.window_growth + 1) * ended.succeeded);
  return run;
end
$$;

-- Writes the changeable columns of a run to rdq.run. Sets settled_at once the run has finished and the outcomes of all
-- its tasks are counted; ticks then no longer look at it.
create or replace function rdq._saved(run rdq.run) returns rdq.run
language plpgsql
as $$
begin
  if run.finished_at is not null and rdq._undecided(run) = 0 then
    run.settled_at := coalesce(run.settled_at, clock_timestamp());
  end if;
  update rdq.run r
  set (
    state, state_code, state_reason, stepped_at, sent_at, stopped_at, finished_at, settled_at, done, skipped_why, succeeded, died,
    cancelled, reverted, per_second, next_due_at, window_growth, in_order, round_began_at, round_sent,
    round_succeeded, round_died, round_cancelled, backlog, max_backlog, matched
  ) = (
    run.state, run.state_code, run.state_reason, run.stepped_at, run.sent_at, run.stopped_at, run.finished_at, run.settled_at, run.done,
    run.skipped_why, run.succeeded, run.died, run.cancelled, run.reverted, run.per_second, run.next_due_at, run.window_growth,
    run.in_order, run.round_began_at, run.round_sent, run.round_succeeded, run.round_died, run.round_cancelled,
    run.backlog, run.max_backlog, run.matched
  )
  where r.run_id = run.run_id;
  return run;
end
$$;
