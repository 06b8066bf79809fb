-- Refusal: a PERMANENT HTTP answer that may be the fault of the service, or of our credentials, and not of the task.
--
--   401, 403, 405   are refusals
--   404, redirects  are refusals, but are often the task's own fault. recovery/doubtful.sql judges them if they are a
--                   task's first failure.
--   400             is a refusal only if the task first failed of something else, as behind a proxy that is starting
--
-- The column attempt.is_refusal stores what only the report shows: whether the status alone made the failure PERMANENT,
-- and not the handler. It is true for 401, 403 and 404, which can open a circuit breaker. It is null for 400, 405 and
-- redirects, which _may_be_refusal() judges when the attempt is read.

-- Tells whether an HTTP status is a redirect that may lead to a maintenance page.
create or replace function rdq._is_redirect(status text) returns boolean
language sql immutable
-- Not 303, which says that the work was done.
return status in ('301', '302', '307', '308');

-- Returns the attempt.is_refusal for an HTTP status: true for 401, 403 and 404, null for the statuses that
-- _may_be_refusal() judges later, and otherwise false.
create or replace function rdq._refuses(status text) returns boolean
language sql immutable
return case when status in ('400', '405') or rdq._is_redirect(status) then null else (status in ('401', '403', '404')) is true end;

-- Returns the attempt.is_refusal for failures[number], a PERMANENT failure as a worker reports it. It is false if
-- anything but an HTTP status has made the failure PERMANENT, and otherwise as in _refuses().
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
    -- Without chains, only a type such as http.403 shows the status, and that is the type of the root cause. If the
    -- worker gave a class and the stack shows an error around that cause, the class is the outer error's: no refusal.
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
      -- Another error of the same group is PERMANENT or AMBIGUOUS by itself, so the refusal is not the only reason.
      return false;
    end if;
  end loop;
  return is_refusal;
end
$$;

-- Tells whether an attempt has failed for good because of a 401, 403 or 404. It is false for a failure that was
-- imported.
create or replace function rdq._is_refusal(attempt rdq.attempt) returns boolean
language sql immutable parallel safe
return attempt.is_refusal is true;

-- Returns the HTTP status of a refusal, from the attempt's detail or from a type such as http.403. If the handler has
-- given a detail of its own, the result may be any text.
create or replace function rdq._status_of(attempt rdq.attempt) returns text
language sql immutable
return coalesce(attempt.detail ->> 'status', substr(attempt.error_type, length('http.') + 1));

-- Tells whether an attempt has failed of a refusal in the wide sense of the table above, which recovery uses.
create or replace function rdq._may_be_refusal(attempt rdq.attempt, settings rdq.queue) returns boolean
language plpgsql stable
as $$
declare
  status constant text := rdq._status_of(attempt);
begin
  return case
    when attempt.error_class is distinct from 'PERMANENT' or not attempt.is_refusal then false
    when status = '405' then true
    -- The failure came with the submit: the producer made the call itself. rdq does not see that producer's successful
    -- calls, so nothing could show that a 404 or a redirect is an outage.
    when attempt.started_at is null then attempt.is_refusal and status in ('401', '403')
    -- Some receivers redirect after they have acted. So a redirect does not count if work in doubt must not be
    -- repeated.
    when rdq._is_redirect(status) then settings.ambiguous_attempts is distinct from 1
    when status = '400' and attempt.attempt_no > 1 then rdq._failed_otherwise_first(attempt)
    else attempt.is_refusal
  end is true;
end
$$;

-- Tells whether the task's first failure, before this attempt, was of a kind that may pass: not PERMANENT, or a refusal
-- with a status other than 400 and this attempt's.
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

-- Raises RD004, saying that something was paused or has halted since the caller looked. stop is the audit's row of
-- that.
create or replace function rdq._refuse_newer_stop(stop rdq.audit) returns void
language plpgsql
as $$
begin
  raise sqlstate 'RD004' using
    column = 'seen_at',
    message = format('since you looked, it %s%s; nothing was changed',
      case when stop.action like 'halt%' then 'has halted' else 'was paused by ' || stop.actor end,
      ' (' || rdq._clip(stop.reason, 200) || ')'),
    hint = 'Look at it again, and then decide.';
end
$$;
