-- Exchange: a worker's turn in one call. It reports how its last attempts ended, and claims its next tasks.
--
-- Both are one transaction, so a worker pays for one round trip and one commit instead of two. The reports come first.
-- If the claim fails, the answer says so, and the reports are kept. rdq.claim is an exchange without reports.

create or replace function rdq.exchange(
  task_ids uuid[],
  claim_tokens uuid[],
  failures jsonb[],
  queues text[],
  runner text,
  max_tasks integer default 1,
  lease interval default null,
  code_version text default null,
  not_after timestamptz default null,
  spare interval default null,
  request_id text default null,
  max_bytes integer default null
) returns table (
  task_id uuid,
  claim_token uuid,
  queue text,
  handler text,
  handler_version text,
  payload bytea,
  content_type text,
  headers jsonb,
  attempt_no integer,
  attempt_count integer,
  redrive_count integer,
  claimed_at timestamptz,
  lease_expires_at timestamptz,
  give_up_at timestamptz,
  created_at timestamptz,
  due_at timestamptz,
  lane text,
  status text,
  next_attempt_at timestamptz,
  dead_reason text,
  error_class text,
  stale boolean,
  claim_refused text
)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  reports constant boolean := greatest(cardinality(task_ids), cardinality(claim_tokens), cardinality(failures)) > 0;
  taken record;
  leases rdq.lease[];
  in_lanes boolean;
  owes_turns boolean;
  patterns text[];
  chosen text[] collate "C";
  known bigint;
  open_queues text[] collate "C";
  due_froms timestamptz[];
  lease_spans interval[];
  budgets integer[];
  free_releases integer[];
  overdue boolean;
  is_controlled boolean;
  tickets rdq.due[];
  moment timestamptz := clock_timestamp();
  leased bigint := 0;
  looked_at bigint := 0;
