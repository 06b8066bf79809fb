-- Redrive: puts dead letters back to work with a new budget. The id, the settings and the history of a task stay.
--
-- This file redrives one task, with what only one can be given: a time, a deadline and headers. Like a run, it moves the ticket with
-- redrive_move.sql. The variant that takes bytes does the work.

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
  if_life integer default null
) returns table (status text, next_attempt_at timestamptz, redrive_count integer)
language sql security definer
set search_path = pg_catalog, pg_temp
as $$
  select * from rdq.redrive(
    task_id, convert_to(payload, 'UTF8'), run_at, give_up_at, reason, content_type, headers, to_queue, to_handler, to_handler_version,
    expected_redrive_count, out_of_order, patch, if_life
  )
$$;

comment on function rdq.redrive(uuid, text, timestamptz, timestamptz, text, text, jsonb, text, text, text, integer, boolean, jsonb, integer) is
'Puts one dead letter, archived or not, back into its queue with a new budget. Its id and its history stay. It also
takes a broker''s letter whose success was only presumed. Letters that are parked behind it follow, in a run of their own.
To redrive one that has followed is no error. They stay if you change the task or its times, because they may need that change too.

- `payload`, `content_type`, `headers`: replace those of the task. What you leave out stays the same, so give the
  content type too if the new payload has another one. The audit keeps the old and the new values. The header
  `rdq_settings` stays unless you give another.
- `patch`: instead of `payload`, a JSON merge patch (RFC 7396): its members replace those of the payload, and null
  removes one. All else stays, also what is hidden from you. Neither may contain `"[rdq:redacted]"`.
- `run_at`: the earliest start
- `give_up_at`: the new deadline. By default the task gets as much time as it had at first. A task that was
  submitted after its own deadline needs this argument.
- `to_queue`, `to_handler`, `to_handler_version`: send the task to another place, permanently. Only its admins may
  move a task out of a queue that has the setting `redact`. The payload must fit the `max_payload_bytes` of the new queue.
- `if_life`: the `redrive_count` that you have seen. The call is refused if somebody else has
  redriven the task since, even if it has died again. `expected_redrive_count` is its older synonym.
- `out_of_order`: allows a redrive into a strict lane that has not waited for the task

Errors: RD001, RD002, RD003, RD004 (the task is not dead, was redriven since you looked, or would run out of order),
RD006, RD007, RD008 (a live task has its dedupe key), RD010.';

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
  if_life integer default null
) returns table (status text, next_attempt_at timestamptz, redrive_count integer)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
as $$
declare
  task rdq.task;
  is_plain constant boolean :=
    num_nonnulls(payload, run_at, give_up_at, content_type, headers, to_queue, to_handler, to_handler_version, patch) = 0;
  is_head boolean;
  answer record;
  change record;
