-- Transitions: the functions that move tickets.
--
-- Each one takes the ticket of a task by deleting it, and writes at most one other in the same transaction. If two
-- sessions want to move the same task, the one that deletes the ticket wins, and the other finds nothing.
--
--   _take_leases       deletes leases
--   _schedule          writes tickets to rdq.due
--   _record_successes  records attempts; no ticket is left              conclude.sql
--   _conclude          records attempts, and calls _schedule or _bury   conclude.sql
--   _fail_submitted    does that for a submitted failure                admit.sql
--   _bury              writes dead letters                              bury.sql
--
-- _take_leases, _schedule and _bury give the lanes of their tasks a turn, because each may let a lane go on.
--
-- A submit of new tasks writes their first tickets itself, which is faster; a claim moves tickets from rdq.due to
-- rdq.lease.
--
-- Leases are locked in the order of task ids, also by calls that skip locked rows: "skip locked" does wait if a
-- heartbeat commits just between the look at a lease and the attempt to lock it, and another report has taken the
-- renewed lease by then (heap_lock_updated_tuple() of PostgreSQL).
--
-- To look up one row for each of many, the queries use "cross join lateral (select ... limit 1)". The limit keeps the
-- planner from reordering the join, so it stays an index probe for each row. To delete many rows by key, they
-- use "= any (array)".

-- Locks the row that represents a task, and returns false if the row is gone. Waits up to five seconds for another
-- transaction, then refuses (RD010).
create or replace function rdq._lock_ticket(place regclass, ticket tid, task_id uuid) returns boolean
language plpgsql
set lock_timeout = '5s'
as $$
declare
  query constant text := format('select true from %s t where t.ctid = $1 and t.task_id = $2 for update', place);
  locked boolean;
  pid integer;
begin
  execute query || ' skip locked' into locked using ticket, task_id;
  if locked is null and ticket is not null then
    -- Only a wait needs a savepoint, which takes a transaction number. A statement that calls this for thousands of
    -- tasks would otherwise take thousands of numbers, which slows down replicas and every snapshot.
    begin
      execute query into locked using ticket, task_id;
    exception when lock_not_available then
      pid := rdq._sql_session(task_id);
      perform rdq._refuse_busy(format('task %s', task_id)) where pid is null;
      raise sqlstate 'RD010' using
        message = format('task %s is running in rdq.work, which locks it until its handler ends; nothing was changed', task_id),
        hint = format('Try again when it has ended. To end the attempt now, and undo its work: select pg_cancel_backend(%s);', pid);
    end;
  end if;
  return coalesce(locked, false);
end
$$;

-- Deletes and returns the leases whose claim tokens are right, and gives their lanes a turn.
create or replace function rdq._take_leases(task_ids uuid[], claim_tokens uuid[]) returns rdq.lease[]
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  leases rdq.lease[];
  in_lanes boolean;
begin
  -- Reads lease_pkey once, in the order of the ids, whatever their order in the array. So two reports of the same
  -- leases wait for each other and do not deadlock. A lease that a heartbeat has renewed while we waited is still
  -- found, because we look for its key, not its ctid. "is true" makes the planner check the pairs in a hash table;
  -- with a join, it might start by reading all leases.
  with taken as (
    delete from rdq.lease l
    where l.task_id = any (task_ids)
      and ((l.task_id, l.claim_token) in (
        select g.task_id, g.claim_token from unnest(task_ids, claim_tokens) as g (task_id, claim_token)
      )) is true
    returning l as lease, l.lane_id
  )
  select coalesce(array_agg(t.lease), '{}'), count(t.lane_id) > 0 into leases, in_lanes from taken t;
  if in_lanes then
    perform rdq._give_turns_after(leases);
  end if;
  return leases;
end
$$;

-- Returns the ticket of a task that waits, for _schedule().
create or replace function rdq._new_ticket(
  task_id uuid,
  queue text,
  due_at timestamptz,
  life integer,
  give_up_at timestamptz,
  lane_id uuid,
  seq bigint
) returns rdq._ticket
language sql immutable
return row(task_id, queue, due_at, life, give_up_at, lane_id, seq)::rdq._ticket;

