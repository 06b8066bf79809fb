-- Unroutable: notices that no worker has a handler. A worker "declines" a task by releasing it because it cannot run
-- it. A handler is unroutable if workers have declined its tasks for ten minutes, and no other worker has taken one.
-- That is too long for a rolling deploy. Its tasks then have a cause (causes/unroutable.sql), which is announced even
-- for one task: cause_failing at once, and cause_over when it ends.
--
-- A missing handler is missing in every lane. So it is "watched" in one row of rdq.incident_record for each queue, from
-- the first declined task until the end. That row has its own id as `destination`, and no announced_at, so it is part
-- of no outage. Its columns have these meanings:
--
--   began_at, reported_at  the first and the latest release
--   retrying               the watched tasks: some of the first that were declined, and some of the latest
--   fingerprint            'declined', and later 'unroutable'. Its tasks have one for each reason that workers give.
--   announced, cause       cause_failing once that was sent, and the fingerprint that the event named
--   expires_at             when a tick looks at the row next

-- Returns how long workers may give back the tasks of a handler that they lack, before rdq calls the handler
-- unroutable. That leaves time for a rolling deploy.
create or replace function rdq._deploy_grace() returns interval
language sql immutable
return interval '10 minutes';

-- Finds the tasks in some rows of rdq.outcome that a worker has given back because it cannot run them. Creates or
-- updates a row of rdq.incident_record for each of their handlers, which _review_declined() then checks. If there are
-- more than `most` tasks, it reads a random sample.
create or replace function rdq._watch_declined(queue text, notes rdq.outcome[], most integer) returns void
language plpgsql
-- Runs with the settings of _read_outcomes().
as $$
declare
  -- The row lists so many of the first declined tasks, and as many of the latest. The first show how long the handler
  -- has been missing. The latest have the shortest backoff, so they are the first to run when a worker has the handler.
  watched_at_each_end constant integer := 15;
  -- In rdq.outcome, a release has the kind FAILED and no error.
  noted constant uuid[] := array(
    select t.id from unnest(notes) n, unnest(n.task_ids, n.errors) t (id, error)
    where n.kind = 'FAILED' and t.error is null order by random() limit most
  );
begin
  if noted = '{}' then
    return;
  end if;
  insert into rdq.incident_record as i (
    incident_id, destination, queue, handler, fingerprint, cause, began_at, failed_at, reported_at, retrying, expires_at
  )
  select
    d.incident_id, d.incident_id, d.queue, d.handler, 'declined', '', min(d.finished_at), min(d.finished_at),
    max(d.finished_at), (array_agg(distinct d.task_id))[:watched_at_each_end], clock_timestamp()
  from unnest(noted) n (id)
  cross join lateral (select d.* from rdq._declined d where d.task_id = n.id limit 1) d
  where d.queue = _watch_declined.queue collate "C"
  group by d.incident_id, d.queue, d.handler
  on conflict (incident_id) do update
  set reported_at = greatest(i.reported_at, excluded.reported_at), retrying = i.retrying[:watched_at_each_end] || array(
    select t.id from unnest(excluded.retrying || i.retrying) with ordinality t (id, place)
    where t.id <> all (i.retrying[:watched_at_each_end]) group by t.id order by min(t.place) limit watched_at_each_end
  );
end
$$;

-- Decides what has become of a handler whose tasks workers have declined. The counts are of a sample of those tasks.
-- The first result that applies is returned:
--
--   taken       a worker runs its tasks
--   gone        the tasks were cancelled, purged or given to another handler
--   forgotten   the tasks are dead. If the handler was unroutable, this waits a day, so that its end can be announced.
--   unroutable  a task was first declined _deploy_grace() ago, and still waits for that reason
--   undecided   none of these, so nothing changes
create or replace function rdq._decide_routing(
  is_taken boolean, waiting bigint, dead bigint, declined_for interval, was_unroutable boolean, quiet_for interval
) returns text
language sql immutable
return case
  when is_taken then 'taken'
  when waiting + dead = 0 then 'gone'
  when waiting = 0 and (not was_unroutable or quiet_for > interval '24 hours') then 'forgotten'
  when declined_for >= rdq._deploy_grace() then 'unroutable'
  else 'undecided'
