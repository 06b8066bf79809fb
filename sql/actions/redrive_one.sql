-- Redrive: puts one dead letter back into its queue, with max_attempts anew. Its id, settings and history stay.
--
-- The call either makes the task due, with its edits and a row in the audit, or changes nothing. The variant that takes
-- bytes does the work; the others convert the payload. redrive_move.sql moves the ticket, as it does for a run.
--
--   ticket          a task's queue entry: a row in rdq.dead for a dead letter, in rdq.due for a task that waits
--   life            how often the task has been redriven. Users see it as redrive_count
--   run             a bulk action, which goes on in steps whenever somebody calls rdq.tick
--   strict lane     a FIFO message group. Its first task is its head
--   parked          dead with the reason BEHIND, only because the head of its strict lane has died
--   broker          Kafka, RabbitMQ or the like, whose dead messages rdq keeps as tasks, and sends back at a redrive
--   extra attempt   one that rdq gives a dead letter by itself, in or after an outage
--
-- Locks. The call locks the task's ticket until it commits, and waits up to five seconds for it (RD010). Of two
-- concurrent redrives, the second finds the ticket gone: RD004, with one exception in step 2. If the caller dies before
-- its commit, the task stays dead. A caller that has lost the answer can repeat the call with if_life, a
-- compare-and-set, and never redrives twice.

create or replace function rdq.redrive(
  task_id uuid,
  payload text default null,
  run_at timestamptz default null,
  give_up_at timestamptz default null,
  reason text default null,
  content_type text default null,
  headers jsonb default null,
  to_queue text default null,
  to_handler text default null,
  to_handler_version text default null,
  expected_redrive_count integer default null,
  out_of_order boolean default false,
  patch jsonb default null,
  if_life integer default null,
  keep_checkpoint boolean default false,
  clear_checkpoint boolean default false
) returns table (status text, next_attempt_at timestamptz, redrive_count integer)
language sql security definer
set search_path = pg_catalog, pg_temp
as $$
  select * from rdq.redrive(
    task_id, convert_to(payload, 'UTF8'), run_at, give_up_at, reason, content_type, headers,
    to_queue, to_handler, to_handler_version, expected_redrive_count, out_of_order, patch, if_life,
    keep_checkpoint, clear_checkpoint
  )
$$;

comment on function rdq.redrive(
  uuid, text, timestamptz, timestamptz, text, text, jsonb, text, text, text, integer, boolean, jsonb, integer,
  boolean, boolean
) is
'Puts one dead letter, archived or not, back into its queue with a new budget. Its id and its history stay. It also
takes a broker''s letter whose success was only presumed. Letters that are parked behind it follow, in a run of their
own. If you redrive one that this run has sent already, you only get its state. Parked letters stay dead if you change
the task or its times, because they may need that change too.

- `payload`, `content_type`, `headers`: replace those of the task. What you leave out stays the same, so give the
  content type too if the new payload has another one. The audit keeps the old and the new values. rdq''s own
  headers, such as `rdq-unset`, stay unless you name them; an empty value removes one.
- `patch`: instead of `payload`, a JSON merge patch (RFC 7396): its members replace those of the payload, and null
  removes one. All else stays, also what is hidden from you. Neither may contain `"[rdq:redacted]"`.
- `run_at`: the earliest start. By default it is the task''s own `run_at`, or now if that has passed. `now()` runs a
  scheduled task at once. The time that you give becomes its own `run_at`, and its own deadline moves along.
- `give_up_at`: the new deadline, which becomes the task''s own. By default it gets as much time as it had before.
  A task that was submitted after its own deadline needs this argument.
- `to_queue`, `to_handler`, `to_handler_version`: send the task to another place, permanently. Only its admins may move
  a task out of a queue that has the setting `redact`. The payload must fit the `max_payload_bytes` of the new queue.
- `if_life`: the `redrive_count` that you have seen. The call is refused if somebody else has
  redriven the task since, even if it has died again. `expected_redrive_count` is its older synonym.
