-- Begin: what every way of installing does first. It waits for other installations, and takes all locks.
--
-- An upgrade from the last release runs beside its producers, workers and intakes, and none of them may get an error.
-- From an older release it is one transaction, which locks all tables. The rules for the former:
--
--   steps only add       A step is a file of migrations/. It creates tables, or alters one table, or builds indexes.
--                        The functions of the last release work on the result, so "rdq-runner migrate" commits each
--                        step by itself. No column is dropped, because that would stop a logical subscriber.
--   the protocol stays   A function that these clients call keeps its result, and gains only parameters with
--                        defaults, as a last resort: a call in the instant of the commit may then need a repeat.
--                        Any other may change or go: prune.sql drops its old form in the same transaction.
--   old calls finish     A call that began before the commit may call new private functions after it. So a private
--                        function that these clients reach keeps its parameters, result and meaning too, or gets a new
--                        name; prune.sql keeps the old one for a while.
--   languages stay       A statement looks up a function's language and "security definer" once, but may read its body
--                        later. So such a function changes neither under its name.
--   the upgrade yields   It takes all its locks before it changes anything, and never waits in a lock's queue while it
--                        holds a lock that blocks a call.
--
-- The caller says what it will change, in two settings: rdq.upgrade_tables lists the tables that its steps alter or
-- index, and rdq.upgrade_functions is on if it loads the functions. Later files find the revision that the schema had
-- in the setting rdq.revision_before, which is empty if rdq was not installed, and that of the last
-- release in rdq.last_release.
--
-- Settings and locks end with the transaction, so all of this works behind a transaction pooler.

-- Switch off the database's timeouts, which are meant for an application's statements. Each wait below has its own
-- limit.
do $$
begin
  perform set_config(s.name, '0', true)
  from unnest('{statement_timeout,transaction_timeout}'::text[]) s (name)
  where current_setting(s.name, true) is not null;  -- transaction_timeout exists from PostgreSQL 17 on
end
$$;

do $$
declare
  given constant text := current_setting('lock_timeout');
  owner name;
  schema_owner name;
begin
  perform set_config('lock_timeout', '1min', true);
  perform pg_advisory_xact_lock(hashtextextended('rdq_migrations', 0));
  perform set_config('lock_timeout', case given when '0' then '5s' else given end, true);

  -- Act as the owner of the existing tables. New objects need that owner, or its security definer functions could not
  -- use them.
  owner := (select pg_get_userbyid(c.relowner) from pg_class c where c.relnamespace = to_regnamespace('rdq') and c.relname = 'task');
  begin
    perform set_config('role', owner, true) where owner <> current_user;
  exception when insufficient_privilege then
    raise insufficient_privilege using
      message = format('role "%s" may not change the schema rdq; its owner is "%s"', current_user, owner),
      hint = 'Connect as the owner, or as a member of that role.';
  end;

  if to_regclass('rdq.spread') is not null then
    raise sqlstate 'RD004' using
      message = 'this is the front of a cluster, whose tasks are on its nodes',
      hint = 'Upgrade the nodes and the front with: rdq-runner cluster install';
  end if;
  -- Citus must neither copy nor distribute what is installed here. finish.sql restores the settings of the transaction.
  perform set_config('rdq.citus_before', coalesce(jsonb_object_agg(s.name, current_setting(s.name)), '{}')::text, true)
  from unnest('{citus.enable_ddl_propagation,citus.enable_schema_based_sharding,citus.use_citus_managed_tables}'::text[]) s (name)
  where current_setting('citus.version', true) is not null;
  perform set_config(s.name, 'off', true) from jsonb_object_keys(current_setting('rdq.citus_before')::jsonb) s (name);

  perform set_config('rdq.revision_before', '', true);
  schema_owner := (select pg_get_userbyid(n.nspowner) from pg_namespace n where n.nspname = 'rdq');
  if to_regnamespace('rdq') is null then
    if not has_database_privilege(current_database(), 'create') then
      raise insufficient_privilege using
        message = format('permission denied for database %s: role "%s" may not create the schema rdq',
          current_database(), current_user),
        hint = format('An administrator can prepare it: create schema rdq authorization %I;', current_user);
    end if;
    create schema rdq;
  elsif not pg_has_role(schema_owner, 'usage') then
    -- CREATE on the schema is not enough, because rdq.grant_access has to grant its use.
    raise insufficient_privilege using
      message = format('role "%s" may not change the schema rdq; its owner is "%s"', current_user, schema_owner),
      hint = format('Connect as the owner, or let an administrator run: alter schema rdq owner to %I;', current_user);
  elsif to_regprocedure('rdq.revision()') is not null then
    perform set_config('rdq.revision_before', rdq.revision()::text, true);
  elsif to_regprocedure('rdq.version()') is not null then
    -- These releases had no revision. 0.1 counts as 0, and 0.2 as 1.
    perform set_config('rdq.revision_before', case when rdq.version() like '0.1.%' then '0' else '1' end, true);
  end if;

  -- A function or view that is dropped and created anew loses its privileges. Remember them for _restore_grants().
  perform set_config('rdq.grants_before', coalesce(jsonb_agg(g), '[]')::text, true)
  from (
    select c.oid, c.relname as name, 'select' as privilege, a.grantee, a.is_grantable
    from pg_class c
    cross join aclexplode(c.relacl) a
    where c.relnamespace = 'rdq'::regnamespace and c.relkind = 'v' and a.privilege_type = 'SELECT'
      and a.grantee not in (0, c.relowner)
    union all
    select p.oid, p.proname, 'execute', a.grantee, a.is_grantable
    from pg_proc p
    cross join aclexplode(p.proacl) a
    where p.pronamespace = 'rdq'::regnamespace and a.grantee not in (0, p.proowner)
  ) g;