end;

-- Returns the name by which workers are compared. Calls of rdq.work have different runner names, but all can run the
-- same SQL functions, so they count as the one worker "rdq.work". Any other name is returned as it is.
create or replace function rdq._worker_name(runner text) returns text
language sql immutable
return case when runner like 'rdq.work-%' then 'rdq.work' else runner end;

-- Returns the workers that have really run any of these tasks since a time, and so have its handler. An attempt counts
-- if it succeeded, failed or snoozed, or if it has been running for over a minute.
create or replace function rdq._takers(task_ids uuid[], since timestamptz)
returns table (handler text, runner text, at timestamptz)
language sql stable
-- Inlined. Reads attempt_pkey backwards, and lease_pkey.
as $$
  select (select t.handler from rdq.task t where t.id = g.id), rdq._worker_name(r.runner), r.at
  from unnest(task_ids) g (id)
  cross join lateral (
    (
      select a.runner, a.started_at from rdq.attempt a
      where a.task_id = g.id and (a.outcome in ('SUCCEEDED', 'FAILED') or rdq._is_snooze(a.outcome, a.error_type))
      order by a.attempt_no desc limit 1
    )
    union all (
      -- A lease counts only after a minute, because a worker that declines a task also holds its lease for a moment.
      select l.runner, rdq._now() from rdq.lease l
      where l.task_id = g.id and l.claimed_at < rdq._now() - interval '1 minute' and l.expires_at > rdq._now() limit 1
    )
  ) r (runner, at)
  where r.at > since
$$;

-- Returns those tasks in incident.retrying that still have the incident's queue and handler, and are live or dead but
-- not cancelled. declined_at is the task's first release since the incident began, and declined_by lists the workers
-- that released it. declined_at is null if the task is dead or running. It is also null if the task is long overdue,
-- because of a pause, a backlog or the lack of any worker: a worker may well have the handler by now.
create or replace function rdq._watched_tasks(incident rdq.incident_record)
returns table (task_id uuid, place bigint, is_dead boolean, declined_at timestamptz, declined_by text[])
language sql stable
-- Inlined. Reads only primary keys.
as $$
  select g.id, g.place, k.is_dead,
    case when k.due_at > rdq._now() - rdq._deploy_grace() / 2 then r.first_at end, r.runners
  from unnest(incident.retrying) with ordinality g (id, place)
  cross join lateral (
    select d.due_at, false as is_dead from rdq.due d where d.task_id = g.id
    union all select null, false from rdq.lease l where l.task_id = g.id
    union all select null, true from rdq.dead d where d.task_id = g.id and d.reason <> 'CANCELLED'
    limit 1
  ) k
  cross join lateral (
    select min(a.finished_at) as first_at, array_agg(distinct rdq._worker_name(a.runner)) as runners from rdq.attempt a
    where a.task_id = g.id and a.outcome = 'RELEASED' and a.finished_at >= incident.began_at
      and not rdq._is_snooze(a.outcome, a.error_type)
  ) r
  where (select (t.queue, t.handler) = (incident.queue, incident.handler) from rdq.task t where t.id = g.id)
$$;

-- Checks the handlers whose tasks workers have declined, and announces when one becomes unroutable or is found again.
-- It takes their rows from the first `most` incidents whose expires_at has passed, and returns whether there were any.
create or replace function rdq._review_declined(queue text, most integer, announces boolean) returns boolean
language plpgsql
-- Runs with the settings of _read_outcomes().
as $$
declare
  look_every constant interval := '30 seconds';
  -- So many of the queue's latest tasks in each state are searched for a worker that has the handler.
  most_latest constant integer := 200;
  moment constant timestamptz := clock_timestamp();
  since constant timestamptz := moment - rdq._deploy_grace();
  incident rdq.incident_record;
  -- For each handler, the runners that have taken it, and when.
  takers jsonb;
  watched record;
  finding text;
