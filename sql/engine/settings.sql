-- Settings: which settings a queue has, what each may be, and where it is stored.
--
-- _setting_definitions() is the only list of them in SQL. Checking, storing, the audit, the view rdq.queue_settings
-- and the copy to another node all follow from it. "Add a setting" in CONTRIBUTING.md names the places outside SQL.
--
-- A wrong setting is refused here, so that applying the settings to a failure cannot fail later.
--
-- A setting is stored in the column of rdq.queue that has its name. Without such a column, it is a row: of
-- rdq.event_target if its kind is "target", and otherwise of rdq.queue_setting. Give a new setting no column, because
-- the upgrade that adds one would wait for every open submit.

-- Defines every setting of a queue.
--
--   kind       a branch of _checked_setting(), or "policies" (policy_settings.sql). Words with bars between them are a
--              choice.
--   initial    the default, as JSON. null means "none", and "forever" is stored as null. For a setting without a
--              column, write it as _checked_setting() returns it: "00:05:00", not "5 minutes".
--   minimum    and maximum: the bounds, which every number and interval needs. Those of an interval are in seconds.
--   throttles  it can keep a due task from starting. So a change gives every lane a new turn, and wakes the workers.
--   per_lane   rdq.set_lane can override it, in the column of rdq.lane that has its name without "lane_".
create or replace function rdq._setting_definitions()
returns table (
  key text, kind text, initial jsonb, minimum double precision, maximum double precision, throttles boolean,
  per_lane boolean
)
language sql immutable
as $$
  values
  -- key                    kind               initial        minimum  maximum     throttles  per_lane
    ('max_attempts',        'integer',         '8'::jsonb,    1,       10000,      false,     false),
    ('ambiguous_attempts',  'integer',         '5',           1,       10000,      false,     false),
    ('vanish_limit',        'integer',         '3',           1,       10000,      false,     false),
    ('max_releases',        'integer',         '10',          0,       10000,      false,     false),
    ('backoff_base',        'interval',        '"1 minute"',  0,       315576000,  false,     false),
    ('backoff_factor',      'number',          '2',           1,       1000,       false,     false),
    ('backoff_cap',         'interval',        '"1 hour"',    0,       315576000,  false,     false),
    ('ladder',              'ladder',          'null',        0,       315576000,  false,     false),
    ('jitter',              'number',          '0.2',         0,       1,          false,     false),
    ('handlers',            'policies',        '{}',          null,    null,       false,     false),
    ('lease',               'interval',        '"1 minute"',  0.1,     2592000,    false,     false),
    ('handler_timeout',     'interval',        'null',        0.001,   315576000,  false,     false),
    ('give_up_after',       'interval',        'null',        0.001,   3155760000, false,     false),
    ('error_rules',         'rules',           '[]',          null,    null,       false,     false),
    ('keep_succeeded',      'retention',       '"24:00:00"',  0,       3155760000, false,     false),
    ('keep_dead',           'retention',       '"forever"',   0,       3155760000, false,     false),
    ('max_payload_bytes',   'integer',         '1048576',     0,       268435456,  false,     false),
    ('on_version_mismatch', 'run|dead',        '"run"',       null,    null,       false,     false),
    ('notify',              'boolean',         'true',        null,    null,       false,     false),
    ('max_running',         'integer',         'null',        1,       1000000,    true,      false),
    ('lane_by',             'key|handler',     '"key"',       null,    null,       false,     false),
    ('lane_max_running',    'integer',         'null',        1,       1000000,    true,      true),
    ('lane_per_second',     'number',          'null',        0.0001,  100000,     true,      true),
    ('lane_burst',          'integer',         'null',        1,       100000,     true,      true),
    ('lane_quantum',        'integer',         '1',           1,       10000,      false,     true),
    ('lane_weight',         'integer',         '1',           1,       10000,      false,     true),
    ('lane_order',          'free|strict',     '"free"',      null,    null,       true,      false),
    ('lane_on_dead',        'block|skip|park', '"block"',     null,    null,       true,      false),
    ('breaker',             'breaker',         'null',        null,    null,       true,      false),
    ('redact',              'paths',           '[]',          null,    null,       false,     false),
    ('dedupe_while',        'live|waiting',    '"waiting"',   null,    null,       false,     false),
    ('recover',             'recover',         'null',        null,    null,       false,     false),
    ('on_dead',             'target',          'null',        null,    null,       false,     false),
    ('on_event',            'target',          'null',        null,    null,       false,     false)
$$;

