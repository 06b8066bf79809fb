begin;
\ir ../../helpers/events.psql
select plan(5);

select rdq.alter_queue('q', '{"breaker": {"sample": 2}}');
select pg_temp.put('a', 2);
select pg_temp.start(), pg_temp.fail('a1 a2');
select is(
  e.body - '{at,open_until,url}'::text[],
  '{"kind": "breaker_opened", "queue": "q", "lane": "a", "reason": "2 of the last 2 attempts failed",
    "text": "The circuit breaker of lane `a` in queue `q` has opened: 2 of the last 2 attempts failed."}',
  'the event names the lane')
from event e;

select pg_temp.put('a'), pg_temp.pass('1 minute');
select pg_temp.start(), pg_temp.fail('a3');
select is(pg_temp.breaker() || ' ' || pg_temp.told(), 'OPEN 1 breaker_opened', 'a failed probe is no news');

select pg_temp.put('c');
select pg_temp.start(), pg_temp.report('c1', '{"type": "http.429", "retry_after": 1}');
select is(pg_temp.breaker('c') || ' ' || pg_temp.told(), 'OPEN 1 breaker_opened', 'nor is a Retry-After');
select pg_temp.put('c'), pg_temp.pass('2 seconds');
select pg_temp.start(), pg_temp.fail('c2');
select is(count(*), 1::bigint, 'but a probe that fails after it is') from event e where e.body ->> 'lane' = 'c';

select rdq.alter_queue('q', '{"breaker": null}'), pg_temp.put('b');
select pg_temp.start(), pg_temp.report('b1', '{"type": "http.429", "retry_after": 60}');
select is_empty($$ select from event e where e.body ->> 'lane' = 'b' $$, 'a Retry-After without a breaker is no news either');

select * from finish();
rollback;
