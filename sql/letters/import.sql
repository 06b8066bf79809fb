-- Import: stores tasks from their envelopes, as they were.
--
-- An import is no submit and no death: nothing is counted, announced or sent as an event, and no breaker sees the attempts.
-- It writes history that nobody can check, so it is for admins. Nothing runs because of it, unless the caller allows that.
--
-- It locks the rows of its queues, in the order of their names, as a restore does. So imports into one queue take turns.
--
-- An envelope shows a task as it was at the export. Later tasks of its strict (FIFO) lane may have run since. So the
-- import locks the lane's gate (its row in rdq.gate), which keeps claims out, and then checks that the task has not
-- been overtaken.

create or replace function rdq.import_tasks(envelopes jsonb, allow_pending boolean default false, reason text default null)
returns table (task_id uuid, outcome text)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set lock_timeout = '5s'
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  place integer;
  envelope jsonb;
  queues text[] := '{}';
  stored uuid[] := '{}';
  waiting uuid[];
  blocked uuid[];
  code text;
  message text;
  hint text;
begin
  if (case when jsonb_typeof(envelopes) = 'array' then jsonb_array_length(envelopes) > 10000 end) is not false then
    raise sqlstate 'RD002' using
      message = 'envelopes is not an array of at most 10000 envelopes',
      hint = 'For one task, give jsonb_build_array(envelope).';
  end if;
  begin
    for envelope, place in select e.value, e.ordinality - 1 from jsonb_array_elements(envelopes) with ordinality e loop
      perform rdq._check_envelope(envelope), rdq._check_history(envelope), rdq._require('admin', envelope ->> 'queue');
      queues := queues || (envelope ->> 'queue');
    end loop;
    place := null;
    perform rdq._hold_queue(q.queue), rdq._lock_selected_queues(jsonb_build_object('queue', q.queue))
    from (select distinct q.queue collate "C" as queue from unnest(queues) q (queue) order by 1) q;
    for envelope, place in select e.value, e.ordinality - 1 from jsonb_array_elements(envelopes) with ordinality e loop
      task_id := envelope ->> 'id';
      outcome := 'known';
      if rdq._import_task(envelope) then
        perform rdq._import_state(envelope, allow_pending);
        outcome := 'new';
        stored := stored || task_id;
      end if;
      return next;
    end loop;
  exception
    when lock_not_available then
      perform rdq._refuse_busy(format('task %s', task_id));
    when sqlstate 'RD000' then
      get stacked diagnostics code = returned_sqlstate, message = message_text, hint = pg_exception_hint;
      raise using errcode = code, message = concat('envelopes[' || place || ']: ', message), hint = hint;
  end;
  waiting := array(select d.task_id from rdq.due d where d.task_id = any (stored));
  blocked := rdq._duplicates(waiting);
  if blocked <> '{}' then
    raise sqlstate 'RD004' using
      message = format('task %s has a dedupe key that a live task has', blocked[1]),
      hint = 'That task does its work. Leave this one out, or wait until the other has ended.';
  end if;
  perform rdq._give_keys(waiting), rdq._rejoin_lanes(stored) where stored <> '{}';
  perform rdq._audit('import_tasks', t.queue, case when count(*) = 1 then (array_agg(t.id))[1] end,
    filter => jsonb_build_object('task_ids', jsonb_agg(t.id)), affected => count(*), reason => reason)
  from rdq.task t
  where t.id = any (stored)
  group by t.queue
  order by t.queue;
end
$$;

comment on function rdq.import_tasks(jsonb, boolean, text) is
'Stores tasks with their history, from an array of up to 10,000 envelopes: all of them, or none. Returns for each whether
it is `new`, or `known` by its id, in which case it stays as it is. You must be an admin of their queues. The audit gets
a row for each queue, with the new ids. Nothing is counted as a death, and no event is sent.

A `PENDING` task is refused unless `allow_pending` is true; it is then due at its `next_attempt_at`. These are always
refused: an envelope that is brief, redacted, inconsistent, `IN_FLIGHT` or of a later version; an id that belongs to other
work; a `PENDING` task that a later one of its strict lane has overtaken; and a dead letter that `keep_dead` would delete at
once.

