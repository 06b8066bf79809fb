-- Fatal attempt: which attempt gives a dead letter its error and its fingerprint.
--
-- That is its last failure or expired lease, with two exceptions. A task that dies of a release shows that: the last of
-- too many (UNROUTABLE), or the one that interrupted a task which runs once (AMBIGUOUS). One that dies of snoozing
-- shows its last snooze, whatever it had failed of before.

-- Returns the attempt of a task that dies for a reason; no row if it has none. Give the dead_at of a letter that exists
-- already, because the extra attempts of recovery since then have left it as it was.
-- For the death before a redrive, give the life and the time that this began: attempts before either count.
create or replace function rdq._fatal_attempt(
  task_id uuid, reason text, dead_at timestamptz default null,
  before_life integer default null, before_time timestamptz default null
) returns setof rdq.attempt
language sql stable
-- Inlined. Reads attempt_pkey backwards.
as $$
  select (fatal.attempt).*
  from (
    select case
      when rdq._is_snooze(a.outcome, a.error_type) and not rdq._is_fatal_snooze(a.detail, reason)
        then rdq._last_result(a.task_id, a.attempt_no)
      else a::rdq.attempt
    end
    from (
      select a.* from rdq.attempt a
      where a.task_id = _fatal_attempt.task_id
        and (before_life is null or a.life < before_life or a.finished_at < before_time)
        and (rdq._is_result_or_snooze(a.outcome, a.error_type) or reason = 'UNROUTABLE'
          or reason = 'AMBIGUOUS' and rdq._had_begun(a.detail))
        and (dead_at is null or a.extra is null or a.finished_at <= dead_at)
      order by a.attempt_no desc limit 1
    ) a
    offset 0
  ) fatal (attempt)
  where (fatal.attempt).task_id is not null
$$;

-- Tells whether a task that dies for a reason after a snooze with this detail dies of snoozing. It can also be
-- EXHAUSTED by its earlier failures, if somebody has lowered max_attempts.
create or replace function rdq._is_fatal_snooze(detail jsonb, reason text) returns boolean
language sql immutable parallel safe
return (reason = 'DEADLINE' or reason = 'EXHAUSTED' and rdq._counted_snoozes(detail) > rdq._max_snoozes()) is true;

-- Tells whether a dead letter has died of snoozing; never null. A failure whose type has that name would have a class.
create or replace function rdq._died_of_snoozing(error_class text, error_type text) returns boolean
language sql immutable parallel safe
return (error_type = 'SNOOZED' and error_class is null) is true;

-- Tells whether a task is a dead letter, also in the archive, that has died of snoozing.
create or replace function rdq._is_snoozed_letter(task_id uuid) returns boolean
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  return (
    select rdq._died_of_snoozing(d.error_class, d.error_type)
    from rdq._all_dead d where d.task_id = _is_snoozed_letter.task_id limit 1
  ) is true;
end
$$;
