-- Why, for a task that something else may send: recovery, or a person's run. why.sql explains the columns of a reason.

-- Returns the reasons that say whether recovery will try a dead letter or a waiting task, and if not, why. It adds
-- 'denied' or 'pattern' if the error seems to need a person.
create or replace function rdq._why_recovery(task rdq.task)
returns table (code text, kind text, not_before timestamptz, facts jsonb)
language plpgsql stable
as $$
declare
  own record;
  -- The _eligibility() of the task that decides whether this one is sent: the task itself or, if it is parked, the
  -- first letter of its lane.
  leader record;
  followed rdq.recovery_task;
  incident rdq.incident_record;
  stop rdq.recovery_cause;
  latest rdq.attempt;
  within constant interval := (select s.within from rdq._recover_setting(task.queue) s);
  recover_until constant timestamptz := case when within is not null then rdq._recover_until(task.queue, task.id) end;
begin
  select e.* into own from rdq._eligibility(task.queue, array[task.id]) e;
  leader := own;
  if (own.letter).reason = 'BEHIND' then
    select e.* into leader
    from rdq._may_recover(task.queue, array[task.id]) m, rdq._eligibility(task.queue, array[(m.head).task_id]) e;
  end if;
  if within is not null then
    select m.* into followed from rdq.recovery_task m where m.task_id = leader.task_id;
    select i.* into incident from rdq.incident_record i where i.incident_id = followed.incident_id;
    select c.* into stop from rdq.recovery_cause c
    where c.queue = task.queue and c.fingerprint = coalesce((leader.letter).fingerprint, incident.fingerprint);
  end if;

  kind := case
    when within is null then 'off'
    when own.obstacle = 'old' and own.since < (select q.since from rdq.recovery_queue q where q.queue = task.queue)
      then 'before_setting'
    when own.verdict in ('never', 'gone') then own.obstacle
    when recover_until is not null then null
    when leader.task_id is null or (leader.letter).reason = 'BEHIND' then 'head'
    when followed.due_at is not null then case when followed.tries_left <= 0 then 'no_tries' end
    when followed.task_id is not null then 'doubtful'
    when rdq._is_unread(task.queue, leader.task_id, leader.since)
      then case when stop.stopped_at is null then 'unread' end
    when (leader.letter).reason = 'PERMANENT' and rdq._is_doubtful(leader.failure) then 'own_refusal'
    else 'not_followed'
  end;
  facts := jsonb_build_object('fingerprint', coalesce((leader.letter).fingerprint, incident.fingerprint));

  if kind is null then
    latest := rdq._latest_failure(incident.incident_id);
    facts := facts
      || jsonb_build_object('recover_until', recover_until, 'latest_error', rdq._changed_error(incident, latest));
    return query
    select r.code, r.kind, case when r.not_before < recover_until then r.not_before else 'infinity' end,
      _why_recovery.facts || r.facts
    from rdq._why_followed(task, incident, stop, leader.obstacle, leader.task_id, leader.since) r;
    return query
    select 'pattern', p.code, null::timestamptz, p.facts
    from rdq._failure_pattern(incident, latest, rdq._queue(task.queue)) p
    where latest.queue = task.queue;
  elsif kind in ('unread', 'doubtful') then
    -- A task that is still retrying (it has a due_at) will run whatever recovery decides, and recovery may send it at
    -- once.
    return query
    select 'recovery_undecided', kind, case when own.due_at is not null then statement_timestamp() end,
      facts || jsonb_build_object('status', rdq._status_of(own.failure))
    where own.obstacle is distinct from 'under_way';
  -- Say that recovery does not take it only for a dead letter: a waiting task has its own retries. Nor is it worth
  -- saying that recovery is off for a letter that it would never take.
  elsif own.due_at is null and not (kind = 'off' and (
    (own.letter).reason = 'CANCELLED' or rdq._died_of_snoozing((own.letter).error_class, (own.letter).error_type)
  )) then
    code := case kind when 'superseded' then kind else 'not_recovering' end;
    facts := facts || jsonb_build_object(
      'status', case kind when 'own_refusal' then rdq._status_of(leader.failure) end,
      'announced', (
        select true from rdq._dead_event(task.id, task.queue, 'SENT')
        where kind not in ('off', 'announced') and (rdq._on_dead(task.queue)).target is not null
      ),
      'given_up_at', case kind when 'old' then own.since + within end,
      'left_out', (select p.code from rdq._left_out_phrases() p where 'source_' || p.code = kind)
    );
    kind := case when starts_with(kind, 'source_') then 'source' else nullif(kind, code) end;
    return next;
  end if;

  latest := case when latest.queue = task.queue then latest else own.failure end;
  return query
  select 'denied', null, not_before,
    jsonb_build_object('error', rdq._error_line(latest.error_type, rdq._shown_message(latest.message, task.queue)))
  where rdq._blames_credentials(latest) and (own.letter).reason is distinct from 'CANCELLED'
    and not rdq._died_of_snoozing((own.letter).error_class, (own.letter).error_type)
    -- In the states PROVEN and SENDING a probe has succeeded since, so the denial is over.
    and (incident.state in ('PROVEN', 'SENDING')) is not true;
end
$$;

