-- Doctor, the server: finds settings, sessions and snapshots that harm rdq, and tables and indexes in bad condition.
--
-- A role that may see less of the server is told less. Nothing here fails on a standby.

-- Finds settings of the server and of this session that harm rdq.
create or replace function rdq._doctor_settings()
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  select
    'error', 'database', 'this server is a standby: it only reads, so nothing can be submitted, claimed or redriven here',
    'RDQ_DSN="host=first,second target_session_attrs=read-write"  # connects to whichever server is the primary'
  where pg_is_in_recovery()
  union all
  select
    'error', 'database', 'the encoding of the database is ' || current_setting('server_encoding'),
    'create database rdq encoding ''UTF8'' template template0;  -- rdq needs UTF8; move it to such a database'
  where current_setting('server_encoding') <> 'UTF8'
  union all
  select
    'warning', 'database',
    'the system''s collation has another version than when the database was made: indexes over text may be out of order (those of rdq are not affected)',
    format('reindex database %1$I; alter database %1$I refresh collation version;', current_database())
  where rdq._collation_has_changed()
  union all
  select
    case when s.name = 'default_transaction_read_only' then 'error' else 'warning' end, 'setting ' || s.name, b.finding,
    case s.source
      when 'database' then format('alter database %I reset %I;', current_database(), s.name)
      when 'user' then format('alter role %I reset %I;', session_user, s.name)
      when 'database user' then format('alter role %I in database %I reset %I;', session_user, current_database(), s.name)
      when 'session' then format('reset %I;', s.name)
      when 'client' then format('set %I = %L;  -- the options of this connection set it (PGOPTIONS, options=)', s.name, s.boot_val)
      else format('alter system set %I = %L;  -- then: select pg_reload_conf();', s.name, s.boot_val)
    end
  from pg_settings s
  cross join lateral rdq._bad_setting(s.name, current_setting(s.name)) b
  where b.finding is not null
$$;

-- Says what a setting does to rdq; null if it does no harm.
create or replace function rdq._bad_setting(inout name text, value text, out finding text)
language sql stable
as $$
  select
    name,
    case
      when name = 'default_transaction_read_only' and value in ('on', 'true', 'yes', '1')
        then 'transactions are read-only: nothing can be submitted, claimed or redriven'
      when name = 'default_transaction_isolation' and value not in ('read committed', 'read uncommitted')
        then format('transactions are %s: concurrent claims fail with serialization errors and must be repeated', value)
      when name = 'synchronous_commit' and value in ('off', 'false', 'no', '0')
        then 'commits do not wait for the disk: a crash can lose tasks whose submit had succeeded'
      when name = 'client_min_messages' and value = 'error' and current_setting('synchronous_standby_names') <> ''
        then 'warnings are hidden: clients cannot tell that a commit was cancelled before the standby had it'
      when name in ('autovacuum', 'track_counts') and value in ('off', 'false', 'no', '0')
        then 'deleted rows are never cleaned up, so every claim becomes slower'
      when name = 'statement_timeout' and rdq._timeout(value) < interval '5 seconds'
        then format('statements are cancelled after %s: a large redrive, purge or tick may never finish', value)
      when name in ('idle_in_transaction_session_timeout', 'transaction_timeout') and rdq._timeout(value) < interval '1 minute'
        then format('transactions are ended after %s: this interrupts handlers that run in the transaction of their completion', value)
      when name = 'idle_session_timeout' and rdq._timeout(value) < interval '1 minute'
        then format('idle sessions are ended after %s: this disconnects runners that listen for work', value)
    end
$$;

-- Reads a timeout from a setting, which is in milliseconds if it has no unit; null if there is none.
create or replace function rdq._timeout(value text) returns interval
language sql stable
as $$
  select nullif(
    case
      when value ~ '^[0-9]+([.][0-9]+)?$' then value::double precision * interval '1 millisecond'
      when value ~ '^[0-9]+([.][0-9]+)?[[:space:]]*(us|ms|s|min|h|d)$' then value::interval
    end,
    interval '0'
  )
$$;

