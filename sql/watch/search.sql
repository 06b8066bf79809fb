-- Search: finds what somebody has pasted, without being told what it is.
--
-- What an index knows is looked up. Everything else is found by reading tasks for a limited time, and the answer says how far
-- that got. A payload is redacted before it is read, so that not even the time of a search depends on a hidden value.
--
-- A look-alike is a task that has the term only within something longer, as customer 94711 has 4711. So that they bury
-- no whole value, a search for a number or an address has up to three stages, which its cursor carries across calls:
--
--   ahead   lists every hit but the look-alikes, until all is read or its allowance is spent
--   back    reads that stretch again from its first look-alike, and lists only the look-alikes
--   plain   lists every hit. A search for words has only this stage: their parts are what people look for

create or replace function rdq.search(
  term text,
  queue text default null,
  status text default 'DEAD',
  max_rows integer default 20,
  after text default null
) returns table (hits jsonb, tasks_read integer, payloads_read integer, payloads_cut integer, read_until timestamptz, page text)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  reads_all constant boolean := coalesce(status collate "C" = 'ALL', false);
  deadline constant timestamptz := clock_timestamp() + interval '1 second';
  known jsonb;
  reach record;
begin
  perform rdq._check_count('max_rows', max_rows);
  -- No error message quotes the term, which may be personal data, because errors are logged.
  if (octet_length(term) between 1 and 1024) is not true then
    raise sqlstate 'RD002' using
      column = 'term',
      message = 'term is empty, or longer than 1024 bytes', hint = 'Give an id, a key or a few words.';
  end if;
  perform rdq._visible(jsonb_strip_nulls(jsonb_build_object('queue', queue)));
  term := rdq._pasted_term(term);
  perform rdq._warn_if_copied('the term', term);
  known := rdq._look_up(term collate "C", queue collate "C", max_rows);
  hits := case when after is null then known else '[]' end;
  select 0, 0, 0, after into tasks_read, payloads_read, payloads_cut, page;
  loop
    reach := rdq._scan_tasks(
      term collate "C", queue collate "C", status collate "C", reads_all, max_rows - jsonb_array_length(hits),
      deadline, page collate "C",
      array(select (k.hit ->> 'id')::uuid from jsonb_array_elements(known) k (hit) where k.hit ->> 'kind' = 'task')
    );
    hits := hits || reach.hits;
    tasks_read := tasks_read + reach.tasks_read;
    payloads_read := payloads_read + reach.payloads_read;
    payloads_cut := payloads_cut + reach.payloads_cut;
    read_until := coalesce(reach.read_until, read_until);
    page := reach.page;
    -- While hits are held back, a call uses its whole second, so that few pages are empty.
    exit when not reach.owes_hits or jsonb_array_length(hits) >= max_rows or clock_timestamp() > deadline;
  end loop;
  select
    coalesce(
      jsonb_agg(
        h.hit
        order by (h.hit -> 'carries')::boolean desc nulls first, (h.hit ->> 'created_at')::timestamptz desc,
          h.hit ->> 'id' collate "C" desc
      ),
      '[]'
    )
  into hits
  from (select rdq._described(h.hit, term) as hit from jsonb_array_elements(hits) h (hit) offset 0) h;
  if page is not null then
    raise notice using
      message = case
        when page collate "C" like '%;back;' then 'any further hits only look like the term'
        else 'the search has not read every task'
      end,
      hint = 'To go on, give the column "page" as the argument "after".';
  elsif hits = '[]' and not reads_all then
    raise notice 'the search has read only % tasks', status using hint = 'To read all, and the archive, give status => ''ALL''.';
  elsif hits = '[]' then
    raise notice '%', rdq.retention_summary(queue);
  end if;
  return next;
end
$$;

comment on function rdq.search(text, text, text, integer, text) is
'Finds tasks, runs and causes in the queues that you may see, or in `queue`. With the `status` `ALL` it reads every task, also those in
the archive. It returns one row, whose `hits` are objects with `kind` (`task`, `redrive`, `run` for one of another verb, or `cause`), `id`,
`queue` and `found_in`. Of the tasks of one call, those that carry the term come first, and then the newest. They also have:

- `status`, `handler`, `created_at`, and `summary`: when it was delivered, when its next attempt is, or of what it has died
- `carries`: whether the term is its id, or stands whole in what was submitted: as no part of a longer word, number, name or address.
  It is false for a number or name amid other words, and if only an error or an event quotes the term.
  A `checkpoint` or `result` counts as submitted once its task has succeeded.
