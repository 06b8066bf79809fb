-- Prefixes: people may shorten an id or a fingerprint, as long as only one begins that way.
--
-- Only what the caller may see counts, so that a prefix tells nothing about other queues. Functions that change
-- something take no prefix, because a mistyped one could name something else.

create or replace function rdq.full_id(prefix text, kind text default 'task') returns uuid
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  digits constant text collate "C" := replace(prefix collate "C", '-', '');
  patterns constant text[] := rdq._queue_patterns('viewer');
  lowest uuid;
  highest uuid;
  ids uuid[];
begin
  -- Eight digits leave the ids of one minute, which limits how many tasks of other queues are passed over.
  if (digits ~ '^[0-9a-fA-F]{8,32}$') is not true then
    raise sqlstate 'RD002' using
      message = format('prefix is not the beginning of an id: %s', coalesce(left(prefix, 60), 'null')),
      hint = 'Give at least the first 8 hexadecimal digits.';
  end if;
  lowest := rpad(digits, 32, '0')::uuid;
  highest := rpad(digits, 32, 'f')::uuid;
  if kind collate "C" = 'task' then
    ids := array(
      select t.id
      from rdq.task t
      where t.id between lowest and highest and rdq._permitted(t.queue, patterns)
      order by t.id
      limit 2
    );
  elsif kind collate "C" = 'redrive' then
    ids := array(
      select r.redrive_id
      from rdq.redrive_run r
      where r.redrive_id between lowest and highest and rdq._may_see_redrive(r.queues, r.filter, patterns)
      order by r.redrive_id
      limit 2
    );
  else
    raise sqlstate 'RD002' using
      message = format('kind is unknown: %s', coalesce(left(kind, 60), 'null')),
      hint = 'Give task or redrive.';
  end if;
  return rdq._only_match(kind || ' id', left(prefix, 60), ids::text[])::uuid;
end
$$;

comment on function rdq.full_id(text, text) is
'Returns the only id that begins with `prefix`: that of a task, or of a bulk redrive if `kind` is `redrive`. Give at
least 8 digits. The first 12 digits of an id are a time, so tasks that were submitted together differ only after these.

Errors: RD002 (also if several ids begin that way), RD003.';

create or replace function rdq._is_shortened(fingerprint text) returns boolean
language sql immutable
return fingerprint collate "C" ~ '^[0-9a-f]{4,15}$';

comment on function rdq._is_shortened(text) is 'Tells whether a text is the beginning of a fingerprint; null for null.';

create or replace function rdq._full_fingerprint(filter jsonb, patterns text[]) returns text
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set enable_incremental_sort = off
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  prefix constant text := filter ->> 'fingerprint';
  queues constant text[] := coalesce(rdq._queues_within(filter, patterns), array(select q.queue from rdq.queue q));
begin
  -- Reads two entries of dead_by_cause for each queue: the first and the last that could have this prefix.
  return rdq._only_match('fingerprint', prefix, array(
    select distinct e.fingerprint
    from unnest(queues) q (queue)
    cross join lateral (
      (
        select d.queue, d.fingerprint
        from rdq.dead d
        where (d.queue, d.fingerprint) >= (q.queue, prefix)
        order by d.queue, d.fingerprint
        limit 1
      )
      union all (
        select d.queue, d.fingerprint
        from rdq.dead d
        where (d.queue, d.fingerprint) <= (q.queue, rpad(prefix, 16, 'f'))
        order by d.queue desc, d.fingerprint desc
        limit 1
      )
    ) e
    where e.queue = q.queue and starts_with(e.fingerprint, prefix)
    order by e.fingerprint
  ));
end
$$;

comment on function rdq._full_fingerprint(jsonb, text[]) is
'Completes the shortened fingerprint of a filter, from the dead letters of the queues in which the filter can match.';

create or replace function rdq._only_match(what text, prefix text, matches text[]) returns text
language plpgsql immutable
as $$
begin
  if cardinality(matches) = 0 then
    raise sqlstate 'RD003' using
      message = format('no %s begins with %s', what, prefix),
      hint = 'Check the digits. Only queues that you may see are searched.';
  elsif cardinality(matches) > 1 then
    raise sqlstate 'RD002' using
      message = format('more than one %s begins with %s', what, prefix),
      hint = format('Give more digits. Two of them are %s and %s.', matches[1], matches[2]);
  end if;
  return matches[1];
end
$$;

comment on function rdq._only_match(text, text, text[]) is
'Returns the one match of a prefix. Refuses none (RD003) and several (RD002).';