-- Tells whether a task's failure at failed_at is still waiting in rdq.outcome for a tick to read it.
create or replace function rdq._is_unread(queue text, task_id uuid, failed_at timestamptz) returns boolean
language plpgsql stable
as $$
declare
  -- A row of rdq.outcome is written a moment after its attempts have ended, so comparing times misses the tasks of the
  -- oldest rows. So many of those are searched for the id.
  oldest_notes constant integer := 5;
begin
  return (failed_at >= (select * from rdq._unread_since(queue))) is true or exists (
    select
    from (select o.task_ids from rdq.outcome o where o.queue = _is_unread.queue order by o.at limit oldest_notes) o
    where task_id = any (o.task_ids)
  );
end
$$;

-- Returns the earliest time of an incident's next probe, or null unless it is RESTING.
create or replace function rdq._resting_until(incident rdq.incident_record) returns timestamptz
language plpgsql stable
as $$
begin
  return case incident.state when 'RESTING' then rdq._next_probe_at(
    incident, (select s from rdq.probe_stream s where s.stream_id = incident.stream_id),
    first_due_at => (select min(m.due_at) from rdq.recovery_task m where m.incident_id = incident.incident_id)
  ) end;
end
$$;

-- Returns the reason for a task that recovery is going to try: recovering, recovery_paused or recovery_stopped.
-- obstacle and since are what _eligibility() says of leader_id, which is the task or the head that it is parked behind.
-- incident is null until a tick has read the death.
create or replace function rdq._why_followed(
  task rdq.task, incident rdq.incident_record, stop rdq.recovery_cause, obstacle text, leader_id uuid, since timestamptz
)
returns table (code text, kind text, not_before timestamptz, facts jsonb)
language plpgsql stable
as $$
declare
  pause record;
  probe_at constant timestamptz := rdq._resting_until(incident);
begin
  select p.* into pause from rdq._why_paused(task) p;
  code := 'recovery_paused';
  not_before := 'infinity';
  if stop.stopped_at is not null then
    code := 'recovery_stopped';
    facts := jsonb_build_object('stopped_at', stop.stopped_at, 'actor', stop.stopped_by, 'reason', stop.stop_reason);
  elsif pause.code is not null then
    kind := coalesce(pause.kind, case pause.code when 'paused' then 'lane' else 'queue' end);
    not_before := greatest(pause.not_before, probe_at);
    facts := pause.facts;
  elsif obstacle = 'in_run' then
    kind := 'run';
    facts := coalesce((
      select jsonb_build_object('run_id', r.run_id, 'run_state', r.state)
      from rdq._runs_of_people(task.queue) r
      where rdq._may_see_redrive(r.queues, r.filter, rdq._queue_patterns('viewer'))
        and exists (select from rdq._wanted_by(r, array[leader_id], array[since]))
      limit 1
    ), '{}');
  else
    code := 'recovering';
    kind := case
      when obstacle = 'under_way' then 'under_way'
      when incident.state = 'PROBING' then 'probing'
      when incident.state in ('PROVEN', 'SENDING') then 'sending'
      when probe_at <= clock_timestamp() then 'due'
    end;
    not_before := greatest(probe_at, statement_timestamp());
    facts := jsonb_build_object('next_probe_at', case when isfinite(probe_at) then probe_at end);
  end if;
  return next;
end
$$;

-- Returns a reason for each unfinished run of a person that has yet to get to a task, and that the caller may see.
-- letter is null unless the task is dead.
create or replace function rdq._why_in_run(task rdq.task, letter rdq.dead)
returns table (code text, kind text, not_before timestamptz, facts jsonb)
language plpgsql stable
as $$
declare
  -- No index leads from a task to its batch. So if a run has more tasks left than this, its ids are not read, and the
  -- task is tested against the run's filter instead.
  most_read constant integer := 10000;
  run rdq.run;
  is_large boolean;
begin
  -- Reads the index run_open, and then batch_pending.
  for run in
    select r.* from rdq.run r
    where r.settled_at is null and r.finished_at is null and not r.is_recovery
      and coalesce(r.filter ->> 'queue' = task.queue, rdq._permitted(task.queue, r.queues))
      and rdq._may_see_redrive(r.queues, r.filter, (select rdq._queue_patterns('viewer')))
    order by r.began_at
  loop
    is_large := run.matched - run.done > most_read;
    if is_large then
      -- Ignore the filter's "where": the answer would tell a viewer something about the payload.
      continue when letter.task_id is null or (select s.state <> all (run.states) from rdq._state_of(task.id) s)
        or rdq._matches(letter, rdq._criteria(run) - 'where', run.queues) is not true;
    else
      -- A run skips a letter that has died anew since it was selected.
      continue when not exists (
        select from rdq._pending(run.run_id) p
        where p.task_id = task.id
          and (p.state not in ('dead', 'archived') or letter.dead_at <= run.began_at or rdq._is_out(task.id))
      );
    end if;
    code := 'in_run';
    kind := case when run.state <> 'RUNNING' then 'stopped' end;
    not_before := case when run.verb = 'redrive' then timestamptz 'infinity' end;
    facts := jsonb_build_object(
      'run_id', run.run_id, 'verb', run.verb, 'state', run.state, 'actor', run.actor,
      'by_filter', nullif(is_large, false)
    );
    return next;
  end loop;
end
$$;
