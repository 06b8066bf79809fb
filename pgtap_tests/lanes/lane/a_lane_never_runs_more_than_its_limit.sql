begin isolation level read committed;  -- at a higher level, a lane is looked at again at once
\ir ../../helpers/lanes.psql
select plan(12);

select rdq.alter_queue(queue, '{"lane_max_running": 2}') from rdq.queues;
select pg_temp.put('a', 9), pg_temp.put('b _', 3), pg_temp.put('a', 1, 'r');

select is(pg_temp.start(), 'a1 a2 b1 b2 _1 _2 _3', 'each lane starts two, and tasks without a lane have no limit');
select is(pg_temp.start(), '', 'full lanes start nothing');
select is(rdq.next_due_at('{q}'), null, 'and no worker has to look at them');
select is(pg_temp.start(queue => 'r'), 'a10', 'the same name in another queue is another lane');
select pg_temp.report('a1');
select is(pg_temp.start(), 'a3', 'a success frees one place');
select pg_temp.fail('a3');
select is(pg_temp.start(), 'a4', 'so does a failure');
select pg_temp.fail('a4', 'PERMANENT');
select is(pg_temp.start(), 'a5', 'a death');
select rdq.release(array[task_id], array[claim_token]) from rdq.lease where task_id = pg_temp.id('a5');
select is(pg_temp.start(), 'a6', 'a release');
select rdq.cancel(task_id), rdq.complete(task_id, claim_token) from rdq.lease where task_id = pg_temp.id('a6');
select is(pg_temp.start(lease => '1 minute'), 'a7', 'and a cancel, once the worker has reported');
select pg_temp.pass('2 minutes');
select is_empty($$ select from rdq.claim('{q}', 'w', spare => '1 hour') $$, 'an expired lease counts until it is reclaimed');
select is(pg_temp.start(), 'a8', 'the claim that reclaims it gets its place');
select is(e.payload, 'a9', 'an exchange gets the place that it frees')
from rdq.lease l, rdq.exchange(array[l.task_id], array[l.claim_token], null, '{q}', 'w', 100) e
where l.task_id = (select id from named where name = 'a8');

select * from finish();
rollback;
