-- Snoozed history: how to read a history that may have a thousand snoozes in a row, without reading them all.
--
-- A query that goes back through attempt_pkey stops at the first snooze that it meets. If it needs what came before, it
-- calls a function of this file. So a task that has never snoozed pays for none of them.
--
--   result   an attempt that was not released: it has succeeded or failed, or its lease has expired

-- Tells whether an attempt is a result or a snooze. Any other release says nothing about its task.
create or replace function rdq._is_result_or_snooze(outcome text, error_type text) returns boolean
language sql immutable parallel safe
return outcome <> 'RELEASED' or rdq._is_snooze(outcome, error_type);

-- Returns the last result up to the attempt last_no, or null.
create or replace function rdq._last_result(task_id uuid, last_no integer) returns rdq.attempt
language plpgsql stable
as $$
begin
  return (select a from rdq._brief_history(task_id, last_no, max_results => 1) a where a.outcome <> 'RELEASED');
end
$$;

-- Goes back from the attempt last_no, and returns the results, and the last of each series of snoozes between them.
create or replace function rdq._brief_history(task_id uuid, last_no integer, max_results integer)
returns setof rdq.attempt
language plpgsql stable rows 3
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  reached rdq.attempt;
begin
  while max_results > 0 and last_no > 0 loop
    select a.* into reached from rdq.attempt a
    where a.task_id = _brief_history.task_id and a.attempt_no <= last_no
      and rdq._is_result_or_snooze(a.outcome, a.error_type)
    order by a.attempt_no desc limit 1;
    exit when not found;
    return next reached;
    if reached.outcome = 'RELEASED' then
      last_no := rdq._first_in_series(reached) - 1;
    else
      last_no := reached.attempt_no - 1;
      max_results := max_results - 1;
    end if;
  end loop;
end
$$;

-- Returns the number of the first of the snoozes in a row that end with this one.
create or replace function rdq._first_in_series(snooze rdq.attempt) returns integer
language plpgsql stable
-- Runs with the settings of _brief_history().
as $$
declare
  -- Each snooze counts those of its life. So attempt_no minus that count is the same throughout a series, and smaller
  -- in every earlier one, which allows a binary search.
  other_attempts constant integer := snooze.attempt_no - coalesce(rdq._snoozes_in(snooze.detail), 1);
  low integer := greatest(other_attempts, 0) + 1;
  high integer := snooze.attempt_no;
  -- Most lives have only one series, so the first guess is right.
  guess integer := low;
begin
  while low < high loop
    if (
      select a.life = snooze.life and rdq._is_snooze(a.outcome, a.error_type)
        and a.attempt_no - rdq._snoozes_in(a.detail) = other_attempts
      from rdq.attempt a
      where a.task_id = snooze.task_id and a.attempt_no = guess
    ) then
      high := guess;
    else
      low := guess + 1;
    end if;
    guess := (low + high) / 2;
  end loop;
  return high;
end
$$;
