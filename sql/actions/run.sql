-- Run: a verb applied to a selection, in steps. The start does the first step, and ticks do the others.
--
--   RUNNING    takes the next tasks       HALTED      too many failed again; an operator decides
--   PAUSED     an operator stopped it     CANCELLED   an operator ended it         DONE   it has got to every task
--
-- docs/about/internals.md follows a redrive through the files of this folder.

create or replace function rdq.start_run(
  verb text,
  filter jsonb default '{}',
  options jsonb default '{}',
  task_ids uuid[] default '[0:0]={ffffffff-ffff-ffff-ffff-ffffffffffff}',
  patches jsonb[] default null,
  payloads jsonb[] default null,
  max_tasks integer default 1000
) returns table (run_id uuid, state text, matched bigint, done bigint, left_out jsonb)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
declare
  given constant jsonb := rdq._read_options(verb, options);
  listed constant uuid[] := rdq._read_ids(task_ids);
  run rdq.run := rdq._with_edits(rdq._requested(verb, filter, given, listed), listed, patches, payloads);
begin
  perform rdq._check_count('max_tasks', max_tasks), rdq._check_no_null(filter);
  run := rdq._start(run, given, listed, coalesce(patches, payloads), max_tasks);
  return query select run.run_id, run.state, run.matched, run.done, run.left_out;
end
$$;

comment on function rdq.start_run(text, jsonb, jsonb, uuid[], jsonb[], jsonb[], integer) is
'Applies a verb to many tasks: those that match now, and none that comes later. The call does the first step, of up to `max_tasks`,
and `rdq.tick` the others, so a run goes on without its caller.
`rdq.preview_run` shows what it would do, and `rdq.run_status` how far it has come.

| `verb` | takes by a filter | and if `states` or an id names them |
| --- | --- | --- |
| `redrive` | `dead` letters but no cancelled or expired ones, and `retrying` tasks, whose backoff it ends | `archived` |
| `cancel` | `waiting`, `retrying` and `running` tasks; with `retrying` go the `dead` letters that recovery may still send | |
| `archive` | `dead` letters, unless a strict lane waits for them | |
| `restore` | `archived` letters | |
| `purge` | `dead` letters | `archived`; `succeeded` only by id |

`filter` is that of `rdq.dlq_list`, and may have `states`. For a task that waits, the conditions on errors and times apply to its last
failure, but a cancel goes by the time of the submit. Instead of a filter, or with one, `task_ids` lists up to a million tasks. One of
the two is needed. A null in either is refused; the default of `task_ids` stands for no list. `left_out` counts the ids
that are not taken: by their state, or as `unknown`, `repeated` or `unmatched`.

A purge or an archive by filter takes no letter that an unfinished redrive has yet to send, or would send again after a
resume. It counts them as `redriving`: in `left_out`, or in `skipped_why` if the redrive begins later. By their ids, it
takes them.

`options` has any of:

- `reason`: for the audit
- `seen_at`, `seen_count`: `seen_at` and `matched` of your preview. What came later is left alone. The call is refused if more tasks
  match, or none, or if somebody has since started a run of the same tasks or added some, as by a restore.
- `request_id`: any text of up to 240 bytes. If your role has started a run with it, the call returns that one, and changes nothing.

A redrive also takes:

- `slow_start` (true): it may have ten tasks out, and one more for each that has succeeded; in a broker''s source, ten more. It halts
  once ten were tried and half of those tried are failing or dead. It passes lanes that are stopped, and holds back while its tasks
  wait for workers. With false, it sends all at once, and halts only if half have died again or nine in ten are failing.
- `per_second` or `spread`: a ceiling, as a rate or as the time over which to send them
- `patch`: a JSON merge patch (RFC 7396) for every payload, or the text of one. The parameters `patches` and `payloads` instead give
  one patch or new payload for each of `task_ids`. The call is refused unless all can be edited, and each is edited when it is sent.
  A new payload cannot replace one of which something is hidden from you.
- `to_queue`, `to_handler`, `to_handler_version`: send the tasks to another place, permanently. All payloads must fit that queue.
- `keep_checkpoint` or `clear_checkpoint`: each task goes on from its checkpoint, or starts over. An edit or another
  handler or version needs one of them if a task has a checkpoint. No revert brings a cleared one back.
- `expired`: also sends the letters whose own deadline has passed, each with as much time as it had at first.
  Without it, only their ids send them. They count as `expired`: in `left_out`, or in `skipped_why` if the deadline passes later.
- `out_of_order`: allows letters that their strict lane has passed. Without it they refuse the call, or are left out if the filter has a `lane`.

No task starts before its own `run_at`, and one that waits for that takes no place in a slow start.
With an edit, a target or `clear_checkpoint`, retrying tasks are not taken. A redrive waits for paused queues. It skips a letter if a live task has its
dedupe key, or if it was submitted after its own deadline. Every run returns to tasks that another transaction has locked.
Letters that are parked behind one that it has sent join a redrive, without its edit and target, and count as `matched`.
They stay if it edits or moves `task_ids`, and from the first expired one on.
`NOTIFY rdq_redrive` announces each change of a redrive''s state, and `rdq_run` those of other runs.

