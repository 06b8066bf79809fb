begin;
\ir ../../helpers/lanes.psql
select plan(2);

select rdq.alter_queue('q', '{"breaker": {"share": 0.5, "sample": 2, "cooldown": "5 minutes"}}');
select pg_temp.put('a b', 8);
select rdq.report(
  array_agg(task_id), array_agg(claim_token),
  array_agg(case when payload in ('a6', 'a7', 'a8', 'b1', 'b2', 'b3', 'b4') then '{"class": "TRANSIENT"}'::jsonb end))
from rdq.claim('{q}', 'w', 100);

select is(pg_temp.breaker('a'), 'CLOSED', 'three failures of eight do not open it, although they come last');
select is(pg_temp.breaker('b'), 'OPEN 5', 'four do, although they come first');

select * from finish();
rollback;
