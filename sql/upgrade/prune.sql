-- Prune: drops the functions and views that this revision does not have, and records which ones are rdq's.
--
-- All files have been loaded in this transaction, so one of rdq's objects that was not replaced is stale. A call that
-- is under way may still need a private function. So that only gets the comment "Retired at" now, and is dropped by an
-- upgrade that comes at least an hour later. An application's objects stay (base/own.sql), and if one of them depends
-- on a stale one, the upgrade fails.

-- Returns the routines and views of the schema. name is that of the inventory, and is_loaded says that this
-- installation has written the object. known is the inventory that the schema had before.
create or replace function rdq._schema_objects(known text[])
returns table (classid regclass, objid oid, bare_name name, name text, is_loaded boolean, is_known boolean)
language sql
as $$
  select
    o.classid, o.objid, o.bare_name, o.name,
    -- Written by this transaction or one of its savepoints, and after rows_before.sql.
    age(o.writer) <= age(pg_current_xact_id()::xid)
      and o.row_version not in (select unnest(current_setting('rdq.rows_before')::text[])),
    -- _former_names() leaves out the names of parameters.
    o.name in (select unnest(known)) or split_part(o.name, '(', 1) in (select unnest(known))
  from (
    select
      p.tableoid::regclass, p.oid, p.proname, rdq._routine_name(p.proname, p.pronargs, p.proargnames),
      p.xmin, concat(p.oid, p.ctid)
    from pg_proc p
    where p.pronamespace = 'rdq'::regnamespace
    union all
    select c.tableoid::regclass, c.oid, c.relname, 'view ' || c.relname, r.xmin, concat(r.oid, r.ctid)
    from pg_class c
    join pg_rewrite r on r.ev_class = c.oid
    where c.relnamespace = 'rdq'::regnamespace
  ) o (classid, objid, bare_name, name, writer, row_version)
$$;

-- Drops routines and views. Refuses (2BP01) if other objects depend on them or on the former tables, and names all of
-- these.
create or replace function rdq._drop_objects(routines oid[], views oid[]) returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
declare
  relations constant oid[] := views || rdq._former_tables()::oid[];
  dependents text;
  command text;
begin
  with doomed (classid, objid) as (
    select 'pg_proc'::regclass, unnest(routines)
    union all
    select 'pg_class'::regclass, unnest(relations)
    union all
    select 'pg_type'::regclass, unnest(array[t.oid, t.typarray]) from pg_type t where t.typrelid = any (relations)
  )
  select string_agg(distinct format('%s depends on %s',
    pg_describe_object(dependent.classid, dependent.objid, 0), pg_describe_object(o.classid, o.objid, 0)), E'\n')
  into dependents
  from doomed o
  join pg_depend d on (d.refclassid, d.refobjid) = (o.classid, o.objid) and d.deptype = 'n'
  -- A view depends through its rule.
  left join pg_rewrite r on (r.tableoid, r.oid) = (d.classid, d.objid) and r.rulename = '_RETURN'
  cross join lateral (
    select case when r.oid is null then d.classid else 'pg_class'::regclass end, coalesce(r.ev_class, d.objid)
  ) dependent (classid, objid)
  where (dependent.classid, dependent.objid) not in (table doomed)
    -- A constraint, policy or trigger of a table goes with it, and so does its place in a publication.
    and not exists (
      select from pg_depend part
      where (part.classid, part.objid) = (d.classid, d.objid) and part.deptype in ('a', 'i')
        and part.refclassid = 'pg_class'::regclass and part.refobjid = any (relations)
    );
  if dependents is not null then
    raise dependent_objects_still_exist using
      message = 'objects of yours depend on what this upgrade drops',
      detail = dependents,
      hint = 'Drop them, upgrade, and create them again. The changelog has the successor of each name.';
  end if;

  -- A public function may return the rows of a view, and a view may call private functions.
  for command in
    select format('drop %s %s', o.kind, string_agg(o.identity, ', '))
    from (
      select case when starts_with(p.proname, '_') then 3 else 1 end, 'routine', p.oid::regprocedure::text
      from pg_proc p
      where p.oid = any (routines)
      union all
      select 2, 'view', unnest(views)::regclass::text
    ) o (place, kind, identity)
    group by o.place, o.kind
    order by o.place
  loop
    execute command;
  end loop;
