-- Payloads as people see them.
--
-- A viewer sees no payload. An inspector sees it without what the queue's setting redact names, and an admin of the queue
-- sees all of it. Whatever shows a payload to people passes it through _redacted(); only a claim does not. The content
-- type plays no part, because an operator can change it.
--
-- Payloads are taken apart as json, not as jsonb, so that numbers and the order of keys stay as they were written. The
-- parser's errors quote their input, so none of them leaves this file.

create or replace function rdq.payload(task_id uuid, max_bytes integer default null)
returns table (payload bytea, content_type text, size_bytes integer, truncated boolean, redacted boolean)
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  queue text;
  content bytea;
  stored_type text;
begin
  if max_bytes < 0 then
    raise sqlstate 'RD002' using
      message = format('max_bytes is %s', max_bytes),
      hint = 'Give 0 or more, or null for the whole payload.';
  end if;
  -- Read rdq.task directly, because _task() would detoast a long payload. octet_length() reads none of it, and substr()
  -- only its beginning. The steps below are no query, because a plan for these values would detoast it too.
  select t.queue, t.payload, t.content_type into queue, content, stored_type from rdq.task t where t.id = task_id;
  perform rdq._require_for_task('inspector', queue, task_id);
  payload := rdq._redacted(content, rdq._hidden_paths(queue));
  redacted := payload is not null;
  content := coalesce(payload, content);
  size_bytes := octet_length(content);
  truncated := coalesce(size_bytes > max_bytes, false);
  payload := substr(content, 1, least(max_bytes, size_bytes));
  content_type := rdq._content_type(stored_type);
  return next;
end
$$;

comment on function rdq.payload(uuid, integer) is
'Returns the payload of a task, or its first `max_bytes` bytes. These may end within a character. `truncated` tells
whether there is more, and `size_bytes` how much you would get without a limit. `redacted` tells whether values were
replaced by `"[rdq:redacted]"`, as the queue''s setting `redact` demands for everybody but its admins.

Errors: RD002, RD003, RD007.';

create or replace function rdq.payload_text(task_id uuid) returns text
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  return (select convert_from(rdq._unframed(p.payload), 'UTF8') from rdq.payload(task_id) p);
exception when character_not_in_repertoire then
  raise sqlstate 'RD002' using
    message = format('the payload of task %s is not UTF-8 text', task_id),
    hint = format('To get its bytes: select payload from rdq.payload(%L);', task_id);
end
$$;

comment on function rdq.payload_text(uuid) is
'Returns what `rdq.payload` does, as text; of JSON behind the five bytes of a schema registry, only the JSON. For many tasks, use the
view `rdq.payloads`. Errors: RD002 (the payload is not UTF-8, or contains a NUL byte), RD003, RD007.';

-- Returns a JSON object that maps each queue whose payloads the caller may see to the paths that are redacted for the
-- caller.
create or replace function rdq._hidden_by_queue() returns jsonb
language sql stable security definer
set search_path = pg_catalog, pg_temp
as $$
  select jsonb_object_agg(q.queue, rdq._hidden_paths(q.queue))
  from rdq.queue q
  where rdq._permitted(q.queue, (select rdq._queue_patterns('inspector')))
$$;

-- Returns a payload with the values at these paths redacted. Returns null if paths is null: the caller may not see it.
create or replace function rdq._shown_payload(payload bytea, paths jsonb) returns bytea
language sql stable strict security definer
set search_path = pg_catalog, pg_temp
as $$
  select coalesce(rdq._redacted(payload, array(select jsonb_array_elements_text(paths))), payload)
$$;

-- Returns a payload as text, or null if it is not UTF-8 text.
create or replace function rdq._as_text(payload bytea) returns text
language plpgsql immutable strict
as $$
begin
  return pg_catalog.convert_from(payload, 'UTF8');
exception when data_exception then
  -- Skip a schema registry's frame. This repeats _is_framed(), which readers of rdq.payloads have no right to call.
  return case when pg_catalog.get_byte(payload, 0) = 0 and pg_catalog.substr(payload, 6, 1) in ('{', '[') then rdq._as_text(pg_catalog.substr(payload, 6)) end;
end
$$;

