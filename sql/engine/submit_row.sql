-- Submit a row: a trigger that makes a task of each change of a table, with the access of the table's owner.
--
-- The trigger runs with the rights of rdq's owner, so it must run nobody else's code. But to_jsonb() calls a type's cast to json,
-- which the type's owner can create at any moment: a look at pg_cast would come too early. So to_jsonb() gets only types that
-- nobody else can give a cast. Nor is a value ever cast to text, or to a domain, whose checks are code too.

create or replace function rdq.submit_row() returns trigger
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
-- The payload must not depend on the writer's session.
set timezone = 'UTC'
set datestyle = 'ISO'
set intervalstyle = 'postgres'
set extra_float_digits = 1
set bytea_output = 'hex'
as $$
declare
  moment constant timestamptz := clock_timestamp();
  argument text;
  lane_column text;
  sent_columns text[];
  needed_columns text[];
  unsent_columns text[];
  names text[] := array[tg_table_schema, tg_table_name];
  source record;
  settings rdq.queue;
  new_row jsonb;
  old_row jsonb;
  headers jsonb;
  lane text;
  task rdq._submission;
  ids uuid[];
begin
  -- Before the write, another trigger or "on conflict" could still change the row or skip it.
  if tg_when <> 'AFTER' or tg_level <> 'ROW' or tg_nargs < 2 then
    perform rdq._refuse_trigger(tg_name, tg_relid, 'must run after the write, for each row, and name a queue and a handler');
  end if;
  foreach argument in array tg_argv[2:] loop
    if argument like 'lane=_%' and lane_column is null then
      lane_column := substr(argument, 6);
    elsif argument like 'columns=_%' and sent_columns is null then
      sent_columns := string_to_array(replace(substr(argument, 9), ', ', ','), ',');
    else
      perform rdq._refuse_trigger(tg_name, tg_relid, format('has an unknown or repeated argument: %L', left(argument, 60)));
    end if;
  end loop;

  -- The owner of a partition counts, and not that of its parent, because it can add triggers of its own.
  -- The write has locked the table, but an older snapshot may show other columns than the row has. Then an xmax is set.
  select pg_get_userbyid(c.relowner) as owner, c.relnatts, c.xmax = '0' and not exists (
    select from pg_attribute a
    where a.attrelid = tg_relid and a.attnum > 0 and (
      a.xmax <> '0' or a.attgenerated = 'v' or sent_columns is not null and a.atttypid in ('json'::regtype, 'json[]'::regtype)
      or a.atttypid in ('money'::regtype, 'money[]'::regtype)
      or not (rdq._is_built_in(a.atttypid) or rdq._is_trusted(a.atttypid))
    )
  ) as is_plain
  into source
  from pg_class c
  where c.oid = tg_relid;
  -- has_column_privilege() is null for a column that does not exist now, whatever the snapshot shows.
  if not found or not source.is_plain and has_column_privilege(tg_relid, source.relnatts + 1::smallint, 'select') is not null then
    raise serialization_failure using message = format('table %s is newer than the snapshot of this transaction', tg_relid::regclass);
  elsif not pg_has_role(source.owner, current_user, 'usage') then
    if not exists (select from rdq._granted(source.owner, 'producer') g (pattern) where tg_argv[0] collate "C" like g.pattern) then
      raise sqlstate 'RD007' using
        message = format('role "%s", which owns table %s, is not permitted to act as producer in queue "%s"',
          source.owner, tg_relid::regclass, left(tg_argv[0], 240)),
        hint = 'The owner or an admin of rdq can permit it with rdq.grant_access.';
    end if;
  end if;

  -- The whole row is quickest. But a column that is not sent must not fail the write by being large, or json that jsonb refuses.
  if source.is_plain and (sent_columns is null or greatest(pg_column_size(new), pg_column_size(old)) < 8192) then
    new_row := to_jsonb(new);
    old_row := to_jsonb(old);
  else
    needed_columns := case when sent_columns is null then '{}' else sent_columns || lane_column end;
    new_row := rdq._row_to_jsonb(new, tg_relid, needed_columns, is_locked => true);
    old_row := rdq._row_to_jsonb(old, tg_relid, needed_columns, is_locked => true);
    -- Money is written in the writer's locale, and a handler in SQL must read it in the same.
    if rdq._has_money(pg_typeof(new)) then
      headers := jsonb_build_object(
        'rdq_settings', jsonb_build_object('lc_monetary', current_setting('lc_monetary'))::text
      );
    end if;
  end if;
  foreach argument in array sent_columns || lane_column loop
    if not coalesce(new_row, old_row) ? argument then
      perform rdq._refuse_trigger(tg_name, tg_relid, format('names the column "%s", which is missing or virtual', left(argument, 63)));
    end if;
  end loop;
  lane := nullif(coalesce(new_row, old_row) ->> lane_column, '');
  if sent_columns is not null then
    unsent_columns := array(select jsonb_object_keys(coalesce(new_row, old_row) - sent_columns));
    new_row := new_row - unsent_columns;
    old_row := old_row - unsent_columns;
  end if;
  if pg_partition_root(tg_relid) is not null then
    names := (pg_identify_object_as_address('pg_class'::regclass, pg_partition_root(tg_relid), 0)).object_names;
  end if;

  -- hand_over() would ask for the access of the writer.
  if rdq._commit_together() and rdq._hold_queue(tg_argv[0]) then
    settings := rdq._queue(tg_argv[0]);
  end if;
  lane := rdq._lane_of(lane, tg_argv[1], settings.lane_by);
  task := rdq._new_submission(
    id => rdq.uuid_v7(), queue => settings.queue, handler => tg_argv[1], content_type => 'application/json', created_at => moment,
    payload => convert_to(
      jsonb_build_object('operation', tg_op, 'schema', names[1], 'table', names[2], 'new', new_row, 'old', old_row)::text, 'UTF8'
    ),
    headers => headers, give_up_at => rdq._default_deadline(moment, settings.give_up_after),
    lane => lane, seq => rdq._last_seq(settings.queue, lane, settings.lane_order, moment) + 1
  );
  if rdq._is_plain(task.handler, task.payload, null, settings.max_payload_bytes, num_nonnulls(lane)) is not true then
    perform rdq._check_task(task, null, null, settings.max_payload_bytes);
  end if;
  ids := rdq._insert_new(array[task], settings.notify);  -- "perform" would start a query
  return null;
