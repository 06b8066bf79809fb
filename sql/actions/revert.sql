-- Revert: takes a redrive back, as far as its tasks have not succeeded.
--
-- rdq.redriven keeps the row that each task had in rdq.dead. A task that has not run yet gets that row back, which is
-- not counted or announced as a death. A task that has failed again and waits for a retry becomes a new dead letter,
-- with that failure as its cause. It gets no second event of on_dead, and stays with a person if it was in doubt or has
-- had its event. If the redrive has edited payloads, the old ones come from the audit.

create or replace function rdq.revert_run(run_id uuid, reason text default null)
returns table (reverted bigint, skipped bigint, skipped_why jsonb, summary text)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  run rdq.run := rdq._lock_run(run_id, 'revert');
  patterns constant text[] := rdq._queue_patterns('operator');
  -- Stop after half of statement_timeout. A timeout would also roll back the cancel below, and the redrive would go on.
  stop_at constant timestamptz := statement_timestamp() + rdq._statement_timeout() / 2;
  sent uuid[];
  fates jsonb := '[]';
  counts rdq.run;
  doubted bigint;
begin
  if run.finished_at is null then
    run := rdq._steer(run, 'cancel', reason collate "C");
  end if;
  if run.is_recovery then
    perform rdq._set_stop(run.filter ->> 'queue', array[run.filter ->> 'fingerprint'], true, reason collate "C");
    fates := jsonb_build_array(jsonb_build_object('fate', 'done', 'queue', run.filter -> 'queue', 'tasks', cardinality(rdq._recall_sent(run.run_id))));
  end if;
  perform rdq._analyze_flooded();
  -- The tasks to revert: those that have not ended, and if the run has edited payloads, those that have died again with
  -- the edit.
  sent := array(select o.task_id from rdq.redriven o where o.redrive_id = run.run_id and o.outcome is null order by 1) || array(
    select d.task_id from rdq.dead d where d.redrive_id = run.run_id and run.edit is not null and not rdq._was_reverted(d.task_id, d.dead_at) order by 1
  );
  for place in 1 .. cardinality(sent) by 1000 loop
    if place > 1 and clock_timestamp() > stop_at then
      fates := fates || jsonb_build_object('fate', 'remaining', 'tasks', cardinality(sent) - place + 1);
      exit;
    end if;
    fates := fates || to_jsonb(array(select t from rdq._take_back(run, sent[place : place + 999], patterns, reason collate "C") t));
  end loop;
  -- Count the letters whose edit _undo_misfit() has already undone, because the new payload did not fit the schema of
  -- the broker's record. That function does not lock the run, so it could not add them to run.reverted.
  select fates || jsonb_build_object('fate', 'reverted', 'tasks', count(*)) into fates
  from rdq.dead d, rdq._last_edit(d.task_id) a
  where run.edit is not null and d.redrive_id = run.run_id and (d.error_type = 'DoesNotFit') is true and a.filter ? 'error_type';
  loop
    counts := rdq._count_outcomes(run);
    exit when rdq._undecided(counts) = rdq._undecided(run);
    run := counts;
  end loop;
  perform rdq._audit_run(run, 'revert', reason, sum(f.tasks)::bigint, queue => f.queue)
  from jsonb_to_recordset(fates) f (fate text, queue text, tasks bigint)
  where f.fate = 'done' and f.tasks > 0
  group by f.queue;
  select jsonb_object_agg(f.fate, f.tasks) into skipped_why
  from (
    select f.fate, sum(f.tasks) as tasks
    from (select f.* from jsonb_to_recordset(fates) f (fate text, tasks bigint) union all values ('succeeded', run.succeeded), ('reverted', run.reverted)) f
    group by 1
  ) f
  where f.tasks > 0;
  reverted := coalesce((skipped_why -> 'done')::bigint, 0);
  skipped := greatest(run.done - reverted, 0);
  doubted := skipped_why -> 'doubted';
  skipped_why := coalesce(skipped_why - 'done' - 'doubted', '{}');
  if skipped > rdq._sum(skipped_why) then
    skipped_why := skipped_why || jsonb_build_object(
      case when run.edit is null then 'dead' else 'changed' end,
      skipped - rdq._sum(skipped_why - case when run.edit is null then 'dead' else 'changed' end)
    );
  end if;
  run.reverted := run.reverted + reverted;
  perform rdq._saved(run);
  summary := concat_ws('; ',
    case reverted when 0 then 'nothing was reverted' else reverted || rdq._inflected(' {task was|tasks were} taken back', reverted) end,
    rdq._doubted_checkpoints_in_words(doubted),
    nullif(run.succeeded, 0) || rdq._inflected(' {has|have} succeeded, which cannot be undone', run.succeeded),
    (skipped_why ->> 'running') || rdq._inflected(' {is|are} running, so revert again when {it has|they have} ended', (skipped_why -> 'running')::bigint),
    (skipped_why ->> 'dead') || rdq._inflected(' {has|have} died again, and {stays|stay} where {it|they} died', (skipped_why -> 'dead')::bigint),
    (skipped_why ->> 'changed') || rdq._inflected(' {was|were} changed by somebody else; restore what is archived, and revert again', (skipped_why -> 'changed')::bigint),
    (skipped_why ->> 'remaining') || ' did not fit into the time of one call, so revert again'
  );
  return next;
