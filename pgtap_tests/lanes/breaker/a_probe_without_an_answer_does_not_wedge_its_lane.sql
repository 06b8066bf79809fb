begin;
\ir ../../helpers/lanes.psql
select plan(4);

select rdq.alter_queue('q', '{"breaker": {"sample": 2, "cooldown": "5 minutes"}}');
select pg_temp.put('a', 9), pg_temp.fail(pg_temp.start(2)), pg_temp.pass('5 minutes');

select rdq.release(array[task_id], array[claim_token]) from pg_temp.claim_one('q');
select is(pg_temp.start(), 'a4', 'a released probe is replaced');
select rdq.cancel(task_id), rdq.complete(task_id, claim_token) from rdq.lease;
select is(pg_temp.start(lease => '1 minute'), 'a5', 'so is a cancelled one that has stopped');
select pg_temp.pass('2 minutes'), pg_temp.start();
select is(pg_temp.breaker(), 'OPEN 10', 'a probe whose worker has died counts as failed');
select pg_temp.pass('10 minutes');
select is(pg_temp.start(), 'a6', 'and the next one follows');

select * from finish();
rollback;
