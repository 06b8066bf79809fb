-- Submit many, from JSON: reads and checks a batch whose tasks may have any option. An error names its item.

create or replace function rdq.submit_many(queue text, tasks jsonb) returns setof uuid
language sql security definer
set search_path = pg_catalog, pg_temp
as $$
  select s.task_id from rdq._submit_many(queue, rdq._items(tasks), null, null, null) s
$$;

comment on function rdq.submit_many(text, jsonb) is
'Submits an array of tasks in one round trip and returns their ids in the same order. If one task is wrong, none is
submitted, and the error names the item.

Each task is an object whose keys are the parameters of `rdq.submit`. A `payload` that is a string is stored as
text, any other as JSON; `payload_base64` is for bytes. `run_at` and `give_up_at` are ISO 8601 times with their
offset from UTC. An `error` that repeats may be the position of the earlier task that has it, counted from 1.
With such a position `n`, `[n, error]` names only the stack, as in `rdq.report`.
`jsonb` rewrites a JSON payload: pass the tasks as `json` or `text` if its exact bytes matter.

Errors: as for `rdq.submit`.';

create or replace function rdq.submit_many(queue text, tasks json) returns setof uuid
language sql
set search_path = pg_catalog, pg_temp
as $$
  select * from rdq.submit_many(queue, tasks::text)
$$;

comment on function rdq.submit_many(text, json) is
'Takes the tasks as `json`, so that a JSON payload is stored exactly as it was written.';

create or replace function rdq.submit_many(queue text, tasks text) returns setof uuid
language plpgsql security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  items jsonb;
  payloads bytea[];
begin
  begin
    items := tasks::jsonb;
  exception when data_exception then
    perform rdq._refuse_text(tasks);
    raise;
  end;
  -- Keeps the payloads as they were written, because jsonb reorders keys and rewrites numbers.
  if jsonb_typeof(items) = 'array' and jsonb_path_exists(items, '$[*].payload ? (@.type() != "string")') then
    payloads := array(
      select case when json_typeof(t.item) = 'object' then convert_to((t.item -> 'payload')::text, 'UTF8') end
      from json_array_elements(tasks::json) with ordinality as t (item, place)
      order by t.place
    );
  end if;
  return query select s.task_id from rdq._submit_many(queue, rdq._items(items), null, payloads, null) s;
end
$$;

comment on function rdq.submit_many(text, text) is
'Takes the tasks as text, so that a JSON payload is stored exactly as it was written. If PostgreSQL cannot convert
an item to `jsonb`, for example because it contains a NUL character, the error names that item.';

-- Returns the elements of a batch. Refuses (RD002) one that is no array.
create or replace function rdq._items(tasks jsonb) returns jsonb[]
language plpgsql immutable
as $$
begin
  if tasks is null or jsonb_typeof(tasks) <> 'array' then
    raise sqlstate 'RD002' using
      message = format('tasks is not an array: %s', coalesce(jsonb_typeof(tasks), 'null')),
      hint = 'Give an array of objects such as {"handler": "charge", "payload": {"order": 42}}.';
  end if;
  return array(select jsonb_array_elements(tasks));
end
$$;

-- Does the work of submit_many(). Handlers, payloads and content types are in the items, or in their own arrays. Of a JSON
-- payload that is in both, the array has the bytes as they were written.
create or replace function rdq._submit_many(queue text, items jsonb[], handlers text[], payloads bytea[], content_types text[])
returns table (task_id uuid, outcome text)
language plpgsql
as $$
declare
  settings rdq.queue;
  tasks rdq._submission[];
  run_ats timestamptz[];
  errors jsonb[];
  are_new boolean;
begin
  perform rdq._require('producer', queue), rdq._commit_together() and rdq._hold_queue(queue);
  settings := rdq._queue(queue);
  begin
    select p.* into tasks, run_ats, errors, are_new from rdq._parse_submissions(items, handlers, payloads, content_types, settings) p;
  exception when others then
    perform rdq._refuse_item(items, handlers, payloads, content_types, settings);
    raise;
  end;
  if not are_new then
    return query select a.* from rdq._admit_batch(tasks, run_ats, rdq._resolve_stacks(errors, are_submitted => true)) a;
  else
    return query select unnest(rdq._insert_new(tasks, settings.notify)), 'new';
  end if;