end
$$;

comment on function rdq.submit_row() is
'A trigger function that submits a task for each changed row. It does so in the transaction of the insert, update or delete. The
trigger must be `after` and `for each row`. Its arguments are the queue, the handler, and any of these:

- `''lane=customer''`: the column whose value is the lane; that of the new row, if there is one. Null or an empty text gives none.
- `''columns=id,total''`: the columns to send; by default all but virtual ones. Names are case-sensitive and have no quotes.

The payload is a JSON object with `operation` (`INSERT`, `UPDATE` or `DELETE`), `schema`, `table`, `new` and `old`. A row that the
operation does not have is null. A partition goes by the name of its partitioned table. Values are those of `to_jsonb`, with times
in UTC. A cast to `json` is used only if its type belongs to a superuser or to the owner of rdq. If the table has
`money`, the header `rdq_settings` names the `lc_monetary` in which it is written.

The owner of the table, or of the partition, must be a producer of the queue. The role that writes needs no access to rdq.
If the task is refused, the write fails.

Errors: RD001, RD002, RD006, RD007, RD010.';

-- Refuses (RD002) a write whose trigger is declared wrongly.
create or replace function rdq._refuse_trigger(trigger_name name, relation regclass, problem text) returns void
language plpgsql
as $$
begin
  raise sqlstate 'RD002' using
    message = format('trigger "%s" on %s %s', trigger_name, relation, problem),
    hint = 'Write: create or replace trigger ... after insert or update or delete on ... for each row execute function '
      'rdq.submit_row(''QUEUE'', ''HANDLER''). You can add ''lane=COLUMN'' and ''columns=COLUMN,COLUMN''.';
end
$$;

