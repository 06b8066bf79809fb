-- Refusal: a PERMANENT answer that may be the fault of the destination, or of our key for it, and not of the task.
--
--   401, 403, 405        are refusals
--   404, redirects       are refusals, but are often the task's own. recovery/doubtful.sql judges those that a task gets first
--   400                  is a refusal only if the task had first failed of something else, as behind a proxy that is coming up
--
-- An attempt stores what only its report shows: whether the status alone has made it PERMANENT. The rest is decided when it is read.

-- Tells whether an HTTP status may point to a maintenance page.
create or replace function rdq._is_redirect(status text) returns boolean
language sql immutable
-- Not 303, which says that the work was done.
return status in ('301', '302', '307', '308');

-- Tells whether an HTTP status is a refusal that can open a circuit breaker. Null for those that _may_be_refusal() decides.
create or replace function rdq._refuses(status text) returns boolean
language sql immutable
return case when status in ('400', '405') or rdq._is_redirect(status) then null else (status in ('401', '403', '404')) is true end;

-- Tells whether the PERMANENT failures[number], as a worker reports it, has that class only because of a refusal; null as in
-- _refuses().
create or replace function rdq._refusal_in(failures jsonb[], number bigint) returns boolean
language plpgsql stable
as $$
declare
  failure constant jsonb := failures[number];
  deciding constant jsonpath := '$[*] ? (@.class.type() == "string" || @.status.type() == "number")';
  link jsonb;
  is_refusal boolean := false;
begin
  if (jsonb_typeof(failure -> 'chains') = 'array' and failure -> 'chains' @? deciding) is not true then
    -- The type is that of the root cause. If the stack shows an error around it, the class is that error's.
    return rdq._refuses(substring(failure ->> 'type' from '^http[.](...)$'))
      and (failure ->> 'class' is not null and strpos(rdq._stack_in(failures, number), E'\nCaused by: ') > 0) is not true;
  elsif failure ->> 'class' is not null then
    -- The handler, or a response rule of the endpoint, has overruled the answer.
    return false;
  end if;
  for place in 0 .. jsonb_array_length(failure -> 'chains') - 1 loop
    link := jsonb_path_query_first(failure -> 'chains' -> place, deciding);
    if link ->> 'class' is null and rdq._refuses(link ->> 'status') is not false then
      is_refusal := case when is_refusal is not null then rdq._refuses(link ->> 'status') end;
    elsif rdq._classify_chain(failure -> 'chains' -> place, '[]') <> 'TRANSIENT' then
      -- Another error that came with it is the task's own, or may have had its effect.
      return false;
    end if;
  end loop;
  return is_refusal;
end
$$;

-- Tells whether an attempt has failed for good because of a 401, 403 or 404. It is false for a failure that was imported.
create or replace function rdq._is_refusal(attempt rdq.attempt) returns boolean
language sql immutable parallel safe
return attempt.is_refusal is true;

-- Returns the HTTP status of a refusal. It is some other text if the handler has given a detail of its own.
create or replace function rdq._status_of(attempt rdq.attempt) returns text
language sql immutable
return coalesce(attempt.detail ->> 'status', substr(attempt.error_type, length('http.') + 1));

-- Tells whether an attempt has failed of a refusal.
create or replace function rdq._may_be_refusal(attempt rdq.attempt, settings rdq.queue) returns boolean
language plpgsql stable
as $$
declare
  status constant text := rdq._status_of(attempt);
begin
  return case
    when attempt.error_class is distinct from 'PERMANENT' or not attempt.is_refusal then false
    when status = '405' then true
    -- A producer has submitted it. Its successes are not seen, so nothing could show that a 404 or a redirect is an outage.
    when attempt.started_at is null then attempt.is_refusal and status in ('401', '403')
    -- Some receivers redirect after they have acted.
    when rdq._is_redirect(status) then settings.ambiguous_attempts is distinct from 1
    when status = '400' and attempt.attempt_no > 1 then rdq._failed_otherwise_first(attempt)
    else attempt.is_refusal
  end is true;
end
$$;

-- Tells whether the first failure of a task was an error that may pass, and not the answer of this attempt.
create or replace function rdq._failed_otherwise_first(attempt rdq.attempt) returns boolean
language plpgsql stable
-- Runs with the settings of its callers. Reads attempt_pkey.
as $$
begin
  return (
    select a.error_class <> 'PERMANENT' or a.is_refusal is not false and rdq._status_of(a) not in ('400', rdq._status_of(attempt))
    from rdq.attempt a
    where a.task_id = attempt.task_id and a.attempt_no < attempt.attempt_no and (a.outcome = 'FAILED') is true
    order by a.attempt_no
    limit 1
  ) is true;
end
$$;
