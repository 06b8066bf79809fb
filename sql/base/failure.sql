-- Failure: what a worker may report, or a producer submit, as the failure of an attempt.
--
-- In a batch, a failure that repeats may be sent as a number: the position of the first, counted from 1. named_stack.sql has
-- a second short form. The front of a Citus cluster has both files too, because it splits batches.

-- Returns for each element its own position, or that of the failure which it repeats, or null if it is no failure. Refuses
-- (RD002) an invalid one.
create or replace function rdq._failure_numbers(failures jsonb[], are_submitted boolean) returns integer[]
language plpgsql
as $$
begin
  return array(
    select case
      when rdq._is_earlier(f.failure, f.place) and jsonb_typeof(failures[f.failure::integer]) = 'object' then f.failure::integer
      when jsonb_typeof(f.failure) = 'object' and rdq._is_class(f.failure ->> 'class')
        -- Often one exception has failed a producer's whole batch. Details can be equal that read differently, as 1 and 1.0.
        then case when are_submitted and not f.failure ? 'detail' and f.failure = failures[1] then 1 else f.place end
      -- Called only for what is wrong. Calling it for each failure would take a tenth of the time of the report.
      when f.failure <> 'null' then (select 0 from rdq._check_failure(rdq._failure_name(f.place, are_submitted), f.failure))
    end
    from unnest(failures) with ordinality as f (failure, place)
  );
end
$$;

-- Tells whether a value is the position of an element before this place.
create or replace function rdq._is_earlier(number jsonb, place bigint) returns boolean
language sql immutable
return case when jsonb_typeof(number) = 'number' then number::numeric between 1 and place - 1 and min_scale(number::numeric) = 0 else false end;

-- Returns what an error calls the failure at a place of a batch.
create or replace function rdq._failure_name(place bigint, are_submitted boolean) returns text
language sql stable
return case when are_submitted then format('tasks[%s]: error', place - 1) else format('failures[%s]', place) end;

-- Refuses (RD002) a failure that is not an object, or has an unknown class. Long texts are not refused; they are cut
-- later. Nor is a value of another kind, because a refused report would lose its attempt, and those of its batch.
create or replace function rdq._check_failure(argument text, failure jsonb) returns void
language plpgsql
as $$
begin
  if jsonb_typeof(failure) <> 'object' then
    raise sqlstate 'RD002' using
      message = format('%s is not an object: %s', argument, jsonb_typeof(failure)),
      hint = 'Give {"type": "...", "message": "...", "stack": "...", "class": "..."}, or null. '
        'In a batch, a number repeats an earlier such object: it is its position, counted from 1.';
  end if;
  perform rdq._check_class(argument || '.class', failure ->> 'class');
end
$$;

-- Refuses (RD002) an unknown error class.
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

-- Tells whether a text is an error class, or null.
create or replace function rdq._is_class(class text) returns boolean
language sql immutable
return class is null or class collate "C" in ('TRANSIENT', 'PERMANENT', 'AMBIGUOUS');

-- Reads hold_lane or still_running; null for null. Both only make tasks wait, so whatever is not plainly false is true.
create or replace function rdq._is_set(flag text) returns boolean
language sql immutable
return flag collate "C" not in ('false', '0', '');