-- Returns a payload as jsonb, or null if it is not JSON that jsonb can hold.
create or replace function rdq._as_jsonb(payload bytea) returns jsonb
language plpgsql immutable strict
as $$
begin
  return pg_catalog.convert_from(payload, 'UTF8')::pg_catalog.jsonb;
exception when data_exception or program_limit_exceeded then
  return case when pg_catalog.substr(payload, 1, 1) = pg_catalog.decode('00', 'hex') then rdq._as_jsonb(pg_catalog.convert_to(rdq._as_text(payload), 'UTF8')) end;
end
$$;

-- PostgreSQL's JSON functions fail on an escaped NUL and on half a surrogate pair. This hides such escapes, by
-- replacing their backslash and "u" with mark. With a random mark, which no payload contains, the caller can reverse
-- that.
create or replace function rdq._mark_escapes(content text, mark text) returns text
language sql immutable
-- The backslashes that must stay (escaped ones, and those of whole surrogate pairs) are first replaced by chr(1), and
-- restored at the end. Valid JSON cannot contain that character.
return case when content collate "C" !~ E'\\\\u(0000|[dD])' or strpos(content collate "C", chr(1)) > 0 then content else replace(
  regexp_replace(
    regexp_replace(
      replace(content collate "C", E'\\\\', E'\x01\x01'), E'\\\\(u[dD][89abAB]..)\\\\(u[dD][c-fC-F]..)', E'\x01\\1\x01\\2', 'g'
    ),
    E'\\\\u(0000|[dD][89a-fA-F][0-9a-fA-F]{2})', mark || E'\\1', 'g'
  ),
  chr(1), E'\\'
) end;

-- As _as_jsonb(), but a character that jsonb cannot hold becomes U+FFFD and its code. For comparing, and never for storing.
create or replace function rdq._readable_jsonb(payload bytea) returns jsonb
language plpgsql immutable strict
as $$
begin
  return coalesce(rdq._as_jsonb(payload), case when position(E'\\\\u'::bytea in payload) > 0
    then rdq._as_jsonb(convert_to(rdq._mark_escapes(rdq._as_text(payload), E'\\\\ufffd'), 'UTF8'))
  end);
end
$$;

-- This view is no security barrier, because a join could then not look tasks up by id, and would parse every payload in
-- the table. Instead, each column checks the reader's rights itself, so a function in the reader's "where" never gets a
-- redacted value. Nor does it get the rows of other queues: conditions run in the order of their costs, and the view's
-- own is a jsonb subscript, which costs nothing. The planner's statistics on the ids are not protected.
create or replace view rdq.payloads as
select
  t.id as task_id, rdq._as_jsonb(s.content) as payload, rdq._as_text(s.content) as payload_text,
  case when h.paths is not null then coalesce(t.headers, '{}') end as headers
from rdq.task t
cross join lateral (select (select rdq._hidden_by_queue())[t.queue] as paths) h
cross join lateral (select case when h.paths = '[]' then t.payload else rdq._shown_payload(t.payload, h.paths) end as content) s
where h.paths is not null;

comment on view rdq.payloads is
'The payload and headers of each task in the queues that you may inspect. They are redacted as by `rdq.payload`.
`payload` is null if `jsonb` cannot hold it, and `payload_text` if it is not UTF-8 text. Join it by `task_id`, to
`rdq.failures` for example. A condition on the payload alone reads all tasks, also those that have succeeded.';

-- Returns a payload in base64 without line breaks, as the audit and envelopes have it.
create or replace function rdq._base64(payload bytea) returns text
language sql immutable
return replace(encode(payload, 'base64'), E'\n', '');

-- Returns what an envelope or the audit shows the caller of a payload of this queue, as a JSON object.
create or replace function rdq._payload_fields(queue text, payload bytea) returns jsonb
language plpgsql stable security definer
set search_path = pg_catalog, pg_temp
as $$
declare
  redacted bytea;
begin
  if rdq._permitted(queue, rdq._queue_patterns('inspector')) is not true then
    return '{}';
  end if;
  redacted := rdq._redacted(payload, rdq._hidden_paths(queue) collate "C");
  return jsonb_build_object('payload', rdq._base64(coalesce(redacted, payload)))
    || case when redacted is null then '{}'::jsonb else '{"redacted": true}' end;
end
$$;

