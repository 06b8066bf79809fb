-- In common: which fields of payloads and headers are typical of failed tasks, compared with recent successes.
--
--   document      a task's headers and redacted payload, as one jsonb value (_document() in letters/where.sql)
--   here, usual   the documents of the failed tasks, and of the successes. n and m count matches among them
--   shape         a field's type, such as (string), or its absence, as opposed to its value
--   finding       a value or shape that is much more frequent among the failed tasks
--
-- Each finding can be used as a condition of the filter "where", and like that filter it sees no redacted value.
-- Candidates are taken from the beginning of each payload, and then counted in the whole of it, so that a field is
-- never called absent or rare only because it was not read.

create or replace function rdq.in_common(task_ids uuid[]) returns table (field text, value text, share numeric, usual_share numeric)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  patterns constant text[] := rdq._queue_patterns('inspector');
  given uuid[];
  successes uuid[];
begin
  perform rdq._check_ids(task_ids);
  with sample as materialized (
    select g.id, t.queue, t.handler
    from (select distinct uuid_hash_extended(g.id, 0), g.id from unnest(task_ids) g (id) order by 1) g
    cross join lateral (select t.queue, t.handler from rdq.task t where t.id = g.id limit 1) t
    where rdq._permitted(t.queue, patterns)
    limit 1000
  )
  -- Pick recent successes to compare with, so that each handler has the same share of them as of the failed tasks.
  -- Reads the index attempt_by_success backwards.
  select array(select s.id from sample s), array(
    select a.task_id
    from (select s.queue, s.handler, 1000 * count(*) / sum(count(*)) over () as part from sample s group by 1, 2 order by 3 desc limit 10) h
    cross join lateral (
      select a.task_id
      from (select a.task_id from rdq.attempt a where a.queue = h.queue and a.outcome = 'SUCCEEDED' order by a.finished_at desc limit 10000) a
      where (select t.handler from rdq.task t where t.id = a.task_id) = h.handler
      limit h.part
    ) a
    order by uuid_hash_extended(a.task_id, 0)
  )
  into given, successes;
  return query select c.* from rdq._standing_out(rdq._documents(given), rdq._documents(successes)) c;
end
$$;

comment on function rdq.in_common(uuid[]) is
'Finds what the payloads and headers of up to a million tasks share: what is frequent among them (`share`), and rare among the
latest successes of their handlers (`usual_share`). It returns the twenty clearest findings, and no row if nothing stands out.

`field` is a path such as `$.customer.email`, `$.items[*].sku` or `headers.tenant`. `value` is JSON, `(absent)`, or a type such
as `(string)`. The field `$` is absent if the payload is not JSON, or is hidden as a whole. Redacted values are never shown,
not even to admins, and tasks of queues that you may not inspect are ignored.

Without successes, `usual_share` is null. It then names values that most tasks have, which may be harmless, and fields that a
tenth or more lack or have with another type.

Each side is a sample of at most 1,000 tasks and about 2 MiB, and the successes are among the queue''s last 10,000. It looks for
findings in the first 500 values of a task, six levels deep, and compares those of up to 60 characters. The shares count whole payloads.

Errors: RD002.';

create or replace function rdq.dlq_in_common(filter jsonb) returns table (field text, value text, share numeric, usual_share numeric)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  visible constant jsonb := rdq._visible_filter(filter);
  patterns constant text[] := rdq._queue_patterns('inspector');
begin
  perform rdq._require('inspector', visible ->> 'queue') where visible ? 'queue';
  return query
  select c.*
  from rdq.in_common(array(
    with oldest (task_id) as (select rdq._oldest_dead(rdq._redrivable(visible), patterns, 2500))
    select o.task_id from oldest o
    union all
    select d.task_id from rdq._newest_dead(rdq._redrivable(visible), patterns, 2500) d where (select count(*) from oldest) = 2500
    union all
    select r.task_id from rdq._retry_sample(visible) r where not visible ?| rdq._keys_of_letters()
  )) c;