- `matches`, if the task was read: up to 10 places in what was submitted, 3 in each part, and only whole ones if there are any;
  or else in the latest error that quotes the term. They show only what you may see.
  Each has `found_in`, the name of the `field` or null, and an `excerpt` in which `[term]` stands for the term.

It looks up `term` as an `id` (8 digits or more), a `fingerprint` (4 or more), and the `dedupe_key` of a live task. If that finds
nothing, it looks for a `run`, and takes 8 to 12 digits for the end of an id, as `rdq.full_id` does.

Then it reads tasks. It finds the last 8 digits of an `id`, and the term in a `dedupe_key`, a `lane`, the `name=value` of a `header`, the
`payload` as `rdq.payload` shows it to you, that of an `event`, or the payload before an `edit`; and in the `error_type`, `message`, `stack`
or `detail` of any attempt. The term is text, and is also found where JSON or a URL has escaped it. Upper and lower case differ, except in
ids, fingerprints, and a term that has an `@`. It reads a `checkpoint` or `result` too, if you may see it. Of a redacted error,
it reads only the type and what you see of the message.

A call stops at `max_rows` hits, or after a second. To go on, give `page` as `after`; it is null when all were read. `read_until` is the
time of the last task read. `payloads_read` is less than `tasks_read` where you are not an inspector.

If the term has a digit or an `@`, look-alikes come after the other hits, also across calls, so a page can be empty.
These are the tasks that were submitted with the term but do not carry it, or whose errors have it within a longer word
or number. They wait until all is read, or 100,000 further tasks, among which a look-alike counts as ten. Each task is
counted and listed once, unless it changes between the calls.

`ALL` goes by descending ids, which rdq makes from the time. So a task whose producer or broker gave it an id may come on any page.
Another status goes in the order of `rdq.tasks`, and needs a queue unless it is `DEAD`. Unless look-alikes wait, it also
stops at 1,000 tasks or 8 MiB. It reads the first 64 KiB of a payload; `payloads_cut` counts those that were longer.

Errors: RD001, RD002, RD007.';

create or replace function rdq.retention_summary(queue text default null) returns text
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  perform rdq._visible(jsonb_strip_nulls(jsonb_build_object('queue', queue)));
  return (
    select string_agg(concat(k.what, ' are kept ', k.spans, '.'), ' ' order by k.what desc)
    from (
      select k.what, case
        when count(*) = 1 then min(k.words)
        else string_agg(format('%s in %s', k.words, k.queues), '; ' order by k.span) filter (where k.place <= 5)
          || case when count(*) > 5 then '; and longer in other queues' else '' end
      end as spans
      from (
        select
          s.what, s.span, coalesce('for ' || rdq._in_words(s.span), 'until they are purged') as words,
          array_to_string((array_agg(q.queue order by q.queue))[:3], ', ') || coalesce(' and ' || nullif(greatest(count(*) - 3, 0), 0) || ' more', '') as queues,
          row_number() over (partition by s.what order by s.span) as place
        from rdq.queue q
        cross join lateral (values ('Successes', q.keep_succeeded), ('Dead letters', q.keep_dead)) s (what, span)
        where q.queue = coalesce(retention_summary.queue collate "C", q.queue) and rdq._permitted(q.queue, (select rdq._queue_patterns('viewer')))
        group by s.what, s.span
      ) k
      group by k.what
    ) k
  );
end
$$;

comment on function rdq.retention_summary(text) is
'Says in words how long successes and dead letters are kept. It covers `queue`, or the queues that you may see, and is
null if there is none. It explains a search that has found nothing. Errors: RD001, RD007.';

-- Returns the hits of a search that indexes can find.
create or replace function rdq._look_up(term text, queue text, max_rows integer) returns jsonb
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set enable_incremental_sort = off
set jit = off
set plan_cache_mode = force_custom_plan
as $$
#variable_conflict use_variable
declare
  patterns constant text[] := rdq._queue_patterns('viewer');
  queues constant text[] := array(
    select q.queue from rdq.queue q where rdq._permitted(q.queue, patterns) and (queue is null or q.queue = queue)
  );
  digits constant text collate "C" := rdq._pasted(term);
  lowest constant uuid := case when length(digits) >= 8 then rpad(digits, 32, '0')::uuid end;
  highest constant uuid := case when length(digits) >= 8 then rpad(digits, 32, 'f')::uuid end;
  -- _pasted() has dropped dashes and spaces. Take the term for a fingerprint only if it had none between its digits, so
  -- that a date such as 2024-05-01 is not one.
  may_be_cause constant boolean := length(digits) between 4 and 16 and strpos(lower(term), digits) > 0;
  hits jsonb;
