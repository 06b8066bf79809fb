-- Doctor, multixacts: submits that join one task at the same time share a row lock, and each new sharer makes PostgreSQL store
-- the list of all of them. It has room for 2^32 such members until a vacuum has frozen every table of the server.

-- Warns well before autovacuum begins to freeze in a hurry, which it does at half.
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
  where members > 2 ^ 30
$$;

-- Estimates how many members the multixacts of the server have.
create or replace function rdq._multixact_members() returns numeric
language sql stable
as $$
  -- PostgreSQL tells only how many multixacts there are. Their mean size follows from the pages that it has begun for both,
  -- of which those for members hold a fifth fewer entries.
  select (select max(mxid_age(d.datminmxid)) from pg_database d) * 0.8 * sum(s.blks_zeroed) filter (where s.name ~* 'member')
    / (1 + sum(s.blks_zeroed) filter (where s.name ~* 'offset'))
  from pg_stat_slru s
$$;