-- Tells whether the database's collation has changed since its indexes were built.
create or replace function rdq._collation_has_changed() returns boolean
language sql stable
return (
  select coalesce(d.datcollversion <> pg_database_collation_actual_version(d.oid), false)
  from pg_database d
  where d.datname = current_database()
);

-- Finds locks that hinder rdq: a queue's advisory lock that a session holds by hand, and locked tasks for which a run
-- waits that began more than held_for ago.
create or replace function rdq._doctor_locks(held_for interval default '1 minute')
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  -- Finds sessions that hold a queue's advisory lock by hand, as any role that can connect may. rdq itself holds it
  -- only within a transaction: shared in a submit, and exclusive for a moment in rdq.drop_queue.
  select
    'warning', 'session ' || l.pid,
    format('it holds the advisory lock of %s (role %s): %s', rdq._with_noun(count(distinct l.objid), 'queue', 'queues'),
      coalesce(rdq._one_line(min(a.usename)), 'unknown'),
      case when bool_or(l.mode = 'ExclusiveLock') then 'submits there are slower, and rdq.drop_queue is refused' else 'rdq.drop_queue is refused there' end),
    format('select pg_terminate_backend(%s);  -- or end it where it runs', l.pid)
  from pg_locks l
  left join pg_stat_activity a on a.pid = l.pid
  where l.locktype = 'advisory' and l.classid = rdq._queue_lock_class()::oid and l.objsubid = 2
    and l.granted and l.database = (select d.oid from pg_database d where d.datname = current_database())
    and l.pid <> pg_backend_pid()
    and (l.mode = 'ExclusiveLock' or not exists (select from pg_locks v where v.pid = l.pid and v.locktype = 'virtualxid'))
  group by l.pid
  union all
  select
    'warning', r.verb || ' ' || r.run_id,
    format('it waits for %s that another transaction has locked', rdq._with_noun(sum(b.size), 'task', 'tasks')),
    'select pid, usename, state, xact_start, query from pg_stat_activity where xact_start is not null order by xact_start;  -- end the oldest'
  from rdq.run r
  join rdq.batch b on b.run_id = r.run_id and b.waits_for = 'locks'
  where r.settled_at is null and r.state = 'RUNNING' and r.began_at < statement_timestamp() - held_for
    and rdq._may_see_redrive(r.queues, r.filter, (select rdq._queue_patterns('viewer')))
  group by r.run_id, r.verb
$$;

-- Warns when the server's notification queue fills up. usage is pg_notification_queue_usage().
create or replace function rdq._doctor_notices(usage double precision)
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  select
    'warning', 'notices',
    format('the server''s notification queue is %s %% full: a session listens but does not read, because it is in a long transaction',
      round((usage * 100)::numeric)),
    'select pid, state, xact_start from pg_stat_activity where state like ''idle in transaction%'' order by xact_start;  -- end the oldest; once the queue is half full, runners are not notified and only poll'
  where usage > 0.25
$$;

-- Finds sessions and standbys whose snapshot is older than held_for, or than held_xids transactions.
create or replace function rdq._doctor_sessions(
  sessions jsonb,
  held_for interval default '5 minutes',
  held_xids bigint default 1000000
)
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  -- For other users' sessions, an ordinary role sees little more than the age of the snapshot. So the name and the
  -- start come from "sessions", which doctor() has read with the caller's rights.
  select
    'warning', 'session ' || a.pid,
    format('%s%s: what was removed since then cannot be cleaned up',
      case when a.datid is null then 'a standby' else 'a transaction' end
        || coalesce(' of ' || rdq._one_line(nullif(a.name, '')), ''),
      coalesce(' has been open for ' || rdq._in_words(statement_timestamp() - a.began_at), format(' holds a snapshot that is %s transactions old', a.age))),
    case when a.datid is null
      then 'select pid, query, xact_start from pg_stat_activity order by xact_start;  -- on that standby: a long query there, by hot_standby_feedback'
      else format('select pg_terminate_backend(%s);  -- or end it where it runs', a.pid)
    end
  from (
    select a.pid, a.datid, g.name, coalesce(a.xact_start, g.began_at) as began_at, greatest(age(a.backend_xmin), age(a.backend_xid)) as age
    from pg_stat_activity a
    left join jsonb_to_recordset(sessions) g (pid integer, name text, began_at timestamptz) on g.pid = a.pid
    where a.pid <> pg_backend_pid() and a.leader_pid is null
      -- Leave out background processes, which have no user, and vacuums, whose snapshots keep no dead rows from being
      -- removed.
      and a.usesysid is not null
      and not exists (select from pg_stat_progress_vacuum v where v.pid = a.pid)
      and (a.datid is null or a.datname = current_database())
  ) a
  where a.age is not null and (a.age > held_xids or a.began_at < statement_timestamp() - held_for)
