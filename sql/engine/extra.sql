-- Extra attempts: what recovery sends gets one attempt, beside its budget. If that fails, the task is as it was.
--
-- The task stays in its life. Its row in rdq.redriven has a recovery_id, and keeps what it was: its dead letter, or its due time.
-- To put a letter back is no death, so it is neither counted nor announced. Only a failure that recovery would never take makes a
-- new dead letter.
--
-- A snooze does not end the extra attempt: the task keeps its row, and is due again at the time that it has asked for.
-- recovery/snoozing.sql says how recovery goes on meanwhile.
--
-- Nothing here waits for a tick or locks one of its rows.

-- Returns the row of a task that is out for an extra attempt.
create or replace function rdq._extra(task_id uuid, life integer) returns setof rdq.redriven
language sql stable
-- Inlined. "is true" leaves the planner only the primary key.
as $$
  select r.*
  from rdq.redriven r
  where r.task_id = _extra.task_id and (r.life = _extra.life and r.recovery_id is not null and r.outcome is null) is true
  limit 1
$$;

-- Tells whether a task is out for an extra attempt.
create or replace function rdq._is_extra(task_id uuid, life integer) returns boolean
language plpgsql stable
-- Runs with the settings of claim(), which pays for this plan only if it finds a budget used up.
as $$
begin
  return exists (select from rdq._extra(task_id, life));
end
$$;

-- Returns the dead letters that are out for an extra attempt, among task_ids unless that is null.
create or replace function rdq._letters_out(task_ids uuid[]) returns setof rdq.dead
language plpgsql stable rows 1
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- Many letters may be out while they snooze, so a call for one task reads redriven_pkey.
  if cardinality(task_ids) = 1 then
    return query
    select (o.letter).*
    from rdq.redriven o
    where o.task_id = any (task_ids)
      and (o.recovery_id is not null and o.outcome is null and (o.letter).task_id is not null) is true;
    return;
  end if;
  -- Reads redriven_extra.
  return query
  select (o.letter).*
  from rdq.redriven o
  where o.recovery_id is not null and o.outcome is null and (o.letter).task_id is not null
    and (task_ids is null or o.task_id in (select unnest(task_ids))) is true
  order by o.recovery_id;
end
$$;

-- Decides whether a task dies anew of an extra attempt, and why; null puts it back. letter is null for a task that was retrying.
-- settings is the task's _recovery_policy().
create or replace function rdq._verdict_of_extra(attempt rdq.attempt, letter rdq.dead, settings rdq.queue) returns text
language plpgsql stable
-- Runs with the settings of _conclude().
as $$
declare
  once_verdict constant text := rdq._once_verdict(
    settings.ambiguous_attempts = 1, attempt.outcome, attempt.error_class, attempt.error_type, attempt.detail
  );
  in_a_row integer;
begin
  if rdq._is_snooze(attempt.outcome, attempt.error_type) then
    -- _return() cancels a withdrawn letter, without a second death.
    return case when not rdq._is_withdrawn(attempt.task_id, attempt.life) then
      rdq._snooze_verdict(rdq._counted_snoozes(attempt.detail), attempt.asked_until, attempt.life_deadline)
    end;
  elsif once_verdict is not null then
    return once_verdict;
  elsif attempt.error_class = 'PERMANENT' and not rdq._may_be_refusal(attempt, settings) then
    return 'PERMANENT';
  elsif letter.task_id is null then
    -- Its own attempts will show the rest, unless the next one would be a repeat that its policy forbids.
    return case when attempt.outcome = 'LEASE_EXPIRED' and settings.vanish_limit = 1 then 'VANISHED' end;
  elsif attempt.outcome = 'LEASE_EXPIRED' then
    -- A small budget of its own says how often the task may fail, and not that fewer crashes prove it a poison task.
    in_a_row := least(settings.vanish_limit, greatest(settings.max_attempts, (rdq._queue(settings.queue)).max_attempts));
    -- An attempt that has made progress is the first of a new row.
    return case when not exists (
      select from rdq.attempt a
      where a.task_id = attempt.task_id and a.attempt_no > attempt.attempt_no - in_a_row and (
        a.outcome <> 'LEASE_EXPIRED' or rdq._restarted(a.detail) and a.attempt_no > attempt.attempt_no - in_a_row + 1
      )
    ) then 'VANISHED' end;
  end if;
  return null;
end
$$;