-- Defines the keys inside the settings "breaker" and "recover", with the columns of _setting_definitions().
create or replace function rdq._nested_setting_definitions()
returns table (setting text, key text, kind text, initial jsonb, minimum double precision, maximum double precision)
language sql immutable
as $$
  values
  -- setting    key         kind        initial         minimum  maximum
    ('breaker', 'share',    'number',   '0.5'::jsonb,   0.01,    1),
    ('breaker', 'sample',   'integer',  '20',           1,       1000),
    ('breaker', 'cooldown', 'interval', '"30 seconds"', 0.001,   86400),
    ('breaker', 'cap',      'interval', '"10 minutes"', 0.001,   86400),
    ('breaker', 'probes',   'integer',  '1',            1,       1000),
    ('recover', 'every',    'interval', '"5 minutes"',  1,       86400),
    ('recover', 'within',   'interval', '"3 days"',     1,       31557600)
$$;

-- Returns the default settings of a queue, in the form in which they are stored.
create or replace function rdq._default_settings() returns jsonb
language sql immutable
return (select jsonb_object_agg(r.key, nullif(r.initial, '"forever"')) from rdq._setting_definitions() r);

-- Returns the default of a setting that is a whole number.
create or replace function rdq._default_limit(key text) returns integer
language sql immutable
return (rdq._default_settings() -> key)::integer;

-- Returns what each setting is for a queue that has not stored it. That is its default, except for dedupe_while: every
-- new queue stores "waiting", so one without a row was created by a release whose default was "live".
create or replace function rdq._unstored_settings() returns jsonb
language sql immutable
return rdq._default_settings() || '{"dedupe_while": "live"}';

-- The same as a constant, for the view rdq.queue_settings. That view cannot call _unstored_settings(): PostgreSQL
-- checks the functions of a view against its reader, who may have been granted the view by hand.
do $$
begin
  execute format(
    'create or replace view rdq._setting_defaults as select %L::jsonb as settings', rdq._unstored_settings()
  );
end
$$;

comment on view rdq._setting_defaults is 'One row, with what each setting is for a queue that has not stored it.';

-- Returns settings in the form in which they are stored, with the default in place of null. Refuses (RD002) unknown
-- settings and invalid values.
create or replace function rdq._checked_settings(settings jsonb) returns jsonb
language plpgsql immutable
as $$
declare
  unknown text;
begin
  if settings is null or jsonb_typeof(settings) <> 'object' then
    raise sqlstate 'RD002' using
      message = format('settings is not an object: %s', coalesce(left(settings::text, 60), 'null')),
      hint = 'Give an object such as {"max_attempts": 3, "backoff_base": "10 seconds"}.';
  end if;
  if pg_column_size(settings) > 1048576 then
    raise sqlstate 'RD002' using
      message = 'settings is larger than 1 MiB',
      hint = 'Give only the settings that you want to change.';
  end if;
  select min(k.key) into unknown from jsonb_object_keys(settings) k (key) where not rdq._default_settings() ? k.key;
  if unknown is not null then
    raise sqlstate 'RD002' using
      message = format('setting "%s" does not exist', left(unknown, 60)),
      hint = concat(
        -- A lane's own settings have no prefix, so people leave it out here too.
        case when rdq._default_settings() ? ('lane_' || unknown) then format('Did you mean lane_%s? ', unknown) end,
        'The settings are: ', (select string_agg(r.key, ', ' order by r.key) from rdq._setting_definitions() r), '.'
      );
  end if;
  return (
    select coalesce(jsonb_object_agg(r.key, rdq._checked_setting(r.key, r.kind, given.value, r.minimum, r.maximum)), '{}')
    from jsonb_each(rdq._default_settings() || jsonb_strip_nulls(settings)) as given (key, value)
    join rdq._setting_definitions() r on r.key = given.key
    where settings ? r.key and r.kind <> 'policies'
  ) || case
    -- It is a change to the stored value, in which a null removes something.
    when settings -> 'handlers' = 'null' then '{"handlers": null}'
    when settings ? 'handlers' then jsonb_build_object('handlers', rdq._checked_policies('handlers', settings -> 'handlers'))
    else '{}'
  end;
end
$$;

-- Returns one setting in the form in which it is stored. Refuses (RD002) a value of the wrong kind or out of bounds.
create or replace function rdq._checked_setting(
  key text,
  kind text,
  value jsonb,
  minimum double precision,
  maximum double precision
) returns jsonb
language plpgsql immutable
as $$
declare
  content constant text := value #>> '{}';
  amount double precision;
  wanted text;