begin
  if if_life <> expected_redrive_count then
    raise sqlstate 'RD002' using message = 'if_life and expected_redrive_count differ', hint = 'They mean the same. Give only if_life.';
  end if;
  task := rdq._task(task_id, 'operator');
  is_head := (select d.blocks and d.reason <> 'BEHIND' from rdq.dead d where d.task_id = task.id);
  if payload is not null and patch is not null then
    raise sqlstate 'RD002' using message = 'both payload and patch are given', hint = 'Give one of them.';
  end if;
  perform rdq._check_target(to_queue, to_handler, to_handler_version);
  perform rdq._restore(array[task.id])
  where rdq._lock_ticket('rdq.archived', (select a.ctid from rdq.archived a where a.task_id = task.id), task.id);
  perform rdq._retract(task.id), rdq._recall(array[task.id]);
  -- _redrive_letters() skips locked rows, but a task that was named is waited for.
  if not rdq._lock_ticket('rdq.dead', (
    select d.ctid
    from rdq.dead d
    where d.task_id = task.id and d.life = coalesce(if_life, expected_redrive_count, d.life)
  ), task.id) then
    -- Whoever redrives a lane letter by letter races with the ticks that send its parked letters.
    return query select t.status, t.next_attempt_at, t.redrive_count
    from rdq.tasks t
    where is_plain and t.task_id = task.id and t.status <> 'DEAD' and (rdq._queue(task.queue)).lane_on_dead = 'park'
      and exists (select from rdq.batch b where b.state = 'parked' and b.fate = 'done' and task.id = any (b.task_ids));
    perform rdq._refuse_to_redrive(task.id) where not found;
    return;
  end if;
  task := rdq._task(task.id, 'operator');
  perform rdq._check_move(task.queue, to_queue collate "C");
  payload := coalesce(rdq._patched(task, patch), rdq._framed_like(task.payload, payload));
  perform rdq._check_redriven(task, to_queue, payload, content_type, headers, run_at, give_up_at);
  select r.* into answer
  from rdq._redrive_letters(
    array[task.id], array[run_at], give_up_at, overrules_until => 'infinity',
    to_queue => to_queue, to_handler => to_handler, to_handler_version => to_handler_version, out_of_order => out_of_order
  ) r;
  if answer.skipped = 'out_of_order' then
    perform rdq._refuse_out_of_order(format('task %s', task.id));
  elsif answer.skipped = 'key_held' then
    raise sqlstate 'RD008' using
      message = format('task %s stays dead: a live task in queue "%s" has its dedupe key', task.id, coalesce(to_queue, task.queue)),
      hint = 'Wait until that task has ended, or purge this one if the other does the same work.';
  elsif answer.skipped = 'no_span' then
    raise sqlstate 'RD002' using
      message = format('task %s was submitted after its own deadline (%s), so a new one cannot be derived', task.id, task.give_up_at),
      hint = 'Give the new deadline in give_up_at.';
  end if;
  change := rdq._edit(task, payload, content_type, headers);
  perform rdq._audit('redrive', queue => task.queue, task_id => task.id, reason => reason,
    before => change.before, after => change.after);
  perform rdq._start_parked(task, reason) where is_plain and is_head;
  return query select 'PENDING', answer.due_at, answer.life;
end
$$;

comment on function rdq.redrive(uuid, bytea, timestamptz, timestamptz, text, text, jsonb, text, text, text, integer, boolean, jsonb, integer) is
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
  if_life integer default null
) returns table (status text, next_attempt_at timestamptz, redrive_count integer)
language sql security definer
set search_path = pg_catalog, pg_temp
as $$
  select * from rdq.redrive(
    task_id, convert_to(payload::text, 'UTF8'), run_at, give_up_at, reason, content_type, headers, to_queue, to_handler, to_handler_version,
    expected_redrive_count, out_of_order, patch, if_life
  )
$$;

comment on function rdq.redrive(uuid, json, timestamptz, timestamptz, text, text, jsonb, text, text, text, integer, boolean, jsonb, integer) is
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
  if_life integer default null
) returns table (status text, next_attempt_at timestamptz, redrive_count integer)
language sql security definer
set search_path = pg_catalog, pg_temp
as $$
  select * from rdq.redrive(
    task_id, convert_to(payload::text, 'UTF8'), run_at, give_up_at, reason, content_type, headers, to_queue, to_handler, to_handler_version,
    expected_redrive_count, out_of_order, patch, if_life
  )
$$;

comment on function rdq.redrive(uuid, jsonb, timestamptz, timestamptz, text, text, jsonb, text, text, text, integer, boolean, jsonb, integer) is
'Takes a new JSON payload.';

-- Raises an error that says why a task is not redriven: it does not exist (RD003), or is not in the expected state
-- (RD004).
create or replace function rdq._refuse_to_redrive(task_id uuid) returns void
language plpgsql
as $$
declare
  status constant text := rdq._status(task_id);
begin
  perform rdq._task(task_id);
  if exists (select from rdq.archived a where a.task_id = _refuse_to_redrive.task_id) then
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
