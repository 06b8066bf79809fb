-- Submit many, from JSON: reads and checks a batch whose tasks may have any option. An error names its item.

create or replace function rdq.submit_many(queue text, tasks jsonb) returns setof uuid
language sql security definer
set search_path = pg_catalog, pg_temp
as $$
  select s.task_id from rdq._submit_many(queue, tasks, null, null) s
$$;

comment on function rdq.submit_many(text, jsonb) is
'Submits an array of tasks in one round trip and returns their ids in the same order. If one task is wrong, none is
submitted, and the error names the item.

Each task is an object whose keys are the parameters of `rdq.submit`. A `payload` that is a string is stored as
text, any other as JSON; `payload_base64` is for bytes. `run_at` and `give_up_at` are ISO 8601 times with their
offset from UTC. `jsonb` rewrites a JSON payload: pass the tasks as `json` or `text` if its exact bytes matter.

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
  payloads text[];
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
      select case when json_typeof(t.item) = 'object' then (t.item -> 'payload')::text end
      from json_array_elements(tasks::json) with ordinality as t (item, place)
      order by t.place
    );
  end if;
  return query select s.task_id from rdq._submit_many(queue, items, payloads, null) s;
end
$$;

comment on function rdq.submit_many(text, text) is
'Takes the tasks as text, so that a JSON payload is stored exactly as it was written. If PostgreSQL cannot convert
an item to `jsonb`, for example because it contains a NUL character, the error names that item.';

create or replace function rdq._submit_many(queue text, tasks jsonb, payloads text[], errors jsonb[])
returns table (task_id uuid, outcome text)
language plpgsql
as $$
declare
  settings rdq.queue;
  parsed record;
begin
  perform rdq._require('producer', queue), rdq._commit_together() and rdq._hold_queue(queue);
  settings := rdq._queue(queue);
  if tasks is null or jsonb_typeof(tasks) <> 'array' then
    raise sqlstate 'RD002' using
      message = format('tasks is not an array: %s', coalesce(jsonb_typeof(tasks), 'null')),
      hint = 'Give an array of objects such as {"handler": "charge", "payload": {"order": 42}}.';
  end if;
  begin
    select * into parsed from rdq._parse_tasks(tasks, payloads, errors, settings);
  exception when others then
    perform rdq._refuse_item(tasks, errors, settings);
    raise;
  end;
  if 'null' <> any (parsed.errors) or jsonb_path_exists(tasks, '$[*] ? (@.task_id != null || @.dedupe_key != null)') then
    return query
    select unnest(a.answers), unnest(a.outcomes) from rdq._admit(parsed.tasks, parsed.run_ats, parsed.errors, is_batch => true) a;
  else
    return query select unnest(rdq._insert_new(parsed.tasks, settings.notify)), 'new';
  end if;
end
$$;

comment on function rdq._submit_many(text, jsonb, text[], jsonb[]) is
'Does the work of submit_many(). payloads are the JSON payloads as they were written, if that is known. errors are those
of the tasks, if they come apart from them.';

create or replace function rdq._parse_tasks(
  items jsonb,
  payloads text[],
  given_errors jsonb[],
  settings rdq.queue,
  out tasks rdq.task[],
  out run_ats timestamptz[],
  out errors jsonb[]
)
language plpgsql
as $$
declare
  moment constant timestamptz := clock_timestamp();
  fields constant text[] := '{handler,payload,payload_base64,content_type,headers,run_at,give_up_at,max_attempts,dedupe_key,handler_version,error,task_id,lane}';
  unknown text;
