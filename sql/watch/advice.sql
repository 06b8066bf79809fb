-- Advice: whether a cause needs a person, judging by its latest errors and by what keeps rdq from trying its tasks.
--
--   incident   one fingerprint at one destination (a lane, or a handler without lanes): a row of rdq.incident_record.
--              Its state is null unless recovery is working on it
--   latest     the incident's latest failed attempt
--   changed    the error of the latest probe, if it differs from the incident's own
--   pattern    what the attempts around a failure suggest: deploy, same_tasks or all_fail (advice_evidence.sql)
--   hold       how a person keeps the tasks from being tried: stopped, paused or run_waits
--
-- rdq cannot know that an error will end, so it never advises doing nothing. Unlike cause_standing(), this counts no
-- tasks, and is cheap enough for a list to call it for each row.

create or replace function rdq.cause_advice(queue text, fingerprints text[], lane text default null)
returns table (code text, needs_person boolean, action text, reason text, latest_error text, task_id uuid)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  name constant text collate "C" := queue;
  prints constant text[] collate "C" := fingerprints;
  only_lane constant uuid := rdq._lane_id(name, lane collate "C");
  -- _failure_pattern() reads many attempts, so it is called for only so many of the incidents that are still being
  -- tried.
  most_patterns constant integer := 5;
  most_doubted constant integer := 50;
  -- So many letters are checked for a deadline that has passed. Each costs seven pages, for every cause of a list, and
  -- the preview of the redrive counts them all.
  most_timed constant integer := 3;
  -- The advice says when an outage began only if that was at least this long ago.
  notable_span constant interval := '10 minutes';
  settings rdq.queue;
