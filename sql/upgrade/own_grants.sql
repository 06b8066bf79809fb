-- Own grants: a user may have granted privileges on rdq's objects by hand, for example to a role that makes backups. An
-- upgrade extends these to its new objects where the role's work would otherwise fail.

-- Grants again what roles had on a function or view whose name the upgrade has given to a new one.
create or replace function rdq._restore_grants() returns void
language plpgsql
as $$
declare
  command text;
begin
  for command in
    with lost as materialized (
      select g.*
      from jsonb_to_recordset(current_setting('rdq.grants_before')::jsonb)
        g (oid oid, name name, privilege text, grantee oid, is_grantable boolean)
      where not exists (select from pg_proc p where p.oid = g.oid and p.proname = g.name)
        and not exists (select from pg_class c where c.oid = g.oid)
    )
    select format('grant %s on %s to %s%s',
      l.privilege, o.object, l.grantee::regrole, case when l.is_grantable then ' with grant option' end)
    from lost l
    join (
      select c.relname, 'select', 'table ' || c.oid::regclass
      from pg_class c
      where c.oid = any (array(select rdq._own_relations()))
      union all
      select p.proname, 'execute', 'routine ' || p.oid::regprocedure
      from pg_proc p
      where p.oid = any (array(select rdq._own_routines()))
    ) o (name, privilege, object) using (name, privilege)
  loop
    execute command;
  end loop;
end
$$;

-- If a role has a privilege on more than half of the older tables, grants it the same on the tables that were added
-- after revision_before. The reason is that pg_dump fails at a table that it cannot read. "More than half" allows for a
-- backup that leaves out a few, such as the tokens. A role without the privilege on rdq.task gets nothing: it is kept
-- from the payloads, and the new tables hold checkpoints, which are as sensitive.
create or replace function rdq._extend_table_grants(revision_before integer) returns void
language plpgsql
as $$
declare
  added constant name[] := array(
    select unnest(t.names)
    from (
      values
        (24, '{withdrawal}'::name[]),
        (26, '{incident_news}'),
        (27, '{gate_spill, horizon, lane_floor, upkeep_mark}'),
        (30, '{parked_deadline, saved_value}'),
        (42, '{dead_event}'),
        (43, '{declaration, declared_policy}')
    ) t (revision, names)
    where t.revision > revision_before
  );
  command text;
begin
  for command in
    with earlier as (
      select c.oid, c.relname, c.relacl, c.relowner
      from pg_class c
      where c.oid = any (array(select rdq._own_relations())) and c.relkind = 'r' and c.relname <> all (added)
    )
    select format('grant %s on rdq.%I to %s', a.privilege_type, unnest(added), a.grantee::regrole)
    from earlier e
    cross join aclexplode(e.relacl) a
    where a.grantee not in (0, e.relowner)
    group by a.grantee, a.privilege_type
    having 2 * count(distinct e.oid) > (select count(*) from earlier) and bool_or(e.relname = 'task')
  loop
    execute command;
  end loop;
end
$$;

-- Lets each role that may insert into rdq.horizon also set the two sequences, because the restore of a dump does both.
create or replace function rdq._extend_sequence_grants() returns void
language plpgsql
as $$
declare
  loader regrole;
begin
  for loader in
    select a.grantee
    from pg_class c
    cross join aclexplode(c.relacl) a
    where c.oid = 'rdq.horizon'::regclass and a.privilege_type = 'INSERT' and a.grantee not in (0, c.relowner)
  loop
    execute format('grant update on rdq.horizon_era, rdq.horizon_time to %s', loader);
  end loop;
end
$$;

-- Some functions run with the caller's rights, and call private helpers that this version may have added. So each role
-- that may execute such a function (whole) is granted its helpers (parts). Capabilities do not cover all such roles:
-- the owner of a security definer function around rdq.guard needs none. The functions are those that call or rehearse a
-- handler in SQL, and those behind the views rdq.grants and rdq.tokens.
create or replace function rdq._extend_handler_grants() returns void
language plpgsql
as $$
declare
  command text;
begin
  for command in
    select format('grant execute on routine %s to %s', part.oid::regprocedure, a.grantee::regrole)
    from (
      values
        ('_call_handler', rdq._handler_functions()), ('_call_and_undo', '{_settings_to_rehearse}'),
        ('_queue_patterns', '{_stored_role, _changed_role, _server_id, _stamp}')
    ) f (name, parts)
    join pg_proc whole on whole.pronamespace = 'rdq'::regnamespace and whole.proname = f.name::name
    join pg_proc part on part.pronamespace = whole.pronamespace and part.proname = any (f.parts::name[])
    cross join aclexplode(whole.proacl) a
    where a.grantee <> 0 and not part.proacl @> makeaclitem(a.grantee, part.proowner, 'execute', false)
  loop
    execute command;
  end loop;
end
$$;