begin
  hits := (
    select coalesce(jsonb_agg(h), '[]')
    from (
      select 'redrive' as kind, r.run_id::text as id, r.filter ->> 'queue' as queue, 'id' as found_in
      from rdq._run_totals r
      where r.run_id between lowest and highest and r.verb = 'redrive' and coalesce(r.filter ->> 'queue' = queue, true)
      union all
      -- Reads one entry of dead_by_cause for each queue, and one more for each hit.
      select 'cause', c.fingerprint, c.queue, 'fingerprint'
      from (
        with recursive cause (queue, fingerprint, next_from) as (
          select q.queue, null::text collate "C", digits from unnest(queues) q (queue) where may_be_cause
          union all
          select c.queue, d.fingerprint, d.fingerprint || '0'
          from cause c
          cross join lateral (
            select d.queue, d.fingerprint
            from rdq.dead d
            where (d.queue, d.fingerprint) >= (c.queue, c.next_from)
            order by d.queue, d.fingerprint
            limit 1
          ) d
          where d.queue = c.queue and starts_with(d.fingerprint, digits)
        )
        select c.* from cause c where c.fingerprint is not null
      ) c
      union all
      select 'task', k.task_id::text, k.queue, 'dedupe_key'
      from unnest(queues) q (queue)
      cross join lateral rdq._holders(q.queue, rdq._key_hash(term)) k
      union all
      select 'task', t.id::text, t.queue, 'id' from rdq.task t where t.id between lowest and highest and t.queue = any (queues)
      limit max_rows
    ) h
  );
  -- Only if nothing was found, try runs of other verbs and the last digits of ids. Ids of the same minute begin alike,
  -- so a run would often show up beside a task, and programs that look for tasks need not know the kind "run".
  if hits = '[]' and length(digits) >= 8 then
    select coalesce(jsonb_agg(h), '[]') into hits
    from (
      select e.*, 'id' as found_in
      from (
        select 'run' as kind, r.run_id as id, r.filter ->> 'queue' as queue from rdq._run_totals r where r.run_id between lowest and highest
        union all
        select e.* from rdq._ids_ending(digits, patterns) e where length(digits) <= 12
      ) e
      where coalesce(e.queue = queue, true)
      limit max_rows
    ) h;
  end if;
  return hits;
end
$$;

-- Parses the cursor of a search, which is "position", "position;ahead;mark;spent" or "position;back;mark". Both places
-- are cursors of _page(). In the stage ahead, mark is just before the first look-alike, and spent is 0 until there is
-- one. In the stage back, mark is where the stage ahead has stopped. An empty place is the beginning, or there the end.
create or replace function rdq._search_cursor(
  term text, after text, out stage text, out place text, out mark text, out spent integer
)
language plpgsql stable
as $$
begin
  if after !~ '^([^;]+|[^;]+;ahead;[^;]*;[0-9]{1,9}|[^;]*;back;[^;]*)$' then
    raise sqlstate 'RD002' using
      message = format('after is not valid: %s', left(after, 80)),
      hint = 'Give the value of the column "page" of the previous call.';
  end if;
  stage := case
    when after is null and term ~ '[0-9@]' then 'ahead'
    else coalesce(nullif(split_part(after, ';', 2), ''), 'plain')
  end;
  place := nullif(split_part(after, ';', 1), '');
  mark := nullif(split_part(after, ';', 3), '');
  spent := coalesce(nullif(split_part(after, ';', 4), '')::integer, 0);
end
$$;

