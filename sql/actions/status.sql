-- Status: how far a run has come, what it waits for, and what a person can do about it.

create or replace view rdq._run_totals as
select
  r.run_id, r.verb, r.state, r.matched, r.done, (select coalesce(sum(s.value::bigint), 0)::bigint from jsonb_each(r.skipped_why) s) as skipped,
  r.succeeded + u.succeeded as succeeded, r.died + u.died - old.deaths as died, r.cancelled + u.cancelled + old.deaths as cancelled,
  case r.verb when 'redrive' then r.done - r.succeeded - r.died - r.cancelled - u.succeeded - u.died - u.cancelled else 0 end as undecided,
  case when r.filter ?| '{where,message}' then rdq._shown_filter(r.filter) else r.filter end - 'expired' as filter,
  r.reason, r.actor, r.began_at, r.finished_at,
  r as run
from rdq.run r
-- Reverts of earlier releases have left in run.died the tasks that they took back after a failure.
cross join lateral (select greatest(r.reverted - r.cancelled, 0)) old (deaths)
cross join lateral (
  select
    count(*) filter (where o.outcome = 'SUCCEEDED') as succeeded,
    count(*) filter (where o.outcome = 'DEAD') as died,
    count(*) filter (where o.outcome = 'CANCELLED') as cancelled
  from rdq.redriven o
  where r.settled_at is null and o.redrive_id = r.run_id and o.outcome is not null
) u
where rdq._may_see_redrive(r.queues, r.filter, (select rdq._queue_patterns('viewer')));

comment on view rdq._run_totals is 'The runs that the caller may see, with the outcomes that no step has counted yet.';

create or replace view rdq.runs with (security_barrier) as
select
  t.run_id, t.verb, t.state, t.matched, t.done, t.skipped, t.succeeded, t.died, t.cancelled, t.undecided,
  t.filter || jsonb_build_object('states', (t.run).states) as filter, t.reason, t.actor, t.began_at, t.finished_at,
  (t.run).reverted
from rdq._run_totals t
order by t.began_at desc, t.run_id desc;

comment on view rdq.runs is
'The runs of the queues that you may see, newest first. Of the tasks that `matched` at the start, the verb is `done` with some, and has
`skipped` others. Those that a redrive has sent have `succeeded`, `died` again, been `cancelled`, or are `undecided`.
`reverted` counts those of the cancelled that a revert has taken back. A redrive is `DONE` when it has sent all and can no longer
halt, and `CANCELLED` after a cancel or a revert.';