begin
  perform rdq._require('viewer', name), rdq._check_fingerprints(prints);
  settings := rdq._queue(name);
  return query
  with known as materialized (
    select r.*, rdq._changed_error(r.incident, r.latest) as changed
    from (
      select r.*, (r.incident).state is null as is_given_up from rdq._probed_incidents(name, prints, only_lane) r
      union all
      select r.*, false from rdq._retrying_incidents(name, prints, only_lane) r
    ) r
    where (r.latest).task_id is not null
  ),
  tried as materialized (
    select k.*, rdq._person_holds(k.incident) as hold from known k where not k.is_given_up
  ),
  left_dead as materialized (
    select l.*, rdq._is_probably_over(l.incident) as is_over
    from (
      select distinct on ((l.incident).incident_id) l.* from rdq._letters_left_dead(name, prints, only_lane) l
      where not exists (select from tried t where t.hold = 'stopped')
      order by (l.incident).incident_id, rdq._is_denial(l.latest) desc, l.may_have_happened desc
    ) l
  ),
  pattern as materialized (
    select p.code, t.*, p.facts
    from (
      (
        select t.incident, t.latest, t.changed from tried t
        where t.hold is null order by (t.latest).finished_at desc limit most_patterns
      )
      union all select l.incident, l.latest, null from left_dead l where not l.is_over and (l.incident).state is null
    ) t
    cross join lateral rdq._failure_pattern(t.incident, t.latest, settings) p
  ),
  finding (code, incident, latest, changed, facts) as (
    select p.* from pattern p
    union all
    select c.code, t.incident, t.latest, t.changed, null
    from tried t
    cross join lateral rdq._decide_advice(t.incident, t.latest, settings, has_changed => t.changed is not null) c (code)
    join rdq._advice_in_words(null) w on w.code = c.code
    -- Advice that needs no person says that rdq keeps trying, so drop it if the tasks are held. And where a pattern was
    -- found, drop the advice that was guessed from the error alone.
    where (w.needs_person or t.hold is null) and not exists (
      select from pattern p
      where c.code = 'no_outage'
        or (c.code = 'lasting' or not w.needs_person) and (p.incident).incident_id = (t.incident).incident_id
    )
    union all
    select t.hold, t.incident, t.latest, t.changed, case t.hold when 'paused' then rdq._pause_facts(t.incident, (
      select count(distinct (o.incident).destination) from tried o where o.hold = 'paused'
    )) end
    from tried t
    union all
    select rdq._missing_worker(t.incident, t.latest), t.incident, t.latest, t.changed, null
    from (select t.* from tried t where t.hold is null order by (t.latest).finished_at desc limit 1) t
    union all
    select 'unroutable', null, a::rdq.attempt, null, null from rdq._unroutable_release(name, prints) a
    union all
    select c.code, k.incident, k.latest, k.changed, null
    from known k
    cross join lateral (
      values ('dead'),
        (case when rdq._blames_credentials(k.latest) then 'denied' when k.changed is not null then 'changed' end)
    ) c (code)
    where k.is_given_up
      and not exists (select from left_dead l where l.is_over and (l.incident).incident_id = (k.incident).incident_id)
    union all
    select c.code, l.incident, l.latest, null, jsonb_build_object('lane', (l.incident).lane)
    from left_dead l
    cross join lateral (
      values (case when l.is_over then 'over' else 'dead' end),
        -- The sampled letter may be old, and its credentials may have been replaced and revoked again since. So also
        -- ask the task that failed last in the incident.
        (case when not l.is_over and rdq._is_denial(l.latest) and (
          rdq._blames_credentials(l.latest) or rdq._blames_credentials(rdq._final_attempt((l.incident).task_id))
        ) then 'denied' end),
        (case when not l.is_over and rdq._is_snooze((l.latest).outcome, (l.latest).error_type) then 'snoozed' end)
    ) c (code)
  ),
  chosen as materialized (
    select distinct on (w.rank) w.*, f.changed, (f.latest).task_id, f.facts,
      min((f.incident).began_at) over (partition by w.rank) as began_at
    from finding f
    join rdq._advice_in_words((select s.within from rdq._recover_setting(name) s))
      with ordinality w (code, needs_person, action, reason, rank) on w.code = f.code
    where w.needs_person or not exists (select from finding o where o.code in ('no_worker', 'no_intake'))
    order by w.rank, f.changed is null, (f.latest).finished_at desc
  )
  select c.code, c.needs_person, rdq._phrase(c.action, f.facts, 'line'), rdq._phrase(c.reason, f.facts, 'line'),
    c.changed, c.task_id
  from chosen c
  cross join lateral (
    select coalesce(c.facts, '{}') || jsonb_build_object(
      'began', case when c.began_at <= clock_timestamp() - notable_span then c.began_at end,
      'has_expired', (
        select true
        from rdq._expired_among(array(
          select d.task_id from unnest(prints) p (print), rdq._cause_letters(name, p.print, only_lane, most_timed) d
          where d.reason <> 'CANCELLED' limit most_timed
        ), clock_timestamp())
        where c.code in ('dead', 'over')
        limit 1
      ),
      'may_have_happened', (
        select true from left_dead l where l.may_have_happened
        union all
        -- left_dead has only a few letters, and may miss those with an ambiguous attempt, such as a timeout. So before
        -- we advise a redrive at once, check some fifty of the oldest too. Reads the index dead_by_fingerprint.
        select true
        from unnest(prints[:most_doubted]) p (print)
        cross join lateral (
          select d as letter from rdq.dead d
          where d.fingerprint = p.print order by d.dead_at limit greatest(most_doubted / cardinality(prints), 1)
        ) d
        where c.code = 'over' and (d.letter).queue = name and (d.letter).reason <> 'CANCELLED'
          and (only_lane is null or (d.letter).lane_id = only_lane) and rdq._may_have_happened(d.letter)
        limit 1
      )
    )
  ) f (facts)
  order by c.rank;
end
$$;

comment on function rdq.cause_advice(text, text[], text) is
'Says whether a cause needs a person, and what that person can do. Give its `fingerprints` from `rdq.causes()`. There is
a row for each of these that applies in any of its lanes, or in `lane`, in this order:

| `code` | `needs_person` | meaning |
| --- | --- | --- |
| `denied` | true | the latest error is a 401, 402 or 403, a refused login or client certificate, or an exhausted quota |
| `certificate` | true | the certificate of the service cannot be verified |
| `deploy` | true | every task has failed since a deploy, and the version before it worked |
| `same_tasks` | true | it looks like an outage, but the same tasks keep failing while others succeed |
| `changed` | true | the latest probe failed of another error, which is no outage or was the last try |
| `all_fail` | true | it does not look like an outage, but every task has begun to fail |
| `rest_fails` | true | recovery has delivered some tasks, and the error of the others is no outage |
| `refused` | true | the latest error is another refusal, such as a 404, or a 403 while other tasks succeed |
| `no_outage` | true | its error does not look like an outage |
| `unroutable` | true | no worker takes its handler |
| `snoozed` | true | its tasks were still snoozing at their deadline, or after their last snooze |
| `stopped` | true | somebody has stopped its recovery |
| `paused` | true | its queue or lane is paused |
| `run_waits` | true | a paused or halted run has its tasks |
| `no_worker` | true | `rdq.why` sees nobody who would run its tasks |
| `no_intake` | true | no intake is alive to send its letters back to their broker |
| `dead` | true | it has dead letters that rdq will not send |
| `over` | true | the same, in a lane where the cause is probably over |
| `lasting` | true | it looks like an outage, but every call has failed for three hours, without a `Retry-After` |
| `probing` | false | it looks like an outage, and recovery keeps trying |
| `rest_probing` | false | the same, after recovery has delivered some tasks |
| `retrying` | false | it looks like an outage or is probably over, and its tasks have attempts left |
| `sending` | false | a probe has succeeded, and recovery sends the other tasks |