Errors: RD001, RD002, RD003, RD004 (the precondition fails, a task would run out of order, or a checkpoint needs a
decision), RD006, RD007, RD010, RD011
(`request_id` was used with another verb, selection, patch or target).';

-- Stores a requested run with the ids of its tasks, and does its first step, of up to max_tasks.
create or replace function rdq._start(run rdq.run, options jsonb, task_ids uuid[], edits jsonb[], max_tasks integer) returns rdq.run
language plpgsql
as $$
declare
  spread constant interval := options ->> 'spread';
  chosen record;
  counts jsonb := '[]';
begin
  if run.request_hash is not null and edits is not null then
    run.edits_hash := (select sum(hashtextextended(g.edit::text, uuid_hash_extended(g.task_id, 0))) from unnest(task_ids, edits) g (task_id, edit));
  end if;
  if run.verb = 'purge' then
    run.edits_hash := case when run.request_hash is not null then hashtextextended(run.filter ->> 'where', 0) end;
  end if;
  if exists (select from rdq.run r where r.request_hash = run.request_hash) then
    return rdq._started_before(run, task_ids);
  end if;
  run.run_id := rdq.uuid_v7();
  perform rdq._analyze_flooded();
  run := rdq._without_expired(run);
  for chosen in select c.* from rdq._choose(run, task_ids) c loop
    perform rdq._add_batch(run.run_id, 1000000 * coalesce(array_position(run.states, chosen.state), 0), chosen.state, chosen.ids)
    where chosen.left_out is null;
    counts := counts || jsonb_build_object('left_out', chosen.left_out, 'tasks', chosen.tasks, 'queues', chosen.queues);
  end loop;
  perform rdq._mark_redrive(rdq._selected_queues(counts)) where run.verb = 'redrive';
  run := rdq._with_counts(run, counts);
  if spread > interval '0' and run.matched > 0 then
    run.per_second := run.matched / extract(epoch from spread);
  end if;
  perform rdq._check_run(run, options, task_ids, edits);
  run.filter := case run.verb when 'purge' then rdq._without_values(run.filter) else run.filter end;
  if not rdq._store_run(run) then
    delete from rdq.batch b where b.run_id = run.run_id;
    return rdq._started_before(run, task_ids);
  end if;
  insert into rdq.run_edit (run_id, task_id, edit)
  select run.run_id, g.task_id, g.edit from unnest(task_ids, edits) g (task_id, edit)
  where edits is not null and (g.task_id in (select p.task_id from rdq._pending(run.run_id) p)) is true
  on conflict do nothing;
  run := rdq._suited_to(run, rdq._audit_start(run, counts));
  return rdq._step(rdq._begin_round(run), max_tasks);
end
$$;

-- Inserts a run into rdq.run. Returns false if a run with its request_hash exists. Waits up to five seconds if another
-- transaction is inserting one.
create or replace function rdq._store_run(run rdq.run) returns boolean
language plpgsql
set lock_timeout = '5s'
as $$
begin
  if run.request_hash is null then
    insert into rdq.run select run.*;
    return true;
  end if;
  begin
    insert into rdq.run select run.*
    on conflict (request_hash) where request_hash is not null do nothing;
    return found;
  exception when lock_not_available then
    perform rdq._refuse_busy(format('the %s with this request_id', run.verb));
  end;
end
$$;

-- For a repeated request_id: returns the run that it has started before. Refuses (RD011) if that run has another verb,
-- selection, edit or target.
create or replace function rdq._started_before(run rdq.run, task_ids uuid[]) returns rdq.run
language plpgsql
as $$
declare
  known constant rdq.run := rdq._run((select r.run_id from rdq.run r where r.request_hash = run.request_hash), 'operator');
  parked constant bigint := (select coalesce(sum(b.size), 0) from rdq.batch b where b.run_id = known.run_id and b.state = 'parked');
begin
  -- Compare the two requests, ignoring what may differ in a true repeat: since and until are written in the session's
  -- time zone, and the fingerprints that a "cause" expands to become fewer as its letters are redriven.
  if (
    select count(distinct (
      r.verb, r.states, r.is_listed, r.edit, r.edits_hash, r.clear_checkpoint,
      case when known.patch is not null then r.patch::text end,
      r.to_queue, r.to_handler, r.to_handler_version, (r.filter ->> 'since')::timestamptz, (r.filter ->> 'until')::timestamptz,
      r.filter - array['since', 'until', 'whole_in', case when r.filter ? 'cause' then 'fingerprints' end,
        case when r.is_listed then 'queue' end]
        - case r.verb when 'purge' then 'where' else '' end
    ))
    from unnest(array[known, run]) r
  ) > 1 or run.is_listed and (cardinality(task_ids) + parked <> known.matched + rdq._sum(known.left_out) or exists (
    select unnest(b.task_ids) from rdq.batch b where b.run_id = known.run_id and b.state not in ('parked', 'again')
    except select unnest(task_ids)
  )) then
    raise sqlstate 'RD011' using
      message = format('this request_id has started %s %s, with another filter or target; nothing was changed', known.verb, known.run_id),
      hint = format('Give each new %s a request_id of its own.', run.verb);
  end if;
  perform rdq._await_standby();
  return known;
end
$$;
