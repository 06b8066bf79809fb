-- ANALYZE keeps no samples of what can be somebody's data or a secret: they would outlive a purge, an erasure and a
-- reset in pg_stats. A hash counts too, since it confirms a guess. Only lane_id is left, which plans need.
--
-- This step alters many tables, but its lock blocks only a vacuum, and no call. sql/upgrade/begin.sql takes it first.
do $$
declare
  -- The columns of each table. The first column of an index on an expression has statistics of its own.
  unsampled constant jsonb := '{
    "task": ["payload", "content_type", "headers", "dedupe_key", "lane", "first_payload_hash"],
    "task_by_key": ["hashtextextended"],
    "dedupe": ["key_hash"],
    "dedupe_with_suffix": ["substr"],
    "dead_event": ["key_hash"],
    "key_end": ["key_hash"],
    "attempt": ["message", "stack", "detail"],
    "stack": ["content"],
    "dead": ["message"],
    "archived": ["message"],
    "saved_value": ["value", "problem", "began_with"],
    "origin": ["likeness", "content"],
    "trip": ["digest", "full_digest", "locator"],
    "source": ["problem"],
    "run": ["filter", "reason", "state_reason", "patch"],
    "run_edit": ["edit"],
    "audit": ["filter", "reason", "before", "after"],
    "outbox": ["event"],
    "event_target": ["problem"],
    "incident_record": ["lane", "message"],
    "incident_log": ["text"],
    "cause_note": ["note", "ticket_url"],
    "recovery_cause": ["stop_reason"],
    "upkeep_fault": ["message"],
    "queue": ["error_rules", "pause_reason"],
    "lane": ["lane", "pause_reason"],
    "gate": ["lane"],
    "endpoint": ["url", "headers", "secret", "response_rules"],
    "token": ["secret_hash", "note"]
  }';
  command text;
begin
  for command in
    select case c.relkind
      when 'i' then format('alter index rdq.%I alter column %s set statistics 0', c.relname, a.attnum)
      else format('alter table rdq.%I alter column %I set statistics 0', c.relname, a.attname)
    end
    from pg_catalog.pg_class c
    join pg_catalog.pg_attribute a on a.attrelid = c.oid
    where c.relnamespace = 'rdq'::regnamespace and pg_catalog.jsonb_exists(unsampled -> c.relname::text, a.attname)
      and a.attstattarget is distinct from 0
  loop
    execute command;
  end loop;
end
$$;