end
$$;

-- Reads and checks the tasks of _submit_many(). are_new says that none has an id, a dedupe key or a failure. Its errors do
-- not name the item; _refuse_item() does that.
create or replace function rdq._parse_submissions(
  items jsonb[],
  handlers text[],
  payloads bytea[],
  content_types text[],
  settings rdq.queue,
  out tasks rdq._submission[],
  out run_ats timestamptz[],
  out errors jsonb[],
  out are_new boolean
)
language plpgsql
as $$
declare
  moment constant timestamptz := clock_timestamp();
  fields constant text[] := '{handler,payload,payload_base64,content_type,headers,run_at,give_up_at,max_attempts,dedupe_key,handler_version,error,task_id,lane}';
begin
  select
    array_agg(n.task), array_agg(n.run_at), array_agg(n.error),
    count(n.error) + count(n.task_id) + count((n.task).dedupe_key) = 0
  into tasks, run_ats, errors, are_new
  from (
    select i.run_at, i.error, i.task_id, i.lane, case when rdq._names_a_stack(i.error) then i.error -> 1 else i.error end as failure,
    rdq._new_submission(
      id => coalesce(i.task_id, rdq.uuid_v7()),
      queue => settings.queue,
      handler => i.handler,
      handler_version => i.item ->> 'handler_version',
      payload => case
        when i.payload_base64 is not null then decode(i.payload_base64, 'base64')
        when jsonb_typeof(i.payload) = 'string' then convert_to(i.payload #>> '{}', 'UTF8')
        else coalesce(i.bytes, convert_to(nullif(i.payload, 'null')::text, 'UTF8'))
      end,
      content_type => coalesce(i.content_type, case
        when i.payload_base64 is not null or i.payload is null then 'application/octet-stream'
        when jsonb_typeof(i.payload) = 'string' then 'text/plain; charset=utf-8'
        else 'application/json'
      end),
      headers => nullif(i.item -> 'headers', 'null'),
      max_attempts => (i.item ->> 'max_attempts')::integer,
      give_up_at => coalesce(i.give_up_at, rdq._default_deadline(greatest(i.run_at, moment), settings.give_up_after)),
      -- An empty array is how some languages write "none". As a key, it would join unrelated tasks.
      dedupe_key => nullif(i.item -> 'dedupe_key', '[]') #>> '{}',
      created_at => moment,
      run_at => i.run_at,
      lane => rdq._lane_of(i.lane, i.handler, settings.lane_by),
      seq => rdq._last_seq(settings.queue, rdq._lane_of(i.lane, i.handler, settings.lane_by), settings.lane_order, moment) + i.place
    ) as task
    from (
      select
        g.item, g.bytes, g.place, coalesce(g.handler, g.item ->> 'handler') as handler, g.item -> 'payload' as payload,
        g.item ->> 'payload_base64' as payload_base64, coalesce(g.content_type, g.item ->> 'content_type') as content_type,
        -- As in hand_over(), a call that has snoozed has no failure, and waits at most until its deadline.
        case
          when g.item -> 'error' ->> 'class' = 'SNOOZED' then least(
            coalesce(rdq._zoned_time('run_at', g.item ->> 'run_at'), moment),
            rdq._zoned_time('give_up_at', g.item ->> 'give_up_at')
          )
          else rdq._zoned_time('run_at', g.item ->> 'run_at')
        end as run_at,
        rdq._zoned_time('give_up_at', g.item ->> 'give_up_at') as give_up_at,
        case
          when g.item -> 'error' ->> 'class' = 'SNOOZED' then null
          when jsonb_typeof(g.item -> 'error') = 'object' then rdq._clip_failure(g.item -> 'error')
          else nullif(g.item -> 'error', 'null')
        end as error,
        (g.item ->> 'task_id')::uuid as task_id, g.item ->> 'lane' as lane
      from unnest(items, handlers, payloads, content_types) with ordinality as g (item, handler, bytes, content_type, place)
      where case
        -- Saves the usual task a call. A number or an id that is wrong fails its cast, and _refuse_item() names it.
        when jsonb_typeof(g.item) = 'object' and g.item - fields = '{}' and not g.item ?& '{payload,payload_base64}' and not array[
          jsonb_typeof(g.item -> 'handler'), jsonb_typeof(g.item -> 'payload_base64'), jsonb_typeof(g.item -> 'content_type'),
          jsonb_typeof(g.item -> 'dedupe_key'), jsonb_typeof(g.item -> 'handler_version'), jsonb_typeof(g.item -> 'lane')
        ] && '{boolean,array,object}' then true
        -- Where the arrays have a task, its options may be null.
        when handlers is not null and nullif(g.item, 'null') is null then true
        else rdq._check_item(g.item)
      end
      offset 0
    ) i
    offset 0
  ) n
  where case
    when rdq._is_plain(
      (n.task).handler, (n.task).payload, (n.task).content_type, settings.max_payload_bytes, num_nonnulls(
        nullif((n.task).headers, '{}'), n.run_at, (n.task).give_up_at, (n.task).max_attempts, (n.task).dedupe_key,
        (n.task).handler_version, nullif(rdq._is_lane(n.lane), true), nullif(
          jsonb_typeof(n.error) = 'number'
            or (jsonb_typeof(n.failure) = 'object' and rdq._is_class(n.failure ->> 'class') and not n.failure ? 'at'), true
        )
      )
    ) then true
    -- A position is checked later, because that needs the other items.
    else (select true from rdq._check_task(
      n.task, n.run_at, case when jsonb_typeof(n.error) <> 'number' then n.failure end, settings.max_payload_bytes
    ))
  end;
end
$$;

-- Returns true, or refuses (RD002) an item that is no object, or has an unknown key, a value of the wrong kind or two
-- payloads. _parse_submissions() checks the values that may be "any" here.
create or replace function rdq._check_item(item jsonb) returns boolean
language plpgsql stable
as $$
begin
  perform rdq._read_object('task', item, '{
    "handler": "text", "payload": "any", "payload_base64": "text", "content_type": "text", "headers": "any", "run_at": "any",
    "give_up_at": "any", "max_attempts": "integer", "dedupe_key": "key", "handler_version": "text", "error": "any", "task_id": "uuid",
    "lane": "text"}');
  if item -> 'payload' <> 'null' and item -> 'payload_base64' <> 'null' then
    raise sqlstate 'RD002' using
      message = 'payload and payload_base64 are both given',
      hint = 'Give payload for text or JSON, payload_base64 for bytes.';
  end if;
  return true;
end
$$;

-- Raises the error of the first wrong item of submit_many(), and names the item.
create or replace function rdq._refuse_item(items jsonb[], handlers text[], payloads bytea[], content_types text[], settings rdq.queue)
returns void
language plpgsql
as $$
declare
  given record;
  complaint text;
  advice text;
begin
  for given in
    select g.* from unnest(items, handlers, payloads, content_types) with ordinality as g (item, handler, bytes, content_type, place)
  loop
    begin
      perform rdq._check_item(given.item) where given.item <> 'null';
      perform rdq._parse_submissions(
        array[given.item], case when handlers is not null then array[given.handler] end, array[given.bytes],
        array[given.content_type], settings
      );
    exception when others then
      get stacked diagnostics complaint = message_text, advice = pg_exception_hint;
      raise using
        errcode = case when sqlstate like 'RD%' then sqlstate else 'RD002' end,
        message = format('tasks[%s]: %s', given.place - 1, complaint),
        hint = coalesce(nullif(advice, ''), 'Nothing was submitted. Correct or remove the item, and call again.');
    end;
  end loop;
end
$$;

-- Raises the error of the first item that is valid JSON but cannot be converted to jsonb, and names the item.
create or replace function rdq._refuse_text(tasks text) returns void
language plpgsql
as $$
declare
  item record;
begin
  if left(ltrim(tasks), 1) = '[' then
    for item in select i.value, i.place - 1 as index from json_array_elements(tasks::json) with ordinality as i (value, place) loop
      begin
        perform item.value::jsonb;
      exception when data_exception then
        raise sqlstate 'RD002' using
          message = format('tasks[%s]: %s', item.index, sqlerrm),
          hint = 'Nothing was submitted. PostgreSQL cannot store NUL characters in text: send such a payload as payload_base64.';
      end;
    end loop;
  end if;
end
$$;
