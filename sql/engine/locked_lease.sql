-- Locked lease: tells whether a handler in SQL is still running.
--
-- rdq.work cannot renew a lease or its runner's entry while a handler runs. Its transaction locks the lease instead, and no reclaim takes
-- a locked one. So that lease is in use, whatever its end, as long as the session in the runner's name has the lock. Anybody else's lock
-- proves nothing: it may be that of a forgotten transaction.

create or replace view rdq._sql_attempts as
select l.task_id, l.queue, l.runner, l.expires_at, s.pid
from rdq.lease l
-- The name is that of _sql_runner().
cross join lateral (select substring(l.runner from '^rdq[.]work-([0-9]{1,9})-[0-9]+$')::integer) s (pid)
-- The bound spares a search in lease_by_expiry the messages that are at a broker.
where l.expires_at < statement_timestamp() + interval '1 year' and case
  when not starts_with(l.runner, 'rdq.work-') then false
  -- A standby does not know the sessions of its primary. It knows that all transactions before its oldest open one have ended.
  when pg_is_in_recovery() then age(l.xmax) <= age(pg_snapshot_xmin(pg_current_snapshot())::xid)
  -- Every role may read pg_locks. It is read once, and only if there is such a lease.
  else (s.pid, l.xmax::text) in (
    select k.pid, k.transactionid::text from pg_locks k where k.locktype = 'transactionid' and k.mode = 'ExclusiveLock'
  )
end;

comment on view rdq._sql_attempts is 'The leases whose handlers run in rdq.work at this moment, with the process id of each session.';

-- Returns the process id of the session in which rdq.work is running a task; null if there is none.
create or replace function rdq._sql_session(task_id uuid) returns integer
language plpgsql stable
as $$
begin
  return (select a.pid from rdq._sql_attempts a where a.task_id = _sql_session.task_id);
end
$$;
