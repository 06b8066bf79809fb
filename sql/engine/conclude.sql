-- Conclude: records how attempts ended. Failures that arrive with a task are recorded by its submit, import or intake.
--
-- The caller has taken the tickets. A task that succeeded gets no other; any other gets exactly one, due or dead.

-- Ends tasks that succeeded: records the attempts. The caller has taken the leases.
create or replace function rdq._record_successes(leases rdq.lease[], finished_at timestamptz) returns void
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  keyed uuid[];
  lane_ids uuid[];
  has_redriven boolean;
  has_history boolean;
begin
  -- There is nothing to decide, so this reads nothing for a first attempt, unless its lease is from before an upgrade. If
  -- somebody has deleted the task by hand, its attempt is recorded, and retention deletes it.
  with recorded as (
    insert into rdq.attempt (
      task_id, attempt_no, life, queue, outcome, runner, code_version, started_at, finished_at, lane_id
    )
    select
      l.task_id, coalesce(l.attempt_no, (
        select coalesce(max(a.attempt_no), 0) + 1 from rdq.attempt a where a.task_id = l.task_id
      )),
      l.life, l.queue, 'SUCCEEDED', l.runner, l.code_version, l.claimed_at, _record_successes.finished_at, l.lane_id
    from unnest(leases) l
  )
  select
    array_agg(l.task_id) filter (where l.has_key is not false),
    -- A run may also have ended the backoff of a task in its first life.
    bool_or(l.life > 0 or l.attempt_no > 1 and (select true from rdq.redriven r where r.task_id = l.task_id limit 1)),
    array_agg(l.lane_id) filter (where l.lane_id is not null), max(l.attempt_no) > 1
  into keyed, has_redriven, lane_ids, has_history
  from unnest(leases) l;
  if has_history then
    perform rdq._note_outcomes('SUCCEEDED', array_agg(rdq._new_ticket(l.task_id, l.queue, null, null, null, l.lane_id, null)))
    from unnest(leases) l
    where l.attempt_no > 1;
  end if;
  if lane_ids is not null then
    perform rdq._review_breakers(lane_ids, has_failed => false);
  end if;
  if keyed is not null then
    perform rdq._end_keys(keyed);
  end if;
  if has_redriven then
    perform rdq._end_redriven(array_agg(l.task_id), array_agg(l.life), array_agg('SUCCEEDED'::text))
    from unnest(leases) l
    where l.life > 0 or l.attempt_no > 1;
  end if;
end
$$;

-- Ends attempts that did not succeed: records each, decides what happens to its task, and writes the next ticket.
-- The caller has taken the tickets. failures are as a worker reports them; one with only a message explains a release.
create or replace function rdq._conclude(endings rdq._ending[], failures jsonb[], forced_reason text default null)
returns table (task_id uuid, status text, next_attempt_at timestamptz, dead_reason text, error_class text)
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  stored rdq._failure[];
  retries rdq._ticket[];
  retry_classes text[];
  retry_types text[];
  deaths rdq.dead[];
  death_classes text[];
  extras rdq.redriven[];
  to_tally uuid[];
  their_lives integer[];
  guarded_lanes uuid[];
  has_withdrawn boolean;
  concluded integer;
