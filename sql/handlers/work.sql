-- Work: a worker inside the database, whose handlers are the functions of one schema. It uses only the public protocol.
--
-- Each task has two transactions. The first commits its claim, so a crash counts as an attempt. The second locks the lease, calls the
-- handler and reports, so the work commits exactly if its success does. No heartbeat is needed meanwhile, because a reclaim skips a
-- locked lease. If the session dies, the lock and the work are gone, and the lease expires as any other.
--
-- A procedure with "security definer" or a "set" clause cannot commit, so these run with the search_path of their caller.

create or replace procedure rdq.work(queues text[], handlers text, span interval default '0', code_version text default null)
language plpgsql
as $$
declare
  -- A procedure cannot receive notifications, so it polls.
  poll_seconds constant double precision := 0.2;
  runner constant text := rdq._sql_runner(pg_catalog.pg_backend_pid(), pg_catalog.clock_timestamp());
  settings jsonb;
  may_unlock boolean;
  -- statement_timeout counts for the whole call, and cannot be restarted. So no task is claimed after half of it, which
  -- leaves each handler at least the other half.
  half_timeout_at constant timestamptz := pg_catalog.statement_timestamp() + rdq._statement_timeout() / 2;
  until timestamptz;
  upkeep_at timestamptz := '-infinity';
  handler text;
  outcome text;
  failure jsonb;
  empty_claims integer := 0;
  warned text[] := '{}';
begin
  begin
    -- Detect a call from inside a transaction, to give a better error. A commit in a block with an exception handler
    -- always fails, but with this message only if the procedure cannot commit at all. If messages are translated, the
    -- test misses, and the next commit raises PostgreSQL's own error.
    commit;
  exception when invalid_transaction_termination then
    if sqlerrm = 'invalid transaction termination' then
      raise invalid_transaction_termination using
        message = 'rdq.work commits each task, so it cannot run inside a transaction or a function; nothing was claimed',
        hint = 'Send "call rdq.work(...)" as a statement of its own: turn on autocommit in your driver, or give psql a -c for each.';
    end if;
  end;
  commit;
  perform rdq.policies(queues), rdq._check_handlers(handlers), rdq._check_work(span), rdq._plan_with('');
  commit;
  until := pg_catalog.clock_timestamp() + nullif(span, '0');

  while (pg_catalog.clock_timestamp() >= until) is not true loop
    if pg_catalog.clock_timestamp() >= half_timeout_at then
      raise warning 'rdq: work ends after half of statement_timeout, although tasks may be due'
        using hint = 'Give the role a statement_timeout of at least twice the span.';
      exit;
    end if;
    if pg_catalog.clock_timestamp() >= upkeep_at then
      perform rdq.runner_seen(runner, 'PostgreSQL', rdq.version(), code_version, queues, concurrency => 1);
      commit;
      upkeep_at := rdq._upkeep_and_warn(queues);
      commit;
    end if;

    call rdq._work_on_one(queues, handlers, runner, code_version, settings, handler, outcome, failure);
    if outcome = 'DUE' then
      -- Note the caller's locks and settings only once a task is due. That reads all stored code and the server's lock
      -- table, and many calls find no task.
      may_unlock := not rdq._holds_advisory_lock()
        and pg_catalog.has_function_privilege('pg_catalog.pg_advisory_unlock_all()', 'execute');
      settings := rdq._session_settings();
      -- Reset and restore once now, so that the first task sees the same settings as all later ones.
      perform rdq._restore_settings(settings);
      commit;
      call rdq._work_on_one(queues, handlers, runner, code_version, settings, handler, outcome, failure);
    end if;
    if outcome is null then
      exit when (span > '0') is not true and rdq.is_idle(queues);
      commit;
      -- No sleep after the first empty claim, because is_idle() may just have sent more tasks of a redrive.
      perform pg_catalog.pg_sleep(poll_seconds) where empty_claims > 0;
      empty_claims := empty_claims + 1;
      continue;
    end if;
    empty_claims := 0;
    if may_unlock then
      -- Release the advisory locks that the handler has left. This comes after the commit, so that whoever gets such a
      -- lock next sees the handler's work.
      perform pg_catalog.pg_advisory_unlock_all();
    end if;
    if outcome = 'UNROUTABLE' and handler <> all (warned) then
      raise warning 'rdq: a task of handler "%" is released for a minute: %', handler, failure ->> 'message';
      warned := warned || handler;
    end if;
    exit when failure ->> 'type' = 'sql.57014';
  end loop;

  perform rdq.runner_gone(runner), rdq._plan_with('');
  commit;
  perform rdq._pass_on_cancel(failure);
end
$$;

comment on procedure rdq.work(text[], text, interval, text) is
'Runs due tasks with the functions of a schema. It runs one at a time, with the rights of the caller. The work of a handler commits
with its success, so it happens exactly once. Call it as a statement of its own, outside a transaction.

- `queues`: null means every queue in which the caller may work
- `handlers`: the schema. A function has the name of its handler, returns `void`, and takes the keys of a JSON payload as its arguments.
- `span`: for how long it takes tasks, at most an hour. By default it ends when `rdq.is_idle` says so.
- `code_version`: the version of the functions, which the history shows

`handler_timeout` does not apply. `statement_timeout` counts for the whole call, which takes no task after half of it.

Errors: RD001, RD002, RD003, RD004, RD007, 2D000.';