A declined card is not `denied`, nor is a task once another has succeeded in its lane since it was first denied.
The last four are left out where something keeps rdq from trying. `action` and `reason` are sentences. `latest_error` is
that of a probe, if it has another cause, and `task_id` is the task that was judged.

It judges the 50 recovering lanes that were probed last, 50 others, and a sample of 200 dead letters. Retrying tasks
count once a tick has seen them fail. `deploy`, `same_tasks` and `all_fail` are looked for in the five lanes that
failed last, and never for a rate limit.

Errors: RD001, RD002, RD007.';

-- Returns the code of the advice for an incident, from its state and its latest failure. has_changed says that the
-- latest probe failed with another error. The comment on cause_advice() lists the codes.
create or replace function rdq._decide_advice(
  incident rdq.incident_record, latest rdq.attempt, settings rdq.queue, has_changed boolean
) returns text
language plpgsql stable
as $$
declare
  is_outage constant boolean := rdq._looks_like_outage(latest, settings);
  -- After so long, the advice is 'lasting': a wrong or retired address fails like an outage for ever, so a person has
  -- to look.
  long_outage constant interval := '3 hours';
  is_rest constant boolean := incident.state is not null and incident.delivered > 0;
  code text;
begin
  code := case
    when incident.state in ('PROVEN', 'SENDING') then 'sending'
    when incident.state is null and incident.healed_at > incident.failed_at then 'retrying'
    when rdq._is_denial(latest) then case when rdq._blames_credentials(latest) then 'denied' else 'refused' end
    when rdq._has_bad_certificate(latest) then 'certificate'
    when is_outage and latest.error_class <> 'PERMANENT' then case
      when latest.finished_at > long_outage + greatest(
        incident.began_at, incident.streak_since, incident.healed_at, incident.worked_at
      ) and not is_rest and latest.asked_until is null then 'lasting'
      when incident.state is null then 'retrying'
      when is_rest then 'rest_probing'
      else 'probing'
    end
    when is_rest then 'rest_fails'
    when has_changed then 'changed'
    when is_outage then 'refused'
    else 'no_outage'
  end;
  -- If cause_standing() says that the incident is probably over, do not contradict it by asking for a fix.
  if incident.state is null and code <> 'retrying' and rdq._is_probably_over(incident) then
    return 'retrying';
  end if;
  return code;
end
$$;