begin
  if endings is null then
    return;
  end if;
  select rdq._store_failures(failures, array_agg(e.failure_no), array_agg(e.queue), are_submitted => false) into stored
  from unnest(endings) e;

  -- Count the history of each task, decide by the policy of its queue, and record the attempt.
  with judged as materialized (
    select
      e.task_id, h.next_no, e.life, e.queue, e.outcome, c.error_class, e.error_type, e.message, e.stack,
      e.detail, e.runner, e.code_version, e.started_at, e.finished_at, e.claim_token, e.give_up_at, e.not_before, n.next_at,
      x.sent, t.is_withdrawn,
      -- After an extra attempt a task goes back to where it was, but a withdrawn one not to its backoff.
      forced_reason is null
        and case when t.is_withdrawn then (x.sent).letter.task_id else (x.sent).task_id end is not null as is_extra,
      rdq._lane_id(e.queue, t.lane) as lane_id, t.seq, q.breaker is not null as has_breaker,
      case c.error_class
        when 'PERMANENT' then rdq._refusal_in(failures, e.failure_no)
        when 'AMBIGUOUS' then nullif(not rdq._is_classified(failures[e.failure_no]), true)
      end as is_refusal,
      coalesce(forced_reason, case when t.is_withdrawn then 'CANCELLED' end, rdq._verdict(
        e.outcome, c.error_class,
        rdq._spent(
          h.runs + (e.outcome <> 'RELEASED' and e.started_at is not null)::integer,
          h.releases + (e.outcome = 'RELEASED')::integer,
          q.max_releases
        ),
        coalesce(t.max_attempts, q.max_attempts),
        h.ambiguous + (c.error_class = 'AMBIGUOUS' and e.started_at is not null)::integer, q.ambiguous_attempts,
        -- These count only if the lease has expired. Only its budget ends a task that may be innocent.
        h.vanished + 1, case when e.detail ? 'suspect' then 2147483647 else q.vanish_limit end,
        n.next_at, e.give_up_at
      )) as verdict
    from unnest(endings, stored) e
    cross join lateral (select q.* from rdq.queue q where q.queue = e.queue limit 1) q
    cross join lateral (
      select t.max_attempts, t.lane, t.seq,
        case when t.dedupe_key is not null then rdq._is_withdrawn(e.task_id, e.life) end as is_withdrawn
      from rdq.task t
      where t.id = e.task_id
      limit 1
    ) t
    left join lateral (select x::rdq.redriven as sent from rdq._extra(e.task_id, e.life) x where e.attempt_no > 1) x on true
    -- The offset makes plain columns of the counts. With expressions as arguments, _verdict() and _delay() are not inlined.
    cross join lateral (select h.* from rdq._tally(e.task_id, e.life, (e.outcome = 'FAILED' and e.attempt_no = 1) is not true) h offset 0) h
    cross join lateral (select case when e.outcome = 'FAILED' then e.error_class end as error_class offset 0) c
    -- Each failure since the last redrive is a step on the ladder. An expired lease was a wait already and says little
    -- about the task, so only the expiries in a row count. A released task waits only as long as it was asked to, except
    -- for releases beyond max_releases: these count by themselves. Otherwise a runner that releases everything, because
    -- it lacks something, would use up the budgets of a whole queue within minutes.
    cross join lateral (
      select greatest(e.not_before, moment + case
        when e.outcome = 'RELEASED' and h.releases < q.max_releases then interval '0'
        else rdq._jittered(
          rdq._delay(
            case e.outcome
              when 'LEASE_EXPIRED' then h.vanished
              when 'RELEASED' then h.releases - q.max_releases
              else h.rungs
            end::integer + 1,
            q.backoff_base, q.backoff_factor, q.backoff_cap, q.ladder
          ),
          q.jitter
        )
      end) as next_at
    ) n
  ),
  recorded as (
    insert into rdq.attempt (
      task_id, attempt_no, life, queue, outcome, error_class, is_refusal, error_type, message, stack, detail, runner,
      code_version, started_at, finished_at, claim_token, extra, asked_until, life_deadline, lane_id
    )
    select
      j.task_id, j.next_no, j.life, j.queue, j.outcome, j.error_class, j.is_refusal, j.error_type, j.message, j.stack, j.detail,
      j.runner, j.code_version, j.started_at, j.finished_at, j.claim_token,
      case (j.sent).redrive_id = (j.sent).recovery_id when true then 'probe' when false then 'run' end,
      j.not_before, case when j.life > 0 or (j.sent).task_id is not null then j.give_up_at end,
      case when j.outcome <> 'RELEASED' and j.started_at is not null then j.lane_id end
    from judged j
  )
  select
    array_agg(rdq._new_ticket(j.task_id, j.queue, j.next_at, j.life, j.give_up_at, j.lane_id, j.seq))
      filter (where j.verdict is null and not j.is_extra),
    array_agg(j.error_class) filter (where j.verdict is null and not j.is_extra),
    array_agg(j.error_type) filter (where j.verdict is null and not j.is_extra),
    array_agg(rdq._new_death(j.task_id, j.queue, j.life, j.verdict)) filter (where j.verdict is not null and not j.is_extra),
    array_agg(j.error_class) filter (where j.verdict is not null and not j.is_extra),
    array_agg(j.sent) filter (where j.is_extra),
    array_agg(j.task_id) filter (where j.next_no % 32 = 0),
    array_agg(j.life) filter (where j.next_no % 32 = 0),
    array_agg(j.lane_id) filter (where j.has_breaker and j.started_at is not null),
    bool_or(j.is_withdrawn)
  into retries, retry_classes, retry_types, deaths, death_classes, extras, to_tally, their_lives, guarded_lanes,
    has_withdrawn
  from judged j;

  concluded := coalesce(cardinality(retries), 0) + coalesce(cardinality(deaths), 0) + coalesce(cardinality(extras), 0);
  if concluded < cardinality(endings) then
    perform rdq._check_conserved(array(select e.task_id from unnest(endings) e), concluded);
    perform rdq._collect_stacks(array(select f.stack from unnest(stored) f));
  end if;
  if to_tally is not null then
    perform rdq._save_tallies(to_tally, their_lives);
  end if;

  -- Write the next tickets.
  if retries is not null then
    -- Not announced: the runner that reported them knows when they are due.
    perform rdq._schedule(retries, ahead => '0'), rdq._note_outcomes('FAILED', retries, retry_types);
  end if;
  if deaths is not null then
    perform rdq._bury(deaths);
    if has_withdrawn then
      deaths := rdq._as_buried(deaths);
    end if;
  end if;
  if extras is not null then
    return query select x.* from rdq._end_extras(extras) x;
  end if;
  if '{"type": "DoesNotFit"}' <@ any (failures) then
    perform rdq._undo_misfit(e.task_id)
    from unnest(endings, stored) e
    where e.error_type = 'DoesNotFit' and e.error_class = 'PERMANENT' and rdq._returns(e.queue);
  end if;
  if guarded_lanes is not null then
    perform rdq._review_breakers(guarded_lanes, has_failed => true);
  end if;
  return query
    select r.task_id, 'PENDING', r.due_at, null::text, r.class from unnest(retry_classes, retries) as r (class)
    union all
    select d.task_id, 'DEAD', null, d.reason, d.class from unnest(death_classes, deaths) as d (class);
