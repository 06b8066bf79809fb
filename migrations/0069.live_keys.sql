-- The queues that exist keep dedupe_while = live, while new ones get "waiting".
--
-- A queue with "waiting" has a row, so this step may run again at any time. A queue that it misses, because the last
-- release creates it during the upgrade, counts as "live" too: see _unstored_settings().
do $$
begin
  -- A logical subscriber gets these rows from its publisher, and its own would stop the replication.
  if has_table_privilege('pg_catalog.pg_subscription_rel', 'select') then
    insert into rdq.queue_setting (queue, setting, value)
    select q.queue, 'dedupe_while', '"live"'
    from rdq.queue q
    where not exists (select from pg_catalog.pg_subscription_rel r where r.srrelid = 'rdq.queue_setting'::regclass)
    on conflict do nothing;
  end if;
end
$$;
