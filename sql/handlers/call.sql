-- Call: runs one handler in a subtransaction, for rdq.work, rdq.guard and rdq.rehearse alike. If it fails, its work is undone, and
-- its error becomes a failure as any worker reports it.
--
-- A handler has exactly the rights and the search_path of the caller. So nothing on the way to it is security definer, or has a
-- search_path of its own.

-- Calls the function of a handler. The outcome is SUCCEEDS, FAILS, or UNROUTABLE if nothing was called because the
-- function or an argument is unknown here. It also catches a query cancel and a statement_timeout, so the caller must
-- pass the failure to _pass_on_cancel().
create or replace function rdq._call_handler(
  handlers text, handler text, payload bytea, task_id uuid, is_event boolean, is_edited boolean, checks_deferred boolean,
  out outcome text, out failure jsonb
)
language plpgsql
as $$
declare
  plan constant record := rdq._plan_call(handlers, handler, payload, is_event);
  outer_task_id constant text := coalesce(pg_catalog.current_setting('rdq.task_id', true), '');
  misfit text;
  context text;
  relation text;
  violated text;
begin
  if plan.finding is not null then
    -- An unknown handler or argument may be known after a deploy, so the task is UNROUTABLE. But if a person has edited
    -- the payload, an unknown argument is more likely misspelt, and the task fails.
    outcome := case when plan.finding = 'no_handler' or plan.finding = 'no_argument' and not is_edited then 'UNROUTABLE' else 'FAILS' end;
    failure := rdq._payload_failure(plan.problem);
    return;
  end if;
  begin
    perform pg_catalog.set_config('rdq.task_id', task_id::text, true);
    execute plan.statement using rdq._arguments_as_input(plan.function_id, plan.arguments);
    if checks_deferred then
      -- Check deferred constraints now, where the error is caught. At the commit, no exception block could catch it.
      set constraints all immediate;
    end if;
    perform pg_catalog.set_config('rdq.task_id', outer_task_id, true);
    outcome := 'SUCCEEDS';
  exception when others or assert_failure or query_canceled then
    -- The error's DETAIL is not read, because it may quote whole rows, and viewers can read failures.
    get stacked diagnostics context = pg_exception_context, relation = table_name, violated = constraint_name;
    outcome := 'FAILS';
    -- If converting an argument has failed, the message quotes a value of the payload, and must be replaced. The error
    -- does not show whether that or the handler failed, so convert the arguments again by themselves. 57014 is a
    -- cancel.
    if sqlstate collate "C" <> '57014' then
      misfit := rdq._misfit(plan.function_id, plan.arguments);
    end if;
    failure := coalesce(rdq._payload_failure(misfit), rdq._sql_failure(sqlstate, sqlerrm, context, relation, violated));
  end;
end
$$;

-- Raises again a query cancel or statement_timeout that _call_handler() has caught. Both are meant to end the whole
-- statement, and the timeout would not fire a second time.
create or replace function rdq._pass_on_cancel(failure jsonb) returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
  if failure ->> 'type' = 'sql.57014' then
    raise query_canceled using message = failure ->> 'message';
  end if;
end
$$;

-- Returns the PERMANENT failure for a payload that does not fit its function, with problem as its message. Returns null
-- if problem is null.
create or replace function rdq._payload_failure(problem text) returns jsonb
language sql immutable strict
return jsonb_build_object('type', 'sql.22023', 'message', problem, 'class', 'PERMANENT');

-- Converts an error of PostgreSQL, whose code is a SQLSTATE, into a failure as a worker reports it.
create or replace function rdq._sql_failure(code text, message text, context text, relation text, violated text) returns jsonb
language plpgsql immutable
set search_path = pg_catalog, pg_temp
as $$
declare
  error_type constant text := 'sql.' || code;
  -- The transient SQLSTATEs: a serialization failure or deadlock, a lock, a lack of resources, or no connection to a
  -- foreign server. The work was rolled back, and may well succeed later.
  may_pass constant boolean := code collate "C" like any ('{40000,40001,40P01,55P03,55006,53___,08001,08004}');
begin
  return jsonb_strip_nulls(jsonb_build_object(
    'type', error_type, 'message', message, 'stack', rdq._sql_stack(context),
    'detail', nullif(jsonb_strip_nulls(jsonb_build_object('table', nullif(relation, ''), 'constraint', nullif(violated, ''))), '{}'),
    -- "unsent" makes it TRANSIENT by default. Giving a class instead would override the queue's error_rules, and repeat
    -- a handler that runs once, although no rollback undoes what it has done through a foreign server.
    'chains', jsonb_build_array(jsonb_build_array(jsonb_build_object('type', error_type, 'unsent', may_pass)))
  ));
end
$$;

-- Returns the functions and lines in the context of a handler's error, the innermost first.
create or replace function rdq._sql_stack(context text) returns text
language plpgsql immutable
set search_path = pg_catalog, pg_temp
as $$
declare
  line text collate "C";
  frames text[];
begin
  foreach line in array string_to_array(context collate "C", E'\n') loop
    -- Keep only the lines that name a function. The others quote statements and JSON, with values of the payload. In
    -- every lc_messages, a frame of PL/pgSQL has the word "PL/pgSQL" and a signature.
    continue when line like 'SQL statement %'
      or not (line like 'SQL function %' or line like '%PL/pgSQL%' and line ~ E'[\\w"]\\([^'']*\\)|inline_code_block');
    -- Stop at rdq's own frames, so that a failure has the same stack under rdq.guard and rdq.work.
    exit when line ~ E'\\m_call_handler\\(';
    frames := frames || line;
  end loop;
  return array_to_string(frames, E'\n');
end
$$;