begin
  if jsonb_typeof(value) = 'null' then
    return value;
  end if;
  case
    when kind = 'boolean' then
      wanted := 'true or false';
      if jsonb_typeof(value) = 'boolean' then return value; end if;
    when kind like '%|%' then
      wanted := '"' || replace(kind, '|', '" or "') || '"';
      if content = any (string_to_array(kind, '|')) then return value; end if;
    when kind = 'breaker' then
      wanted := format('an object with any of %s, whose cap is not below its cooldown',
        regexp_replace(array_to_string(rdq._nested_keys('breaker'), ', '), ',(?!.*,)', ' and'));
      if jsonb_typeof(value) = 'object' and rdq._checked_breaker(value) is not null then return rdq._checked_breaker(value); end if;
    when kind = 'recover' then
      wanted := 'true, false, or an object such as {"every": "5 minutes", "within": "3 days"}, with units';
      if value = 'false' then return 'null'; end if;
      -- Whoever writes 3 means days, and rdq would give up after three seconds.
      if value = 'true' or jsonb_typeof(value) = 'object' and value - rdq._nested_keys('recover') = '{}'
        and (value ? 'every' or (value ->> 'within' collate "C" ~ '^[0-9]{1,2}([.][0-9]*)?$') is not true)
      then
        return rdq._checked_nested_settings('recover', value);
      end if;
    when kind = 'target' then
      wanted := 'an object with the names "queue" and "handler", and optionally "console_url": an http or https URL of at '
        'most 500 characters, without user or query';
      if rdq._is_event_target(value) then return value; end if;
    when kind = 'rules' then
      wanted := 'an array of {"match": glob on error_type, "class": "TRANSIENT", "PERMANENT" or "AMBIGUOUS"}, at most 256 KiB';
      if rdq._are_error_rules(value) then return value; end if;
    when kind = 'paths' then
      wanted := 'an array of up to 100 paths of up to 240 bytes, such as $.card.number, $.items[*].iban, $.*."first name", or $ for all';
      if rdq._are_paths(value) then return value; end if;
    when kind = 'ladder' then
      wanted := format('an array of 1 to 1000 intervals from %s to %s seconds', minimum, maximum);
      if jsonb_typeof(value) = 'array' and jsonb_array_length(value) between 1 and 1000 and not value @> '[null]' then
        return (
          select jsonb_agg(rdq._checked_setting(key, 'interval', rung.value, minimum, maximum) order by rung.place)
          from jsonb_array_elements(value) with ordinality as rung (value, place)
        );
      end if;
    else
      wanted := format('%s from %s to %s%s',
        case kind when 'integer' then 'a whole number' when 'number' then 'a number' else 'an interval' end,
        minimum, maximum,
        case kind when 'interval' then ' seconds' when 'retention' then ' seconds, or "forever"' else '' end);
      if kind = 'retention' and content = 'forever' then return 'null'; end if;
      if kind in ('interval', 'retention') and jsonb_typeof(value) in ('string', 'number') then
        amount := extract(epoch from case jsonb_typeof(value)
          when 'number' then make_interval(secs => content::double precision)
          else rdq._duration(content)
        end);
        if amount between minimum and maximum then
          return to_jsonb(make_interval(secs => amount));
        end if;
      elsif jsonb_typeof(value) = 'number' then
        amount := content::double precision;
        if amount between minimum and maximum and (kind = 'number' or amount = trunc(amount)) then
          return to_jsonb(round(content::numeric, case kind when 'integer' then 0 else 6 end));
        end if;
      end if;
  end case;
  raise data_exception;
exception when data_exception then
  raise sqlstate 'RD002' using
    message = format('setting %s is not valid: %s', key, left(value::text, 60))
      || case when sqlstate = '22007' then format(' (%s)', sqlerrm) else '' end,
    hint = format('%s is %s.', key, wanted);
end
$$;

-- Returns the keys that the setting "breaker" or "recover" may have.
create or replace function rdq._nested_keys(setting text) returns text[]
language sql immutable
return array(select d.key from rdq._nested_setting_definitions() d where d.setting = _nested_keys.setting collate "C");

-- Returns the setting "breaker" or "recover" with all of its keys, of which the missing ones get their defaults.
-- Refuses (RD002) invalid values. The caller refuses keys that are not among _nested_keys().
create or replace function rdq._checked_nested_settings(setting text, value jsonb) returns jsonb
language sql immutable
as $$
  select jsonb_object_agg(d.key, rdq._checked_setting(
    d.setting || '.' || d.key, d.kind, coalesce(nullif(value -> d.key, 'null'), d.initial), d.minimum, d.maximum
  ))
  from rdq._nested_setting_definitions() d
  where d.setting = _checked_nested_settings.setting collate "C"
$$;