-- Writes the next tickets of tasks whose extra attempts _conclude() has just recorded, and answers as that does.
create or replace function rdq._end_extras(sent rdq.redriven[])
returns table (task_id uuid, status text, next_attempt_at timestamptz, dead_reason text, error_class text)
language plpgsql
-- Runs with the settings of _conclude().
as $$
declare
  deaths rdq.dead[];
  failed rdq.redriven[];
  released rdq.redriven[];
  snoozed rdq._ticket[];
begin
  select
    array_agg(rdq._new_death(s.task_id, a.queue, s.life, v.verdict)) filter (where v.verdict is not null),
    array_agg(s::rdq.redriven) filter (where v.verdict is null and a.outcome <> 'RELEASED'),
    array_agg(s::rdq.redriven)
      filter (where v.verdict is null and a.outcome = 'RELEASED' and (next.ticket).task_id is null),
    array_agg(next.ticket) filter (where (next.ticket).task_id is not null)
  into deaths, failed, released, snoozed
  from unnest(sent) s
  cross join lateral (select a.* from rdq.attempt a where a.task_id = s.task_id order by a.attempt_no desc limit 1) a
  cross join lateral (
    select rdq._verdict_of_extra(a, s.letter, rdq._task_policy(s.task_id, for_recovery => true)) offset 0
  ) v (verdict)
  cross join lateral (
    select case when v.verdict is null and rdq._is_snooze(a.outcome, a.error_type) then rdq._resumed_extra(a) end
    offset 0
  ) next (ticket);
  if snoozed is not null then
    perform rdq._schedule(snoozed, ahead => '0');
  end if;
  if deaths is not null then
    perform rdq._bury(deaths);
    deaths := rdq._as_buried(deaths);
  end if;
  perform rdq._return(failed, 'DEAD') where failed is not null;
  perform rdq._return(released, 'CANCELLED') where released is not null;
  -- Workers count a death for each dead_reason, so a letter that is as it was has none.
  return query
  select
    s.task_id, case when d.due_at is null then 'DEAD' else 'PENDING' end, d.due_at, x.reason::text,
    (select a.error_class from rdq.attempt a where a.task_id = s.task_id order by a.attempt_no desc limit 1)::text
  from unnest(sent) s
  left join unnest(deaths) x on x.task_id = s.task_id
  left join lateral (select d.due_at from rdq.due d where d.task_id = s.task_id limit 1) d on true;
end
$$;

-- Returns the ticket with which an extra attempt goes on after a snooze. Returns null if, while it ran, the task was
-- withdrawn, recovery has dropped it, or a person has stopped the recovery of its cause.
create or replace function rdq._resumed_extra(snooze rdq.attempt) returns rdq._ticket
language plpgsql stable
-- Runs with the settings of _conclude(). Reads only primary keys.
as $$
declare
  followed_cause constant text collate "C" := (
    select i.fingerprint from rdq.incident_record i
    where i.incident_id = (select m.incident_id from rdq.recovery_task m where m.task_id = snooze.task_id)
  );
begin
  if followed_cause is null or rdq._is_withdrawn(snooze.task_id, snooze.life) or exists (
    select from rdq.recovery_cause c
    where c.queue = snooze.queue and c.fingerprint = followed_cause and c.stopped_at is not null
  ) then
    return null;
  end if;
  return (
    select rdq._new_ticket(
      t.id, t.queue, due_at => snooze.asked_until, life => snooze.life, give_up_at => snooze.life_deadline,
      lane_id => rdq._lane_id(t.queue, t.lane), seq => t.seq
    )
    from rdq.task t
    where t.id = snooze.task_id
  );
end
$$;

-- Puts tasks back as they were before recovery sent them. The caller has taken their tickets. The outcome is DEAD if the
-- attempt has failed, and CANCELLED if it says nothing. A letter that was withdrawn in the meantime is cancelled.
create or replace function rdq._return(sent rdq.redriven[], outcome text) returns void
language plpgsql
-- Runs with the settings of its callers.
as $$
declare
  letters uuid[];
  lane_queues text[];
  lane_ids uuid[];
  withdrawn uuid[];