end
$$;

comment on function rdq.dlq_in_common(jsonb) is
'Does what `rdq.in_common` does, for a filter of `rdq.causes`. It draws from the 2,500 oldest and the 2,500 newest dead letters
that match, and from the sample of retrying tasks. Errors: RD001, RD002, RD003, RD007.';

-- Returns the documents of the first of these tasks, until they add up to 2 MiB, but at least twenty.
create or replace function rdq._documents(task_ids uuid[]) returns jsonb[]
language plpgsql stable
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  documents jsonb[] := '{}';
  bytes bigint := 0;
  task record;
  settings rdq.queue;
begin
  for place in 1 .. cardinality(task_ids) loop
    select t.queue, t.payload, t.headers into task from rdq.task t where t.id = task_ids[place];
    -- Read the queue's settings only when the queue changes; most samples have a single one.
    if found and task.queue is distinct from settings.queue then
      settings := rdq._queue(task.queue);
    end if;
    -- Drop the header rdq_settings. Every task that rdq.guard stores has it, so it would stand out and explain nothing.
    documents[place] := rdq._as_document(task.payload, task.headers, settings.redact) #- '{headers,rdq_settings}';
    bytes := bytes + pg_column_size(documents[place]);
    exit when bytes > 2097152 and place >= 20;
  end loop;
  return documents;
end
$$;

-- Flattens a document into up to three rows for each field: that it exists (with a null value), its type, such as
-- '(string)', and its value. A redacted field gets only the first row.
create or replace function rdq._field_values(document jsonb) returns table (field text, parent text, type text, value text)
language sql immutable
as $$
  with recursive node (field, parent, content, depth) as (
    select r.key collate "C", null::text collate "C", r.value, 0 from jsonb_each(document) r
    union all
    select n.field || c.step, n.field, c.content, n.depth + 1
    from node n
    cross join lateral (
      select case when m.key collate "C" ~ '^[A-Za-z0-9_-]+$' then '.' || m.key else '."' || m.key || '"' end, m.value
      from jsonb_each(case jsonb_typeof(n.content) when 'object' then n.content end) m
      where length(m.key) <= 60 and m.key collate "C" !~ E'["\\\\[:cntrl:]]'
      union all
      (select '[*]', e.value from jsonb_array_elements(case jsonb_typeof(n.content) when 'array' then n.content end) e limit 20)
    ) c (step, content)
    where n.depth < 6 and jsonb_typeof(n.content) in ('object', 'array')
  )
  select distinct n.field, n.parent, f.type, f.value
  from (select n.*, jsonb_typeof(nullif(n.content, rdq._redaction_mark()::jsonb)) as type from node n limit 500) n
  cross join lateral (
    select null, null
    union all
    select n.type, '(' || n.type || ')' where n.type <> 'null'
    union all
    select n.type, n.content::text where case when n.type not in ('object', 'array') then length(n.content::text) <= 60 end
  ) f (type, value)
$$;

