-- The tasks that vanished together: see sql/engine/suspect.sql.
create index if not exists attempt_by_expiry on rdq.attempt (runner, finished_at) where outcome = 'LEASE_EXPIRED';
