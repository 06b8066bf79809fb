-- Refusal: a PERMANENT answer that may be the fault of the destination, or of our key for it, and not of the task.

create or replace function rdq._refuses(status text) returns boolean
language sql immutable
-- A 303 says that the work was done.
return case when status in ('301', '302', '307', '308', '405') then null else (status in ('401', '403', '404')) is true end;

comment on function rdq._refuses(text) is
'Tells whether an HTTP status is a refusal. Null for those of a maintenance page, which are refusals only during an outage.';

create or replace function rdq._reports_refusal(failure jsonb) returns boolean
language plpgsql stable
as $$
declare
  deciding constant jsonpath := '$[*] ? (@.class.type() == "string" || @.status.type() == "number")';
  link jsonb;
  is_refusal boolean := false;
begin
  if (jsonb_typeof(failure -> 'chains') = 'array' and failure -> 'chains' @? deciding) is not true then
    -- The type is that of the root cause. If the stack shows an error around it, the class is that error's.
    return rdq._refuses(substring(failure ->> 'type' from '^http[.](...)$'))
      and (failure ->> 'class' is not null and strpos(failure ->> 'stack', E'\nCaused by: ') > 0) is not true;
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

comment on function rdq._reports_refusal(jsonb) is
'Tells whether a PERMANENT failure, as a worker reports it, has that class only because of a refusal; null as in _refuses().';

create or replace function rdq._is_refusal(attempt rdq.attempt) returns boolean
language sql immutable parallel safe
return attempt.is_refusal is true;

comment on function rdq._is_refusal(rdq.attempt) is
'Tells whether an attempt has failed for good because of a 401, 403 or 404. That may be the fault of the destination, and not
of the task. It is false for a failure that was submitted or imported.';

create or replace function rdq._may_be_refusal(attempt rdq.attempt, settings rdq.queue) returns boolean
language plpgsql immutable
as $$
declare
  status constant text := coalesce(attempt.detail ->> 'status', substr(attempt.error_type, 6));
begin
  -- Some receivers redirect after they have acted.
  return coalesce(attempt.is_refusal, attempt.error_class = 'PERMANENT' and attempt.started_at is not null and rdq._refuses(status) is null
    and (status = '405' or settings.ambiguous_attempts is distinct from 1), false);
end
$$;

comment on function rdq._may_be_refusal(rdq.attempt, rdq.queue) is 'Tells whether an attempt is a refusal if its destination is down.';