-- Claims a task, calls its handler and reports. The outcome is that of _call_handler(), LOST if the claim was lost
-- before the call, or null if no task was due. If settings, the caller's _session_settings(), is null, it only checks
-- for a due task, and the outcome is DUE or null.
create or replace procedure rdq._work_on_one(
  queues text[], handlers text, runner text, code_version text, settings jsonb, out handler text, out outcome text, out failure jsonb
)
language plpgsql
-- This is a separate procedure because PostgreSQL keeps a few bytes for each commit until the procedure that made it
-- returns. In the loop of rdq.work they would add up.
as $$
declare
  task record;
  callers_objects constant oid[] := rdq._temporary_objects();
  callers_commands text[];
  callers_input jsonb;
  -- The task's input settings, if they are not the caller's.
  other_input text := '';
  attempt record;
  is_stale boolean;
begin
  select c.* into task from rdq.claim(queues, runner, code_version => code_version) c;
  if task.task_id is not null and settings is null then
    -- Undo the claim. So no lease runs while rdq.work reads the settings, and no task is blamed for a crash if that
    -- fails.
    rollback;
    outcome := 'DUE';
    return;
  end if;
  commit;
  if task.task_id is null then
    return;
  end if;
  handler := task.handler;

  -- The heartbeat locks the lease until the commit. If another transaction is ending the lease just now, it does not
  -- get the lock; the report below then waits for that transaction, and finds out whether the claim is still valid.
  if not exists (select from rdq.heartbeat(array[task.task_id], array[task.claim_token])) then
    perform rdq.release(array[task.task_id], array[task.claim_token]);
    commit;
    outcome := 'LOST';
    return;
  end if;
  callers_commands := rdq._closing_commands();
  failure := null;
  if task.headers ? 'rdq_settings' then
    callers_input := rdq._input_headers();
    failure := rdq._set_input_settings(task.headers ->> 'rdq_settings');
    other_input := rdq._other_input(callers_input);
  end if;
  perform rdq._plan_with(other_input);
  if failure is null then
    attempt := rdq._call_handler(
      handlers, handler, task.payload, task.task_id, is_event => task.headers ? 'rdq.event',
      is_edited => rdq.is_edited(task.task_id, task.claim_token), checks_deferred => true
    );
    outcome := attempt.outcome;
    failure := attempt.failure;
  else
    outcome := 'FAILS';
  end if;
  -- Undo what the handler has done to the session. Restore the role first: one that the handler has set may have no
  -- access to rdq.
  if session_user <> settings ->> 'session_authorization' then
    perform pg_catalog.set_config('session_authorization', settings ->> 'session_authorization', false);
  end if;
  perform pg_catalog.set_config('role', settings ->> 'role', false);
  -- Close cursors before dropping temporary tables: an open cursor would keep its table from being dropped.
  perform rdq._restore_settings(settings), rdq._close_others(callers_commands), rdq._drop_temporary(callers_objects);
  -- These errors may mean that a cached plan refers to a dropped type, as when a failed task's rollback has removed a
  -- temporary table. Such a plan would fail every further task.
  if failure ->> 'type' in ('sql.XX000', 'sql.42704', 'sql.42804') then
    discard plans;
  end if;
  -- "reset all" has cleared rdq.planned_with. Set it again, or a series of tasks with the same input settings would
  -- each discard the plans.
  perform pg_catalog.set_config('rdq.planned_with', other_input, false) where other_input <> '';

  if outcome = 'SUCCEEDS' then
    is_stale := not rdq.complete(task.task_id, task.claim_token);
  elsif outcome = 'FAILS' then
    is_stale := (select r.stale from rdq.report(array[task.task_id], array[task.claim_token], array[failure]) r);
  else
    perform rdq.release(array[task.task_id], array[task.claim_token], failure ->> 'message', delay => '1 minute');
  end if;
  if is_stale then
    -- The claim is gone, so roll the handler's work back. Either another transaction has ended the lease, as a cancel
    -- does; the release then only frees the task's place in its lane. Or the handler has ended its own task, which the
    -- rollback undoes; the release then hands the task back.
    rollback;
    perform rdq.release(
      array[task.task_id], array[task.claim_token], 'the handler has ended its own task, so its work was undone',
      delay => '1 minute', has_begun => true
    );
  end if;
  commit;
end
$$;

-- Returns the name under which a call of rdq.work claims.
create or replace function rdq._sql_runner(pid integer, began_at timestamptz) returns text
language sql stable
return format('rdq.work-%s-%s', pid, floor(extract(epoch from began_at)));

-- Refuses (RD002, RD004) a span or an isolation level with which rdq.work cannot run.
create or replace function rdq._check_work(span interval) returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  -- A session reports its writes to the statistics only between top-level statements. In a longer call, autovacuum
  -- would learn of the dead rows too late.
  longest_span constant interval := '1 hour';
begin
  if span not between '0' and longest_span then
    raise sqlstate 'RD002' using
      message = format('span is %s', span),
      hint = 'Give up to an hour, or 0 to work until nothing is due. To work for ever, repeat the call, as with pg_cron or in a loop.';
  -- At a stricter level, the commit could fail for a conflict in rdq's own tables, which would count as a crash of the
  -- task.
  elsif current_setting('default_transaction_isolation') <> 'read committed' then
    raise sqlstate 'RD004' using
      message = format('rdq.work runs handlers at read committed, but the default of this session is %s; nothing was claimed',
        current_setting('default_transaction_isolation')),
      hint = format('If they are correct at that level: alter role %I set default_transaction_isolation = ''read committed'';', session_user);
  end if;
end
$$;

-- Does the periodic work, and returns when it is due again.
create or replace function rdq._upkeep_and_warn(queues text[]) returns timestamptz
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  done record;
begin
  select u.* into done from rdq.upkeep(queues) u;
  if done.problems is not null then
    raise warning 'rdq: upkeep fails: %', array_to_string(done.problems, '; ');
  end if;
  return clock_timestamp() + done.again_in;
end
$$;
