-- Adopt runs: up to revision 7, redrives and purges had tables of their own. This moves their rows into rdq.run, and
-- stores the ids of the tasks that an unfinished one has yet to handle. former_tables.sql then drops these tables.

do $$
declare
  old record;
  run rdq.run;
  unhandled bigint;
  task_ids uuid[];
begin
  if to_regclass('rdq.redrive_run') is null then
    return;
  end if;
  for old in
    with
      redrive as (delete from rdq.redrive_run r returning r.*),
      purge as (delete from rdq.purge_run p returning p.*)
    select r.cursor_at, r.cursor_id, to_jsonb(r) || jsonb_build_object(
      'run_id', r.redrive_id, 'verb', 'redrive', 'done', r.sent, 'edit', r.filter -> 'edit',
      'skipped_why', jsonb_strip_nulls(jsonb_build_object(
        'key_held', nullif(r.key_held, 0), 'no_span', nullif(r.no_span, 0), 'changed', nullif(r.no_longer_dead, 0))),
      'window_name', case when w.growth is not null then 'slow start' when r.canary > 0 then 'canary' end,
      'window_first', case when w.growth is not null then 10 else nullif(r.canary, 0) end, 'window_growth', w.growth,
      'is_open', w.growth is null and r.phase = 'REST', 'in_order', w.in_order is true,
      'halts_early', f.redrive_id is not null,
      'round_began_at', coalesce(w.began_at, '-infinity'),
      'round_sent', r.sent - coalesce(w.sent_before - w.repeated, 0),
      'round_succeeded', r.succeeded - r.succeeded_before, 'round_died', r.died - r.died_before,
      'round_cancelled', r.cancelled - coalesce(w.cancelled_before, 0), 'max_backlog', 10
    ) as fields
    from redrive r
    left join rdq.redrive_round w on w.redrive_id = r.redrive_id
    left join rdq.fail_fast f on f.redrive_id = r.redrive_id
    union all
    select '-infinity', '00000000-0000-0000-0000-000000000000', to_jsonb(p)
      || jsonb_build_object('run_id', p.purge_id, 'verb', 'purge', 'done', p.purged, 'settled_at', p.finished_at)
    from purge p
  loop
    -- 1. Build the run.
    run := jsonb_populate_record(rdq._new_run(null, null), old.fields);
    run.states := '{dead}';
    run.is_listed := run.filter ? 'selection' and run.filter - '{selection,edit,queue}'::text[] = '{}';
    run.patch := (select s.patch from rdq.selection s where s.selection_id = run.run_id);
    unhandled := run.matched - run.done - rdq._sum(run.skipped_why);

    -- 2. List what an unfinished one has yet to handle. It kept no list, but a cursor: the dead_at and id of the last
    -- letter that it had handled. So take the letters after that, and those that it has passed over.
    if run.finished_at is null then
      task_ids := array(
        select d.task_id
        from (
          select d.task_id, d.dead_at
          from rdq._dead_matching(rdq._criteria(run), run.queues) d
          where not run.filter ? 'selection'
          union all
          select d.task_id, d.dead_at
          from rdq.selected s
          join rdq.dead d on (d.task_id, d.dead_at) = (s.task_id, s.dead_at)
          where s.selection_id = run.run_id
        ) d
        where (d.dead_at, d.task_id) > (old.cursor_at, old.cursor_id)
          or d.task_id in (select p.task_id from rdq.redrive_passed p where p.redrive_id = run.run_id)
        order by d.dead_at, d.task_id
        limit greatest(unhandled, 0)
      );
      unhandled := unhandled - cardinality(task_ids);
      perform rdq._add_batch(run.run_id, 0, 'dead', task_ids);
      perform rdq._add_batch(run.run_id, rdq._end_place(run.run_id, at_front => run.in_order), 'again', array(
        select p.task_id from rdq.redrive_repeat p where p.redrive_id = run.run_id order by p.failed_at, p.task_id
      ));
      perform rdq._add_batch(
        run.run_id, 0, 'dead', array(select o.task_id from rdq.redriven o where o.redrive_id = run.run_id), 'done');
      insert into rdq.run_edit (run_id, task_id, edit)
      select run.run_id, s.task_id, rdq._as_jsonb(s.payload)
      from rdq.selected s
      where s.selection_id = run.run_id and s.payload is not null;
    end if;

    -- 3. Count as changed what it has neither handled nor can find.
    if unhandled > 0 and (run.finished_at is null or run.state = 'DONE') then
      run.skipped_why := run.skipped_why
        || jsonb_build_object('changed', coalesce((run.skipped_why -> 'changed')::bigint, 0) + unhandled);
    end if;
    run.filter := run.filter - '{selection,edit}'::text[];
    insert into rdq.run select run.*;
  end loop;
end
$$;

-- Up to revision 40, a redrive could begin with a trial, its canary. An unfinished one goes on with slow start.
update rdq.run r
set
  (window_first, window_growth, is_open, in_order, halt_min) = (
    select s.window_first, s.window_growth, s.is_open, s.in_order, s.halt_min
    from rdq._suited_to(rdq._with_slow_start(r), array(
      select r.filter ->> 'queue' union select a.queue from rdq.audit a where a.redrive_id = r.run_id
    )) s
  ),
  window_name = 'slow start',
  max_backlog = greatest(r.max_backlog, 10),
  state_code = case r.state_code
    when 'trial_failed' then 'too_many_failing'
    else nullif(r.state_code, 'trial_cancelled')
  end
where r.settled_at is null and r.finished_at is null and r.window_name = 'canary';
