-- Follow: which tasks recovery has, and when each may go. A row of rdq.recovery_task says only that a task is worth a look: whoever
-- redrives, cancels or purges it leaves the row, and recovery drops that when it gets there.

create or replace function rdq._follow_tasks(queue text, facts rdq._fact[], every interval, within interval) returns void
language plpgsql
-- Runs with the settings of _read_outcomes().
as $$
declare
  settings constant rdq.queue := rdq._queue(queue);
  tasks rdq.recovery_task[];
  dropped uuid[];
  former uuid[];
begin
  with noted as materialized (
    select f.task_id, array_agg(f::rdq._fact order by f.own_no desc nulls last) as facts, bool_or(f.kind = 'ADOPTED') as is_adopted
    from unnest(facts) f
    where f.kind not in ('SEEN', 'SUCCEEDED')
    group by f.task_id
  )
  select
    array_agg(t.task) filter (where t.is_wanted), array_agg(c.task_id) filter (where c.verdict = 'never' and m.task_id is not null)
  into tasks, dropped
  from rdq._candidates(settings.queue, array(select n.task_id from noted n)) c
  full join noted n on n.task_id = c.task_id
  left join lateral (select m.* from rdq.recovery_task m where m.task_id = c.task_id limit 1) m on true
  cross join lateral (
    select coalesce(case when m.since = c.since then m.incident_id end, (
      select f.incident_id from unnest(n.facts) f
      where coalesce(f.fingerprint = (c.letter).fingerprint, f.own_no = (c.own_failure).attempt_no) limit 1
    )) as id
    offset 0
  ) i
  cross join lateral (
    select
      -- A task that retries within "every" asks by itself.
      c.verdict in ('now', 'later') and i.id is not null and (c.letter).reason is distinct from 'BEHIND'
        and (m.task_id is not null or (c.letter).task_id is not null or c.due_at > c.since + every or n.is_adopted) as is_wanted,
      rdq._after_failure(
        case when m.life = c.life then m::rdq.recovery_task end, i.id, c.since, least(c.since + within, c.give_up_at), c.failure, every,
        is_adopted => n.is_adopted, dead_reason => (c.letter).reason,
        is_strict => settings.lane_order = 'strict' and c.lane_id is not null, blames => rdq._blames_destination(c.failure, settings),
        has_worked => case when (c.failure).extra is not null then
          (rdq._last_success(settings.queue, c.lane_id, c.handler, m.failed_at, (c.failure).finished_at, 'infinity', 200)).at is not null
        end
      ) as task
    offset 0
  ) t;
  perform rdq._unfollow(dropped) where dropped is not null;
  if tasks is null then
    return;
  end if;
  with replaced as (
    delete from rdq.recovery_task m where m.task_id = any (array(select t.task_id from unnest(tasks) t)) returning m.incident_id
  )
  select array_agg(distinct r.incident_id) into former from replaced r;
  insert into rdq.recovery_task select t.* from unnest(tasks) t;
  perform rdq._begin_recovery(t.incident_id, every, min(t.due_at), max(a.asked_until))
  from (
    select t.incident_id, t.task_id, t.due_at from unnest(tasks) t where t.due_at is not null
    union all
    select p.id, null, '-infinity'
    from (select distinct t.failed_at, t.incident_id from unnest(tasks) t where t.due_at is null order by 1) t
    cross join lateral rdq._count_refusals(t.incident_id, t.failed_at, every) p (id)
  ) t
  left join lateral (select a.asked_until from rdq.attempt a where a.task_id = t.task_id order by a.attempt_no desc limit 1) a on true
  group by t.incident_id;
  perform rdq._end_recoveries(former);
end
$$;

comment on function rdq._follow_tasks(text, rdq._fact[], interval, interval) is 'Follows the tasks of some facts that recovery may send.';