- `out_of_order`: allows a redrive into a strict lane that has not waited for the task
- `keep_checkpoint`, `clear_checkpoint`: the task goes on from its checkpoint, or starts over. If it has one, another
  payload, handler or version needs one of these. So does a checkpoint that was saved during a reverted redrive.

Errors: RD001, RD002, RD003, RD004 (the task is not dead, was redriven since you looked, would run out of order,
or its checkpoint needs a decision), RD006, RD007,
RD008 (a live task has its dedupe key, and no strict lane waits for the letter), RD010.';

create or replace function rdq.redrive(
  task_id uuid,
  payload bytea,
  run_at timestamptz default null,
  give_up_at timestamptz default null,
  reason text default null,
  content_type text default null,
  headers jsonb default null,
  to_queue text default null,
  to_handler text default null,
  to_handler_version text default null,
  expected_redrive_count integer default null,
  out_of_order boolean default false,
  patch jsonb default null,
  if_life integer default null,
  keep_checkpoint boolean default false,
  clear_checkpoint boolean default false
) returns table (status text, next_attempt_at timestamptz, redrive_count integer)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
declare
  task rdq.task;
  is_unchanged constant boolean := num_nonnulls(
    payload, run_at, give_up_at, content_type, headers, to_queue, to_handler, to_handler_version, patch
  ) = 0;
  clears constant boolean := rdq._clears_checkpoint(keep_checkpoint, clear_checkpoint);
  is_lane_head boolean;
  moved record;
  edit record;
begin
  -- 1. Check the arguments, and that the caller is an operator of the task's queue, and of to_queue.
  if if_life <> expected_redrive_count then
    raise sqlstate 'RD002' using
      message = 'if_life and expected_redrive_count differ',
      hint = 'They mean the same. Give only if_life.';
  end if;
  task := rdq._task(task_id, capability => 'operator');
  if payload is not null and patch is not null then
    raise sqlstate 'RD002' using message = 'both payload and patch are given', hint = 'Give one of them.';
  end if;
  perform rdq._check_target(to_queue, to_handler, to_handler_version);

  -- 2. Lock the dead letter. _redrive_letters() would skip a locked one, but a task that was named is worth a wait.
  if not rdq._lock_for_redrive(task.id, if_life => coalesce(if_life, expected_redrive_count)) then
    -- Step 6 starts a run for the parked letters of a lane. A caller who redrives those letters one by one races with
    -- that run. If the run was first, return the task's state instead of an error.
    return query select followed.* from rdq._followed_its_head(task) followed where is_unchanged and clears is not true;
    if not found then
      perform rdq._refuse_to_redrive(task.id);
    end if;
    return;
  end if;

  -- 3. Read the task again, because another redrive may have edited or moved it before we had the lock. Validate the
  -- new values as a submit would. _framed_like() keeps the prefix that a schema registry has given the old payload.
  task := rdq._task(task.id, capability => 'operator');
  perform rdq._check_move(task.queue, to_queue collate "C");  -- Only admins may move redacted payloads.
  payload := coalesce(rdq._patched(task, patch), rdq._framed_like(original => task.payload, payload => payload));
  headers := rdq._edited_headers(task.headers, headers);
  perform rdq._check_redriven(
    task, to_queue, payload, content_type, headers, coalesce(run_at, task.run_at), give_up_at
  );

  -- 4. Move the ticket to rdq.due. First read dead.blocks, which says that a strict lane waits for this letter: the
  -- move deletes that row.
  is_lane_head := (select dead.blocks and dead.reason <> 'BEHIND' from rdq.dead where dead.task_id = task.id);
  select letter.* into moved
  from rdq._redrive_letters(
    task_ids => array[task.id], run_ats => array[run_at], give_up_at => give_up_at, out_of_order => out_of_order,
    to_queue => to_queue, to_handler => to_handler, to_handler_version => to_handler_version,
    -- A task that an operator names is redriven even if its producer has withdrawn it, no matter when.
    overrules_until => 'infinity'
  ) letter;
  if moved.skipped is not null then
    perform rdq._refuse_skipped_letter(task, moved.skipped, to_queue);
  end if;

  -- 5. Edit the task, and audit the old and new values. No worker sees the new ticket before the commit.
  edit := rdq._edit(task, payload, content_type, headers);
  if clears then
    perform rdq._clear_checkpoints(rdq._new_run('redrive', reason), array[task.id]);
  elsif clears is null and rdq._has_checkpoint(task.id)
    and (edit.before ?| '{payload,handler,handler_version}' or rdq._has_doubted_checkpoint(task.id))
  then
    perform rdq._refuse_checkpoint(format('task %s has a checkpoint', task.id));
  end if;
  perform rdq._reschedule(task, moved.due_at, give_up_at) where num_nonnulls(run_at, give_up_at) > 0;
  perform rdq._audit(
    'redrive', queue => task.queue, task_id => task.id, reason => reason, before => edit.before, after => edit.after
  );

  -- 6. Start a run for the letters that are parked behind this one. If this redrive has changed the task or its times,
  -- they may need the same change, so they stay dead.
  if is_unchanged and is_lane_head then
    perform rdq._start_parked(task, reason);
  end if;
  return query select 'PENDING' as status, moved.due_at as next_attempt_at, moved.life as redrive_count;