A dead letter that blocked its strict lane blocks it again only if the lane has not gone on. Otherwise it is stored as
skipped, and its redrive needs `out_of_order`. That is also so if rdq cannot know, because succeeded tasks of the queue
have been deleted since, and if the import would park tasks that a purge has freed.

Errors: RD001, RD002, RD004, RD005, RD007, RD010, RD011.';

-- Refuses (RD002) an object whose keys do not have these kinds of values. A kind that ends in ? may be null or missing.
create or replace function rdq._check_kinds(path text, given jsonb, kinds jsonb) returns void
language plpgsql stable
as $$
declare
  missing constant text := (select min(k.key) from jsonb_each_text(kinds) k where k.value not like '%?' and nullif(given -> k.key, 'null') is null);
begin
  if missing is not null then
    raise sqlstate 'RD002' using message = path || missing || ' is missing', hint = 'The manual describes the envelope, and has its JSON Schema.';
  end if;
  perform rdq._typed(path || k.key, rtrim(k.value, '?'), nullif(given -> k.key, 'null'))
  from jsonb_each_text(kinds) k
  where jsonb_typeof(given -> k.key) <> rtrim(k.value, '?');
end
$$;

-- Refuses (RD002) what is not a whole envelope of version 1. Ignores unknown keys.
create or replace function rdq._check_envelope(envelope jsonb) returns void
language plpgsql stable
as $$
declare
  problem constant text[] := case
    when envelope -> 'envelope_version' is null then
      array['this is no envelope: it has no envelope_version', 'Give what dlq export or rdq.envelope returns. A list of dead letters lacks their payloads and histories.']
    when jsonb_typeof(envelope -> 'envelope_version') <> 'number' then
      array[format('envelope_version is of the type %s, and must be a number', jsonb_typeof(envelope -> 'envelope_version')), 'Write "envelope_version": 1, without quotes around the 1. A tool that has changed this type may have changed others.']
    when envelope -> 'envelope_version' <> '1' then
      array[format('envelope_version is %s, but this rdq reads version 1', left((envelope -> 'envelope_version')::text, 20)), 'If it comes from a later rdq, upgrade this one.']
    when not envelope ? 'attempts' then
      array['the envelope is brief: it has no attempts', 'Export it again, without brief. A task of more than 256 MiB has no other envelope.']
    when not rdq._is_whole(envelope) then
      array['the envelope is redacted: its payload or another part was hidden', 'Export it again, as an admin of its queue.']
  end;
begin
  if problem is not null then
    raise sqlstate 'RD002' using message = problem[1], hint = problem[2];
  end if;
  perform rdq._check_kinds('', envelope, '{
    "id": "uuid", "queue": "string", "handler": "string", "handler_version": "string?", "payload": "string",
    "content_type": "string", "headers": "object", "lane": "string?", "seq": "whole number?", "max_attempts": "count?",
    "dedupe_key": "string?", "created_at": "time", "run_at": "time?", "give_up_at": "time?", "status": "string",
    "redrive_count": "count", "next_attempt_at": "time?", "deadline_at": "time?", "attempts": "array", "dead": "object?",
    "edited": "object?", "origin": "object?", "withdrawn": "boolean?", "saved": "object?"}');
  perform rdq._check_kinds(format('attempts[%s].', a.ordinality - 1), a.value, '{
    "attempt_no": "count", "life": "count", "outcome": "string", "error_class": "string?", "error_type": "string?",
    "message": "string?", "stack": "string?", "runner": "string?", "code_version": "string?", "started_at": "time?",
    "finished_at": "time", "late_outcome": "string?", "late_at": "time?"}')
  from jsonb_array_elements(envelope -> 'attempts') with ordinality a;
  if envelope -> 'dead' <> 'null' then
    perform rdq._check_kinds('dead.', envelope -> 'dead', '{
      "life": "count", "dead_at": "time", "reason": "string", "error_class": "string?", "error_type": "string?",
      "message": "string?", "fingerprint": "string", "code_version": "string?", "redrive_id": "uuid?", "blocks": "boolean?",
      "archived_at": "time?"}');
  end if;
  if envelope -> 'edited' <> 'null' then
    perform rdq._check_kinds('edited.', envelope -> 'edited',
      '{"first_handler": "string?", "first_payload_sha256": "string?", "idempotency_key": "uuid?"}');
  end if;
  if envelope -> 'origin' <> 'null' then
    perform rdq._check_kinds('origin.', envelope -> 'origin', '{"content": "string", "likeness": "string"}');
  end if;