begin
  for incident in
    select i.*
    from (
      select i.* from rdq.incident_record i
      where i.queue = _review_declined.queue collate "C" and i.expires_at < rdq._now() order by i.expires_at limit most
    ) i
    where i.destination = i.incident_id
  loop
    if takers is null then
      select coalesce(jsonb_object_agg(h.handler, h.runs), '{}') into takers
      from (
        select t.handler, jsonb_agg(t) as runs
        from rdq._latest_tasks(incident.queue, since, most_latest) l, rdq._takers(l.task_ids, since) t
        where t.handler is not null group by t.handler
      ) h;
    end if;
    with task as materialized (select w.* from rdq._watched_tasks(incident) w)
    select
      array_agg(w.task_id order by w.place) as ids, (array_agg(w.task_id order by w.declined_at))[1] as oldest,
      count(*) filter (where not w.is_dead) as waiting, count(*) filter (where w.is_dead) as dead,
      moment - min(w.declined_at) as declined_for,
      exists (select from rdq._takers(incident.retrying, incident.began_at) t where t.handler = incident.handler)
        -- Other tasks of the handler count only if a different worker ran them. A worker that runs those, and declines
        -- these, has a version of the handler that does not fit their arguments.
        or exists (
          select from jsonb_to_recordset(takers -> incident.handler) t (runner text, at timestamptz)
          where t.at > incident.began_at and not exists (select from task o where t.runner = any (o.declined_by))
        ) as is_taken
    into watched
    from task w;
    finding := rdq._decide_routing(
      watched.is_taken, watched.waiting, watched.dead, watched.declined_for,
      was_unroutable => incident.fingerprint = 'unroutable', quiet_for => moment - incident.reported_at
    );
    if finding in ('unroutable', 'undecided') then
      update rdq.incident_record i
      set retrying = watched.ids, expires_at = moment + look_every,
        fingerprint = case finding when 'unroutable' then finding else i.fingerprint end
      where i.incident_id = incident.incident_id;
    else
      delete from rdq.incident_record i where i.incident_id = incident.incident_id;
    end if;
    if announces and finding = 'unroutable' and incident.announced = '{}' then
      perform rdq._notify_unroutable(incident, watched.oldest);
    elsif announces and finding in ('taken', 'gone') and incident.announced <> '{}' then
      perform rdq._notify_routable(incident, finding);
    end if;
    -- _notify_about() writes a row of rdq.incident_news for every event, but only outages use it.
    delete from rdq.incident_news n where n.incident_id = incident.incident_id;
  end loop;
  return found;
end
$$;

-- Returns one attempt in which a worker has declined a task of an unroutable handler, and whose cause is one of these
-- fingerprints; or no row. rdq.cause_advice uses it as an example of the cause.
create or replace function rdq._unroutable_release(queue text, fingerprints text[]) returns setof rdq.attempt
language plpgsql stable
-- Runs with the settings of cause_advice(). Reads incident_by_fingerprint backwards.
as $$
declare
  most_handlers constant integer := 50;
begin
  return query
  select (r.attempt).*
  from (
    select i.handler, i.retrying from rdq.incident_record i
    where i.fingerprint = 'unroutable' and i.queue = _unroutable_release.queue collate "C"
    order by i.reported_at desc limit most_handlers
  ) i
  cross join lateral (
    select distinct on (a.message collate "C") a::rdq.attempt as attempt
    from unnest(i.retrying) t (id)
    cross join lateral (select d.life from rdq.due d where d.task_id = t.id limit 1) d
    cross join lateral rdq._causing_attempt(t.id, d.life) a
    where a.outcome = 'RELEASED'
  ) r
  where rdq._cause_of(i.handler, r.attempt, null) collate "C" = any (fingerprints)
  limit 1;