end
$$;

comment on function rdq.revert_run(uuid, text) is
'Takes a redrive back, and cancels it. Its tasks that have not run are as they were: dead letters, or in their backoff. Letters that wait
after another failure become dead letters of that cause. These, and those that have died again, get their old payloads back, with all that is hidden
from you. It works in one transaction, and stops after half of the session''s `statement_timeout`.

`skipped_why` counts those that have `succeeded`, which `rdq.run_tasks` lists; that are `running`, locked or `remaining`, for which you
can call it again; that were `reverted` before; that are `dead` again and had no edit; that were `retrying` before, and have failed again; and that somebody
has `changed` since. So only the last edit of a task can be undone, and only while the audit has it.

A checkpoint stays. If it was saved for the payload or handler that is taken back, `summary` says so, and only a redrive
with `keep_checkpoint` or `clear_checkpoint` sends the letter.

Errors: RD003, RD004 (the run is no redrive), RD010.';

-- Reverts some tasks of a redrive, and returns their numbers by queue and fate: 'done', or why a task was left as it
-- is. An extra row, 'doubted', counts the done tasks that keep a checkpoint from the payload or handler that was taken
-- back.
create or replace function rdq._take_back(run rdq.run, task_ids uuid[], patterns text[], reason text)
returns table (fate text, queue text, tasks bigint)
language plpgsql
-- Runs with the planner settings of revert_run().
as $$
declare
  task record;
  verdict text;
  fates text[];
  queues text[];
  unrun rdq.redriven[];
  deaths rdq.dead[];
  old_letters rdq.dead[];
  backoffs rdq._ticket[];
  untouched uuid[];
  unedited uuid[];
