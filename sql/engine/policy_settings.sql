-- Policy settings: what the retry policies of handlers may be, in the setting "handlers" and in a worker's declaration.

-- Returns the settings of a queue that a handler can have for itself.
create or replace function rdq._policy_keys() returns text[]
language sql immutable parallel safe
return '{max_attempts, ambiguous_attempts, vanish_limit, backoff_base, backoff_factor, backoff_cap, ladder, jitter}'::text[];

-- Returns an object of policies by handler, in the form in which they are stored. A null stays, in place of a policy or
-- of a value. Refuses (RD002) anything else, and names the handler and the key.
create or replace function rdq._checked_policies(argument text, policies jsonb) returns jsonb
language plpgsql immutable
as $$
declare
  example constant text := 'Give an object such as {"refund": {"max_attempts": 20, "ladder": ["10s", "5m", "1h"]}}.';
  given record;
  unknown text;
begin
  if jsonb_typeof(policies) is distinct from 'object' then
    raise sqlstate 'RD002' using
      message = format('%s is not an object: %s', argument, coalesce(left(policies::text, 60), 'null')), hint = example;
  elsif pg_column_size(policies) > 1048576 then
    raise sqlstate 'RD002' using message = format('%s is larger than 1 MiB', argument), hint = example;
  end if;
  for given in select p.key as handler, p.value as policy from jsonb_each(policies) p where p.value not in ('{}', 'null') loop
    perform rdq._check_name('handler', given.handler);
    if jsonb_typeof(given.policy) <> 'object' then
      raise sqlstate 'RD002' using
        message = format('the policy of handler "%s" is not an object: %s', given.handler, left(given.policy::text, 60)),
        hint = example;
    end if;
    unknown := (select min(k.key) from jsonb_object_keys(given.policy - rdq._policy_keys()) k (key));
    if unknown is not null then
      raise sqlstate 'RD002' using
        message = format('the policy of handler "%s" cannot have "%s"', given.handler, left(unknown, 60)),
        hint = format('A handler can have %s.', array_to_string(rdq._policy_keys(), ', '));
    end if;
  end loop;
  return policies || (
    select coalesce(jsonb_object_agg(p.key, (
      select jsonb_object_agg(d.key, rdq._checked_setting(
        format('%s of handler "%s"', d.key, p.key), d.kind, p.value -> d.key, d.minimum, d.maximum
      ))
      from rdq._setting_definitions() d
      where p.value ? d.key
    )), '{}')
    from jsonb_each(policies) p
    where p.value not in ('{}', 'null')
  );
end
$$;

-- Returns the policies of a worker as entries (admin/declarations.sql): checked, without nulls, and with the queue that
-- a handler names. Refuses (RD002) anything else.
create or replace function rdq._checked_entries(policies jsonb) returns jsonb
language plpgsql immutable
as $$
declare
  bare jsonb;
  named jsonb;
  checked jsonb;
begin
  if jsonb_typeof(policies) = 'object' then
    select
      jsonb_object_agg(p.key, case jsonb_typeof(p.value) when 'object' then p.value - 'queue' else p.value end),
      jsonb_object_agg(p.key, p.value -> 'queue') filter (where p.value -> 'queue' <> 'null')
    into bare, named
    from jsonb_each(policies) p;
  end if;
  checked := rdq._checked_policies('policies', coalesce(bare, policies));
  if exists (select from jsonb_each(named) n where jsonb_typeof(n.value) <> 'string') then
    raise sqlstate 'RD002' using
      message = 'the key "queue" of a policy is not a string',
      hint = 'Give the name of the queue that the handler names, or leave the key out.';
  end if;
  perform rdq._check_name('queue', n.name) from (select distinct e.value from jsonb_each_text(named) e) n (name);
  return (
    select coalesce(jsonb_object_agg(
      p.key, jsonb_strip_nulls(coalesce(nullif(p.value, 'null'), '{}') || jsonb_build_object('queue', named -> p.key))
    ), '{}')
    from jsonb_each(checked) p
  );
end
$$;

-- Returns the setting "handlers" after a checked change. A null removes a value, a handler, or all. Refuses (RD002) a
-- result that is too large, because each failure in the queue reads it.
create or replace function rdq._merged_policies(stored jsonb, change jsonb) returns jsonb
language plpgsql immutable
as $$
declare
  max_bytes constant integer := 256 * 1024;
  merged jsonb;
begin
  if change = 'null' then
    return '{}';
  end if;
  select coalesce(jsonb_object_agg(p.key, m.policy), '{}') into merged
  from jsonb_each(stored || change) p
  cross join lateral jsonb_strip_nulls(coalesce(stored -> p.key, '{}') || p.value) m (policy)
  where p.value <> 'null' and m.policy <> '{}';
  if pg_column_size(merged) > max_bytes then
    raise sqlstate 'RD002' using
      message = 'setting handlers would be larger than 256 KiB',
      hint = 'Remove the handlers that no longer need it, by giving null for each.';
  end if;
  return merged;
end
$$;
