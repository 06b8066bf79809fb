-- Trends: how many tasks died in each hour, whatever has become of them since.
--
-- _bury() appends a row to rdq.death_count for each cause among its deaths, in their transaction. So workers share no
-- row, and a death counts exactly when it commits. rdq.tick compacts ("folds") these rows: it replaces those of one
-- hour and cause by their sum, with folded = true, and skips locked rows. Readers add up all rows, folded or not, so
-- folding changes only what an answer costs: a row for each hour and cause, however many tasks died.

create or replace function rdq.dead_letter_trends(
  filter jsonb default '{}',
  bucket interval default '1 hour',
  group_by text default 'fingerprint',
  max_rows integer default 100
) returns table (
  name text,
  handler text,
  error_type text,
  count bigint,
  first_dead_at timestamptz,
  last_dead_at timestamptz,
  growing boolean,
  first_bucket_at timestamptz,
  counts bigint[],
  cut boolean
)
language sql stable security definer
set search_path = pg_catalog, pg_temp
set timezone = 'UTC'
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
  select
    rdq._check_count('max_rows', max_rows), rdq._check_choice('group_by', group_by, '{fingerprint,queue,code_version}');

  with span as materialized (
    select f.checked, s.*
    from rdq._trend_filter(filter) f (checked)
    cross join lateral rdq._trend_buckets(rdq._bound(f.checked, 'since'), rdq._bound(f.checked, 'until'), bucket) s
  ),
  point as (
    select
      case group_by collate "C" when 'queue' then c.queue when 'code_version' then c.code_version else c.fingerprint end as name,
      date_bin(bucket, c.last_at, s.since_at) as at, sum(c.deaths)::bigint as deaths,
      min(c.first_at) as first_at, max(c.last_at) as last_at,
      array_agg(array[c.queue, c.fingerprint]) filter (where rdq._is_growing(c.last_at) and c.reason <> 'CANCELLED')
        as recent,
      min(c.handler) filter (where group_by collate "C" = 'fingerprint') as handler,
      min(c.error_type) filter (where group_by collate "C" = 'fingerprint') as error_type
    from span s
    cross join lateral rdq._death_counts(s.checked, s.since_at, s.since_at + s.buckets * bucket) c
    group by 1, 2
  ),
  line as (
    select
      p.name, min(p.handler) as handler, min(p.error_type) as error_type, sum(p.deaths)::bigint as total,
      min(p.first_at) as first_at, max(p.last_at) as last_at,
      -- One recent cause that still has a new letter is enough, so the others are not looked up.
      bool_or(exists (
        select from generate_subscripts(p.recent, 1) r (place)
        where rdq._is_growing(rdq._last_still_dead(p.recent[r.place][1], p.recent[r.place][2]))
      )) as growing,
      array_agg(p.at) as times, array_agg(p.deaths) as deaths, count(*) over () > max_rows as cut
    from point p
    group by p.name
    order by 7 desc, 4 desc, 1
    limit max_rows
  )
  select
    l.name, l.handler, l.error_type, l.total, l.first_at, l.last_at, l.growing, s.since_at,
    array(
      select coalesce(l.deaths[array_position(l.times, s.since_at + b.place * bucket)], 0)
      from generate_series(0, s.buckets - 1) b (place)
    ),
    l.cut
  from line l
  cross join span s
  order by l.growing desc, l.total desc, l.name;
$$;

comment on function rdq.dead_letter_trends(jsonb, interval, text, integer) is
'Counts deaths over time, with a row for each cause, queue or code version. Deaths count for 90 days, even if their dead
letters are redriven or purged; a task that died twice counts twice. Growing rows come first, then the largest. A
cancel is no failure, so it counts only if `dead_reason` is `CANCELLED`.

- `filter`: that of `rdq.dlq_list`, with the keys `queue`, `handler`, `error_type`, `error_class`, `dead_reason`,
  `fingerprint`, `fingerprints`, `cause`, `since` and `until`. The times are widened to whole buckets, of which there
  may be 1,000, and their defaults are those of `rdq.dlq_timeline`.
- `bucket`: 1, 2, 3, 4, 6, 8 or 12 hours, or 1 day
- `group_by`: `fingerprint`, `queue` or `code_version`. Its value is the `name` of a row.

`counts` has a number for each bucket from `first_bucket_at` on, and `count` is their sum. What had no deaths has no row.
`handler` and `error_type` are null unless the row is a cause. `growing` is true if one died in the last five minutes
and not all of these were redriven or purged, and `cut` if there are more rows than `max_rows`.

Errors: RD001, RD002, RD003, RD007.';

-- Reads the filter of a trend. Refuses (RD002) a key that the rows of rdq.death_count cannot be tested for.
create or replace function rdq._trend_filter(filter jsonb) returns jsonb
language plpgsql stable
as $$
declare
  counted constant text[] :=
    '{queue,handler,error_type,error_class,dead_reason,fingerprint,fingerprints,cause,since,until}';
  checked constant jsonb := rdq._visible_filter(filter);
begin
  if checked - counted <> '{}' then
    raise sqlstate 'RD002' using
      message = 'deaths are not counted by ' || (select min(k.key) from jsonb_object_keys(checked - counted) k (key)),
      hint = 'Leave it out, or call rdq.dlq_timeline, which counts the letters that are still dead.';
  end if;
  return rdq._redrivable(checked);
end
$$;