create or replace function rdq._after_failure(
  task rdq.recovery_task, incident_id uuid, since timestamptz, ends_at timestamptz, failure rdq.attempt, every interval,
  is_adopted boolean, dead_reason text, is_strict boolean, blames boolean, has_worked boolean
) returns rdq.recovery_task
language plpgsql
as $$
declare
  is_down constant boolean := blames and has_worked is not true;
  is_asked constant boolean := (failure.asked_until > failure.finished_at) is true;
  is_early constant boolean := (failure.started_at < task.due_at) is true;
  tries integer;
begin
  if (task.since, task.failed_at) = (since, failure.finished_at) then
    return task;
  elsif task.task_id is null then
    select 1, 3, 12 - count(*) into task.backoff, task.news_left, task.tries_left
    from rdq.attempt a
    where a.task_id = failure.task_id and a.life = failure.life and a.attempt_no < failure.attempt_no and a.extra is not null
      and a.outcome <> 'RELEASED' and not (is_adopted or is_strict or blames or rdq._blames_destination(a, rdq._queue(a.queue)));
    if dead_reason = 'DEAD_LETTERED' then
      select rdq._earlier_tries(t.headers) into tries from rdq.task t where t.id = failure.task_id;
    end if;
    -- A broker's letter that came back late is a new task, but goes on as after an extra attempt that has failed.
    if tries > 0 then
      select since, 2 ^ least(tries - 1, case when blames then 3 else 12 end), task.tries_left - case when blames then 0 else tries end
      into task.since, task.backoff, task.tries_left;
    end if;
  end if;
  task.last_try_at := ends_at - least(greatest(2 * every, '10 minutes'), (ends_at - since) / 4);
  task.tries_left := task.tries_left - (failure.extra is not null and not blames and not is_strict)::integer;
  if task.since = since then
    -- An extra attempt has failed.
    task.news_left := task.news_left - (is_early and not is_down and not is_asked)::integer;
    if blames and (is_asked or is_early) then
      null;
    elsif is_strict then
      task.backoff := case when is_down then 1 else least(2 * task.backoff, 12) end;
    else
      task.backoff := least(2 * task.backoff, case
        when failure.error_class = 'TRANSIENT' then 12 when is_down then greatest(task.backoff, 12) else 100000
      end);
    end if;
    task.due_at := case
      when is_asked and blames then failure.asked_until
      when is_strict and is_down then failure.finished_at
      else failure.finished_at + least(task.backoff, extract(epoch from ends_at - since) / extract(epoch from every)) * every
    end;
  elsif dead_reason = 'PERMANENT' and not is_adopted then
    task.due_at := null;
  elsif dead_reason is not null or blames or task.due_at is null then
    -- Those that were never tried go first.
    task.due_at := case when task.due_at > '-infinity' then since else '-infinity' end;
    task.backoff := 1;
  end if;
  -- Of the twelve tries, one is kept for news, and one for the end.
  if failure.finished_at < task.last_try_at and task.due_at is not null
    and (task.due_at > task.last_try_at or task.tries_left <= 1 + least(task.news_left, 1))
  then
    task.due_at := task.last_try_at;
  end if;
  select failure.task_id, incident_id, failure.queue, since, failure.life, failure.finished_at, floor(random() * 2147483647)
  into task.task_id, task.incident_id, task.queue, task.since, task.life, task.failed_at, task.lot;
  return task;
end
$$;

comment on function rdq._after_failure(
  rdq.recovery_task, uuid, timestamptz, timestamptz, rdq.attempt, interval, boolean, text, boolean, boolean, boolean
) is
'Decides when a task may go next. task is null for a new one. blames says that the error speaks of the destination, and has_worked
that something has succeeded there since the task''s last failure.';

create or replace function rdq._count_refusals(incident_id uuid, refused_at timestamptz, every interval) returns setof uuid
language plpgsql
-- Runs with the settings of _follow_tasks().
as $$
declare
  here constant rdq.incident_record := (select i from rdq.incident_record i where i.incident_id = _count_refusals.incident_id);
  -- Before that, retention may have deleted the successes.
  kept_since constant timestamptz := coalesce(clock_timestamp() - (rdq._queue(here.queue)).keep_succeeded, '-infinity');
  waiting rdq.recovery_task[];
  down record;
  started_at timestamptz;
  worked_at timestamptz;
  counted uuid[];
