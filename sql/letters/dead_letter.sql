-- Dead letters: lists what could not be done, newest first.
--
-- A page is found in two steps. The first walks back from the cursor, in the index of the filter's redrive, fingerprint or
-- queue, or of time. If 10,000 rows do not fill the page, matches are rare or old, and the second step sorts them all.
--
-- One plain query keeps walking whenever the planner overestimates the matches. Among a million dead letters, it touched
-- 195,000 pages for a handler that a queue does not have, and the two steps 8,500. An index for each of handler, error type,
-- class and reason would add 22 % to the WAL of each death; dead_by_cause adds 6 %.

create or replace function rdq.dlq_list(filter jsonb default '{}', max_rows integer default 100, after text default null)
returns table (
  task_id uuid,
  queue text,
  handler text,
  dead_at timestamptz,
  dead_reason text,
  error_class text,
  error_type text,
  message text,
  fingerprint text,
  code_version text,
  attempts bigint,
  redrive_count integer,
  created_at timestamptz,
  page text,
  redrive_id uuid,
  lane text
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  visible constant jsonb := rdq._visible_filter(filter);
  last_row constant record := rdq._page_end(after);
  listed bigint;
begin
  perform rdq._check_count('max_rows', max_rows);
  return query
  -- The columns of the view rdq._dead_letter, which would look each letter up again.
  select
    d.task_id, d.queue, d.handler, d.dead_at, d.reason, d.error_class, d.error_type,
    rdq._shown_message(d.message, d.queue, (select rdq._whole_in())), d.fingerprint, d.code_version,
    (select count(*) from rdq.attempt a where a.task_id = d.task_id), d.life, t.created_at,
    rdq._page(d.dead_at, d.task_id), d.redrive_id, t.lane
  from rdq._newest_dead(visible, rdq._queue_patterns('viewer'), max_rows, last_row.at, last_row.task_id) with ordinality d
  cross join lateral (select t.created_at, t.lane from rdq.task t where t.id = d.task_id limit 1) t
  order by d.ordinality;
  get diagnostics listed = row_count;
  perform rdq._say_if_cut(listed, max_rows);
end
$$;

comment on function rdq.dlq_list(jsonb, integer, text) is
'Returns a page of the dead letters that match the filter, newest first. For the next page, give the value of `page` in
the last row as `after`. Each dead letter is returned once, even if new ones arrive in between.

`filter` is an object with any of these keys. An unknown key is refused. A null is no condition, but is refused as `task_ids`.

- `queue`, `handler`, `error_class`, `dead_reason` and `fingerprint` must be equal. Functions that only read also
  accept the first 4 or more digits of a fingerprint, if no other begins with them.
- `cause`, with `queue`: the dead letters that `rdq.causes` counts for it. It is looked up once, and stands for the fingerprints
  that it has then. To select the same ones in several calls, also give them as `fingerprints`; `rdq.find_cause` returns them.
- `fingerprints`: any of these, at most 20,000
- `error_type` is a glob
- `code_version`: the whole code version that the letter shows, which is that of its error. For a task that waits or
  runs, it is that of the last failure since its submit or redrive. An expired lease is a failure. A cancel is none, nor
  is a release or a snooze, unless the task dies of it. A letter that recovery tries and puts back keeps its version.
- `lane`: the whole name of a lane. Without `queue`, it matches the lanes of that name in all queues.
- `message`: a part of the last error''s message, within the first 200 characters, which are all that a dead letter keeps.
  It is literal text, in which upper and lower case differ. Where errors are redacted for you, it is a part of what you see.
  A text with `<id>` or `<value>` matches the redacted message for everybody.
- `where`, with `queue`: `FIELD=VALUE` as `rdq.in_common` writes them, such as `currency=NOR and customer.email=(absent)`. The `$.`
  may be left out. A value in quotes is a text, and `42` is the number or the text. Redacted fields never match. If no task has a field,
  `(absent)` warns, and is refused for a purge, a cancel or a patch that does not add it. It needs the capability `inspector`,
  and reads the payloads of all that match the other conditions.
- `since` and `until` limit the time of death; `until` itself is excluded
- `redrive_id`: only tasks that this bulk redrive sent, that died again, and that have not been redriven since
- `task_ids`: only these tasks, at most 1,000

Errors: RD001, RD002, RD003, RD007.';

create or replace view rdq._dead_letter as
select
  d.task_id, d.queue, d.handler, d.dead_at, d.reason as dead_reason, d.error_class, d.error_type,
  rdq._shown_message(d.message, d.queue, (select rdq._whole_in())) collate "default" as message,
  d.fingerprint, d.code_version,
  (select count(*) from rdq.attempt a where a.task_id = d.task_id) as attempts,
  d.life as redrive_count, t.created_at,
  (to_jsonb(d.dead_at) #>> '{}') || ' ' || d.task_id as page, d.redrive_id, t.lane
from rdq.dead d
-- "limit 1" forces an index lookup for each row, whatever the statistics say.
cross join lateral (select t.created_at, t.lane from rdq.task t where t.id = d.task_id limit 1) t;

comment on view rdq._dead_letter is 'Shows dead letters as people see them, but in all queues.';

-- Raises a notice if a list has been cut at its default limit. A caller who chose another max_rows gets none.
create or replace function rdq._say_if_cut(listed bigint, max_rows integer, default_rows integer default 100) returns void
language plpgsql stable
as $$
begin
  if listed = max_rows and max_rows = default_rows then
    raise notice 'the list ends at its limit of % rows, so there may be more', max_rows
      using hint = 'Give a larger max_rows. Views, such as rdq.causes and rdq.failures, have no limit.';
  end if;
end
$$;

-- Returns the cursor for keyset pagination, as the column page has it: the time and the id of a row.
create or replace function rdq._page(at timestamptz, task_id uuid) returns text
language sql stable
return (to_jsonb(at) #>> '{}') || ' ' || task_id;

-- Parses a cursor that _page() has written. Refuses (RD002) any other text.
create or replace function rdq._page_end(after text, out at timestamptz, out task_id uuid)
language plpgsql stable
as $$
begin
  at := split_part(after collate "C", ' ', 1)::timestamptz;
  task_id := split_part(after collate "C", ' ', 2)::uuid;
exception when data_exception then
  raise sqlstate 'RD002' using
    message = format('after is not valid: %s', left(after, 80)),
    hint = 'Give the value of the column "page" in the last row of the previous page.';
end
$$;

-- Returns at most max_rows matching dead letters that are older than the end of the previous page, newest first.
create or replace function rdq._newest_dead(
  filter jsonb, patterns text[], max_rows integer, after_at timestamptz default null, after_id uuid default null
) returns setof rdq.dead
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  -- Combine the filter's until and the cursor into one upper bound, the earlier: an index scan starts at only one.
  until_at constant timestamptz := coalesce(rdq._bound(filter, 'until'), 'infinity');
  before_at constant timestamptz := least(after_at, until_at);
  before_id constant uuid := case when before_at < until_at then after_id else '00000000-0000-0000-0000-000000000000' end;
  letters rdq.dead[];
  queues text[];
  fingerprints text[];
begin
  if not filter ? 'task_ids' then
    letters := rdq._walk_back(filter, patterns, before_at, before_id, max_rows);
  end if;
  if letters is not null then
    return query select d.* from unnest(letters) d;
    return;
  end if;
  -- The walk has given up, so sort all matches. First find in dead_by_cause which queues and fingerprints have any.
  -- With those lists the planner can estimate the rows and use an index, which it cannot for a glob of error types.
  if rdq._counts_in_index(filter) then
    select coalesce(array_agg(distinct c.queue), '{}'), coalesce(array_agg(distinct c.fingerprint), '{}')
    into queues, fingerprints
    from rdq._causes_counted(filter, patterns) c;
  end if;
  return query
  select d.*
  from (
    select d.*
    from rdq._dead_matching(filter, patterns) d
    where queues is null or d.queue = any (queues) and d.fingerprint = any (fingerprints)
    offset 0
  ) d
  where (d.dead_at, d.task_id) < (before_at, before_id)
  order by d.dead_at desc, d.task_id desc
  limit max_rows;
end
$$;

-- Walks an index backwards from the cursor (before_at, before_id), and returns up to max_rows matching dead letters.
-- Returns null if it has read about 10,000 rows without filling the page or reaching the end.
create or replace function rdq._walk_back(filter jsonb, patterns text[], before_at timestamptz, before_id uuid, max_rows integer)
returns rdq.dead[]
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set enable_incremental_sort = off
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  looks constant integer := 10000 + 10 * max_rows;
  redrive constant uuid := filter ->> 'redrive_id';
  cause constant text := case when redrive is null then rdq._only_fingerprint(filter) end;
  only_queue constant text := case when redrive is null and cause is null then filter ->> 'queue' end;
  since_at constant timestamptz := coalesce(rdq._bound(filter, 'since'), '-infinity');
begin
  -- "= any (array[x])" instead of "= x" keeps the column in the sort order, which forces the index that begins with it.
  -- With "=", the planner might walk dead_by_time instead.
  return (
    select case
      when count(*) filter (where m.is_match) = max_rows or max(m.place) is distinct from looks
      then coalesce(array_agg(m.letter order by m.place) filter (where m.is_match), '{}')
    end
    from (
      select w.letter, w.place, rdq._matches(w.letter, filter, patterns) as is_match
      from (
        select d as letter, row_number() over newest_first as place
        from rdq.dead d
        where (redrive is null or d.redrive_id = any (array[redrive]))
          and (cause is null or d.fingerprint = any (array[cause]))
          and (only_queue is null or d.queue = any (array[only_queue]))
          and (d.dead_at, d.task_id) < (before_at, before_id) and d.dead_at >= since_at
        window newest_first as (
          order by
            case when redrive is not null then d.redrive_id end desc,
            case when cause is not null then d.fingerprint when only_queue is not null then d.queue end desc,
            d.dead_at desc, d.task_id desc
          rows current row
        )
        limit looks
      ) w
      where rdq._matches(w.letter, filter, patterns) or w.place = looks
      limit max_rows
    ) m
  );
end
$$;

-- Returns the dead letters with a fingerprint that died at or before until_at, newest first. "looks" limits the rows.
create or replace function rdq._newest_of_cause(fingerprint text, until_at timestamptz, looks integer) returns setof rdq.dead
language sql stable
-- The planner inlines this function into the calling query. "= any" instead of "=" keeps the fingerprint in the sort
-- order, which forces the index dead_by_fingerprint.
as $$
  select d.*
  from rdq.dead d
  where d.fingerprint = any (array[_newest_of_cause.fingerprint]) and d.dead_at <= until_at
  order by d.fingerprint desc, d.dead_at desc, d.task_id desc
  limit looks
$$;

create or replace view rdq.dead_letters with (security_barrier) as
select l.*
from rdq._dead_letter l
where (select rdq._queue_patterns('viewer')) is null
  or l.queue like any ((select rdq._queue_patterns('viewer'))::text[])
order by l.dead_at desc, l.task_id desc;

comment on view rdq.dead_letters is
'The dead letters of the queues that you may see, newest first: why each task died, its last error, and how often
it was attempted and redriven. `rdq.history(task_id)` returns all attempts, and `rdq.envelope(task_id)` the
payload too. `redrive_id` is the bulk redrive after which the task died again, if there was one.';
