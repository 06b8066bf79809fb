begin isolation level read committed;
\ir ../../helpers/common.psql
\ir ../../helpers/time.psql
select plan(21);

select rdq.create_queue(name, '{"ladder": ["1 day"], "lease": "1 day"}') from unnest('{q,r}'::text[]) name;
select rdq.submit(name, 'h', 'x') from unnest('{q,r}'::text[]) name, generate_series(1, 1000);

-- Claims, and returns how many tasks the runner got. They fail, succeed, are released, or with null go on running.
create function pg_temp.work(runner text, outcome text, number integer default 25, queues text[] default '{q}') returns bigint
language plpgsql
as $$
declare
  ids uuid[];
  tokens uuid[];
begin
  select array_agg(c.task_id), array_agg(c.claim_token) into ids, tokens from rdq.claim(queues, runner, number) c;
  if ids is not null and outcome = 'release' then
    perform rdq.release(ids, tokens, 'no handler', '1 day');
  elsif ids is not null and outcome is not null then
    perform rdq.report(ids, tokens, array_fill(case outcome when 'fail' then '{}'::jsonb end, array[cardinality(ids)]));
  end if;
  return coalesce(cardinality(ids), 0);
end
$$;

-- Lets time pass in which these runners stay alive.
create function pg_temp.later(span interval, runners text[] default '{sick,well}') returns void
language sql
begin atomic
  select pg_temp.pass(span);
  select rdq.runner_seen(name, 'host', '1') from unnest(runners) name;
end;

create function pg_temp.pause(runner text default 'sick') returns interval
language sql
return (select s.pause from rdq._streak('q', runner, clock_timestamp()) s);

select pg_temp.later('0', '{sick}');
select is(array[pg_temp.work('sick', 'fail'), pg_temp.work('sick', 'fail')], '{25,25}'::bigint[], 'a runner that is alone is not slowed');
select is_empty('select * from rdq.streak', 'and nothing is written');

select pg_temp.later('0'), pg_temp.work('well', null, 1), pg_temp.work('sick', 'fail', 19);
select is(pg_temp.pause(), null, 'nor are 19 failures enough');
select pg_temp.work('sick', 'fail', 1);
select is(pg_temp.pause(), '250 ms', 'with 20 it is, before the other runner has had time to succeed');
select pg_temp.later('2 seconds'), pg_temp.work('sick', 'fail') from generate_series(1, 6);
select is(pg_temp.pause(), '2 seconds', 'the pause stays short while the other has not succeeded');
select pg_temp.later('20 seconds'), pg_temp.work('well', 'succeed'), pg_temp.work('sick', 'fail') from generate_series(1, 4);
select is(pg_temp.pause(), '30 seconds', 'and then doubles up to half a minute');
select is(pg_temp.work('sick', 'fail'), 0::bigint, 'in which it gets nothing');
select is(pg_temp.work('sick', 'succeed', queues => '{q,r}'), 25::bigint, 'except from its other queues');
select is(pg_temp.work('well', 'succeed'), 25::bigint, 'the other runner goes on');
select pg_temp.later('30 seconds');
select is(array[pg_temp.work('sick', null), pg_temp.work('sick', null)], '{1,0}'::bigint[], 'afterwards it gets one task at a time');
select rdq.complete(task_id, claim_token) from rdq.lease where runner = 'sick';
select is(pg_temp.work('sick', 'succeed'), 25::bigint, 'until one succeeds');
select is_empty('select * from rdq.streak', 'which ends the streak');

select pg_temp.work('sick', 'release');
select is(pg_temp.pause(), '250 ms', 'releases for lack of a handler count too');
select pg_temp.work('well', 'fail');
select is(pg_temp.pause('well'), null, 'if all runners fail, no other is slowed');
select pg_temp.later('1 second'), pg_temp.work('sick', 'fail');
select is(pg_temp.work('sick', 'fail'), 25::bigint, 'and the first no longer');
select pg_temp.work('well', 'succeed'), pg_temp.work('sick', 'fail');
select is(pg_temp.pause(), '250 ms', 'at the end of an outage, the last to fail loses little');

select pg_temp.later('3 minutes'), rdq.tick();
select is_empty('select * from rdq.streak', 'a tick forgets old streaks');
select pg_temp.work('sick', 'fail'), pg_temp.later('1 second'), pg_temp.work('sick', 'fail');
select is(pg_temp.work('sick', 'fail'), 25::bigint, 'a runner that hangs or takes nothing slows no other');

select pg_temp.later('3 minutes', '{sick,well,ill}'), pg_temp.work('well', 'succeed');
select pg_temp.work('sick', 'fail'), pg_temp.work('ill', 'fail'), pg_temp.later('1 second'), pg_temp.work('sick', 'fail');
select is(array[pg_temp.pause(), pg_temp.pause('ill')], '{500 ms,250 ms}'::interval[], 'two of three may be slowed');

select is(array[pg_temp.work('psql', 'fail'), pg_temp.work('psql', 'fail')], '{25,25}'::bigint[], 'a worker without an entry is not');
select pg_temp.work('well', 'fail', 15), pg_temp.work('well', 'succeed', 1), pg_temp.work('well', 'fail', 15);
select is((select count(*) from rdq.streak where runner = 'well' and failures = 20), 0::bigint, 'a success ends the count');

select * from finish();
rollback;
