-- Selection: which tasks a verb is applied to. It is a filter, or a list of ids, in some of these states:
--
--   waiting   due, and has not failed in this life      dead        a dead letter
--   retrying  due after a failure                       archived    a dead letter that was put aside
--   running   held by a worker                          succeeded   can be selected only by its id
--
-- Previews and runs read it with _choose(). A task of a queue in which the caller is no operator is never selected, and
-- its id counts as unknown.

-- Evaluates the selection of a run. Returns a row for each state of the selected tasks, with their number, their
-- numbers by queue, and their ids, oldest first; the ids of a filter only if with_ids. Further rows count the tasks that
-- are left out, with the reason in left_out.
create or replace function rdq._choose(run rdq.run, task_ids uuid[], with_ids boolean default true)
returns table (state text, left_out text, tasks bigint, queues jsonb, ids uuid[])
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
set work_mem = '32MB'
as $$
declare
  criteria constant jsonb := rdq._criteria(run);
  listed constant uuid[] := case when task_ids is not null then array(select distinct t.id from unnest(task_ids) t (id) order by 1) end;
  keeps_order constant boolean := not run.is_open and exists (select from rdq.queue q where rdq._waits_for_dead(q));
begin
  return query
  with chosen as not materialized (
    select s.* from rdq._selected(run, criteria, listed) s
  ),
  kind as materialized (
    select
      c.state, c.left_out, count(*) as tasks, array_agg(c.queue) filter (where not criteria ? 'queue') as queues,
      array_agg(c.task_id order by c.at, c.seq, c.task_id) filter (where with_ids or listed is not null) as ids
    from (
      select c.task_id, c.queue, c.state, c.left_out, c.at, 0::bigint as seq from chosen c where not keeps_order
      union all
      -- In a strict lane, sort each letter no later than the letters behind it. If those were sent first, they would
      -- fill the run's window and could not run.
      select c.task_id, c.queue, c.state, c.left_out,
        case when c.seq is null then c.at else min(c.at) over (partition by c.lane_id, c.seq is null order by c.seq desc) end, c.seq
      from chosen c
      where keeps_order
    ) c
    group by c.state, c.left_out
  )
  select
    k.state, k.left_out, k.tasks,
    coalesce(
      (select jsonb_object_agg(q.queue, q.tasks) from (select q.queue, count(*) as tasks from unnest(k.queues) q (queue) group by 1) q),
      jsonb_build_object(coalesce(criteria ->> 'queue', ''), k.tasks)
    ),
    case when k.left_out is null then k.ids end
  from kind k
  union all
  select null, case when t.queue is null then 'unknown' when t.state = any (run.states) then 'unmatched' else t.state end, count(*), null, null
  from rdq._states_of(array(select unnest(listed) except select unnest(k.ids) from kind k), run.queues) t
  where cardinality(listed) > (select coalesce(sum(k.tasks), 0) from kind k)
  group by 2
  union all
  select null, 'repeated', cardinality(task_ids) - cardinality(listed), null, null where cardinality(task_ids) > cardinality(listed);
end
$$;

-- Returns the filter with which a run selects its tasks: run.filter, limited to what had happened when the run began.
-- For a redrive without a list of ids, _redrivable() also leaves out cancelled letters.
create or replace function rdq._criteria(run rdq.run) returns jsonb
language sql stable
return rdq._until(
  case when run.verb = 'redrive' and not run.is_listed then rdq._redrivable(run.filter) else run.filter end - 'expired',
  run.began_at + interval '1 microsecond'
);