begin
  if jsonb_path_exists(items, 'strict $[*] ? (@.type() != "object")') then
    raise sqlstate 'RD002' using
      message = 'the task is not an object',
      hint = 'A task is an object such as {"handler": "charge", "payload": {}}.';
  end if;
  select k.key into unknown
  from jsonb_array_elements(items) i (item)
  cross join jsonb_object_keys(i.item) k (key)
  where k.key <> all (fields)
  limit 1;
  if found then
    raise sqlstate 'RD002' using
      message = format('key "%s" does not exist in a task', left(unknown, 60)),
      hint = 'The keys are: ' || array_to_string(fields, ', ') || '.';
  end if;
  if jsonb_path_exists(items, 'strict $[*] ? (@.payload != null && @.payload_base64 != null)') then
    raise sqlstate 'RD002' using
      message = 'payload and payload_base64 are both given',
      hint = 'Give payload for text or JSON, payload_base64 for bytes.';
  end if;
  select
    array_agg(checked.task), array_agg(checked.run_at), array_agg(checked.error)
  into tasks, run_ats, errors
  from (
    select
      n.run_at, n.error, n.task,
      case when rdq._is_plain(
          (n.task).handler, (n.task).payload, (n.task).content_type, settings.max_payload_bytes, num_nonnulls(
            nullif((n.task).headers, '{}'), n.run_at, (n.task).give_up_at, (n.task).max_attempts, (n.task).dedupe_key,
            (n.task).handler_version, nullif(rdq._is_lane(i.lane), true), nullif(
              jsonb_typeof(n.error) = 'object' and rdq._is_class(n.error ->> 'class') and not n.error ? 'at', true
            )
          )
        ) is not true
        then rdq._check_task(n.task, n.run_at, n.error, settings.max_payload_bytes)
      end
    from rows from (
      jsonb_to_recordset(items) as (
        handler text, payload jsonb, payload_base64 text, content_type text, headers jsonb, run_at text,
        give_up_at text, max_attempts integer, dedupe_key text, handler_version text, error jsonb, task_id uuid, lane text
      ),
      unnest(payloads), unnest(given_errors)
    ) with ordinality as i (
      handler, payload, payload_base64, content_type, headers, run_at, give_up_at, max_attempts, dedupe_key,
      handler_version, error, task_id, lane, payload_text, given_error, place
    )
    cross join lateral (
      select rdq._zoned_time('run_at', i.run_at) as run_at, rdq._zoned_time('give_up_at', i.give_up_at) as give_up_at offset 0
    ) at
    cross join lateral (select rdq._lane_of(i.lane, i.handler, settings.lane_by) as lane) l
    cross join lateral (
      select at.run_at, rdq._clip_failure(nullif(coalesce(i.given_error, i.error), 'null')) as error, rdq._new_task(
        id => coalesce(i.task_id, rdq.uuid_v7()),
        queue => settings.queue,
        handler => i.handler,
        handler_version => i.handler_version,
        payload => case
          when i.payload_base64 is not null then decode(i.payload_base64, 'base64')
          when jsonb_typeof(i.payload) = 'string' then convert_to(i.payload #>> '{}', 'UTF8')
          else convert_to(coalesce(i.payload_text, i.payload::text), 'UTF8')
        end,
        content_type => coalesce(i.content_type, case
          when i.payload_base64 is not null then 'application/octet-stream'
          when jsonb_typeof(i.payload) = 'string' then 'text/plain; charset=utf-8'
          else 'application/json'
        end),
        headers => nullif(i.headers, 'null'),
        max_attempts => i.max_attempts,
        give_up_at => coalesce(
          at.give_up_at, rdq._default_deadline(greatest(at.run_at, moment), settings.give_up_after)
        ),
        dedupe_key => i.dedupe_key,
        created_at => moment,
        run_at => at.run_at,
        lane => l.lane,
        seq => rdq._last_seq(settings.queue, l.lane, settings.lane_order, moment) + i.place
      ) as task
      offset 0
    ) n
    order by i.place
  ) checked;
end
$$;

comment on function rdq._parse_tasks(jsonb, text[], jsonb[], rdq.queue) is
'Reads and checks the tasks of _submit_many(). Its errors do not name the item; _refuse_item() does that.';

create or replace function rdq._refuse_item(items jsonb, errors jsonb[], settings rdq.queue) returns void
language plpgsql
as $$
declare
  item record;
  complaint text;
  advice text;
begin
  for item in select i.value, i.place - 1 as index from jsonb_array_elements(items) with ordinality as i (value, place) loop
    begin
      perform rdq._parse_tasks(jsonb_build_array(item.value), null, array[errors[item.index + 1]], settings);
    exception when others then
      get stacked diagnostics complaint = message_text, advice = pg_exception_hint;
      raise using
        errcode = case when sqlstate like 'RD%' then sqlstate else 'RD002' end,
        message = format('tasks[%s]: %s', item.index, complaint),
        hint = coalesce(nullif(advice, ''), 'Nothing was submitted. Correct or remove the item, and call again.');
    end;
  end loop;
end
$$;

comment on function rdq._refuse_item(jsonb, jsonb[], rdq.queue) is
'Raises the error of the first wrong item of submit_many(), and names the item.';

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

comment on function rdq._refuse_text(text) is
'Raises the error of the first item that is valid JSON but cannot be converted to jsonb, and names the item.';