-- Writes tickets into rdq.due. Wakes the runners of their queues (NOTIFY rdq_due, with the name of the queue),
-- unless they are busy anyway.
create or replace function rdq._schedule(tickets rdq._ticket[], ahead interval default '1 minute') returns void
language plpgsql
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  laned bigint;
begin
  with written as (
    insert into rdq.due (task_id, queue, due_at, life, give_up_at, lane_id, seq)
    select t.task_id, t.queue, rdq._not_past(t.due_at), t.life, t.give_up_at, t.lane_id, t.seq
    from unnest(tickets) t
    returning due.lane_id
  )
  select count(w.lane_id) into laned from written w;
  if laned > 0 then
    perform rdq._give_turns(array_agg(t.queue), array_agg(t.lane_id), array_agg(t.due_at)) from unnest(tickets) t;
  end if;
  -- Notifies each queue once, if a task is due so soon that runners may sleep for longer. PostgreSQL sends equal
  -- notifications of a transaction only once.
  perform rdq._notify('rdq_due', d.queue)
  from (select distinct t.queue from unnest(tickets) t where t.due_at <= moment + ahead) d
  cross join lateral (select from rdq.queue q where q.queue = d.queue and q.notify limit 1) q
  cross join lateral rdq._is_busy(d.queue, moment, transaction_timestamp()) b (busy)
  where rdq._is_serializable() or not b.busy;
end
$$;

-- Returns the due time to store in a new ticket: never more than a second ago, because the low water depends on
-- that. Call it only after the transaction has written something.
create or replace function rdq._not_past(due_at timestamptz) returns timestamptz
language sql volatile
-- It is one expression, so that it is inlined. The clock is read after the transaction has got its number.
return greatest(due_at, clock_timestamp() - interval '1 second');

-- Returns the statement_timeout of this session; null for none.
create or replace function rdq._statement_timeout() returns interval
language sql stable
return nullif(pg_catalog.current_setting('statement_timeout')::interval, '0');

-- Tells whether PostgreSQL tracks the reads of this transaction. It does so by index page, so two submits that read a table
-- which both write can abort each other although they share no row. A submit therefore avoids such reads at this level.
create or replace function rdq._is_serializable() returns boolean
language sql stable
return pg_catalog.current_setting('transaction_isolation') = 'serializable';

-- Returns one row: whether the runners of a queue already know that there is work. They then need no notification
-- about tasks that are scheduled at this moment, by a transaction that began at began_at. A serializable one must not ask,
-- because this reads where all other submits write.
create or replace function rdq._is_busy(queue text, moment timestamptz, began_at timestamptz) returns setof boolean
language sql stable
-- Inlined into its callers, whose settings keep the planner from reading all of rdq.due.
as $$
  -- Commits with a notification run one after the other in the whole server, each until it is on disk. So a queue gets
  -- no notification while it has waiting tasks that became due 20 to 50 ms ago: the runners were notified of those, and
  -- a runner that has work looks again by itself. Tasks outside this window do not count:
  --
  --   due for less than 20 ms      an idle runner may be claiming it right now, without seeing ours yet
  --   due for more than 50 ms      perhaps nobody can take it, and it must not silence the queue
  --   due before this half second  so that a queue whose tasks nobody takes is notified again within that time
  --
  -- A transaction that is older than 20 ms always notifies. Its own earlier tasks could otherwise count, although it
  -- may be rolled back.
  --
  -- This reads due_by_time between two bounds, so at most 30 ms of deleted tickets. With "exists", the planner may read
  -- the tickets of all queues.
  select moment - began_at < interval '20 ms' and (
    select d.task_id
    from rdq.due d
    where d.queue = _is_busy.queue and d.lane_id is null
      and d.due_at >= greatest(moment - interval '50 ms', date_bin('500 ms', moment, 'epoch'))
      and d.due_at <= moment - interval '20 ms'
    order by d.due_at
    limit 1
  ) is not null
$$;

-- Raises an error if a transition would lose a ticket. A ticket whose task does not exist is dropped, with a row in
-- the audit.
create or replace function rdq._check_conserved(taken uuid[], written bigint) returns void
language plpgsql
as $$
declare
  missing bigint := coalesce(cardinality(taken), 0) - written;
begin
  if missing = 0 then
    return;
  end if;
  -- Somebody has deleted a task by hand and left its ticket. The other tasks must not fail because of that.
  perform rdq._audit('drop_ticket', task_id => t.id, reason => 'the task of this ticket does not exist')
  from unnest(taken) t (id)
  where (select k.id from rdq.task k where k.id = t.id) is null;
  get diagnostics written = row_count;
  if written <> missing then
    raise exception 'rdq: % tickets would have been lost; nothing was changed', missing - written
      using errcode = 'internal_error',
        hint = 'Somebody has deleted a row of rdq.queue by hand. To see which: select * from rdq.doctor();';
  end if;
end
$$;