-- Returns the tasks that match criteria, among task_ids unless that is null. seq is set only for a dead letter that
-- blocks its strict lane. left_out is the reason why the verb will not take a task although it matches.
create or replace function rdq._selected(run rdq.run, criteria jsonb, task_ids uuid[])
returns table (task_id uuid, queue text, state text, at timestamptz, lane_id uuid, seq bigint, left_out text)
language sql stable
-- The planner inlines this function into the calling query. With a custom plan, the planner then drops the branches for
-- states that the run does not select.
as $$
  select
    d.task_id, d.queue, case when d.archived_at is null then 'dead' else 'archived' end, d.dead_at, d.lane_id, case when d.blocks then d.seq end,
    case
      when rdq._spares(run) and d.task_id in (select rdq._yet_to_send(rdq._spared_redrives(run))) then 'redriving'
      when run.verb = 'archive' and d.blocks then 'blocking'
      -- An operator who names a lane wants it to continue where it has stopped. So letters that the lane has passed are
      -- left out, instead of making the whole call fail.
      when run.verb = 'redrive' and criteria ? 'lane' and not run.out_of_order
        and rdq._is_out_of_order(d.task_id, run.to_queue, run.to_handler) then 'out_of_order'
    end
  from rdq._letters_of(run, criteria, task_ids) d where run.verb <> 'cancel'
  union all
  select l.task_id, l.queue, l.state, l.at, null, null, null
  from rdq._live(run, criteria, coalesce(task_ids, nullif(rdq._task_ids(criteria), '{}'))) l
  -- Live tasks cannot match a key that only dead letters have. task_ids is an exception here: rdq.dlq_list finds only
  -- dead letters by it, but a verb also finds live tasks.
  where run.states && '{waiting,retrying,running}' and not criteria - 'task_ids' ?| rdq._keys_of_letters()
  union all
  select c.task_id, c.queue, 'dead', c.at, null, null, null from rdq._letters_to_cancel(run, criteria, task_ids) c where run.verb = 'cancel'
  union all
  select t.task_id, t.queue, t.state, null, null, null, null
  from rdq._states_of(coalesce(task_ids, rdq._task_ids(criteria)), run.queues) t
  -- _matches() needs a ticket, and a succeeded task has none. So task_ids, queue and until are tested here, and a
  -- filter with any other key selects no succeeded task.
  where 'succeeded' = any (run.states) and criteria - '{task_ids,queue,until}'::text[] = '{}' and t.state = 'succeeded'
    and t.queue = coalesce(criteria ->> 'queue', t.queue)
    and (not criteria ? 'task_ids' or t.task_id = any (rdq._task_ids(criteria)))
    and (select a.finished_at >= rdq._bound(criteria, 'until') from rdq.attempt a where a.task_id = t.task_id order by a.attempt_no desc limit 1) is not true
$$;

-- Returns the ids of the tasks that a run selects, some perhaps twice. If chosen is not null, it has those already
-- selected in states other than dead, and only dead letters are searched. The caller must have the planner settings of
-- _choose().
create or replace function rdq._selected_ids(run rdq.run, task_ids uuid[], chosen uuid[]) returns table (task_id uuid)
language plpgsql stable
as $$
declare
  criteria constant jsonb := rdq._criteria(run);
begin
  run.states := array(select s.state from unnest(run.states) s (state) where chosen is null or s.state = 'dead');
  return query select unnest(chosen) union all select s.task_id from rdq._selected(run, criteria, task_ids) s where s.left_out is null;
end
$$;

-- Returns the tickets of the dead letters that a run selects, as rows of rdq.archived; archived_at is null unless a
-- letter is archived. Letters that recovery has sent for an extra attempt are included, although they are not in
-- rdq.dead. Those that the run has left out as expired are not.
create or replace function rdq._letters_of(run rdq.run, criteria jsonb, task_ids uuid[]) returns setof rdq.archived
language sql stable
-- The planner inlines this function into the calling query.
as $$
  select l.*
  from (
    select d.*, null::timestamptz from rdq._dead_matching(criteria, run.queues) d
    where 'dead' = any (run.states) and task_ids is null
    union all
    select a.* from rdq._archived_matching(criteria, run.queues) a
    where 'archived' = any (run.states) and task_ids is null
    union all
    select a.* from rdq._letters_among(task_ids, run.states) a
    where task_ids is not null and rdq._matches(rdq._letter(a), criteria, run.queues) is true
    union all
    select d.*, null from rdq._letters_out(task_ids) d
    where 'dead' = any (run.states) and rdq._matches(d, criteria, run.queues) is true
  ) l
  where (run.left_out ? 'expired') is not true or l.task_id not in (select e.task_id from rdq._expired_letters(run) e)
