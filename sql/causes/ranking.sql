-- The ranking of causes: computes a page of rdq.causes, the largest first. failure.sql defines the terms.
--
-- Every queue is counted, from its indexes. Only the queues that may have a cause on the page are sampled and folded,
-- and only the causes on the page are described.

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