create or replace function rdq.run_status(run_id uuid)
returns table (
  run_id uuid, verb text, state text, state_code text, state_reason text, matched bigint, done bigint, remaining bigint, skipped bigint,
  skipped_why jsonb, left_out jsonb, succeeded bigint, died bigint, cancelled bigint, undecided bigint, max_out bigint, held_up_by jsonb,
  cause text, setback text, retrying bigint, next_attempt_at timestamptz, failures jsonb, still_dead bigint, presumed text, sent_to text[],
  window_ends_at timestamptz, intake_missing boolean, unheard text[], is_over boolean, may_halt boolean, controls text[], on_resume text,
  filter jsonb, options jsonb, edit text, patch text, reason text, actor text, began_at timestamptz, finished_at timestamptz
)
language sql stable security definer rows 1
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
  select
    t.run_id, t.verb, t.state, w.code,
    nullif(concat_ws(
      '; ', coalesce(rdq._wait_in_words(w.code), r.state_reason),
      case when w.code in ('window', 'outcomes') then rdq._snoozes_in_words(r) end,
      case when t.undecided > 0 then nullif(least(rdq._scheduled_by(r), t.undecided), 0) || ' scheduled for later' end,
      nullif(r.reverted, 0) || ' taken back'
    ), ''),
    t.matched, t.done, t.matched - t.done - t.skipped,
    t.skipped, r.skipped_why, r.left_out, t.succeeded, t.died, t.cancelled, t.undecided, rdq._window_size(r), h.held_up_by,
    rdq.cause_name(t.filter), s.*, o.*, t.state <> 'RUNNING' and (t.state <> 'DONE' or rdq._awaits_only_scheduled(r)),
    t.state = 'RUNNING' and h.held_up_by is null and r.window_growth is not null,
    array(
      select c.control
      from rdq._controls(t.verb) c
      where t.state = any (c.from_states) and (c.control <> 'revert' or t.undecided > 0 or r.edit is not null and exists (
        -- A revert is also offered if tasks have died again and still have this run's edit. Reads the index
        -- dead_by_redrive.
        select
        from (select d.task_id from rdq.dead d where d.redrive_id = r.run_id order by d.dead_at desc limit 1000) d
        cross join lateral rdq._last_edit(d.task_id) a
        where a.action <> 'revert' and a.filter ->> 'redrive_id' = r.run_id::text
      ))
      union all
      -- Offer a new redrive of the tasks that have died again, except for an unfinished slow start: resuming it sends
      -- them again.
      select 'send_again' where o.still_dead > 0 and (r.window_growth is null or t.finished_at is not null)
    ),
    case rdq._on_resume(r)
      when 'slowly' then concat('slowly', case when s.summary is not null then ', and those that failed again' end)
    end,
    t.filter || jsonb_build_object('states', r.states),
    jsonb_strip_nulls(jsonb_build_object(
      'slow_start', case t.verb when 'redrive' then r.window_growth is not null end, 'per_second', r.per_second, 'to_queue', r.to_queue,
      'to_handler', r.to_handler, 'to_handler_version', r.to_handler_version, 'out_of_order', nullif(r.out_of_order, false),
      'keep_checkpoint', nullif(not r.clear_checkpoint, false), 'clear_checkpoint', nullif(r.clear_checkpoint, false),
      'expired', r.filter -> 'expired', 'recovery', nullif(r.is_recovery, false)
    )),
    r.edit, rdq._shown_patch(r), t.reason, t.actor, t.began_at, t.finished_at
  from rdq._run(run_status.run_id, 'viewer') stored
  cross join lateral (select t.* from rdq._run_totals t where t.run_id = stored.run_id limit 1) t
  cross join lateral jsonb_populate_record(stored, jsonb_build_object('succeeded', t.succeeded, 'died', t.died, 'cancelled', t.cancelled)) r
  cross join lateral (select case when r.settled_at is null then rdq._held_up_by(r) end offset 0) h (held_up_by)
  cross join lateral (
    select case
      when r.reverted > 0 then 'reverted'
      when r.state = 'RUNNING' and r.stepped_at < statement_timestamp() - interval '1 minute' then 'no_tick'
      when r.state = 'RUNNING' and h.held_up_by ? 'queue_paused' then 'queue_paused'
      else r.state_code
    end
  ) w (code)
  cross join lateral rdq._redrive_failures(r) s
  cross join lateral rdq._outlook(r) o
$$;

comment on function rdq.run_status(uuid) is
'Returns all that is known of a run: the columns of the view `rdq.runs` but `reverted`, and these.

- `state_code`, `state_reason`: why it does not go on, as a code and a sentence. A running one waits for `window`, `pace`, `workers`,
  `lanes`, `queue_paused`, `locks`, `outcomes` or `no_tick`. A halted one has `too_many_failing`, `too_many_died`, `behind_dead`,
  `in_doubt` or `target_gone`. After a pause or cancel, the sentence is the operator''s reason.
  The code is `reverted` once a revert has taken tasks back, and the sentence counts them.
  For `window` and `outcomes`, it also counts the tasks that snooze, among 200.
- `skipped_why`: `changed` by somebody else; `key_held`, because a live task has the dedupe key; `no_span`, because the task was submitted
  after its own deadline; `expired`, because that has passed since the start; `checkpoint`, because that needs
  `keep_checkpoint` or `clear_checkpoint`; `withdrawn` by its producer; `out_of_order`;
  `blocking` a strict lane; or `redriving`,
  because a purge or an archive by filter leaves a letter to an unfinished redrive that has yet to send it
- `max_out`: how many tasks its window lets out, or null if that is open
- `held_up_by`: what keeps its tasks from starting, with the causes of `rdq.lanes`, such as `{"breaker": 20}`. It looks at 200 tasks.
- `cause`: what it was started for, as `rdq.cause_name` gives it
- `setback`: such as `5 of 5 failed again: KeyError, the same cause`. `retrying` counts those that are not dead yet, among 1,000, and
  `next_attempt_at` is when the first is due. `failures` has up to 100 of them and the latest 100 dead letters, by cause, the largest
  first: `fingerprint`, `error_type`, `message`, `dead`, `count`, `task_ids`, and `same_cause` if they had died of it before.
- `still_dead`: how many of those that died again are dead letters of this redrive now, up to 1,000
- `presumed`, `sent_to`, `window_ends_at`, `intake_missing`, `unheard`: for a broker''s letters, whether `ALL` or `SOME` successes are presumed,
  where messages wait and until when, whether a source lacks its intake, and the destinations whose consumer shows no life
- `is_over`: nothing more happens without a person, except that scheduled tasks run at their time.
  `may_halt`: failures would halt it soon.