-- Returns the sentences for each code of cause_advice(), the most pressing first, as templates of _phrase().
-- span is the "within" of recovery.
create or replace function rdq._advice_in_words(span interval)
returns table (code text, needs_person boolean, action text, reason text)
language sql stable
as $$
  values
    ('denied', true, 'Check the address, the credentials and the billing.',
      'The calls are denied, which seldom ends by itself.'),
    ('certificate', true, 'Check the certificate of the service.',
      'It cannot be verified, which seldom ends by itself.'),
    ('deploy', true, 'Check the deploy: {old_version} worked, and {version} fails. It may be chance.',
      'Tasks of this handler[ in lane {lane}] succeeded under {old_version} until {since_success} ago, and none has '
      'since. Compare the code and the settings of the two. The service may also have failed just then.'),
    ('same_tasks', true, 'Look at these tasks: they keep failing while others succeed.',
      'Their payloads may break the service, or they may call a part of it that is down. Redrive them after a fix.'),
    ('changed', true, 'Look at the latest error.',
      'The latest probe failed of another error than the first, and waiting may not help.'),
    ('all_fail', true, 'Look at the error: every task of this handler[ in lane {lane}] fails.',
      'The last success was {since_success} ago[, and the failures began under the same version, {old_version}].'),
    ('rest_fails', true, 'Look at the error of the tasks that are left.',
      'Recovery has delivered others. These fail of something that does not look like an outage. Redrive them '
      'after a fix.'),
    ('refused', true, 'Find out why these calls are refused.', 'rdq cannot know whether a refusal ends by itself.'),
    ('no_outage', true, 'Fix the cause.',
      'rdq does not know this error as an outage, so waiting may not help. After a fix, redrive what is left.'),
    ('unroutable', true, 'Start a worker that can run these tasks.',
      'Workers keep handing them back, so they will die. If a name is wrong, cancel, correct and redrive them.'),
    ('snoozed', true, 'Check what these tasks waited for.',
      'They ran out of time or of snoozes. If it only takes longer, let the handler snooze for longer or give them a '
      'later deadline. A redrive begins a new count.'),
    ('stopped', true, 'Resume the recovery, or redrive.', 'Until then, its dead letters stay dead.'),
    ('paused', true, 'Resume the paused {paused:raw}[ ({reason})][, and {others}].',
      'Until then, rdq tries no task there, and cannot know whether the cause is over.[ The pause ends '
      '{until:relative}.]'),
    ('run_waits', true, 'Resume or end what recovery waits for.', 'A paused or halted run has these tasks.'),
    ('no_worker', true, 'Start a runner, unless another kind of worker serves this queue.',
      'No runner of it is alive, and rdq tries no task without a worker.'),
    ('no_intake', true, 'Start the intake of this queue.', 'Until then, no letter goes back to its broker.'),
    ('dead', true, 'Redrive what stays dead, once the cause is gone.',
      'It has dead letters that rdq will not send by itself.[{may_have_happened:if} Some of their attempts may '
      'have taken effect, so check that first.][{has_expired:if} A redrive leaves out those whose deadline has '
      'passed, unless you give the option expired.]'),
    ('over', true,
      'Redrive[{may_have_happened:if} what is safe to repeat]: the cause is probably over[ in lane {lane}].',
      'rdq will not send these dead letters by itself.[{may_have_happened:if} Some of their attempts may have '
      'taken effect, so check that first.][{has_expired:if} A redrive leaves out those whose deadline has passed, '
      'unless you give the option expired.]'),
    ('lasting', true, 'Find out why this lasts.[ It began {began:relative}.]',
      'Its calls have failed for hours. A wrong address, or too short a timeout, can fail like an outage.'),
    ('probing', false, 'Check on the service if this lasts.[ It began {began:relative}.]', format(
      'rdq tries each task for up to %s, and cannot know whether the error ends by itself.',
      rdq._in_words(span))),
    ('rest_probing', false, 'Look at the tasks that are left if this lasts.[ It began {began:relative}.]',
      'Recovery has delivered others, and keeps trying these. The service may be down again, or fail only for them.'),
    ('retrying', false, 'Check again if this lasts.[ It began {began:relative}.]',
      'rdq retries these tasks, and cannot know whether the error ends by itself.'
      || case when span is null then ' A task that dies needs a redrive.' else '' end),
    ('sending', false, 'Let recovery finish.', 'A probe has succeeded, and rdq is sending the other tasks.')
$$;

-- Returns how a person keeps the tasks of an incident from being tried, as a code of cause_advice(); otherwise null.
create or replace function rdq._person_holds(incident rdq.incident_record) returns text
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
-- Reads the index recovery_task_by_turn.
as $$
begin
  return case
    when incident.state is not null and rdq._recovery_is_stopped(incident) then 'stopped'
    when rdq._incident_is_paused(incident) then 'paused'
    when incident.state is not null and exists (
      select
      from (
        select m.task_id, m.since from rdq.recovery_task m
        where m.incident_id = incident.incident_id and m.due_at is not null order by m.due_at, m.lot limit 1
      ) m
      cross join rdq._runs_of_people(incident.queue) r
      where r.state <> 'RUNNING' and exists (select from rdq._wanted_by(r, array[m.task_id], array[m.since]))
      union all
      select from rdq.run r where r.run_id = incident.run_id and r.state = 'PAUSED'
    ) then 'run_waits'
  end;
end
$$;

-- Returns the values for the template of the advice 'paused': which queue or lane is paused, why, and until when. lanes
-- is the number of paused lanes of the cause.
create or replace function rdq._pause_facts(incident rdq.incident_record, lanes bigint) returns jsonb
language plpgsql stable
as $$
declare
  task rdq.task;
begin
  task.queue := incident.queue;
  task.lane := incident.lane;
  return coalesce((
    select p.facts || case p.code
      when 'queue_paused' then jsonb_build_object('paused', 'queue ' || incident.queue)
      else jsonb_build_object(
        'paused', 'lane ' || rdq._one_line(incident.lane), 'others', 'at least ' || nullif(lanes - 1, 0) || ' more'
      )
    end
    from rdq._why_paused(task) p
  ), '{"paused": "lane"}'); -- A timed pause may just have ended.
