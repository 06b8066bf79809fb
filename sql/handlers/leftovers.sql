-- Leftovers: what a handler creates in its session must not reach the next task, and what the caller had must stay.
--
-- So the session's objects are listed before a handler runs, and all others are removed after it. That happens in the
-- transaction of its work, so no cancel can come between the two. session.sql does the same for settings.
--
-- A hardened database may hide a catalogue from the caller. What cannot be listed stays, and fails no task.
--
-- A guard removes nothing. Its call is an ordinary one in its caller's session, who may want to read what it leaves.

-- Returns the tables, views, sequences, types, functions and other objects in this session's temporary schema.
create or replace function rdq._temporary_objects() returns oid[]
language plpgsql stable
as $$
begin
  if pg_catalog.pg_my_temp_schema() = 0 then
    return '{}';
  end if;
  -- Walks pg_depend_reference_index.
  return array (
    select d.objid
    from pg_catalog.pg_depend d
    where d.refclassid = 'pg_catalog.pg_namespace'::regclass and d.refobjid = pg_catalog.pg_my_temp_schema()
  );
exception when insufficient_privilege then
  return '{}';  -- so that none is dropped
end
$$;

-- Drops the session's temporary objects, except those whose oids are in kept. Warns if it cannot drop them all.
create or replace function rdq._drop_temporary(kept oid[]) returns void
language plpgsql
as $$
declare
  uses record;
  problem text;
begin
  if rdq._temporary_objects() <@ kept then
    return;
  end if;
  uses := rdq._type_uses(kept);
  -- Discard the cached plans only if one may refer to a type that is about to be dropped, because planning rdq's own
  -- statements anew costs as much as several tasks.
  if uses.is_planned and uses.pinned is null then
    discard plans;
  end if;
  -- If a function still needs one of the types (pinned), drop nothing: the table may depend on the other objects, such
  -- as its sequence or the type of a column.
  problem := 'a PL/pgSQL variable has the type ' || uses.pinned;
  if problem is null and rdq._try_to_drop(kept) is not null then
    problem := rdq._try_to_drop_as_owner(kept);
  end if;
  if problem is not null then
    -- Only a warning: the table may be "on commit drop" and vanish anyway, which no catalogue shows.
    raise warning 'rdq: the next task may see a temporary object of this one: %', problem
      using hint = 'Let the handler drop or empty what it creates.';
  end if;
end
$$;

-- Says what dropping the temporary types and tables that are not kept would break. No catalogue has the variables and
-- the cached plans of functions, so this reads their code.
--
--   pinned      a type that a function needs for the rest of the session, or null. PL/pgSQL looks up the type of a
--               variable once, and no command makes it forget. Only a row that is never assigned as a whole outlives
--               its type.
--   is_planned  whether a plan may depend on such a type. PostgreSQL renews a plan that reads a dropped table, but not
--               one that has only its row type, or the type of one of its columns.
create or replace function rdq._type_uses(kept oid[], out pinned text, out is_planned boolean)
language plpgsql stable
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  comments constant text := E'--[^\n]*|/[*]([^*]|[*]+[^*/])*[*]+/';
  -- The code is read twice: without its comments, and without its comments and strings. A string may look like a
  -- comment or a "begin", but a lone quote inside dollar quotes makes strings unreliable to find.
  comments_and_strings constant text := comments || '|''[^'']*''';
  declare_section constant text := E'\\mdeclare\\M(.*?)\\mbegin\\M';
  -- Matches one declaration, and captures the variable, its type, and what follows, such as [] or an initial value. It
  -- does not match a declaration with a column's %type.
  declaration constant text :=
    E'^\\s*(\\w+|"[^"]+")\\s+(?:constant\\s+)?(?:pg_temp[.])?"?(\\w+)\\M"?(?:%rowtype)?\\s*([^.%"\\s].*)?$';
  -- The application's functions. pg_proc has no index by schema, and to read past all of rdq's would cost more than
  -- the task. So this walks pg_depend_reference_index.
  functions constant oid[] := array (
    select d.objid
    from pg_namespace n
    cross join lateral (
      select d.classid, d.objid from pg_depend d
      where d.refclassid = 'pg_namespace'::regclass and d.refobjid = n.oid
      offset 0
    ) d
    where n.nspname not in ('rdq', 'information_schema') and not starts_with(n.nspname, 'pg_')
      and d.classid = 'pg_proc'::regclass
  );
  leftover record;
  code text;
  variable text[];
