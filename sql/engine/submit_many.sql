-- Submit many: stores the tasks of one queue in one round trip, all or none.
--
-- Tasks come as arrays or as JSON. Arrays are faster, because drivers can send them in binary. Those with options are
-- read by submit_json.sql, so that each rule has one place.

create or replace function rdq.submit_many(
  queue text,
  handlers text[],
  payloads bytea[],
  content_types text[] default null,
  options jsonb[] default null
) returns setof uuid
language plpgsql security definer
set search_path = pg_catalog, pg_temp
as $$
begin
  return query select h.task_id from rdq.hand_over_many(queue, handlers, payloads, content_types, options) h;
end
$$;

comment on function rdq.submit_many(text, text[], bytea[], text[], jsonb[]) is
'Submits many tasks in one round trip and returns their ids in the same order. The arrays have an element for each
task. If one task is wrong, none is submitted, and the error names the item.

- `content_types`: `application/octet-stream` where it is null
- `options`: the other parameters of `rdq.submit` as objects, such as `{"dedupe_key": "order 42"}`; null where there
  are none. Times are ISO 8601 with their offset from UTC. To send an `error` only once, give in its place the position
  of the earlier task that has it, counted from 1. With such a position `n`, `[n, error]` names only the stack, as in
  `rdq.report`.

This is the fastest way to submit many tasks if they have no `options`, and if the driver sends arrays in binary. If it
sends them without their types, add casts: `$2::text[], $3::bytea[]`.

rdq sets no limit on the number of tasks in a call. PostgreSQL limits an array to 1 GB and a `jsonb` value to 256 MiB,
and the call needs several times its size in memory, so send large imports in calls of a few thousand.

Errors: as for `rdq.submit`.';

create or replace function rdq.submit_many(
  queue text,
  handlers text[],
  payloads text[],
  content_types text[] default null,
  options jsonb[] default null
) returns setof uuid
language sql
set search_path = pg_catalog, pg_temp
as $$
  select *
  from rdq.submit_many(
    queue, handlers, array(select convert_to(p, 'UTF8') from unnest(payloads) p),
    case
      when content_types is null then array(select 'text/plain; charset=utf-8' from unnest(payloads))
      else array(select coalesce(c, 'text/plain; charset=utf-8') from unnest(content_types) c)
    end,
    options
  )
$$;

comment on function rdq.submit_many(text, text[], text[], text[], jsonb[]) is
'Submits text payloads, which are stored as UTF-8, unchanged. Their content type is `text/plain; charset=utf-8` by
default.';

create or replace function rdq.hand_over_many(
  queue text,
  handlers text[],
  payloads bytea[],
  content_types text[] default null,
  options jsonb[] default null
) returns table (task_id uuid, outcome text)
language plpgsql security definer
set search_path = pg_catalog, pg_temp
set enable_seqscan = off
set plan_cache_mode = force_generic_plan
as $$
declare
  moment constant timestamptz := clock_timestamp();
  -- Often the names of all tasks are the same, and one look at them is enough.
  alike constant boolean := handlers[1] collate "C" = all (handlers)
    and (content_types is null or content_types[1] collate "C" = all (content_types))
    and rdq._is_plain(handlers[1], '', content_types[1], 0, 0);
  settings rdq.queue;
  deadline timestamptz;
begin
  perform rdq._require('producer', queue), rdq._commit_together() and rdq._hold_queue(queue);
  settings := rdq._queue(queue);
  perform rdq._check_arrays(handlers, payloads, content_types, options);
  if options is not null or settings.lane_by = 'handler' then
    return query select s.* from rdq._submit_many(queue, options, handlers, payloads, content_types) s;
    return;
  end if;
  deadline := rdq._default_deadline(moment, settings.give_up_after);
  return query
  select unnest(rdq._insert_new(array(
    select rdq._new_submission(
      id => rdq.uuid_v7(), queue => settings.queue, handler => t.handler, give_up_at => deadline, created_at => moment,
      content_type => coalesce(t.content_type, 'application/octet-stream'),
      -- Checked here, because another look at the arrays would take a tenth of the time of the call.
      payload => case
        when alike and octet_length(t.payload) <= settings.max_payload_bytes then t.payload
        when rdq._is_plain(t.handler, t.payload, t.content_type, settings.max_payload_bytes, 0) then t.payload
        else rdq._checked_payload(t.place - 1, t.handler, t.payload, t.content_type, settings)
      end
    )
    from unnest(handlers, payloads, content_types) with ordinality as t (handler, payload, content_type, place)
  ), settings.notify)), 'new';
end
$$;

comment on function rdq.hand_over_many(text, text[], bytea[], text[], jsonb[]) is
'Submits many tasks as `rdq.submit_many` does, and returns a row for each. These have the same order, and the `outcome`
of `rdq.hand_over`. If one task is wrong, none is submitted, and the message of the error begins with its index, counted
from 0, as in `tasks[2]: payload is null`.

Errors: as for `rdq.submit`.';

-- Returns the payload of a task without options. Refuses (RD002, RD006) the task by its index if it is wrong.
create or replace function rdq._checked_payload(
  index bigint,
  handler text,
  payload bytea,
  content_type text,
  settings rdq.queue
) returns bytea
language plpgsql
as $$
declare
  complaint text;
  advice text;
begin
  perform rdq._check_task(
    rdq._new_submission(id => null, queue => settings.queue, handler => handler, payload => payload, content_type => content_type),
    null, null, settings.max_payload_bytes
  );
  return payload;
exception when others then
  get stacked diagnostics complaint = message_text, advice = pg_exception_hint;
  raise using errcode = sqlstate, message = format('tasks[%s]: %s', index, complaint), hint = advice;
end
$$;

-- Refuses (RD002) the arrays of submit_many() if their lengths differ, or if options repeat what is in another array.
create or replace function rdq._check_arrays(handlers text[], payloads bytea[], content_types text[], options jsonb[])
returns void
language plpgsql immutable
as $$
begin
  if (
    cardinality(handlers) = cardinality(payloads)
    and cardinality(handlers) = coalesce(cardinality(content_types), cardinality(handlers))
    and cardinality(handlers) = coalesce(cardinality(options), cardinality(handlers))
  ) is not true then
    raise sqlstate 'RD002' using
      message = format('handlers has %s elements, payloads %s, content_types %s, options %s',
        coalesce(cardinality(handlers)::text, 'no'), coalesce(cardinality(payloads)::text, 'no'),
        coalesce(cardinality(content_types)::text, 'no'), coalesce(cardinality(options)::text, 'no')),
      hint = 'Give an element for each task in every array; content_types and options can be null.';
  end if;
  if exists (select from unnest(options) o where o ?| array['handler', 'payload', 'payload_base64', 'content_type']) then
    raise sqlstate 'RD002' using
      message = 'options has a key that has an array of its own',
      hint = 'Give handlers, payloads and content_types in their arrays.';
  end if;
end
$$;
