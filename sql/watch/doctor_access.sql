-- Doctor, the roles: finds those that may do less than they were granted, or can read more.

-- Finds what PUBLIC may use, roles that lack privileges of their capability, and harmful settings of roles.
create or replace function rdq._doctor_access()
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  select
    'error', 'schema rdq',
    format('PUBLIC may use %s in it, such as %s: it was restored without privileges, or somebody granted them',
      rdq._with_noun(count(*), 'function or table', 'functions and tables'), min(o.name)),
    'revoke all on all routines in schema rdq from public; revoke all on all tables in schema rdq from public;'
  from rdq._open_to_public() o (name)
  having count(*) > 0
  union all
  select
    'warning', 'role ' || rdq._one_line(r.rolname),
    format('it has the capability %s, but may not use %s, such as %s', a.capability,
      rdq._with_noun(count(*), 'function or view of it', 'functions and views of it'), min(p.name)),
    format('select rdq.grant_access(%L, %L, %L);  -- grants the same again, with what an upgrade has added', r.rolname, a.capability, a.queues)
  from rdq.access a
  join pg_roles r on r.oid = a.role
  cross join lateral (
    select 'the schema' where not has_schema_privilege(r.oid, 'rdq', 'usage')
    union all
    select p.oid::regprocedure::text
    from pg_proc p
    where p.pronamespace = 'rdq'::regnamespace and p.proname = any (rdq._capability_names(a.capability))
      and not has_function_privilege(r.oid, p.oid, 'execute')
    union all
    select c.oid::regclass::text
    from pg_class c
    where c.relnamespace = 'rdq'::regnamespace and c.relkind = 'v' and c.relname = any (rdq._capability_names(a.capability))
      and not has_table_privilege(r.oid, c.oid, 'select')
  ) p (name)
  group by r.rolname, a.capability, a.queues
  union all
  select
    'warning', 'role ' || rdq._one_line(a.rolname), s.finding || ' (a setting of the role)',
    format('alter role %I%s reset %I;', a.rolname, case when g.setdatabase <> 0 then format(' in database %I', current_database()) end, s.name)
  from (select distinct r.oid, r.rolname from rdq.access a join pg_roles r on r.oid = a.role) a
  join pg_db_role_setting g on g.setrole = a.oid and g.setdatabase in (0, (select d.oid from pg_database d where d.datname = current_database()))
  cross join lateral unnest(g.setconfig) as c (entry)
  cross join lateral rdq._bad_setting(split_part(c.entry, '=', 1), substring(c.entry from '=(.*)$')) s
  where s.finding is not null
$$;

-- Finds roles that can read payloads in the tables, whatever their capabilities are. The owner and superusers can anyway.
create or replace function rdq._doctor_readers()
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  select
    'info', 'role ' || rdq._one_line(r.rolname),
    format('it can read the tables of rdq %s, so it sees every payload, also what is redacted',
      case when r.reads_all then 'as a member of pg_read_all_data' else 'by a grant' end),
    case when r.reads_all
      then format('revoke pg_read_all_data from %I;  -- or from the role that it inherits this from; unless it makes your backups', r.rolname)
      else format('revoke all on rdq.task, rdq.audit from %I;  -- or from the role that it inherits this from; unless it makes your backups', r.rolname)
    end
  from (
    select r.rolname, pg_has_role(r.oid, 'pg_read_all_data', 'usage') as reads_all
    from pg_roles r
    where r.rolname !~ '^pg_' and not pg_has_role(r.oid, current_user, 'member') and has_schema_privilege(r.oid, 'rdq', 'usage')
      and (has_column_privilege(r.oid, 'rdq.task', 'payload', 'select') or has_column_privilege(r.oid, 'rdq.audit', 'before', 'select'))
    order by r.rolname
    limit 100
  ) r
$$;