end
$$;

-- Announces an unroutable handler, with the reason for which one of its tasks was declined.
create or replace function rdq._notify_unroutable(incident rdq.incident_record, task_id uuid) returns void
language plpgsql
-- Runs with the settings of _read_outcomes().
as $$
declare
  -- Announcements show no more of an error's message than this.
  message_length constant integer := 200;
  declined record;
begin
  select a.task_id, left(a.message, message_length) as message, a.code_version,
    rdq._cause_of(incident.handler, a, null) as fingerprint
  into declined
  from rdq._declined d
  join rdq.attempt a on (a.task_id, a.attempt_no) = (d.task_id, d.attempt_no)
  -- A task that delivers an event is never announced, or one event could lead to another without end.
  where d.task_id = _notify_unroutable.task_id
    and (select t.headers ? 'rdq.event' from rdq.task t where t.id = d.task_id) is not true;
  if not found then
    return;
  end if;
  update rdq.incident_record i
  set announced = '{cause_failing}', task_id = declined.task_id, error_type = 'RELEASED', message = declined.message,
    cause = declined.fingerprint
  where i.incident_id = incident.incident_id
  returning i.* into incident;
  perform rdq._notify_about(
    incident, 'cause_failing',
    concat(
      format('Unroutable: workers have been handing back tasks of `%s` for %s in queue `%s`.',
        incident.handler, rdq._in_words(clock_timestamp() - incident.began_at), incident.queue),
      rdq._error_for_chat(null, incident.message),
      E'\nStart a worker that can run them, or they will die. If a name is wrong, cancel, correct and redrive them.'
    ),
    jsonb_build_object(
      'task_id', incident.task_id, 'lane', null, 'lanes', '[]'::jsonb, 'again', false, 'error_class', null,
      'message', rdq._message_for_event(incident.message), 'code_version', declined.code_version,
      'fingerprint', incident.cause
    )
  );
end
$$;

-- Announces that a handler is no longer unroutable, and what is left. finding is that of _decide_routing().
create or replace function rdq._notify_routable(incident rdq.incident_record, finding text) returns void
language plpgsql
-- Runs with the settings of _read_outcomes().
as $$
declare
  -- There is no need to count further: _with_noun() has the same words for any count above a thousand.
  most_letters constant integer := 1001;
  dead constant bigint := (
    select count(*) from rdq._cause_letters(incident.queue, incident.cause, null, most_letters)
  );
  waiting constant bigint := (
    select count(*) from rdq._watched_tasks(incident) w
    where not w.is_dead and (select true from rdq._declined d where d.task_id = w.task_id)
  );
  command constant text := case
    when dead > 0 then format('rdq-runner dlq redrive --queue %s --cause %s', incident.queue, incident.cause)
  end;
begin
  perform rdq._notify_about(
    incident, 'cause_over',
    concat(
      format(case finding
        when 'taken' then 'A cause is probably over: a worker takes tasks of `%s` in queue `%s` now.'
        else 'A cause is probably over: the tasks that were handed back no longer wait for `%s` in queue `%s`.'
      end, incident.handler, incident.queue),
      case when finding = 'taken' then E'\nAny that still wait are tried when their backoff ends.' end,
      E'\nDead: ' || rdq._with_noun(nullif(dead, 0), 'task', 'tasks') || '. To send them: `' || command || '`',
      case when exists (
        select from rdq._expired_among(array(
          select d.task_id from rdq._cause_letters(incident.queue, incident.cause, null, most_letters) d
        ), clock_timestamp())
      ) then rdq._expiry_for_chat() end
    ),
    jsonb_build_object(
      'cause', incident.cause, 'message', rdq._message_for_event(incident.message), 'lane', null, 'lanes', '[]'::jsonb,
      'dead_letters', dead, 'retrying', waiting, 'at_least', finding = 'taken' or dead = most_letters,
      'command', command, 'fingerprint', incident.cause
    )
  );
end
$$;
