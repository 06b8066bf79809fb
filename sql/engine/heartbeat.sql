-- Heartbeat: a worker renews its leases, and learns which it has lost. It never waits for a lock.

create or replace function rdq.heartbeat(task_ids uuid[], claim_tokens uuid[], lease interval default null)
returns setof uuid
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  patterns constant text[] := case when not rdq._is_owner() then rdq._queue_patterns('worker') end;
  -- No task that was claimed ahead waits for so long in a healthy worker.
  long_run constant interval := '5 seconds';
  renewed bigint;
  lagging uuid[];
  their_queues text[];
begin
  perform rdq._check_claims(task_ids, claim_tokens);
  perform rdq._check_lease(lease);
  -- Skips locked leases, because somebody is ending them, and waiting would hold up the others. Reads lease_pkey in the
  -- order of the ids, as _take_leases() does.
  with renewal as (
    update rdq.lease l
    set expires_at = greatest(l.expires_at, moment + coalesce(
      heartbeat.lease, (select q.lease from rdq.queue q where q.queue = l.queue)
    ))
    where l.ctid = any (array(
      select l.ctid
      from rdq.lease l
      where l.task_id = any (task_ids)
        and ((l.task_id, l.claim_token) in (
          select g.task_id, g.claim_token from unnest(task_ids, claim_tokens) as g (task_id, claim_token)
        )) is true
        -- A worker that has lost its right to this queue may still report, but can no longer renew its leases.
        and rdq._permitted(l.queue, patterns)
      for no key update skip locked
    ))
    returning
      l.task_id, l.queue, l.claimed_at < moment - long_run and rdq._kept_place(l.lane_id, l.seq) is not null as lags
  )
  select count(*), array_agg(r.task_id) filter (where r.lags), array_agg(r.queue) filter (where r.lags)
  into renewed, lagging, their_queues
  from renewal r;
  if lagging is not null then
    perform rdq._advance_places(lagging, their_queues);
  end if;
  if renewed < cardinality(task_ids) then
    perform rdq._renew_slots(claim_tokens, lease, patterns);
  end if;
  return query
  select distinct g.task_id
  from unnest(task_ids, claim_tokens) as g (task_id, claim_token)
  where (
    select l.task_id
    from rdq.lease l
    where l.task_id = g.task_id and l.claim_token = g.claim_token and rdq._permitted(l.queue, patterns)
  ) is not null;
end
$$;

comment on function rdq.heartbeat(uuid[], uuid[], interval) is
'Renews leases: they now end after `lease` from now, by default the queue''s. A lease is never shortened, and one
that has expired can be renewed until another worker reclaims the task. Never waits for a lock.

Returns the ids of the tasks that the caller still holds. A worker should stop working on the others, and report
them when their handlers have ended. Until then, a heartbeat keeps the slot of a cancelled task in its lane.

Errors: RD002.';

-- Tells whether a lease has a permitted length. Null is permitted, and stands for the queue's setting.
create or replace function rdq._is_lease(lease interval) returns boolean
language sql immutable
return lease is null or extract(epoch from lease) between 0.1 and 2592000;

-- Refuses (RD002) a lease that is too short or too long.
create or replace function rdq._check_lease(lease interval) returns void
language plpgsql immutable
as $$
begin
  if not rdq._is_lease(lease) then
    raise sqlstate 'RD002' using
      message = format('lease is %s', lease),
      hint = 'Give an interval from 100 milliseconds to 30 days, or null for the queue''s setting.';
  end if;
end
$$;