-- Tells whether a type is below FirstNormalObjectId, where to_jsonb() looks for no cast.
create or replace function rdq._is_built_in(type_id oid) returns boolean
language sql immutable
return type_id < 16384;

-- Tells whether a type is a domain over a built-in type but json and money, or a scalar whose owner has the rights of
-- rdq's owner anyway.
create or replace function rdq._is_trusted(type_id oid) returns boolean
language plpgsql stable
as $$
begin
  perform from pg_type t where t.oid = type_id and case
    when t.typtype = 'd' then rdq._is_built_in(t.typbasetype)
      and t.typbasetype not in ('json'::regtype, 'json[]'::regtype, 'money'::regtype, 'money[]'::regtype)
    else t.typtype not in ('c', 'p') and t.typelem = 0 and pg_has_role(t.typowner, current_user, 'usage')
  end;
  return found;
end
$$;

-- Tells whether a type is money, or has it in a domain, an array or a row.
create or replace function rdq._has_money(type_id oid) returns boolean
language plpgsql stable
as $$
begin
  if rdq._is_built_in(type_id) then
    return type_id in ('money'::regtype, 'money[]'::regtype);
  end if;
  return (
    select rdq._has_money(t.typbasetype) or rdq._has_money(t.typelem) or exists (
      select from pg_attribute a where a.attrelid = t.typrelid and a.attnum > 0 and rdq._has_money(a.atttypid)
    )
    from pg_type t
    where t.oid = type_id
  );
end
$$;

-- Does what _to_jsonb() does, for the named columns or else for all. In a locked table, the types in the catalogue are sure to
-- hold.
create or replace function rdq._row_to_jsonb(value anyelement, relation oid, names text[], is_locked boolean) returns jsonb
language plpgsql stable strict
as $$
declare
  fields record;
begin
  -- coalesce() takes a domain down to its base type. ($1).name would copy the row for each column, and call a function if the
  -- column is gone. A virtual column has no value in a trigger.
  execute format('select %s from coalesce($1)', array_to_string(array(
    select format(case
      when is_locked and a.xmax = '0' and rdq._is_built_in(a.atttypid) then '%I'
      when (select t.typtype = 'e' and not pg_has_role(t.typowner, current_user, 'usage') from pg_type t where t.oid = a.atttypid)
        and is_locked and a.xmax = '0' then 'enum_out(%1$I) as %1$I'
      else 'rdq._to_jsonb(coalesce(%1$I, null)) as %1$I'
    end, a.attname)
    from pg_attribute a
    where a.attrelid = relation and a.attnum > 0 and not a.attisdropped and a.attgenerated <> 'v'
      and (names = '{}' or a.attname = any (names)) and (a.xmax = '0' or has_column_privilege(relation, a.attnum, 'select') is not null)
  ), ',')) into fields using value;
  return to_jsonb(fields);
end
$$;

-- Does what to_jsonb() does, but gives the text of a scalar whose type is not trusted.
create or replace function rdq._to_jsonb(value anyelement) returns jsonb
language plpgsql stable strict
as $$
declare
  its_type record;
begin
  if rdq._is_built_in(pg_typeof(value)) and pg_typeof(value) <> 'record'::regtype then
    return to_jsonb(value);
  end if;
  select t.typrelid, t.typinput = 'array_in'::regproc as is_array into its_type from pg_type t where t.oid = pg_typeof(value);
  if not found then
    raise serialization_failure using message = format('type %s is newer than the snapshot of this transaction', pg_typeof(value));
  elsif its_type.typrelid <> 0 then
    return rdq._row_to_jsonb(value, its_type.typrelid, '{}', is_locked => false);
  elsif not its_type.is_array then
    return case when rdq._is_trusted(pg_typeof(value)) then to_jsonb(value) else to_jsonb(format('%s', value)) end;
  end if;
  perform 'pragma:disable:check';  -- plpgsql_check takes the value for an integer
  if array_ndims(value) > 1 then
    return to_jsonb(format('%s', value)::text[]);
  end if;
  return to_jsonb(array(select rdq._to_jsonb(coalesce(value[i], null)) from generate_subscripts(value, 1) i));
end
$$;
