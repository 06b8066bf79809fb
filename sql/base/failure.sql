-- Failure: what a worker may report, or a producer submit, as the failure of an attempt.
--
-- In a batch, a failure that repeats may be sent as a number: the position of the first, counted from 1. The front of a
-- Citus cluster has this file too, because it splits batches.

create or replace function rdq._failure_numbers(failures jsonb[], are_submitted boolean) returns integer[]
language plpgsql
as $$
begin
  return array(
    select case
      when jsonb_typeof(f.failure) = 'number' and f.failure::numeric between 1 and f.place - 1
        and min_scale(f.failure::numeric) = 0 and jsonb_typeof(failures[f.failure::integer]) = 'object' then f.failure::integer
      when rdq._is_plain_failure(f.failure)
        -- Often one exception has failed a producer's whole batch. Details can be equal that read differently, as 1 and 1.0.
        then case when are_submitted and not f.failure ? 'detail' and f.failure = failures[1] then 1 else f.place end
      -- Calling it for each failure would take a tenth of the time of the report.
      when f.failure <> 'null' then (select f.place from rdq._check_failure(
        case when are_submitted then format('tasks[%s]: error', f.place - 1) else format('failures[%s]', f.place) end, f.failure
      ))
    end
    from unnest(failures) with ordinality as f (failure, place)
  );
end
$$;

comment on function rdq._failure_numbers(jsonb[], boolean) is
'Returns for each element its own position, or that of the failure which it repeats, or null if it is no failure. Refuses
(RD002) an invalid one.';

create or replace function rdq._is_class(class text) returns boolean
language sql immutable
return class is null or class collate "C" in ('TRANSIENT', 'PERMANENT', 'AMBIGUOUS');

comment on function rdq._is_class(text) is 'Tells whether a text is an error class, or null.';

create or replace function rdq._is_plain_failure(failure jsonb) returns boolean
language sql immutable
return jsonb_typeof(failure) = 'object' and rdq._is_class(failure ->> 'class')
  and (jsonb_typeof(failure -> 'type') in ('boolean', 'array', 'object') or jsonb_typeof(failure -> 'cause') in ('boolean', 'array', 'object')
    or failure ->> 'hold_lane' not in ('true', 'false') or failure ->> 'still_running' not in ('true', 'false')) is not true;

comment on function rdq._is_plain_failure(jsonb) is 'Tells, without a call, that _check_failure() would find nothing wrong.';

create or replace function rdq._check_failure(argument text, failure jsonb) returns void
language plpgsql
as $$
begin
  if rdq._is_plain_failure(failure) then
    return;
  elsif jsonb_typeof(failure) <> 'object' then
    raise sqlstate 'RD002' using
      message = format('%s is not an object: %s', argument, jsonb_typeof(failure)),
      hint = 'Give {"type": "...", "message": "...", "stack": "...", "class": "..."}, or null. '
        'In a batch, a number repeats an earlier such object: it is its position, counted from 1.';
  end if;
  perform rdq._check_class(argument || '.class', failure ->> 'class'), rdq._typed_members(argument || '.', failure,
    '{"type": "text", "cause": "text", "hold_lane": "true|false|0", "still_running": "true|false|0"}');
end
$$;

comment on function rdq._check_failure(text, jsonb) is
'Refuses (RD002) a failure that is not an object, or has a value of the wrong kind that would decide what happens to
the task. The others are only kept, whatever they are; long texts are cut later.';

create or replace function rdq._check_class(argument text, class text) returns void
language plpgsql immutable
as $$
begin
  if not rdq._is_class(class) then
    raise sqlstate 'RD002' using
      message = format('%s is unknown: %s', argument, left(class, 60)),
      hint = 'The classes are TRANSIENT, PERMANENT and AMBIGUOUS. Without a class, the queue''s error_rules decide.';
  end if;
end
$$;

comment on function rdq._check_class(text, text) is 'Refuses (RD002) an unknown error class.';