end
$$;

-- Takes the table locks that the upgrade needs, without ever deadlocking with a call. Fails with 55P03 if one lock is
-- busy for as long as lock_timeout says, or if it cannot get them all in twelve times that. This is a DO block, because
-- replacing a function would change the catalogue before we hold the lock on rdq.access that keeps grants out.
do $$
declare
  loads_functions constant boolean := current_setting('rdq.upgrade_functions');
  last_release constant integer := 40;
  stops_work constant boolean :=
    loads_functions and nullif(current_setting('rdq.revision_before'), '')::integer < last_release;
  -- The tables to lock exclusively. As few as possible: a call that waits for us at one table may hold another that we
  -- need, and then we have to begin again.
  tables constant name[] := current_setting('rdq.upgrade_tables')::name[] || case
    -- For former_tables.sql. Whoever reads those tables begins with this one.
    when loads_functions and current_setting('rdq.keeps_former_tables', true) is distinct from 'on' then '{redrive_run}'
  end::name[];
  -- Step 0072 is still to come. It takes SHARE UPDATE EXCLUSIVE on many tables, and must not wait for a vacuum then.
  ends_sampling constant boolean := exists (
    select from pg_attribute a
    where a.attrelid = to_regclass('rdq.task') and a.attname = 'payload' and a.attstattarget is distinct from 0
  );
  timeout constant interval := current_setting('lock_timeout');
  last_deadline constant timestamptz := clock_timestamp() + 12 * timeout;
  deadline timestamptz := clock_timestamp() + timeout;
  poll_interval constant interval := '2 milliseconds';
  longest_round interval := '50 milliseconds';
  began_at timestamptz;
  ends_at timestamptz;
  against_vacuum text;
  locks jsonb[];
  wanted jsonb;
  -- A server may deny access to pg_locks. Then we cannot poll, and try each lock once in a round.
  sees_locks constant boolean :=
    has_table_privilege('pg_locks', 'select') and has_function_privilege('pg_lock_status()', 'execute');
  is_held boolean := false;
  holder_waits boolean := true;