end
$$;

-- Refuses (RD002) an envelope whose attempts, status and dead letter contradict each other.
create or replace function rdq._check_history(envelope jsonb) returns void
language plpgsql stable
as $$
declare
  status constant text := envelope ->> 'status';
  lives constant integer := envelope ->> 'redrive_count';
  dead constant jsonb := nullif(envelope -> 'dead', 'null');
  problem text;
begin
  select format('attempts[%s] %s', a.ordinality - 1, p.fault) into problem
  from (
    select a.*, lag(a.life) over (order by a.ordinality) as life_before, count(*) over () as last_no
    from rows from (jsonb_to_recordset(envelope -> 'attempts') as (
      attempt_no integer, life integer, outcome text, error_class text, started_at text, late_outcome text
    )) with ordinality a
  ) a
  cross join lateral (
    select case
      when a.attempt_no <> a.ordinality then format('has the number %s instead of %s', a.attempt_no, a.ordinality)
      when a.life < a.life_before or a.life > lives then 'has a life before that of the previous attempt, or beyond redrive_count'
      when a.outcome not in ('SUCCEEDED', 'FAILED', 'LEASE_EXPIRED', 'RELEASED') then 'has an unknown outcome'
      when a.late_outcome not in ('SUCCEEDED', 'FAILED', 'RELEASED') then 'has an unknown late_outcome'
      when not rdq._is_class(a.error_class) or (a.outcome = 'FAILED') <> (a.error_class is not null) then
        'has an error_class that does not fit its outcome'
      when a.started_at is null and (a.attempt_no, a.outcome) <> (1, 'FAILED') then 'has no started_at'
      when (a.outcome = 'SUCCEEDED') <> (status = 'SUCCEEDED' and a.attempt_no = a.last_no and a.life = lives) then
        'does not fit the status: a success is the last attempt of a task that is SUCCEEDED'
    end
  ) p (fault)
  where p.fault is not null
  order by a.ordinality
  limit 1;
  problem := coalesce(problem, case
    when status not in ('PENDING', 'IN_FLIGHT', 'SUCCEEDED', 'DEAD') then 'status is unknown'
    when status = 'SUCCEEDED' and envelope #>> '{attempts,-1,outcome}' is distinct from status then 'status is SUCCEEDED, but no attempt is'
    when (status = 'DEAD') <> (dead is not null) then 'dead does not fit the status'
    when (status = 'PENDING') <> (envelope ->> 'next_attempt_at' is not null) then 'next_attempt_at does not fit the status'
    when (envelope ->> 'lane' is null) <> (envelope ->> 'seq' is null) then 'lane and seq do not come together'
    when (dead ->> 'life')::integer <> lives then 'dead.life differs from redrive_count'
    when dead ->> 'reason' <> all (rdq._dead_reasons()) then 'dead.reason is unknown'
    when not rdq._is_class(dead ->> 'error_class') then 'dead.error_class is unknown'
    when dead ->> 'fingerprint' collate "C" !~ '^[0-9a-f]{16}$' then 'dead.fingerprint is not 16 hexadecimal digits'
    when dead -> 'blocks' = 'true' and (envelope ->> 'lane' is null or dead ->> 'archived_at' is not null) then
      'dead.blocks is true, but the task is archived or has no lane'
    when envelope #>> '{edited,first_payload_sha256}' collate "C" !~ '^[0-9a-f]{64}$' then 'edited.first_payload_sha256 is no hash'
    when not rdq._is_name(envelope #>> '{edited,first_handler}') then 'edited.first_handler is no name'
  end);
  if problem is not null then
    raise sqlstate 'RD002' using
      message = 'the history is inconsistent: ' || problem,
      hint = 'Export the task again, and import its envelope unchanged.';
  end if;
end
$$;

-- Decodes a value of an envelope. Refuses (RD002) what is not base64.
create or replace function rdq._enveloped_bytes(envelope jsonb, path text[]) returns bytea
language plpgsql stable
as $$
begin
  return decode(envelope #>> path, 'base64');
exception when data_exception then
  raise sqlstate 'RD002' using
    message = format('%s is not base64', array_to_string(path, '.')),
    hint = 'Use the standard alphabet of RFC 4648, with padding.';
end
$$;

-- Inserts the task of an envelope into rdq.task, or returns false if the same task exists. Refuses an invalid task
-- (RD002, RD005), and one whose id belongs to a different task (RD011).
create or replace function rdq._import_task(envelope jsonb) returns boolean
language plpgsql
-- Runs with the planner settings of import_tasks().
as $$
declare
  task constant rdq._submission := rdq._new_submission(
    (envelope ->> 'id')::uuid, envelope ->> 'queue', envelope ->> 'handler', envelope ->> 'handler_version',
    rdq._enveloped_bytes(envelope, '{payload}'), envelope ->> 'content_type',
    -- _check_task() refuses headers that begin with "rdq.", which only rdq may set. Rename them for the check, so that
    -- their sizes and types are still checked; the insert stores the original names.
    (select jsonb_object_agg(replace(h.key, 'rdq.', 'rdq_'), h.value) from jsonb_each(envelope -> 'headers') h),
    (envelope ->> 'max_attempts')::integer, (envelope ->> 'give_up_at')::timestamptz, envelope ->> 'dedupe_key',
    (envelope ->> 'created_at')::timestamptz, (envelope ->> 'run_at')::timestamptz, envelope ->> 'lane', (envelope ->> 'seq')::bigint
  );
  first_handler constant text := envelope #>> '{edited,first_handler}';
  first_payload_hash constant bytea := decode(envelope #>> '{edited,first_payload_sha256}', 'hex');
  known rdq.task;
begin
  -- The task was accepted once, so the queue's max_payload_bytes does not apply.
  perform rdq._check_task(task, null, null, null);
  -- Loop, because a task that made the insert do nothing may be purged before the select reads it.
  while known.id is null loop
    insert into rdq.task (
      id, queue, handler, handler_version, payload, content_type, headers, max_attempts, give_up_at, dedupe_key, created_at,
      run_at, lane, seq, first_handler, first_payload_hash
    )
    values (
      task.id, task.queue, task.handler, task.handler_version, task.payload, rdq._stored_type(task.content_type),
      nullif(envelope -> 'headers', '{}'), task.max_attempts, task.give_up_at, task.dedupe_key, task.created_at, task.run_at, task.lane,
      task.seq, first_handler, first_payload_hash
    )
    on conflict on constraint task_pkey do nothing;
    if found then
      return true;
    end if;
    select t.* into known from rdq.task t where t.id = task.id;
  end loop;
  -- The id exists. Compare the handler and payload as they were first submitted, because a redrive in either database
  -- may have changed them since.
  if not rdq._permitted(known.queue, rdq._queue_patterns('admin')) then
    perform rdq._refuse_id(task.id, known.queue, null, null);
  elsif coalesce(known.first_handler, known.handler) <> coalesce(first_handler, task.handler) then
    perform rdq._refuse_id(task.id, null, 'handler', null);
  elsif coalesce(known.first_payload_hash, sha256(known.payload)) <> coalesce(first_payload_hash, sha256(task.payload)) then
    perform rdq._refuse_id(task.id, null, 'payload', null);
  end if;
  perform rdq._await_standby();
  return false;
end
$$;

-- Stores the attempts and the ticket of a task that was just imported. Refuses (RD001, RD004) one that cannot be kept as it is.
create or replace function rdq._import_state(envelope jsonb, allow_pending boolean) returns void
language plpgsql
-- Runs with the planner settings of import_tasks().
as $$
declare
  id constant uuid := envelope ->> 'id';
  status constant text := envelope ->> 'status';
  settings constant rdq.queue := rdq._queue(envelope ->> 'queue');
  lane_id constant uuid := rdq._lane_id(settings.queue, envelope ->> 'lane');
  last_no constant integer := jsonb_array_length(envelope -> 'attempts');
  last_life constant integer := envelope ->> 'redrive_count';
  due_at constant timestamptz := envelope ->> 'next_attempt_at';
  letter rdq.archived;
begin
  if status = 'IN_FLIGHT' or status = 'PENDING' and allow_pending is not true then
    raise sqlstate 'RD004' using
      message = format('task %s is %s, so it would run here', id, status),
      hint = case status
        when 'PENDING' then 'If it should, and runs nowhere else, import it with allow_pending => true.'
        else 'Its history lacks the attempt that is running. Export it again when that has ended.'
      end;
  end if;
  insert into rdq.attempt (
    task_id, attempt_no, life, queue, outcome, error_class, error_type, message, stack, detail, runner, code_version,
    started_at, finished_at, late_outcome, late_at, extra, asked_until
  )
  select
    id, a.attempt_no, a.life, settings.queue, a.outcome, a.error_class, rdq._clip_type(a.error_type), rdq._clip_message(a.message),
    rdq._store_stack(settings.queue, rdq._clip_stack(a.stack), rdq._clip_message(a.message)), rdq._clip_detail(a.detail), rdq._clip(a.runner, 960),
    rdq._clip(a.code_version, 960), a.started_at, a.finished_at, a.late_outcome, a.late_at,
    case when a.detail ->> 'rdq_recovery' in ('probe', 'run') then a.detail ->> 'rdq_recovery' end,
    -- asked_until: if the task is in a snooze, record when that ends, so that recovery does not run it sooner.
    case when rdq._is_snooze(a.outcome, a.error_type) and a.attempt_no = last_no and a.life = last_life then due_at end
  from jsonb_to_recordset(envelope -> 'attempts') a (
    attempt_no integer, life integer, outcome text, error_class text, error_type text, message text, stack text, detail jsonb,
    runner text, code_version text, started_at timestamptz, finished_at timestamptz, late_outcome text, late_at timestamptz
  );
  if envelope #>> '{edited,idempotency_key}' is not null then
    insert into rdq.edited (task_id, idempotency_key) values (id, (envelope #>> '{edited,idempotency_key}')::uuid);
  end if;
  if envelope -> 'origin' <> 'null' then
    insert into rdq.origin (task_id, likeness, content)
    values (id, rdq._enveloped_bytes(envelope, '{origin,likeness}'), rdq._enveloped_bytes(envelope, '{origin,content}'));
  end if;
  -- Delete rows that an earlier task with this id may have left, if somebody has deleted that task by hand.
  delete from rdq.saved_value s where s.task_id = id;
  if envelope #>> '{dead,reason}' = 'BEHIND' then
    delete from rdq.parked_deadline p where p.task_id = id;
    insert into rdq.parked_deadline (task_id, life, give_up_at)
    select id, last_life, (envelope ->> 'deadline_at')::timestamptz where envelope ->> 'deadline_at' is not null;
  end if;
  if envelope ?| '{checkpoint,result,saved}' then
    perform rdq._import_saved_value(envelope, 'checkpoint'), rdq._import_saved_value(envelope, 'result');
  end if;
  if envelope -> 'withdrawn' = 'true' and envelope ->> 'dedupe_key' is not null then
    -- The task was withdrawn, but may have been exported before the withdrawal had cancelled it. Marking it for all
    -- lives (life => null) lets a tick do that.
    perform rdq._mark_withdrawn(id, life => null);
  end if;
  if status = 'PENDING' then
    perform rdq._schedule(array[rdq._new_ticket(
      id, settings.queue, due_at, last_life,
      (envelope ->> 'deadline_at')::timestamptz, lane_id, (envelope ->> 'seq')::bigint
    )]);
  elsif status = 'DEAD' then
    letter := jsonb_populate_record(letter, (envelope -> 'dead') || jsonb_build_object(
      'task_id', id, 'queue', settings.queue, 'handler', envelope -> 'handler', 'lane_id', lane_id, 'seq', envelope -> 'seq'
    ));
    letter.error_type := rdq._clip_type(letter.error_type);
    letter.message := left(letter.message, 200);
    letter.code_version := rdq._clip(letter.code_version, 960);
    letter.blocks := case when letter.blocks then rdq._waits_for_dead(settings) else letter.blocks end;
    if letter.dead_at < clock_timestamp() - settings.keep_dead and letter.blocks is not true then
      raise sqlstate 'RD004' using
        message = format('task %s died longer ago than keep_dead of queue "%s", so it would be deleted at once', id, settings.queue),
        hint = 'Raise keep_dead first, with rdq.alter_queue.';
    elsif letter.archived_at is null then
      insert into rdq.dead select d.* from rdq._letter(letter) d;
    else
      insert into rdq.archived select (letter).*;
    end if;
    -- Where the letter comes from, its event was sent or will be, at the latest when it is purged there.
    perform rdq._note_announced(array[rdq._letter(letter)]) where (rdq._on_dead(settings.queue)).queue is not null;
  end if;
end
$$;

-- Stores the checkpoint or the result of an envelope, if it has one. Refuses (RD002, RD006) what no worker could save.
create or replace function rdq._import_saved_value(envelope jsonb, its_kind text) returns void
language plpgsql
-- Runs with the planner settings of import_tasks().
as $$
declare
  id constant uuid := envelope ->> 'id';
  given constant jsonb := nullif(envelope -> its_kind, 'null');
  about constant jsonb := envelope -> 'saved' -> its_kind;
begin
  perform
    rdq._check_kinds('saved.', envelope -> 'saved', jsonb_build_object(its_kind, 'object?')),
    rdq._check_kinds(
      format('saved.%s.', its_kind), about, '{"saved_at": "time?", "attempt_no": "count?", "problem": "string?"}'
    ),
    rdq._check_saved_value(its_kind, given);
  insert into rdq.saved_value (task_id, kind, value, problem, attempt_no, saved_at)
  select
    id, its_kind, given,
    case when given is null or its_kind = 'checkpoint' then rdq._clip_message(about ->> 'problem') end,
    -- If the envelope does not say which attempt saved the result, take the last: rdq.result shows no other's.
    coalesce(
      about ->> 'attempt_no', case its_kind when 'result' then envelope #>> '{attempts,-1,attempt_no}' end
    )::integer,
    rdq._saved_at(id, coalesce((about ->> 'saved_at')::timestamptz, clock_timestamp()))
  where given is not null or its_kind = 'result' and about ->> 'problem' is not null;
end
$$;

-- Keeps the order of strict lanes after an import. An imported dead letter stops blocking its lane if later tasks have
-- run, or may have. Refuses (RD004) an imported waiting task that a later one has overtaken, and (RD010) if a claim
-- keeps the lane's gate locked for five seconds.
create or replace function rdq._rejoin_lanes(task_ids uuid[]) returns void
language plpgsql
-- Runs with the planner settings of import_tasks().
as $$
declare
  its_queue record;
  lane record;
  settings rdq.queue;
  deleted record;
  reached bigint;
  is_running boolean;
begin
  for its_queue in
    select t.queue, array_agg(t.id) as ids, min(t.created_at) as since
    from rdq.task t
    where t.id = any (task_ids) and t.lane is not null
    group by t.queue
  loop
    settings := rdq._queue(its_queue.queue);
    continue when settings.lane_order <> 'strict';
    deleted := rdq._last_deletions(settings.queue, its_queue.since);
    for lane in
      select
        rdq._lane_id(t.queue, t.lane) as id, t.lane as name, array_agg(t.id) as ids, min(t.created_at) as since, max(t.seq) as last_seq,
        min(d.seq) as first_waiting, (array_agg(t.id order by d.seq))[1] as first_waiting_id
      from rdq.task t
      left join lateral (select d.seq from rdq.due d where d.task_id = t.id limit 1) d on true
      where t.id = any (its_queue.ids) and (d.seq is not null or (select x.blocks from rdq.dead x where x.task_id = t.id))
      group by t.queue, t.lane
    loop
      perform rdq._await_gate(settings.queue, lane.name);
      reached := rdq._reached_seq(settings.queue, lane.id, lane.since, lane.last_seq);
      if lane.first_waiting < reached then
        raise sqlstate 'RD004' using
          message = format('task %s would run out of order, because a later task of its strict lane has started', lane.first_waiting_id),
          hint = 'Cancel it where it comes from, and export it again. As a dead letter, it can be redriven with out_of_order.';
      end if;
      -- A running task counts as having passed the letters: its worker may start the next task without locking the
      -- gate.
      is_running := exists (select from rdq.lease l where l.lane_id = lane.id);
      update rdq.dead x
      set blocks = false
      where x.task_id = any (lane.ids) and coalesce(x.blocks, false) and (
        is_running or x.seq < reached or x.dead_at < deleted.success_at
        or (select true from rdq.audit a where a.task_id = x.task_id and a.action = 'skip' and a.at > x.dead_at limit 1)
        or settings.lane_on_dead = 'park' and x.dead_at < deleted.letter_at
          and (select true from rdq.due d where d.lane_id = lane.id and d.seq > x.seq and d.task_id <> all (lane.ids) limit 1)
      );
    end loop;
  end loop;
end
$$;

-- Returns how far a lane has got: the highest seq among its tasks that run, or have run after "since"; null if there is
-- none. It stops early, at the first seq above "enough".
create or replace function rdq._reached_seq(queue text, lane_id uuid, since timestamptz, enough bigint) returns bigint
language plpgsql stable
-- Runs with the planner settings of import_tasks().
as $$
begin
  -- Reads the index attempt_by_lane backwards. If later tasks have run, the first entry usually shows that, and ends
  -- the search.
  return (
    with started (seq) as not materialized (
      select (select t.seq from rdq.task t where t.id = s.task_id)
      from (
        select l.task_id from rdq.lease l where l.lane_id = _reached_seq.lane_id
        union all
        select s.task_id from rdq.stopping s where s.queue = _reached_seq.queue and s.lane_id = _reached_seq.lane_id
        union all (
          select a.task_id
          from rdq.attempt a
          -- If since is in the future, the clock has been set back, and the time of an attempt says nothing.
          where a.lane_id = _reached_seq.lane_id and a.finished_at >= case when since > statement_timestamp() then '-infinity' else since end
          order by a.finished_at desc
        )
      ) s
    )
    select coalesce((select s.seq from started s where s.seq > enough limit 1), (select max(s.seq) from started s))
  );
end
$$;

-- Finds out whether deletions may hide how far a queue's lanes have got. success_at is the time up to which succeeded
-- tasks may have been deleted, and letter_at the last time at which dead letters may have been. Each is null if the
-- audit has no such deletion after "since".
create or replace function rdq._last_deletions(queue text, since timestamptz, out success_at timestamptz, out letter_at timestamptz)
language plpgsql stable
-- Runs with the planner settings of import_tasks().
as $$
declare
  -- The oldest success that is left. Retention deletes the oldest first, so it has deleted none after this time.
  kept_from constant timestamptz := (
    select a.finished_at from rdq.attempt a where a.queue = _last_deletions.queue and a.outcome = 'SUCCEEDED' order by a.finished_at limit 1
  );
begin
  -- Reads the index audit_by_queue. The audit does not record the lanes of deleted tasks, so any deletion in the queue
  -- counts.
  select
    max(case
      when a.action = 'retention' and a.reason like 'keep_succeeded%' then least(a.at, kept_from)
      when a.action = 'drain' or a.before ->> 'status' = 'SUCCEEDED' then a.at
    end),
    max(a.at) filter (where rdq.audit_verb(a.action) = 'purge' or a.reason like 'keep_dead%')
  into success_at, letter_at
  from rdq.audit a
  where a.queue = _last_deletions.queue and a.at > since and (a.action in ('retention', 'drain') or rdq.audit_verb(a.action) = 'purge');
end
$$;
