-- Each answer of rdq.why is a prediction. It is tried on every task of generated states, and then undone.
begin;
\ir ../../helpers/worlds.psql
\set seeds `[ -n "$RDQ_TEST_FULL" ] && echo 325 || echo 52`
select plan(7);

create function pg_temp.codes(id uuid) returns text[]
language sql
return array(select w.code from rdq.why(id) w);

-- Claims all that can start, and tells whether the task was among it.
create function pg_temp.is_claimed(id uuid) returns boolean
language sql
return id = any (array(select c.task_id from rdq.claim('{q}', 'prover', 100) c));

-- Each of the four predictions returns 'true', what went wrong, or null if the answer has predicted no such thing.

create function pg_temp.ready_is_claimed(id uuid) returns text
language plpgsql
as $$
declare
  claimed record;
begin
  -- Another ready task may go first, and take the last token of their lane or their key.
  while 'ready' = any (pg_temp.codes(id)) loop
    -- An expired lease counts as a failure, which can open a breaker.
    continue when exists (select from rdq.reclaim());
    select c.* into claimed from rdq.claim('{q}', 'prover') c;
    if not found or claimed.task_id = id then
      return case when found then 'true' else 'a claim got nothing' end;
    end if;
    perform rdq.complete(claimed.task_id, claimed.claim_token), clock.skip('1 second');
  end loop;
  return null;
end
$$;

create function pg_temp.no_other_is_claimed(id uuid) returns text
language sql
return case
  -- Of these the answer says that the next claim changes them.
  when exists (
    select from rdq.why(id) w
    where w.code in ('ready', 'holder_expired', 'lease_expired') or w.detail ->> 'kind' = 'unfit'
  ) then null
  when pg_temp.is_claimed(id) then 'it was claimed'
  else 'true'
end;

create function pg_temp.none_starts_early(id uuid) returns text
language plpgsql
as $$
declare
  wait constant interval :=
    (select min(w.next_attempt_at) from rdq.why(id) w) - clock_timestamp() - interval '1 second';
  -- For recovery, another task's outcome is news, on which it may probe early.
  heeds_news constant boolean := pg_temp.codes(id) && '{recovering,recovery_paused}';
begin
  if (wait > '0') is not true or heeds_news and exists (select from rdq.outcome) then
    return null;
  end if;
  for half in 1 .. 2 loop
    perform rdq.complete(l.task_id, l.claim_token) from rdq.lease l where not heeds_news;
    perform clock.skip(wait / 2);
    perform rdq.tick();
    if pg_temp.is_claimed(id) then
      return 'it started early';
    end if;
  end loop;
  return 'true';
end
$$;

-- Takes the first action that changes something, or follows the answer to another task. False means: wait.
create function pg_temp.follow_advice(id uuid) returns boolean
language plpgsql
as $$
declare
  action record;
begin
  for action in
    select w.code, w.detail, a.sql, a.command
    from rdq.why(id) w, jsonb_to_recordset(w.actions) a (text text, sql text, command text[])
    where a.text <> 'To keep it from running'
  loop
    if action.command[:2] = '{task,why}' then
      return pg_temp.follow_advice(action.command[3]::uuid);
    elsif action.sql not like 'select * %' then
      execute action.sql;
      -- A run may have to wait for something else.
      if action.sql not like '%start_run%'
        and exists (select from rdq.why(id) w where (w.code, w.detail) = (action.code, action.detail))
      then
        raise '% has not ended %', action.sql, action.code;
      end if;
      return action.code <> 'rate';
    end if;
  end loop;
  return false;
end
$$;

create function pg_temp.advice_frees(id uuid) returns text
language plpgsql
as $$
begin
  if pg_temp.codes(id) && '{succeeded,running,claimed_ahead}' then
    return null;
  end if;
  for round in 1 .. 30 loop
    if not pg_temp.follow_advice(id) then
      perform rdq.complete(l.task_id, l.claim_token) from rdq.lease l where l.task_id <> id;
      perform clock.skip(greatest(
        coalesce(max(w.next_attempt_at), max((w.detail ->> 'until')::timestamptz)) - clock_timestamp(),
        (round - 1) * interval '1 minute'
      ))
      from rdq.why(id) w;
      perform rdq.tick();
    end if;
    if pg_temp.is_claimed(id) then
      return 'true';
    end if;
  end loop;
  return 'it is still ' || pg_temp.codes(id)::text;
end
$$;

-- Tries a prediction, and undoes what that has changed.
create function pg_temp.tried(prediction text, id uuid) returns text
language plpgsql
as $$
declare
  began_at constant timestamptz := clock_timestamp();
  result text;
begin
  execute format('select pg_temp.%I($1)', prediction) into result using id;
  raise sqlstate 'UNDO0';
exception when others then
  perform clock.skip(began_at - clock_timestamp());
  return case sqlstate when 'UNDO0' then result else sqlerrm end;
end
$$;

create function pg_temp.trials(seed integer) returns table (answer jsonb, prediction text, result text)
language plpgsql
as $$
declare
  id uuid;
begin
  if seed = 0 then
    perform pg_temp.build_rare_world();
  else
    perform pg_temp.build_world(seed);
  end if;
  for id in select t.id from rdq.task t order by t.created_at loop
    select jsonb_agg(w) into answer from rdq.why(id) w;
    foreach prediction in array '{ready_is_claimed,no_other_is_claimed,none_starts_early,advice_frees}'::text[] loop
      result := pg_temp.tried(prediction, id);
      return next;
    end loop;
  end loop;
  raise sqlstate 'UNDO0';
exception when sqlstate 'UNDO0' then
  return;
end
$$;

create temporary table trial as select seed, t.* from generate_series(0, :seeds) seed, pg_temp.trials(seed) t;

select is(
  string_agg(format('seed %s, %s: %s', seed, jsonb_path_query_array(answer, '$.code'), result), E'\n')
    filter (where result <> 'true'),
  case when count(result) < 10 then 'tried at least 10 times' end, prediction
)
from trial group by prediction;

select is_empty($$
  select answer from trial where answer is null or answer @? '$[*] ? (@.summary == null || @.advice == null)'
$$, 'every task has an answer, and every reason its words');
select ok(count(*) > 0, 'some tasks had several holds at once') from trial where jsonb_array_length(answer) >= 4;

-- Brokers, events, a second session or server, patterns of failures and rows that were deleted by hand have tests of their own.
select set_eq(
  $$select code from rdq._why_phrases() where code is not null
    except select jsonb_array_elements(answer) ->> 'code' from trial$$,
  '{sent,awaited,presumed,no_intake,locked,damaged,pattern,subscriber,event_held}'::text[], 'all other codes were reached'
);

select * from finish();
rollback;