begin
  with back as (
    insert into rdq.dead
    select d.*
    from unnest(sent) s
    cross join lateral jsonb_populate_record(s.letter, jsonb_build_object(
      'dead_at', s.was_at, 'blocks', (s.letter).blocks and (select rdq._waits_for_dead(q) from rdq.queue q where q.queue = (s.letter).queue)
    )) d
    where (s.letter).task_id is not null
    returning dead.*
  )
  select array_agg(b.task_id), array_agg(b.queue) filter (where b.lane_id is not null), array_agg(b.lane_id) filter (where b.lane_id is not null),
    array_agg(b.task_id) filter (where rdq._is_withdrawn(b.task_id, b.life))
  into letters, lane_queues, lane_ids, withdrawn
  from back b;
  perform rdq._free_keys(letters) where letters is not null;
  if withdrawn is not null then
    perform rdq._cancel_withdrawn_letters(withdrawn);
  end if;
  perform rdq._wake_lanes(lane_queues, lane_ids) where lane_ids is not null;
  perform rdq._schedule(array_agg(rdq._new_ticket(
    s.task_id, t.queue, greatest(s.was_at, a.asked_until), s.life, rdq._deadline(s.life, t.give_up_at, a), rdq._lane_id(t.queue, t.lane), t.seq
  )), ahead => '0')
  from unnest(sent) s
  cross join lateral (select t.queue, t.lane, t.seq, t.give_up_at from rdq.task t where t.id = s.task_id limit 1) t
  cross join lateral (select a.* from rdq.attempt a where a.task_id = s.task_id order by a.attempt_no desc limit 1) a
  where (s.letter).task_id is null
  having count(*) > 0;
  -- A person's redrive that follows a retrying task goes on doing so.
  update rdq.redriven r
  set outcome = _return.outcome
  where r.task_id = any (array(select s.task_id from unnest(sent) s))
    and (r.outcome is null and (r.recovery_id is not null or r.task_id in (select unnest(letters)))) is true;
  perform rdq._note_outcomes('EXTRA', array_agg(rdq._new_ticket(s.task_id, t.queue, null, null, null, null, null)))
  from unnest(sent) s
  cross join lateral (select t.queue from rdq.task t where t.id = s.task_id limit 1) t
  where _return.outcome = 'DEAD';
end
$$;

-- Returns the deadline of a task that has no live ticket, from its last attempt. Without one in this life, it is that of the
-- submit, so for a parked task ask _kept_deadline() first.
create or replace function rdq._deadline(life integer, submitted timestamptz, last rdq.attempt) returns timestamptz
language sql immutable
-- Only the ticket has the deadline that a redrive has given, so the attempts of later lives repeat it. In the first life, they
-- repeat the "expires" of work that its producer gave up, which binds recovery, but no task that was redriven.
return case when life = 0 then least(last.life_deadline, submitted) when last.life = life then last.life_deadline else submitted end;

-- Puts back those of the tasks that wait for an extra attempt, and returns their ids. Skips locked tickets.
create or replace function rdq._recall(task_ids uuid[]) returns uuid[]
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  sent rdq.redriven[];
begin
  if task_ids = '{}' then
    return '{}';
  end if;
  with waiting as materialized (
    select d.place, x::rdq.redriven as sent
    from unnest(task_ids) g (id)
    cross join lateral (select d.life from rdq.due d where d.task_id = g.id limit 1) l
    cross join lateral rdq._extra(g.id, l.life) x
    cross join lateral (select d.ctid as place from rdq.due d where d.task_id = x.task_id for update skip locked) d
  ),
  taken as (
    delete from rdq.due d where d.ctid = any (array(select w.place from waiting w)) returning d.task_id
  )
  select array_agg(w.sent) into sent from waiting w where (w.sent).task_id in (select t.task_id from taken t);
  perform rdq._return(sent, 'CANCELLED') where sent is not null;
  return array(select s.task_id from unnest(sent) s);
end
$$;

-- Buries waiting tasks that will not run, as _bury() does. A dead letter that has waited for an extra attempt is put back instead.
create or replace function rdq._bury_waiting(deaths rdq.dead[]) returns void
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  sent rdq.redriven[];
begin
  select array_agg(x::rdq.redriven) filter (where (x.letter).task_id is not null), array_agg(d::rdq.dead) filter (where (x.letter).task_id is null)
  into sent, deaths
  from unnest(deaths) d
  left join lateral rdq._extra(d.task_id, d.life) x on true;
  perform rdq._return(sent, 'CANCELLED') where sent is not null;
  perform rdq._bury(deaths) where deaths is not null;
end
$$;

-- Returns the detail of an attempt as histories show it: an extra one is marked.
create or replace function rdq._tagged_detail(detail jsonb, extra text) returns jsonb
language sql stable
return case when extra is null then detail else rdq._with_mark(detail, 'rdq_recovery', to_jsonb(extra)) end;

-- Tells whether a task is a dead letter that recovery has taken out for an extra attempt.
create or replace function rdq._is_out(task_id uuid) returns boolean
language sql stable
return exists (
  select from rdq.redriven o where o.task_id = _is_out.task_id and o.outcome is null and o.recovery_id is not null and (o.letter).task_id is not null
);