end
$$;

-- Returns no_worker or no_intake if why() sees nobody who would run the task of an incident's latest failure.
create or replace function rdq._missing_worker(incident rdq.incident_record, latest rdq.attempt) returns text
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  next_try_at constant timestamptz := coalesce(
    (select d.due_at from rdq.due d where d.task_id = latest.task_id), rdq._resting_until(incident), latest.finished_at
  );
begin
  return (
    select case u.code when 'no_runner' then 'no_worker' else u.code end
    from rdq._why_unserved((select t from rdq.task t where t.id = latest.task_id), next_try_at) u
    where u.code <> 'subscriber'
  );
end
$$;

-- Returns the latest incidents of a cause that recovery does not follow, each with the failure of a retrying task.
create or replace function rdq._retrying_incidents(queue text, fingerprints text[], lane_id uuid)
returns table (incident rdq.incident_record, latest rdq.attempt)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
-- Reads the index incident_by_fingerprint backwards.
as $$
#variable_conflict use_variable
declare
  most_incidents constant integer := 50;
begin
  return query
  select i::rdq.incident_record, t.failure
  from unnest(fingerprints[:most_incidents]) f (print)
  cross join lateral (
    (
      select i.* from rdq.incident_record i where lane_id is null and i.fingerprint = f.print and i.queue = queue
      order by i.reported_at desc limit greatest(most_incidents / nullif(cardinality(fingerprints), 0), 1)
    )
    union all
    select i.* from rdq.incident_record i where i.incident_id = rdq._incident_id(lane_id, f.print)
  ) i
  cross join lateral (
    select a::rdq.attempt as failure
    from unnest(i.retrying) t (id)
    cross join lateral (
      select d.life from rdq.due d where d.task_id = t.id
      union all select l.life from rdq.lease l where l.task_id = t.id
      limit 1
    ) k
    cross join lateral rdq._causing_attempt(t.id, k.life, counts_release => false) a
    where a.queue = queue
    limit 1
  ) t
  where i.state is null;
end
$$;

-- Returns a few dead letters of a cause that recovery will not send, each with its last failure if it has one, or
-- with the snooze that it has died of.
create or replace function rdq._letters_left_dead(queue text, fingerprints text[], lane_id uuid)
returns table (incident rdq.incident_record, latest rdq.attempt, may_have_happened boolean)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
#variable_conflict use_variable
declare
  sample_size constant integer := 100;
  most_judged constant integer := 5;
  share constant integer := greatest(sample_size / nullif(cardinality(fingerprints), 0), 1);
  recovers constant boolean := exists (select from rdq._recover_setting(queue));
begin
  return query
  select rdq._incident_of_letter(d::rdq.dead),
    case
      when rdq._died_of_snoozing(d.error_class, d.error_type)
        then (select a::rdq.attempt from rdq._fatal_attempt(d.task_id, d.reason, d.dead_at) a)
      else (select a::rdq.attempt from rdq._last_failure(d.task_id, d.life) a)
    end,
    rdq._may_have_happened(d::rdq.dead)
  from (
    select d.*
    from unnest(fingerprints[:sample_size]) f (print)
    cross join lateral (
      -- The same sample as in _cause_letters(), repeated here so that the outer limit can stop it after a few letters.
      -- Reads the index dead_by_lane_cause, or dead_by_cause.
      (
        select d.* from rdq.dead d where d.lane_id = lane_id and d.queue = queue and d.fingerprint = f.print
        order by d.code_version limit share
      )
      union all
      (
        select d.* from rdq.dead d where lane_id is null and d.queue = queue and d.fingerprint = f.print
        order by d.reason desc limit share
      )
      union all
      -- Also sample the oldest letters, which recovery gives up first. Reads the index dead_by_fingerprint.
      (select d.* from rdq.dead d where d.fingerprint = f.print order by d.dead_at limit share)
    ) d
    where d.queue = queue and d.reason <> 'CANCELLED' and (lane_id is null or d.lane_id = lane_id)
      and (select m.due_at is not null and m.tries_left > 0 from rdq.recovery_task m where m.task_id = d.task_id)
        is not true
    limit most_judged
  ) d
  -- The test of rdq.recovery_task above misses letters that no tick has seen yet, and those parked behind a letter that
  -- recovery will send. _recover_until() knows both.
  where not recovers or rdq._recover_until(queue, d.task_id) is null;
end
$$;