$$;

-- Finds prepared transactions that are older than held_for, and replication slots whose snapshot is older than
-- held_xids transactions.
create or replace function rdq._doctor_snapshots(held_for interval default '5 minutes', held_xids bigint default 1000000)
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  select
    'warning', 'prepared transaction ' || rdq._one_line(p.gid),
    format('it has waited for its end for %s: what was removed since then cannot be cleaned up, and its locks stay',
      rdq._in_words(statement_timestamp() - p.prepared)),
    format('rollback prepared %L;  -- or commit it, as whoever coordinates it says', p.gid)
  from pg_prepared_xacts p
  where p.database = current_database() and p.prepared < statement_timestamp() - held_for
  union all
  select
    'warning', 'replication slot ' || s.slot_name,
    format('%s, and holds a snapshot that is %s transactions old: what was removed since then cannot be cleaned up',
      case when s.active then 'it is in use' else 'nobody uses it' end, age(s.xmin)),
    case when s.active
      then 'select pid, query, xact_start from pg_stat_activity order by xact_start;  -- on its standby: a long query there, by hot_standby_feedback'
      else format('select pg_drop_replication_slot(%L);  -- if its standby will not come back', s.slot_name)
    end
  from pg_replication_slots s
  where age(s.xmin) > held_xids
$$;

-- Finds tables that autovacuum does not clean fast enough.
create or replace function rdq._doctor_vacuum()
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  select
    'warning', 'table rdq.' || s.name, format('%s removed rows wait to be cleaned up, %s', s.dead_rows,
      coalesce('the last time was ' || rdq._in_words(statement_timestamp() - s.vacuumed_at) || ' ago', 'it was never done')),
    format('vacuum (analyze) rdq.%I;  -- if it often gets so far: more autovacuum_max_workers, or less autovacuum_naptime', s.name)
  from rdq._table_facts() s
  where s.dead_rows > greatest(100000, 3 * s.vacuum_after)
    and coalesce(s.vacuumed_at < statement_timestamp() - interval '5 minutes', true)
  union all
  select
    'warning', 'table rdq.' || s.name, 'autovacuum is switched off for it', format('alter table rdq.%I reset (autovacuum_enabled);', s.name)
  from rdq._table_facts() s
  where not s.autovacuum
$$;

