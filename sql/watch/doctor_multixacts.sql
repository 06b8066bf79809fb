-- Doctor, multixacts: warns before PostgreSQL runs out of room for shared row locks.
--
-- Submits with one dedupe key that join the same task at the same time share a lock on its row. For each new sharer,
-- PostgreSQL stores the list of all sharers again, as a multixact. Up to version 18 it has room for 2^32 such list
-- members, which are freed only when a vacuum has frozen every table of the server. Later versions have no such limit.

-- Warns when a quarter of the space for multixact members is used. At half, autovacuum begins to freeze aggressively.
create or replace function rdq._doctor_multixacts(members numeric)
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  select
    'warning', 'multixacts',
    format('shared row locks fill about %s %% of the server''s multixact members: ', (100 * members / 2 ^ 32)::bigint)
      || 'overlapping submits of one dedupe key make them, as foreign keys do, and fail once there is no room',
    format('alter system set autovacuum_multixact_freeze_max_age = %s;  -- then restart; autovacuum will free them sooner',
      (select greatest(max(mxid_age(d.datminmxid)) / 4, 1000000) from pg_database d))
  where members > 2 ^ 30 and current_setting('server_version_num')::integer < 190000
$$;

-- Estimates how many members the multixacts of the server have.
create or replace function rdq._multixact_members() returns numeric
language sql stable
as $$
  -- PostgreSQL shows only how many multixacts there are. Their mean number of members follows from the ratio of new
  -- pages in the two SLRU caches, members and offsets. A page of members holds a fifth fewer entries, hence the 0.8.
  select (select max(mxid_age(d.datminmxid)) from pg_database d) * 0.8 * sum(s.blks_zeroed) filter (where s.name ~* 'member')
    / (1 + sum(s.blks_zeroed) filter (where s.name ~* 'offset'))
  from pg_stat_slru s
$$;
