-- Progress: an attempt that has moved its task's checkpoint is no sign that the task is stuck, so the counts restart.
--
-- An attempt has made progress if it ends with a checkpoint that differs from the one it began with. Its first save
-- keeps a hash of that one, as saved_value.began_with. _conclude() marks the attempt (base/marks.sql), and spending.sql
-- counts from the last mark on.
--
-- A handler may save a new value each time and get nowhere. So progress counts only within a bound for each limit
-- (_progress_counts). After that the task runs out its schedule.

-- Returns the hash by which two checkpoints are compared.
create or replace function rdq._checkpoint_hash(checkpoint jsonb) returns bytea
language sql stable
return sha256(convert_to(checkpoint::text, 'UTF8'));

-- Returns the hash of the checkpoint that an attempt began with, from the row that it is about to replace or clear.
create or replace function rdq._began_with(saved rdq.saved_value, attempt_no integer) returns bytea
language sql stable
return case when (saved).attempt_no = attempt_no then (saved).began_with else rdq._checkpoint_hash((saved).value) end;

-- Keeps that hash for an attempt that has cleared its checkpoint, since it may save the same value again.
create or replace function rdq._note_cleared(cleared rdq.saved_value, attempt_no integer) returns void
language plpgsql
-- Runs with the settings of save_checkpoint().
as $$
begin
  insert into rdq.saved_value (task_id, kind, attempt_no, saved_at, began_with)
  select cleared.task_id, 'cleared', _note_cleared.attempt_no, cleared.saved_at, b.hash
  from rdq._began_with(cleared, _note_cleared.attempt_no) b (hash)
  where b.hash is not null
  on conflict on constraint saved_value_pkey do update
  set (attempt_no, saved_at, began_with) = (excluded.attempt_no, excluded.saved_at, excluded.began_with);
end
$$;

-- Returns when an attempt last changed its checkpoint, if that now differs from the one it began with; otherwise null.
create or replace function rdq._advanced_at(task_id uuid, attempt_no integer) returns timestamptz
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- Reads saved_value_pkey.
  return (
    select s.changed_at
    from rdq.saved_value s
    where s.task_id = _advanced_at.task_id and s.kind = 'checkpoint' and s.attempt_no = _advanced_at.attempt_no
      and rdq._checkpoint_hash(s.value) is distinct from coalesce(s.began_with, (
        select c.began_with from rdq.saved_value c
        where c.task_id = s.task_id and c.kind = 'cleared' and c.attempt_no = s.attempt_no
      ))
  );
end
$$;

-- Decides whether progress still counts in a life that has had so much.
create or replace function rdq._progress_counts(
  policy rdq.queue, runs bigint, doubtful bigint, expired bigint, releases bigint, snoozes bigint
) returns boolean
language plpgsql immutable
as $$
declare
  most_rounds constant bigint := 9;
  -- A long import meets many errors and deploys, however low its limits are. A crash also hurts the tasks beside it.
  always_allowed constant bigint := 1000;
begin
  return runs <= greatest(most_rounds * policy.max_attempts, always_allowed)
    and doubtful <= greatest(most_rounds * policy.ambiguous_attempts, always_allowed)
    and releases <= greatest(most_rounds * policy.max_releases, always_allowed)
    and expired <= most_rounds * policy.vanish_limit
    and snoozes <= most_rounds * rdq._max_snoozes();
end
$$;

-- Returns the mark rdq_progress of an attempt that is ending, or null if it has made no progress that counts. The caller
-- has taken the lease, and not recorded the attempt yet.
create or replace function rdq._progress_mark(
  task_id uuid, life integer, attempt_no integer, policy rdq.queue, outcome text, is_snooze boolean, is_doubtful boolean
) returns jsonb
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  is_own boolean;
begin
  if rdq._advanced_at(task_id, attempt_no) is null then
    return null;
  end if;
  is_own := attempt_no = 1 or not rdq._is_extra(task_id, life);
  return (
    -- Where no doubtful call may be repeated, a restart would grant a task more crashes, each of which leaves a doubt.
    select case when policy.ambiguous_attempts = 1 then jsonb '"snoozes"' else 'true' end
    from rdq._life_counts(task_id, life, has_history => attempt_no > 1) t
    where rdq._progress_counts(
      policy,
      runs => t.runs + (is_own and outcome <> 'RELEASED')::integer,
      doubtful => t.doubtful + (is_own and is_doubtful)::integer,
      expired => t.expired + (outcome = 'LEASE_EXPIRED')::integer,
      releases => t.releases + (is_own and outcome = 'RELEASED' and not is_snooze)::integer,
      snoozes => t.snoozes + is_snooze::integer
    )
  );
end
$$;
