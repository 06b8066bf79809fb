-- Suspects: a task that kills its worker takes all other tasks of that worker with it. Only the culprit may die of that.
--
-- Most crashes are nobody's fault, so tasks that have vanished first come back as usual. A task becomes a suspect when its
-- next expiry would be its last, by vanish_limit or by its budget. Suspects are tried apart: of those that vanished together,
-- a worker gets an eighth at a time, and so one of up to eight. At the limit, a task dies only if
--
--   nothing else ran on its worker, or
--   twice in a row, nothing else there had vanished before. Once is not enough, because a new task may be a culprit too.
--
-- A vanish_limit or ambiguous_attempts of 1 forbids every repeat, and no task outlasts its budget.
--
-- The findings are in the detail of the attempt, where people and the next claim read them. A worker is known by its name.
-- Two claims under one name may each start a suspect; if these vanish, neither is blamed.

-- Returns the findings about those tasks whose expired lease makes them suspects, or ends them. The caller has taken the leases.
create or replace function rdq._suspicions(leases rdq.lease[])
returns table (task_id uuid, findings jsonb)
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  queues constant record := rdq._batch_queues(array(select l.queue from unnest(leases) l));
begin
  return query
  with suspect as materialized (
    select
      l.task_id, l.runner, l.claimed_at, l.expires_at, h.vanished + 1 as vanished, (t.policy).vanish_limit,
      v.detail as before
    from unnest(leases) l
    cross join lateral (select queues.settings[array_position(queues.names, l.queue)] as settings offset 0) q
    cross join lateral (
      select rdq._policy(q.settings, t.handler, t.max_attempts, queues.has_policies) as policy
      from rdq.task t where t.id = l.task_id limit 1
    ) t
    left join lateral rdq._vanished_before(l.task_id, l.life, l.attempt_no) v on true
    cross join lateral (
      -- After most crashes no task is near a limit, and its history need not be counted.
      select rdq._progress_mark(l.task_id, l.life, l.attempt_no, t.policy, 'LEASE_EXPIRED', false, false) = 'true'
        as restarts
      where v.detail is not null or (t.policy).vanish_limit = 2 or l.attempt_no + 1 >= (t.policy).max_attempts
      offset 0
    ) near
    cross join lateral rdq._spending(l.task_id, l.life, true, t.policy, near.restarts) h
    cross join lateral (select (t.policy).max_attempts - h.spent - 1) b (attempts_left)
    where (t.policy).vanish_limit > 1 and (t.policy).ambiguous_attempts > 1 and b.attempts_left > 0
      and (h.vanished + 2 >= (t.policy).vanish_limit or b.attempts_left = 1)
  ),
  crash as materialized (
    -- No more tasks ran together than the worker has slots; the others were claimed ahead, or not reported yet. One of them
    -- still counts, because nobody knows which one ran.
    select s.runner, c.repeaters,
      least(c.tasks, (select greatest(r.concurrency, 2) from rdq.runner r where r.runner = s.runner and r.concurrency > 0)) as tasks
    from (select s.runner, min(s.claimed_at) as began_at, max(s.expires_at) as ended_at from suspect s group by s.runner) s
    cross join lateral rdq._company(s.runner, s.began_at, s.ended_at, leases) c
  )
  select s.task_id, rdq._crash_verdict(s.vanished, s.vanish_limit, c.tasks - 1, c.repeaters - (s.vanished > 1)::integer, s.before)
  from suspect s
  join crash c on c.runner = s.runner;
end
$$;

-- Decides whether a task is the culprit or a suspect, and returns that for the detail of its attempt. vanished includes this
-- attempt, and before is the detail of the one before it. other_repeaters are those of the others that had vanished before.
create or replace function rdq._crash_verdict(vanished bigint, vanish_limit integer, others bigint, other_repeaters bigint, before jsonb)
returns jsonb
language sql immutable parallel safe
return case
  when vanished >= vanish_limit and others = 0 then
    jsonb_build_object('culprit', format('It has vanished %s times in a row, and this time nothing else ran on its worker.', vanished))
  when vanished > vanish_limit and other_repeaters = 0 and before -> 'other_suspects' = '0' then
    jsonb_build_object('culprit', format(
      'It has vanished %s times in a row. The last two times, no other task on its worker had vanished before.', vanished
    ))
  else jsonb_build_object(
    'suspect', 'It may have crashed its worker, so it is tried apart from other tasks that have vanished.',
    'other_tasks', others, 'other_suspects', other_repeaters,
    'suspects_per_worker', case when vanished > 1 then other_repeaters else others end / 8 + 1
  )
