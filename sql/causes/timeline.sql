-- Timeline: when the dead letters that are still there died. trend.sql counts all deaths, by the hour.

create or replace function rdq.dlq_timeline(filter jsonb default '{}', bucket interval default '1 hour', max_rows integer default 1000)
returns table (
  bucket_at timestamptz,
  fingerprint text,
  handler text,
  error_type text,
  code_version text,
  count bigint,
  cut boolean
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set enable_incremental_sort = off
set jit = off
set plan_cache_mode = force_custom_plan
-- Uses an index in the order of the deaths, so that only the given time range is read.
as $$
declare
  midnight constant timestamptz := '2000-01-01 00:00:00+00';
  patterns constant text[] := rdq._queue_patterns('viewer');
begin
  filter := rdq._visible_filter(filter);
  perform rdq._check_count('max_rows', max_rows);
  perform rdq._check_bucket(bucket);
  filter := jsonb_build_object('since', date_bin(bucket, rdq._default_since(bucket), midnight)) || filter;
  return query
  select
    date_bin(bucket, d.dead_at, midnight), d.fingerprint, d.handler, d.error_type, d.code_version, count(*),
    count(*) over () > max_rows
  from (select d.* from rdq._dead_matching(filter, patterns) d order by d.dead_at, d.task_id) d
  group by 1, 2, 3, 4, 5
  order by 1 desc, 6 desc, 2, 3, 4, 5
  limit max_rows;
end
$$;

comment on function rdq.dlq_timeline(jsonb, interval, integer) is
'Counts the matching dead letters by time, cause and code version: a deploy that broke something shows as a new
`code_version`. The newest bucket comes first, and within it the largest count. The filter is that of
`rdq.dlq_list`.

- `bucket`: 1, 2, 5, 10, 15, 20 or 30 minutes, 1, 2, 3, 4, 6, 8 or 12 hours, or 1 day. Buckets are counted from
  midnight UTC, and `bucket_at` is the start of one.
- `since` in the filter: by default the last 24 hours, or the last 7 days if a bucket is longer than an hour

`cut` is true in every row if there are more than `max_rows`: the oldest bucket may then be incomplete, and earlier ones
are missing. Every dead letter of the time range is read; for whole hours, `rdq.dead_letter_trends` is much faster.

Errors: RD001, RD002, RD003, RD007.';

-- Returns when a timeline or a trend starts if the caller does not say.
create or replace function rdq._default_since(bucket interval) returns timestamptz
language sql volatile
return clock_timestamp() - case when bucket > interval '1 hour' then interval '7 days' else interval '1 day' end;

-- Refuses (RD002) a bucket that does not divide a day evenly.
create or replace function rdq._check_bucket(bucket interval) returns void
language plpgsql immutable
as $$
declare
  known constant interval[] :=
    '{1 min,2 min,5 min,10 min,15 min,20 min,30 min,1 hour,2 hours,3 hours,4 hours,6 hours,8 hours,12 hours,1 day}';
begin
  if bucket is null or bucket <> all (known) then
    raise sqlstate 'RD002' using
      message = format('bucket is %s', coalesce(left(bucket::text, 60), 'null')),
      hint = 'Give 1, 2, 5, 10, 15, 20 or 30 minutes, 1, 2, 3, 4, 6, 8 or 12 hours, or 1 day.';
  end if;
end
$$;