-- Returns the rows of in_common(), given the documents of the failed tasks (here) and of the successes (usual).
create or replace function rdq._standing_out(here jsonb[], usual jsonb[])
returns table (field text, value text, share numeric, usual_share numeric)
language sql stable
set jit = off
set enable_nestloop = off
set plan_cache_mode = force_generic_plan
as $$
  with counted as materialized (
    select f.field, f.parent, f.type, f.value, count(*) filter (where d.is_here) as n, count(*) filter (where not d.is_here) as m
    from (select true, unnest(here) union all select false, unnest(usual)) d (is_here, document)
    cross join lateral rdq._field_values(d.document) f
    group by 1, 2, 3, 4
    having count(*) >= 3
  ),
  -- The candidates: each value and type, and each field's absence. A field counts as absent from the tasks that have a
  -- JSON payload (its root, "$") without it. Leave out an absence that only repeats the absence of the field's parent.
  fact as (
    select c.field, c.type, c.value, c.n, c.m, c.value like '(%' or c.type = 'null' as is_shape, t.n as present
    from counted c
    join counted t on t.field = c.field and t.value is null
    where c.value is not null
    union all
    select c.field, null, '(absent)', coalesce(r.n, cardinality(here)) - c.n, coalesce(r.m, cardinality(usual)) - c.m, true, c.n
    from counted c
    left join counted r on r.field = left(c.parent, 1) and r.value is null
    left join counted p on p.field = c.parent and p.value = case when c.field like '%]' then '(array)' else '(object)' end
    where c.value is null and (c.parent is null or p.n > c.n)
  ),
  recounted as materialized (
    select
      f.field, f.type, f.value, f.is_shape, f.present,
      (select count(*) from unnest(here) d (document) where d.document @@ t.test) as n,
      (select count(*) from unnest(usual) d (document) where d.document @@ t.test) as m
    from (
      select f.* from fact f where rdq._stands_out(f.value, f.is_shape, f.present, f.n, cardinality(here), f.m, cardinality(usual)) offset 0
    ) f
    -- In a filter, amount=42 matches the number and the string "42". "meanings - 1" keeps only the number, because the
    -- finding may be exactly that the failed tasks have a number where the others have a string.
    cross join lateral (
      select rdq._field_test(c.path, c.shape, c.meanings - 1)::jsonpath from rdq._conditions(f.field || '=' || f.value) c offset 0
    ) t (test)
  ),
  finding as (
    select f.*, f.n::numeric / cardinality(here) as share, f.m::numeric / nullif(cardinality(usual), 0) as usual_share
    from recounted f
    where rdq._stands_out(f.value, f.is_shape, f.present, f.n, cardinality(here), f.m, cardinality(usual))
  )
  select f.field, f.value, round(f.share, 2), round(f.usual_share, 2)
  from finding f
  -- Leave out a finding about a type if a single value of that field accounts for 90 % of it.
  where not exists (select from finding v where (v.field, v.type) = (f.field, f.type) and f.is_shape and not v.is_shape and v.n >= 0.9 * f.n)
  order by f.share - coalesce(f.usual_share, 0) desc, f.field, f.value
  limit 20
$$;

-- A test of significance: tells whether hits / size exceeds other_hits / other_size by more than 3.2 standard
-- deviations, which chance does in about one of 1,500 samples.
create or replace function rdq._is_more_frequent(hits bigint, size integer, other_hits bigint, other_size integer) returns boolean
language sql immutable
-- Anscombe's arcsine transform gives a share among n items the variance 1 / (4n + 2), whatever the share is.
return asin(sqrt((hits + 0.375) / (size + 0.75))) - asin(sqrt((other_hits + 0.375) / (other_size + 0.75)))
  > 3.2 * sqrt(1.0 / (4 * size + 2) + 1.0 / (4 * other_size + 2));

-- Tells whether a value, type or absence is a finding: at least a tenth of the failed tasks have it (hits of size), and
-- that share is at least twice, and significantly above, the one among the successes. present counts the failed tasks
-- that have the field at all.
create or replace function rdq._stands_out(
  value text, is_shape boolean, present bigint, hits bigint, size integer, usual_hits bigint, usual_size integer
) returns boolean
language sql immutable
return hits >= 3 and hits >= 0.1 * size and 2 * usual_hits * size <= hits * usual_size and (
  rdq._is_more_frequent(hits, size, usual_hits, usual_size)
  -- With fewer than 30 successes, judge by the failed tasks alone: an absence if a quarter have the field, a type if
  -- most have another, and a value if significantly more than half have it.
  or usual_size < 30 and case
    when value = '(absent)' then present >= 0.25 * size
    when is_shape then hits < present / 2.0
    else rdq._is_more_frequent(hits, size, 500000, 1000000)
  end
);
