-- Doctor, the schema: finds the tables and indexes that a move or a tool has lost, and names that rdq hides.
--
-- It reads only the catalogue, and locks no table of rdq.

-- Tells whether an index of a table is being built. If another role builds one, PostgreSQL hides its table (relid is
-- null), and so every table counts. None does if the server hides the view.
create or replace function rdq._is_being_indexed(table_id oid) returns boolean
language plpgsql stable
as $$
begin
  if not has_table_privilege('pg_stat_progress_create_index', 'select') then
    return false;
  end if;
  return exists (
    select
    from pg_stat_progress_create_index b
    where b.datname = current_database() and coalesce(b.relid = table_id, true)
  );
end
$$;

-- Finds missing tables, and missing or invalid indexes. An index is known by its name, because the text of its
-- definition depends on the server. Any primary key will do, because tools that move tables name those anew.
create or replace function rdq._doctor_indexes()
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  with expected as materialized (
    select e.table_name, e.index_name, e.definition, t.oid as table_id
    from rdq._expected_indexes() e
    left join pg_class t on t.relnamespace = 'rdq'::regnamespace and t.relname = e.table_name
  ),
  present as materialized (
    select i.indrelid as table_id, c.relname as index_name, i.indisprimary, i.indisvalid
    from pg_index i
    join pg_class c on c.oid = i.indexrelid
    where c.relnamespace = 'rdq'::regnamespace
  )
  select distinct
    'error', 'table rdq.' || e.table_name, 'it is missing, so every call that needs it fails',
    'rdq-runner migrate  # it says what is left, and how to go on'
  from expected e
  where e.table_id is null
  union all
  select
    'error', 'index rdq.' || e.index_name,
    case when starts_with(e.definition, 'create index') then 'it is missing, so calls may read all of rdq.'
      else 'it is missing, so calls may fail, or write a row twice into rdq.'
    end || e.table_name,
    case when starts_with(e.definition, 'create')
      then regexp_replace(e.definition, 'index', 'index concurrently') || ';'
      else format('alter table rdq.%I add constraint %I %s;  -- nobody can use the table meanwhile',
        e.table_name, e.index_name, e.definition)
    end
  from expected e
  where e.table_id is not null and not exists (
    select
    from present p
    where p.table_id = e.table_id
      and (p.index_name = e.index_name or p.indisprimary and starts_with(e.definition, 'primary key'))
  )
  union all
  select
    'error', 'index rdq.' || p.index_name, 'it is not valid, so nothing uses it: creating or rebuilding it failed',
    -- An index named *_ccnew or *_ccold is the spare copy of a "reindex concurrently". The real index is intact, so
    -- drop it.
    format(
      case when p.index_name ~ '_cc(new|old)[0-9]*$'
        then 'drop index concurrently rdq.%I;  -- a copy that a reindex has left behind, unless that is still running'
        else 'reindex index concurrently rdq.%I;'
      end,
      p.index_name
    )
  from present p
  -- An index that is being built concurrently is not valid yet.
  where not p.indisvalid and not rdq._is_being_indexed(p.table_id)
$$;

-- For a role named rdq, "$user" in the default search_path means rdq's own schema. This reports such a role if that has
-- done harm: an object of rdq hides one of the application, or the application has created objects in rdq's schema.
create or replace function rdq._doctor_search_path()
returns table (severity text, subject text, finding text, advice text)
language sql stable
as $$
  with path as materialized (
    select e.place, e.entry, replace(btrim(e.entry, '"'), '$user', 'rdq') as schema_name
    from pg_roles r
    cross join regexp_split_to_table(rdq._search_path_of(r.oid), ' *, *') with ordinality e (entry, place)
    where r.rolname = 'rdq' and has_schema_privilege(r.oid, 'rdq', 'usage')
  ),
  behind as materialized (
    select n.oid
    from path p
    join pg_namespace n on n.nspname = p.schema_name and n.nspname <> 'rdq'
    where p.place > (select min(f.place) from path f where f.schema_name = 'rdq')
  ),
  -- The application's names that rdq hides. pg_type covers tables and views too, since each has a row type of its name.
  hidden (name) as (
    select format('%s.%I', t.typnamespace::regnamespace, t.typname)
    from behind b
    join pg_type t on t.typnamespace = b.oid and t.typelem = 0
    join pg_type ours on ours.typname = t.typname and ours.typnamespace = 'rdq'::regnamespace
    union all
    select format('%s.%I()', p.pronamespace::regnamespace, p.proname)
    from behind b
    join pg_proc p on p.pronamespace = b.oid
    join pg_proc ours
      on ours.proname = p.proname and ours.proargtypes = p.proargtypes and ours.pronamespace = 'rdq'::regnamespace
  ),
  landed (name) as (
    select format('rdq.%I', c.relname)
    from pg_class c
    where c.relnamespace = 'rdq'::regnamespace and c.relkind in ('r', 'p', 'v', 'm')
      and c.oid not in (select rdq._own_relations())
    union all
    select format('rdq.%I()', p.proname)
    from pg_proc p
    where p.pronamespace = 'rdq'::regnamespace and p.oid not in (select rdq._own_routines())
  )
  select
    'warning', 'role rdq',
    'its search_path has the schema rdq before others, so ' || rdq._one_line(f.harm),
    format('alter role rdq in database %I set search_path = %s, rdq;  -- then connect again', current_database(),
      (select string_agg(p.entry, ', ' order by p.place) from path p where p.schema_name <> 'rdq'))
      || case when exists (select from landed) then ', and move your objects out: alter table set schema' else '' end
  from (
    select format('rdq hides %s from it, such as %s', rdq._with_noun(count(*), 'name', 'names'), min(h.name))
    from hidden h
    having count(*) > 0
    union all
    select format('what it creates lands among the objects of rdq, such as %s', min(l.name))
    from landed l
    where exists (select from behind) and exists (select from path p where p.place = 1 and p.schema_name = 'rdq')
    having count(*) > 0
  ) f (harm)
$$;

-- Returns the search path with which a role logs in to this database.
create or replace function rdq._search_path_of(login oid) returns text
language sql stable
as $$
  with given as materialized (
    select s.setrole, s.setdatabase, substr(c.setting, length('search_path=') + 1) as path
    from pg_db_role_setting s
    cross join unnest(s.setconfig) c (setting)
    where starts_with(c.setting, 'search_path=')
      and s.setdatabase in (0, (select d.oid from pg_database d where d.datname = current_database()))
  )
  select coalesce(
    (select g.path from given g where g.setrole in (login, 0) order by g.setrole = 0, g.setdatabase = 0 limit 1),
    -- Otherwise the server's setting applies. reset_val has that, unless this session's role has a path of its own;
    -- then fall back on PostgreSQL's default.
    case when exists (select from given g where pg_get_userbyid(g.setrole) = session_user)
      then s.boot_val else s.reset_val
    end
  )
  from pg_settings s
  where s.name = 'search_path'
$$;

-- Raises a warning for each finding of this file. Every installation and upgrade ends with it.
create or replace function rdq._warn_of_schema() returns void
language plpgsql
as $$
declare
  fault record;
begin
  for fault in select * from rdq._doctor_indexes() union all select * from rdq._doctor_search_path() order by 2 loop
    raise warning '%: %. Mend it with: %', fault.subject, fault.finding, fault.advice;
  end loop;
end
$$;