end
$$;

do $$
declare
  revision_before constant integer := nullif(current_setting('rdq.revision_before'), '');
  last_release constant integer := current_setting('rdq.last_release');
  retention constant interval := '1 hour';
  known text[] := '{}';
  routines oid[];
  views oid[];
  commands text[];
  command text;
  names text[];
begin
  -- 1. Read the inventory. Revisions up to 34 kept none.
  if to_regproc('rdq._loaded_names') is not null then
    known := array_remove(rdq._loaded_names(), '_loaded_names');
  elsif revision_before is not null then
    known := rdq._former_names() || array(select o.name from rdq._schema_objects('{}') o where o.is_loaded);
    -- Only in 0.1 are these rdq's. Beside any later release, they would be an application's.
    if revision_before = 0 then
      known := known || '{claim/6, envelope/1, history/1, reclaim/2, redrive/7, resume_queue/1, submit/12, tick/2}';
    end if;
  end if;

  -- 2. Decide what becomes of each of rdq's objects.
  with
    own as materialized (
      select
        o.*, o.classid = 'pg_proc'::regclass as is_routine, d.description,
        to_timestamp(substring(d.description from '^Retired at ([0-9]+)')::bigint) as retired_at
      from rdq._schema_objects(known) o
      left join pg_description d on (d.classoid, d.objoid, d.objsubid) = (o.classid, o.objid, 0)
      where o.is_loaded or o.is_known
    ),
    judged as (
      select o.*, case
        -- The inventory has no types. So beside a function of the same entry, this may be an application's overload.
        when not (o.is_routine and starts_with(o.bare_name, '_')) then
          case when o.name not in (select n.name from own n where n.is_loaded) then 'drop' end
        -- A private function is explained in the source. CREATE OR REPLACE keeps a comment that it had.
        when o.is_loaded then case when o.description is not null then 'uncomment' end
        -- No call of a release before the last is under way.
        when revision_before < last_release or revision_before = last_release and o.retired_at is not null then 'drop'
        when o.retired_at < now() - retention then 'drop'
        -- Beside a successor of the same name, a call could be ambiguous. One that is under way knows it by its OID.
        when o.bare_name in (select n.bare_name from own n where n.is_loaded and n.is_routine) then
          case when revision_before = last_release then 'rename' else 'drop' end
        when o.retired_at is null then 'retire'
      end as fate,
      '_retired' || o.bare_name as retired_name
      from own o
    )
  select
    array_agg(j.objid) filter (where j.fate = 'drop' and j.is_routine),
    array_agg(j.objid) filter (where j.fate = 'drop' and not j.is_routine),
    array_agg(format('comment on routine %s is %L', j.objid::regprocedure, case when j.fate <> 'uncomment' then
      format('Retired at %s (Unix time); a later upgrade drops it.', extract(epoch from now())::bigint)
    end)) filter (where j.fate <> 'drop')
    || array_agg(format('alter routine %s rename to %I', j.objid::regprocedure, j.retired_name))
      filter (where j.fate = 'rename'),
    array_agg(distinct kept.name order by kept.name) filter (where j.fate is distinct from 'drop')
  into routines, views, commands, names
  from judged j
  cross join lateral (select case j.fate when 'rename' then j.retired_name else j.name end collate "C") kept (name);

  -- 3. Do it.
  perform rdq._drop_objects(routines, views);
  foreach command in array coalesce(commands, '{}') loop
    execute command;
  end loop;
  if revision_before <= 40 then
    drop type if exists rdq._answer;
  end if;

  -- 4. Store the new inventory. It is a function, so that even a dump without data has it.
  execute format(
    'create or replace function rdq._loaded_names() returns text[] language sql stable return %L::text[]',
    names || '{_loaded_names}');
end
$$;
