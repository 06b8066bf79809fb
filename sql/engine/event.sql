-- Events: an event is a task. The transaction in which something happens submits one that describes it.
--
--   setting   kind            when
--   on_dead   dead            a task is dead for good: dead_event.sql
--   on_event  about causes    a tick decides: incidents/notify.sql
--             redrive_halted  a bulk redrive halts
--             breaker_opened  a closed breaker opens
--
-- An event never makes that transaction fail or wait. If the target refuses it, it goes to rdq.outbox, from which rdq.tick
-- submits it later, and the doctor reports that.
--
-- An event task has the header rdq.event, which no producer can set. Its death is no event.

-- Submits the event of a breaker that was closed, and has just opened.
create or replace function rdq._tell_breaker(gate rdq.gate, reason text) returns void
language plpgsql
as $$
begin
  perform rdq._emit(s, array[rdq._event(
    'breaker_opened', gate.queue, '/lanes?queue=' || gate.queue,
    format('The circuit breaker of lane %s in queue `%s` has opened: %s.', rdq._quoted_for_chat(gate.lane), gate.queue, reason),
    jsonb_build_object('lane', gate.lane, 'reason', reason, 'open_until', gate.open_until)
  )])
  from rdq.event_target s
  join rdq.queue q on q.queue = s.queue
  where s.queue = gate.queue and s.setting = 'on_event' and s.target is not null
    -- Not if it is a lane of events.
    and not exists (
      select
      from rdq.event_target e
      where e.target ->> 'queue' = q.queue and rdq._lane_of(null, e.target ->> 'handler', q.lane_by) = gate.lane
    );
end
$$;

-- What an event says

-- Returns an event. Its url is a path of the console, which _submit_events() completes.
create or replace function rdq._event(kind text, queue text, path text, text text, fields jsonb) returns jsonb
language sql volatile
-- The object is posted to chats as it is, so it has none of their other keys, such as type, channel or priority.
return jsonb_build_object('kind', kind, 'at', clock_timestamp(), 'queue', queue, 'url', path, 'text', text) || fields;

-- Returns somebody's text on one line, in a form that Slack and Mattermost show without a mention, a link or markup.
create or replace function rdq._quoted_for_chat(content text) returns text
language plpgsql stable strict
as $$
declare
  -- Only a database in UTF-8 has these: single angle quotes, a full-width ampersand, and a zero-width space.
  signs constant text := case getdatabaseencoding()
    when 'UTF8' then convert_from(decode('e280b9e280baefbc86e2808b', 'hex'), 'UTF8')
    else '()+ '
  end;
