-- Settings: what each setting of a queue may be.
--
-- A wrong setting is refused here, so that applying the settings to a failure cannot fail later.
--
-- A new setting is a row of rdq.queue_setting. A column in rdq.queue would make its upgrade wait for every open submit.

-- Defines every setting of a queue: its kind, its default and its bounds. The bounds of intervals are in seconds.
create or replace function rdq._setting_rules()
returns table (key text, kind text, initial jsonb, minimum double precision, maximum double precision)
language sql immutable
-- The bounds of intervals are in seconds. "forever" is stored as null. For other settings, null means "none". A kind
-- with bars is a choice of words.
as $$
  values
    ('max_attempts', 'integer', '8'::jsonb, 1, 10000),
    ('ambiguous_attempts', 'integer', '5', 1, 10000),
    ('vanish_limit', 'integer', '3', 1, 10000),
    ('max_releases', 'integer', '10', 0, 10000),
    ('backoff_base', 'interval', '"1 minute"', 0, 315576000),
    ('backoff_factor', 'number', '2', 1, 1000),
    ('backoff_cap', 'interval', '"1 hour"', 0, 315576000),
    ('ladder', 'ladder', 'null', 0, 315576000),
    ('jitter', 'number', '0.2', 0, 1),
    ('lease', 'interval', '"1 minute"', 0.1, 2592000),
    ('handler_timeout', 'interval', 'null', 0.001, 315576000),
    ('give_up_after', 'interval', 'null', 0.001, 3155760000),
    ('error_rules', 'rules', '[]', null, null),
    ('keep_succeeded', 'retention', '"24:00:00"', 0, 3155760000),
    ('keep_dead', 'retention', '"forever"', 0, 3155760000),
    ('max_payload_bytes', 'integer', '1048576', 0, 268435456),
    ('on_version_mismatch', 'run|dead', '"run"', null, null),
    ('notify', 'boolean', 'true', null, null),
    ('max_running', 'integer', 'null', 1, 1000000),
    ('lane_by', 'key|handler', '"key"', null, null),
    ('lane_max_running', 'integer', 'null', 1, 1000000),
    ('lane_per_second', 'number', 'null', 0.0001, 100000),
    ('lane_burst', 'integer', 'null', 1, 100000),
    ('lane_quantum', 'integer', '1', 1, 10000),
    ('lane_weight', 'integer', '1', 1, 10000),
    ('lane_order', 'free|strict', '"free"', null, null),
    ('lane_on_dead', 'block|skip|park', '"block"', null, null),
    ('breaker', 'breaker', 'null', null, null),
    ('redact', 'paths', '[]', null, null),
    ('dedupe_while', 'live|waiting', '"live"', null, null),
    ('recover', 'recover', 'null', null, null),
    ('on_dead', 'target', 'null', null, null),
    ('on_event', 'target', 'null', null, null)
$$;

-- Returns the default settings of a queue, in the form in which they are stored.
create or replace function rdq._default_settings() returns jsonb
language sql immutable
return (select jsonb_object_agg(r.key, nullif(r.initial, '"forever"')) from rdq._setting_rules() r);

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
        'The settings are: ', (select string_agg(r.key, ', ' order by r.key) from rdq._setting_rules() r), '.'
      );
  end if;
  return (
    select coalesce(jsonb_object_agg(r.key, rdq._checked_setting(r.key, r.kind, given.value, r.minimum, r.maximum)), '{}')
    from jsonb_each(rdq._default_settings() || jsonb_strip_nulls(settings)) as given (key, value)
    join rdq._setting_rules() r on r.key = given.key
    where settings ? r.key
  );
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
      wanted := 'an object with any of share, sample, cooldown, cap and probes, whose cap is not below its cooldown';
      if jsonb_typeof(value) = 'object' and rdq._checked_breaker(value) is not null then return rdq._checked_breaker(value); end if;
    when kind = 'recover' then
      wanted := 'true, false, or an object such as {"every": "5 minutes", "within": "3 days"}, with units';
      if value = 'false' then return 'null'; end if;
      -- Whoever writes 3 means days, and rdq would give up after three seconds.
      if value = 'true' or jsonb_typeof(value) = 'object' and value - '{every,within}'::text[] = '{}'
        and (value ? 'every' or (value ->> 'within' collate "C" ~ '^[0-9]{1,2}([.][0-9]*)?$') is not true)
      then
        return jsonb_build_object(
          'every', rdq._checked_setting('recover.every', 'interval', coalesce(nullif(value -> 'every', 'null'), '"5 minutes"'), 1, 86400),
          'within', rdq._checked_setting('recover.within', 'interval', coalesce(nullif(value -> 'within', 'null'), '"3 days"'), 1, 31557600)
        );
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
begin
  return jsonb_build_object('dedupe_while', rdq._default_settings() -> 'dedupe_while', 'recover', null, 'on_dead', null, 'on_event', null)
    || coalesce((select jsonb_object_agg(s.setting, s.target) from rdq.event_target s where s.queue = name), '{}')
    || coalesce((select jsonb_object_agg(s.setting, s.value) from rdq.queue_setting s where s.queue = name), '{}');
end
$$;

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