begin
  -- More than half of the time of a single task is spent on preparing plans and expressions, so there are few of them.
  if reports then
    if failures is not null then
      failures := rdq._checked_failures(failures, cardinality(task_ids));
    end if;
    -- Not _take(), which gives turns: after successes, the claim below can often go on with the same lanes.
    taken := rdq._delete_leases(task_ids, claim_tokens);
    leases := taken.leases;
    in_lanes := taken.in_lanes;
    -- Where every pair has found its lease, the pairs are valid.
    if (cardinality(leases) = cardinality(task_ids) and cardinality(leases) = cardinality(claim_tokens)) is not true then
      perform rdq._check_claims(task_ids, claim_tokens);
    end if;
    if in_lanes then
      owes_turns := failures is null and max_tasks > 0 and request_id is null and max_bytes is null
        and current_setting('transaction_isolation') = 'read committed';
      if owes_turns is not true then
        perform rdq._give_turns_after(leases);
      end if;
    end if;
    if failures is null and cardinality(leases) = cardinality(task_ids) then
      perform rdq._record_successes(leases, moment);
    else
      return query
      select
        r.task_id, null::uuid, null::text, null::text, null::text, null::bytea, null::text, null::jsonb, null::integer,
        null::integer, null::integer, null::timestamptz, null::timestamptz, null::timestamptz, null::timestamptz,
        null::timestamptz, null::text, r.status, r.next_attempt_at, r.dead_reason, r.error_class, r.stale, null::text
      from rdq._report_each(task_ids, claim_tokens, failures, leases, moment) r
      where r.stale or r.status <> 'SUCCEEDED';
    end if;
    if max_tasks = 0 then
      return;
    end if;
  end if;

  -- Everything below counts from now on: the reports may have waited for a lock for seconds. The block is a subtransaction,
  -- so that an error in it does not undo the reports.
  begin
    if request_id is not null then
      perform rdq._check_claim(queues, runner, max_tasks, lease, code_version, not_after, max_bytes);
      return query
      select r.*, null::text, null::timestamptz, null::text, null::text, null::boolean, null::text
      from rdq._replay_claim(rdq._request_key(runner, request_id)) r;
      if found then
        return;
      end if;
    end if;
    moment := clock_timestamp();
    if not rdq._is_owner() then
      patterns := rdq._queue_patterns('worker');
    end if;
    if (rdq._is_worker(runner, code_version) and rdq._is_count(max_tasks) and rdq._is_lease(lease)
      and cardinality(queues) between 1 and 10000) is not true or moment > not_after or max_bytes < 1
    then
      chosen := rdq._check_claim(queues, runner, max_tasks, lease, code_version, not_after, max_bytes);
    else
      chosen := queues;
    end if;
    select
      count(*),
      array_agg(w.queue) filter (where w.paused_at is null), array_agg(w.due_from) filter (where w.paused_at is null),
      array_agg((w.settings).lease) filter (where w.paused_at is null),
      array_agg((w.settings).max_attempts) filter (where w.paused_at is null),
      array_agg((w.settings).max_releases) filter (where w.paused_at is null),
      bool_or((w.settings).max_running is not null or (
        select t.at from rdq.turn t where t.queue = w.queue and t.at between w.turns_from and moment order by t.at limit 1
      ) is not null),
      bool_or((
        select l.task_id
        from rdq.lease l
        where l.queue = w.queue and l.expires_at between w.expires_from and moment
        order by l.expires_at
        limit 1
      ) is not null)
    into known, open_queues, due_froms, lease_spans, budgets, free_releases, is_controlled, overdue
    from rdq._low_water_marks(chosen) w
    where rdq._permitted(w.queue, patterns);
    if known < cardinality(chosen) then
      -- Refuses the call, unless a name was given twice.
      perform rdq._chosen_queues(queues);
    end if;
    if overdue then
      perform rdq._reclaim(least(max_tasks, 100), chosen, spare);
    end if;
    -- If none of a batch can run, all are buried, and the next batch is tried: an empty answer would mean that nothing is
    -- due.
    while open_queues is not null or owes_turns loop
      if owes_turns then
        tickets := rdq._take_after(leases, open_queues, due_froms, max_tasks, is_controlled or overdue);
        owes_turns := false;
        is_controlled := true;
      elsif max_bytes is not null and max_tasks > 1 then
        tickets := rdq._take_within(open_queues, max_tasks, max_bytes);
      -- A reclaim may just have given a lane a turn.
      elsif is_controlled or overdue then
        tickets := rdq._take_fairly(open_queues, max_tasks, '{}');
      else
        tickets := rdq._take_due(open_queues, due_froms, max_tasks);
      end if;
      exit when tickets = '{}';
      moment := clock_timestamp();
      leased := null;
      -- Each task has its own token, so that a worker cannot mix them up unnoticed.
      return query
      with judged as materialized (
        select
          d.task_id, gen_random_uuid() as claim_token, d.queue, t.handler, t.handler_version, t.payload,
          rdq._content_type(t.content_type) as content_type, coalesce(t.headers, '{}') as headers, s.next_no, s.spent,
          d.life, moment + coalesce(exchange.lease, lease_spans[q.place]) as expires_at, d.give_up_at, t.created_at, d.due_at,
          t.dedupe_key is not null as has_key, t.lane, d.lane_id, d.seq
        from unnest(tickets) with ordinality d
        cross join lateral (
          -- Not "t.*": each column is prepared again in each transaction.
          select
            t.handler, t.handler_version, t.payload, t.content_type, t.headers, t.max_attempts, t.created_at, t.dedupe_key,
            t.lane
          from rdq.task t
          where t.id = d.task_id
          limit 1
        ) t
        cross join lateral (
          -- One call for the whole batch, and none if all are first attempts: the plan of _tally() is slow to start.
          select array_position(open_queues, d.queue) as place, case when d.has_history then (select rdq._tallies(tickets)) end as tallies
          offset 0
        ) q
        cross join lateral (
          select
            coalesce(q.tallies[d.ordinality][1], 1)::integer as next_no,
            coalesce(rdq._spent(q.tallies[d.ordinality][2], q.tallies[d.ordinality][3], free_releases[q.place]), 0) as spent
        ) s
        where s.spent < coalesce(t.max_attempts, budgets[q.place])
          and (d.give_up_at is null or d.give_up_at > moment)
      ),
      written as (
        insert into rdq.lease (
          task_id, claim_token, queue, life, give_up_at, runner, code_version, claimed_at, expires_at, attempt_no, has_key,
          lane_id, seq
        )
        select
          j.task_id, j.claim_token, j.queue, j.life, j.give_up_at, exchange.runner, exchange.code_version, moment,
          j.expires_at, j.next_no, j.has_key, j.lane_id, j.seq
        from judged j
      )
      select
        j.task_id, j.claim_token, j.queue, j.handler, j.handler_version, j.payload, j.content_type, j.headers, j.next_no,
        j.spent::integer + 1, j.life, moment, j.expires_at, j.give_up_at, j.created_at, j.due_at, j.lane,
        null::text, null::timestamptz, null::text, null::text, null::boolean, null::text
      from judged j;
      get diagnostics leased = row_count;
      if leased < cardinality(tickets) then
        perform rdq._bury_unfit(tickets, moment);
      end if;
      if request_id is not null and leased > 0 then
        perform rdq._remember_claim(rdq._request_key(runner, request_id), tickets);
      end if;
      looked_at := looked_at + cardinality(tickets);
      exit when leased > 0 or looked_at >= 1000;
    end loop;
  exception when others then
    -- Rows that were returned cannot be taken back, and an error may come after the first of them.
    if not reports or leased is distinct from 0 then
      raise;
    end if;
    if in_lanes then
      perform rdq._give_turns_after(leases);
    end if;
    claim_refused := format('%s: %s', sqlstate, sqlerrm);
    return next;
  end;
