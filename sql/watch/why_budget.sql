-- Why, the budget: how many attempts a task has left, and what its progress and its queue do to that.

-- Returns {"budget": ...} with the task's attempts and limits, if the reason with this code is the one that shows them.
-- Otherwise returns an empty object.
create or replace function rdq._budget_facts(task rdq.task, code text) returns jsonb
language plpgsql stable
as $$
declare
  is_live constant boolean := code in ('scheduled', 'backoff', 'ready', 'running', 'claimed_ahead');
  its_life integer;
  deadline timestamptz;
  policy rdq.queue;
  settings rdq.queue;
  has_policies boolean;
  cut text;
  cutter text;
begin
  if not is_live and code <> 'dead' then
    return '{}';
  end if;
  select k.life, nullif(k.give_up_at, 'infinity') into its_life, deadline
  from (
    select d.life, d.give_up_at from rdq.due d where is_live and d.task_id = task.id
    union all select l.life, l.give_up_at from rdq.lease l where is_live and l.task_id = task.id
    union all select x.life, null from rdq.dead x where x.task_id = task.id
    limit 1
  ) k;
  settings := rdq._queue(task.queue);
  has_policies := rdq._has_policies(array[task.queue]);
  policy := rdq._policy(settings, task.handler, task.max_attempts, has_policies);
  if task.max_attempts is not null or has_policies then
    select c.setting, c.cut_by into cut, cutter
    from rdq._policy_cuts(settings, task.handler, task.max_attempts) c limit 1;
  end if;
  return (
    select jsonb_build_object('budget', jsonb_build_object(
      'attempt_count', b.spent, 'attempt_limit', b.attempt_limit, 'limit_reason', b.limit_reason,
      'life_attempts', coalesce(h.next_no - h.first_no, 0), 'restarted_at_attempt', nullif(h.restart_no, h.first_no),
      'is_progress_spent', case when rdq._has_checkpoint(task.id) then nullif(not p.counts, false) end,
      -- attempts_left is shown only for a task that is failing. So not during an extra attempt, which is outside the
      -- budget; not if it has snoozed since its failure; and not if its running attempt has made progress, which
      -- restarts the count.
      'attempts_left', case
        when is_live and not rdq._is_extra(task.id, its_life)
          and exists (select from rdq._causing_attempt(task.id, its_life, counts_release => false))
          and not (p.counts and policy.ambiguous_attempts > 1 and rdq._advanced_at(task.id, h.next_no) is not null)
        then greatest(b.attempt_limit - b.spent, 1)
      end,
      'give_up_at', deadline, 'cut', cut, 'cut_by', cutter
    ))
    from rdq._budget(task.id) b
    cross join rdq._life_counts(task.id, its_life, has_history => true) h
    cross join lateral rdq._progress_counts(policy, h.runs, h.doubtful, h.expired, h.releases, h.snoozes) p (counts)
  );
end
$$;

-- Returns the sentences about the fact "budget", each with a space before it. Most tasks have at most the first.
create or replace function rdq._budget_words(facts jsonb) returns text
language sql stable
return rdq._phrase(
  '[ If it goes on failing alike, it is tried {budget.attempts_left:times} more before it dies.]'
  '[{budget.attempts_left:if}{budget.give_up_at:if} Its deadline may end it sooner.]'
  '[{budget.restarted_at_attempt:if}{has_had_more:if} Progress has restarted the count of its attempts, of which it '
  'has had {budget.life_attempts} in all.]'
  '[{budget.is_progress_spent:if} Its progress has stopped counting, because it has had too many attempts in all.]'
  '[ The {budget.cut_by} of its queue cuts short the {budget.cut} that it or its handler was given.]',
  facts || jsonb_build_object(
    'has_had_more', nullif(facts #> '{budget,life_attempts}' > facts #> '{budget,attempt_count}', false)
  ),
  'line'
);