-- Finds tables and indexes larger than least_bytes that need, by an estimate, less than a quarter of their size.
create or replace function rdq._doctor_bloat(least_bytes bigint default 67108864)
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  with relation as (
    select 'table' as kind, t.name, t.oid as table, null::smallint[] as columns, t.live_rows, pg_relation_size(t.oid) as bytes
    from rdq._table_facts() t
    where t.known
    union all
    select 'index', c.relname, t.oid, i.indkey::smallint[], t.live_rows, pg_relation_size(c.oid)
    from rdq._table_facts() t
    join pg_index i on i.indrelid = t.oid
    join pg_class c on c.oid = i.indexrelid
    where t.known
  ),
  -- Widths are sampled only where the headers of the rows alone do not explain the size.
  suspect as materialized (
    select r.* from relation r
    where r.bytes > least_bytes and r.bytes > 4 * r.live_rows * case r.kind when 'index' then 24 else 36 end
  ),
  width as materialized (
    select
      a.attrelid, a.attnum,
      coalesce(
        case when a.attstattarget = 0 then rdq._sampled_width(c.oid, a.attname) end,
        (1 - s.null_frac) * s.avg_width, case when a.attlen > 0 then a.attlen else 32 end
      ) as bytes
    from pg_class c
    join pg_attribute a on a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped
    left join pg_stats s on s.schemaname = 'rdq' and s.tablename = c.relname and s.attname = a.attname
    where c.oid = any (array(select r.table from suspect r))
  )
  select
    'info', r.kind || ' rdq.' || r.name,
    format('it takes %s for at most about %s rows, four times what they need', pg_size_pretty(r.bytes), r.live_rows::bigint),
    case r.kind
      when 'index' then format('reindex index concurrently rdq.%I;', r.name)
      else format('vacuum (full, analyze) rdq.%I;  -- nobody can use the table meanwhile; or leave it: the space is used again', r.name)
    end
  from suspect r
  where r.bytes > 4 * r.live_rows * (
    -- The estimated bytes for each row: its columns, its header, and the space that a B-tree or a fillfactor leaves
    -- free.
    select case r.kind when 'index' then 24 + 1.4 * sum(w.bytes) else (36 + sum(w.bytes)) * 100 / coalesce((
      select o.option_value::integer
      from pg_class c
      cross join lateral pg_options_to_table(c.reloptions) o
      where c.oid = r.table and o.option_name = 'fillfactor'
    ), 100) end
    from width w
    where w.attrelid = r.table and (r.columns is null or w.attnum = any (r.columns))
  )
$$;

-- Returns the bytes that a column without statistics takes in a row, on average; null if it finds no row.
create or replace function rdq._sampled_width(relation regclass, column_name name) returns real
language plpgsql stable
as $$
declare
  sample_pages constant integer := 100;
  pages constant bigint := pg_relation_size(relation) / current_setting('block_size')::integer;
  -- A larger value is stored out of line, and the row has a pointer to it.
  most_inline constant integer := 2032;
  pointer_bytes constant integer := 18;
  width real;
begin
  execute format(
    'select avg(case when v.bytes > $1 then $2 else coalesce(v.bytes, 0) end)
    from %s t tablesample system ($3) repeatable (0), pg_column_size(t.%I) v (bytes)', relation, column_name
  ) into width using most_inline, pointer_bytes, 100.0 * sample_pages / greatest(pages, sample_pages);
  return width;
end
$$;

-- Returns what the server knows about each table: its live and dead rows, after how many dead rows autovacuum
-- starts, and when it last ran.
create or replace function rdq._table_facts()
returns table (
  oid oid,
  name name,
  live_rows double precision,
  dead_rows bigint,
  vacuum_after double precision,
  vacuumed_at timestamptz,
  autovacuum boolean,
  known boolean
)
language sql stable
as $$
  select
    c.oid, c.relname, greatest(c.reltuples, s.n_live_tup), s.n_dead_tup,
    coalesce(o.threshold, current_setting('autovacuum_vacuum_threshold'))::double precision
      + coalesce(o.factor, current_setting('autovacuum_vacuum_scale_factor'))::double precision * greatest(c.reltuples, 0),
    greatest(s.last_vacuum, s.last_autovacuum), coalesce(o.enabled::boolean, true),
    -- known is false if the statistics have no vacuum or analyze, as after a crash, which also resets the counts of
    -- rows.
    coalesce(s.last_vacuum, s.last_autovacuum, s.last_analyze, s.last_autoanalyze) is not null
  from pg_class c
  join pg_stat_all_tables s on s.relid = c.oid
  cross join lateral (
    select
      max(e.option_value) filter (where e.option_name = 'autovacuum_vacuum_threshold') as threshold,
      max(e.option_value) filter (where e.option_name = 'autovacuum_vacuum_scale_factor') as factor,
      max(e.option_value) filter (where e.option_name = 'autovacuum_enabled') as enabled
    from pg_options_to_table(c.reloptions) e
  ) o
  where c.relnamespace = 'rdq'::regnamespace and c.relkind = 'r'
$$;
