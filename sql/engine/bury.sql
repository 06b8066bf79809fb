-- Bury: makes dead letters. Every death is written, counted and announced here, whatever its reason.
--
-- A restore, an import, a revert and the end of an extra attempt write rdq.dead too, but their tasks have died before.

-- Returns the ticket of a new dead letter. _bury() adds the rest.
create or replace function rdq._new_death(task_id uuid, queue text, life integer, reason text) returns rdq.dead
language plpgsql immutable
as $$
declare
  death rdq.dead;
begin
  death.task_id := task_id;
  death.queue := queue;
  death.life := life;
  death.reason := reason;
  return death;
end
$$;

-- Makes tasks dead letters, as of now unless they have a dead_at. The caller has taken their tickets. A death that has
-- a fingerprint also has its handler, lane and error, and no dedupe key; for the others, these are looked up. Releases their
-- keys, submits their events, and announces the deaths if the queue's notify is on (NOTIFY rdq_dead, with queue, handler,
-- reason, count and one task_id as JSON).
--
-- A withdrawn task gets the reason of _withdrawn_reason() instead, and nobody is told of it if that is CANCELLED.
-- Deaths whose blocks is false are those of _withdraw(), which itself lets their lanes go on, or cancelled calls.
create or replace function rdq._bury(deaths rdq.dead[]) returns void
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  blocks_nothing constant boolean := deaths[1].blocks is false;
  buried bigint;
  notices text[];
  lane_queues text[];
  lane_ids uuid[];
  has_events boolean;
  has_redriven boolean;
  keyed uuid[];
  withdrawn uuid[];
  silent uuid[];
