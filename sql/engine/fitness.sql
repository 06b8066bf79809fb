-- Fitness: whether the policy of a waiting task allows another attempt.
--
-- _conclude() has allowed one, but the policy may have changed since, as when an operator forbids repeats during an
-- incident. So a claim asks again, for each task that has a history. The dedupe keys and rdq.why ask the same function
-- what a claim will do.

-- Returns the _once_verdict() of the last attempt that has one in a life of a task that runs once; otherwise null.
create or replace function rdq._once_verdict_of_life(task_id uuid, life integer) returns text
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  -- Reads attempt_pkey backwards.
  return (
    select v.verdict
    from rdq.attempt a
    cross join lateral rdq._once_verdict(true, a.outcome, a.error_class, a.error_type, a.detail) v (verdict)
    where a.task_id = _once_verdict_of_life.task_id
      and (a.life = _once_verdict_of_life.life and v.verdict is not null) is true
    order by a.attempt_no desc
    limit 1
  );
end
$$;

-- Tells whether a dead reason says that the task may have had its effect. A revert keeps that reason, although the
-- attempt in doubt then lies in an earlier life.
create or replace function rdq._is_reason_of_doubt(reason text) returns boolean
language sql immutable
return coalesce(reason in ('AMBIGUOUS', 'VANISHED'), false);

-- Returns the dead reason with which a stored task awaits a person, because it runs once and may have had its effect in
-- this life, or before a redrive that was reverted; otherwise null.
create or replace function rdq._ban(task_id uuid, life integer) returns text
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  return case when (rdq._task_policy(task_id, for_recovery => true)).ambiguous_attempts = 1 then coalesce(
    rdq._once_verdict_of_life(task_id, life),
    (
      select d.reason from rdq.dead d
      where d.task_id = _ban.task_id and (d.life = _ban.life and rdq._is_reason_of_doubt(d.reason)) is true
    )
  ) end;
end
$$;

-- Decides the reason for which a task that has spent so much must die instead of starting; null lets it start. The
-- arguments between life and spent are those of _policy().
create or replace function rdq._verdict_at_claim(
  task_id uuid, life integer, settings rdq.queue, handler text, max_attempts integer, has_policies boolean, spent bigint
) returns text
language plpgsql stable
-- A function, so that a claim of new tasks does not pay for the start of these expressions.
as $$
declare
  policy constant rdq.queue := rdq._policy(settings, handler, max_attempts, has_policies);
begin
  return coalesce(
    case when rdq._runs_once(policy, handler, max_attempts) then rdq._once_verdict_of_life(task_id, life) end,
    case when spent >= policy.max_attempts and not rdq._is_extra(task_id, life) then 'EXHAUSTED' end
  );
end
$$;

-- Returns the reason for which a claim would bury a task, by its deadline or its policy; otherwise null.
create or replace function rdq._unfit_reason(ticket rdq.due, moment timestamptz) returns text
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  if ticket.give_up_at <= moment then
    return 'DEADLINE';
  end if;
  return (
    select rdq._verdict_at_claim(t.id, ticket.life, q.settings, t.handler, t.max_attempts, true, h.spent)
    from rdq.task t
    cross join lateral (select q as settings from rdq.queue q where q.queue = t.queue limit 1) q
    cross join lateral rdq._spending(t.id, ticket.life, true, q.settings) h
    where ticket.has_history and t.id = ticket.task_id
  );
end
$$;