begin
  perform set_config('rdq.last_release', last_release::text, true);
  -- adopt_runs.sql converts these rows. Lock them before any view, for which a tick that holds one may wait.
  if loads_functions and current_setting('rdq.revision_before') = '40' then
    perform from rdq.run r where r.settled_at is null and r.window_name = 'canary' order by r.run_id for update;
  end if;
  select
    'lock table ' || string_agg(l.relation, ', ') filter (where l.mode = 'access exclusive')
      || ' in share update exclusive mode',
    array_agg(jsonb_build_object(
      'oid', l.oid,
      'name', l.relname,
      -- LOCK on a view would lock its tables too. Setting its present owner again locks only the view.
      'command', case l.mode
        when 'view' then format('alter view %s owner to %s', l.relation, l.owner)
        else format('lock table %s in %s mode', l.relation, l.mode)
      end,
      'nowait', case l.mode when 'view' then '' else ' nowait' end,
      'compatible_modes', '{SIReadLock}' || case l.mode
        when 'share update exclusive' then '{AccessShareLock,RowShareLock,RowExclusiveLock}'
      end::text[]
    -- Lock in the order in which most calls do, so that they wait for us before they hold anything that we need. A
    -- report begins with rdq.lease. A view is locked before the private or older views that it reads. A tick reads
    -- rdq.source early.
    ) order by
      l.relname <> 'lease', l.mode <> 'view', starts_with(l.relname, '_'), case l.mode when 'view' then l.oid end desc,
      l.relname <> 'source', l.relname)
  into against_vacuum, locks
  from (
    select
      c.oid, c.relname, format('rdq.%I', c.relname) as relation, c.relowner::regrole as owner,
      case
        when c.relkind = 'r' and (stops_work or c.relname = any (tables)) then 'access exclusive'
        -- This lock keeps rdq.grant_access out (base/mutex.sql), which changes the same catalogue rows as an upgrade.
        when c.relname = 'access' then 'share update exclusive'
        when c.relkind = 'v' and loads_functions then 'view'
      end as mode
    from pg_class c
    -- A relation that another role owns in this schema is an application's, so leave it alone.
    where c.relnamespace = 'rdq'::regnamespace and pg_has_role(c.relowner, 'usage')
  ) l
  where l.mode is not null;
  -- The lock on the tables that are left out is a mutex of calls (base/mutex.sql).
  select concat_ws('; ', against_vacuum,
    'lock table ' || string_agg(format('rdq.%I', c.relname), ', ') || ' in share update exclusive mode')
  into against_vacuum
  from pg_class c
  where ends_sampling and c.relnamespace = 'rdq'::regnamespace and c.relkind = 'r' and pg_has_role(c.relowner, 'usage')
    and c.relname not in ('access', 'low_water', 'queue_count');

  -- Calls lock tables in different orders, so any order of ours could deadlock. So we try in rounds. In each round we
  -- wait in the lock's queue only for the first lock. For the others we poll and sleep: PostgreSQL sees no deadlock
  -- with a session that sleeps, and so aborts no call. Meanwhile we keep the locks that we have, because busy tables
  -- are never all free at once, but each lock stops some of their users. If a round fails, we release all locks, and
  -- begin the next round with the lock that was busy.
  while locks is not null loop
    wanted := null;
    begin
      -- First get autovacuum out of the way. SHARE UPDATE EXCLUSIVE blocks no call, so we can wait for it long enough
      -- for PostgreSQL to cancel an autovacuum.
      if against_vacuum <> '' then
        perform set_config('lock_timeout', greatest(1, ceil(1000 * extract(epoch from deadline - clock_timestamp())))::text, true);
        execute against_vacuum;
      end if;
      began_at := clock_timestamp();
      ends_at := least(began_at + longest_round, deadline);
      perform set_config('lock_timeout', greatest(1, ceil(1000 * extract(epoch from ends_at - began_at)))::text, true);
      wanted := locks[1];
      execute wanted ->> 'command';
      perform set_config('lock_timeout', '1ms', true);  -- ALTER VIEW has no NOWAIT, and zero would mean no limit

      foreach wanted in array locks[2:] loop
        loop
          if sees_locks then
            with others as materialized (select l.* from pg_locks l where l.pid is distinct from pg_backend_pid())
            select count(*) > 0, bool_or(h.pid in (select w.pid from others w where not w.granted))
            into is_held, holder_waits
            from others h
            where h.database = (select d.oid from pg_database d where d.datname = current_database())
              and h.locktype = 'relation' and h.relation = (wanted ->> 'oid')::oid
              and h.granted and not jsonb_exists(wanted -> 'compatible_modes', h.mode);
          end if;
          if not is_held then
            begin
              execute concat(wanted ->> 'command', wanted ->> 'nowait');
              exit;
            exception when lock_not_available then
              null;  -- a call has taken the lock since we read pg_locks
            end;
          end if;
          -- Give up the round if a holder of this lock is waiting itself. It may be waiting for us, directly or behind
          -- another call, and would then never release the lock.
          if holder_waits or clock_timestamp() >= ends_at then
            raise lock_not_available;
          end if;
          perform pg_sleep_for(poll_interval);
        end loop;
      end loop;
      exit;
    exception when lock_not_available then
      -- If we got the first lock and failed at a later one, nobody is sitting on a lock: the database is only busy. So
      -- extend the deadline.
      if wanted <> locks[1] then
        deadline := least(clock_timestamp() + timeout, last_deadline);
      end if;
      if wanted is null then
        raise;
      elsif clock_timestamp() >= deadline then
        raise lock_not_available using
          message = format('rdq.%s was in use', wanted ->> 'name'),
          hint = 'Another session has kept a lock on it. Try again when its transaction has ended.'
            || ' If the database is just busy, run rdq-runner migrate, which alters one table at a time.',
          table = wanted ->> 'name';
      elsif clock_timestamp() >= ends_at then
        -- The round was too short, so double the next. But calls wait behind us meanwhile, and reports give up after
        -- five seconds.
        longest_round := least(2 * longest_round, '2 seconds');
      end if;
      locks := wanted || array_remove(locks, wanted);
    end;
    perform pg_sleep_for(least(clock_timestamp() - began_at + '5 milliseconds', '250 milliseconds'));
  end loop;
  -- If the upgrade has to wait for a lock after all, it gives up long before deadlock_timeout could abort a call.
  perform set_config('lock_timeout', '100ms', true);
end
$$;