begin
  -- Inside backticks, Mattermost finds no mention, link or markup. But both chats read <...> anywhere, and only Slack
  -- would decode &lt; there, so these characters are replaced by similar ones. Slack also links what looks like an address:
  -- the space breaks that, except in the name of an exception. base/copied.sql reads what people copy from the result.
  return '`' || regexp_replace(
    translate(
      regexp_replace(rdq._without_paths(content) collate "C", E'[\\x01-\\x20\\x7f-\\x9f\\u2028-\\u202e\\u2066-\\u2069]+', ' ', 'g'),
      '`<>&', '''' || left(signs, 3)
    ),
    E'(@|:(?=//)|[.](?=[^ -@]{2})(?![A-Za-z0-9]*(?:Error|Exception)))', E'\\1' || right(signs, 1), 'g'
  ) || '`';
end
$$;

-- Returns what an event has of an error's message: no more than a viewer sees, since nobody knows who reads a chat.
create or replace function rdq._message_for_event(message text) returns text
language sql immutable
return rdq._without_paths(rdq._redacted_message(message));

-- Returns "type: message" as a new line of an event's text, or null if both are missing.
create or replace function rdq._error_for_chat(error_type text, message text) returns text
language sql stable
return E'\n' || rdq._quoted_for_chat(nullif(concat_ws(': ', error_type, rdq._message_for_event(message)), ''));

-- Returns an event that describes a dead letter, without payload, headers or stack.
create or replace function rdq._death_event(kind text, letter rdq.dead) returns jsonb
language plpgsql
as $$
declare
  lane constant text := case when letter.lane_id is not null then (select t.lane from rdq.task t where t.id = letter.task_id) end;
  -- The handler of on_dead may need the values. But an event's queue does not hide what that of its task does.
  message constant text := case
    when kind = 'dead' and (select q.redact = '{}' from rdq.queue q where q.queue = letter.queue)
      then rdq._without_paths(letter.message)
    else rdq._message_for_event(letter.message)
  end;
begin
  return rdq._event(
    kind, letter.queue,
    case kind when 'dead' then '/tasks/' || letter.task_id else format('/causes/%s?queue=%s', letter.fingerprint, letter.queue) end,
    format(case letter.reason when 'CANCELLED' then '%s task of `%s` was cancelled in queue `%s`%s.' else '%s task of `%s` died in queue `%s`%s (%s).%s' end,
      case kind when 'dead' then 'A' else 'A resolved cause has returned: a' end,
      letter.handler, letter.queue, ', lane ' || rdq._quoted_for_chat(lane), letter.reason,
      rdq._error_for_chat(letter.error_type, letter.message)),
    jsonb_build_object(
      'task_id', letter.task_id, 'handler', letter.handler, 'lane', lane, 'redrive_count', letter.life,
      'dead_reason', letter.reason, 'error_class', letter.error_class, 'error_type', letter.error_type,
      'message', message, 'fingerprint', letter.fingerprint, 'code_version', letter.code_version
    )
  );
end
$$;

-- How it reaches its target

-- Submits events, or leaves them in the outbox if their target refuses them.
create or replace function rdq._emit(hook rdq.event_target, events jsonb[]) returns void
language plpgsql
as $$
begin
  if rdq._submit_events(hook.target, events) is not null then
    insert into rdq.outbox (queue, setting, event) select hook.queue, hook.setting, e.event from unnest(events) e (event);
  end if;
end
$$;

-- Submits all of the events, or none. Returns null, or why it could not. It needs no right: _set_other_settings() has
-- checked that of whoever chose the target.
create or replace function rdq._submit_events(target jsonb, events jsonb[]) returns text
language plpgsql
set lock_timeout = '100ms'
as $$
declare
  moment constant timestamptz := clock_timestamp();
  name constant text := target ->> 'queue';
  settings rdq.queue;
  lane text;
  last_seq bigint;
  tasks rdq._submission[];
begin
  -- As _hold_queue(), which would wait for a drop.
  if not pg_try_advisory_xact_lock_shared(rdq._queue_lock_class(), rdq._queue_lock(name))
    or current_setting('transaction_isolation') <> 'read committed' and rdq._may_be_gone(name)
  then
    perform from rdq.queue q where q.queue = name for key share nowait;
  end if;
  settings := rdq._queue(name);
  lane := rdq._lane_of(null, target ->> 'handler', settings.lane_by);
  last_seq := rdq._last_seq(name, lane, settings.lane_order, moment);
  tasks := array(
    select rdq._new_submission(
      id => rdq.uuid_v7(), queue => name, handler => target ->> 'handler',
      payload => convert_to((e.event || jsonb_build_object(
        'url', l.url, 'text', concat_ws(E'\n', e.event ->> 'text', l.url)
      ))::text, 'UTF8'),
      content_type => 'application/json', headers => jsonb_build_object('rdq.event', e.event -> 'kind'),
      give_up_at => rdq._default_deadline(moment, settings.give_up_after), created_at => moment, lane => lane, seq => last_seq + e.place
    )
    from unnest(events) with ordinality as e (event, place)
    cross join lateral (select rtrim(target ->> 'console_url', '/') || (e.event ->> 'url') as url) l
  );
  perform rdq._check_task(t, null, null, settings.max_payload_bytes)
  from unnest(tasks) t
  where octet_length(t.payload) > settings.max_payload_bytes;
  perform rdq._insert_new(tasks, settings.notify);
  return null;
exception when others then
  return rdq._clip(sqlerrm, 1024);
end
$$;

-- Locks a setting if nobody else has it, and tells whether it did.
create or replace function rdq._lock_hook(hook rdq.event_target) returns boolean
language plpgsql
as $$
begin
  -- An update, so that a transaction with an older snapshot cannot take the lock afterwards.
  update rdq.event_target s
  set problem = s.problem
  where (s.queue, s.setting) = (
    select o.queue, o.setting from rdq.event_target o where o.queue = hook.queue and o.setting = hook.setting for update skip locked
  );
  return found;
exception when serialization_failure then
  return false;
end
$$;

-- Submits the oldest events that wait for a setting, one for each key, or discards them if the setting was removed. Does
-- nothing if another transaction is doing so.
create or replace function rdq._send_outbox(hook rdq.event_target, most integer) returns void
language plpgsql
set enable_seqscan = off
set enable_nestloop = on
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  waiting rdq.outbox[];
  fresh rdq.outbox[];
begin
  if not rdq._lock_hook(hook) then
    return;
  end if;
  select s.* into hook from rdq.event_target s where s.queue = hook.queue and s.setting = hook.setting;
  -- Read after the lock, so this shows all that others have sent.
  waiting := array(
    select o from rdq.outbox o where o.queue = hook.queue and o.setting = hook.setting and not o.sent order by o.at, o.id limit most
  );
  fresh := array(
    select f.entry
    from (select distinct on (coalesce(w.key, w.id::text)) w as entry from unnest(waiting) w) f
    where (select true from rdq.outbox o where o.key = (f.entry).key and o.sent limit 1) is null
    order by (f.entry).at
  );
  if cardinality(waiting) = 0 then
    return;
  end if;
  hook.problem := case when hook.target is not null and cardinality(fresh) > 0 then
    rdq._submit_events(hook.target, array(select f.event from unnest(fresh) f))
  end;
  update rdq.event_target s set problem = hook.problem where s.queue = hook.queue and s.setting = hook.setting;
  if hook.problem is null then
    delete from rdq.outbox o
    where o.queue = hook.queue and o.setting = hook.setting and not o.sent and o.at <= (waiting[cardinality(waiting)]).at
      and (o.id in (select w.id from unnest(waiting) w)) is true;
    insert into rdq.outbox (queue, setting, key, sent) select f.queue, f.setting, f.key, true from unnest(fresh) f where f.key is not null;
  end if;
exception when serialization_failure then
  return;
end
$$;

-- Submits up to max_events waiting events for each setting of the queues. Forgets the keys of sent events when the counts of
-- their deaths are forgotten.
create or replace function rdq._send_outboxes(max_events integer, queues text[]) returns void
language plpgsql
set enable_seqscan = off
set enable_bitmapscan = off
set enable_sort = off
set jit = off
set plan_cache_mode = force_generic_plan
as $$
declare
  hook rdq.event_target;
begin
  for hook in select s.* from rdq.event_target s where s.queue = any (queues) loop
    if exists (select from rdq.outbox o where o.queue = hook.queue and o.setting = hook.setting and not o.sent) then
      perform rdq._send_outbox(hook, max_events);
    end if;
    delete from rdq.outbox o
    where o.ctid = any (array(
      select k.ctid
      from rdq.outbox k
      where k.queue = hook.queue and k.setting = hook.setting and k.sent and k.at < rdq._deaths_kept_since()
      limit max_events
      for update skip locked
    ));
  end loop;
end
$$;

-- The settings

-- Tells whether a value is valid for on_dead or on_event.
create or replace function rdq._is_event_target(value jsonb) returns boolean
language sql immutable
return case jsonb_typeof(value) when 'object' then coalesce(
  value - '{queue,handler,console_url}'::text[] = '{}'
    and not jsonb_path_exists(value, 'strict $.* ? (@.type() != "string")')
    and rdq._is_name(value ->> 'queue') and rdq._is_name(value ->> 'handler')
    and (not value ? 'console_url' or length(value ->> 'console_url') <= 500
      and value ->> 'console_url' collate "C" ~ '^https?://[][A-Za-z0-9._:-]+(/[A-Za-z0-9._~%/-]*)?$'),
  false
) else false end;