begin
  waiting := array(
    select m.task
    from rdq._incidents_at(here.destination, 200) i
    cross join lateral (
      select m as task from rdq.recovery_task m
      where m.incident_id = i.incident_id and m.due_at is null and m.failed_at <= refused_at offset 0
    ) m
  );
  if waiting = '{}' then
    return;
  end if;
  -- A few failures in a busy lane are no outage, unless nothing has succeeded for a while.
  select max(i.down_at) as at, max(least(i.down_at, refused_at - case when i.streak < 5 then every / 5 else '0' end)) as since into down
  from rdq._incidents_at(here.destination, 200) i
  where i.down_at is not null and i.began_at <= refused_at and (i.down_at <= refused_at or i.streak_since < refused_at);
  select min(a.started_at) into started_at from unnest(waiting) w, rdq._last_failure(w.task_id, w.life) a where w.failed_at = refused_at;
  -- A request that had left before a success did may have met the old key.
  select greatest(kept_since, s.at, case when s.is_unknown then refused_at - interval '1 microsecond' end) into worked_at
  from rdq._last_success(
    here.queue, case when here.lane is not null then here.destination end, case when here.lane is null then here.handler end,
    (select least(min(w.failed_at), down.since) from unnest(waiting) w), refused_at, started_at
  ) s;
  delete from rdq.recovery_task m where m.task_id = any (array(select w.task_id from unnest(waiting) w where w.failed_at <= worked_at));
  if (down.since > worked_at or 5 <= (
    select count(*) from unnest(waiting) w, rdq._last_failure(w.task_id, w.life) a where w.failed_at > worked_at and a.is_refusal
  )) is not true then
    -- A 405 or a redirect starts no streak.
    delete from rdq.recovery_task m
    where m.task_id = any (array(select w.task_id from unnest(waiting) w, rdq._last_failure(w.task_id, w.life) a
      where a.is_refusal is null));
    return;
  end if;
  with task as (
    update rdq.recovery_task m set due_at = '-infinity' where m.task_id = any (array(select w.task_id from unnest(waiting) w))
    returning m.incident_id
  )
  select array_agg(distinct t.incident_id) into counted from task t;
  update rdq.incident_record i set down_at = greatest(i.down_at, refused_at) where i.incident_id = any (counted);
  return query select unnest(counted);
end
$$;

comment on function rdq._count_refusals(uuid, timestamptz, interval) is
'One refusal is the fault of its task. Five with no success between, or any at a destination that is down, are that of the destination.
Lets those up to a time count if so, and returns their incidents.';

create or replace function rdq._unfollow(task_ids uuid[], have_succeeded boolean default false) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
declare
  changed uuid[];
begin
  with dropped as (
    delete from rdq.recovery_task m where m.task_id = any (task_ids)
    returning m.*, (
      select d.dead_at from rdq.dead d where d.task_id = m.task_id and d.reason <> 'CANCELLED' and not rdq._is_superseded(d.task_id)
    ), have_succeeded or (select a.outcome = 'SUCCEEDED' from rdq.attempt a where a.task_id = m.task_id order by a.attempt_no desc limit 1)
      as is_delivered
  ),
  counted as (
    update rdq.incident_record i
    set delivered = i.delivered + c.delivered, given_up = i.given_up + c.given_up, lost = i.lost + c.lost,
      review_at = case when i.announced_at is not null then now() end
    from (
      select d.incident_id, count(*) filter (where d.is_delivered) as delivered, count(*) filter (where d.dead_at = d.since) as given_up,
        count(*) filter (where d.dead_at <> d.since) as lost
      from dropped d
      where d.due_at is not null
      group by d.incident_id
    ) c
    where i.ctid = (select o.ctid from rdq.incident_record o where o.incident_id = c.incident_id)
    returning i.incident_id
  )
  select array_agg(c.incident_id) into changed from counted c;
  perform rdq._end_recoveries(changed);
end
$$;

comment on function rdq._unfollow(uuid[], boolean) is 'Stops following tasks, and counts what has become of them.';
