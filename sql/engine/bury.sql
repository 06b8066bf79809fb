-- Bury: moves tasks into the dead-letter queue, rdq.dead. Every death is written, counted and announced here.
--
-- A restore, an import, a revert and the end of an extra attempt write rdq.dead too, but their tasks have died before.
--
--   ticket       the small row whose table is a task's state: rdq.due, rdq.lease or rdq.dead
--   life         how often the task was redriven
--   fingerprint  a hash of handler and error, which groups the dead letters that have one cause
--   lane         a group of tasks with its own limits. In a strict (FIFO) one, a dead letter may block the later tasks.
--   withdrawn    cancelled by its producer, through its dedupe key (withdrawn.sql)
--
-- Locks. The caller has deleted the old tickets in this transaction, or has just created the tasks, so nobody else can
-- move them. Counts are appended and never updated here, so two calls do not wait for a counter. If the caller dies,
-- all is rolled back, and nobody has been told: events are rows, and a NOTIFY is sent at the commit.

-- Returns a death for _bury(): a row of rdq.dead with only these four columns set.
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

-- Makes tasks dead letters, as of now unless they have a dead_at. A death comes in one of two forms:
--
--   bare      from _new_death(), without a fingerprint. The rest is looked up here.
--   complete  with fingerprint, handler, lane and error, for a task that is dead on arrival and holds no dedupe key
--
-- A caller sets blocks to false, in all deaths or in none, if the letters must not block their lanes. _withdraw() does
-- that, and so does the submit of a call that its caller has cancelled (cancelled_call.sql). Such calls
-- come with one handler and one own_max_attempts, because a serializable submit must not read rdq.task.
create or replace function rdq._bury(deaths rdq.dead[], own_max_attempts integer default null) returns void
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- A dead letter has the beginning of its message, for lists. The whole of it is in rdq.attempt.
  max_message_length constant integer := 200;
  moment constant timestamptz := clock_timestamp();
  blocks_nothing constant boolean := deaths[1].blocks is false;
  -- Parallel arrays, with an element for each bare death.
  bare_deaths rdq.dead[];
  bare_handlers text[] collate "C";
  bare_lane_ids uuid[];
  bare_seqs bigint[];
  bare_attempts rdq.attempt[];
  bare_reasons text[] collate "C";
  bare_fingerprints text[] collate "C";
  keyed_ids uuid[];
  withdrawn_ids uuid[];
  -- The tasks whose deaths are not announced, because their producer has asked for them.
  silent_ids uuid[];
  buried bigint;
  notices text[];
  lane_queues text[];
  lane_ids uuid[];
  has_on_dead boolean;
  has_redriven boolean;
