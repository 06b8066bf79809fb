-- Why, for a task that has ended: the reasons of a success or a dead letter. why.sql explains their columns.

-- Returns the reason of a task that has no ticket: it has succeeded, or is 'damaged' if its last attempt is no success.
create or replace function rdq._why_succeeded(task rdq.task)
returns table (code text, kind text, not_before timestamptz, facts jsonb)
language plpgsql stable
as $$
declare
  attempt constant rdq.attempt := rdq._final_attempt(task.id);
begin
  code := case
    when attempt.outcome is distinct from 'SUCCEEDED' then 'damaged'
    when attempt.detail ? 'presumed' then 'presumed'
    else 'succeeded'
  end;
  facts := jsonb_build_object('finished_at', attempt.finished_at);
  return next;
end
$$;

-- Returns the reasons of a dead letter, in this order: what may still send it (a run or recovery), why it died, why
-- recovery will not send it, and whether its event is held.
create or replace function rdq._why_dead(task rdq.task, letter rdq.dead, archived_at timestamptz)
returns table (code text, kind text, not_before timestamptz, facts jsonb)
language plpgsql stable
as $$
declare
  is_strict constant boolean := (select q.lane_order = 'strict' from rdq.queue q where q.queue = task.queue);
  -- The first dead letter of this letter's strict lane, at which the lane has stopped; null if that is this letter.
  head uuid;
  state constant text := case
    when archived_at is not null then 'archived'
    when task.dedupe_key is not null and rdq._is_withdrawn(task.id, letter.life) then 'withdrawn'
    when letter.reason = 'CANCELLED' then 'cancelled'
    when letter.reason = 'BEHIND' then 'parked'
    else 'dead'
  end;
  death jsonb := jsonb_build_object(
    'dead_reason', letter.reason, 'dead_at', letter.dead_at, 'fingerprint', letter.fingerprint,
    'error', rdq._error_line(letter.error_type, rdq._shown_message(letter.message, task.queue)),
    'snoozed', nullif(rdq._died_of_snoozing(letter.error_class, letter.error_type), false),
    'is_late',
    nullif(rdq._died_of_snoozing(letter.error_class, letter.error_type) and letter.reason = 'DEADLINE', false),
    'destination', rdq._broker_destination(task), 'blocks', nullif(letter.blocks, false),
    'out_of_order', nullif(is_strict and rdq._is_out_of_order(task.id, to_queue => null, to_handler => null), false),
    'may_have_happened', nullif(rdq._may_have_happened(letter), false)
  );
  -- What a person should know who redrives it by its id.
  times constant jsonb := jsonb_build_object(
    'has_expired', (select true from rdq._expired_among(array[task.id], statement_timestamp()) limit 1),
    'run_at', case when task.run_at > statement_timestamp() then task.run_at end
  );
  -- The live task that holds this letter's dedupe key. While there is one, neither recovery nor a redrive sends the
  -- letter.
  holder uuid;
begin
  if letter.blocks then
    -- Reads the index dead_blocking.
    select nullif(x.task_id, task.id) into head from rdq.dead x
    where x.lane_id = letter.lane_id and x.blocks order by x.seq limit 1;
    death := death || jsonb_build_object('head_task_id', head);
  end if;
  if task.dedupe_key is not null and rdq._duplicates(array[task.id]) <> '{}' then
    holder := rdq._stand_in_for(task.id, task.queue, rdq._key_hash(task.dedupe_key));
  end if;
  return query
  with prospect as materialized (
    select p.*, row_number() over () as place, coalesce(
      p.facts ->> 'verb' = 'redrive',
      p.code in ('recovering', 'recovery_paused', 'recovery_stopped', 'recovery_undecided')
    ) as may_send
    from (
      select * from rdq._why_in_run(task, letter)
      union all select * from rdq._why_recovery(task) where archived_at is null and holder is null
    ) p
  ),
  death_kind (kind) as materialized (
    select case
      when state = 'archived' then null
      when holder is not null or exists (select from prospect p where p.may_send) then 'attended'
      when state = 'parked' and head is not null then 'behind'
      when state = 'dead' and letter.reason = 'UNROUTABLE' then 'unroutable'
      when state = 'dead' and rdq._is_probably_over(rdq._incident_of_letter(letter)) then 'over'
      when state = 'dead' and death -> 'snoozed' = 'true' then 'snoozed'
    end
  ),
  reason (rank, place, code, kind, not_before, facts) as (
    select 1, 0, 'superseded', 'live', timestamptz 'infinity', jsonb_build_object('running_task_id', holder)
    where holder is not null
    union all
    -- If recovery or a running redrive is going to send the letter, say what that waits for: the end of a pause, or a
    -- worker.
    select 2, 0, u.code, u.kind, null, u.facts
    from (
      select min(coalesce((p.facts ->> 'next_probe_at')::timestamptz, letter.dead_at)) as due_at from prospect p
      where p.code in ('recovering', 'recovery_undecided') or p.may_send and p.facts ->> 'state' = 'RUNNING'
      having count(*) > 0
    ) p
    cross join lateral (
      (select * from rdq._why_paused(task) union all select * from rdq._why_unserved(task, p.due_at)) limit 1
    ) u
    union all
    select case when p.may_send or p.code = 'superseded' then 3 else 6 end, p.place, p.code, p.kind, p.not_before,
      p.facts
    from prospect p, death_kind k
    where p.code <> 'denied' or k.kind is distinct from 'over'
    union all
    select 4, 0, r.* from rdq._why_released(task, letter.life) r
    where exists (select from prospect p where p.code = 'recovering')
    union all
    select 5, 0, state, k.kind, null,
      case when k.kind in ('attended', 'behind', 'snoozed') then death else death || times end
    from death_kind k
  )
  select r.code, r.kind, r.not_before, r.facts from reason r order by r.rank, r.place;
  return query
  select 'event_held', case when e.held_until is null then 'redrive' end, null::timestamptz,
    jsonb_build_object('until', coalesce(
      (select r.until from rdq._may_recover(task.queue, array[task.id]) r),
      least(e.held_until, e.dead_at + (select s.within from rdq._recover_setting(task.queue) s))
    ))
  from rdq._dead_event(task.id, task.queue, 'HELD') e
  where (rdq._on_dead(task.queue)).target is not null;
  if exists (select from rdq.stopping s where s.queue = task.queue) then
    return query
    select 'stopping', null, null::timestamptz, jsonb_build_object('runner', min(h.runner))
    from rdq._stopping_handlers(task.queue) h
    where h.task_id = task.id
    having count(*) > 0;
  end if;
end
$$;