-- Reads tasks one by one for rdq.search, at least one, until it has max_hits, runs out of time or bytes, or ends the
-- stage ahead. page is where to go on, and owes_hits says that look-alikes are still to be listed. The tasks in "known"
-- were already found by _look_up(), and are not reported again.
create or replace function rdq._scan_tasks(
  term text, queue text, status text, reads_all boolean, max_hits integer, deadline timestamptz, after text,
  known uuid[], out hits jsonb, out tasks_read integer, out payloads_read integer, out payloads_cut integer,
  out read_until timestamptz, out page text, out owes_hits boolean
)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
#variable_conflict use_variable
declare
  most_tasks constant integer := case when not reads_all then 1000 end;
  max_bytes constant integer := case when not reads_all then 65536 end;
  -- The stage ahead reads so many tasks after its first look-alike. Where most are look-alikes, it gives up sooner.
  allowance constant integer := 100000;
  cost_of_look_alike constant integer := 10;
  start constant record := rdq._search_cursor(term, after);
  stage text := start.stage;
  mark text := start.mark;
  spent integer := start.spent;
  turned_at constant record := rdq._page_end(mark);
  visible constant text[] := rdq._queue_patterns('viewer');
  hidden constant jsonb := rdq._hidden_by_queue();
  sieves constant bytea[] := rdq._term_sieves(array[term], is_folded => term collate "C" ~ '@');
  seams constant bytea[] := rdq._term_seams(array[term]);
  pattern constant text := rdq._term_regex(array[term], 'part');
  whole constant text := rdq._term_regex(array[term], 'value');
  within constant text := format('[0-9A-Za-z](?:%1$s)|(?:%1$s)[0-9A-Za-z]', pattern);
  id_end constant text := case when length(rdq._pasted(term)) = 8 then rdq._pasted(term) end;
  below constant uuid := coalesce((rdq._page_end(start.place)).task_id, uuid 'ffffffff-ffff-ffff-ffff-ffffffffffff');
  -- An explicit cursor, because a "for" loop over a query fetches fifty rows at a time, between which the time limit
  -- could not be checked.
  tasks no scroll cursor for
    select k.id, k.at, k.queue, m.*
    from (
      -- To read all tasks, page by the primary key: only there does a task keep its place when its status changes.
      (select t.id, t.created_at as at, t.queue, t.dedupe_key, t.lane, t.headers, t.payload, t.first_payload_hash from rdq.task t
        where reads_all and t.id < below order by t.id desc)
      union all
      -- A left join, so that a ticket whose task was deleted by hand still counts. A short page would pass for the last
      -- one.
      select k.task_id, k.at, coalesce(t.queue, queue), t.dedupe_key, t.lane, t.headers, t.payload, t.first_payload_hash
      from rdq._task_keys(queue, status, most_tasks, start.place) k
      left join lateral (select t.* from rdq.task t where t.id = k.task_id limit 1) t on true
      where not reads_all
    ) k
    left join lateral (
      select
        -- The size of the redacted payload. With the real size, where a page ends would reveal how long the hidden
        -- values are.
        octet_length(s.payload) as size, case when not reads_all then coalesce(octet_length(k.headers::text), 0) end as more_bytes,
        -- found_in. A term of eight digits also matches the end of an id, which is the part that the console shows.
        case
          when k.payload is null then null  -- deleted by hand
          when id_end is not null and right(k.id::text, 8) = id_end then 'id'
          when c.part = 'payload' and k.headers ? 'rdq.event' then 'event'
          when c.part = 'dedupe_key' or reads_all and c.part is not null then coalesce(w.part, c.part)
          else coalesce(q.part, w.part, c.part)
        end as found_in,
        w.part is not null as carries, p.passages,
        -- No later attempt, checkpoint or result takes this back, or both stages would leave the task out.
        case
          when start.stage = 'plain' or right(k.id::text, 8) = id_end or not rdq._is_saved_part(w.part) then false
          when not rdq._is_saved_part(c.part) then true
          when q.part is not null then exists (select from rdq._errors_with(k.id, hidden -> k.queue, sieves, within))
          else false
        end as looks_alike
      from (select case when hidden -> k.queue = '[]' then k.payload else rdq._shown_payload(k.payload, hidden -> k.queue) end as payload offset 0) s
      cross join lateral (
        select rdq._passages(case when reads_all then s.payload else substr(s.payload, 1, max_bytes) end, sieves, seams)
        offset 0
      ) r (passages)
      left join lateral (
        select c.part
        from rdq._parts_with(
          k.id, k.dedupe_key, k.lane, k.headers, r.passages,
          k.first_payload_hash is not null, hidden -> k.queue, sieves, pattern
        ) c
        limit 1
      ) c on true
      left join lateral rdq._errors_with(k.id, hidden -> k.queue, sieves, pattern) q (part) on true
      -- A task that is a hit is described by its whole payload, even if only the beginning was searched.
      cross join lateral (
        select case
          when octet_length(s.payload) > max_bytes
            and (coalesce(c.part, q.part) is not null or right(k.id::text, 8) = id_end)
          then rdq._passages(s.payload, sieves, seams)
          else r.passages
        end
        offset 0
      ) p (passages)
      cross join lateral (
        -- w.part is the part in which the task "carries" the term: has it as a whole value. An event never does, since
        -- it only quotes the task that it is about, which may be somebody else's.
        select case when c.part is not null and (k.headers ? 'rdq.event') is not true then (
          select w.part
          from rdq._parts_with(
            k.id, k.dedupe_key, k.lane, k.headers, p.passages, k.first_payload_hash is not null, hidden -> k.queue,
            sieves, whole
          ) w
          -- A checkpoint or result counts only once the task has succeeded. A mailing whose checkpoint names this
          -- person must not be erased, because it still has to reach the others.
          where case when not rdq._is_saved_part(w.part) then true else
            (select a.outcome = 'SUCCEEDED' from rdq.attempt a where a.task_id = k.id
              order by a.attempt_no desc limit 1)
          end
          limit 1
        ) end
        offset 0
      ) w (part)
      where k.queue = coalesce(queue, k.queue) and rdq._permitted(k.queue, visible)
      offset 0
    ) m on true;
  task record;
  last_id uuid;
  is_over boolean;
  is_first_look_alike boolean;
  tasks_seen integer := 0;
  found_hits jsonb[] := '{}';
  bytes_left bigint := 8 * 1024 * 1024;
