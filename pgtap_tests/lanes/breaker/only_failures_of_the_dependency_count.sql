begin;
\ir ../../helpers/lanes.psql
select plan(7);

select rdq.alter_queue('q', '{"breaker": {"share": 1, "sample": 2, "cooldown": "5 minutes"}}');
select pg_temp.put('expired', 2), pg_temp.start(lease => '1 minute'), pg_temp.pass('2 minutes');
select rdq.reclaim();
select is(pg_temp.breaker('expired'), 'OPEN 5', 'expired leases count');

select pg_temp.put('a b c d e', 3), pg_temp.start(), pg_temp.fail('a1 b1 c1 d1 e1');
select pg_temp.fail('a2', 'AMBIGUOUS');
select is(pg_temp.breaker('a'), 'OPEN 5', 'so does an AMBIGUOUS failure');
select pg_temp.fail('b2', 'PERMANENT'), pg_temp.fail('b3');
select is(pg_temp.breaker('b'), 'CLOSED', 'a PERMANENT failure is a healthy answer');
select rdq.release(array[task_id], array[claim_token]) from rdq.lease where task_id = pg_temp.id('c2');
select is(pg_temp.breaker('c'), 'CLOSED', 'a release is not a failure');
select pg_temp.fail('c3');
select is(pg_temp.breaker('c'), 'OPEN 5', 'nor is it healthy');
select rdq.submit('q', 'h', 'x', lane => 'd', error => '{"class": "TRANSIENT"}'), pg_temp.start();
select is(pg_temp.breaker('d'), 'CLOSED', 'a failure that a producer submits does not count');
select pg_temp.pass('61 minutes'), pg_temp.fail('e2');
select is(pg_temp.breaker('e'), 'CLOSED', 'nor does one that is more than an hour old');

select * from finish();
rollback;
