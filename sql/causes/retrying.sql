-- Retrying: the tasks that have failed and wait for their next attempt, grouped by the causes that they would die of.
--
-- Nothing is stored for this. A fingerprint costs as much as a claim and a failure together, and a ticket does not say
-- why it waits, so both are found out when somebody looks. A look has three steps, and a budget for the dear ones:
--
--   step                              costs for each   for at most   shared fairly between
--   draw tickets (sample.sql)         0.2 us           all
--   look up the last attempt          20 us            5,000         queues, lanes, and due now, within an hour or later
--   compute its fingerprint           100 us           1,000         queues, handlers, error types and lanes
--
-- Within the budgets, the answer is exact. Beyond them it is a stratified sample, and says so: small strata are taken
-- whole, and each task of a large one has a weight, the number of tasks that it stands for. Tasks are drawn by a hash of
-- their id, so two looks agree.

create or replace function rdq.retry_groups(filter jsonb default '{}', max_rows integer default 100)
returns table (
  fingerprint text,
  handler text,
  error_type text,
  count bigint,
  estimated boolean,
  queues text[],
  first_failed_at timestamptz,
  last_failed_at timestamptz,
  next_attempt_at timestamptz,
  held jsonb,
  sample_task_id uuid,
  sample_message text,
  messages jsonb,
  other_messages bigint,
  lanes jsonb,
  other_lanes bigint
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  whole_in constant jsonb := rdq._whole_in();
  listed bigint;
begin
  perform rdq._check_count('max_rows', max_rows);
  return query
  select
    g.fingerprint, g.handler, g.error_type, g.size, g.estimated, g.queues, g.first_at, g.last_at, g.next_at,
    rdq._count_holds(g.holds, g.weights), g.ids[1], g.texts[1],
    m.messages, greatest(g.size - rdq._total_count(m.messages), 0),
    l.lanes, l.others
  from (
    select
      r.fingerprint, min(r.handler) as handler, min(r.error_type) as error_type, round(sum(r.weight))::bigint as size,
      bool_or(r.is_sample) as estimated, array_agg(distinct r.queue) as queues, min(r.first_failed_at) as first_at,
      max(r.failed_at) as last_at, min(r.due_at) as next_at, array_agg(r.task_id) as ids,
      array_agg(rdq._shown_message(r.message, r.queue, whole_in)) as texts,
      array_agg(r.lane) as names, array_agg(r.held_by) as holds, array_agg(r.weight) as weights
    from (select r.* from rdq._retrying(rdq._retry_filter(filter)) r order by r.failed_at desc, r.task_id desc) r
    group by r.fingerprint
    order by size desc, r.fingerprint
    limit max_rows
  ) g
  cross join lateral rdq._frequent_messages(g.texts, g.weights) m (messages)
  cross join lateral (
    select
      coalesce(jsonb_agg(jsonb_build_object('lane', l.lane, 'count', round(l.size)) order by l.place) filter (where l.place <= 5), '[]') as lanes,
      round(coalesce(sum(l.size) filter (where l.place > 5), 0))::bigint as others
    from (
      select l.lane, sum(l.weight) as size, row_number() over (order by sum(l.weight) desc, l.lane collate "C") as place
      from unnest(g.names, g.weights) l (lane, weight)
      where l.lane is not null
      group by l.lane
    ) l
  ) l
  order by g.size desc, g.fingerprint;
  get diagnostics listed = row_count;
  perform rdq._say_if_cut(listed, max_rows);
end
$$;

comment on function rdq.retry_groups(jsonb, integer) is
'Groups the retrying tasks by their cause, with the largest group first. A task is retrying if it is `PENDING` and its
last attempt since the last redrive has failed or vanished; a release counts only once no worker has taken its handler
for ten minutes. Its `fingerprint` is the one that it gets if it dies of that attempt. A task that has snoozed since is
not retrying.

`filter` is that of `rdq.dlq_list`, but the keys that select only dead letters are refused: `dead_reason`, `redrive_id`
and `task_ids`. `since` and `until` limit the time of the last failure.

- `estimated`: the counts come from a sample. They are exact while at most 1,000 tasks are retrying, and at most 5,000
  wait that are retrying, were redriven, or have an id or a dedupe key of their producer''s. A sample is fair to small
  queues and lanes, but may miss a cause that has less than 0.5 % of the tasks of its own queue and lane.
- `next_attempt_at`: the earliest of the group. It is in the past if a task is held, or waits for a worker.
- `held`: how many cannot start even when they are due, by the causes `queue_paused`, `paused` and `breaker` of
  `rdq.lanes`, such as `{"breaker": 3}`
- `messages`, `lanes`: the five most frequent, each with its `count`; `other_messages` and `other_lanes` count the tasks
  that have others

Errors: RD001, RD002, RD007.';

create or replace function rdq.retry_list(filter jsonb default '{}', max_rows integer default 100, after text default null)
returns table (
  task_id uuid,
  queue text,
  handler text,
  lane text,
  fingerprint text,
  error_class text,
  error_type text,
  message text,
  failed_at timestamptz,
  attempt_count integer,
  attempt_limit integer,
  limit_reason text,
  next_attempt_at timestamptz,
  held_by text,
  sampled boolean,
  page text
)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  last_row constant record := rdq._page_end(after collate "C");
  whole_in constant jsonb := rdq._whole_in();
  listed bigint;
begin
  perform rdq._check_count('max_rows', max_rows);
  return query
  select
    r.task_id, r.queue, r.handler, r.lane, r.fingerprint, r.error_class, r.error_type,
    rdq._shown_message(r.message, r.queue, whole_in), r.failed_at,
    b.spent, b.attempt_limit, b.limit_reason, r.due_at, r.held_by, r.is_sample, rdq._page(r.due_at, r.task_id)
  from (
    select r.*
    from rdq._retrying(rdq._retry_filter(filter)) r
    where after is null or (r.due_at, r.task_id) > (last_row.at, last_row.task_id)
    order by r.due_at, r.task_id
    limit max_rows
  ) r
  cross join lateral rdq._budget(r.task_id) b
  order by r.due_at, r.task_id;
  get diagnostics listed = row_count;
  perform rdq._say_if_cut(listed, max_rows);
end
$$;

comment on function rdq.retry_list(jsonb, integer, text) is
'Returns a page of the tasks that `rdq.retry_groups` counts for a filter. They are in the order of their next attempts.
`attempt_limit` and `limit_reason` are those of `rdq.attempt_limit`. If `sampled` is true, the pages have only the tasks
of a sample; `rdq.tasks(queue, ''PENDING'')` has all.

For the next page, give the value of `page` in the last row as `after`. Errors: RD001, RD002, RD007.';

create or replace function rdq.attempt_limit(task_id uuid) returns table (attempt_limit integer, limit_reason text)
language sql stable security definer rows 1
set search_path = pg_catalog, pg_temp
as $$
  select b.attempt_limit, b.limit_reason
  from rdq._budget(task_id) b
  where rdq._permitted(b.queue, rdq._queue_patterns('viewer'))
$$;

comment on function rdq.attempt_limit(uuid) is
'Returns the `attempt_count` at which a task dies if it goes on failing alike. The dead reason is then `AMBIGUOUS`,
`VANISHED`, or `EXHAUSTED` if the limit is its `max_attempts`. A deadline may end it sooner, and progress restarts the
count. Returns no row for a task that does not exist, or that you may not see.';

-- Returns how many attempts of its budget a task has spent, and the number at which it will die if it goes on failing
-- in the same way (attempt_limit), with the dead reason that it would get.
create or replace function rdq._budget(task_id uuid)
returns table (queue text, spent integer, attempt_limit integer, limit_reason text)
language plpgsql stable rows 1
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return query
  select t.queue, h.spent::integer, l.attempt_limit, l.reason
  from (
    select t.id, t.queue, rdq._policy(q.settings, t.handler, t.max_attempts, rdq._has_policies(array[t.queue])) as policy
    from rdq.task t
    cross join lateral (select q as settings from rdq.queue q where q.queue = t.queue limit 1) q
    where t.id = _budget.task_id
    limit 1
  ) t
  cross join lateral (
    select
      coalesce((select d.life from rdq.due d where d.task_id = t.id), (select l.life from rdq.lease l where l.task_id = t.id)) as live,
      (select x.life from rdq.dead x where x.task_id = t.id) as dead
    offset 0
  ) life
  cross join lateral rdq._spending(t.id, coalesce(life.live, life.dead), true, t.policy) h
  left join lateral rdq._last_failure(t.id, coalesce(life.live, life.dead)) a on true
  cross join lateral rdq._attempt_limit(
    a.outcome, rdq._counted_class(a.error_class, a.detail, t.policy), h.spent, (t.policy).max_attempts,
    h.ambiguous, (t.policy).ambiguous_attempts, h.vanished, (t.policy).vanish_limit, life.live is not null
  ) l;
end
$$;

-- Returns the last attempt of this life that failed or vanished, also if the task has snoozed since.
create or replace function rdq._last_failure(task_id uuid, life integer) returns setof rdq.attempt
language sql stable
-- The planner inlines this function into the calling query. Reads the index attempt_pkey backwards.
as $$
  select a.*
  from (
    select a.* from rdq.attempt a
    where a.task_id = _last_failure.task_id and rdq._is_result_or_snooze(a.outcome, a.error_type)
    order by a.attempt_no desc limit 1
  ) latest
  cross join lateral (
    select latest.* where latest.outcome <> 'RELEASED'
    union all
    select r.* from rdq._last_result(latest.task_id, latest.attempt_no) r where latest.outcome = 'RELEASED'
    limit 1
  ) a
  where a.life = _last_failure.life and a.outcome <> 'SUCCEEDED'
$$;

-- Reads a filter over retrying tasks. Refuses (RD001, RD002, RD007) one that is not valid, or names a queue that the
-- caller may not see.
create or replace function rdq._retry_filter(filter jsonb) returns jsonb
language plpgsql stable
as $$
begin
  perform rdq._check_keys('filter', filter, array(select k.key from rdq._filter_keys() k where k.of_retrying));
  filter := rdq._read_filter(filter);
  if filter ? 'queue' then
    perform rdq._require('viewer', filter ->> 'queue'), rdq._queue(filter ->> 'queue');
  end if;
  return filter;
end
$$;

-- Returns the fingerprints that a filter selects. If it names a folded cause, its list of members came from a sample
-- and may be incomplete. So this folds the given fingerprints (task_ids has a task of each), and adds those with that
-- cause.
create or replace function rdq._selected_fingerprints(filter jsonb, fingerprints text[], task_ids uuid[]) returns text[]
language plpgsql stable
as $$
begin
  return rdq._fingerprints(filter) || array(
    select f.fingerprint from rdq._fold_each(fingerprints, task_ids) f where f.cause = filter ->> 'cause' and filter -> 'fingerprints' -> 1 is not null
  );
end
$$;

-- Returns the rows of _retry_sample() with what a list shows of each. message is not redacted yet.
create or replace function rdq._retrying(filter jsonb)
returns table (
  task_id uuid,
  queue text,
  handler text,
  lane text,
  fingerprint text,
  error_class text,
  error_type text,
  message text,
  first_failed_at timestamptz,
  failed_at timestamptz,
  due_at timestamptz,
  held_by text,
  weight double precision,
  is_sample boolean
)
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return query
  select
    r.task_id, r.queue, r.handler, (select rdq._clip(t.lane, 1024) from rdq.task t where t.id = r.task_id),
    r.fingerprint, a.error_class, r.error_type, left(a.message, 200),
    case r.attempt_no when 1 then r.failed_at else rdq._failing_since(r.task_id, r.life, r.is_release) end,
    r.failed_at, r.due_at, h.held_by, r.weight, r.is_sample
  from rdq._retry_sample(filter) r
  cross join lateral (
    select a.error_class, a.message from rdq.attempt a
    where (a.task_id, a.attempt_no) = (r.task_id, r.attempt_no) limit 1
  ) a
  cross join lateral rdq._hold_reason(r.queue, r.lane_id) h (held_by);
end
$$;

-- Returns the retrying tasks that match a filter, in the queues that the caller may see: all of them, or a stratified
-- sample of about 1,000. weight is how many tasks a row stands for. is_sample says that tasks which may have the same
-- cause were left out. attempt_no is that of _causing_attempt().
create or replace function rdq._retry_sample(filter jsonb)
returns table (
  task_id uuid, queue text, handler text, lane_id uuid, life integer, attempt_no integer, is_release boolean,
  fingerprint text, error_type text, failed_at timestamptz, due_at timestamptz, weight double precision,
  is_sample boolean
)
language plpgsql stable
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  queues constant text[] := coalesce(
    rdq._queues_within(filter, rdq._queue_patterns('viewer')), array(select q.queue from rdq.queue q)
  );
  conditions constant jsonb := rdq._live_filter(filter) - 'queue';
  has_conditions constant boolean := conditions <> '{}';
  names_causes constant boolean := filter ?| '{fingerprint,fingerprints}';
begin
  return query
  with ticket as materialized (
    select d.* from rdq._sample_tickets(queues, filter ->> 'lane', rdq._most_tasks_looked_up()) d
  ),
  -- error_hash is the same for tasks that have failed in the very same way, as many do in an outage.
  failed as materialized (
    select
      d.*, t.handler, a.error_type, a.attempt_no, a.outcome, a.finished_at,
      hash_array_extended(
        array[a.message collate "C", a.stack, t.handler, a.error_type, a.outcome, a.detail ->> 'rdq_cause', a.queue], 0
      ) as error_hash
    from ticket d
    cross join lateral rdq._causing_attempt(d.task_id, d.life) a
    cross join lateral (select t.handler from rdq.task t where t.id = d.task_id limit 1) t
    where case when has_conditions
      then rdq._matches(rdq._as_letter(d.task_id, d.queue, t.handler, d.life, d.lane_id, a), conditions, null)
      else true
    end
  ),
  stratum as materialized (
    select f.queue, f.handler, f.error_type, f.lane_id, count(*) as size, sum(f.weight) as weight,
      array_agg(f) as tasks
    from failed f
    where (select count(*) from failed) > rdq._most_tasks_drawn()
    group by 1, 2, 3, 4
  ),
  share as materialized (
    select rdq._most_share(array(select s.size from stratum s), rdq._most_tasks_drawn()) as most
  ),
  drawn as materialized (
    select f.*, 1::double precision as scale, false as is_thinned from failed f where not exists (select from stratum)
    union all
    -- A systematic sample: the chances of the strata are added to a running sum, and each gets a task for every whole
    -- number that it passes. So it is fair even if there are more strata than tasks to draw. The weights of a handler
    -- and an error type are then scaled to add up to what they were, which _most_retrying() relies on.
    select
      f.*, s.total / sum(f.weight / s.chance) over (partition by f.queue, f.handler, f.error_type) / s.chance,
      s.is_thinned
    from (
      select
        s.tasks, c.chance, bool_or(c.chance < 1) over family as is_thinned, sum(s.weight) over family as total,
        0.5 + sum(c.chance * s.size) over earlier - c.chance * s.size as reached
      from stratum s
      cross join lateral (select least((select m.most from share m) / s.size, 1) as chance) c
      window family as (partition by s.queue, s.handler, s.error_type),
        earlier as (order by s.queue, s.handler, s.error_type, s.lane_id rows unbounded preceding)
    ) s
    cross join lateral (
      select f.*
      from unnest(s.tasks) f (
        task_id uuid, queue text collate "C", lane_id uuid, due_at timestamptz, life integer, weight double precision,
        handler text collate "C", error_type text collate "C", attempt_no integer, outcome text collate "C",
        finished_at timestamptz, error_hash bigint
      )
      order by uuid_hash_extended(f.task_id, 1)
      limit case when s.chance < 1 then floor(s.reached + s.chance * cardinality(s.tasks)) - floor(s.reached) end
    ) f
  ),
  named as materialized (
    select d.*, min((
      select rdq._cause_of(d.handler, a, null) collate "C"
      from rdq.attempt a
      where (a.task_id, a.attempt_no) = (d.task_id, d.attempt_no)
    )) filter (where d.place = 1) over (partition by d.error_hash) as fingerprint
    from (select d.*, row_number() over (partition by d.error_hash) as place from drawn d) d
  )
  select
    n.task_id, n.queue, n.handler, n.lane_id, n.life, n.attempt_no, n.outcome = 'RELEASED', n.fingerprint,
    coalesce(n.error_type, nullif(n.outcome, 'FAILED')), n.finished_at, n.due_at, n.weight * n.scale,
    n.is_thinned or (n.queue in (select d.queue from ticket d where d.weight <> 1)) is true
  from named n
  where not names_causes or starts_with(n.fingerprint, coalesce(filter ->> 'fingerprint', ''))
    and (not filter ? 'fingerprints' or n.fingerprint = any (
      (select rdq._selected_fingerprints(filter, array_agg(n.fingerprint), array_agg(n.task_id)) from named n)::text[]
    ));
end
$$;

-- Returns when a retrying task first failed in a life or, with is_release, was first released. If it had snoozed before
-- that, only the attempts since its last snooze count.
create or replace function rdq._failing_since(task_id uuid, life integer, is_release boolean) returns timestamptz
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
#variable_conflict use_variable
declare
  after_no integer := 0;
  earliest record;
begin
  -- Reads the index attempt_pkey forwards. If it meets a snooze first, it searches once more, from the task's last
  -- snooze on.
  loop
    select a.finished_at, rdq._is_snooze(a.outcome, a.error_type) as is_snooze into earliest
    from rdq.attempt a
    where a.task_id = task_id and a.attempt_no > after_no and a.life = life
      and ((a.outcome = 'RELEASED') = is_release or rdq._is_snooze(a.outcome, a.error_type))
    order by a.attempt_no limit 1;
    exit when earliest.is_snooze is not true;
    select a.attempt_no into after_no from rdq.attempt a
    where a.task_id = task_id and rdq._is_snooze(a.outcome, a.error_type) order by a.attempt_no desc limit 1;
  end loop;
  return earliest.finished_at;
end
$$;

-- Returns one row: what keeps the tasks of a lane from starting even when they are due, which is 'queue_paused',
-- 'paused' or 'breaker'; or null. Rates and concurrency limits do not count, since they only delay a task.
create or replace function rdq._hold_reason(queue text, lane_id uuid) returns setof text
language sql stable
-- The planner inlines this function into the calling query.
as $$
  select case
    when (select q.paused_at from rdq.queue q where q.queue = _hold_reason.queue) is not null then 'queue_paused'
    when (select l.paused_until from rdq.lane l where l.lane_id = _hold_reason.lane_id) > clock_timestamp() then 'paused'
    when (select g.open_until from rdq.gate g where g.lane_id = _hold_reason.lane_id) > clock_timestamp() then 'breaker'
  end
$$;

-- Counts the results of _hold_reason() by value, as in {"breaker": 3}. weights is for tasks from a sample.
create or replace function rdq._count_holds(holds text[], weights double precision[] default null) returns jsonb
language sql immutable
return (
  select coalesce(jsonb_object_agg(c.held_by, c.size), '{}')
  from (
    select h.held_by, round(sum(coalesce(h.weight, 1))) as size
    from unnest(holds, weights) h (held_by, weight)
    where h.held_by is not null
    group by h.held_by
  ) c
);
