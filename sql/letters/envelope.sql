-- The envelope: a task with its whole history, as one JSON object. import.sql reads it back.
--
-- It is a wire format, which docs/reference/envelope.schema.json defines. So each key is listed here by name, and a new
-- column of a table does not become a key by accident. Within an envelope_version, keys are only added. An envelope
-- comes from one snapshot, and its times are in UTC.

create or replace function rdq.envelope(task_id uuid, brief boolean default false) returns jsonb
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set timezone = 'UTC'
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  task constant rdq.task := rdq._task(task_id, 'viewer');
  state record;
begin
  -- Refuse a history beyond jsonb's limit of 256 MiB now; PostgreSQL would notice only after using a gigabyte of
  -- memory. Fewer than a thousand attempts always fit, because their texts are clipped, so only longer histories are
  -- measured.
  if brief is not true and exists (select from rdq.attempt a where a.task_id = task.id and a.attempt_no = 1000) and (
    select sum(
      200 + coalesce(octet_length(a.message), 0) + coalesce(octet_length(rdq._stack(a)), 0) + coalesce(pg_column_size(a.detail), 0)
    )
    from rdq.attempt a
    where a.task_id = task.id
  ) >= 268435456 then
    raise program_limit_exceeded;
  end if;
  select t.status, t.attempt_count, t.redrive_count, t.next_attempt_at, t.give_up_at, t.dead_reason into state
  from rdq.tasks t
  where t.task_id = task.id;
  return jsonb_build_object(
    'envelope_version', 1, 'id', task.id, 'queue', task.queue, 'handler', task.handler, 'handler_version', task.handler_version,
    'content_type', task.content_type, 'headers', task.headers, 'lane', task.lane, 'seq', task.seq,
    'max_attempts', task.max_attempts, 'dedupe_key', task.dedupe_key, 'created_at', task.created_at, 'run_at', task.run_at,
    'give_up_at', task.give_up_at,
    -- rdq.tasks has a null status and redrive_count for a task whose ticket or attempts somebody has deleted by hand.
    'status', coalesce(state.status, 'SUCCEEDED'), 'redrive_count', coalesce(state.redrive_count, 0),
    'attempt_count', state.attempt_count, 'next_attempt_at', state.next_attempt_at,
    'deadline_at', case
      when state.status in ('PENDING', 'IN_FLIGHT') then state.give_up_at
      when state.dead_reason = 'BEHIND'
        then (select k.give_up_at from rdq._kept_deadline(task.id, state.redrive_count) k)
    end,
    'dead', (
      select jsonb_build_object(
        'life', d.life, 'dead_at', d.dead_at, 'reason', d.reason, 'error_class', d.error_class, 'error_type', d.error_type,
        'message', rdq._shown_message(d.message, task.queue), 'fingerprint', d.fingerprint,
        'code_version', d.code_version, 'redrive_id', d.redrive_id, 'blocks', d.blocks, 'archived_at', d.archived_at
      )
      from rdq._all_dead d
      where d.task_id = task.id
    )
  ) || case
    when task.dedupe_key is not null and rdq._is_withdrawn(task.id, state.redrive_count)
      then jsonb '{"withdrawn": true}'
    else '{}'
  end || case when brief then '{}' else
    rdq._payload_fields(task.queue, task.payload) || rdq._guarded_fields(task, state.redrive_count) || jsonb_build_object(
      'attempts', (
        select coalesce(jsonb_agg(jsonb_build_object(
          'attempt_no', h.attempt_no, 'life', h.life, 'outcome', h.outcome, 'error_class', h.error_class,
          'error_type', h.error_type, 'message', h.message, 'stack', h.stack, 'detail', h.detail, 'runner', h.runner,
          'code_version', h.code_version, 'started_at', h.started_at, 'finished_at', h.finished_at,
          'late_outcome', h.late_outcome, 'late_at', h.late_at
        ) order by h.attempt_no), '[]')
        from rdq.history(task.id) h
      )
    )
  end;
exception when program_limit_exceeded then
  raise program_limit_exceeded using
    message = format('task %s is too large for an envelope: with its %s attempts, it exceeds 256 MiB', task.id, (
      select max(a.attempt_no) from rdq.attempt a where a.task_id = task.id
    )),
    hint = format('Read its attempts with rdq.history, and its payload: select payload from rdq.payload(%L);', task.id);
end
$$;

comment on function rdq.envelope(uuid, boolean) is
'Returns the whole task as one JSON object, in version 1 of the envelope: what was submitted (with the payload in base64),
its status, every attempt, and its dead letter, if it has one. `payload` is left out unless you are an inspector of the
queue. If some of it is hidden from you, there is also `"redacted": true`, and `withheld` names other keys that you may not
see, and `errors` if those are redacted. `brief` leaves out the payload and the attempts, which can be large, and the `checkpoint` and `result`.

An envelope holds at most 256 MiB, in which a stack counts for every attempt that has it. Read a larger task with `brief`,
`rdq.payload` and `rdq.history`. Errors: RD003, 54000 (the task is too large).';

create or replace function rdq.dlq_export(filter jsonb default '{}', after text default null, archived boolean default false)
returns table (envelope jsonb, is_whole boolean, page text, matched bigint)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_custom_plan
as $$
declare
  selection constant jsonb := rdq._visible_filter(filter);
  patterns constant text[] := rdq._queue_patterns('viewer');
  last constant record := rdq._page_end(after);
  counted jsonb;
  letter record;
  bytes bigint := 0;
  listed integer := 0;