-- Tells whether a value is a valid array of error rules.
create or replace function rdq._are_error_rules(value jsonb) returns boolean
language sql immutable
return pg_column_size(value) <= 262144 and jsonb_typeof(value) = 'array' and not exists (
  select
  from jsonb_path_query(value, 'lax $[*]') as rule (content)
  where jsonb_typeof(rule.content) <> 'object'
    or jsonb_typeof(rule.content -> 'match') is distinct from 'string'
    or length(rule.content ->> 'match') > 1000
    or not rdq._is_class(coalesce(rule.content ->> 'class', ''))
    or rule.content - '{match,class}'::text[] <> '{}'
);

-- Refuses (RD002) a keep_dead that is a small number without a unit: people mean days by 30, and no limit by 0. Also refuses
-- a keep_succeeded that is too short for a breaker.
create or replace function rdq._check_retention(settings jsonb, before rdq.queue, after rdq.queue) returns void
language plpgsql immutable
as $$
declare
  seconds constant numeric := trim_scale(extract(epoch from after.keep_dead));
begin
  -- Whoever writes 3600 or 7200 means seconds. What is stored already is shown in seconds, and may be given back so.
  if settings ->> 'keep_dead' collate "C" !~ '[A-Za-z:]' and seconds < 86400 and (seconds = 0 or seconds % 3600 <> 0)
    and after.keep_dead is distinct from before.keep_dead
  then
    raise sqlstate 'RD002' using
      message = format('setting keep_dead needs a unit: %1$s would delete dead letters after %1$s seconds', seconds),
      hint = format('Write "%s", or "%s seconds" if you mean that.', case seconds when 0 then 'forever' else seconds || ' days' end, seconds);
  elsif after.breaker is not null and after.keep_succeeded < interval '1 minute' then
    raise sqlstate 'RD002' using
      message = 'a queue with a breaker must keep succeeded tasks for at least a minute',
      hint = 'The breaker reads the history, and would see only failures. Raise keep_succeeded, or set breaker to null.';
  end if;
end
$$;

-- Returns the settings of a queue that have no column in rdq.queue, as an object.
create or replace function rdq._other_settings(queue text) returns jsonb
language plpgsql stable
as $$
declare
  name constant text collate "C" := queue;
  empty_row constant rdq.queue := jsonb_populate_record(null::rdq.queue, '{}');
  column_names constant text[] := array(select jsonb_object_keys(to_jsonb(empty_row)));
begin
  return (rdq._unstored_settings() - column_names)
    || coalesce((select jsonb_object_agg(s.setting, s.target) from rdq.event_target s where s.queue = name), '{}')
    || coalesce((
      select jsonb_object_agg(s.setting, s.value) from rdq.queue_setting s
      where s.queue = name and not starts_with(s.setting, rdq._declared_row(''))
    ), '{}');
end
$$;

-- Returns the names of the settings that are stored in rdq.event_target.
create or replace function rdq._target_settings() returns text[]
language sql immutable
return array(select d.key from rdq._setting_definitions() d where d.kind = 'target');

-- Returns those of some queues whose dedupe_while is "waiting".
create or replace function rdq._dedupes_waiting(queues text[]) returns text[]
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return array(
    select s.queue from rdq.queue_setting s where s.queue = any (queues collate "C") and s.setting = 'dedupe_while' and s.value = '"waiting"'
  );
end
$$;

-- Returns the setting "recover" of a queue, or no row if it is off.
create or replace function rdq._recover_setting(queue text) returns table (every interval, within interval)
language sql stable
-- Inlined.
as $$
  select (s.value ->> 'every')::interval, (s.value ->> 'within')::interval
  from rdq.queue_setting s
  where s.queue = _recover_setting.queue collate "C" and s.setting = 'recover' and s.value <> 'null'
$$;

-- Returns settings without the queue and handler of those targets that the caller may neither see nor submit to.
create or replace function rdq._shown_targets(settings jsonb) returns jsonb
language plpgsql stable strict security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  mark constant jsonb := rdq._redaction_mark();
  known constant text[] := rdq._known_patterns();
begin
  return settings || coalesce((
    select jsonb_object_agg(s.name, settings -> s.name || jsonb_build_object('queue', mark, 'handler', mark))
    from unnest(rdq._target_settings()) s (name)
    where settings -> s.name ? 'queue' and not rdq._permitted(settings -> s.name ->> 'queue', known)
  ), '{}');
end
$$;

-- Returns the patterns of the queues that the caller may see, or submit to; null means all.
create or replace function rdq._known_patterns() returns text[]
language sql stable
return rdq._queue_patterns('viewer') || rdq._queue_patterns('producer');