end
$$;

comment on function rdq.redrive(
  uuid, bytea, timestamptz, timestamptz, text, text, jsonb, text, text, text, integer, boolean, jsonb, integer,
  boolean, boolean
) is
'Takes a new payload of bytes.';

create or replace function rdq.redrive(
  task_id uuid,
  payload json,
  run_at timestamptz default null,
  give_up_at timestamptz default null,
  reason text default null,
  content_type text default null,
  headers jsonb default null,
  to_queue text default null,
  to_handler text default null,
  to_handler_version text default null,
  expected_redrive_count integer default null,
  out_of_order boolean default false,
  patch jsonb default null,
  if_life integer default null,
  keep_checkpoint boolean default false,
  clear_checkpoint boolean default false
) returns table (status text, next_attempt_at timestamptz, redrive_count integer)
language sql security definer
set search_path = pg_catalog, pg_temp
as $$
  select * from rdq.redrive(
    task_id, convert_to(payload::text, 'UTF8'), run_at, give_up_at, reason, content_type, headers,
    to_queue, to_handler, to_handler_version, expected_redrive_count, out_of_order, patch, if_life,
    keep_checkpoint, clear_checkpoint
  )
$$;

comment on function rdq.redrive(
  uuid, json, timestamptz, timestamptz, text, text, jsonb, text, text, text, integer, boolean, jsonb, integer,
  boolean, boolean
) is
'Takes a new JSON payload, which is stored exactly as it was written.';

create or replace function rdq.redrive(
  task_id uuid,
  payload jsonb,
  run_at timestamptz default null,
  give_up_at timestamptz default null,
  reason text default null,
  content_type text default null,
  headers jsonb default null,
  to_queue text default null,
  to_handler text default null,
  to_handler_version text default null,
  expected_redrive_count integer default null,
  out_of_order boolean default false,
  patch jsonb default null,
  if_life integer default null,
  keep_checkpoint boolean default false,
  clear_checkpoint boolean default false
) returns table (status text, next_attempt_at timestamptz, redrive_count integer)
language sql security definer
set search_path = pg_catalog, pg_temp
as $$
  select * from rdq.redrive(
    task_id, convert_to(payload::text, 'UTF8'), run_at, give_up_at, reason, content_type, headers,
    to_queue, to_handler, to_handler_version, expected_redrive_count, out_of_order, patch, if_life,
    keep_checkpoint, clear_checkpoint
  )
$$;

comment on function rdq.redrive(
  uuid, jsonb, timestamptz, timestamptz, text, text, jsonb, text, text, text, integer, boolean, jsonb, integer,
  boolean, boolean
) is
'Takes a new JSON payload.';

-- Locks the ticket of a task in rdq.dead. Returns false if it has none, or if if_life is given and is not its life.
-- Refuses (RD004) a letter that somebody changes during the wait, as a withdrawal does: the caller has not seen that.
-- Three kinds of task can be redriven although they are not in rdq.dead, and so are first put back there.
create or replace function rdq._lock_for_redrive(task_id uuid, if_life integer) returns boolean
language plpgsql
-- Runs with the planner settings of redrive().
as $$
declare
  seen record;