end
$$;

comment on function rdq.exchange(uuid[], uuid[], jsonb[], text[], text, integer, interval, text, timestamptz, interval, text, integer) is
'Reports how attempts ended, as `rdq.report` does, and then claims due tasks, as `rdq.claim` does: a worker''s turn in
one round trip and one commit. Call it with the tasks that you have finished, and with room for the next ones.

- `task_ids`, `claim_tokens`: the tasks to report; empty if there are none
- `failures`: one for each task, as in `rdq.report`; null if all have succeeded
- `max_tasks`: how many tasks to claim; with 0 it only reports
- the others: as in `rdq.claim`

There are three kinds of rows:

- With a `claim_token`: a task that you have claimed, with the columns of `rdq.claim`.
- With a `task_id` and no `claim_token`: a report that did not simply succeed, with `status`, `next_attempt_at`,
  `dead_reason`, `error_class` and `stale` as in `rdq.report`. A success that was recorded has no row.
- With `claim_refused` alone: the claim has failed, with this SQLSTATE and message. The reports were recorded all the
  same. Without reports, the error is raised.

After an error, nothing was reported or claimed. Repeat the reports then with `max_tasks => 0`. Use
`rdq.unless_locked`, so that the claim does not wait for the report of a locked task.

Errors: RD002, 40001, 55P03; without reports also RD001, RD007 and RD009.';

create or replace function rdq._check_claim(
  queues text[],
  runner text,
  max_tasks integer,
  lease interval,
  code_version text,
  not_after timestamptz,
  max_bytes integer
) returns text[]
language plpgsql
as $$
begin
  if clock_timestamp() > not_after then
    raise sqlstate 'RD009' using
      message = format('the claim arrived at %s, after its not_after (%s)', clock_timestamp(), not_after),
      hint = 'Nothing was claimed. The request was delayed, or the clock that not_after comes from differs from the database''s.';
  end if;
  perform rdq._check_worker(runner, code_version);
  perform rdq._check_count('max_tasks', max_tasks);
  perform rdq._check_lease(lease);
  if max_bytes < 1 then
    raise sqlstate 'RD002' using message = format('max_bytes is %s', max_bytes), hint = 'Give at least 1, or null for no limit.';
  end if;
  return rdq._chosen_queues(queues);
end
$$;

comment on function rdq._check_claim(text[], text, integer, interval, text, timestamptz, integer) is
'Returns the queues to claim from. Refuses (RD001, RD002, RD007, RD009) invalid arguments, unknown or forbidden queues,
and a claim that arrives too late.';