end;

-- Counts the tasks that a worker has held between two times and not reported, and those of them that had vanished before.
create or replace function rdq._company(runner text, began_at timestamptz, ended_at timestamptz, taken rdq.lease[])
returns table (tasks bigint, repeaters bigint)
language sql stable
-- Inlined into its caller. The leases of one crash expire at different times, so some are recorded already (attempt_by_expiry),
-- and some are still there.
as $$
  select count(distinct c.task_id), count(distinct c.task_id) filter (where exists (select from rdq._vanished_before(c.task_id, c.life, c.attempt_no)))
  from (
    select a.task_id, a.life, a.attempt_no, a.started_at
    from rdq.attempt a
    where a.runner = _company.runner collate "C" and a.outcome = 'LEASE_EXPIRED' and a.finished_at > began_at
    union all
    select l.task_id, l.life, l.attempt_no, l.claimed_at from unnest(taken) l where l.runner = _company.runner
    union all
    select l.task_id, l.life, l.attempt_no, l.claimed_at from rdq._worker_leases(_company.runner) l
  ) c
  where c.started_at <= ended_at
$$;

-- Returns the leases of a worker, in all queues.
create or replace function rdq._worker_leases(runner text) returns setof rdq.lease
language sql stable
-- Inlined into its callers. Reads lease_by_expiry in each queue, without the messages that are at a broker.
as $$
  select l.*
  from rdq._low_water_marks(array(select q.queue from rdq.queue q)) w
  cross join lateral (
    select l.*
    from rdq.lease l
    where l.queue = w.queue and l.expires_at >= w.expires_from and l.expires_at < rdq._sent_from()
      and l.runner = _worker_leases.runner collate "C"
    offset 0
  ) l
$$;

-- Returns a row if the attempt before this one, in the same life, ended with an expired lease. If that made the task a
-- suspect, most says how many such tasks may share its worker.
create or replace function rdq._vanished_before(task_id uuid, life integer, attempt_no integer) returns table (detail jsonb, most integer)
language sql stable
-- Inlined into its callers. An imported attempt may have any detail.
as $$
  select a.detail, substring(a.detail ->> 'suspects_per_worker' from '^[1-9][0-9]{0,8}$')::integer
  from rdq.attempt a
  where a.task_id = _vanished_before.task_id and a.attempt_no = _vanished_before.attempt_no - 1
    and (a.life = _vanished_before.life and a.outcome = 'LEASE_EXPIRED') is true
  limit 1
$$;

-- Returns those tasks of a claim with which the worker would have more tasks that have vanished than a suspect among them allows.
create or replace function rdq._beside_suspects(tickets rdq.due[], runner text) returns uuid[]
language plpgsql
-- Runs with the settings of claim().
as $$
declare
  repeater record;
  held bigint;
  accepted integer := 0;
  -- Null while no suspect is among them.
  most integer;
  blocked uuid[] := '{}';
begin
  for repeater in
    select t.task_id, (select v.most from rdq._vanished_before(t.task_id, t.life, h.next_no) v)
    from unnest(tickets) t
    cross join lateral rdq._life_counts(t.task_id, t.life, t.has_history) h
    where h.vanished > 0
  loop
    -- After an ordinary crash there is no suspect, and the leases need not be read. Reads attempt_of_suspect.
    if held is null and (repeater.most is not null or (
      select a.finished_at
      from rdq.attempt a
      where a.outcome = 'LEASE_EXPIRED' and a.detail ? 'suspect' and a.finished_at > now() - interval '1 day'
      order by a.finished_at desc
      limit 1
    ) is not null) then
      select count(*), min(v.most) into held, most
      from rdq._worker_leases(runner) l
      cross join lateral rdq._vanished_before(l.task_id, l.life, l.attempt_no) v
      where l.attempt_no > 1;
    end if;
    if held + accepted >= least(most, repeater.most) then
      blocked := blocked || repeater.task_id;
    else
      accepted := accepted + 1;
      most := least(most, repeater.most);
    end if;
  end loop;
  return blocked;
end
$$;