end
$$;

-- Returns how the attempt of a lease has ended, for _conclude().
create or replace function rdq._end_of(
  lease rdq.lease,
  outcome text,
  finished_at timestamptz,
  failure_no bigint default 1,
  not_before timestamptz default null,
  claim_token uuid default null
) returns rdq._ending
language sql immutable
return row(
  lease.task_id, lease.attempt_no, lease.queue, lease.life, lease.runner, lease.code_version, lease.claimed_at, lease.give_up_at,
  outcome, finished_at, failure_no, not_before, claim_token
)::rdq._ending;

-- Records how redriven tasks ended, for the runs that sent them. The caller has taken the tickets, so
-- nobody else writes these rows.
create or replace function rdq._end_redriven(task_ids uuid[], lives integer[], outcomes text[]) returns void
language plpgsql
-- Runs with the settings of _record_successes() and _bury().
as $$
begin
  update rdq.redriven r
  set outcome = o.outcome
  from (
    select n.row, e.outcome
    from unnest(task_ids, lives, outcomes) as e (task_id, life, outcome)
    cross join lateral (
      select r.ctid as row
      from rdq.redriven r
      where r.task_id = e.task_id and r.life = e.life and r.outcome is null
      offset 0
    ) n
  ) o
  where r.ctid = o.row;
end
$$;