-- Returns when the first bucket of a time range starts, and the number of buckets. Refuses (RD002) a bucket shorter
-- than an hour, and more than 1,000 buckets.
create or replace function rdq._trend_buckets(
  since timestamptz,
  until timestamptz,
  bucket interval,
  out since_at timestamptz,
  out buckets integer
)
language plpgsql stable
as $$
begin
  if bucket < interval '1 hour' then
    raise sqlstate 'RD002' using
      message = format('bucket is %s, but deaths are counted by the hour', bucket),
      hint = 'Give at least 1 hour. For shorter buckets, call rdq.dlq_timeline.';
  end if;
  perform rdq._check_bucket(bucket);
  since := greatest(coalesce(since, rdq._default_since(bucket)), rdq._deaths_kept_since());
  until := least(until, clock_timestamp());
  if since >= until then
    buckets := 0;
    return;
  end if;
  since_at := date_bin(bucket, since, 'epoch');
  buckets := ceil(extract(epoch from until - since_at) / extract(epoch from bucket));
  if buckets > 1000 then
    raise sqlstate 'RD002' using
      message = format('the time range has %s buckets, and at most 1000 are returned', buckets),
      hint = 'Give a longer bucket, or a later time as since.';
  end if;
end
$$;

-- Returns when the newest dead letter of a cause died in a queue, or null. Cancels do not count.
create or replace function rdq._last_still_dead(queue text, fingerprint text) returns timestamptz
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- Look only at the fingerprint's newest 100 dead letters. If all are cancelled or in other queues, return the time of
  -- the hundredth, as an upper bound.
  return (
    select d.dead_at
    from (
      select d.queue, d.reason, d.dead_at, row_number() over (rows current row) as place
      from rdq._newest_of_cause(fingerprint, 'infinity', 100) d
    ) d
    where d.queue = _last_still_dead.queue and d.reason <> 'CANCELLED' or d.place = 100
    limit 1
  );
end
$$;

-- Returns the rows of rdq.death_count in a time range that match a filter, in the queues that the caller may see.
create or replace function rdq._death_counts(filter jsonb, since_at timestamptz, before_at timestamptz)
returns setof rdq.death_count
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set enable_incremental_sort = off
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  queues constant text[] :=
    coalesce(rdq._queues_within(filter, rdq._queue_patterns('viewer')), array(select q.queue from rdq.queue q));
  cause constant text := rdq._only_fingerprint(filter);
begin
  return query
  select c.*
  from unnest(queues) q (queue)
  cross join lateral (
    select c.* from rdq._counts_of_cause(q.queue, cause, since_at) c where cause is not null
    union all (
      select c.*
      from rdq.death_count c
      where cause is null and c.queue = q.queue and c.folded and c.last_at >= since_at and c.last_at < before_at
      order by c.last_at
    )
    union all
    select c.* from rdq.death_count c where cause is null and c.queue = q.queue and not c.folded and c.last_at >= since_at
    offset 0
  ) c
  where c.last_at < before_at
    and rdq._cause_matches(filter, c.queue, c.handler, c.error_type, c.error_class, c.reason, c.fingerprint);
end
$$;

-- Compacts rdq.death_count: merges up to max_rows unfolded rows into one row for each hour and cause. Also deletes up
-- to max_rows folded rows that are older than the trends go back.
create or replace function rdq._fold_deaths(max_rows integer, queues text[]) returns void
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  if exists (
    select from unnest(queues) q (queue)
    cross join lateral (select from rdq.death_count c where c.queue = q.queue and not c.folded limit 1) f
  ) then
    -- If another tick has locked the folded row of an hour, this one writes a second. The next fold of that hour merges
    -- them.
    with fresh as (
      delete from rdq.death_count c
      where c.ctid = any (array(
        select f.place
        from unnest(queues) q (queue)
        cross join lateral (
          select c.ctid as place from rdq.death_count c where c.queue = q.queue and not c.folded for update skip locked
        ) f
        limit max_rows
      ))
      returning c.*
    ),
    earlier as (
      delete from rdq.death_count c
      where c.ctid = any (array(
        select e.place
        from (select distinct f.queue, f.fingerprint, date_bin('1 hour', f.last_at, 'epoch') as at from fresh f) h
        cross join lateral (
          select c.ctid as place
          from rdq.death_count c
          -- "(select true)" hides the value from the planner, so that it uses the primary key and not the partial index
          -- death_count_by_time, in which it would read all causes of the hour.
          where c.queue = h.queue and c.folded = (select true) and c.fingerprint = h.fingerprint
            and c.last_at >= h.at and c.last_at < h.at + interval '1 hour'
          for update skip locked
        ) e
      ))
      returning c.*
    )
    insert into rdq.death_count (
      first_at, last_at, deaths, folded, queue, fingerprint, handler, reason, error_class, error_type, code_version
    )
    select
      min(c.first_at), max(c.last_at), sum(c.deaths), true,
      c.queue, c.fingerprint, c.handler, c.reason, c.error_class, c.error_type, c.code_version
    from (select f.* from fresh f union all select e.* from earlier e) c
    group by date_bin('1 hour', c.last_at, 'epoch'), 5, 6, 7, 8, 9, 10, 11;
  end if;

  delete from rdq.death_count c
  where c.ctid = any (array(
    select o.place
    from unnest(queues) q (queue)
    cross join lateral (
      select c.ctid as place
      from rdq.death_count c
      where c.queue = q.queue and c.folded and c.last_at < rdq._deaths_kept_since()
      order by c.last_at
      for update skip locked
    ) o
    limit max_rows
  ));
end
$$;
