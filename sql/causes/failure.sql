-- Failures: one list of what is wrong. It has the tasks that are dead or wait for a retry, and their causes.
--
--   fold      to show several look-alike fingerprints as one cause (fold.sql)
--   members   the fingerprints of a cause. One that is not folded has a single member, which is also its name
--   sample    up to about 1,000 retrying tasks of a queue, each with a weight (_retry_sample() in retrying.sql)
--
-- Causes are not stored, but computed for each queue at each call. Lists and filters agree on them because all fold the
-- same fingerprints, in _members(): those of the queue's dead letters, and those of its sample. If a later query finds
-- fingerprints that the sample has missed, it folds them among the tasks that it has found. They get the same cause,
-- because the name of a cause is a hash of what its members share, whichever members those are.
--
-- A cancelled task is no failure, and an archived one was put aside, so neither is here.

create or replace function rdq.causes(filter jsonb default '{}', max_rows integer default 100, after text default null)
returns table (
  queue text,
  cause text,
  handler text,
  error_type text,
  message text,
  failing bigint,
  dead bigint,
  lanes bigint,
  exact boolean,
  fingerprints text[],
  top_lanes jsonb,
  held jsonb,
  code_versions text[],
  first_failed_at timestamptz,
  last_failed_at timestamptz,
  growing boolean,
  page text
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  listed bigint;
begin
  perform rdq._check_count('max_rows', max_rows);
  return query select c.* from rdq._causes(filter, max_rows, after) c;
  get diagnostics listed = row_count;
  perform rdq._say_if_cut(listed, max_rows);
end
$$;

comment on function rdq.causes(jsonb, integer, text) is
'Returns a page of the view `rdq.causes`, with longer messages and more columns. It counts only the tasks that match
`filter`, which is that of `rdq.dlq_list`. For a failing task, `since` and `until` limit the time of its last failure;
`dead_reason`, `redrive_id` and `task_ids` leave only dead letters.

- `fingerprints`: all that the cause has, whatever the filter; the one with the most matching dead letters comes first
- `top_lanes`: the five lanes with the most tasks, each with `lane` and `count`
- `held`: how many failing tasks cannot start even when they are due, as in `rdq.retry_groups`
- `code_versions`: those under which tasks have died
- `first_failed_at`, `last_failed_at`: a dead letter counts with the time of its death
- `growing`: a task has died of it in the last five minutes

For the next page, give the value of `page` in the last row as `after`. A cause whose counts change in between may move to
another page.

Errors: RD001, RD002, RD003, RD007.';

create or replace function rdq.find_cause(queue text, name text) returns table (cause text, fingerprints text[])
language sql stable security definer rows 1
set search_path = pg_catalog, pg_temp
as $$
  select rdq._require('viewer', queue), rdq._queue(queue), rdq._check_fingerprints(array[rdq._pasted_fingerprint(name)]);

  select c.cause, m.members
  from (select rdq._cause_names(queue), rdq._pasted_fingerprint(name) offset 0) n (names, name)
  cross join lateral (select coalesce(n.names ->> n.name, n.name)) c (cause)
  cross join lateral rdq._cause_members(queue, c.cause, n.names) m (members)
  where m.members is not null;
$$;

comment on function rdq.find_cause(text, text) is
'Returns the cause in a queue that has this name or this fingerprint. It comes with all its fingerprints; there is no row
if none of its tasks is failing or dead. The name of a folded cause also finds its archived tasks, and those that have
become too few to be folded. It counts nothing.

Errors: RD001, RD002, RD007.';

-- Computes the rows of causes(). The view rdq.causes calls it with a null max_rows; it then returns all rows, and
-- raises a notice for each cause whose latest probe has failed with another error. That is done here because a reader
-- of the view whose grants were made by hand may have no right to call any other function.
create or replace function rdq._causes(filter jsonb, max_rows integer, after text)
returns table (
  queue text, cause text, handler text, error_type text, message text, failing bigint, dead bigint, lanes bigint, exact boolean,
  fingerprints text[], top_lanes jsonb, held jsonb, code_versions text[], first_failed_at timestamptz, last_failed_at timestamptz,
  growing boolean, page text
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
set work_mem = '32MB'
as $$
declare
  patterns constant text[] collate "C" := rdq._queue_patterns('viewer');
  visible constant jsonb := rdq._visible_filter(filter);
  of_dead constant jsonb := rdq._redrivable(rdq._without_idle_bounds(visible));
  in_index constant boolean := rdq._counts_in_index(of_dead);
  queues constant text[] collate "C" := coalesce(rdq._queues_within(visible, patterns), array(select q.queue from rdq.queue q));
  has_retrying constant boolean := not visible ?| rdq._keys_of_letters();
  -- A filter with only these keys is applied to the sample of the whole queue. With any other key, a new sample is
  -- drawn from the matching tasks, so that a rare match is not missed.
  is_narrowed constant boolean := visible - '{queue,cause,fingerprint,fingerprints}'::text[] <> '{}';
  last_row constant text[] collate "C" := string_to_array(after collate "C", ' ');
  whole_in constant jsonb := rdq._whole_in();
  can_narrow constant boolean := max_rows is not null and not visible ? 'cause';
  -- A guess at how many rows of a page a large queue has. It changes only the time.
  causes_a_queue constant integer := 4;
begin
  if after collate "C" !~ '^[0-9]{1,18} [0-9a-f]{16} [^ ]+$' then
    raise sqlstate 'RD002' using
      message = format('after is not valid: %s', left(after, 80)),
      hint = 'Give the value of the column "page" in the last row of the previous page.';
  end if;
  for queue, cause, handler, error_type, message, failing, dead, lanes, exact, fingerprints, top_lanes, held,
    code_versions, first_failed_at, last_failed_at, growing, page in
  -- The dead letters by queue and fingerprint. If in_index, they are counted in dead_by_cause, and their lanes later,
  -- for the page alone; otherwise both in one pass over the table.
  with letters as materialized (
    select
      d.queue, d.fingerprint, d.lane_id, d.reason, d.code_version, d.handler, d.error_type,
      count(*) as dead, min(d.dead_at) as first_at, max(d.dead_at) as last_at
    from rdq._dead_matching(of_dead, patterns) d
    where not in_index
    group by d.lane_id, d.queue, d.fingerprint, d.code_version, d.handler, d.error_type, d.reason
    union all
    select c.queue, c.fingerprint, null, c.reason, c.code_version, c.handler, c.error_type, c.size, null, null
    from rdq._causes_counted(of_dead, patterns) c
    where in_index
  ),
  -- To sample and to fold are slow, so each is done only where a cause on this page can come of it. No cause
  -- spans two handlers or error types. So each such family has a cause with at_least the tasks of its largest
  -- fingerprint, and none with more than its own, at_most.
  tried as materialized (
    select
      q.queue,
      case when can_narrow and cardinality(queues) > 1 then rdq._most_retrying(q.queue) else 'infinity' end as tasks
    from unnest(queues) q (queue)
  ),
  dead_print as materialized (
    select l.queue, l.fingerprint, l.handler, l.error_type, sum(l.dead)::double precision as tasks
    from letters l
    group by 1, 2, 3, 4
  ),
  -- The queues with the most retries are sampled first, to learn how large a cause must be to get on the page.
  first_queue as materialized (
    select t.queue from tried t
    where can_narrow and visible = '{}' and t.tasks > 0
    order by t.tasks desc, t.queue limit max_rows / causes_a_queue + 1
  ),
  first_sample as materialized (
    select r.* from first_queue q cross join lateral rdq._retry_sample(jsonb_build_object('queue', q.queue)) r
  ),
  -- The families by their dead letters, and in those first queues by their samples too.
  known as materialized (
    select p.queue, floor(max(p.tasks)) as at_least, ceil(sum(p.tasks)) as tasks
    from (
      select p.queue, p.handler, p.error_type, p.tasks from dead_print p where p.queue not in (table first_queue)
      union all
      select p.queue, min(p.handler), min(p.error_type), sum(p.tasks)
      from (
        select p.* from dead_print p where (p.queue in (table first_queue)) is true
        union all
        select s.queue, s.fingerprint, s.handler, s.error_type, s.weight from first_sample s
      ) p
      group by p.queue, p.fingerprint
    ) p
    group by p.queue, p.handler, p.error_type
  ),
  -- In the other queues, all tasks that may be retrying could be in any one family.
  family as materialized (
    select t.queue, t.tasks, k.at_least, coalesce(k.tasks, 0) as known, coalesce(k.tasks, 0) + t.tasks as at_most
    from (
      select t.queue, case when t.queue in (table first_queue) then 0 else t.tasks end from tried t
    ) t (queue, tasks)
    left join known k on k.queue = t.queue
  ),
  bar as materialized (
    select coalesce((
      select o.at_least from family o
      where can_narrow and o.at_least is not null and (after is null or o.at_most < last_row[1]::bigint)
      order by o.at_least desc offset max_rows - 1 limit 1
    ), 0) as tasks
  ),
  -- The queues that may have a cause on the page.
  contender as materialized (
    select f.queue, f.tasks, max(f.known) as dead
    from family f
    where f.at_most >= (select b.tasks from bar b)
    group by 1, 2
  ),
  to_sample as materialized (
    select q.queue
    from contender q
    cross join bar b
    -- A family has only one handler, and to count those costs far less than a sample.
    where case
      when q.tasks = 0 then false
      when q.tasks = 'infinity' or q.dead + 1 >= b.tasks then true
      else q.dead + rdq._most_of_one_handler(q.queue) >= b.tasks
    end
  ),
  sample as materialized (
    table first_sample
    union all
    select r.* from to_sample q cross join lateral rdq._retry_sample(jsonb_build_object('queue', q.queue)) r
  ),
  retrying as materialized (
    select s.*
    from sample s
    where has_retrying and not is_narrowed and rdq._cause_matches(visible - 'cause', s.queue, null, null, null, null, s.fingerprint)
    union all
    select r.*
    from to_sample q
    cross join lateral rdq._retry_sample(visible || jsonb_build_object('queue', q.queue)) r
    where has_retrying and is_narrowed
  ),
  to_fold as materialized (
    select p.queue, p.handler, p.error_type, array_agg(p.fingerprint) as prints
    from (
      select p.queue, p.fingerprint, min(p.handler) as handler, min(p.error_type) as error_type, sum(p.tasks) as tasks
      from (
        select p.* from dead_print p
        where p.queue not in (select t.queue from tried t except select c.queue from contender c)
        union all
        select r.queue, r.fingerprint, r.handler, r.error_type, r.weight from retrying r
      ) p
      group by p.queue, p.fingerprint
    ) p
    group by p.queue, p.handler, p.error_type
    having ceil(sum(p.tasks)) >= (select b.tasks from bar b)
  ),
  candidate as materialized (
    select f.queue, unnest(f.prints) as fingerprint from to_fold f
  ),
  part (queue, fingerprint, lane_id, reason, code_version, failing, dead, is_sample, first_at, last_at)
  as materialized (
    select
      l.queue, l.fingerprint, l.lane_id, l.reason, l.code_version, 0::double precision, l.dead,
      false, l.first_at, l.last_at
    from letters l
    where ((l.queue, l.fingerprint) in (table candidate)) is true
    union all
    select r.queue, r.fingerprint, r.lane_id, null, null, r.weight, 0, r.is_sample, null, null
    from retrying r
    where ((r.queue, r.fingerprint) in (table candidate)) is true
  ),
  -- Maps each fingerprint to its cause. If it is in both samples, the one of the whole queue decides (rank 1). If the
  -- filter names a cause that now has too few members to be folded, they are still shown as one row with that name.
  member as materialized (
    select distinct on (1, 2) q.queue, m.fingerprint collate "C", coalesce(
      case when m.pattern is null and visible -> 'fingerprints' ? m.fingerprint then visible ->> 'cause' end, m.cause
    ) collate "C" as cause, m.pattern
    from (
      select
        t.queue, array_agg(t.family) filter (where t.rank = 0),
        array_agg(t.fingerprint) filter (where t.rank = 1), array_agg(t.task_id) filter (where t.rank = 1),
        array_agg(t.fingerprint) filter (where t.rank = 2), array_agg(t.task_id) filter (where t.rank = 2)
      from (
        select 0, f.queue, null, null::uuid, rdq._family(f.handler, f.error_type) from to_fold f
        union all select 1, s.queue, s.fingerprint, s.task_id, null from sample s
        union all select 2, r.queue, r.fingerprint, r.task_id, null from retrying r where is_narrowed
      ) t (rank, queue, fingerprint, task_id, family)
      group by t.queue
      having min(t.rank) = 0
    ) q (queue, families, sampled_prints, sampled_ids, matching_prints, matching_ids)
    cross join lateral (
      select 1 as rank, m.* from rdq._members(q.queue, q.sampled_prints, q.sampled_ids, q.families) m
      union all
      select 2, m.* from rdq._fold_each(q.matching_prints, q.matching_ids) m where is_narrowed
    ) m
    order by 1, 2, m.rank
  ),
  named as materialized (
    select p.*, coalesce(m.cause, p.fingerprint) as cause
    from part p
    left join member m on (m.queue, m.fingerprint) = (p.queue, p.fingerprint)
  ),
  shown as materialized (
    select c.*
    from (
      select
        n.queue, n.cause, round(sum(n.failing))::bigint as failing, sum(n.dead)::bigint as dead, not bool_or(n.is_sample) as exact,
        coalesce(array_agg(distinct n.code_version) filter (where n.code_version is not null), '{}') as versions
      from named n
      group by 1, 2
    ) c
    where after is null or (-c.failing - c.dead, c.cause, c.queue) > (-last_row[1]::bigint, last_row[2], last_row[3])
    order by c.failing + c.dead desc, c.cause, c.queue
    limit max_rows
  ),
  -- Look up the details only for the causes on this page. "is true" keeps the planner to one hash of them.
  on_page as materialized (
    select n.* from named n where ((n.queue, n.cause) in (select s.queue, s.cause from shown s)) is true
  ),
  -- The cause of each of their fingerprints, by fingerprint and queue. A join could become a loop over both sides.
  page_print as materialized (
    select jsonb_object_agg(n.key, n.cause)
    from (select distinct n.fingerprint || n.queue, n.cause from on_page n) n (key, cause)
  ),
  -- A row for each of their fingerprints. The one with the most dead letters gives the cause its message.
  print as (
    select p.queue, p.cause, p.fingerprint, p.dead, e.task_id, e.handler, e.error_type, e.message, e.first_at, e.last_at
    from (
      select n.queue, n.cause, n.fingerprint, sum(n.dead)::bigint, array_agg(distinct n.reason), min(n.first_at), max(n.last_at)
      from on_page n
      where n.dead > 0
      group by 1, 2, 3
    ) p (queue, cause, fingerprint, dead, reasons, first_at, last_at)
    cross join lateral rdq._group_ends(
      p.fingerprint, array[p.queue], p.reasons, p.dead, of_dead - 'fingerprints' || jsonb_build_object('queue', p.queue), null, p.first_at, p.last_at
    ) e
    union all
    select
      r.queue, ((table page_print) ->> (r.fingerprint || r.queue)) collate "C", r.fingerprint, 0, r.task_id, r.handler,
      r.error_type,
      (select left(a.message, 200) from rdq.attempt a where (a.task_id, a.attempt_no) = (r.task_id, r.attempt_no)),
      r.first_at, r.failed_at
    from (
      select distinct on (r.queue collate "C", r.fingerprint collate "C") r.*, min(
        case r.attempt_no when 1 then r.failed_at else rdq._failing_since(r.task_id, r.life, r.is_release) end
      ) over (partition by r.queue collate "C", r.fingerprint collate "C") as first_at
      from retrying r
      where (table page_print) ? (r.fingerprint || r.queue)
      order by r.queue collate "C", r.fingerprint collate "C", r.failed_at desc, r.task_id desc
    ) r
  ),
  described as (
    select
      p.queue, p.cause, min(p.handler) as handler, min(p.error_type) as error_type, min(p.first_at) as first_at, max(p.last_at) as last_at,
      (array_agg(p.message order by p.dead desc, p.last_at desc))[1] as message,
      (array_agg(p.fingerprint order by p.dead desc, p.fingerprint))[1] as largest, max(p.last_at) filter (where p.dead > 0) as last_dead_at
    from print p
    group by 1, 2
  ),
  held as (
    select n.queue, n.cause, rdq._count_holds(array_agg(h.held_by), array_agg(n.failing)) as holds
    from (
      select n.queue, n.cause, n.lane_id, sum(n.failing) as failing from on_page n where n.failing > 0 group by 1, 2, 3
    ) n
    cross join lateral rdq._hold_reason(n.queue, n.lane_id) h (held_by)
    group by 1, 2
  ),
  laned (queue, cause, lane_id, tasks) as (
    select n.queue, n.cause, n.lane_id, n.failing + n.dead from on_page n where n.lane_id is not null
    union all
    select d.queue, ((table page_print) ->> (d.fingerprint || d.queue)) collate "C", d.lane_id, count(*)
    from rdq._dead_matching(of_dead, patterns) d
    where in_index and d.lane_id is not null and ((table page_print) ? (d.fingerprint || d.queue)) is true
    group by d.lane_id, d.queue, d.fingerprint
  ),
  in_lanes as (
    select l.queue, l.cause, count(*) as lanes, (array_agg(l.lane_id order by l.size desc, l.lane_id))[:5] as ids,
      (array_agg(l.size order by l.size desc))[:5] as sizes
    from (select n.queue, n.cause, n.lane_id, round(sum(n.tasks)) as size from laned n group by 1, 2, 3) l
    group by 1, 2
  )
  select
    s.queue, s.cause, d.handler, d.error_type,
    case
      when f.pattern is null then rdq._shown_message(d.message, s.queue, whole_in)
      when whole_in is null or whole_in ? s.queue then f.pattern
      else rdq._redacted_pattern(array(
        select distinct on (p.fingerprint) p.task_id from print p where (p.queue, p.cause) = (s.queue, s.cause)
      ))
    end,
    s.failing, s.dead, coalesce(l.lanes, 0), s.exact,
    d.largest || array_remove(f.prints, d.largest),
    (
      select coalesce(jsonb_agg(jsonb_build_object('lane', n.lane, 'count', t.size) order by t.size desc, n.lane collate "C"), '[]')
      from unnest(l.ids, l.sizes) t (id, size)
      cross join rdq._lane_name(t.id) w (whole)
      cross join rdq._clip(w.whole, 1024) n (lane)
    ),
    coalesce(h.holds, '{}'), s.versions, d.first_at, d.last_at, rdq._is_growing(d.last_dead_at) is true,
    concat_ws(' ', s.failing + s.dead, s.cause, s.queue)
  from shown s
  join described d on (d.queue, d.cause) = (s.queue, s.cause)
  left join held h on (h.queue, h.cause) = (s.queue, s.cause)
  left join in_lanes l on (l.queue, l.cause) = (s.queue, s.cause)
  left join (
    select m.queue, m.cause, min(m.pattern) as pattern, array_agg(m.fingerprint order by m.fingerprint) as prints from member m group by 1, 2
  ) f on (f.queue, f.cause) = (s.queue, s.cause)
  order by s.failing + s.dead desc, s.cause, s.queue
  loop
    if max_rows is null then
      perform rdq._notice_changed_error(_causes.queue, _causes.cause, _causes.fingerprints);
    end if;
    return next;
  end loop;
end
$$;

create or replace view rdq.causes with (security_barrier) as
-- This view may call no function of rdq except _causes(): its reader would need the right to execute that function.
with listed as (
  -- room is the width left for the message if a row is to fit 120 columns in psql. The other columns and the separators
  -- take 66 characters, or more if their values are longer than their headings.
  select c.*, regexp_replace(c.message, '[[:cntrl:][:space:]]+', ' ', 'g') as line, greatest(
    54 - max(greatest(length(c.queue), 5)) over () - max(greatest(length(c.handler), 7)) over ()
      - max(greatest(length(c.error_type), 10)) over () + 7 - max(greatest(length(c.dead::text), 4)) over (), 20
  ) as room
  from rdq._causes('{}', null, null) with ordinality c
),
-- Mask words of four or more characters that have a digit, so that messages that differ only in ids or amounts count as
-- one error. An HTTP status has three digits, and stays.
masked as (
  select c.*, regexp_replace(c.line, E'\\m(?=\\w*\\d)\\w{4,}', '#', 'g') as error from listed c
),
-- Among the messages that would look the same when cut, find each one's two neighbours in sort order. Those share the
-- longest prefix with it, and so show where it begins to differ.
compared as (
  select c.*, array[
    first_value(c.error) over (alike groups between 1 preceding and 1 preceding),
    first_value(c.error) over (alike groups between 1 following and 1 following)
  ] as neighbours
  from masked c
  window alike as (partition by c.error_type, left(c.line, c.room - 3) order by c.error collate "C")
),
cut as (
  select c.*, case
    when length(c.line) <= c.room then c.line
    else left(c.line, c.room - 3) || '...'
      || case when length(e.rest) > c.room then left(e.rest, c.room - 3) || '...' else coalesce(e.rest, '') end
  end as excerpt
  from compared c
  cross join lateral (
    select max((
      select p.place::integer - 1
      from unnest(string_to_array(c.error, null), string_to_array(n.error, null)) with ordinality p (own, other, place)
      where p.own is distinct from p.other
      limit 1
    ))
    from unnest(c.neighbours) n (error)
    where n.error is not null and length(c.line) > c.room
  ) s (shared)
  -- The rest of the message, from the word in which it first differs from those neighbours.
  cross join lateral (
    select substr(c.error, length(regexp_replace(left(c.error, s.shared), E'\\w{1,10}$', '')) + 1)
  ) e (rest)
)
select
  c.queue, c.cause, c.handler, c.error_type,
  -- Show the whole message if its excerpt would still be the same as that of another error.
  case
    when min(c.error) over same <> max(c.error) over same or min(c.line) over twins <> max(c.line) over twins
      then c.line
    else c.excerpt
  end as message,
  c.failing, c.dead, c.lanes, c.exact
from cut c
window same as (partition by c.error_type, c.excerpt),
  twins as (partition by c.error_type, c.excerpt, c.queue, c.handler)
order by c.ordinality;

comment on view rdq.causes is
'What is wrong: a row for each cause of each queue that you may see, the largest first. `failing` counts the tasks that wait for
a retry, `dead` the dead letters, and `lanes` the lanes that have either. Cancelled and archived tasks do not count.

- `cause`: a fingerprint, or the name of five or more that look alike. Give it to a filter as `cause`, with the `queue`. Of a
  queue''s dead letters, at most 10,000 fingerprints are folded.
- `message`: that of one task, or the pattern of the look-alikes. It is cut so that the rows fit 120 columns, but to no less than
  20 characters. `rdq.causes()` and `rdq.failures` have it uncut. Where that would make two errors look the same,
  the words in which they differ follow, with `#` for ids.
- `exact`: false if `failing` and `lanes` are estimated from the sample of `rdq.retry_groups`. `dead` is always exact.

A notice names each cause whose latest probe has failed of another error; `rdq.cause_advice` returns that error.

It counts in all your queues, whatever the conditions of the query. `rdq.causes(filter)` reads only what matches.';

-- Returns the cause of each fingerprint in a queue, by folding them all together: up to 10,000 fingerprints of its dead
-- letters, and the given ones, usually of its retrying tasks. task_ids has a task for each given fingerprint.
-- families has results of _family(). Unless it is null, the dead letters of other families are not folded.
create or replace function rdq._members(queue text, fingerprints text[], task_ids uuid[], families text[])
returns table (fingerprint text, cause text, pattern text)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  known record;
begin
  -- A loose index scan of dead_by_cause, which reads one dead letter for each fingerprint and reason.
  with recursive hop (queue, fingerprint, reason, task_id) as (
    select _members.queue collate "C", '' collate "C", '' collate "C", null::uuid
    union all
    select d.*
    from hop h
    cross join lateral (
      select
        d.queue, d.fingerprint, d.reason,
        -- A fingerprint without a task is not folded, but keeps its place in the batches of _fold_each().
        case when families is null or rdq._family(d.handler, d.error_type) = any (families) then d.task_id end
      from rdq.dead d
      where (d.queue, d.fingerprint, d.reason) > (h.queue, h.fingerprint, h.reason)
      order by d.queue, d.fingerprint, d.reason
      limit 1
    ) d
    where d.queue = h.queue
  )
  select array_agg(h.fingerprint) as prints, array_agg(h.task_id) as ids into known
  from (select h.* from hop h where h.reason not in ('', 'CANCELLED') limit 10000) h;
  return query select f.* from rdq._fold_each(known.prints || fingerprints, known.ids || task_ids) f;
end
$$;

-- Returns one value for a handler and an error type. No cause spans two of these.
create or replace function rdq._family(handler text, error_type text) returns text
language sql stable
return array[handler, error_type]::text collate "C";

-- Does what _fold() does, but accepts repeated fingerprints, and more than 5,000, which it folds in batches.
create or replace function rdq._fold_each(fingerprints text[], task_ids uuid[])
returns table (fingerprint text, cause text, pattern text)
language plpgsql stable
as $$
begin
  return query
  select f.*
  from (
    select array_agg(t.fingerprint), array_agg(t.task_id)
    from (
      select t.*, row_number() over () % (1 + count(*) over () / 5000) as batch
      from (select distinct on (1) t.fingerprint collate "C", t.task_id from unnest(fingerprints, task_ids) t (fingerprint, task_id) order by 1, 2) t
    ) t
    group by t.batch
  ) t (prints, ids)
  cross join lateral rdq._fold(t.prints, t.ids) f;
end
$$;

-- Returns a JSON object that maps each fingerprint of a queue to its cause, or null if the caller may not see the
-- queue. It covers the dead letters and the sample of retrying tasks. With unsampled, and if the queue has a folded
-- cause, it covers all retrying tasks instead, which is slower.
create or replace function rdq._cause_names(queue text, unsampled boolean default false) returns jsonb
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  names jsonb;
  has_folded boolean;
begin
  if rdq._permitted(queue collate "C", rdq._queue_patterns('viewer')) is not true then
    return null;
  end if;
  select jsonb_object_agg(m.fingerprint, m.cause), count(distinct m.cause) < count(*) into names, has_folded
  from (
    select array_agg(r.fingerprint), array_agg(r.task_id) from rdq._retry_sample(jsonb_build_object('queue', queue)) r
  ) r (prints, ids)
  cross join lateral rdq._members(queue collate "C", r.prints, r.ids, families => null) m;
  if not (unsampled and has_folded) then
    return names;
  end if;
  return (
    select jsonb_object_agg(a.fingerprint, a.cause)
    from (
      select array_agg(rdq._cause_of(k.handler, k.attempt, null)), array_agg((k.attempt).task_id)
      from (
        -- A fingerprint is slow to compute, so take only one of each set of identical failures.
        select distinct on (a.stack collate "C", a.message collate "C", a.error_type, a.outcome, a.detail ->> 'rdq_cause', t.handler)
          t.handler, a::rdq.attempt as attempt
        from rdq.due d
        join rdq.task t on t.id = d.task_id
        cross join lateral rdq._causing_attempt(d.task_id, d.life) a
        where d.queue = _cause_names.queue collate "C" and d.has_history
      ) k
    ) k (prints, ids)
    cross join lateral rdq._fold_each(k.prints, k.ids) a
  );
end
$$;

-- Returns the fingerprint of a retrying task, if the caller may see it.
create or replace function rdq._retry_fingerprint(task_id uuid) returns text
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return (
    select rdq._cause_of(t.handler, a, null)
    from rdq.due d
    join rdq.task t on t.id = d.task_id
    cross join lateral rdq._causing_attempt(d.task_id, d.life) a
    where d.task_id = _retry_fingerprint.task_id and rdq._permitted(d.queue, rdq._queue_patterns('viewer'))
  );
end
$$;

create or replace view rdq.failures with (security_barrier) as
select f.task_id, q.queue, f.cause, f.fingerprint, f.status, f.handler, f.lane, f.error_type,
  rdq._shown_message(f.message, q.queue, (select rdq._whole_in())) collate "default" as message, f.failed_at,
  f.error_class, f.code_version, f.dead_reason, f.next_attempt_at, f.redrive_id
from rdq.queue q
-- The subqueries that call _cause_names() depend only on the queue, so each runs at most once for a queue, and only if
-- a cause is needed. "between" makes the planner expect few rows and use an index. With "=", it would read the whole
-- table for each small queue if another queue is large.
cross join lateral (
  select
    d.task_id, coalesce((select rdq._cause_names(q.queue)) ->> d.fingerprint, d.fingerprint) collate "C" as cause, d.fingerprint,
    'DEAD' as status, d.handler, (select t.lane from rdq.task t where t.id = d.task_id) as lane, d.error_type, d.message,
    d.dead_at as failed_at, d.error_class, d.code_version, d.reason as dead_reason, null::timestamptz as next_attempt_at, d.redrive_id
  from rdq.dead d
  where d.queue between q.queue and q.queue and d.reason <> 'CANCELLED'
  union all
  select
    d.task_id,
    coalesce((select rdq._cause_names(q.queue)) ->> p.fingerprint, (select rdq._cause_names(q.queue, true)) ->> p.fingerprint, p.fingerprint),
    p.fingerprint, 'PENDING', t.handler, t.lane, coalesce(a.error_type, nullif(a.outcome, 'FAILED')), left(a.message, 200),
    a.finished_at, a.error_class, a.code_version, null, d.due_at,
    (select o.redrive_id from rdq.redriven o where o.task_id = d.task_id and o.life = d.life and o.redrive_id is distinct from o.recovery_id limit 1)
  from (
    select d.* from rdq.due d where d.lane_id is null union all select d.* from rdq.due d where d.lane_id is not null
  ) d
  left join rdq.task t on t.id = d.task_id
  -- The same search as in _causing_attempt(), repeated here because the view's readers would need the right to call
  -- that function, which checks no access.
  cross join lateral (
    select a.* from rdq.attempt a
    where a.task_id = d.task_id and (
      a.outcome <> 'RELEASED' or a.error_type = 'SNOOZED'
      or a.attempt_no = (select u.attempt_no from rdq._unroutable u where u.task_id = d.task_id)
    )
    order by a.attempt_no desc limit 1
  ) a
  cross join lateral (select rdq._retry_fingerprint(a.task_id) collate "C" as fingerprint offset 0) p
  where d.queue between q.queue and q.queue and d.has_history and a.life = d.life and a.outcome <> 'SUCCEEDED'
    and (a.outcome = 'RELEASED' and a.error_type = 'SNOOZED') is not true
) f
where (select rdq._queue_patterns('viewer')) is null
  or q.queue like any ((select rdq._queue_patterns('viewer'))::text[]);

comment on view rdq.failures is
'A row for each task that is dead or waits for a retry: `status` is `DEAD` or `PENDING`. It shows the queues that you may
see. Cancelled and archived tasks are left out, and so is a task while it runs. `cause` is that of `rdq.causes`. The
error is that of the last attempt, with the first 200 characters of its message. `failed_at` is when that attempt ended,
or when the task died. `redrive_id` is the bulk redrive after which it has failed again.

Conditions on `task_id`, `queue` and `status` use indexes. `cause` and `fingerprint` are computed only if the query has them: that
costs a look at the causes of the queue, and 0.2 ms for each retrying task. So add `status = ''DEAD''` if you want no others. If the queue has a
folded cause, the first fingerprint that its sample has missed makes the query read all its retrying tasks once.
A redacted `message` costs 0.1 ms for each row that matches, also for those that `order by` and `limit` then drop.';
