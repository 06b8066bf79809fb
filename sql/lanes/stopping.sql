-- Stopping: an attempt has ended, but its handler may still run.
--
-- A cancel ends an attempt without its worker, and a worker may report a timeout while the handler runs on. Limits and
-- strict order are about handlers, so such an attempt keeps its slot, as a row of rdq.stopping, until
--
--   its worker sends another report with the claim token, which says that the handler has ended,
--   the lease would have ended, which heartbeats still postpone, or
--   an operator resumes the lane that waits for it, because the handler hangs.
--
-- The transaction that deletes the lease also writes the row of rdq.stopping, so a claim counts exactly one of the two.
-- That row is no ticket: the task may be retried, redriven or purged meanwhile. Claims ignore a row that has expired,
-- so no lane waits for the tick that deletes it.

-- Writes a row of rdq.stopping for each of these leases, which the caller has deleted although the handler may still
-- run.
create or replace function rdq._keep_slots(leases rdq.lease[]) returns void
language sql
as $$
  insert into rdq.stopping (claim_token, task_id, queue, lane_id, claimed_at, expires_at)
  select l.claim_token, l.task_id, l.queue, l.lane_id, l.claimed_at, l.expires_at
  from unnest(leases) l
  -- Leave out the endless lease of a message that was sent back to its broker: no worker would ever free its slot.
  where l.expires_at < rdq._sent_from()
$$;

-- Extends the rows of rdq.stopping that have these claim tokens, as a heartbeat extends leases. patterns are the queues
-- in which the caller may work.
create or replace function rdq._renew_slots(claim_tokens uuid[], lease interval, patterns text[]) returns void
language plpgsql
-- Runs with the settings of heartbeat().
as $$
begin
  update rdq.stopping s
  set expires_at = greatest(s.expires_at, clock_timestamp() + coalesce(
    _renew_slots.lease, (select q.lease from rdq.queue q where q.queue = s.queue)
  ))
  where s.ctid = any (array(
    select o.ctid
    from rdq.stopping o
    where o.claim_token = any (claim_tokens) and o.expires_at > clock_timestamp() and rdq._permitted(o.queue, patterns)
    for no key update skip locked
  ));
end
$$;

-- Deletes the rows of rdq.stopping that have these claim tokens, because their handlers have ended. Wakes their lanes.
create or replace function rdq._free_slots(claim_tokens uuid[]) returns void
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  queues text[];
  lane_ids uuid[];
begin
  -- Locks the rows in the order of stopping_pkey, and waits if a heartbeat is extending one. Expired rows are left to
  -- the tick, which may have locked them.
  with freed as (
    delete from rdq.stopping s
    where s.claim_token = any (claim_tokens) and s.expires_at > clock_timestamp()
    returning s.queue, s.lane_id
  )
  select array_agg(f.queue), array_agg(f.lane_id) into queues, lane_ids from freed f;
  if queues is not null then
    -- Notify the workers: the one that ran the handler may have given up on the attempt, and may not claim again.
    perform rdq._wake_lanes(queues, lane_ids);
  end if;
end
$$;

-- Frees the slots that a lane keeps for handlers that are still stopping, because an operator has resumed the lane. The
-- caller has given the lane a turn. Skips locked rows.
create or replace function rdq._abandon_slots(queue text, lane text, reason text) returns void
language plpgsql
as $$
declare
  freed bigint;
begin
  delete from rdq.stopping s
  where s.ctid = any (array(
    select o.ctid
    from rdq.stopping o
    where o.queue = _abandon_slots.queue collate "C" and o.lane_id = rdq._lane_id(_abandon_slots.queue, lane)
      and o.expires_at > clock_timestamp()
    for update skip locked
  ));
  get diagnostics freed = row_count;
  if freed > 0 then
    perform rdq._audit('resume_lane', queue => queue, filter => rdq._lane_filter(lane), affected => freed, reason => reason);
  end if;
end
$$;

-- Deletes up to max_rows rows of rdq.stopping that have expired.
create or replace function rdq._forget_slots(max_rows integer, queues text[]) returns void
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  delete from rdq.stopping s
  where s.ctid = any (array(
    select o.ctid
    from rdq.stopping o
    where o.queue = any (queues) and o.expires_at <= clock_timestamp()
    limit max_rows
    for update skip locked
  ));
end
$$;

-- Returns a row for each handler that may be running in a lane: one for each lease, and one for each row of
-- rdq.stopping. kept_until is when the latter expires. It is null for a lease, which counts until it is deleted.
create or replace function rdq._running(queue text, lane_id uuid, moment timestamptz, floor rdq.lane_floor)
returns table (claimed_at timestamptz, kept_until timestamptz)
language sql stable
-- Inlined into its callers. Reads lease_by_lane_expiry from the floor on, and stopping_by_lane.
as $$
  select l.claimed_at, null::timestamptz from rdq._lane_leases(_running.lane_id, floor) l
  union all
  select s.claimed_at, s.expires_at
  from rdq.stopping s
  where s.queue = _running.queue and s.lane_id = _running.lane_id and s.expires_at > moment
$$;

-- Returns the handlers that may be running in a lane, like the function above, for a caller that has not read the
-- floor.
create or replace function rdq._running(queue text, lane_id uuid, moment timestamptz)
returns table (claimed_at timestamptz, kept_until timestamptz)
language sql stable
as $$
  select r.* from rdq._floor(lane_id) floor, rdq._running(_running.queue, _running.lane_id, moment, floor) r
$$;

-- Tells whether a failure was reported while its handler may still run.
create or replace function rdq._is_still_running(failure jsonb) returns boolean
language sql immutable
return coalesce(rdq._is_set(failure ->> 'still_running'), false);