begin
  with dying as (
    select
      array_agg(d::rdq.dead) as deaths, array_agg(t.handler) as handlers, array_agg(rdq._lane_id(d.queue, t.lane)) as lane_ids,
      array_agg(t.seq) as seqs, array_agg(a.attempt) as attempts,
      array_agg(coalesce(t.withdrawn_as, d.reason)) as reasons,
      array_agg(d.task_id) filter (where t.dedupe_key is not null) as keyed,
      array_agg(d.task_id) filter (where t.withdrawn_as is not null) as withdrawn,
      array_agg(d.task_id) filter (where t.withdrawn_as = 'CANCELLED') as silent
    from unnest(deaths) d
    cross join lateral (
      select t.handler, t.lane, t.seq, t.dedupe_key, case
        when t.dedupe_key is null then null
        when blocks_nothing or rdq._is_withdrawn(d.task_id, d.life) then
          rdq._withdrawn_reason(d.task_id, d.queue, d.life, died_as => null)
      end collate "C" as withdrawn_as
      from rdq.task t
      where t.id = d.task_id
      limit 1
    ) t
    -- The last attempt that says something about the cause. A release counts only if releases were the cause.
    left join lateral (
      select a as attempt
      from rdq.attempt a
      where a.task_id = d.task_id
        and (a.outcome <> 'RELEASED' or d.reason = 'UNROUTABLE')
      order by a.attempt_no desc
      limit 1
    ) a on true
    where d.fingerprint is null
    having count(*) > 0
  ),
  judged as (
    select
      (d.death).task_id, (d.death).queue, (d.death).life, (d.death).dead_at, d.reason, d.handler, d.lane_id, d.seq,
      (d.attempt).error_class, (d.attempt).code_version, left((d.attempt).message, 200) as message,
      coalesce((d.attempt).error_type, nullif((d.attempt).outcome, 'FAILED')) as error_type, d.fingerprint, false as is_new
    from (
      select unnest(d.deaths), unnest(d.handlers), unnest(d.lane_ids), unnest(d.seqs), unnest(d.attempts),
        unnest(d.reasons), unnest(rdq._causes_of(d.handlers, d.attempts, d.reasons)) collate "C"
      from dying d
    ) d (death, handler, lane_id, seq, attempt, reason, fingerprint)
    union all
    select
      d.task_id, d.queue, d.life, d.dead_at, d.reason, d.handler, d.lane_id, d.seq, d.error_class, d.code_version, left(d.message, 200),
      d.error_type, d.fingerprint, true
    from unnest(deaths) d
    where d.fingerprint is not null
  ),
  buried as (
    insert into rdq.dead (
      task_id, queue, handler, life, dead_at, reason, error_class, error_type, message, fingerprint, code_version,
      redrive_id, lane_id, seq, blocks
    )
    select
      d.task_id, d.queue, d.handler, d.life, coalesce(d.dead_at, moment), d.reason, d.error_class, d.error_type, d.message,
      d.fingerprint, d.code_version,
      -- A task that dies of a submitted failure is new. Any other may belong to a run, also in its first life.
      case when d.life > 0 or not d.is_new then (
        select r.redrive_id
        from rdq.redriven r
        where r.task_id = d.task_id and r.life = d.life and r.outcome is null and r.recovery_id is null
        limit 1
      ) end,
      d.lane_id, d.seq,
      case when d.lane_id is not null then (select rdq._waits_for_dead(q) and not blocks_nothing from rdq.queue q where q.queue = d.queue) end
    from judged d
    returning dead.*
  ),
  counted as (
    insert into rdq.death_count (
      first_at, last_at, deaths, folded, queue, fingerprint, handler, reason, error_class, error_type, code_version
    )
    select
      min(b.dead_at), max(b.dead_at), count(*), false, b.queue, b.fingerprint, b.handler, b.reason, b.error_class, b.error_type,
      b.code_version
    from buried b
    group by 5, 6, 7, 8, 9, 10, 11, date_bin('1 hour', b.dead_at, 'epoch')
  ),
  -- One notification for each queue, handler and reason, so that many deaths at once need only a few.
  kind as (
    select b.queue, b.handler, b.reason, count(*) as size, min(b.task_id::text) as sample, min(b.dead_at) as first_at,
      array_agg(b.task_id) as task_ids, array_agg(b.lane_id) as lane_ids, array_agg(b.fingerprint) as fingerprints,
      (b.task_id = any ((select d.silent from dying d)::uuid[])) is true as is_silent
    from buried b
    group by b.queue, b.handler, b.reason, is_silent
  ),
  noted as (
    insert into rdq.outcome (queue, at, kind, ticket_at, task_ids, lane_ids, errors)
    select k.queue, moment, k.reason, k.first_at, k.task_ids, k.lane_ids, k.fingerprints from kind k
  )
  select
    coalesce(sum(k.size), 0),
    array_agg(jsonb_build_object(
      'queue', k.queue, 'handler', k.handler, 'reason', k.reason, 'count', k.size, 'task_id', k.sample
    )::text) filter (where q.notify and not k.is_silent),
    (select array_agg(b.queue) from buried b where b.lane_id is not null),
    (select array_agg(b.lane_id) from buried b where b.lane_id is not null),
    bool_or((select true from rdq.event_target s where s.queue = k.queue and s.setting = 'on_dead' and s.target is not null limit 1)),
    exists (select from rdq.redriven r where r.task_id = any (array(select d.task_id from unnest(deaths) d where d.fingerprint is null))),
    (select d.keyed from dying d), (select d.withdrawn from dying d), (select d.silent from dying d)
  into buried, notices, lane_queues, lane_ids, has_events, has_redriven, keyed, withdrawn, silent
  from kind k
  left join lateral (select q.notify from rdq.queue q where q.queue = k.queue limit 1) q on true;
  perform rdq._check_conserved(array(select d.task_id from unnest(deaths) d), buried);
  if withdrawn is not null then
    deaths := rdq._as_buried(deaths);
    perform rdq._cancel_withdrawn_letters(withdrawn);
  end if;
  if keyed is not null then
    perform rdq._free_keys(array(select d.task_id from unnest(deaths) d where not rdq._may_supersede(d.reason))), rdq._end_keys(keyed);
  end if;
  perform rdq._end_redriven(
    array_agg(d.task_id), array_agg(d.life), array_agg(case d.reason when 'CANCELLED' then 'CANCELLED' else 'DEAD' end)
  )
  from unnest(deaths) d
  where d.life > 0 or has_redriven
  having count(*) > 0;
  if lane_ids is not null then
    perform rdq._wake_lanes(lane_queues, lane_ids);
  end if;
  -- Nobody is told of a cancelled call, unless the queue leaves each doubt to a person.
  if blocks_nothing and deaths[1].error_type = rdq._cancelled_call_type() and keyed is null then
    if rdq._forbids_repeat('AMBIGUOUS', (rdq._queue(deaths[1].queue)).ambiguous_attempts) is not true then
      return;
    end if;
  end if;
  if has_events then
    perform rdq._tell_deaths(array(
      select d.task_id from unnest(deaths) d where (d.task_id = any (silent)) is not true
    ));
  end if;
  perform rdq._notify('rdq_dead', n.notice) from unnest(notices) n (notice);
end
$$;

-- Returns deaths in their order, with the reasons that _bury() has given them.
create or replace function rdq._as_buried(deaths rdq.dead[]) returns rdq.dead[]
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  return array(select coalesce((select x from rdq.dead x where x.task_id = d.task_id), d) from unnest(deaths) d);
end
$$;

-- Returns the counts of one cause in one queue that have a death at or after a time.
create or replace function rdq._counts_of_cause(queue text, fingerprint text, since_at timestamptz)
returns setof rdq.death_count
language sql stable
-- Inlined. The planner does not know the value of folded, so it cannot choose death_count_by_time.
as $$
  select c.*
  from unnest('{false,true}'::boolean[]) f (folded)
  cross join lateral (
    select c.*
    from rdq.death_count c
    where c.queue = _counts_of_cause.queue and c.folded = f.folded and c.fingerprint = _counts_of_cause.fingerprint
      and c.last_at >= since_at
    offset 0
  ) c
$$;

-- Returns the time before which counts of deaths are deleted.
create or replace function rdq._deaths_kept_since() returns timestamptz
language sql stable
return rdq._now() - interval '90 days';