begin
  -- 1. Look up what the bare deaths lack. Reads task_pkey, and attempt_pkey backwards.
  select
    array_agg(death::rdq.dead), array_agg(task.handler), array_agg(rdq._lane_id(death.queue, task.lane)),
    array_agg(task.seq), array_agg(latest.attempt), array_agg(coalesce(task.withdrawn_reason, death.reason)),
    array_agg(death.task_id) filter (where task.dedupe_key is not null) as keyed_ids,
    array_agg(death.task_id) filter (where task.withdrawn_reason is not null) as withdrawn_ids,
    array_agg(death.task_id) filter (where task.withdrawn_reason = 'CANCELLED') as silent_ids
  into
    bare_deaths, bare_handlers, bare_lane_ids,
    bare_seqs, bare_attempts, bare_reasons,
    keyed_ids, withdrawn_ids, silent_ids
  from unnest(deaths) death
  cross join lateral (
    select
      t.handler, t.lane, t.seq, t.dedupe_key,
      -- Whatever reason the caller gives, a withdrawn task is CANCELLED, unless a person must find out whether its work
      -- was done.
      case
        when t.dedupe_key is null then null
        when blocks_nothing or rdq._is_withdrawn(death.task_id, death.life) then
          rdq._withdrawn_reason(death.task_id, death.queue, death.life, died_as => null)
      end collate "C" as withdrawn_reason
    from rdq.task t
    where t.id = death.task_id
    limit 1
  ) task
  left join lateral (
    select a::rdq.attempt as attempt
    from rdq._fatal_attempt(death.task_id, coalesce(task.withdrawn_reason, death.reason)) a
  ) latest on true
  where death.fingerprint is null;
  if bare_deaths is not null then
    -- One call for the batch, because many tasks fail alike and a fingerprint is costly.
    bare_fingerprints := rdq._causes_of(bare_handlers, bare_attempts, bare_reasons);
  end if;

  -- 2. Write the dead letters, their counts for trends, and a note from which rdq.tick finds incidents (outcomes.sql).
  with dying as (
    select
      (bare.death).task_id, (bare.death).queue, (bare.death).life, (bare.death).dead_at,
      bare.reason, bare.handler, bare.lane_id, bare.seq, bare.fingerprint,
      (bare.attempt).error_class, (bare.attempt).code_version, (bare.attempt).message,
      coalesce((bare.attempt).error_type, nullif((bare.attempt).outcome, 'FAILED')) as error_type,
      false as is_dead_on_arrival
    from (
      select
        unnest(bare_deaths) as death, unnest(bare_handlers) as handler, unnest(bare_lane_ids) as lane_id,
        unnest(bare_seqs) as seq, unnest(bare_attempts) as attempt, unnest(bare_reasons) as reason,
        unnest(bare_fingerprints) as fingerprint
    ) bare
    union all
    select
      complete.task_id, complete.queue, complete.life, complete.dead_at,
      complete.reason, complete.handler, complete.lane_id, complete.seq, complete.fingerprint,
      complete.error_class, complete.code_version, complete.message,
      complete.error_type,
      true as is_dead_on_arrival
    from unnest(deaths) complete
    where complete.fingerprint is not null
  ),
  letter as (
    insert into rdq.dead (
      task_id, queue, handler, life, dead_at, reason, error_class, error_type,
      message, fingerprint, code_version, lane_id, seq, redrive_id, blocks
    )
    select
      d.task_id, d.queue, d.handler, d.life, coalesce(d.dead_at, moment), d.reason, d.error_class, d.error_type,
      left(d.message, max_message_length), d.fingerprint, d.code_version, d.lane_id, d.seq,
      -- The bulk action that has redriven the task or cut its backoff short, by redriven_pkey. A new task has none.
      case when d.life > 0 or not d.is_dead_on_arrival then (
        select r.redrive_id
        from rdq.redriven r
        where r.task_id = d.task_id and r.life = d.life and r.outcome is null and r.recovery_id is null
        limit 1
      ) end as redrive_id,
      case when d.lane_id is not null then (
        select rdq._waits_for_dead(q) and not blocks_nothing from rdq.queue q where q.queue = d.queue
      ) end as blocks
    from dying d
    returning dead.*
  ),
  counted as (
    insert into rdq.death_count (
      first_at, last_at, deaths, folded,
      queue, fingerprint, handler, reason, error_class, error_type, code_version
    )
    select
      min(l.dead_at), max(l.dead_at), count(*), false,
      l.queue, l.fingerprint, l.handler, l.reason, l.error_class, l.error_type, l.code_version
    from letter l
    group by
      l.queue, l.fingerprint, l.handler, l.reason, l.error_class, l.error_type, l.code_version,
      date_bin('1 hour', l.dead_at, 'epoch')
  ),
  -- One note and one notification for each queue, handler and reason, so that many deaths at once need only a few.
  alike as (
    select
      l.queue, l.handler, l.reason, (l.task_id = any (silent_ids)) is true as is_silent,
      count(*) as size, min(l.task_id::text) as sample_id, min(l.dead_at) as first_at,
      array_agg(l.task_id) as task_ids, array_agg(l.lane_id) as lane_ids, array_agg(l.fingerprint) as fingerprints
    from letter l
    group by l.queue, l.handler, l.reason, is_silent
  ),
  noted as (
    insert into rdq.outcome (queue, at, kind, ticket_at, task_ids, lane_ids, errors)
    select alike.queue, moment, alike.reason, alike.first_at, alike.task_ids, alike.lane_ids, alike.fingerprints
    from alike
  )
  select
    coalesce(sum(alike.size), 0) as buried,
    array_agg(jsonb_build_object(
      'queue', alike.queue, 'handler', alike.handler, 'reason', alike.reason, 'count', alike.size,
      'task_id', alike.sample_id
    )::text) filter (where settings.notify and not alike.is_silent) as notices,
    (select array_agg(letter.queue) from letter where letter.lane_id is not null) as lane_queues,
    (select array_agg(letter.lane_id) from letter where letter.lane_id is not null) as lane_ids,
    bool_or((
      select true
      from rdq.event_target hook
      where hook.queue = alike.queue and hook.setting = 'on_dead'
      limit 1
    )) as has_on_dead,
    exists (
      select
      from rdq.redriven
      where redriven.task_id = any (array(select bare.task_id from unnest(deaths) bare where bare.fingerprint is null))
    ) as has_redriven
  into buried, notices, lane_queues, lane_ids, has_on_dead, has_redriven
  from alike
  left join lateral (select q.notify from rdq.queue q where q.queue = alike.queue limit 1) settings on true;
  -- Raises an error if a task got no dead letter, unless somebody has deleted it by hand.
  perform rdq._check_conserved(array(select death.task_id from unnest(deaths) death), written => buried);

  -- 3. Finish the withdrawals. The later steps need the reasons that step 1 has given these tasks.
  if withdrawn_ids is not null then
    deaths := rdq._as_buried(deaths);
    perform rdq._cancel_withdrawn_letters(withdrawn_ids);
  end if;

  -- 4. Free the dedupe keys. _end_keys() also records that a task supersedes the older dead letters of its key, which
  -- recovery then leaves alone. So first free the keys of the tasks that supersede nothing, such as cancelled ones.
  if keyed_ids is not null then
    perform
      rdq._free_keys(array(select death.task_id from unnest(deaths) death where not rdq._may_supersede(death.reason))),
      rdq._end_keys(keyed_ids);
  end if;

  -- 5. Tell the redrives that have sent these tasks, and let claims look at their lanes again.
  perform rdq._end_redriven(
    array_agg(death.task_id), array_agg(death.life),
    outcomes => array_agg(case death.reason when 'CANCELLED' then 'CANCELLED' else 'DEAD' end)
  )
  from unnest(deaths) death
  where death.life > 0 or has_redriven
  having count(*) > 0;
  if lane_ids is not null then
    perform rdq._wake_lanes(lane_queues, lane_ids);
  end if;

  -- 6. Announce the deaths: with NOTIFY rdq_dead if the queue has notify, and as events if it has on_dead, which may
  -- be held (dead_event.sql). A queue that has had on_dead may still have rows there, which these deaths outdate.
  -- Deaths that block nothing and hold no key may be a batch of cancelled calls, for which the first one stands.
  if blocks_nothing and keyed_ids is null and rdq._is_silent_cancelled_call(deaths[1], own_max_attempts) then
    return;
  end if;
  if has_on_dead then
    perform rdq._tell_deaths(array(
      select death.task_id from unnest(deaths) death where (death.task_id = any (silent_ids)) is not true
    ));
  end if;
  perform rdq._notify('rdq_dead', notice) from unnest(notices) notice;
end
$$;

-- Returns deaths in their order, with the reasons that _bury() has given them.
create or replace function rdq._as_buried(deaths rdq.dead[]) returns rdq.dead[]
language plpgsql stable
-- Runs with the settings of its callers.
as $$
begin
  return array(
    select coalesce((select letter from rdq.dead letter where letter.task_id = death.task_id), death)
    from unnest(deaths) death
  );
end
$$;

-- Tells whether a death is that of a cancelled call, and needs no announcement. Such a call may have had its effect. So
-- it is announced if it runs once, which leaves each such doubt to a person.
create or replace function rdq._is_silent_cancelled_call(death rdq.dead, own_max_attempts integer default null)
returns boolean
language plpgsql stable
-- Runs with the settings of _bury().
as $$
begin
  if death.error_type = rdq._cancelled_call_type() then
    return not rdq._runs_once(
      rdq._handler_policy(death.queue, death.handler, own_max_attempts), death.handler, own_max_attempts
    );
  end if;
  return false;
end
$$;