begin
  is_planned := false;
  for leftover in
    select t.typname, lower(t.typname) as name, t.typtype, t.oid <> o.id as is_table
    from unnest(rdq._temporary_objects()) o (id)
    join pg_type t on t.oid = coalesce((select c.reltype from pg_class c where c.oid = o.id), o.id)
    where o.id <> all (kept)
  loop
    -- A type that is not a table's row type can get into a plan without being named in any code, as the type of a
    -- column.
    is_planned := is_planned or not leftover.is_table;
    for code in
      select distinct regexp_replace(lower(p.prosrc), ignored, ' ', 'g')
      from pg_proc p
      cross join unnest(array[comments, comments_and_strings]) ignored
      where p.oid = any (functions) and strpos(lower(p.prosrc), leftover.name) > 0
    loop
      for variable in
        select parts
        from regexp_matches(code, declare_section, 'g') section
        cross join string_to_table(section[1], ';') line
        cross join regexp_match(line, declaration) parts
        where parts[2] in (leftover.name, '_' || leftover.name)  -- the second is the name of its array type
      loop
        if variable[2] <> leftover.name or leftover.typtype <> 'c' or variable[3] is not null
          or starts_with(variable[1], '"') or code ~ (E'[\\s;.]' || variable[1] || E'\\s*:?=')
        then
          pinned := leftover.typname;
          return;
        end if;
        is_planned := true;
      end loop;
      is_planned := is_planned or rdq._uses_row_type(code, leftover.name);
    end loop;
    -- If no code has the table's name, that is computed, and any code may use the table.
    is_planned := is_planned or not found;
  end loop;
end
$$;

-- Tells whether this code may use the row type of a table; both are in lower case. Only two uses of its name certainly
-- do not: as a table, such as "from lines l", and before a column, such as "lines.n".
create or replace function rdq._uses_row_type(code text, table_name text) returns boolean
language plpgsql immutable
-- Runs with the planner settings of _type_uses().
as $$
declare
  name constant text := '_?' || regexp_replace(table_name, E'\\W', '.', 'g');  -- with _, it is the array type
  as_table constant text :=
    format(E'\\m(?:analyze|exists|from|into|join|on|table|truncate|update)\\s+(?:pg_temp[.])?"?%s(?!\\w)"?', name);
begin
  -- A record variable, or that of a loop over a cursor, takes on the types of what is read into it. A plan that uses
  -- r.id keeps that type, and the next task may give its table other columns.
  return code ~ E'(\\mrecord|cursor)\\M'
    or regexp_replace(code, as_table, ' ', 'g') ~ format(E'(?<!\\w)%s(?!\\w|"?[.][\\w"])', name);
end
$$;

-- Drops what it can of the temporary objects that are not kept. Returns the last error, or null.
create or replace function rdq._try_to_drop(kept oid[]) returns text
language plpgsql
set search_path = pg_catalog, pg_temp
set client_min_messages = warning
as $$
declare
  leftover record;
  named record;
  problem text;
begin
  for leftover in
    select d.classid, d.objid
    from pg_depend d
    where d.refclassid = 'pg_namespace'::regclass and d.refobjid = pg_my_temp_schema() and d.objid <> all (kept)
      -- Skip internal dependents, such as the sequence of an identity column, which are dropped with their table.
      and not exists (
        select from pg_depend i where (i.classid, i.objid, i.objsubid, i.deptype) = (d.classid, d.objid, 0, 'i')
      )
  loop
    named := pg_identify_object(leftover.classid, leftover.objid, 0);
    continue when named.identity is null;  -- it went with an earlier one
    begin
      if kept = '{}' then
        -- With nothing to keep, use "discard temp". Unlike "drop", it works whichever role owns the objects.
        discard temp;
      else
        execute format('drop %s %s cascade', replace(named.type, 'statistics object', 'statistics'), named.identity);
      end if;
    exception when others then
      problem := sqlerrm;
    end;
  end loop;
  return problem;
end
$$;

-- Calls _try_to_drop() with the rights of rdq's owner, for objects that a handler has created as another role. That
-- gives the caller no new power: "discard temp" would drop them too.
create or replace function rdq._try_to_drop_as_owner(kept oid[]) returns text
language plpgsql security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  perform rdq._require_anywhere('worker');
  return rdq._try_to_drop(kept);
end
$$;

-- Returns the commands that would close this session's cursors, and free the statements that it has prepared in SQL.
create or replace function rdq._closing_commands() returns text[]
language plpgsql
as $$
begin
  return array (
    select 'close ' || pg_catalog.quote_ident(c.name) from pg_catalog.pg_cursor() c
    union all
    select 'deallocate ' || pg_catalog.quote_ident(s.name) from pg_catalog.pg_prepared_statement() s where s.from_sql
  );
exception when insufficient_privilege then
  return '{}';  -- so that none is closed
end
$$;

-- Closes the cursors and deallocates the prepared statements that a handler has left. kept is an earlier result of
-- _closing_commands(), with the caller's own. This is needed after a failure too: a rollback frees no prepared
-- statement.
create or replace function rdq._close_others(kept text[]) returns void
language plpgsql
as $$
declare
  command text;
begin
  foreach command in array rdq._closing_commands() loop
    if command <> all (kept) then
      execute command;
    end if;
  end loop;
end
$$;

-- Tells whether this session holds an advisory lock. Reading pg_locks copies the server's whole lock table, so do not
-- call this for each task.
create or replace function rdq._holds_advisory_lock() returns boolean
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
  return exists (select from pg_locks l where l.locktype = 'advisory' and l.pid = pg_backend_pid());
exception when insufficient_privilege then
  return true;  -- so that none is released
end
$$;