begin
  select 0, 0, 0 into tasks_read, payloads_read, payloads_cut;
  open tasks;
  loop
    fetch tasks into task;
    exit when not found;
    is_over := cardinality(found_hits) >= max_hits or bytes_left <= 0 or spent >= allowance
      or clock_timestamp() > deadline;
    is_first_look_alike := stage = 'ahead' and spent = 0 and task.looks_alike and task.id <> all (known);
    if last_id is not null and (is_over or is_first_look_alike) then
      page := rdq._page(
        coalesce(read_until, 'infinity'), case when reads_all then rdq._id_between(last_id, task.id) else last_id end
      );
      exit when is_over;
    end if;
    if is_first_look_alike then
      mark := coalesce(page, start.place);
      page := null;
    end if;
    if stage = 'back' and (
      case
        when reads_all then task.id < turned_at.task_id
        when status in ('PENDING', 'IN_FLIGHT') then (task.at, task.id) > (turned_at.at, turned_at.task_id)
        else (task.at, task.id) < (turned_at.at, turned_at.task_id)
      end
    ) then
      stage := 'plain';
    end if;
    last_id := task.id;
    continue when task.carries is null;
    tasks_seen := tasks_seen + 1;
    read_until := task.at;
    if not reads_all then
      bytes_left := bytes_left - least(coalesce(task.size, 0), max_bytes) - task.more_bytes;
    end if;
    if stage <> 'back' then
      tasks_read := tasks_read + 1;
      payloads_read := payloads_read + (task.size is not null)::integer;
      payloads_cut := payloads_cut + (task.size > max_bytes is true)::integer;
    end if;
    if stage = 'ahead' and (is_first_look_alike or spent > 0) then
      spent := spent + case when task.looks_alike then cost_of_look_alike else 1 end;
    end if;
    if task.found_in is not null and task.id <> all (known)
      and (stage = 'plain' or task.looks_alike = (stage = 'back'))
    then
      found_hits := found_hits || jsonb_build_object(
        'kind', 'task', 'id', task.id, 'found_in', task.found_in, 'carries', task.carries, 'matches',
        rdq._excerpts(
          task.id, task.passages, hidden -> task.queue, sieves, case when task.carries then whole else pattern end
        )
      );
    end if;
  end loop;
  close tasks;
  hits := to_jsonb(found_hits);
  page := case when tasks_seen = most_tasks then rdq._page(read_until, last_id) else page end;
  owes_hits := spent > 0 or stage = 'back' and page is not null;
  page := case
    when spent > 0 and (page is null or spent >= allowance) then format('%s;back;%s', mark, page)
    when page is null or stage = 'plain' then page
    when stage = 'ahead' then format('%s;ahead;%s;%s', page, mark, spent)
    else format('%s;back;%s', page, mark)
  end;
end
$$;

-- Returns the id with the most trailing zeros that is above lower and at most higher. It serves as the cursor of a
-- page, which then does not reveal the id of a task that the caller may not see.
create or replace function rdq._id_between(higher uuid, lower uuid) returns uuid
language sql immutable
as $$
  select b.id
  from generate_series(1, 32) n (digits)
  cross join lateral (select rpad(left(replace(higher::text, '-', ''), n.digits), 32, '0')::uuid as id) b
  where b.id > lower
  order by n.digits
  limit 1
$$;
