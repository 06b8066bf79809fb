-- Causes: counts dead letters by their fingerprint, which those with the same cause share, and by other keys. A group
-- is the matching dead letters of one fingerprint. The parameter "patterns" has LIKE patterns for the queues that the
-- caller may see; null means all.
--
-- Counts are exact, and come from an index-only scan where they can (_counts_in_index()). For each group that is shown,
-- the index dead_by_fingerprint then gives the first and the last dead letter. For a million dead letters with 500
-- fingerprints, this reads 2,200 pages. Reading the table takes 25,000, and more than twice the time.

create or replace function rdq.dlq_groups(filter jsonb default '{}', max_rows integer default 100, after text default null)
returns table (
  fingerprint text,
  handler text,
  error_type text,
  count bigint,
  first_dead_at timestamptz,
  last_dead_at timestamptz,
  queues text[],
  dead_reasons text[],
  error_classes text[],
  code_versions text[],
  sample_task_id uuid,
  sample_message text,
  share double precision,
  growing boolean,
  page text,
  messages jsonb,
  other_messages bigint,
  lanes jsonb,
  other_lanes bigint,
  sampled bigint
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  patterns constant text[] collate "C" := rdq._queue_patterns('viewer');
  visible constant jsonb := rdq._as_ids_if_few(rdq._visible_filter(filter), patterns);
  listed bigint;
begin
  return query
  with cause as materialized (
    select g.* from rdq._count_groups(visible, patterns, max_rows, after collate "C") n, rdq._dead_letter_groups(visible, patterns, n) g
  )
  select c.*, s.messages, s.other_messages, s.lanes, s.other_lanes, s.sampled
  from cause c
  join rdq._contents(visible, patterns, (select jsonb_agg(a) from cause a)) s on s.fingerprint = c.fingerprint
  order by c.count desc, c.fingerprint collate "C";
  get diagnostics listed = row_count;
  perform rdq._say_if_cut(listed, max_rows);
end
$$;

comment on function rdq.dlq_groups(jsonb, integer, text) is
'Groups the matching dead letters by their cause (`fingerprint`). The largest group comes first. The filter is that of
`rdq.dlq_list`.

`share` is the group''s part of all matching dead letters, from 0 to 1. `growing` is true if one of the group died
in the last five minutes, and not by a cancel. The sample is the one that died last.

- `messages`: the five most frequent, each with `message`, `count` and one `example`. If there are more, words that
  vary are shown as `<*>`. `other_messages` counts the dead letters with any other.
- `lanes`: the five most frequent, each with `lane` and `count`. `other_lanes` counts the dead letters in any other.
- `sampled`: how many dead letters those four columns count. One call reads about 10,000, or 3,000 for more than
  twenty groups or redacted errors. So of a large group it reads only the oldest and the newest, and `sampled` is less
  than `count`.

For the next page, give the value of `page` in the last row as `after`. A group whose count changes in between may move
to another page; the same `until` in each call keeps new deaths from moving it.

Errors: RD001, RD002, RD003, RD007.';

create or replace function rdq.dlq_totals(filter jsonb, group_by text, max_rows integer default 100)
returns table (
  name text,
  count bigint,
  share double precision,
  causes bigint,
  error_types text[],
  handlers text[],
  code_versions text[],
  queues text[]
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
-- With less memory, the planner sorts a million rows on disk instead of hashing their lanes.
set work_mem = '32MB'
as $$
declare
  visible constant jsonb := rdq._without_idle_bounds(rdq._visible_filter(filter));
  patterns constant text[] collate "C" := rdq._queue_patterns('viewer');
  key constant text collate "C" := group_by;
  in_index constant boolean := key <> 'runner' and rdq._counts_in_index(visible);
  listed bigint;
begin
  perform rdq._check_count('max_rows', max_rows);
  perform rdq._check_choice('group_by', group_by, '{error_type,handler,code_version,lane,runner}');
  return query
  with counted as materialized (
    select
      case key when 'lane' then d.lane_id end as lane_id, d.queue, d.fingerprint, d.code_version, d.handler, d.error_type,
      count(*) as size,
      case key when 'runner' then (
        select a.runner from rdq._fatal_attempt(d.task_id, d.reason, d.dead_at) a
      ) end as runner
    from rdq._dead_matching(visible, patterns) d
    where not in_index or key = 'lane' and d.lane_id is not null
    group by 1, 2, 3, 4, 5, 6, 8
  ),
  -- If in_index, the counts come from the index dead_by_cause. When grouping by lane, "counted" already has the letters
  -- with a lane, from dead_by_lane_cause; subtracting those leaves the letters without one.
  rest as (
    select null::uuid, c.queue, c.fingerprint, c.code_version, c.handler, c.error_type, sum(c.size)::bigint, null
    from (
      select c.queue, c.fingerprint, c.code_version, c.handler, c.error_type, c.size from rdq._causes_counted(visible, patterns) c
      union all
      select c.queue, c.fingerprint, c.code_version, c.handler, c.error_type, -c.size from counted c
    ) c
    where in_index
    group by 2, 3, 4, 5, 6
    having sum(c.size) > 0
  ),
  cause as materialized (
    select c.*, case key
      when 'lane' then c.lane_id::text when 'handler' then c.handler when 'error_type' then c.error_type
      when 'runner' then c.runner else c.code_version
    end collate "C" as value
    from (select * from counted union all select * from rest) c
  ),
  biggest as materialized (
    select c.value, sum(c.size)::bigint as size from cause c group by 1 order by 2 desc, 1 limit max_rows
  )
  select
    case when key = 'lane' then rdq._lane_name(b.value::uuid) else b.value end collate "C", b.size,
    (b.size / (select sum(a.size) from cause a))::double precision, count(distinct c.fingerprint),
    array_remove(array_agg(distinct c.error_type), null), array_agg(distinct c.handler),
    array_remove(array_agg(distinct c.code_version), null), array_agg(distinct c.queue)
  from biggest b
  -- Like "is not distinct from", since array[null] = array[null] is true, but this form allows a hash join.
  join cause c on array[c.value] = array[b.value]
  group by b.value, b.size
  order by 2 desc, 1, 8;
  get diagnostics listed = row_count;
  perform rdq._say_if_cut(listed, max_rows);
end
$$;

comment on function rdq.dlq_totals(jsonb, text, integer) is
'Counts the matching dead letters by one field, with the largest count first: `error_type`, `handler`, `code_version`,
`lane` or `runner`. An outage that hits ten handlers is ten groups in `rdq.dlq_groups`, and one error type here. The
filter is that of `rdq.dlq_list`.

`name` is the error type, handler, code version, lane or runner; it is null for dead letters that have none. Lanes of the same
name in two queues are two rows. `causes` counts the fingerprints, and `share` is the part of all matching dead letters,
from 0 to 1. The runner is that of the last failure. It is looked up for each dead letter, so narrow the filter if there are
millions.

Errors: RD001, RD002, RD003, RD007.';

-- Returns the rows of dlq_groups(), from what _count_groups() has counted for the same filter and patterns.
create or replace function rdq._dead_letter_groups(filter jsonb, patterns text[], counts jsonb)
returns table (
  fingerprint text,
  handler text,
  error_type text,
  count bigint,
  first_dead_at timestamptz,
  last_dead_at timestamptz,
  queues text[],
  dead_reasons text[],
  error_classes text[],
  code_versions text[],
  sample_task_id uuid,
  sample_message text,
  share double precision,
  growing boolean,
  page text
)
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  whole_in constant jsonb := rdq._whole_in();
begin
  return query
  select
    g.fingerprint, e.handler, e.error_type, g.size, e.first_at, e.last_at, g.queues, g.reasons, g.classes, g.versions,
    e.task_id, rdq._shown_message(e.message, (select d.queue from rdq.dead d where d.task_id = e.task_id), whole_in),
    g.share::double precision,
    rdq._is_growing(e.last_at) and ('CANCELLED' <> all (g.reasons) or exists (
      select
      from rdq._newest_of_cause(g.fingerprint, e.last_at, 1000) d
      where d.reason <> 'CANCELLED' and rdq._is_growing(d.dead_at) and rdq._matches(d, filter, patterns)
    )),
    g.size || ' ' || g.fingerprint
  from (
    select
      c.fingerprint, sum(c.size)::bigint as size, sum(c.size) / sum(sum(c.size)) over () as share,
      array_agg(distinct c.queue) as queues, array_agg(distinct c.reason) as reasons,
      array_agg(distinct c.error_class) filter (where c.error_class is not null) as classes,
      array_agg(distinct c.code_version) filter (where c.code_version is not null) as versions,
      min(c.first_at) as first_at, max(c.last_at) as last_at
    from jsonb_to_recordset(counts) c (
      fingerprint text collate "C", queue text collate "C", reason text collate "C", error_class text collate "C",
      code_version text collate "C", size bigint, first_at timestamptz, last_at timestamptz
    )
    group by c.fingerprint
  ) g
  cross join lateral rdq._group_ends(g.fingerprint, g.queues, g.reasons, g.size, filter, patterns, g.first_at, g.last_at) e
  where g.fingerprint is not null
  order by g.size desc, g.fingerprint;
end
$$;

-- Counts all matching dead letters in one pass, by fingerprint, queue, reason, error_class and code_version. The
-- fingerprint is null for the groups that are not on this page.
create or replace function rdq._count_groups(filter jsonb, patterns text[], max_rows integer, after text) returns setof jsonb
language plpgsql stable rows 1
-- Declared as a set, although it returns one row: only "return query" may use parallel workers in every version of
-- PostgreSQL.
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
set work_mem = '32MB'
as $$
declare
  in_index boolean;
begin
  perform rdq._check_count('max_rows', max_rows);
  if after !~ '^[0-9]{1,18} [0-9a-f]{16}$' then
    raise sqlstate 'RD002' using
      message = format('after is not valid: %s', left(after, 80)),
      hint = 'Give the value of the column "page" in the last row of the previous page.';
  end if;
  filter := rdq._without_idle_bounds(filter);
  in_index := rdq._counts_in_index(filter);
  return query
  with cause (queue, fingerprint, reason, error_class, code_version, size, first_at, last_at) as materialized (
    select d.queue, d.fingerprint, d.reason, d.error_class, d.code_version, count(*), min(d.dead_at), max(d.dead_at)
    from rdq._dead_matching(filter, patterns) d
    where not in_index
    group by 1, 2, 3, 4, 5
    union all
    select c.queue, c.fingerprint, c.reason, c.error_class, c.code_version, c.size, null, null
    from rdq._causes_counted(filter, patterns) c
    where in_index
  ),
  biggest as materialized (
    select c.fingerprint
    from cause c
    group by c.fingerprint
    having after is null or (-sum(c.size), c.fingerprint) > (-split_part(after, ' ', 1)::bigint, split_part(after, ' ', 2))
    order by sum(c.size) desc, c.fingerprint
    limit max_rows
  )
  select coalesce(jsonb_agg(c), '[]')
  from (
    select
      case when c.fingerprint in (select b.fingerprint from biggest b) then c.fingerprint end as fingerprint,
      c.queue, c.reason, c.error_class, c.code_version, sum(c.size) as size, min(c.first_at) as first_at, max(c.last_at) as last_at
    from cause c
    group by 1, 2, 3, 4, 5
  ) c;
end
$$;

-- Tells whether a cause counts as growing: its last death was within the last five minutes.
create or replace function rdq._is_growing(last_dead_at timestamptz) returns boolean
language sql volatile
return last_dead_at > clock_timestamp() - interval '5 minutes';

-- Returns the times of the first and the last death in a group of matching dead letters, and the id, handler and whole
-- error of the last. first_at and last_at are looked up unless they are given. size counts the letters of the group.
create or replace function rdq._group_ends(
  fingerprint text, queues text[], reasons text[], size bigint, filter jsonb, patterns text[],
  inout first_at timestamptz, inout last_at timestamptz, out task_id uuid, out handler text, out error_type text, out message text
)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  -- Filter keys that match either all letters of a fingerprint or none. is_part says that the group may be only some of
  -- them.
  whole constant text[] := '{cause,fingerprint,fingerprints,handler,error_type}';
  is_part constant boolean := patterns is not null or filter - whole ?| rdq._keys_by_lookup('cause_index');
  has_conditions constant boolean := filter - whole - '{queue,dead_reason,except_reason}'::text[] <> '{}';
begin
  -- A small group may be scattered among many other letters of its fingerprint. So read all of it through
  -- dead_by_cause, which the "order by" forces. For a large group, a walk from either end of dead_by_fingerprint soon
  -- finds a match.
  if last_at is null and size <= 1000 and is_part then
    select min(d.dead_at), max(d.dead_at) into first_at, last_at
    from unnest(queues) q (queue)
    cross join unnest(reasons) r (reason)
    cross join lateral (
      select d.dead_at
      from rdq.dead d
      where (d.queue, d.fingerprint, d.reason) = (q.queue, _group_ends.fingerprint, r.reason)
        and case when has_conditions then rdq._matches(d, filter, null) else true end
      order by d.error_class, d.code_version, d.handler, d.error_type
      offset 0
    ) d;
  elsif last_at is null then
    select d.dead_at into first_at
    from rdq.dead d
    where d.fingerprint = any (array[_group_ends.fingerprint]) and rdq._matches(d, filter, patterns)
    order by d.fingerprint, d.dead_at, d.task_id
    limit 1;
  end if;
  select d.dead_at, d.task_id, d.handler, d.error_type, d.message into last_at, task_id, handler, error_type, message
  from rdq._newest_of_cause(fingerprint, coalesce(last_at, 'infinity'), null) d
  where rdq._matches(d, filter, patterns)
  limit 1;
end
$$;