- `controls`: what can be done to it now: `pause`, `resume`, `alter`, `cancel`, `revert`, and `send_again`, which is a new redrive with the
  filter `redrive_id`. `on_resume` says how it would go on.
- `edit`, `patch`: how it edits payloads. The patch is shown as a payload would be.
- `options`: those of `rdq.start_run`, and `recovery` if no person has started it. Such a run gives each task one attempt, and counts it as
  `died` if that fails. Where another would halt, it is `CANCELLED` with that `state_code`, and its recovery rests.
  The code is `snoozing` if snoozes have filled its window for an hour.

Errors: RD003.';

-- Returns the sentence for a state_code that says what a running run waits for; null for any other code.
create or replace function rdq._wait_in_words(code text) returns text
language sql immutable
return case code
  when 'window' then 'it waits for the tasks that it has sent to succeed'
  when 'outcomes' then 'it has sent all its tasks, and waits for them to succeed'
  when 'pace' then 'it keeps to its pace'
  when 'workers' then 'it waits for workers to start the tasks that it has sent'
  when 'lanes' then 'it waits for lanes that are stopped or busy'
  when 'dead_head' then 'its tasks wait behind dead letters in strict lanes'
  when 'queue_paused' then 'it waits for a queue that is paused'
  when 'locks' then 'it waits for tasks that another transaction has locked'
  when 'no_tick' then 'no worker has continued it for a minute: start one, or call rdq.tick'
end;

-- Says how many tasks of a run wait for the end of a snooze, or returns null.
create or replace function rdq._snoozes_in_words(run rdq.run) returns text
language plpgsql stable
-- Runs with the planner settings of run_status(). Reads the index redriven_undecided.
as $$
declare
  most_tasks constant integer := 200;
begin
  return (
    select concat(
      case when rdq._undecided(run) > most_tasks then 'at least ' end, count(*),
      rdq._inflected(' of them {snoozes, and|snooze, and the next} is due at ', count(*)),
      rdq._utc_minute(min(d.due_at))
    )
    from (
      select o as sent from rdq.redriven o where o.redrive_id = run.run_id and o.outcome is null limit most_tasks
    ) o
    cross join lateral (select d.due_at from rdq.due d where d.task_id = (o.sent).task_id limit 1) d
    where case when d.due_at > statement_timestamp() then rdq._has_snoozed(o.sent) end
    having count(*) > 0
  );
end
$$;

-- Counts the tasks of a redrive that their lane or queue keeps from starting, by reason, as in {"breaker": 20}. It
-- looks at 200 tasks that the run has sent; if none of those is held, at the next 200 that it would send.
create or replace function rdq._held_up_by(run rdq.run) returns jsonb
language plpgsql stable
-- Runs with the planner settings of run_status().
as $$
declare
  causes text[] := array(
    select w.cause
    from (select o.task_id from rdq.redriven o where o.redrive_id = run.run_id and o.outcome is null limit 200) o
    cross join lateral (select w.cause from rdq._waiting_causes(o.task_id) w limit 1) w
    -- Ask only of tasks in a lane, or in a queue that is paused or full. Others wait at most for a running twin.
    where (
      select d.lane_id is not null or rdq._queue_block(q) is not null
      from rdq.due d
      join rdq.queue q on q.queue = d.queue
      where d.task_id = o.task_id
    ) and w.cause not in ('ready', 'scheduled', 'backoff', 'locked')
  );
begin
  if causes = '{}' and run.verb = 'redrive' and run.state = 'RUNNING' then
    causes := array(
      select (select h.stop from rdq._hold_reason(s.queue, s.lane_id) h (stop))
      from (select b.state, b.task_ids from rdq.batch b where b.run_id = run.run_id and b.fate is null order by b.place, b.batch_id limit 200) b
      cross join lateral rdq._sort_out(run, b.state, b.task_ids[:200], '{}') s
      cross join unnest(s.ids)
      limit 200
    );
  end if;
  return (select jsonb_object_agg(c.cause, c.tasks) from (select w.cause, count(*) as tasks from unnest(causes) w (cause) where w.cause is not null group by 1) c);
end
$$;

-- Returns the patch of a run as the caller may see it, or null.
create or replace function rdq._shown_patch(run rdq.run) returns text
language plpgsql stable
as $$
declare
  queues text[];
  hidden jsonb;