-- Returns the paths that are hidden from the caller in the payloads of a queue.
create or replace function rdq._hidden_paths(queue text) returns text[]
language plpgsql stable
as $$
declare
  -- If the queue has been dropped, hide everything ('$'): the audit still has the payloads of tasks that were moved out
  -- of it, but its setting redact is gone.
  paths constant text[] := coalesce(
    (select q.redact from rdq.queue q where q.queue = _hidden_paths.queue collate "C"), '{$}'
  );
begin
  return case
    when paths = '{}' then paths
    when rdq._permitted(queue, rdq._queue_patterns('admin')) then '{}'
    else paths
  end;
end
$$;

-- Returns a payload in which the values at these paths are replaced by _redaction_mark(), or null if nothing in it is
-- hidden. Hides all of a payload that is not a JSON object or array of at most 1 MiB and about 20,000 values.
create or replace function rdq._redacted(payload bytea, paths text[]) returns bytea
language plpgsql stable
as $$
declare
  document json;
  mark text;
begin
  if cardinality(paths) = 0 then
    return null;
  end if;
  if octet_length(payload) <= 1048576 then
    mark := 'x' || gen_random_uuid();
    document := rdq._mark_escapes(convert_from(rdq._unframed(payload), 'UTF8'), mark)::json;
  end if;
  -- Anything but an object or array is hidden whole, since a bare string may be JSON that was encoded twice. So is a
  -- document with too many values, counted by its commas and brackets: each may take a call of _hide(), and a megabyte
  -- of empty objects would take many seconds.
  if json_typeof(document) in ('object', 'array') and length(document::text) - length(translate(document::text, ',[{', '')) <= 20000 then
    return case when rdq._is_framed(payload) then substr(payload, 1, 5) else '' end
      || convert_to(replace(rdq._hide(document, array(select rdq._path_steps(p) from unnest(paths) p), 0), mark, E'\\u'), 'UTF8');
  end if;
  raise data_exception;
exception when data_exception or program_limit_exceeded then
  return convert_to(rdq._redaction_mark(), 'UTF8');
end
$$;

-- Redacts one JSON value, recursively. paths has the remaining steps of each path that leads here; an empty one means
-- this value. Returns the new JSON text, or null if nothing in the value is hidden.
create or replace function rdq._hide(value json, paths jsonb[], depth integer) returns text
language plpgsql stable strict
as $$
begin
  -- Hide everything below 32 levels. Each level parses its text again, so deeper nesting would be slow.
  if '[]' = any (paths) or depth > 32 then
    return rdq._redaction_mark();
  end if;
  case json_typeof(value)
    when 'object' then
      return (
        select '{' || string_agg(format('%s: %s', to_json(m.key), coalesce(h.content, m.value::text)), ', ' order by m.ordinality) || '}'
        from json_each(_hide.value) with ordinality m
        cross join lateral rdq._hide(
          m.value, (select array_agg(p.steps - 0) from unnest(paths) p (steps) where coalesce(p.steps ->> 0 = m.key, true)), depth + 1
        ) h (content)
        having count(h.content) > 0
      );
    when 'array' then
      -- An array uses up no step of a path: $.a.b also hides b in each element of a. To hide more in doubt, a wildcard
      -- step is tried both ways, as the elements and as their members.
      paths := array(select unnest(paths) union select p.steps - 0 from unnest(paths) p (steps) where p.steps ->> 0 is null);
      return (
        select '[' || string_agg(coalesce(h.content, e.value::text), ', ' order by e.ordinality) || ']'
        from json_array_elements(_hide.value) with ordinality e
        cross join lateral rdq._hide(e.value, paths, depth + 1) h (content)
        having count(h.content) > 0
      );
    else
      return null;
  end case;
end
$$;

-- Refuses (RD007) to move tasks out of a queue whose payloads are redacted for the caller, who could otherwise read
-- them in to_queue.
create or replace function rdq._check_move(queue text, to_queue text) returns void
language plpgsql stable
as $$
begin
  if to_queue collate "C" <> queue and cardinality(rdq._hidden_paths(queue)) > 0 then
    raise sqlstate 'RD007' using
      message = format('queue "%s" redacts its payloads, so only its admins may move tasks out of it', queue),
      hint = 'Redrive without to_queue, or ask an admin. If you mean the tasks of another queue, name that queue in the filter.';
  end if;
end
$$;