begin
  perform rdq._check_no_null(filter);
  if after is null and archived then
    select count(*) into matched from rdq._archived_matching(selection, patterns);
  elsif after is null then
    -- Drop time limits that exclude nothing, so that the count can come from the index dead_by_cause alone.
    counted := rdq._without_idle_bounds(selection);
    select count(*) into matched from rdq._dead_matching(counted, patterns);
  end if;
  for letter in
    select d.task_id, d.dead_at from rdq._newest_dead(selection, patterns, 1000, last.at, last.task_id) d where archived is not true
    union all
    select a.task_id, a.dead_at from rdq.archived_letters(selection, 1000, after) a where archived
    order by dead_at desc, task_id desc
  loop
    begin
      envelope := rdq.envelope(letter.task_id);
      -- An import accepts no line of 250 million characters or more. Measuring the text is costly, so do it only if the
      -- jsonb is large enough, given that a byte becomes at most six characters.
      if pg_column_size(envelope) > 40000000 and length(envelope::text) >= 250000000 then
        raise program_limit_exceeded;
      end if;
    exception when program_limit_exceeded then
      envelope := rdq.envelope(letter.task_id, brief => true);
    end;
    is_whole := rdq._is_whole(envelope);
    page := rdq._page(letter.dead_at, letter.task_id);
    return next;
    bytes := bytes + pg_column_size(envelope);
    listed := listed + 1;
    exit when bytes > 4194304;
  end loop;
  if listed < matched then
    raise notice 'this page has % of % dead letters', listed, matched using hint = 'Give the page of its last row as after.';
  end if;
end
$$;

comment on function rdq.dlq_export(jsonb, text, boolean) is
'Returns the envelopes of the dead letters that match a filter, newest first; with `archived`, those of the archived ones
instead. The filter is that of `rdq.dlq_list`, but refuses a null.
A page ends after 1,000 envelopes or 4 MiB. Give the value of `page` in
its last row as `after`, until no row is returned. `is_whole` is false if something is hidden from you, so that
`rdq.import_tasks` would refuse the envelope. On the first page, `matched` is the number of all matches.

A task that is too large for `rdq.envelope`, or for a line of 250 million characters, is not whole either: its row has the
brief envelope, which lacks the key `attempts`. Errors: RD001, RD002, RD003, RD007.';

-- Tells whether an envelope is complete: it has the payload and the attempts, and nothing is redacted or withheld.
create or replace function rdq._is_whole(envelope jsonb) returns boolean
language sql immutable
return envelope ?& '{payload,attempts}' and not envelope ?| '{redacted,withheld}';

-- Returns the keys of an envelope that need more than a viewer's rights: edited, origin and the saved values. Those
-- that the caller may not see are left out, and named in the key "withheld". So are "errors", if they are redacted.
create or replace function rdq._guarded_fields(task rdq.task, life integer) returns jsonb
language plpgsql stable
as $$
declare
  fields jsonb := '{}';
  withheld text[];
  origin constant rdq.origin := (select o from rdq.origin o where o.task_id = task.id);
  saved constant jsonb := rdq._saved_fields(task.id);
  is_whole constant boolean := rdq._sees_whole_payloads(task.queue);
begin
  if not is_whole and exists (select from rdq.attempt a where a.task_id = task.id and a.outcome <> 'SUCCEEDED') then
    withheld := '{errors}';
  end if;
  if life > 0 then
    -- Only those who see whole payloads get "edited". Its hash of the first payload would confirm a guess at a redacted
    -- value, and so would the mere fact that an edit has changed something.
    if not is_whole then
      withheld := withheld || 'edited'::text;
    elsif num_nonnulls(task.first_handler, task.first_payload_hash) > 0 then
      fields := jsonb_build_object('edited', jsonb_build_object(
        'first_handler', task.first_handler, 'first_payload_sha256', encode(task.first_payload_hash, 'hex'),
        'idempotency_key', (select e.idempotency_key from rdq.edited e where e.task_id = task.id)
      ));
    end if;
  end if;
  -- The origin has the raw key and headers of a broker's message, which the setting redact cannot hide. Only admins get
  -- it.
  if origin.task_id is not null and rdq._permitted(task.queue, rdq._queue_patterns('admin')) then
    fields := fields || jsonb_build_object('origin', jsonb_build_object(
      'content', rdq._base64(origin.content), 'likeness', rdq._base64(origin.likeness)
    ));
  elsif origin.task_id is not null then
    withheld := withheld || 'origin'::text;
  end if;
  if saved is not null then
    if is_whole then
      fields := fields || saved;
    else
      withheld := withheld || array(select k.kind from jsonb_object_keys(saved -> 'saved') k (kind) order by 1);
    end if;
  end if;
  return fields || case when withheld is null then '{}' else jsonb_build_object('withheld', withheld) end;
end
$$;

-- Returns the keys checkpoint, result and saved of an envelope, or null if the task has saved nothing.
create or replace function rdq._saved_fields(id uuid) returns jsonb
language plpgsql stable
-- Runs with the planner settings of envelope().
as $$
begin
  return (
    select coalesce(jsonb_object_agg(s.kind, s.value) filter (where s.value is not null), '{}') || jsonb_build_object(
      'saved', jsonb_object_agg(
        s.kind, jsonb_build_object('saved_at', s.saved_at, 'attempt_no', s.attempt_no, 'problem', s.problem)
      )
    )
    from rdq._saved_values(id) s
    where s.kind in ('checkpoint', 'result')
    having count(*) > 0
  );
end
$$;