begin
  -- What follows reads every queue, which a list of runs would do for each of them.
  if run.patch is null then
    return null;
  end if;
  queues := array(
    select q.queue from rdq.queue q where not run.filter ? 'queue' and rdq._permitted(q.queue, run.queues)
    union
    select n.queue from (values (run.filter ->> 'queue'), (run.to_queue)) n (queue) where n.queue is not null
  );
  hidden := rdq._hidden_by_queue();
  -- Redact in the patch every path that is redacted in any queue that the run may touch.
  return case when queues <> '{}' and hidden ?& queues then convert_from(rdq._shown_payload(convert_to(run.patch::text, 'UTF8'), (
    select coalesce(jsonb_agg(distinct p.path), '[]') from unnest(queues) q (queue) cross join jsonb_array_elements(hidden -> q.queue) p (path)
  )), 'UTF8') end;
end
$$;

-- Returns the columns of run_status() that say how many of a redrive's tasks are dead again, and what its messages at a
-- broker wait for.
create or replace function rdq._outlook(run rdq.run)
returns table (still_dead bigint, presumed text, sent_to text[], window_ends_at timestamptz, intake_missing boolean, unheard text[])
language plpgsql stable rows 1
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  patterns constant text[] := rdq._queue_patterns('viewer');
  targets constant text[] := array(
    select coalesce(run.to_queue, run.filter ->> 'queue')
    union
    select a.queue from rdq.audit a where a.redrive_id = run.run_id and run.to_queue is null and rdq.audit_verb(a.action) = 'redrive'
  );
begin
  -- Reads the index dead_by_redrive.
  select count(*) into still_dead
  from (select from rdq.dead d where d.redrive_id = run.run_id and d.reason <> 'CANCELLED' limit 1000) d;
  select case count(*) when 0 then null when cardinality(array_remove(targets, null)) then 'ALL' else 'SOME' end, bool_or(not s.alive)
  into presumed, intake_missing
  from rdq.sources s
  where s.queue = any (targets) and s.returns and run.verb = 'redrive';
  if presumed is not null then
    -- Reads the index redriven_undecided.
    select
      array_agg(distinct p.destination), max(p.sent_at + s.return_window),
      array_agg(distinct p.destination) filter (where s.listening -> p.destination = 'false')
    into sent_to, window_ends_at, unheard
    from (select o.task_id from rdq.redriven o where o.redrive_id = run.run_id and o.outcome is null limit 1000) o
    cross join lateral (select p.* from rdq.trip p where p.task_id = o.task_id order by p.attempt_no desc limit 1) p
    join rdq.source s on s.queue = p.queue
    where p.sent_at is not null and (select true from rdq.lease l where l.task_id = p.task_id) and rdq._permitted(p.queue, patterns);
  end if;
  return next;
end
$$;

create or replace function rdq.run_tasks(run_id uuid, max_rows integer default 100, after text default null, only_state text default null)
returns table (task_id uuid, queue text, fate text, state text, page text)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  run constant rdq.run := rdq._run(run_id, 'viewer');
  patterns constant text[] := rdq._queue_patterns('viewer');
  last_id constant uuid := rdq._typed('after', 'uuid', to_jsonb(after)) #>> '{}';
  listed bigint;
begin
  perform rdq._check_count('max_rows', max_rows);
  if only_state collate "C" not in (select unnest(v.takes) from rdq._verbs() v) then
    raise sqlstate 'RD002' using
      message = format('only_state is not a state: %s', left(only_state, 60)),
      hint = 'Give waiting, retrying, running, dead, archived or succeeded.';
  end if;
  return query
  select p.task_id, t.queue, p.fate, t.state, p.task_id::text
  from (
    select g.task_id, coalesce(b.fate, 'pending') as fate
    from rdq.batch b
    cross join unnest(b.task_ids) g (task_id)
    where b.run_id = run.run_id and b.state <> 'again' and (last_id is null or g.task_id > last_id)
    order by 1
    limit case when only_state is null then max_rows end
  ) p
  left join lateral rdq._state_of(p.task_id) t on rdq._permitted(t.queue, patterns)
  where only_state is null or t.state = only_state collate "C"
  order by 1
  limit max_rows;
  get diagnostics listed = row_count;
  perform rdq._say_if_cut(listed, max_rows);
end
$$;

comment on function rdq.run_tasks(uuid, integer, text, text) is
'Returns a page of the tasks of a run, in the order of their ids. They are known until 30 days after its end. `fate` is `pending`, `done`,
or why the task was skipped. `state` is the task''s state now; it is null if the task is gone, or in a queue that you may not see.
`only_state` keeps those in one state, such as `succeeded`, and may have to look at all. For the next page, give the value of `page` in
the last row as `after`. Errors: RD002, RD003.';