$$;

-- Looks up tasks by id in rdq.dead if states has 'dead', and in rdq.archived if it has 'archived'. Returns their
-- tickets.
create or replace function rdq._letters_among(task_ids uuid[], states text[]) returns setof rdq.archived
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  -- "between" and "order by task_id" force the primary keys, which alone have that order. With "=", in a table that was
  -- analyzed while empty, the planner might pick any index that has task_id, and read all of it for each id.
  return query
  select l.*
  from unnest(task_ids) g (id)
  cross join lateral (
    (select d.*, null::timestamptz from rdq.dead d where 'dead' = any (states) and d.task_id between g.id and g.id order by d.task_id limit 1)
    union all
    (select a.* from rdq.archived a where 'archived' = any (states) and a.task_id between g.id and g.id order by a.task_id limit 1)
    limit 1
  ) l;
end
$$;

-- Returns the selected tasks that wait or run. The conditions on errors apply to the last failure, and so do those on times,
-- except that a cancel goes by the time of the submit.
create or replace function rdq._live(run rdq.run, criteria jsonb, task_ids uuid[])
returns table (task_id uuid, queue text, state text, at timestamptz)
language plpgsql stable
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  queues constant text[] := coalesce(rdq._queues_within(criteria, run.queues), array(select q.queue from rdq.queue q));
  lane_ids constant uuid[] := case when criteria ? 'lane' then rdq._lane_ids(criteria ->> 'lane') end;
  by_cause constant boolean := criteria ?| '{fingerprint,fingerprints}';
  -- Whether a release for lack of a handler counts as a failure. Normally such an unroutable task is 'waiting', and no
  -- filter on errors matches it. It is 'retrying', as rdq.causes shows it, only if the caller asks for it: by its
  -- fingerprint, by the error type RELEASED, or in a redrive by its id.
  counts_release constant boolean := by_cause or criteria @> '{"error_type": "RELEASED"}'
    or run.verb = 'redrive' and (run.is_listed or criteria ? 'task_ids');
  -- The keys for _matches(). The query tests the other three itself: queue together with the caller's rights, and since
  -- and until against a time that depends on the verb.
  conditions constant jsonb := rdq._live_filter(criteria) - '{queue,since,until}'::text[];
begin
  return query
  with ticket as not materialized (
    select d.task_id, d.queue, d.life, d.lane_id, d.has_history, false as runs from rdq.due d where d.lane_id is null
    union all
    select d.task_id, d.queue, d.life, d.lane_id, d.has_history, false from rdq.due d where d.lane_id is not null
    union all
    select l.task_id, l.queue, l.life, l.lane_id, true, true from rdq.lease l where 'running' = any (run.states)
  ),
  named as not materialized (
    select d.task_id, d.queue, d.life, d.lane_id, d.has_history, false as runs
    from unnest(task_ids) g (id) cross join lateral (select d.* from rdq.due d where d.task_id = g.id limit 1) d
    union all
    select l.task_id, l.queue, l.life, l.lane_id, true, true
    from unnest(task_ids) g (id) cross join lateral (select l.* from rdq.lease l where l.task_id = g.id limit 1) l
    where 'running' = any (run.states)
  ),
  candidate as not materialized (
    select k.task_id, k.queue, s.state, s.at, t.handler, f.failure
    from (select k.* from ticket k where task_ids is null union all select k.* from named k where task_ids is not null) k
    left join lateral (
      select a from rdq._causing_attempt(k.task_id, k.life, counts_release) a where k.has_history
    ) f (failure) on true
    cross join lateral (select t.handler, t.created_at, t.run_at from rdq.task t where t.id = k.task_id limit 1) t
    cross join lateral (
      select
        case when k.runs then 'running' when (f.failure).task_id is null then 'waiting' else 'retrying' end as state,
        case run.verb when 'cancel' then t.created_at else (f.failure).finished_at end as at
    ) s
    where k.queue = any (queues) and (lane_ids is null or k.lane_id = any (lane_ids)) and s.state = any (run.states)
      and (k.has_history or 'waiting' = any (run.states))
      -- A redrive ends a backoff, but not the wait for a task's own run_at.
      and (run.verb = 'redrive' and t.run_at > run.began_at) is not true
      and s.at >= coalesce(rdq._bound(criteria, 'since'), '-infinity') and s.at < coalesce(rdq._bound(criteria, 'until'), 'infinity')
      and k.task_id not in (select o.task_id from rdq._letters_out(null) o)
      and rdq._matches(rdq._as_letter(k.task_id, k.queue, t.handler, k.life, k.lane_id, f.failure), conditions, null)
  ),
  matching (task_id, queue, state, at, fingerprint) as materialized (
    select unnest(array_agg(c.task_id)), unnest(array_agg(c.queue)), unnest(array_agg(c.state)), unnest(array_agg(c.at)),
      unnest(rdq._causes_of(array_agg(c.handler), array_agg(c.failure)))
    from (select c.*, row_number() over (rows unbounded preceding) as place from candidate c where c.failure is distinct from null) c
    group by c.place / 1000
  )
  select c.task_id, c.queue, c.state, c.at from candidate c where not by_cause
  union all
  select m.task_id, m.queue, m.state, m.at
  from matching m
  where by_cause and (not criteria ? 'fingerprint' or m.fingerprint = criteria ->> 'fingerprint')
    and (not criteria ? 'fingerprints' or m.fingerprint = any (
      (select rdq._selected_fingerprints(criteria, array_agg(m.fingerprint), array_agg(m.task_id)) from matching m)::text[]
    ));
