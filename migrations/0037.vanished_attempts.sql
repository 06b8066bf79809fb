-- The tasks that vanished together, and whether any is a suspect: see sql/engine/suspect.sql.
create index if not exists attempt_by_expiry on rdq.attempt (runner, finished_at) where outcome = 'LEASE_EXPIRED';
create index if not exists attempt_of_suspect on rdq.attempt (finished_at) where outcome = 'LEASE_EXPIRED' and detail ? 'suspect';