begin
  perform rdq._recall(task_ids) where not run.is_recovery;
  for task in
    select g.id, o.sent, coalesce(d.queue, x.queue) as queue, x.task_id is not null as is_dead, a.finished_at as failed_at, d.ticket,
      g.id in (select unnest(b.task_ids) from rdq.batch b where b.run_id = run.run_id and b.state = 'parked') as was_parked
    from unnest(task_ids) g (id)
    left join lateral (select o as sent from rdq.redriven o where o.task_id = g.id and (o.redrive_id = run.run_id and o.outcome is null) is true limit 1) o on true
    left join lateral (select d.queue, d as ticket from rdq.due d where d.task_id = g.id and d.life = (o.sent).life for update skip locked) d on true
    left join lateral (select x.task_id, x.queue from rdq.dead x where x.task_id = g.id and (x.redrive_id = run.run_id) is true for update skip locked) x on true
    left join lateral rdq._last_failure(g.id, (o.sent).life) a on true
  loop
    verdict := case
      when task.queue is null or run.is_recovery then case when (task.sent).task_id is not null then 'running' end
      when not rdq._permitted(task.queue, patterns) then 'changed'
      when task.failed_at >= (task.sent).sent_at and (task.sent).letter.task_id is null then 'retrying'
      when run.edit is not null and not task.was_parked then rdq._undo_edit(run, task.id, reason)
      when not task.is_dead then 'done'
    end;
    continue when verdict is null;
    fates := fates || verdict;
    queues := queues || task.queue;
    if verdict = 'done' and run.edit is not null and not task.was_parked then
      unedited := unedited || task.id;
    end if;
    continue when verdict <> 'done' or task.is_dead;
    if (task.sent).route ? 'seconds_left' then
      backoffs := backoffs || rdq._new_ticket(
        task.id, task.queue, greatest((task.sent).sent_at + make_interval(secs => ((task.sent).route ->> 'seconds_left')::double precision), (task.ticket).due_at),
        (task.ticket).life, (task.ticket).give_up_at, (task.ticket).lane_id, (task.ticket).seq
      );
    elsif task.failed_at is null and exists (select from rdq.queue q where q.queue = (task.sent).letter.queue) then
      unrun := unrun || task.sent;
    else
      -- The new dead letter gets the reason of the old one. A redrive of an earlier release did not keep the old
      -- letter, so the reason is then derived from the last error class.
      -- A ban comes first, because only the reason carries it into this life.
      old_letters := old_letters || (task.sent).letter;
      deaths := deaths || rdq._new_death(task.id, task.queue, (task.sent).life, coalesce(
        case when (task.sent).letter.reason <> 'CANCELLED' then rdq._ban(task.id, (task.sent).letter.life) end,
        (task.sent).letter.reason, case (select a.error_class from rdq.attempt a where a.task_id = task.id order by a.attempt_no desc limit 1)
          when 'PERMANENT' then 'PERMANENT' else 'EXHAUSTED'
        end
      ));
    end if;
  end loop;
  untouched := array(select o.task_id from unnest(unrun) o union all select t.task_id from unnest(backoffs) t);
  delete from rdq.due d where d.task_id = any (untouched || array(select x.task_id from unnest(deaths) x));
  update rdq.redriven o set outcome = 'CANCELLED' where o.task_id = any (untouched) and (o.redrive_id = run.run_id and o.outcome is null) is true;
  perform rdq._schedule(backoffs, ahead => '0') where backoffs is not null;
  perform rdq._carry_dead_events(deaths, old_letters) where deaths is not null;
  perform rdq._bury(deaths) where deaths is not null;
  perform rdq._put_back_letters(run, unrun) where unrun is not null;
  return query
  select 'doubted', null, rdq._doubt_checkpoints(
    unedited || array(select o.task_id from unnest(unrun) o where (o.letter).handler <> run.to_handler), run.began_at
  );
  return query select f.fate, f.queue, count(*) from unnest(fates, queues) f (fate, queue) group by 1, 2;
end
$$;

-- Puts tasks back into rdq.dead as they were before the redrive, with their old queue, handler and lane. The caller has
-- deleted their rows in rdq.due.
create or replace function rdq._put_back_letters(run rdq.run, sent rdq.redriven[]) returns void
language plpgsql
-- Runs with the planner settings of revert_run().
as $$
declare
  task_ids constant uuid[] := array(select o.task_id from unnest(sent) o);