end
$$;

-- Returns the queue of a task, and its state.
create or replace function rdq._state_of(id uuid) returns table (queue text, state text)
language sql stable
-- The planner inlines this function into the calling query. "between" and "order by" force the primary keys, as in
-- _letters_among(), if the caller has the planner settings of that function.
as $$
  select t.queue, coalesce(
    (
      select coalesce(
        (select 'retrying' from rdq._causing_attempt(d.task_id, d.life, counts_release => false)), 'waiting'
      )
      from rdq.due d where d.task_id = t.id
    ),
    (select 'running' from rdq.lease l where l.task_id = t.id),
    (select 'dead' from rdq.dead d where d.task_id between t.id and t.id order by d.task_id limit 1),
    (select 'archived' from rdq.archived a where a.task_id between t.id and t.id order by a.task_id limit 1),
    'succeeded'
  )
  from rdq.task t
  where t.id = _state_of.id
  limit 1
$$;

-- Returns the queue and the state of each task. Both are null if it does not exist, or if its queue does not match
-- patterns, the queues that the caller may access.
create or replace function rdq._states_of(task_ids uuid[], patterns text[]) returns table (task_id uuid, queue text, state text)
language plpgsql stable
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
begin
  return query select g.id, t.queue, t.state from unnest(task_ids) g (id) left join lateral rdq._state_of(g.id) t on rdq._permitted(t.queue, patterns);
end
$$;

-- Analyzes those of the main tables whose statistics say that they are nearly empty, but which have filled since. With
-- such statistics the planner takes any index for as good as the primary key, and may read all of it for each lookup.
create or replace function rdq._analyze_flooded() returns void
language plpgsql
as $$
declare
  flooded regclass;
begin
  for flooded in
    select c.oid
    from pg_class c
    where c.oid = any ('{rdq.task,rdq.attempt,rdq.due,rdq.dead,rdq.archived,rdq.redriven}'::regclass[])
      and c.reltuples between 0 and 100
      and (
        pg_relation_size(c.oid) / current_setting('block_size')::integer > 2 * c.relpages + 10
        -- A table that was emptied keeps its pages, so it can fill again without growing. The counters of live rows
        -- show that, although they may lag or be switched off.
        or c.relpages > 10
          and pg_stat_get_live_tuples(c.oid) + pg_stat_get_xact_tuples_inserted(c.oid) - pg_stat_get_xact_tuples_deleted(c.oid) > 200
      )
      and not current_setting('transaction_read_only')::boolean
  loop
    execute format('analyze (skip_locked) %s', flooded);
  end loop;
end
$$;
