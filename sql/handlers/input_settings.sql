-- Input settings: a retry and a rehearsal read a payload as the guarded call did.
--
-- What 03/04/2022 or 09:00 means depends on the session. So a guard notes the settings that decide it in the header
-- rdq_settings, as the text of a JSON object, and rdq.submit_row notes that of money. They hold for the whole handler,
-- which may take a text and cast it itself. A task without the header is read with the settings of its worker.
--
-- Any producer can write that header. So only the settings of one list are ever taken from it.

-- Returns the settings that change how a text is read as a value. None of them gives a right, or selects an object.
create or replace function rdq._input_settings() returns text[]
language sql immutable
return '{datestyle, intervalstyle, timezone, timezone_abbreviations, lc_monetary, lc_numeric, lc_time, array_nulls,
  xmloption}'::text[];

-- Returns the headers that carry the input settings of this session.
create or replace function rdq._input_headers() returns jsonb
language plpgsql stable
set search_path = pg_catalog, pg_temp
as $$
begin
  return (
    select jsonb_build_object('rdq_settings', jsonb_object_agg(s.name, current_setting(s.name))::text)
    from unnest(rdq._input_settings()) s (name)
  );
end
$$;

-- Sets the input settings of a header rdq_settings until the transaction ends. If it cannot, it sets none and returns
-- the task's failure, because other settings could give the handler other values.
create or replace function rdq._set_input_settings(header text) returns jsonb
language plpgsql strict
as $$
declare
  settings jsonb;
  name text;
begin
  settings := header::jsonb;
  if pg_catalog.jsonb_typeof(settings) <> 'object' then
    raise data_exception;
  end if;
  foreach name in array rdq._input_settings() loop
    -- Set only those that differ: some, such as timezone_abbreviations, read a file whenever they are set.
    if settings ->> name <> pg_catalog.current_setting(name) then
      perform pg_catalog.set_config(name, settings ->> name, true);
    end if;
  end loop;
  return null;
exception when others then
  return rdq._payload_failure(
    'the header rdq_settings ' || coalesce('has a ' || name || ' that this server refuses', 'is not a JSON object')
  );
end
$$;

-- Compares the session's input settings with those in an earlier result of _input_headers(). Returns the ones that
-- differ now, as in 'timezone=Asia/Tokyo', or '' if none does.
create or replace function rdq._other_input(headers jsonb) returns text
language plpgsql stable
set search_path = pg_catalog, pg_temp
as $$
begin
  return (
    select coalesce(string_agg(s.key || '=' || current_setting(s.key), ';'), '')
    from jsonb_each_text((headers ->> 'rdq_settings')::jsonb) s
    where s.value <> current_setting(s.key)
  );
end
$$;

-- Discards the session's cached plans if they were made under other input settings. "settings" is a result of
-- _other_input(), and rdq.planned_with remembers the last one. A plan keeps the values of its literals, so '09:00'
-- would stay in the time zone of an earlier task. Discarding costs as much as several tasks, so it is avoided if
-- possible.
create or replace function rdq._plan_with(settings text) returns void
language plpgsql
set search_path = pg_catalog, pg_temp
as $$
begin
  if coalesce(current_setting('rdq.planned_with', true), '') = settings then
    return;
  elsif rdq._may_have_input_literal() then
    discard plans;
  end if;
  perform set_config('rdq.planned_with', settings, false);
end
$$;

-- Tells whether any function of the application may have a literal whose value depends on the input settings. Such a
-- literal has a digit, or a word like "today". It errs towards true: it does not pair up quotes, and any dollar quote
-- counts. An immutable function counts too, unless it is in C: a plan keeps its result, and many such functions do
-- depend on the time zone.
create or replace function rdq._may_have_input_literal() returns boolean
language plpgsql stable
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  literal constant text := E'''[^'']*(\\d|\\m(now|today|tomorrow|yesterday|null)\\M)[^'']*''|[$](\\D\\w*)?[$]';
begin
  return exists (
    select
    from (
      select p.prosrc, p.provolatile, p.probin from pg_proc p
      where not rdq._is_built_in(p.oid) and p.pronamespace <> 'rdq'::regnamespace
      offset 0
    ) p
    where p.prosrc ~* literal or p.provolatile = 'i' and p.probin is null  -- only functions in C have a probin
  );
end
$$;