begin
  perform rdq._wake_lanes(array_agg(t.queue), array_agg(rdq._lane_id(t.queue, t.lane)))
  from rdq.task t
  where t.id = any (task_ids) and t.lane is not null
  having count(*) > 0;
  update rdq.task t
  set (queue, handler, handler_version, first_handler, lane, seq) = (
    select (o.letter).queue, (o.letter).handler, o.route ->> 'handler_version', o.route ->> 'first_handler', o.route ->> 'lane', (o.letter).seq
    from unnest(sent) o
    where o.task_id = t.id
  )
  where t.id = any (array(select o.task_id from unnest(sent) o where o.route is not null));
  insert into rdq.dead
  select d.*
  from unnest(sent) o
  cross join lateral jsonb_populate_record(o.letter, jsonb_build_object(
    -- Go back to the old life, unless the new one already has an attempt, such as a release. Its number must then stay
    -- used, so that the next redrive starts a fresh life.
    'life', coalesce((select a.life from rdq.attempt a where a.task_id = o.task_id and a.life = o.life limit 1), (o.letter).life),
    -- If the redrive had moved the task out of its strict lane, later tasks may have run, so it blocks that lane no
    -- more.
    'blocks', (o.letter).blocks and not coalesce((o.route -> 'has_left')::boolean, false)
      and (select rdq._waits_for_dead(q) from rdq.queue q where q.queue = (o.letter).queue)
  )) d;
  perform rdq._free_keys(task_ids), rdq._wake_dead_events(task_ids);
  -- Recovery may have dropped these tasks while they were redriven. A note in rdq.outcome makes it look at them again.
  perform rdq._note_again((o.letter).queue, 'MOVED', array_agg(o.task_id))
  from unnest(sent) o
  where exists (select from rdq._recover_setting((o.letter).queue))
  group by (o.letter).queue;
  perform rdq._archive(array(
    select unnest(b.task_ids) from rdq.batch b where b.run_id = run.run_id and b.state = 'archived' intersect select unnest(task_ids)
  ), 'infinity')
  where 'archived' = any (run.states);
end
$$;

-- Restores the payload that a task had before this run edited it. Returns 'done'; 'changed' if the audit's last edit of
-- the task is not this run's; or null if the edit was undone already.
create or replace function rdq._undo_edit(run rdq.run, task_id uuid, reason text) returns text
language plpgsql
-- Runs with the planner settings of revert_run().
as $$
declare
  edit constant rdq.audit := (select a from rdq._last_edit(task_id) a);
begin
  if edit.action = 'revert' then
    return null;
  elsif edit.filter ->> 'redrive_id' is distinct from run.run_id::text or edit.before ->> 'payload' is null then
    return 'changed';
  end if;
  perform rdq._restore_payload(edit, reason);
  return 'done';
end
$$;

-- Returns the row of the audit that gave a task its payload, if it was edited.
create or replace function rdq._last_edit(task_id uuid) returns setof rdq.audit
language sql stable
-- The planner inlines this function into the calling query.
as $$
  select a.* from rdq.audit a where a.task_id = _last_edit.task_id and a.before ? 'payload' order by a.at desc, a.id desc limit 1
$$;

-- Returns task_ids without the dead letters whose edit was reverted after since, or which are locked and so may be in a
-- revert now. A run that began at since has chosen them by a payload that they no longer have.
create or replace function rdq._unreverted(task_ids uuid[], since timestamptz) returns uuid[]
language plpgsql
-- Runs with the planner settings of _act().
as $$
declare
  -- Only a task that was redriven can have been edited. Lock those, so that no revert can commit unseen by the next
  -- statement.
  redriven constant uuid[] := array(select d.task_id from rdq.dead d where d.task_id = any (task_ids) and d.life > 0);
  locked constant uuid[] := array(select d.task_id from rdq.dead d where d.task_id = any (redriven) order by d.task_id for update skip locked);
begin
  return array(
    select g.id
    from unnest(task_ids) g (id)
    where g.id not in (select unnest(redriven)) or g.id in (select unnest(locked)) and not rdq._was_reverted(g.id, since)
  );
end
$$;

-- Tells whether an edit of a task was undone after a time.
create or replace function rdq._was_reverted(task_id uuid, since timestamptz) returns boolean
language plpgsql stable
-- Runs with the planner settings of its callers.
as $$
begin
  return exists (select from rdq.audit a where a.task_id = _was_reverted.task_id and (a.at > since and a.action = 'revert') is true);
end
$$;