begin
  -- If the letter is archived, restore it.
  if rdq._lock_ticket('rdq.archived', task_id => task_id, ticket => (
    select archived.ctid from rdq.archived where archived.task_id = _lock_for_redrive.task_id
  )) then
    perform rdq._restore(array[task_id]);
  end if;
  perform
    rdq._retract(task_id),  -- A broker's letter that counts as a success only because it has not come back.
    rdq._recall(array[task_id]);  -- A letter that waits in rdq.due for an extra attempt.

  select dead.ctid, dead.life into seen
  from rdq.dead
  where dead.task_id = _lock_for_redrive.task_id and dead.life = coalesce(if_life, dead.life);
  if rdq._lock_ticket('rdq.dead', ticket => seen.ctid, task_id => task_id) then
    return true;
  elsif exists (select from rdq.dead where dead.task_id = _lock_for_redrive.task_id and dead.life = seen.life) then
    perform rdq._refuse_state(task_id, 'Somebody else has just changed it. To redrive it anyway, try again.');
  end if;
  return false;
end
$$;

-- Returns the state of a task that was parked, and that a run has redriven after its head. Returns no row for any other
-- task, or if it is dead again.
create or replace function rdq._followed_its_head(task rdq.task)
returns table (status text, next_attempt_at timestamptz, redrive_count integer)
language sql stable
-- Inlined into redrive(). rdq.batch has the ids of each run's tasks; the fate "done" says that they were sent.
as $$
  select tasks.status, tasks.next_attempt_at, tasks.redrive_count
  from rdq.tasks
  where tasks.task_id = task.id and tasks.status <> 'DEAD' and (rdq._queue(task.queue)).lane_on_dead = 'park'
    and exists (
      select from rdq.batch where batch.state = 'parked' and batch.fate = 'done' and task.id = any (batch.task_ids)
    )
$$;

-- Raises the error (RD002, RD004, RD008) for the reason why _redrive_letters() has skipped a task. The reasons locked
-- and withdrawn cannot occur, because redrive() has the lock and overrules every withdrawal.
create or replace function rdq._refuse_skipped_letter(task rdq.task, skipped text, to_queue text) returns void
language plpgsql
as $$
begin
  if skipped = 'out_of_order' then
    perform rdq._refuse_out_of_order(format('task %s', task.id));
  elsif skipped = 'key_held' then
    raise sqlstate 'RD008' using
      message = format(
        'task %s stays dead: a live task in queue "%s" has its dedupe key', task.id, coalesce(to_queue, task.queue)
      ),
      hint = 'Wait until that task has ended, or purge this one if the other does the same work.';
  elsif skipped = 'no_span' then
    raise sqlstate 'RD002' using
      message = format(
        'task %s was submitted after its own deadline (%s), so a new one cannot be derived', task.id, task.give_up_at
      ),
      hint = 'Give the new deadline in give_up_at.';
  end if;
end
$$;

-- Raises an error that says why a task is not redriven: it does not exist (RD003), or is not in the expected state
-- (RD004).
create or replace function rdq._refuse_to_redrive(task_id uuid) returns void
language plpgsql
as $$
declare
  status constant text := rdq._status(task_id);
begin
  perform rdq._task(task_id);  -- Raises RD003 if the task has been purged.
  if exists (select from rdq.archived where archived.task_id = _refuse_to_redrive.task_id) then
    perform rdq._refuse_state(task_id, 'Somebody else has just archived it. To redrive it anyway, try again.');
  elsif status = 'DEAD' then
    raise sqlstate 'RD004' using
      message = format('task %s was redriven by somebody else, and is DEAD again; nothing was changed', task_id),
      hint = 'Look at its latest failure with rdq.history, and decide again.';
  end if;
  raise sqlstate 'RD004' using
    message = format('task %s is %s, not DEAD; nothing was changed', task_id, status),
    hint = 'Only a dead letter can be redriven.';
end
$$;
