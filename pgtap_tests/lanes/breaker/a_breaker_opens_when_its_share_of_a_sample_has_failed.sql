begin isolation level read committed;  -- at a higher level, a lane is looked at again at once
\ir ../../helpers/lanes.psql
select plan(8);

select rdq.alter_queue('q', '{"breaker": {"share": 0.5, "sample": 4, "cooldown": "5 minutes"}}');
select pg_temp.put('a b', 7), pg_temp.put('_', 4), pg_temp.start(), pg_temp.put('a b _');

select pg_temp.fail('a1 a2 a3');
select is(pg_temp.breaker(), 'CLOSED', 'three failures are not a sample');
select pg_temp.fail('a4');
select is(pg_temp.breaker(), 'OPEN 5', 'the report of the fourth opens it');
select pg_temp.report('b1'), pg_temp.report('b2 b3'), pg_temp.fail('b4'), pg_temp.fail('_1 _2 _3 _4');
select is(pg_temp.start(), 'b8 _5', 'a lane with few failures goes on, and so do tasks without a lane');
select is(pg_temp.minutes(rdq.next_due_at('{q}')), 5, 'workers are told when the cooldown ends');
select pg_temp.fail('b5');
select is(pg_temp.breaker('b'), 'OPEN 5', 'two of the last four are enough');

select pg_temp.pass('1 minute'), pg_temp.fail('a5'), pg_temp.report('a6');
select is(pg_temp.breaker(), 'OPEN 4', 'attempts that were already running change nothing');
select pg_temp.pass('4 minutes');
select is(pg_temp.start(), 'a8', 'they do not take the place of the probe');
select pg_temp.report('a7');
select is(pg_temp.breaker(), 'PROBING', 'and do not count as one');

select * from finish();
rollback;
